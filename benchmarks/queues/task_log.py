"""Reads the file in which tasks write when they start and end (`apps/task.py`)."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path

PHASE = 100_000
"""The tasks of each phase of a measurement are numbered from a multiple of this."""


class LogLine(NamedTuple):
    """What a task wrote: when, and in which process."""

    at_ns: int
    pid: int


class TaskLog:
    """Reads only what is new, so that waiting for tasks takes little CPU from them."""

    def __init__(self, path: Path) -> None:
        """Create the file."""
        path.touch()
        self.path = path
        self._offset = 0
        self._lines: dict[tuple[str, int], list[LogLine]] = defaultdict(list)
        self._counts: Counter[tuple[str, int]] = Counter()

    def read_new(self) -> list[list[str]]:
        """Return the words of each new line. The other methods do not see these lines."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            complete, _, _ = file.read().rpartition(b"\n")
        if complete:
            self._offset += len(complete) + 1
        return [line.split() for line in complete.decode().splitlines()]

    def lines(self, event: str, first: int, count: int = 1) -> list[LogLine]:
        """Return the lines of the tasks from number `first` on."""
        self._update()
        return [line for number in range(first, first + count) for line in self._lines.get((event, number), ())]

    def count(self, event: str, first: int) -> int:
        """Return how many tasks of the phase that begins with `first` wrote at least one line."""
        self._update()
        return self._counts[event, first // PHASE]

    def _update(self) -> None:
        for event, number, at_ns, pid in self.read_new():
            lines = self._lines[event, int(number)]
            self._counts[event, int(number) // PHASE] += not lines
            lines.append(LogLine(int(at_ns), int(pid)))
