"""All keys of the store. Lua scripts and the reference page are generated from this table.

A Lua file uses `k_<name>` or `k_<name>(parts)`, which is expanded when the file is loaded. The workspace is the hash
tag, so all keys of a workspace are in one slot of a Redis Cluster.
"""

from __future__ import annotations

import re
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Key:
    """A key, or a family of keys with variable parts.

    Args:
        name: the name in Lua files, without `k_`.
        tail: the key after the prefix of the workspace, with its variable parts in braces: `task:{n}`.
        type: the Redis type.
        meaning: the description in the reference.
    """

    name: str
    tail: str
    type: str
    meaning: str

    @property
    def parts(self) -> list[str]:
        """The names of the variable parts."""
        return re.findall(r"{(\w+)}", self.tail)

    def lua(self, values: list[str]) -> str:
        """Return the Lua expression of the key; `values` are the expressions of its parts, `K` is the prefix.

        Raises:
            ValueError: the key has another number of parts.
        """
        value_of = dict(zip(self.parts, values, strict=True))
        pieces = re.split(r"{(\w+)}", self.tail)  # text and part names alternate
        terms = ["K"]
        for index, piece in enumerate(pieces):
            if index % 2 == 1:
                terms.append(value_of[piece])
            elif piece:
                terms.append(f"'{piece}'")
        return f"({' .. '.join(terms)})"


KEYS: dict[str, Key] = {
    key.name: key
    for key in (
        Key(
            "meta",
            "meta7",
            "hash",
            "seq, lastSweep, lastGap, graceFrom, expirySeen, expiryFrom, aging, reorder; postponed: no sweep is "
            "expected before this time; schedulesMs: newest time "
            "from which a run of a schedule was planned; lockTerm: the last term of a lock; questionSeq, answerSeq: "
            "the last question and remembered answer; answerSalt: of their hashes; batchBytes: size of all batches; "
            "deletedVersion: the highest version of deleted shared state; etcd:KIND: its last revision in the log; "
            "floor, roleFloor: of new epochs, versions and terms; "
            "run, runMs, fork: the store process, since when, and after which position; raisedRun: the last one that "
            "skipped numbers; lossFrom, lossCertain: the last reported loss; test: tests can set the clock",
        ),
        Key(
            "loss",
            "loss",
            "hash",
            "from a loss of changes until the operator accepts it: certain, 0 for a possible loss; from: the last "
            "position before it; to: the last one known to be lost; atMs: when it was noticed; count: of losses",
        ),
        Key(
            "writers", "writers", "hash", "witness of a server -> `run_id server ms` of its last check, until it stops"
        ),
        Key("fence", "meta6", "string", "`meta` of older schema versions, now a string to fence off their scripts"),
        Key(
            "format",
            "meta",
            "hash",
            "under `_`: schema version; next: target of a migration; store: id of the store; "
            "consensus: the engine of its servers; installation: its id in etcd",
        ),
        Key(
            "task",
            "task:{n}",
            "hash",
            "doc (JSON, `text` first), row (state, MessagePack); result, error, description, arguments (JSON); "
            "worker, since: last session; former: the one before it and when it had the task (MessagePack); agent: "
            "epoch and session that a worker has started; progress, outputBytes, outputAfter: reports; halted: ms at "
            "which a halt denied its agent a tool call; offered: ms of its last offer to a session; run: what its "
            "program has reported (MessagePack). The `result` of a pending task is its question; inspected: epoch in "
            "which its session was asked for the check",
        ),
        Key("asking", "asking", "zset", "n -> n: the tasks that wait for a user's answer"),
        Key("comments", "comments:{n}", "list", "comments on the task, newest first (JSON); at most 100"),
        Key("ready", "ready:{sig}", "zset", "n -> rank: tasks that can be claimed and need the roles sig"),
        Key("sigs", "sigs", "hash", "sig -> size of ready:sig"),
        Key(
            "stalled", "stalled:{sig}", "string", "whether the queue ready:sig was reported as stalled in the last hour"
        ),
        Key("kinds", "kinds", "hash", "sig -> number of unfinished tasks that need it, without ''; at most 500"),
        Key("memberkinds", "kinds:{member}", "hash", "the same for the tasks of a member; at most 50"),
        Key("delayed", "delayed", "zset", "n -> ms until which a pending task is delayed"),
        Key("denied", "denied:{sig}:{i}", "zset", "n -> rank: the tasks of ready:sig that i cannot claim for a while"),
        Key("held", "held:{i}", "zset", "n -> rank: tasks reserved for i or in progress by i; its size is the load"),
        Key("reserved", "reserved:{i}", "zset", "n -> rank: the pending tasks of held:i"),
        Key("placed", "placed", "zset", "n -> ms at which the scheduler reserved the task; `task.assign` is not in it"),
        Key("labelled", "labelled:{label}", "zset", "n -> n: all tasks with this label"),
        Key("children", "children:{n}", "zset", "n -> n: all tasks with the parent n"),
        Key("own", "own:{i}", "zset", "n -> n: all tasks whose owner is i, finished ones included"),
        Key("lease", "lease", "zset", "n -> ms at which the lease of a task expires"),
        Key("alive", "alive", "zset", "i -> ms at which i is declared offline unless it sends a heartbeat"),
        Key("offline", "offline", "zset", "i -> ms at which i went offline"),
        Key(
            "inst",
            "inst:{i}",
            "hash",
            "doc, roles, capacity, deadAfterMs, beatingMs, incarnation, bootId, offline; plan: its todos in short; "
            "released: the tasks that it lost when it went offline; slow: see place.lua; "
            "pause, claims: see set_pause.lua",
        ),
        Key("work", "work:{i}", "hash", "of a session: task, givenBack, startedFor, offered, keepGoing; kept 7 days"),
        Key("memory", "memory:{i}", "list", "what a session did, newest first (JSON); at most 100, kept for 7 days"),
        Key("unread", "unread:{i}", "list", "messages for a session, oldest first (JSON); at most 20, kept for 7 days"),
        Key("todos", "todos:{i}", "hash", "id -> todo of instance i (MessagePack); at most 1,000, kept for 7 days"),
        Key("todolists", "todolists", "zset", "i -> ms of the last change of todos:i; at most 1,000"),
        Key("sessions", "sessions", "hash", "id that an agent gave its session -> the instance of the session"),
        Key("agents", "agents", "hash", "agent -> number of its newest session"),
        Key(
            "session",
            "session:{i}",
            "hash",
            "id, details (JSON), process, startedBy, runs, started, ended; state, activity, since, seen, calling, "
            "checkout, repository: from hooks; idleAfter: the prompt after whose turn it can be woken",
        ),
        Key("subagents", "subagents:{i}", "hash", "id of a subagent -> its instance; at most 1,000"),
        Key("recent", "recent", "zset", "i -> ms at which session i was last active; at most 10,000, kept for 30 days"),
        Key(
            "lookup", "lookup", "hash", "under `_`: `session ID` -> workspace, `call ID` -> the session of a tool call"
        ),
        Key("numbers", "numbers", "hash", "under `_`: `agent NAME`, `question` or `answer` -> its last number"),
        Key("lookupage", "lookupage", "zset", "under `_`: field of lookup -> ms at which it expires; at most 100,000"),
        Key("processes", "processes:{host}", "hash", "under `_`: session -> its process on this host; at most 1,000"),
        Key("ls", "ls:{status}:{order}", "zset", "n -> sort value"),
        Key("waits", "waits:{n}", "set", "tasks that wait for n to complete; at most 1,000 together with stuck:n"),
        Key("stuck", "stuck:{n}", "set", "tasks that are blocked because n failed, or was cancelled or deleted"),
        Key("freeing", "freeing", "set", "tasks whose dependents are not all updated yet"),
        Key("done", "done", "string", "bit n: task n is completed, even if it was deleted since"),
        Key("imported", "imported", "hash", "hash of the text of an imported item -> its task; at most 200,000"),
        Key("dead", "dead", "zset", "n -> ms: tasks that failed too often"),
        Key("finished", "finished", "zset", "n -> ms: finished tasks by their end; at most 200,000"),
        Key("idem", "idem", "hash", "idempotency key -> fingerprint and reply (MessagePack); kept for up to a day"),
        Key("idemage", "idemage", "zset", "idempotency key -> ms at which it expires; at most 1,000,000"),
        Key("ev", "ev", "stream", "the event log of the workspace"),
        Key("groups", "groups", "hash", "consumer group -> partitions, 0 if it stores its own position; at most 32"),
        Key(
            "group",
            "group:{name}:{p}",
            "hash",
            "cursor of a partition: pos, holder, fence, untilMs, epoch, live, activeMs",
        ),
        Key("holders", "holders:{name}", "zset", "consumer -> ms until which it is a member of the group"),
        Key("suspended", "suspended:{name}", "zset", "suspended consumer -> ms until which it gets no partitions"),
        Key("gaps", "gaps", "hash", "group:p -> `from to`: events that were trimmed before the group had read them"),
        Key("letters", "dead_events:{name}", "hash", "event id -> partition and dead letter (JSON)"),
        Key("letterage", "dead_events_age:{name}", "zset", "event id -> ms of the dead letter; at most 10,000"),
        Key("lettermeta", "dead_events_meta:{name}", "hash", "seq: last retry; dropped, untold, toldMs"),
        Key("retrying", "retrying:{name}", "hash", "event id!seq -> dead letter to deliver again; at most 10,000"),
        Key("retries", "retry:{name}:{p}", "zset", "event id!seq -> seq: the retries of a partition in order"),
        Key("evmeta", "evmeta", "hash", "trimmed: the last id removed from ev; largeBytes; max: the limit in tests"),
        Key(
            "limits", "limits", "zset", "quota -> ms at which its token bucket is full; at most 100,000, kept for a day"
        ),
        Key("limitowner", "limit_owner", "string", "process and number of the owner that decides about rate limits"),
        Key("role", "role:{name}", "hash", "owner, term, untilMs, leaseMs of a role lease; the term only increases"),
        Key(
            "component",
            "component:{name}",
            "hash",
            "component: strategy, epoch, phase, target, former, reason, sinceMs",
        ),
        Key("members", "members:{name}", "zset", "process -> ms until which it is a member; at most 1,000"),
        Key("statuses", "places:{name}", "hash", "process -> `epoch state error`: the member status"),
        Key(
            "wake",
            "wake",
            "channel",
            "the roles sig of each task that becomes ready, or `instance i` for a reserved one",
        ),
        Key("live", "live", "channel", "each new event, while events use the distributed strategy"),
        Key("push", "push:{process}", "channel", "messages between the notifier and the processes that handle events"),
        Key(
            "quotas",
            "quotas:{process}",
            "channel",
            "messages between the process that decides about rate limits and the others",
        ),
        Key("marker", "marker", "string", "written before each `WAIT`, if replicas confirm changes"),
        Key("sent", "sent:{writer}", "string", "the last sequence number of this writer; kept for a day"),
        Key("audit", "audit", "hash", "seq, id, mac, key of the last row in SQL; from:<row> -> key since this row"),
        Key("auditkeys", "auditkeys", "set", "under `_`: the ids of all audit keys of this store"),
        Key("webhooks", "webhooks", "zset", "id -> number of the webhook; at most 16"),
        Key(
            "webhook",
            "webhook:{id}",
            "hash",
            "doc, createdMs; secret; former: old secret, valid until formerMs; off, offMs; "
            "noticeMs: time of the last notice; coveredMs: of the newest question in a notice",
        ),
        Key("webhookmeta", "webhooks_meta", "hash", "seq: the last id; version: the position of the last change"),
        Key("schedules", "schedules", "zset", "name -> ms of the next run, inf while it is paused; at most 1,000"),
        Key(
            "schedule",
            "schedule:{name}",
            "hash",
            "spec, task (JSON); version, createdMs, createdBy; last: number of its last task; problem",
        ),
        Key("schedulehistory", "schedule_history:{name}", "list", "its runs, newest first (JSON); at most 100"),
        Key(
            "pause",
            "pause",
            "hash",
            "under `_`: reason, sinceMs while deliveries are paused; skippedMs; place: identity of the data directory",
        ),
        Key(
            "halts",
            "halts",
            "hash",
            "under `_`: halted workspace or `*`, after `member/` for a member's own agents -> `ms[:person] reason`",
        ),
        Key("haltends", "halt_ends", "hash", "under `_`: field of `halts` -> ms at which a user ended this halt"),
        Key(
            "haltevents",
            "halt_events",
            "list",
            "under `_`: events (JSON) of halts and members that servers still have to write to the logs; at most 1,000",
        ),
        Key(
            "usage",
            "usage:{scope}",
            "hash",
            "under `_`, of a day or of `workspace task`: group (JSON), `*` for all, or `=member` -> counts "
            "(MessagePack); about 10,000, kept for 90 days",
        ),
        Key(
            "usageseen",
            "usage_seen:{member}:{day}",
            "hash",
            "under `_`: `agent id` of a request to a model -> its counts; at most 200,000, kept for 10 days",
        ),
        Key("usagelimits", "usage_limits", "hash", "under `_`: `member agent minutes` -> limit (JSON); at most 1,000"),
        Key("budgets", "budgets", "hash", "under `_`: `member/task` or `member/day` -> amount; no member: operators"),
        Key("budget", "budget:{name}", "hash", "under `_`: raised limit and given notices of a day or task; 90 days"),
        Key("people", "people", "hash", "under `_`: member -> role, workspaces and hashes of tokens; at most 1,000"),
        Key(
            "circuits",
            "circuits",
            "hash",
            "name -> circuit (MessagePack): state, failures, openings, times, running probes; at most 1,000",
        ),
        Key("circuitage", "circuits_age", "zset", "name -> ms from which the circuit can be forgotten to make room"),
        Key("circuitmeta", "circuits_meta", "hash", "changes: number of the last change; seenMs, backMs: clock"),
        Key("circuitchanges", "circuit_changes", "channel", "each change of a circuit (MessagePack), with its number"),
        Key(
            "setlimits",
            "set_limits",
            "hash",
            "under `_`: `workspace command` -> rate limit that replaces the declared ones; version; at most 10,000",
        ),
        Key(
            "leases",
            "leases",
            "zset",
            "files that sessions are changing: repository, path, checkout and session, separated by null characters, "
            "-> 0; at most 20,000. A session of another workspace is called `i in workspace`",
        ),
        Key(
            "leased",
            "leased:{i}",
            "zset",
            "repository, path and checkout of each file that session i has leased -> ms; at most 1,000",
        ),
        Key(
            "awaited",
            "awaited:{i}",
            "zset",
            "files that i was denied, as in leased:{i} -> ms; at most 20, kept for a day",
        ),
        Key(
            "authors",
            "authors",
            "zset",
            "ms of the start of an ended lease and its entry of `leases`, separated by a null character -> ms of its "
            "end; the newest 2,000, kept for 30 days after the last one",
        ),
        Key(
            "leasepaths",
            "lease_paths",
            "zset",
            "absolute path and entry of `leases`, separated by a null character -> 0",
        ),
        Key("active", "active", "zset", "i -> ms until which session i is active"),
        Key(
            "workplace",
            "workplace:{place}",
            "zset",
            "i -> ms until which session i is active in a checkout or repository",
        ),
        Key("destroyed", "destroyed", "zset", "`ms JSON` of a call that destroyed work -> its number; 20, for a day"),
        Key("questions", "questions", "zset", "id of an open question -> ms at which it was asked"),
        Key(
            "question",
            "question:{id}",
            "hash",
            "call (JSON), actor, member, session, state, reason; callHash, sessionHash, alwaysHash: of the calls that "
            "an answer covers; answer, answeredMs, remembered: of a user; kept for a day after the answer",
        ),
        Key("asked", "asked:{i}", "hash", "hash of a call of session i -> its question"),
        Key(
            "answered",
            "answered:{i}",
            "list",
            "answered questions of i of which it has not read yet; at most 20, kept for a day",
        ),
        Key(
            "answers",
            "answers:{i}",
            "hash",
            "hash of calls -> the remembered answer for session i, at most 1,000; for all sessions if i is empty",
        ),
        Key("remembered", "remembered", "hash", "id -> remembered answer (JSON); at most 10,000"),
        Key("locks", "locks", "hash", "name -> `holder term lease_ms`; at most 10,000"),
        Key("lockage", "locks_age", "zset", "name of a lock -> ms at which its lease ends"),
        Key(
            "votes",
            "votes",
            "zset",
            "name of a vote -> ms of its deadline, later of its deletion; at most 10,000",
        ),
        Key("openvotes", "open_votes", "zset", "name of an open vote -> ms of its deadline"),
        Key("vote", "vote:{name}", "hash", "state, votes, voters, most; value: the decision; =<value>: its votes"),
        Key("voters", "voters:{name}", "hash", "voter -> its vote (JSON), empty without one; at most 1,000"),
        Key("state", "state:{key}", "hash", "shared state: version; document: a value, or those of sites; siblings"),
        Key("statekeys", "state_keys", "zset", "key of the shared state -> 0; at most 10,000"),
        Key("servers", "servers", "hash", "under `_`: name of a running server -> its entry (JSON)"),
        Key("logins", "logins", "list", "under `_`: SHA-256 of the unused codes of `claudebench open`; at most 100"),
        Key("serverage", "servers_age", "zset", "under `_`: name of a running server -> ms at which its entry expires"),
        Key(
            "between",
            "between:{name}",
            "channel",
            "under `_`: requests to all servers (`requests`), and the replies to the server `name`",
        ),
        Key(
            "batch",
            "batch:{id}",
            "hash",
            "state, method, caller (JSON); total, received, next, done, failed, claims: numbers; processor; createdMs, "
            "endedMs; bytes, itemBytes; part:N: hash of the items that were sent from item N on",
        ),
        Key(
            "batches",
            "batches",
            "zset",
            "id -> ms from which a batch can be deleted, inf while it runs; at most 10,000",
        ),
        Key("batchitems", "batch_items:{id}", "list", "the items of a running batch (JSON); at most 10,000"),
        Key(
            "batchclaims", "batch_claims:{id}", "zset", "`number first last sinceMs` of claimed items -> ms until which"
        ),
        Key("batchfailures", "batch_failures:{id}", "zset", "failure of an item (JSON) -> index of the item"),
        Key("batchwork", "batch_work", "zset", "id of a running batch -> ms until which it has a processor"),
        Key(
            "reports",
            "gossip",
            "hash",
            "observer -> {subject, reached, incarnation} for each subject (MessagePack); at most 50",
        ),
        Key("reportage", "gossip_age", "zset", "observer -> ms at which its report expires; at most 50"),
        Key("lost", "gossip_lost", "hash", "observer -> how many subjects it does not reach, if any"),
        Key(
            "partition",
            "partition",
            "hash",
            "sides (JSON), sinceMs while observers are separate; detected: 1 after the event; joinedMs, checkedMs",
        ),
        Key("changes", "changes", "zset", "under `_`: workspace -> number of its last change that a server announced"),
        Key("workspaces", "workspaces", "set", "under `_`: all workspaces that were ever used; at most 10,000"),
    )
}


def prefix(workspace: str) -> str:
    """Return the key prefix of a workspace; `_` is for keys that belong to no workspace."""
    return "cb:{" + workspace + "}:"
