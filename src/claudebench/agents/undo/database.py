"""The interface through which the content stores use the journal that owns them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable
    from sqlite3 import Cursor

    from claudebench.agents.undo.versions import SeenFile


class SnapshotDatabase(Protocol):
    """The journal's connection and its limits. `Journal` documents the attributes."""

    folder: str
    forgotten: set[bytes]
    growth: float

    @property
    def run(self) -> Callable[..., Cursor]: ...

    @property
    def commit(self) -> Callable[[], None]: ...

    @property
    def size(self) -> int: ...

    @property
    def spare_disk_bytes(self) -> float: ...

    @property
    def is_disk_full(self) -> bool: ...

    def has_room(self, share: float) -> bool:
        """Return whether less than `share` of the size limit is used."""

    def read_value(self, query: str, *values: object) -> Any:
        """Return the first column of a query's first row, or None."""

    def get(self, path: bytes) -> SeenFile:
        """Return a path's last seen version."""
