"""Detects events that make cached results outdated."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING

from claudebench.core.feed.fanout import Waker
from claudebench.core.log.type_filter import compile_filter

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from claudebench.core.feed.fanout import FeedListener
    from claudebench.core.feed.tailer import Tailer

_numbers = count(1)
UNKNOWN = 0


class _FollowedWorkspace:
    """A workspace whose events are followed. `version` changes with each matching event and each gap in the events."""

    listener: FeedListener

    def __init__(self) -> None:
        self.renew()

    def renew(self) -> None:
        self.version = next(_numbers)


class EventVersions:
    """Gives each workspace a version that changes with every event of certain types."""

    def __init__(self, tailer: Tailer, patterns: Sequence[str]) -> None:
        """Prepare the filter without following any workspace.

        Raises:
            InvalidParams: no event type matches one of the patterns.
        """
        tailer.catalogue.check_patterns(patterns, "events")
        self._tailer = tailer
        self._type_filter = compile_filter(frozenset(patterns))
        self._followed: dict[str, _FollowedWorkspace] = {}

    async def follow(self, workspace: str) -> int:
        """Follow the events of a workspace from now on, and return its version.

        Raises:
            ClaudeBenchError: the store is unavailable.
        """
        if workspace not in self._followed:
            followed = _FollowedWorkspace()
            followed.listener = await self._tailer.join(workspace, Waker(followed.renew), self._type_filter)
            if self._followed.setdefault(workspace, followed) is not followed:  # another call was faster
                followed.listener.leave()
        return self._followed[workspace].version

    def find(self, workspace: str) -> int:
        """Return the version of a workspace, or `UNKNOWN` if its events are not followed or cannot be read now."""
        followed = self._followed.get(workspace)
        return followed.version if followed and self._tailer.is_current(workspace) else UNKNOWN

    def keep(self, workspaces: Container[str]) -> None:
        """Stop following every workspace that is not in `workspaces`."""
        for workspace in [name for name in self._followed if name not in workspaces]:
            self._followed.pop(workspace).listener.leave()
