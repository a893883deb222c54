"""Each invariant of a drill finds the bug that it is for, and accepts a correct log."""

from __future__ import annotations

from typing import Any

from tests.support.tables import for_each_row

from claudebench.bench.drill.contenders import ITEM_EVENT, LISTENER
from claudebench.bench.drill.event_log import DrillLog, LoggedEvent
from claudebench.bench.drill.fleet import InjectedFault
from claudebench.bench.drill.invariants import check_invariants
from claudebench.bench.drill.plan import SCHEDULED_TEXT, Fault
from claudebench.bench.drill.recovery import Recovery, measure

KILLED = InjectedFault(Fault(0, "kill", "worker"), "worker 1", frozenset({"w1"}), 10.0, 10.1)


def task(time_s: float, change: str, worker: str, epoch: int, **fields: Any) -> LoggedEvent:
    """Return an event of t-1 whose holder is `worker`."""
    payload = {"assignedTo": f"{worker}-5f", "epoch": epoch, **fields}
    return LoggedEvent(time_s, f"task.{change}", "t-1", payload, actor=f"{worker}-5f")


def offline(time_s: float, worker: str) -> LoggedEvent:
    """Return the event of a worker that was declared dead."""
    return LoggedEvent(time_s, "instance.offline", f"{worker}-5f", {"instanceId": f"{worker}-5f", "released": []})


def created(text: str) -> LoggedEvent:
    """Return the event of a new task."""
    return other("task.created", "t-1", doc={"text": text})


def released(time_s: float, worker: str) -> LoggedEvent:
    """Return the event of t-1 that lost its holder."""
    return LoggedEvent(time_s, "task.released", "t-1", {"assignedTo": "", "from": f"{worker}-5f", "epoch": 2})


def other(kind: str, subject: str, **payload: Any) -> LoggedEvent:
    """Return an event that belongs to no task."""
    return LoggedEvent(1.0, kind, subject, payload)


def lock(holder: str, term: int, **fields: Any) -> LoggedEvent:
    """Return the event of a lock that has a new holder after one second."""
    return other("lock.acquired", "press", holder=holder, term=term, **fields)


def vote_events(votes: str, *results: str) -> list[LoggedEvent]:
    """Return the events of a vote with three voters, of which each letter of `votes` is a vote."""
    voted = [other("vote.cast", "colour", value=vote) for vote in votes]
    return voted + [other("vote.decided", "colour", value=result, voters=3) for result in results]


def lease(change: str, session: str, *paths: str) -> LoggedEvent:
    """Return the event of files that a session has leased or released."""
    return other(f"path.{change}", session, instanceId=session, checkout="host:/srv/shop", paths=paths)


def changes(*versions: int) -> list[LoggedEvent]:
    """Return the events of changes of one key of the shared state."""
    return [other("state.changed", "printed", version=version) for version in versions]


TAKEN_OVER = [
    task(9.0, "claimed", "w1", 1),
    released(15.0, "w1"),
    offline(15.0, "w1"),
    task(15.5, "claimed", "w2", 3),
    task(16.0, "completed", "w2", 3, result=3),
]


def violations(*events: LoggedEvent) -> dict[str, int]:
    """Return the number of violations by the first words of the promise, for a log in which one worker was killed."""
    checked = check_invariants(DrillLog([*events], ["t-1"], [KILLED], written=[(1, 1)], heartbeats=[(10.0, 10.1)]))
    return {each.promise[:22]: each.violations for each in checked if each.violations}


def test_a_correct_log_breaks_no_promise() -> None:
    """A task of a killed worker that another one completes is as it should be."""
    other_parts = [
        created("task 1"),
        created(SCHEDULED_TEXT),
        created(SCHEDULED_TEXT),
        lock("ada", 1),
        lock("bob", 2, previousEndMs=1000),
        lease("leased", "ada", "a.py", "b.py"),
        lease("released", "ada", "a.py"),
        lease("leased", "bob", "a.py"),
        *vote_events("rbr", "r"),
        *changes(1, 2),
    ]

    batch = [other("batch.created", "b", items=1), other("batch.completed", "b", itemsFailed=1)]

    assert violations(*TAKEN_OVER, *other_parts, *batch) == {}


@for_each_row(
    ("events", "promise"),
    [
        (TAKEN_OVER[:-1], "Each task that was acc"),
        ([*TAKEN_OVER, TAKEN_OVER[-1]], "Each task that was acc"),
        ([*TAKEN_OVER[:-1], task(16.0, "completed", "w1", 1, result=1)], "Only the last worker t"),
        ([*TAKEN_OVER[:-1], task(16.0, "completed", "w2", 3, result=1)], "Only the last worker t"),
        ([TAKEN_OVER[0], *TAKEN_OVER[3:]], "No task is given to a "),
        ([*TAKEN_OVER[:3], task(15.5, "claimed", "w2", 1), task(16.0, "completed", "w2", 1, result=1)], "Each claim"),
        (
            [*TAKEN_OVER, *[other("leader.elected", "a", leader=name, term=4) for name in "ab"]],
            "Each leader has a high",
        ),
        ([*TAKEN_OVER, other("leader.elected", "a", leader="a", term=4, previousEndMs=1001)], "Each leader has a high"),
        ([*TAKEN_OVER, lock("ada", 1), lock("bob", 1)], "No lock has two"),
        ([*TAKEN_OVER, lock("ada", 1), lock("bob", 2, previousEndMs=1001)], "No lock has two"),
        (
            [*TAKEN_OVER, lease("leased", "ada", "a.py"), lease("leased", "bob", "b.py", "a.py")],
            "No file of a checkout",
        ),
        ([*TAKEN_OVER, lease("leased", "ada", "a.py"), lease("released", "bob", "a.py")], "No file of a checkout"),
        ([*TAKEN_OVER, lease("leased", "ada", "a.py"), other("instance.unregistered", "ada")], "No file of a checkout"),
        ([*TAKEN_OVER, *vote_events("rbr", "r", "r")], "Each vote has one"),
        ([*TAKEN_OVER, *vote_events("r", "r")], "Each vote has one"),
        ([*TAKEN_OVER, *changes(1, 1)], "No confirmed change"),
        ([*TAKEN_OVER, *changes(1, 3, 2)], "No confirmed change"),
        ([*TAKEN_OVER, other("batch.created", "b", items=1)], "Each item of a batch"),
        ([*TAKEN_OVER, other("batch.created", "b", items=1), *[other(ITEM_EVENT, "b/0")] * 2], "Each item of a batch"),
        ([*TAKEN_OVER, *[other("schedule.triggered", "s", scheduledMs=5)] * 2], "Each run of a schedule"),
        ([*TAKEN_OVER, offline(16.0, "w2")], "No worker is declared "),
        ([*TAKEN_OVER, LoggedEvent(14.9, "instance.offline", LISTENER, {})], "No worker is declared "),
        ([created("task 1"), created("task 1"), *TAKEN_OVER], "A request that is repe"),
    ],
)
def test_each_promise_finds_its_violation(events: list[LoggedEvent], promise: str) -> None:
    """A log with one planted bug breaks exactly the promise about it."""
    is_about_state = promise.startswith("No confirmed change")

    found = violations(*events, *([] if is_about_state else changes(1)))

    assert [(name.startswith(promise), count) for name, count in found.items()] == [(True, 1)]


def test_a_store_that_starts_again_without_data_is_found() -> None:
    """Two accepted tasks with one id are a lost task, although the log has a correct task with this id."""
    checked = check_invariants(DrillLog(TAKEN_OVER, ["t-1", "t-1"], [KILLED]))

    assert {each.promise[:14]: each.violations for each in checked if each.violations} == {
        "Each task that": 1,
        "No number is i": 1,
    }


@for_each_row(
    ("received", "broken"),
    [
        ({"terms": [1, 7], "attempts": [("t-1", 1), ("t-1", 3)], "written": [(1, 1), (900, 2)]}, []),
        ({"terms": [7, 7]}, ["term 7 was issued 2 times"]),
        ({"attempts": [("t-1", 3), ("t-1", 3)]}, ["epoch 3 of t-1 was issued 2 times"]),
        ({"written": [(1, 1), (1, 1)]}, ["version 1 was issued 2 times"]),
        ({"written": [(1, 1), (900, 1)]}, ["version 900 is not change 1 of the counter"]),
        ({"terms": [2]}, ["term 2 is lost, and no loss was reported"]),
        ({"attempts": [("t-1", 2)]}, ["epoch 2 of t-1 is lost, and no loss was reported"]),
        (
            {"written": [(2, 2)]},
            ["version 2 is not change 2 of the counter", "version 2 is lost, and no loss was reported"],
        ),
    ],
)
def test_acknowledged_numbers_are_compared_with_the_log(received: dict[str, Any], broken: list[str]) -> None:
    """Numbers may be skipped, but one that was issued twice, or is missing from a sound log, is found."""
    log = DrillLog([*TAKEN_OVER, lock("ada", 1), lock("bob", 7), *changes(1, 900)], ["t-1"], [KILLED], **received)

    assert [text for each in check_invariants(log) for text in each.broken] == broken


def test_a_partition_has_recovered_when_it_is_reported_as_healed() -> None:
    """The time begins when the network works again, not when the tasks of the server's workers are done."""
    cut = InjectedFault(Fault(0, "partition", "server", 6), "server 1", frozenset({"w1"}), 10.0, 16.0)
    partition = [
        LoggedEvent(at, f"partition.{change}", "", {}) for at, change in ((12.5, "detected"), (17.5, "healed"))
    ]

    found = measure(DrillLog([*partition, *TAKEN_OVER], ["t-1"], [cut]), cut)

    assert (found.noticed_s, found.recovered_s, found.lost) == (2.5, 1.5, 0)


def test_recovery_is_measured_from_the_fault() -> None:
    """The times of a recovery start when the worker was killed, and only count the tasks that it was doing."""
    unrelated = LoggedEvent(30.0, "task.completed", "t-2", {"assignedTo": "w1-5f", "epoch": 1})

    found = measure(DrillLog([*TAKEN_OVER, unrelated], ["t-1"], [KILLED]), KILLED)

    assert found == Recovery(KILLED, disturbed=1, lost=0, noticed_s=5.0, reassigned_s=[5.5], recovered_s=6.0)
