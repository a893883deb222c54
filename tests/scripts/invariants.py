"""Checks what must always hold in a workspace, from one atomic read of all its keys.

Task rows are the source of truth: every index is derived from them again and compared in both directions.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.domains.tasks.stored_task import StoredTask, TaskState
from claudebench.core.log.position import parse_position
from claudebench.core.store.keys import prefix
from claudebench.server.app import CATALOGUE

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.core.store.connection import Connection

Index = dict[str, dict[str, int]]
EVENTS_READ = 1_000_000
EDITS = {"task.reopened", "task.updated", "task.dependency_updated"}
STATELESS = {"task.deleted", "task.blocked", "task.progressed", "task.output", "task.commented"}
NO_INDEX = {
    "alive",
    "offline",
    "idemage",
    "holders",
    "suspended",
    "dead_events_age",
    "retry",
    "webhooks",
    "members",
    "schedules",
    "limits",
    "locks_age",
    "batches",
    "batch_claims",
    "batch_failures",
    "batch_work",
    "gossip_age",
    "votes",
    "open_votes",
    "state_keys",
    "leases",
    "lease_paths",
    "leased",
    "awaited",
    "destroyed",
    "authors",
    "active",
    "workplace",
    "recent",
    "questions",
    "dependents",
    "open_changes",
    "closed_changes",
    "queued_changes",
    "series_age",
    "active_pull_requests",
}
DEAD_LETTERS_MAX = 10_000
WEBHOOKS_MAX = 16
PAUSED = 2**63  # instead of the infinite time of a paused schedule
HASHES = {
    "sigs", "kinds", "role", "evmeta", "groups", "group", "gaps", "dead_events", "dead_events_meta", "retrying",
    "webhook", "webhooks_meta", "component", "places", "lookup", "work", "schedule", "session",
    "writers", "loss", "locks", "batch", "partition", "gossip", "gossip_lost", "vote", "voters", "state", "agents",
    "sessions", "subagents", "question", "asked", "answers", "remembered", "change_details", "changes_meta", "series",
}  # fmt: skip
_READ = """
local out = {}
for _, key in ipairs(redis.call('KEYS', ARGV[1])) do
  local type = redis.call('TYPE', key).ok
  if type == 'hash' then out[#out + 1] = {key, type, redis.call('HGETALL', key)}
  elseif type == 'zset' then out[#out + 1] = {key, type, redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')}
  elseif type == 'stream' then out[#out + 1] = {key, type, redis.call('XRANGE', key, ARGV[3], '+', 'COUNT', ARGV[2])}
  elseif type == 'set' then out[#out + 1] = {key, type, redis.call('SMEMBERS', key)}
  elseif type == 'string' then out[#out + 1] = {key, type, redis.call('GET', key)}
  else out[#out + 1] = {key, type, {}} end
end
return out
"""


@dataclass(frozen=True, slots=True)
class Event:
    """One event of the log."""

    position: str
    type: str
    subject: str
    actor: str
    payload: dict[str, Any]
    raw: bytes = b""


@dataclass(slots=True)
class Snapshot:
    """The contents of a workspace at one moment."""

    tasks: dict[int, TaskState] = field(default_factory=dict)
    stored: dict[int, StoredTask] = field(default_factory=dict)
    instances: dict[str, dict[str, str]] = field(default_factory=dict)
    meta: dict[str, str] = field(default_factory=dict)
    hashes: dict[str, dict[str, str]] = field(default_factory=dict)
    indexes: Index = field(default_factory=dict)
    events: list[Event] = field(default_factory=list)
    sets: dict[str, set[str]] = field(default_factory=dict)
    keys: set[str] = field(default_factory=set)
    deps: dict[int, list[int]] = field(default_factory=dict)
    done: set[int] = field(default_factory=set)
    changes: dict[str, dict[str, Any]] = field(default_factory=dict)
    pulls: dict[str, dict[str, Any]] = field(default_factory=dict)
    unknown: list[str] = field(default_factory=list)
    since: str = ""  # up to here the events are those of a former version

    @property
    def trimmed(self) -> str:
        """The highest position that was trimmed from the log, '' for none."""
        return self.hashes.get("evmeta", {}).get("trimmed", "")

    def of_type(self, type_: str) -> list[Event]:
        """Return the events of one type, oldest first."""
        return [event for event in self.events if event.type == type_]

    def subjects(self, type_: str) -> list[str]:
        """Return the subjects of the events of one type, oldest first."""
        return [event.subject for event in self.of_type(type_)]


async def read(connection: Connection, workspace: str, after: str = "") -> Snapshot:
    """Read a workspace atomically, with the events after a position."""
    start = prefix(workspace)
    found = Snapshot()
    pattern = start.replace("{", "\\{").replace("}", "\\}") + "*"
    for key, type_, content in await connection.command(
        "EVAL", _READ, 0, pattern, EVENTS_READ, f"({after}" if after else "-"
    ):
        if key.decode() != f"{start}audit":  # the head of the audit moves behind the log; the record judges it
            _add(found, key.decode().removeprefix(start), type_.decode(), content)
    return found


async def check(connection: Connection, workspace: str, since: str = "") -> Snapshot:
    """Read a workspace and check its invariants; events up to `since` may have the payload of a former version.

    Raises:
        AssertionError: lists every invariant that is broken.
    """
    found = await read(connection, workspace)
    found.since = since
    wrong = problems(found)
    assert not wrong, "\n".join(wrong)
    return found


def problems(found: Snapshot) -> list[str]:
    return [*problems_now(found, set(found.subjects("task.completed"))), *_history(found)]


def problems_now(found: Snapshot, once_completed: set[str]) -> list[str]:
    """Return the broken invariants that need no history, given which tasks were ever completed."""
    return [
        *_indexes(found),
        *_rows(found),
        *_dependencies(found, once_completed),
        *_presence(found),
        *_cursors(found),
        *_dead_letters(found),
        *_webhooks(found),
        *_schedules(found),
        *_locks(found),
        *_batches(found),
        *_switchovers(found),
        *_reports(found),
        *_events(found),
        *_path_leases(found),
        *_questions(found),
        *_changes(found),
        *_pull_requests(found),
    ]


def _add(found: Snapshot, tail: str, type_: str, content: list[Any]) -> None:  # noqa: C901 - a case for each key
    name, _, rest = tail.partition(":")
    match name, type_:
        case "task", "hash":
            fields = _pairs(content)
            found.tasks[int(rest)] = msgspec.msgpack.decode(fields["row"], type=TaskState)
            found.stored[int(rest)] = StoredTask(*(fields.get(name) for name in StoredTask._fields))  # type: ignore[arg-type]
            found.deps[int(rest)] = [int(n) for n in fields.get("deps", b"").split()]
        case "change_records", "hash":
            found.changes = {id_: msgspec.msgpack.decode(packed) for id_, packed in _pairs(content).items()}
        case "pull_requests", "hash":
            found.pulls = {series: msgspec.msgpack.decode(packed) for series, packed in _pairs(content).items()}
        case "idem", "hash":
            found.keys = set(_pairs(content))
        case _, "string" if name in {"done", "ls", "sent", "stalled"} or name.startswith("meta"):
            _add_text(found, name, content)
        case (
            "waits"
            | "stuck"
            | "freeing"
            | "memory"
            | "comments"
            | "schedule_history"
            | "batch_items"
            | "unread"
            | "ended_pull_requests"
            | "answered",
            "set" | "list",
        ):
            found.sets[tail] = {element.decode() for element in content}
        case "inst", "hash":
            found.instances[rest] = _texts(content)
        case _, "hash" if name.startswith("meta"):
            found.meta = _texts(content)
        case _, "hash" if name in HASHES:
            found.hashes[tail] = _texts(content)
        case "ev", "stream":
            found.events = [_event(position, fields) for position, fields in content]
        case _, "zset":
            found.indexes[tail] = {
                element: int(min(float(score), PAUSED)) for element, score in _texts(content).items()
            }
        case _:
            found.unknown.append(f"{type_} {tail}")


def _add_text(found: Snapshot, name: str, content: Any) -> None:
    """Read the bitmap of completed tasks. Other strings only keep servers of older versions out."""
    if name == "done":
        found.done = {at * 8 + bit for at, byte in enumerate(content) for bit in range(8) if byte & (128 >> bit)}


def _pairs(flat: list[bytes]) -> dict[str, bytes]:
    return {key.decode(): value for key, value in zip(flat[::2], flat[1::2], strict=True)}


def _texts(flat: list[bytes]) -> dict[str, str]:
    return {key: value.decode(errors="replace") for key, value in _pairs(flat).items()}  # MessagePack is not text


def _event(position: bytes, flat: list[bytes]) -> Event:
    fields = _pairs(flat)
    raw = fields["payload"]
    type_, subject, actor = (fields[name].decode() for name in ("type", "subject", "actor"))
    return Event(position.decode(), type_, subject, actor, json.loads(raw), raw)


def priority_rank(row: TaskState, n: int) -> int:
    """Return the score of a task in lists: priority first, then age."""
    return (100 - row.priority) * 2**46 + n


def queue_rank(row: TaskState, n: int, aging: int) -> int:
    """Return the score of a task in its queue: age, and 1/`aging` minutes for each missing point of priority."""
    if not aging:
        return priority_rank(row, n)
    return int(row.queued_ms + (100 - row.priority) * 60_000 / aging) * 2048 + n % 2048


def _expected_indexes(n: int, row: TaskState, rank: int) -> Iterator[tuple[str, int]]:
    yield f"ls:{row.status}:created", n
    yield f"ls:{row.status}:updated", row.updated_ms
    yield f"ls:{row.status}:priority", priority_rank(row, n)
    if row.owner:
        yield f"own:{row.owner}", n
    if row.owner and row.status in {"pending", "in_progress"}:
        yield f"held:{row.owner}", rank
    if row.owner and row.status == "pending":
        yield f"reserved:{row.owner}", rank
    if (
        row.status == "pending"
        and not row.owner
        and not (row.waiting or row.options.run_at_ms or row.options.is_asking)
    ):
        yield f"ready:{row.sig}", rank
        for denied in row.deny:
            yield f"denied:{row.sig}:{denied}", rank
    if ends_ms := [each for each in (row.lease_ms, row.options.limit_ms) if each]:
        yield "lease", min(ends_ms)
    if row.status in {"completed", "failed", "cancelled"}:
        yield "finished", row.finished_ms
    if row.dead:
        yield "dead", row.finished_ms


def _option_indexes(n: int, row: TaskState) -> Iterator[tuple[str, int]]:
    if row.options.run_at_ms:
        yield "delayed", row.options.run_at_ms
    for label in row.options.labels:
        yield f"labelled:{label}", n
    if row.options.is_asking:
        yield "asking", n
    if row.options.parent:
        yield f"children:{row.options.parent}", n
    if row.options.placed_ms:
        yield "placed", row.options.placed_ms


def _indexes(found: Snapshot) -> Iterator[str]:
    wanted: Index = defaultdict(dict)
    for n, row in found.tasks.items():
        rank = queue_rank(row, n, int(found.meta.get("aging", 0)))
        for place, score in (*_expected_indexes(n, row, rank), *_option_indexes(n, row)):
            wanted[place][str(n)] = score
    kept = {key: index for key, index in found.indexes.items() if key.partition(":")[0] not in NO_INDEX}
    unmerged = {str(found.changes[id_].get("n")) for id_ in found.indexes.get("open_changes", {})}
    unmerged |= {str(n) for n, row in found.tasks.items() if row.options.pull_root}
    for spared in unmerged - kept.get("finished", {}).keys():  # by retention
        wanted["finished"].pop(spared, None)
    for key in sorted({*wanted, *kept}):
        if wanted.get(key, {}) != kept.get(key, {}):
            yield f"{key} holds {kept.get(key, {})}, the rows say {wanted.get(key, {})}"
    sizes = {key.removeprefix("ready:"): str(len(index)) for key, index in wanted.items() if key.startswith("ready:")}
    if sizes != (sigs := found.hashes.get("sigs", {})):
        yield f"sigs holds {sigs}, the rows say {sizes}"
    kinds = Counter(row.sig for row in found.tasks.values() if row.options.is_counted)
    if {sig: str(count) for sig, count in kinds.items()} != found.hashes.get("kinds", {}):
        yield f"kinds holds {found.hashes.get('kinds')}, the rows say {kinds}"
    yield from (f"unknown key {key}" for key in found.unknown)
    if found.keys != found.indexes.get("idemage", {}).keys():
        yield f"the keys {found.keys} and their ages {found.indexes.get('idemage')} are not the same"


def _rows(found: Snapshot) -> Iterator[str]:
    for n, row in found.tasks.items():
        ended = row.status in {"completed", "failed", "cancelled"}
        rules = {
            "is in progress, nobody's and without a lease": row.status != "in_progress" or row.owner or row.lease_ms,
            "is in somebody's hands and waits": row.status != "in_progress" or not row.waiting,
            "is marked done exactly when it is completed": (row.status == "completed") == (n in found.done),
            "was reserved by the scheduler and is not reserved": not row.options.placed_ms
            or (row.status == "pending" and row.owner),
            "is delayed and not free": not row.options.run_at_ms or (row.status == "pending" and not row.owner),
            "has a lease and is not in progress": not row.lease_ms or row.status == "in_progress",
            "has a time limit and is not in progress": not row.options.limit_ms or row.status == "in_progress",
            "has an end exactly when it ended": bool(row.finished_ms) == ended,
            "is a dead letter that did not fail": not row.dead or row.status == "failed",
            "took between none and all its attempts": 0 <= row.attempts <= row.max_attempts,
            "was begun at least once": row.status != "in_progress" or row.attempts >= 1,
            "is denied to at most eight, each once": len(set(row.deny)) == len(row.deny) <= 8,
            "has a number that was given out": n <= int(found.meta.get("seq", 0)),
        }
        yield from (f"t-{n} breaks `{rule}`: {row}" for rule, holds in rules.items() if not holds)


def _dependencies(found: Snapshot, once_completed: set[str]) -> Iterator[str]:
    """Check the dependency counts of each task, and that each dependency is settled or queued for settling.

    A dependent that was freed stays free when the task that freed it is retried.
    """
    for n, row in found.tasks.items():
        waits = [each for each in found.deps[n] if str(n) in found.sets.get(f"waits:{each}", set())]
        stuck = [each for each in found.deps[n] if str(n) in found.sets.get(f"stuck:{each}", set())]
        if (row.waiting, row.blocked) != (len(waits) + len(stuck), len(stuck)):
            yield f"t-{n} counts {row.waiting} and {row.blocked}; it waits for {waits} and is stuck behind {stuck}"
        unsettled = {int(each) for each in found.sets.get("freeing", set())}
        for each in set(found.deps[n]) - unsettled:
            status = "completed" if each in found.done else found.tasks[each].status if each in found.tasks else "gone"
            place = "" if status == "completed" else "stuck" if status in {"failed", "cancelled", "gone"} else "waits"
            if status == "completed" and each in found.tasks and found.tasks[each].options.pull_root:
                place = "waits"
            freed = f"t-{each}" in once_completed and each not in waits and each not in stuck
            if not freed and (each in waits, each in stuck) != (place == "waits", place == "stuck"):
                yield f"t-{n} depends on t-{each}, which is {status}, and stands in {waits} and {stuck}"
    for key, elements in found.sets.items():
        yield from (
            f"{key} holds t-{n}, which is not stored"
            for n in elements
            if key != "freeing" and int(n) not in found.tasks
        )


def _batches(found: Snapshot) -> Iterator[str]:
    """Check that each item of a running batch is processed, claimed or still to be claimed, and that sizes add up."""
    batches = {key.removeprefix("batch:"): each for key, each in found.hashes.items() if key.startswith("batch:")}
    if batches.keys() != found.indexes.get("batches", {}).keys():
        yield f"there are the batches {sorted(batches)}, and listed {found.indexes.get('batches')}"
    running = {id_ for id_, each in batches.items() if each["state"] == "processing"}
    if running != found.indexes.get("batch_work", {}).keys():
        yield f"the batches {running} are running, and listed {found.indexes.get('batch_work')}"
    for id_ in running:
        claims = [claim.split() for claim in found.indexes.get(f"batch_claims:{id_}", {})]
        claimed = sum(int(last) - int(first) + 1 for _, first, last, _ in claims)
        if int(batches[id_].get("done", 0)) + claimed != int(batches[id_].get("next", 0)):
            yield f"the batch {id_} has lost or repeated items: {batches[id_]}, claims {claims}"
    if sum(int(each["bytes"]) for each in batches.values()) != int(found.meta.get("batchBytes", 0)):
        yield f"the batches have other sizes than {found.meta['batchBytes']}: {batches}"


def _presence(found: Snapshot) -> Iterator[str]:
    alive = found.indexes.get("alive", {})
    offline = found.indexes.get("offline", {})
    holders = {row.owner for row in found.tasks.values() if row.status in {"pending", "in_progress"}} - {""}
    yield from (f"{i} holds tasks and is not registered" for i in holders - found.instances.keys())
    yield from (f"{i} holds tasks and nobody would notice its death" for i in holders - alive.keys())
    yield from (f"{i} is listed alive and not registered" for i in alive.keys() - found.instances.keys())
    marked = {i for i, record in found.instances.items() if "offline" in record}
    yield from (f"{i} is marked offline and not listed, or listed and not marked" for i in marked ^ offline.keys())
    yield from (f"{i} is neither alive nor offline" for i in found.instances.keys() - alive.keys() - marked)


def _cursors(found: Snapshot) -> Iterator[str]:
    """Check that each group has one cursor per partition, and that the log starts after its trimmed position."""
    groups = found.hashes.get("groups", {})
    wanted = {f"group:{name}:{p}" for name, count in groups.items() for p in range(max(1, int(count)))}
    kept = {key for key in found.hashes if key.startswith("group:")}
    yield from (f"{key} is a cursor of no group, or lacks" for key in sorted(wanted ^ kept))
    holders = {key.removeprefix("holders:") for key in found.indexes if key.startswith("holders:")}
    yield from (f"the unknown group {name} has holders" for name in sorted(holders - groups.keys()))
    gaps = {f"group:{field}" for field in found.hashes.get("gaps", {})}
    yield from (f"there is a gap of {key}, which is no cursor" for key in sorted(gaps - wanted))
    if found.events and parse_position(found.events[0].position) <= parse_position(found.trimmed):
        yield f"the log begins with {found.events[0].position} and says that it was cut up to {found.trimmed}"


def _webhooks(found: Snapshot) -> Iterator[str]:
    """Check that every webhook is listed, that enabled ones have a consumer group, and that no event has a secret."""
    listed = found.indexes.get("webhooks", {})
    kept = {key.removeprefix("webhook:"): each for key, each in found.hashes.items() if key.startswith("webhook:")}
    if listed.keys() != kept.keys() or len(kept) > WEBHOOKS_MAX:
        yield f"the webhooks are {sorted(kept)}, and {sorted(listed)} are listed"
    on = {f"webhook.{id_}" for id_, each in kept.items() if "off" not in each}
    reading = {name for name in found.hashes.get("groups", {}) if name.startswith("webhook.wh-")}
    if on != reading:
        yield f"the webhooks {sorted(on)} are on, and the groups {sorted(reading)} read for them"
    secrets = [each[name].encode() for each in kept.values() for name in ("secret", "former") if name in each]
    yield from (f"{each.position} holds a secret" for each in found.events for secret in secrets if secret in each.raw)


def _schedules(found: Snapshot) -> Iterator[str]:
    """Check that every schedule has a next run or is paused."""
    planned = found.indexes.get("schedules", {}).keys()
    kept = {key.removeprefix("schedule:") for key in found.hashes if key.startswith("schedule:")}
    if planned != kept:
        yield f"the schedules are {sorted(kept)}, and {sorted(planned)} have a next run"


def _locks(found: Snapshot) -> Iterator[str]:
    """Check that every lock has a lease."""
    if found.hashes.get("locks", {}).keys() != found.indexes.get("locks_age", {}).keys():
        yield "the locks and their leases are not the same"


def _path_leases(found: Snapshot) -> Iterator[str]:
    """Check that the index of all leased files equals those of the sessions."""
    by_session = {
        f"{file}\0{key.removeprefix('leased:')}"
        for key, index in found.indexes.items()
        if key.startswith("leased:")
        for file in index
    }
    if by_session != found.indexes.get("leases", {}).keys():
        yield f"the sessions have leased {by_session}, the index says {found.indexes.get('leases')}"
    if {each.partition("\0")[2] for each in found.indexes.get("lease_paths", {})} != by_session:
        yield "the index of absolute paths has other leases"
    files = Counter(lease.rpartition("\0")[0] for lease in by_session)
    yield from (f"{file!r} is leased to {count} sessions" for file, count in files.items() if count > 1)


def _dead_letters(found: Snapshot) -> Iterator[str]:
    """Check that each dead letter has its age, and that each retry is queued in its partition."""
    for name in found.hashes.get("groups", {}):
        letters = found.hashes.get(f"dead_events:{name}", {})
        if letters.keys() != found.indexes.get(f"dead_events_age:{name}", {}).keys():
            yield f"the dead letters of {name} and their ages are not the same"
        if len(letters) > DEAD_LETTERS_MAX:
            yield f"{name} has {len(letters)} dead letters"
        queued = {
            (position, key.rpartition(":")[2])
            for key, index in found.indexes.items()
            if key.startswith(f"retry:{name}:")
            for position in index
        }
        retrying = found.hashes.get(f"retrying:{name}", {})
        if queued != {(position, letter.partition(" ")[0]) for position, letter in retrying.items()}:
            yield f"the retries of {name} and their queues are not the same"


def _switchovers(found: Snapshot) -> Iterator[str]:
    """Check that participants and their states match, and that a switchover has a target exactly while it runs."""
    components = {
        key.partition(":")[2] for key in (*found.hashes, *found.indexes) if key.startswith(("places:", "members:"))
    }
    for name in components:
        if found.hashes.get(f"places:{name}", {}).keys() != found.indexes.get(f"members:{name}", {}).keys():
            yield f"the participants of {name} and their places are not the same"
    for key, state in found.hashes.items():
        if key.startswith("component:") and (state.get("phase", "steady") == "steady") == bool(state.get("target")):
            yield f"{key} is {state}, neither steady nor on its way"


def _reports(found: Snapshot) -> Iterator[str]:
    if found.hashes.get("gossip", {}).keys() != found.indexes.get("gossip_age", {}).keys():
        yield "the reports of observers and their ages are not the same"


def _events(found: Snapshot) -> Iterator[str]:
    for event in found.events:
        if parse_position(event.position) <= parse_position(found.since):
            continue
        try:
            CATALOGUE.check(event.type, event.raw)
        except ValueError as error:
            yield f"{event.type} at {event.position}: {error}"


def _history(found: Snapshot) -> Iterator[str]:
    """Check that epochs never fall, that an owner changes only with a new epoch, and that ended tasks stay ended."""
    last: dict[str, dict[str, Any]] = {}
    for event in found.events:
        if not event.type.startswith("task.") or event.type in STATELESS:
            continue
        now = event.payload
        before = last.get(event.subject)
        last[event.subject] = now
        if before is None and not found.trimmed:
            if event.type != "task.created" or now["epoch"] != 0:
                yield f"{event.subject} begins with {event.type} at epoch {now['epoch']}"
        elif before is None:
            continue
        elif before["status"] in {"completed", "failed", "cancelled"} and event.type not in EDITS:
            yield f"{event.subject} was {before['status']}, then came {event.type}"
        elif now["assignedTo"] != before["assignedTo"] and now["epoch"] <= before["epoch"]:
            yield f"{event.subject} changed hands in {event.type}, but epoch {before['epoch']} became {now['epoch']}"
        elif now["epoch"] < before["epoch"]:
            yield f"the epoch of {event.subject} fell from {before['epoch']} to {now['epoch']}"
    yield from _agreement(found, last)


def _agreement(found: Snapshot, last: dict[str, dict[str, Any]]) -> Iterator[str]:
    for n, row in found.tasks.items():
        logged = last.get(f"t-{n}", {})
        known = (row.status, row.owner, row.epoch, row.attempts)
        if found.trimmed and not logged:
            continue
        if known != (logged.get("status"), logged.get("assignedTo"), logged.get("epoch"), logged.get("attempts")):
            yield f"t-{n} is {known}, its last event says {logged}"


def _questions(found: Snapshot) -> Iterator[str]:
    """Check that the queue has the open questions, and that each remembered answer covers calls."""
    questions = {key.partition(":")[2]: row for key, row in found.hashes.items() if key.startswith("question:")}
    open_ = {id_ for id_, row in questions.items() if row["state"] == "open"}
    if open_ != (queued := set(found.indexes.get("questions", {}))):
        yield f"the questions {open_} are open, the queue has {queued}"
    covering = {id_ for key, ids in found.hashes.items() if key.startswith("answers:") for id_ in ids.values()}
    if covering != (remembered := set(found.hashes.get("remembered", {}))):
        yield f"the answers {covering} cover calls, {remembered} are remembered"


def _changes(found: Snapshot) -> Iterator[str]:
    """Check that each change is in the lists of its state, and that nothing outlives its change, series or task."""
    wanted = defaultdict(set)
    for id_, change in found.changes.items():
        if change["state"] in {"merged", "dropped"} and not change.get("is_unaccepted"):
            wanted["closed_changes"].add(id_)
        else:
            wanted["open_changes"].add(id_)
            wanted[f"open_changes:{change['series']}"].add(id_)
        if change["state"] in {"queued", "checking"}:
            wanted["queued_changes"].add(id_)
    listed = {key: set(index) for key, index in found.indexes.items() if key.partition(":")[0].endswith("_changes")}
    if listed != wanted:
        yield f"the lists of changes are {listed}, the records say {wanted}"
    if found.hashes.get("series", {}).keys() != found.indexes.get("series_age", {}).keys():
        yield "the series and their ages are not the same"
    for key in (*found.hashes, *found.indexes):
        name, _, owner = key.partition(":")
        if name == "change_details" and owner not in found.changes:
            yield f"{key} has no change"
        if name == "dependents" and int(owner) not in found.tasks:
            yield f"{key} has no task"


def _pull_requests(found: Snapshot) -> Iterator[str]:
    """Check that the active pull requests are listed, and that exactly their tasks hold dependents back."""
    active = {series: pull["n"] for series, pull in found.pulls.items() if pull["state"] in {"unopened", "open"}}
    if active.keys() != found.indexes.get("active_pull_requests", {}).keys():
        yield f"the active pull requests {active} and their list are not the same"
    roots = {row.options.pull_root for row in found.tasks.values()} - {0}
    with_tasks = [n for series, n in active.items() if not found.pulls[series].get("is_dropped")]
    if sorted(roots) != sorted(with_tasks) or roots - found.tasks.keys():
        yield f"the active pull requests are {active}, the rows say {roots}"
