"""The planted bugs of the state machines. Only `-m soak` searches for them, which takes minutes."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path

from tests.model.planted_bugs import PlantedBug
from tests.support.tables import for_each_row

MACHINES = [import_module(f"tests.model.{path.stem}") for path in sorted(Path(__file__).parent.glob("*_machine.py"))]
BUGS = [bug for machine in MACHINES for bug in getattr(machine, "BUGS", {}).values()]


@for_each_row("bug", BUGS)
def test_the_text_of_every_planted_bug_is_in_a_script(bug: tuple[str, str, str]) -> None:
    """A change of a script cannot silently remove a planted bug."""
    assert PlantedBug(*bug).find_scripts()
