"""The attempts and the path of a task, read from its events."""

from __future__ import annotations

from typing import Any

import msgspec

from claudebench.core.log.event import Event
from claudebench.core.telemetry.timestamps import iso
from claudebench.server.dashboard.pages.task import Attempt, describe_events, read_attempts, read_path

HOLDER = {"assignedTo": "claude-1"}
EVENTS: list[tuple[str, dict[str, Any]]] = [
    ("created", {}),
    ("claimed", HOLDER),
    ("released", {"assignedTo": "", "from": "claude-1", "reason": "owner died"}),
    ("claimed", HOLDER),
    ("failed", {**HOLDER, "error": {"message": "2 tests failed"}}),
    ("reopened", {}),
    ("claimed", {"assignedTo": "codex-1"}),
]


def events() -> list[Event]:
    """Return one event for each second."""
    return [
        Event(
            id=f"{at}-0",
            type=f"task.{name}",
            subject="t-1",
            payload=msgspec.Raw(msgspec.json.encode(data)),
            time=iso(at * 1000),
        )
        for at, (name, data) in enumerate(EVENTS)
    ]


def test_each_claim_is_an_attempt_with_its_end() -> None:
    """An attempt lasts from the claim until the task is finished or released, and states why."""
    assert read_attempts(events()) == [
        Attempt("claude-1", 1000, 2000, "Released", "was silent for too long"),
        Attempt("claude-1", 3000, 4000, "Failed", "2 tests failed", has_failed=True),
        Attempt("codex-1", 6000),
    ]


def test_the_path_begins_when_the_task_was_reopened() -> None:
    """The state diagram shows how the task got into its state, not what came before it was reopened."""
    assert read_path(events()) == (1, 0, 0)
    assert read_path(events()[:5]) == (2, 1, 0)


def test_the_history_names_who_did_what() -> None:
    """The newest event comes first, with the agent and the error."""
    lines = [f"{each.agent} {each.text} {each.detail}".strip() for each in describe_events(events())]

    assert lines[0] == "codex-1 claimed the task"
    assert lines[2] == "claude-1 failed 2 tests failed"
    assert lines[4] == "claude-1 was silent for too long; the task is free again"
