"""Tests of what `claudebench task` prints."""

from __future__ import annotations

from claudebench.cli.commands.task import describe_next_step


def test_a_new_task_names_who_does_it() -> None:
    """Agents are not offered tasks with a type, so the hint does not send the user to one."""
    assert "write to an agent" in describe_next_step({"id": "t-1"})
    assert describe_next_step({"id": "t-2", "type": "resize"}) == (
        "Workers with the function resize take it. If none does: claudebench task why t-2"
    )
