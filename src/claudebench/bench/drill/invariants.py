"""The invariants of a drill. Each function checks one promise against the event log.

A function yields a pair for each case: whether the promise held, and the message to show if it did not. Its docstring
is printed in the report as the text of the promise.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from itertools import pairwise
from typing import TYPE_CHECKING, TypeVar

from claudebench.bench.drill.contenders import COUNTER, ITEM_EVENT, LISTENER
from claudebench.bench.drill.plan import SCHEDULED_TEXT
from claudebench.core.domains.instances.model import HEARTBEAT_TIMEOUT_MS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.bench.drill.event_log import DrillLog, LoggedEvent

    Cases = Iterator[tuple[bool, str]]

T = TypeVar("T")
SHOWN_MAX = 20
FREED_BY = {"task.released", "task.completed", "task.failed", "task.cancelled", "task.reopened", "task.deleted"}


@dataclass
class CheckedInvariant:
    """The result for one promise. `broken` has the first violations."""

    promise: str
    cases: int = 0
    violations: int = 0
    broken: list[str] = field(default_factory=list)


def completed_once(log: DrillLog) -> Cases:
    """Each task that was accepted is completed exactly once."""
    for task, accepted in Counter(log.acknowledged).items():
        if accepted > 1:  # a store without its data begins again with t-1
            yield False, f"{accepted} tasks have the id {task}, so the store has lost the first one"
            continue
        events = log.by_task.get(task, ())
        times = sum(event.type == "task.completed" for event in events)
        last = f"its last event is {events[-1].type}" if events else "it is not in the event log"
        yield times == 1, f"{task} was completed {times} times; {last}"


def created_once(log: DrillLog) -> Cases:
    """A request that is repeated after a failure creates no second task."""
    times = Counter(event.payload["doc"]["text"] for event in log.of_type("task.created"))
    for text, number in times.items():
        if text != SCHEDULED_TEXT:  # every run of the schedule creates a task with this text
            yield number == 1, f"the request for {text} created {number} tasks"


def completed_by_holder(log: DrillLog) -> Cases:
    """Only the last worker that claimed a task completes it; results that come too late are refused."""
    for task, events in log.by_task.items():
        holder = ""
        held_epoch = 0
        for event in events:
            epoch = event.payload.get("epoch", 0)
            if event.type == "task.claimed":
                holder = event.worker
                held_epoch = epoch
            elif event.type == "task.completed":
                result = event.payload["result"]  # a drill task returns the epoch of its attempt
                is_from_holder = event.worker == holder and epoch == held_epoch and result == held_epoch
                description = f"{holder} held {task} with epoch {held_epoch}, but it has the result of epoch {result}"
                yield is_from_holder, description


def one_holder(log: DrillLog) -> Cases:
    """No task is given to a worker while another one holds it."""
    for task, events in log.by_task.items():
        holder = ""
        for event in events:
            if event.type == "task.claimed":
                yield not holder, f"{task} was given to {event.worker} while {holder} held it"
                holder = event.worker
            elif event.type in FREED_BY:
                holder = ""


def rising_epochs(log: DrillLog) -> Cases:
    """Each claim of a task has a higher epoch than the one before, so that late writers are recognised."""
    for task, events in log.by_task.items():
        last = 0
        for event in events:
            if event.type == "task.claimed":
                epoch = event.payload["epoch"]
                yield epoch > last, f"{task} was claimed with epoch {epoch} after {last}"
                last = epoch


def one_leader(log: DrillLog) -> Cases:
    """Each leader has a higher term than all before it, and begins after the end of the last lease."""
    last = 0
    for event in log.of_type("leader.elected"):
        term = event.payload["term"]
        is_alone = _begins_after_last_lease(event)
        yield term > last and is_alone, f"{event.payload['leader']} was elected with term {term} after {last}"
        last = term


def one_lock_holder(log: DrillLog) -> Cases:
    """No lock has two holders at a time, and each holder has a higher term than the one before."""
    terms: dict[str, int] = {}
    for event in log.of_type("lock.acquired"):
        holder = event.payload["holder"]
        term = event.payload["term"]
        last = terms.get(event.subject, 0)
        is_alone = _begins_after_last_lease(event)
        yield term > last and is_alone, f"{holder} got the lock {event.subject} with term {term} after {last}"
        terms[event.subject] = term


def one_file_holder(log: DrillLog) -> Cases:
    """No file of a checkout is leased to two sessions at a time, and none to a session that has ended."""
    holders: dict[tuple[str, str], str] = {}
    for event in log.events:
        if event.type == "instance.unregistered":
            held_paths = [path for (_, path), holder in holders.items() if holder == event.subject]
            yield not held_paths, f"{event.subject} has ended, but still holds {', '.join(held_paths)}"
        if event.type not in ("path.leased", "path.released"):
            continue
        session = event.payload["instanceId"]
        checkout = event.payload["checkout"]
        for path in event.payload["paths"]:
            holder = holders.pop((checkout, path), "")
            if event.type == "path.leased":
                yield not holder, f"{path} was leased to {session} while {holder} held it"
                holders[checkout, path] = session
            else:
                yield holder == session, f"{path} was released by {session}, but its holder was {holder or 'nobody'}"


def _begins_after_last_lease(event: LoggedEvent) -> bool:
    """Return whether a lock or the leadership was granted no earlier than the end of the previous holder's lease."""
    return round(event.time_s * 1000) >= int(event.payload.get("previousEndMs", 0))


def one_decision(log: DrillLog) -> Cases:
    """Each vote has one result, and more than half of the voters have agreed on it."""
    votes = Counter((vote.subject, vote.payload["value"]) for vote in log.of_type("vote.cast"))
    ended = set()
    for event in log.of_type("vote.decided", "vote.tied", "vote.expired"):
        result = event.payload.get("value", event.type)
        count = votes[event.subject, result]
        is_majority = event.type != "vote.decided" or 2 * count > event.payload["voters"]
        yield event.subject not in ended and is_majority, f"{event.subject}: {result} with {count} votes"
        ended.add(event.subject)


def no_lost_change(log: DrillLog) -> Cases:
    """No confirmed change of shared state is lost or overwritten by somebody who did not know it."""
    versions = [0, *(event.payload["version"] for event in log.of_type("state.changed") if event.subject == COUNTER)]
    for last, version in pairwise(versions):  # a failover can skip versions, so they need only rise
        yield version > last, f"{COUNTER}: {version} after {last}"
    for version, value in log.written:
        # Each change adds 1, so the change that wrote the value n must be the n-th in the log.
        yield versions[value : value + 1] == [version], f"version {version} is not change {value} of the counter"


def processed_once(log: DrillLog) -> Cases:
    """Each item of a batch is processed once, also if the server that does it fails, or reported as failed."""
    times = Counter(event.subject for event in log.of_type(ITEM_EVENT))
    failed = {event.subject: event.payload["itemsFailed"] for event in log.of_type("batch.completed")}
    for event in log.of_type("batch.created"):
        items = [f"{event.subject}/{number}" for number in range(event.payload["items"])]
        missing = sum(not times[item] for item in items)
        # A batch reports only how many items failed, so that number must cover all missing items.
        for item in items:
            is_reported = not times[item] and missing <= failed.get(event.subject, 0)
            yield times[item] == 1 or is_reported, f"{item} was processed {times[item]} times"


def scheduled_once(log: DrillLog) -> Cases:
    """Each run of a schedule creates one task, whichever server triggers it."""
    runs = Counter((event.subject, event.payload.get("scheduledMs")) for event in log.of_type("schedule.triggered"))
    for (schedule, scheduled_ms), times in runs.items():
        yield times == 1, f"the run of {schedule} at {scheduled_ms} created {times} tasks"


def no_false_alarm(log: DrillLog) -> Cases:
    """No worker is declared dead within 5 seconds after the fleet has heard of it."""
    heard_s: dict[str, float] = {}
    for event in log.events:
        if event.type == "instance.offline" and event.actor != event.subject:  # not reported by its own watchdog
            last_s = heard_s.get(event.subject, 0.0)
            if event.subject == LISTENER:  # it only sends heartbeats, which are not in the event log
                last_s = max(
                    (sent_s for sent_s, confirmed_s in log.heartbeats if confirmed_s < event.time_s), default=0.0
                )
            silent_s = event.time_s - last_s
            yield silent_s >= HEARTBEAT_TIMEOUT_MS / 1000, f"{event.subject} was declared dead after {silent_s:.1f} s"
        heard_s[event.actor] = event.time_s  # each command of an instance counts as a heartbeat


def issued_once(log: DrillLog) -> Cases:
    """No number is issued twice: no task id, epoch, term of a lock or version of shared state."""
    for number, times in Counter(_received_numbers(log)).items():
        yield times == 1, f"{number} was issued {times} times"


def no_silent_loss(log: DrillLog) -> Cases:
    """Nothing is lost silently: each acknowledged task, claim, lock and change of state is in the event log."""
    logged = set(log.by_task)
    logged |= {f"epoch {event.payload['epoch']} of {event.subject}" for event in log.of_type("task.claimed")}
    logged |= {f"term {event.payload['term']}" for event in log.of_type("lock.acquired")}
    logged |= {f"version {event.payload['version']}" for event in log.of_type("state.changed")}
    report = "a loss was reported" if any(log.of_type("store.rolled_back")) else "no loss was reported"
    for number in _received_numbers(log):
        yield number in logged, f"{number} is lost, and {report}"


def _received_numbers(log: DrillLog) -> list[str]:
    """Return every task id, epoch, term and version that a client received, as text such as `term 3`."""
    return [
        *log.acknowledged,
        *(f"epoch {epoch} of {task}" for task, epoch in log.attempts),
        *(f"term {term}" for term in log.terms),
        *(f"version {version}" for version, _ in log.written),
    ]


INVARIANTS: tuple[Callable[[DrillLog], Cases], ...] = (
    completed_once,
    created_once,
    completed_by_holder,
    one_holder,
    rising_epochs,
    one_leader,
    one_lock_holder,
    one_file_holder,
    one_decision,
    no_lost_change,
    processed_once,
    scheduled_once,
    no_false_alarm,
    issued_once,
    no_silent_loss,
)


def check_invariants(log: DrillLog) -> list[CheckedInvariant]:
    return [check_invariant(invariant, log) for invariant in INVARIANTS]


def check_invariant(invariant: Callable[[T], Cases], evidence: T) -> CheckedInvariant:
    """Count the cases and violations of one invariant, and keep the first `SHOWN_MAX` violation messages."""
    result = CheckedInvariant((invariant.__doc__ or "").strip())
    for is_kept, violation in invariant(evidence):
        result.cases += 1
        if not is_kept:
            result.violations += 1
            if len(result.broken) < SHOWN_MAX:
                result.broken.append(violation)
    return result
