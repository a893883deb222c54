"""The last hour of a workspace, from short descriptions of its events."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.domains.activity.log_summary import EventSummary, LogSummary
from claudebench.agents.domains.activity.workspace_activity import SESSIONS_MAX, WorkspaceActivity, find_p99

if TYPE_CHECKING:
    from claudebench.agents.domains.activity.workspace_activity import SessionSlots

NOW_MS = 1_800_000_000_000 - 10_000  # the begin of the last slot of an interval
MINUTE_MS = 60_000
SHELL = "allow 800 command"


def event(minutes: float, type_: str, values: str = "", actor: str = "claude-1") -> EventSummary:
    """Return an event from some minutes ago."""
    return EventSummary(NOW_MS - int(minutes * MINUTE_MS), type_, actor, values.split())


def read(*events: EventSummary, trimmed: str = "", pending: int = 0, has_more: bool = False) -> WorkspaceActivity:
    """Return the activity after one read of the log."""
    activity = WorkspaceActivity()
    end_ms = events[-1].at_ms if has_more else NOW_MS
    activity.add(LogSummary(NOW_MS, has_more, f"{end_ms}-0", trimmed, pending, list(events)))
    return activity


def session(*events: EventSummary) -> SessionSlots:
    return read(*events).sessions["claude-1"]


def states(found: SessionSlots) -> list[tuple[str, int, int]]:
    """Return each state with its begin and end, in seconds before now."""
    return [
        (each.state, (NOW_MS - each.from_ms) // 1000, (NOW_MS - each.to_ms) // 1000) for each in found.spans(NOW_MS)
    ]


def test_intervals_end_now() -> None:
    """Each event counts in the interval of two minutes that it is in, counted back from now."""
    series = read(event(59, "task.created"), event(3, "task.created"), event(1, "x.build"), event(0, "x.build")).series(
        NOW_MS
    )

    assert series["events"] == [1, *[0] * 27, 1, 2]
    assert series["created"] == series["tasks"] == [1, *[0] * 27, 1, 0]


def test_old_events_leave_the_window() -> None:
    """An event is no longer counted after an hour."""
    activity = read(event(59, "task.created"))
    activity.add(LogSummary(NOW_MS + 5 * MINUTE_MS, False, "1-0", "", 0, []))

    assert activity.series(NOW_MS + 5 * MINUTE_MS)["events"] == [0] * 30


def test_trimmed_intervals_are_unknown() -> None:
    """Intervals from which the log has deleted events have no value."""
    found = read(event(3, "x.build"), trimmed=f"{NOW_MS - 5 * MINUTE_MS}-7").series(NOW_MS)

    assert found["events"] == [*[None] * 28, 1, 0]


def test_unread_intervals_are_unknown() -> None:
    """While the log is being read, later intervals have no value."""
    found = read(event(7, "x.build"), event(5, "x.build"), has_more=True).series(NOW_MS)

    assert found["events"] == [*[0] * 26, 1, None, None, None]


def test_pending_tasks_are_counted_back() -> None:
    """The number of pending tasks at the end of each interval follows from the present one and the events since."""
    found = read(
        event(9, "task.created"),
        event(7, "task.created"),
        event(7, "task.claimed"),
        event(5, "task.failed", "claude-1"),
        event(3, "task.reopened"),
        event(1, "task.deleted", "pending"),
        pending=3,
    ).series(NOW_MS)

    assert found["pending"][-6:] == [2, 3, 3, 3, 4, 3]


def test_a_running_call_is_work() -> None:
    """A session works from the begin of a call to its end, however long that takes."""
    found = session(event(20, "hook.decided", SHELL), event(5, "hook.tool_used"), event(1, "hook.decided", SHELL))

    assert states(found) == [("working", 1200, 290), ("working", 60, -10)]


def test_an_interrupted_call_ends() -> None:
    """After the user has interrupted an agent, it does not work."""
    assert states(session(event(20, "hook.decided", SHELL), event(5, "hook.received", "Interrupt"))) == [
        ("working", 1200, 290)
    ]


def test_a_session_thinks_for_two_minutes_at_most() -> None:
    """A short time between two calls is work, a long one is not."""
    found = session(*(event(at, "hook.tool_used") for at in (20, 18, 10)))

    assert states(found) == [("working", 1200, 1070), ("working", 600, 590)]


def test_a_question_lasts_until_its_answer() -> None:
    """A session waits for an answer until a user has answered."""
    found = session(event(9, "approval.requested", "claude-1"), event(6, "approval.answered", "claude-1", "me"))

    assert states(found) == [("asking", 540, 350)]


def test_denied_calls_and_silence_are_shown() -> None:
    """A denied call is a state of its own, and an offline instance is silent until it returns."""
    denied = session(event(9, "hook.decided", "deny 300 command"), event(1, "instance.unregistered", "claude-1", "me"))
    silent = session(event(9, "instance.offline", "claude-1", "other"), event(4, "instance.online", "claude-1"))

    assert states(denied) == [("denied", 540, 530)]
    assert states(silent) == [("silent", 530, 230)]


def test_parts_count_edits_commands_and_questions() -> None:
    """The calls of a session are counted by what they do."""
    found = session(
        event(9, "hook.decided", "allow 700 paths"),
        event(8, "hook.tool_used"),
        event(7, "hook.decided", "deny 700 command"),
        event(6, "hook.decided", "allow 700 input"),
        event(5, "hook.tool_used"),
        event(4, "approval.requested", "claude-1"),
    )

    assert found.calls(NOW_MS) == 3
    assert [(part.name, part.count, [each.state for each in part.spans]) for part in found.parts(NOW_MS)] == [
        ("edits", 1, ["working"]),
        ("commands", 1, ["denied"]),
        ("questions", 1, ["asking"]),
    ]


def test_the_last_active_sessions_are_kept() -> None:
    """Above the limit, the session that was active longest ago is dropped."""
    names = [f"claude-{n}" for n in range(SESSIONS_MAX + 1)]
    found = read(
        *(event(9, "hook.tool_used", actor=each) for each in names), event(8, "hook.tool_used", actor=names[1])
    )

    assert found.sessions.keys() == set(names[1:])


def test_percentile_needs_a_hundred_calls() -> None:
    """The guard's 99th percentile is unknown for fewer than 100 calls, and otherwise at most 7 % too high."""
    calls = [event(1, "hook.decided", f"allow {us} input") for us in range(1_000, 1_100)]

    assert find_p99(read(*calls[:99]).counts.durations(NOW_MS)[-1]) is None
    assert 1_098 <= (find_p99(read(*calls).counts.durations(NOW_MS)[-1]) or 0) <= 1_098 * 1.07
