"""Small facts that one clone remembers, such as the trees that have passed the check. Losing one loses no work."""

from __future__ import annotations

import hashlib
import math
import os
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Generic, TypeVar

import msgspec

if TYPE_CHECKING:
    from pathlib import Path

T = TypeVar("T")
NOTES_KEPT = 2_000


class LocalNotes(Generic[T]):
    """A folder with one JSON file for each key, which processes can share. Only the latest notes are kept."""

    def __init__(self, folder: Path, type_: type[T]) -> None:
        self._folder = folder
        self._type = type_

    def get(self, key: str) -> T | None:
        """Return a note, or None if it is missing or damaged."""
        try:
            return msgspec.json.decode(self._path(key).read_bytes(), type=self._type)
        except (FileNotFoundError, msgspec.DecodeError):
            return None

    def read_age_s(self, key: str) -> float:
        """Return the time since a note was written. It is infinite if there is none."""
        try:
            return time.time() - self._path(key).stat().st_mtime
        except FileNotFoundError:
            return math.inf

    def put(self, key: str, note: T) -> None:
        """Add or replace a note atomically."""
        self._folder.mkdir(parents=True, exist_ok=True)
        temporary = self._folder / f"new-{os.getpid()}"
        temporary.write_bytes(msgspec.json.encode(note))
        temporary.replace(self._path(key))
        files = list(self._folder.iterdir())
        if len(files) > 2 * NOTES_KEPT:
            with suppress(FileNotFoundError):  # another process is deleting them
                files.sort(key=lambda file: file.stat().st_mtime)
                for file in files[:-NOTES_KEPT]:
                    file.unlink()

    def _path(self, key: str) -> Path:
        return self._folder / hashlib.sha256(key.encode()).hexdigest()[:32]
