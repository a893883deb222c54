"""What an agent reads about its task."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from claudebench.work.model import RoundState
from claudebench.work.prompts import SUMMARY, describe_conflict, write_prompt

TASK = {"id": "t-2", "text": "Add a docstring", "metadata": {}, "dependencies": []}
WORKTREE: Any = SimpleNamespace(state=RoundState(), base="0" * 40)


def test_a_resumed_conversation_does_not_read_the_rules_again() -> None:
    """A new conversation gets them in any round. Both are asked last for a summary of the whole change."""
    task = {**TASK, "feedback": describe_conflict(["a.py"], has_markers_left=True)}
    new, resumed = (write_prompt(task, WORKTREE, "make test", is_resumed=each) for each in (False, True))

    assert ("`make test`" in new, "`make test`" in resumed) == (True, False)
    assert all("markers are still in it" in each and each.endswith(SUMMARY) for each in (new, resumed))


def test_a_part_reads_the_task_that_was_split() -> None:
    """The user wrote the requirements there, and the text of a part is short."""
    parent = {"id": "t-1", "text": "Document everything", "description": "In British English."}

    assert "t-1: Document everything\nIn British English." in write_prompt({**TASK, "parent": parent}, WORKTREE, "")
