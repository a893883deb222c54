"""The relation *builds on*, from which the terminal and the dashboard name the changes that a decision affects.

A change builds on its task's dependencies, on the task that it is a part of, and on the unmerged changes whose lines it
touches. The worker records the first two as `depends_on`, and each rebuild records the third as `overlaps`.
Changes are named as in review: by their task's id, or by their own if they have no task.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.client.generated.types import Task
    from claudebench.client.records.change import ChangeRecord


class Dependants(NamedTuple):
    """The work that builds on a change, directly or through other work.

    Args:
        changes: the landed changes. They cannot be merged without it.
        tasks: the unfinished tasks that have no landed change.
    """

    changes: list[str]
    tasks: list[str]


class BuildGraph:
    """What the open changes and the unfinished tasks of one workspace build on."""

    def __init__(self, records: Iterable[ChangeRecord], tasks: Iterable[Task] = ()) -> None:
        self._bases: dict[str, set[str]] = defaultdict(set)
        self._landed: set[str] = set()
        for record in records:
            if record.is_in_series:
                self._bases[record.name].update(record.depends_on, record.overlaps)
                if not record.is_unpushed:
                    self._landed.add(record.name)
        unfinished = {task.id: task for task in tasks if task.status in {"pending", "in_progress"}}
        for task in unfinished.values():
            self._bases[task.id].update(task.depends_on)
        for task in unfinished.values():
            # A split task waits for its parts, but it is they that build on it.
            parent = unfinished.get(task.parent_id or "")
            if parent and parent.is_split:
                self._bases[task.id].add(parent.id)
                self._bases[parent.id].discard(task.id)
        self._unfinished = set(unfinished)

    def list_bases(self, names: Iterable[str]) -> list[str]:
        """Return the other landed changes without which these cannot be merged."""
        return _in_order(_follow(self._bases, names) & self._landed)

    def list_dependants(self, name: str) -> Dependants:
        """Return the work that builds on a change."""
        built_on_by = defaultdict(set)
        for dependant, bases in self._bases.items():
            for base in bases:
                built_on_by[base].add(dependant)
        found = _follow(built_on_by, [name])
        changes = found & self._landed if name in self._landed else set()  # the target has it, so it holds none back
        return Dependants(_in_order(changes), _in_order(found & self._unfinished - self._landed))


def _follow(edges: Mapping[str, set[str]], starts: Iterable[str]) -> set[str]:
    """Return the other names that can be reached from some names."""
    start_names = set(starts)
    seen = set(start_names)
    unvisited = list(seen)
    while unvisited:
        new_names = edges.get(unvisited.pop(), set()) - seen
        seen |= new_names
        unvisited += new_names
    return seen - start_names


def _in_order(names: set[str]) -> list[str]:
    return sorted(names, key=lambda name: (len(name), name))  # t-9 precedes t-10
