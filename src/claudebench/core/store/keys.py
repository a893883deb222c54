"""All keys of the store. Lua scripts and the reference page are generated from this table.

A Lua file uses `k_<name>` or `k_<name>(parts)`, which is expanded when the file is loaded. The workspace is the hash
tag, so all keys of a workspace are in one slot of a Redis Cluster.

In the descriptions, `a -> b` is a hash's field and value, or a sorted set's element and score. A global key belongs to
no workspace, and has `_` as its hash tag. In a tail, `{n}` is a task number, `{i}` an instance or agent session, and
`{sig}` a sorted list of required roles.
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
            "The workspace's counters and bookkeeping. `seq`, `lockTerm`, `questionSeq`, `answerSeq`: the last task "
            "number, lock term, approval number and remembered answer number. `lastSweep`, `lastGap`, `graceFrom`, "
            "`postponed`: timing of the sweep, which releases expired tasks. `expirySeen`, `expiryFrom`: used to "
            "pause deletions after a clock jump. `aging`, `reorder`: how fast waiting tasks gain priority, and the "
            "next task to re-sort. `schedulesMs`: the latest time from which a scheduled run was planned. "
            "`answerSalt`: the salt for hashing answered calls. `batchBytes`: the size of all batches. "
            "`deletedVersion`: the highest version of any deleted shared value. `etcd:KIND`: the last etcd revision "
            "written to the log. `floor`, `roleFloor`: lower bounds for new epochs, versions and terms. `run`, "
            "`runMs`, `fork`: the current store process, and the time and log position at which it took over. "
            "`raisedRun`: the last store process for which numbers were skipped. `skipped`: the last 20 such ranges. "
            "`lossFrom`, `lossCertain`: the last reported loss. `test`: lets tests set the clock.",
        ),
        Key(
            "loss",
            "loss",
            "hash",
            "Data loss that the operator has not accepted yet. `certain`: 0 if the loss is only possible. `from`: the "
            "last log position before the loss. `to`: the last position known to be lost. `atMs`: when the loss was "
            "detected. `count`: the number of losses.",
        ),
        Key(
            "writers",
            "writers",
            "hash",
            "The servers that write to the workspace, used to detect data loss: witness id -> `run_id server ms` of "
            "the server's last check. A server's entry is removed when it stops.",
        ),
        Key(
            "fence",
            "meta6",
            "string",
            "The name that `meta` had in older schemas. It holds a string so that older servers' scripts fail.",
        ),
        Key(
            "format",
            "meta",
            "hash",
            "Global. The schema version. `next`: the version that a migration is moving to. `store`: the store's id. "
            "`consensus`: the servers' consensus engine. `installation`: the store's id in etcd.",
        ),
        Key(
            "task",
            "task:{n}",
            "hash",
            "One task. `doc`: its definition (JSON, `text` first). `row`: its state (MessagePack). `result`, `error`, "
            "`description`, `arguments`: JSON; for a pending task, `result` holds its question. `worker`, `since`: "
            "the last session to work on it. `former`: the previous session and when it had the task (MessagePack). "
            "`issue`, `issueComments`, `unapproved`: its issue, the delivered comments' keys, and an outsider's text. "
            "`instructions`: how far its agent has read the user's instructions (MessagePack). "
            "`agent`: the epoch and session of the agent that a worker started. `progress`, `outputBytes`, "
            "`outputAfter`: its progress and output reports. `halted`: when a halt blocked its agent. `offered`: when "
            "it was last offered to a session. `run`: its latest run (MessagePack). `inspected`: the epoch "
            "in which its session was asked to run the check. `plan`: the instance from whose todo it was made.",
        ),
        Key("asking", "asking", "zset", "Tasks that are waiting for a user's answer, by task number."),
        Key("comments", "comments:{n}", "list", "The task's comments, newest first (JSON). At most 100."),
        Key("ready", "ready:{sig}", "zset", "The queue of claimable tasks that require these roles: task -> rank."),
        Key("sigs", "sigs", "hash", "The length of each `ready` queue: required roles -> number of tasks."),
        Key(
            "stalled",
            "stalled:{sig}",
            "string",
            "Exists if this `ready` queue was reported as stalled in the last hour.",
        ),
        Key(
            "kinds",
            "kinds",
            "hash",
            "The number of unfinished tasks for each non-empty set of required roles. At most 500 sets.",
        ),
        Key("memberkinds", "kinds:{member}", "hash", "Like `kinds`, but for one member's tasks. At most 50 sets."),
        Key("delayed", "delayed", "zset", "Delayed tasks: task -> when its delay ends."),
        Key(
            "denied", "denied:{sig}:{i}", "zset", "Ready tasks that this instance may not claim for now: task -> rank."
        ),
        Key(
            "held",
            "held:{i}",
            "zset",
            "Tasks that this instance has reserved or in progress: task -> rank. Their number is the instance's load.",
        ),
        Key("reserved", "reserved:{i}", "zset", "Pending tasks that are reserved for this instance: task -> rank."),
        Key(
            "placed",
            "placed",
            "zset",
            "Reservations made by the scheduler, not by `task.assign`: task -> when it was reserved.",
        ),
        Key("labelled", "labelled:{label}", "zset", "All tasks with this label, by task number."),
        Key("children", "children:{n}", "zset", "This task's subtasks, by task number."),
        Key("own", "own:{i}", "zset", "All tasks that this instance owns, including finished ones, by task number."),
        Key("lease", "lease", "zset", "Task leases: task -> when its lease expires."),
        Key("alive", "alive", "zset", "Heartbeat deadlines: instance -> when it will be declared offline."),
        Key("offline", "offline", "zset", "Offline instances: instance -> when it went offline."),
        Key(
            "inst",
            "inst:{i}",
            "hash",
            "One instance's registration and liveness: `doc`, `roles`, `capacity`, `deadAfterMs`, `beatingMs`, "
            "`incarnation`, `bootId`, `offline`. `plan`: a summary of its todos. `released`: the tasks that it lost "
            "by going offline. `slow`: set if it ignored a reservation. `pause`, `claims`: why it is paused, and "
            "whether it still claims tasks.",
        ),
        Key(
            "work",
            "work:{i}",
            "hash",
            "An agent session's tasks. `task`, `givenBack`, `offered`: the last task that it worked on, released and "
            "was offered. `startedFor`: the task for which a worker started it. `keepGoing`: whether it takes further "
            "tasks. Kept for 7 days.",
        ),
        Key("memory", "memory:{i}", "list", "What a session did, newest first (JSON). At most 100, kept for 7 days."),
        Key(
            "unread",
            "unread:{i}",
            "list",
            "A session's unread messages, oldest first (JSON). At most 20, and 40 instructions; kept for 7 days.",
        ),
        Key(
            "todos",
            "todos:{i}",
            "hash",
            "An instance's todos: id -> todo (MessagePack). At most 1,000. They are kept for 7 days, counted from the "
            "instance's end if they have tasks.",
        ),
        Key("todolists", "todolists", "zset", "Todo lists: instance -> when its todos last changed. At most 1,000."),
        Key("sessions", "sessions", "hash", "Agent sessions: the agent's own session id -> instance."),
        Key("agents", "agents", "hash", "Counters for session names: agent -> its newest session's number."),
        Key(
            "session",
            "session:{i}",
            "hash",
            "One agent session: `id`, `details` (JSON), `process`, `startedBy`, `runs`, `started`, `ended`. Hooks "
            "report its current activity in `state`, `activity`, `doing`, `subject`, `since`, `seen`, `calling`, "
            "`checkout` and `repository`. `idleAfter`: the prompt that the session finished before it became idle and "
            "could be woken.",
        ),
        Key(
            "unwatched",
            "unwatched",
            "zset",
            "Sessions that end with a task's attempt, because no server can watch their process: instance -> task.",
        ),
        Key("subagents", "subagents:{i}", "hash", "A session's subagents: subagent id -> instance. At most 1,000."),
        Key(
            "recent",
            "recent",
            "zset",
            "Recent sessions: session -> when it was last active. At most 10,000, kept for 30 days.",
        ),
        Key(
            "lookup",
            "lookup",
            "hash",
            "Global. An index of agents' ids: `session ID` -> the session's workspace, and `call ID` -> the session "
            "that made the tool call.",
        ),
        Key(
            "numbers",
            "numbers",
            "hash",
            "Global. Counters: `agent NAME`, `question` or `answer` -> last number issued.",
        ),
        Key("lookupage", "lookupage", "zset", "Global. When each `lookup` entry expires. At most 100,000."),
        Key(
            "processes",
            "processes:{host}",
            "hash",
            "Global. The agent processes on this host: session -> process. At most 1,000.",
        ),
        Key("ls", "ls:{status}:{order}", "zset", "An index for listing tasks: task -> sort value."),
        Key(
            "waits",
            "waits:{n}",
            "set",
            "Tasks that are waiting for this task to complete. At most 1,000, including those in `stuck`.",
        ),
        Key(
            "stuck", "stuck:{n}", "set", "Tasks that are blocked because this task failed, or was cancelled or deleted."
        ),
        Key("dependents", "dependents:{n}", "zset", "The newest 1,000 tasks that depend on this task, by task number."),
        Key("changerecords", "change_records", "hash", "The merge queue's changes: id -> record (MessagePack)."),
        Key(
            "changedetails",
            "change_details:{id}",
            "hash",
            "One change's `details` (JSON), `diff`, the last rejection's `text` and line `comments`, CI `output`, and "
            "up to three earlier revisions. The last 200 closed changes keep their details and diff for up to 7 days.",
        ),
        Key("openchanges", "open_changes", "zset", "Changes that are not merged or dropped, in order. At most 10,000."),
        Key("serieschanges", "open_changes:{series}", "zset", "Like `open_changes`, but for one series."),
        Key("closedchanges", "closed_changes", "zset", "The last 10,000 merged or dropped changes, in order."),
        Key("queuedchanges", "queued_changes", "zset", "Changes that wait for their check's result: id -> since when."),
        Key(
            "changemeta",
            "changes_meta",
            "hash",
            "Merge queue counters. `seq`, `term`: the last change number and rebuild term. `checks`, `checkMs`, "
            "`waits`, `waitMs`: counts and total durations. `batch`: a hash of the last shared check. "
            "`pulls`, `previews`: the numbers of pull request records and previews ever created.",
        ),
        Key("pullrequests", "pull_requests", "hash", "The pull requests: series -> record (MessagePack)."),
        Key("activepulls", "active_pull_requests", "zset", "Unopened and open pull requests, in order. At most 900."),
        Key("endedpulls", "ended_pull_requests", "list", "The last 10,000 merged or closed pull requests."),
        Key("series", "series", "hash", "The merge queue's series: name -> record (MessagePack). At most 1,000."),
        Key("previews", "previews", "hash", "Requested previews: user and change -> MessagePack. At most 32."),
        Key("runnotices", "run_notices", "hash", "The notification of each user's last run: user -> MessagePack."),
        Key("seriesage", "series_age", "zset", "When each series was last written."),
        Key("freeing", "freeing", "set", "Tasks whose dependents have not all been updated yet."),
        Key("done", "done", "string", "A bitmap. Bit n is set if task n was completed, even if it was later deleted."),
        Key("imported", "imported", "hash", "Imported tasks: hash of the item's text -> task. At most 200,000."),
        Key("issues", "issues", "hash", "Imported issues: `host/owner/name#31` -> record. At most 200,000."),
        Key("openissues", "open_issues", "zset", "The imported issues that are still wanted: issue -> task."),
        Key("dead", "dead", "zset", "Dead-lettered tasks, which failed too often: task -> when it failed."),
        Key("finished", "finished", "zset", "Finished tasks: task -> when it finished. At most 200,000."),
        Key(
            "idem",
            "idem",
            "hash",
            "Stored replies: idempotency key -> request fingerprint and reply (MessagePack). Kept for up to a day.",
        ),
        Key("idemage", "idemage", "zset", "When each idempotency key expires. At most 1,000,000."),
        Key("ev", "ev", "stream", "The workspace's event log."),
        Key(
            "groups",
            "groups",
            "hash",
            "Consumer groups: name -> number of partitions, or 0 if the group stores its own position. At most 32.",
        ),
        Key(
            "group",
            "group:{name}:{p}",
            "hash",
            "A consumer group's position in one partition (`pos`), and the lease on that partition (`holder`, "
            "`fence`, `untilMs`, `epoch`, `live`, `activeMs`).",
        ),
        Key("holders", "holders:{name}", "zset", "A group's consumers: consumer -> when its lease expires."),
        Key(
            "suspended",
            "suspended:{name}",
            "zset",
            "A group's suspended consumers: consumer -> when it may get partitions again.",
        ),
        Key(
            "gaps",
            "gaps",
            "hash",
            "Events that were trimmed before a group read them: `group:partition` -> the range `from to`.",
        ),
        Key(
            "letters",
            "dead_events:{name}",
            "hash",
            "A group's dead letters: event id -> partition and dead letter (JSON).",
        ),
        Key("letterage", "dead_events_age:{name}", "zset", "When each dead letter was written. At most 10,000."),
        Key(
            "lettermeta",
            "dead_events_meta:{name}",
            "hash",
            "A group's dead letter counters. `seq`: the last retry number. `dropped`: how many dead letters were "
            "deleted to stay within the limit. `untold`, `toldMs`: how many of those are not reported yet, and when "
            "the last report was.",
        ),
        Key(
            "retrying",
            "retrying:{name}",
            "hash",
            "Dead letters waiting to be redelivered: `event id!retry number` -> dead letter. At most 10,000.",
        ),
        Key("retries", "retry:{name}:{p}", "zset", "One partition's `retrying` entries, by retry number."),
        Key(
            "evmeta",
            "evmeta",
            "hash",
            "The event log's bookkeeping. `trimmed`: the last event id removed. `largeBytes`: the total size of large "
            "events. `max`: the log's length limit in tests.",
        ),
        Key(
            "limits",
            "limits",
            "zset",
            "Rate limit state: quota -> when its token bucket will be full again. At most 100,000, kept for a day.",
        ),
        Key(
            "limitowner", "limit_owner", "string", "The process that makes rate limit decisions, and its owner number."
        ),
        Key(
            "role",
            "role:{name}",
            "hash",
            "The lease on a role that one process holds at a time, such as leader: `owner`, `term`, `untilMs`, "
            "`leaseMs`. The term never decreases.",
        ),
        Key(
            "component",
            "component:{name}",
            "hash",
            "A component's active strategy and switchover state: `strategy`, `epoch`, `phase`, `target`, `former`, "
            "`reason`, `sinceMs`.",
        ),
        Key(
            "participants",
            "members:{name}",
            "zset",
            "The processes that run this component: process -> when its lease expires. At most 1,000.",
        ),
        Key(
            "statuses",
            "places:{name}",
            "hash",
            "This component's status in each process: process -> `epoch state error`.",
        ),
        Key(
            "wake",
            "wake",
            "channel",
            "Wakes waiting workers when a task becomes ready. The message is the task's required roles, or `instance "
            "ID` if the task is reserved.",
        ),
        Key("live", "live", "channel", "Broadcasts each new event while event delivery uses the distributed strategy."),
        Key("push", "push:{process}", "channel", "Messages between the notifier and the processes that handle events."),
        Key(
            "quotas",
            "quotas:{process}",
            "channel",
            "Messages between the process that makes rate limit decisions and the other processes.",
        ),
        Key("marker", "marker", "string", "Written before each `WAIT` when `--confirm-replicas` is set."),
        Key("sent", "sent:{writer}", "string", "This writer's last sequence number. Kept for a day."),
        Key(
            "audit",
            "audit",
            "hash",
            "The head of the audit chain. `seq`, `id`, `mac`, `key`: the last audit row in SQL. `from:ROW`: the audit "
            "key in use from that row on.",
        ),
        Key("auditkeys", "auditkeys", "set", "Global. The ids of all audit keys used with this store."),
        Key("webhooks", "webhooks", "zset", "The workspace's webhooks: id -> webhook number. At most 16."),
        Key(
            "webhook",
            "webhook:{id}",
            "hash",
            "One webhook: `doc`, `createdMs`, `secret`. `former`, `formerMs`: the previous secret and when it "
            "expires. `off`, `offMs`: why and when the webhook was disabled. `noticeMs`: when it last notified. "
            "`coveredMs`: the time of the newest wait that a notification included.",
        ),
        Key(
            "webhookmeta",
            "webhooks_meta",
            "hash",
            "Webhook counters. `seq`: the last webhook number. `version`: the log position of the last change.",
        ),
        Key(
            "schedules",
            "schedules",
            "zset",
            "Schedules: name -> time of the next run, or `inf` while paused. At most 1,000.",
        ),
        Key(
            "schedule",
            "schedule:{name}",
            "hash",
            "One schedule: `spec` and `task` (JSON), `version`, `createdMs`, `createdBy`. `last`: the last task that "
            "it created. `problem`: why it cannot run.",
        ),
        Key(
            "schedulehistory", "schedule_history:{name}", "list", "A schedule's runs, newest first (JSON). At most 100."
        ),
        Key(
            "retrypolicies",
            "retry_policies:{member}",
            "hash",
            "The defaults of a user's scheduled tasks: task type -> the retry policy (JSON) with which one of their "
            "workers last registered it. At most 2,000. The owner's `member` is empty.",
        ),
        Key(
            "pause",
            "pause",
            "hash",
            "Global. Whether event delivery is paused. `reason`, `sinceMs`: set during a pause. `skippedMs`: when the "
            "backlog was last skipped. `place`: the data directory's identity, used to detect a copy.",
        ),
        Key(
            "halts",
            "halts",
            "hash",
            "Global. Active halts: scope -> `ms[:user] reason`. The scope is a workspace, or `*` for all. It has the "
            "prefix `member/` if only that member's agents are halted.",
        ),
        Key(
            "haltends", "halt_ends", "hash", "Global. Ended halts: scope, as in `halts` -> when a user ended the halt."
        ),
        Key(
            "haltevents",
            "halt_events",
            "list",
            "Global. Events about halts and members (JSON) that have not been written to the event logs yet. At most "
            "1,000.",
        ),
        Key(
            "usage",
            "usage:{scope}",
            "hash",
            "Global. Token usage for one day or one task (`workspace task`): group -> counts (MessagePack). The group "
            "is a JSON value, `*` for the total, or `=member` for a member's total. Up to about 10,000 groups, kept "
            "for 90 days.",
        ),
        Key(
            "usageseen",
            "usage_seen:{member}:{day}",
            "hash",
            "Global. Model requests that have already been counted: `agent id` -> counts. At most 200,000, kept for "
            "10 days.",
        ),
        Key(
            "usagelimits",
            "usage_limits",
            "hash",
            "Global. Agents' usage limits: `member agent minutes` -> limit (JSON). At most 1,000.",
        ),
        Key(
            "budgets",
            "budgets",
            "hash",
            "Global. Configured budgets: `member/task` or `member/day` -> amount. Budgets set by operators have no "
            "member.",
        ),
        Key(
            "budget",
            "budget:{name}",
            "hash",
            "Global. One day's or task's budget state: its raised limit, and the notifications sent. Kept for 90 days.",
        ),
        Key(
            "people",
            "people",
            "hash",
            "Global. A shared server's members: name -> role, workspaces and token hashes. At most 1,000.",
        ),
        Key(
            "circuits",
            "circuits",
            "hash",
            "Circuit breakers: name -> state, failure and opening counts, times and running probes (MessagePack). At "
            "most 1,000.",
        ),
        Key("circuitage", "circuits_age", "zset", "When each circuit may be deleted to make room for others."),
        Key(
            "circuitmeta",
            "circuits_meta",
            "hash",
            "Circuit bookkeeping. `changes`: the last change's number. `seenMs`, `backMs`: the store clock's last "
            "reading, and how far it has been set back in total.",
        ),
        Key(
            "circuitchanges",
            "circuit_changes",
            "channel",
            "Broadcasts each circuit change with its number (MessagePack).",
        ),
        Key(
            "setlimits",
            "set_limits",
            "hash",
            "Global. Rate limits that override the defaults: `workspace command` -> limit. Also has a `version` "
            "field. At most 10,000.",
        ),
        Key(
            "leases",
            "leases",
            "zset",
            "File leases: the files that sessions are changing. Each entry joins the repository, path, checkout and "
            "session with null characters, and has the score 0. A session from another workspace is written as "
            "`SESSION in WORKSPACE`. At most 20,000.",
        ),
        Key(
            "leased",
            "leased:{i}",
            "zset",
            "The files that this session has leased: repository, path and checkout -> time. At most 1,000.",
        ),
        Key(
            "awaited",
            "awaited:{i}",
            "zset",
            "The files for which this session was denied a lease, in the format of `leased`. At most 20, kept for a "
            "day.",
        ),
        Key(
            "authors",
            "authors",
            "zset",
            "Past file leases. Each entry joins the start time and the `leases` entry with a null character, and its "
            "score is the end time. The newest 2,000 are kept, until 30 days after the last lease ended.",
        ),
        Key(
            "leasepaths",
            "lease_paths",
            "zset",
            "An index of file leases by path. Each entry joins the absolute path and the `leases` entry with a null "
            "character, and has the score 0.",
        ),
        Key("active", "active", "zset", "Active sessions: session -> when it stops counting as active."),
        Key("workplace", "workplace:{place}", "zset", "Like `active`, but for one checkout or repository."),
        Key(
            "destroyed",
            "destroyed",
            "zset",
            "Tool calls that destroyed work: time and details (`ms JSON`) -> call number. At most 20, kept for a day.",
        ),
        Key("questions", "questions", "zset", "Open approval requests: id -> when it was asked."),
        Key(
            "question",
            "question:{id}",
            "hash",
            "One approval request: `call` (JSON), `actor`, `member`, `session`, `state`, `reason`. `callHash`, "
            "`sessionHash`, `alwaysHash`: identify the calls that an answer covers. `answer`, `answeredMs`, "
            "`remembered`: the user's answer. `inDialog`: it was answered in the agent's dialog. Kept for a day "
            "after the answer.",
        ),
        Key("asked", "asked:{i}", "hash", "This session's approval requests: hash of the tool call -> id."),
        Key(
            "answered",
            "answered:{i}",
            "list",
            "Approval requests whose answers this session has not read yet. At most 20, kept for a day.",
        ),
        Key(
            "answers",
            "answers:{i}",
            "hash",
            "This session's remembered answers: hash of the calls covered -> answer. At most 1,000. If `{i}` is "
            "empty, the answers apply to all sessions.",
        ),
        Key("remembered", "remembered", "hash", "All remembered answers: id -> answer (JSON). At most 10,000."),
        Key("locks", "locks", "hash", "Held locks: name -> `holder term lease_ms`. At most 10,000."),
        Key("lockage", "locks_age", "zset", "When each lock's lease expires."),
        Key(
            "votes",
            "votes",
            "zset",
            "All votes: name -> its deadline or, once it has ended, when it will be deleted. At most 10,000.",
        ),
        Key("openvotes", "open_votes", "zset", "Open votes: name -> deadline."),
        Key(
            "vote",
            "vote:{name}",
            "hash",
            "One vote and its `state`. `votes`, `voters`: the numbers of votes cast and of eligible voters. `=VALUE`: "
            "the count for that value. `most`: the highest count. `value`: the decision.",
        ),
        Key(
            "voters",
            "voters:{name}",
            "hash",
            "A vote's electorate: voter -> chosen value (JSON), or empty before voting. At most 1,000.",
        ),
        Key(
            "state",
            "state:{key}",
            "hash",
            "One shared value: `version`, `document`, `siblings`. `document` holds the value, or the values written "
            "by several sites.",
        ),
        Key("statekeys", "state_keys", "zset", "The keys of all shared values, each with the score 0. At most 10,000."),
        Key("servers", "servers", "hash", "Global. Running servers: name -> details (JSON)."),
        Key(
            "logins",
            "logins",
            "list",
            "Global. SHA-256 hashes of unused sign-in codes from `claudebench open`. At most 100.",
        ),
        Key(
            "signins",
            "sign_ins",
            "hash",
            "Global. Browser sessions that were not ended: `member/browser` or `member/phone` -> the newest 50 ids.",
        ),
        Key("salt", "salt", "string", "Global. Part of the key that signs task tokens and cookies. A restore sets it."),
        Key("serverage", "servers_age", "zset", "Global. When each `servers` entry expires."),
        Key(
            "between",
            "between:{name}",
            "channel",
            "Global. Messages between servers. `between:requests` carries requests to all servers, and each server "
            "receives replies on the channel with its name.",
        ),
        Key(
            "batch",
            "batch:{id}",
            "hash",
            "One batch: `state`, `method`, `caller` (JSON), `processor`, `createdMs`, `endedMs`. `total`, `received`, "
            "`next`, `done`, `failed`, `claims`: progress counters. `bytes`, `itemBytes`: sizes. `part:N`: a hash of "
            "the uploaded part that starts at item N.",
        ),
        Key(
            "batches",
            "batches",
            "zset",
            "All batches: id -> when it may be deleted, or `inf` while it runs. At most 10,000.",
        ),
        Key("batchitems", "batch_items:{id}", "list", "A running batch's items (JSON). At most 10,000."),
        Key(
            "batchclaims",
            "batch_claims:{id}",
            "zset",
            "A batch's claimed item ranges: `number first last sinceMs` -> when the claim expires.",
        ),
        Key("batchfailures", "batch_failures:{id}", "zset", "A batch's failed items: failure (JSON) -> item index."),
        Key("batchwork", "batch_work", "zset", "Running batches: id -> when it counts as abandoned by its processor."),
        Key(
            "reports",
            "gossip",
            "hash",
            "Reachability reports, used to detect network partitions: observer -> `{subject, reached, incarnation}` "
            "for each peer that it checked (MessagePack). At most 50.",
        ),
        Key("reportage", "gossip_age", "zset", "When each observer's report expires. At most 50."),
        Key("lost", "gossip_lost", "hash", "Observers that cannot reach some peers: observer -> number of peers."),
        Key(
            "partition",
            "partition",
            "hash",
            "The current network partition. `sides` (JSON), `sinceMs`: who is separated, and since when. `detected`: "
            "1 once the event is written. `joinedMs`: when the sides reconnected. `checkedMs`: the time of the last "
            "check.",
        ),
        Key(
            "changes",
            "changes",
            "zset",
            "Global. Workspace activity: workspace -> number of the last change that a server announced.",
        ),
        Key("workspaces", "workspaces", "set", "Global. All workspaces that were ever used. At most 10,000."),
    )
}


def prefix(workspace: str) -> str:
    """Return the key prefix of a workspace; `_` is for keys that belong to no workspace."""
    return "cb:{" + workspace + "}:"
