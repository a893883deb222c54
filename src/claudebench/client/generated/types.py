"""The types of results. A field without a value is None.

Generated from the commands by `python scripts/reference.py`. Do not edit.
"""

# fmt: off
from __future__ import annotations

from typing import Any

import msgspec

from claudebench.client.command_group import KnownValues
from claudebench.client.records.change import ChangeRecord, SeriesRecord
from claudebench.client.records.issue import IssueRecord
from claudebench.client.records.preview import PreviewWish
from claudebench.client.records.pull_request import PullRequestRecord


class ApiType(msgspec.Struct, rename="camel", omit_defaults=True, repr_omit_defaults=True):
    """Base class of all types. Unknown fields of a newer server are ignored."""


class ActivitySpan(ApiType, kw_only=True):
    """A time in which a session worked, waited for an answer, was denied a call or was silent.

    `from_ms` and `to_ms` are Unix times in milliseconds, in steps of ten seconds.
    """

    state: KnownValues["asking", "denied", "silent", "working"]
    from_ms: int
    to_ms: int


class AddedTasks(ApiType, kw_only=True):
    """The ids of the new tasks, in the order of the call."""

    ids: list[str]
    hint: str
    """The next step"""


class AgentFiles(ApiType, kw_only=True):
    """Files that only this agent may change now."""

    agent: str
    paths: list[str]
    has_more: bool = False
    """Whether the agent is changing further files"""
    directory: str = ""
    """Their checkout, if agents work in several ones"""


class AgentLimit(ApiType, kw_only=True):
    """A limit of the subscription that a member uses with an agent. `member` is '' for the owner."""

    minutes: int
    percent: float
    resets_at_ms: int
    agent: str
    member: str


class Answer(ApiType, kw_only=True):
    """The answer to a question. While nobody has answered, the state is `open`.

    A remembered answer has the id `a-3` instead of `q-7`.
    """

    id: str
    state: KnownValues["allowed", "closed", "denied", "open"]
    reason: str
    """What the user wrote, or why the request was closed"""
    age_ms: int
    """How long an open request has waited"""
    in_dialog: bool = False
    """From `approval.close`: it was answered in the agent's dialog"""


class AnswerInForce(ApiType, kw_only=True):
    """An answer that covers the calls of one session, or of all sessions if `instance_id` is empty."""

    id: str
    covers: str
    workspace: str
    state: KnownValues["allowed", "closed", "denied", "open"]
    reason: str
    instance_id: str
    age_ms: int


class AnswerList(ApiType, kw_only=True):
    """The remembered answers, newest first."""

    answers: list[AnswerInForce]


class AnsweredCall(ApiType, kw_only=True):
    """A call that a user allowed or denied `age_ms` ago.

    `remembered` is the id of an answer that covers further calls, as long as it is in force, else ''.
    """

    id: str
    workspace: str
    instance_id: str
    call: str
    state: KnownValues["allowed", "closed", "denied", "open"]
    age_ms: int
    remembered: str


class AnsweredCallList(ApiType, kw_only=True):
    """The answered calls, the last answer first."""

    calls: list[AnsweredCall]


class AnsweredQuestion(ApiType, kw_only=True):
    """The answer as it was stored. An answer to one call is not `remembered`."""

    id: str
    state: KnownValues["allowed", "closed", "denied", "open"]
    reason: str
    remembered: RememberedAnswer | None = None


class AskingTask(ApiType, kw_only=True):
    """A task that waits for `task.answer`. With `has_work`, it has work that has not landed."""

    workspace: str
    id: str
    epoch: int
    text: str
    question: TaskQuestion
    status: KnownValues[
        "approved", "blocked", "checking", "completed", "dropped", "elsewhere", "failed", "landed", "merge_failed",
        "merge_requested", "merged", "merged_anyway", "no_change", "no_report", "not_finished", "not_landed",
        "outsider", "over_budget", "partial", "probably_merged", "pull_request", "question", "queued", "repairing",
        "sent_back", "set_aside", "stopped", "taken_over", "unpushed", "working",
    ]
    member: str = ""
    has_work: bool = False


class AuditAcceptResult(ApiType, kw_only=True):
    """The new head, and the findings at and after the previous head."""

    head: AuditHead
    found: list[AuditFinding]


class AuditCursor(ApiType, kw_only=True):
    """Parameters of the next call of `audit.verify`."""

    after_seq: int
    mac: str


class AuditFinding(ApiType, kw_only=True):
    """A problem with the rows from `seq` to `to`. `unchecked` rows were signed with a lost key."""

    kind: KnownValues[
        "ahead", "altered", "cut", "dropped", "headless", "inserted", "key", "moved", "rewritten", "unchecked",
    ]
    seq: int
    to: int
    message: str


class AuditHead(ApiType, kw_only=True):
    """The newest row of a chain."""

    seq: int
    id: str
    mac: str
    key: str


class AuditKeyRange(ApiType, kw_only=True):
    """The key that signed the rows from `seq` on, up to the next range."""

    seq: int
    key: str


class AuditPage(ApiType, kw_only=True):
    """Rows, oldest first. To get the next page, pass `next_after_seq` as `after_seq`. A page has at most 1 MiB."""

    workspace: str
    rows: list[AuditRow]
    next_after_seq: int
    has_more: bool
    key_ranges: list[AuditKeyRange]
    head: AuditHead | None = None


class AuditRow(ApiType, kw_only=True):
    """An event in the audit. `detail` is its payload as JSON, shortened and with masked secrets.

    `id` is the position of the event, `key` the id of the key that signed the row, and `mac` the signature. `member`
    and `machine` come from the event. `address` is the client's address, unless it is the owner on this machine.
    """

    seq: int
    id: str
    at: str
    actor: str
    role: str
    action: str
    subject: str
    outcome: str
    detail: str
    key: str
    mac: str
    member: str = ""
    machine: str = ""
    address: str = ""


class AuditVerifyResult(ApiType, kw_only=True):
    """The findings in the checked rows. `intact` is true if there are none, except rows signed with a lost key.

    `last` is the number of the newest row. `next` is present if more rows follow: pass its fields to the next call.
    """

    intact: bool
    rows: int
    last: int
    findings: list[AuditFinding]
    head: AuditHead | None = None
    next: AuditCursor | None = None


class Backlog(ApiType, kw_only=True):
    """The unfinished tasks of the workspace. `waiting_ms` is the time since the oldest ready task became ready.

    `blocked` tasks wait for a failed or cancelled one. `unserved` tasks are ready, but no live instance has their type
    and roles.
    """

    pending: int
    in_progress: int
    waiting_ms: int
    blocked: int
    unserved: int


class Batch(ApiType, kw_only=True):
    """The progress of a batch. `failed` has at most 1,000 entries; `batch.get` returns further ones."""

    batch_id: str
    state: KnownValues["cancelled", "completed", "processing", "receiving"]
    processed: bool
    """Whether all items were processed"""
    processor_id: str | None = None
    """The processor that took items last"""
    method: str | None = None
    items: int
    """Number of items of the batch"""
    items_processed: int
    """Number of processed items, failed ones included"""
    items_failed: int
    failed: list[ItemFailure]
    created_at: str
    ended_at: str | None = None


class BatchList(ApiType, kw_only=True):
    """The result of a command."""

    batches: list[Batch]


class BegunRun(ApiType, kw_only=True):
    """The task whose run has begun."""

    id: str


class BudgetCheck(ApiType, kw_only=True):
    """The budget that stops an agent, and the warnings that the agent has not read yet.

    For a worker, `uncounted` has a notice for each agent of its task that a budget cannot stop.
    """

    reached: BudgetUse | None = None
    warnings: list[str] = []
    uncounted: list[str] = []


class BudgetLimit(ApiType, kw_only=True):
    """A budget's limit. `id` is `day`, `task` (every task) or a task's id. `member` is '' if it covers all agents."""

    id: str
    limit: str
    member: str


class BudgetList(ApiType, kw_only=True):
    """The budgets that cover the caller's agents, and how much today and the sessions' tasks have used."""

    budgets: list[BudgetLimit]
    uses: list[BudgetUse]
    uncounted: list[ProtectionGap] = []
    """The agents that a budget cannot stop"""


class BudgetUse(ApiType, kw_only=True):
    """The use of a daily budget (its `id` is `day`) or of a task's budget.

    `amount` is the configured budget as text. `used` and `limit` are tokens or millionths of a dollar.
    """

    workspace: str
    id: str
    member: str
    amount: str
    used: int
    limit: int
    notice: str
    next_step: str


class ChangeConfirmResult(ApiType, kw_only=True):
    """The ids of the changes whose revisions must not be published."""

    refused: list[str]


class ChangeEndRunResult(ApiType, kw_only=True):
    """Whether the user is notified. That is false if there has been a notice since the worker's last task ended."""

    notified: bool


class ChangeFinishResult(ApiType, kw_only=True):
    """The reply to an executor's report. It has no fields."""



class ChangeGroup(ApiType, kw_only=True):
    """One user's open changes with one status. `member` is '' for the server's owner, and `oldest` has up to four."""

    workspace: str
    member: str
    status: KnownValues[
        "approved", "blocked", "checking", "completed", "dropped", "elsewhere", "failed", "landed", "merge_failed",
        "merge_requested", "merged", "merged_anyway", "no_change", "no_report", "not_finished", "not_landed",
        "outsider", "over_budget", "partial", "probably_merged", "pull_request", "question", "queued", "repairing",
        "sent_back", "set_aside", "stopped", "taken_over", "unpushed", "working",
    ]
    count: int
    oldest: list[ChangeTitle]
    waits_for_review: bool = False


class ChangeMergeResult(ApiType, kw_only=True):
    """The user whose executor carries out the merge."""

    user: str


class ChangePage(ApiType, kw_only=True):
    """A page of changes. `series` is present if the request named one."""

    changes: list[ChangeRecord]
    next_cursor: str | None = None
    series: SeriesRecord | None = None


class ChangeRecordResult(ApiType, kw_only=True):
    """The ids of the changes that were left as they are, because they belong to another user and series."""

    ignored: list[str]


class ChangeReportPreviewsResult(ApiType, kw_only=True):
    """The previews that the executor should run. It ends all others."""

    wishes: list[PreviewWish]


class ChangeRequestPreviewResult(ApiType, kw_only=True):
    """The reply has no fields. `change.get_preview` returns the progress."""



class ChangeRevision(ApiType, kw_only=True):
    """A revision that is about to be published. With `epoch`, its task must still be in progress in that epoch."""

    id: str
    revision: int
    epoch: int | None = None
    digest: str | None = None
    """The user's request to merge this digest must stand"""


class ChangeTitle(ApiType, kw_only=True):
    """A change in a list. `id` is its task's id, or its own if it has no task."""

    id: str
    title: str


class ChangedMember(ApiType, kw_only=True):
    """A member after a change. `token` is shown only once, and is '' after a removal.

    `unconfirmed` lists the servers that did not reply in time. They are down or cannot reach the store. A server
    applies the change as soon as it reaches the store.
    """

    member: MemberInfo
    token: str
    url: str
    unconfirmed: list[str]


class CircuitInfo(ApiType, kw_only=True):
    """A circuit breaker.

    An `open` circuit refuses all calls for `probe_in_ms`. Then it is `half_open`: it admits a few calls as probes, and
    closes if they succeed. `failures` counts consecutive failures. `cause` states why the circuit is not closed.
    """

    circuit: str
    state: KnownValues["closed", "half_open", "open"]
    failures: int = 0
    probe_in_ms: int | None = None
    cause: str = ""


class CircuitPage(ApiType, kw_only=True):
    """The circuits that are not closed or have failures, and always `store`, the connection to the store.

    While the store is unavailable, the list contains only `store`.
    """

    circuits: list[CircuitInfo]


class CommandInfo(ApiType, kw_only=True):
    """A command with the JSON Schemas of its request and its reply."""

    name: str
    summary: str
    pattern: str
    consistency: str
    changes: bool
    right: KnownValues["answer", "operator", "person", "read", "work"]
    transports: list[str]
    input: dict[str, Any]
    output: dict[str, Any]


class CommandLimits(ApiType, kw_only=True):
    """The rate limits of a command. `limits` is empty if it has none.

    `source` is `operator` if they were set with `limit.set`. `refused` contains the ten callers that were refused most,
    each with its number of refused calls since this server started.
    """

    command: str
    limits: list[LimitRule]
    source: str
    refused: dict[str, int]


class CommandMetrics(ApiType, kw_only=True):
    """Measurements of a command since the server started. `errors` counts the errors by code.

    `refused` counts the calls that its policy refused or cancelled, by reason: `rate`, `loop`, `concurrency`, `circuit`
    or `timeout`.

    The percentiles are upper bounds of histogram buckets.
    """

    command: str
    pattern: str
    calls: int
    p50_ms: float
    p99_ms: float
    errors: dict[str, int]
    refused: dict[str, int]


class Commands(ApiType, kw_only=True):
    """The result of a command."""

    commands: list[CommandInfo]


class CommentedTask(ApiType, kw_only=True):
    """The task that keeps the comment. Without `id`, the text is on no task."""

    id: str = ""
    hint: str
    """The next step"""


class ComponentParticipant(ApiType, kw_only=True):
    """A server process that runs the component. `epoch` is the epoch for which it reported `state`.

    Its lease expires at `lease_until` unless the process renews it.
    """

    process: str
    state: str
    epoch: int
    lease_until: str
    error: str | None = None


class ComponentStatus(ApiType, kw_only=True):
    """The strategy of a component and the state of its switchover.

    `phase` is `steady` unless a switchover from `former` to `target` is running. `since` is the time at which the phase
    began, `leader` the process that coordinates the switchover. `reason` explains why the last one was rolled back.
    """

    component: str
    strategy: str
    epoch: int
    phase: str
    participants: list[ComponentParticipant]
    target: str | None = None
    former: str | None = None
    reason: str | None = None
    since: str | None = None
    leader: str | None = None


class ComponentStatuses(ApiType, kw_only=True):
    """The result of a command."""

    components: list[ComponentStatus]


class ConfigDecision(ApiType, kw_only=True):
    """Whether the session may apply the changed settings."""

    allow: bool
    reason: str | None = None


class ConsumerGroupDropResult(ApiType, kw_only=True):
    """The deleted consumer group, and the number of dead letters and waiting retries that were deleted with it."""

    group: str
    partitions: int
    dead_letters: int
    retrying: int


class ConsumerGroupLags(ApiType, kw_only=True):
    """The lag of each consumer group.

    `log_end` is the newest event's position. `trimmed` is the last deleted event's position, or an empty string.
    """

    groups: list[GroupLag]
    log_end: str
    trimmed: str


class Covers(ApiType, kw_only=True):
    """Descriptions of the later calls that an answer covers, for the scopes `session` and `always`.

    Both are empty if the call needs an answer every time.
    """

    session: str
    always: str


class DeadLetterListResult(ApiType, kw_only=True):
    """A page of dead letters. To get the next page, pass `next_after` as `after`, as long as `has_more` is true."""

    dead_letters: list[DeadLetterView]
    has_more: bool
    next_after: str


class DeadLetterResult(ApiType, kw_only=True):
    """The number of dead letters that were retried or deleted."""

    count: int


class DeadLetterView(ApiType, kw_only=True):
    """An event that a consumer group failed to handle. `error` is the last attempt's error."""

    group: str
    id: str
    dead_lettered_at: str
    error: str
    attempts: int
    event: Event


class DeliveredMessage(ApiType, kw_only=True):
    """The confirmation of a sent message. `hint` states when the agent reads it."""

    hint: str


class DeniedCall(ApiType, kw_only=True):
    """A denied command or tool call, with secrets masked. `ago_ms` is the time since then."""

    workspace: str
    instance_id: str
    call: str
    ago_ms: int


class DeniedCalls(ApiType, kw_only=True):
    """The result of a command."""

    calls: list[DeniedCall]


class DescribedTask(ApiType, kw_only=True):
    """The result of a command."""

    text: str
    """A short title, like the subject of a commit"""
    after: list[str] = []
    """Tasks that must be completed first: t-7, or #1 for the first task of this call"""
    description: str = ""
    """All that an agent needs to do the task without this chat"""


class DestroyedWork(ApiType, kw_only=True):
    """A tool call of the last 24 hours that has destroyed `what`. `undo.apply` and `undo.dismiss` settle it."""

    workspace: str
    age_ms: int
    call: str
    instance_id: str
    summary: str
    what: str
    restorable: KnownValues["all", "nothing", "part"] = "all"
    """How much of it an undo restores"""
    is_certain: bool = True
    """False if the user or another program may have done it"""


class Document(ApiType, kw_only=True):
    """An OpenRPC document."""

    openrpc: str
    info: dict[str, Any]
    servers: list[dict[str, Any]]
    methods: list[dict[str, Any]]
    components: dict[str, Any]


class EmitResult(ApiType, kw_only=True):
    """The event that was appended. `id` is its position in the log."""

    id: str


class EndedSession(ApiType, kw_only=True):
    """The tasks that the session held. They are free again."""

    released: list[str]


class Event(ApiType, kw_only=True):
    """A change that was recorded in the event log.

    `id` is its position in the log, `actor` the instance that made the change. Events with the same `partition_key` are
    delivered in order; without a key, events with the same `subject` are. On a shared server, `machine` is where the
    request came from, and `member` whose it was: a member, or `owner`.
    """

    id: str
    type: str
    subject: str
    payload: Any
    time: str
    actor: str = ""
    correlation_id: str = ""
    causation_id: str = ""
    traceparent: str = ""
    session_id: str = ""
    partition_key: str = ""
    role: str = ""
    member: str = ""
    machine: str = ""


class EventListResult(ApiType, kw_only=True):
    """A page of events. To get the next page, pass `next_after` as `after`, as long as `has_more` is true.

    With a filter, a page can be shorter than `limit` although more events follow. `trimmed` is present if events after
    the requested position have been deleted; it is the position of the last deleted event. `lost` is present if the
    store lost the event at the requested position, for example after a crash; it is the last position before the loss.
    """

    events: list[Event]
    has_more: bool
    next_after: str
    trimmed: str | None = None
    lost: str | None = None


class EventReader(ApiType, kw_only=True):
    """A reader of the log: the SQL record, the audit, a consumer group, or another server."""

    kind: KnownValues["audit", "consumer", "record", "server"]
    name: str


class EventSearchResult(ApiType, kw_only=True):
    """Events, newest first. To get older ones, pass `next_before` as `before`, as long as `has_more` is true.

    A page can be shorter than `limit`, or empty, although older events match. To get the events that are written after
    this reply, pass `next_after` as `after`. `trimmed` and `lost` have the same meaning as in the reply of
    `event.list`.
    """

    events: list[Event]
    has_more: bool
    next_before: str
    next_after: str
    trimmed: str | None = None
    lost: str | None = None


class EventWaitResult(ApiType, kw_only=True):
    """The result of a wait. `passed` is true if every reader has reached `position`; `behind` lists the others."""

    passed: bool
    position: str
    behind: list[EventReader]


class FailedDeliveries(ApiType, kw_only=True):
    """The number of dead letters of a consumer group. The group of a webhook is called `webhook.wh-1`."""

    workspace: str
    group: str
    dead_letters: int


class FailedTask(ApiType, kw_only=True):
    """A task that failed in the last 24 hours. Long texts and errors are cut off.

    `instance_id` had it last. Only the operator can retry a dead letter.
    """

    workspace: str
    id: str
    text: str
    instance_id: str
    error: str
    attempts: int
    max_attempts: int
    age_ms: int
    dead_letter: bool
    epoch: int
    member: str = ""


class FinishedTask(ApiType, kw_only=True):
    """The task that you finished. With `is_reported`, your worker ends it."""

    id: str
    outcome: KnownValues["completed", "failed", "given_back", "no_change", "partial", "question", "split"]
    hint: str
    """The next step"""
    is_reported: bool = False


class FleetMetrics(ApiType, kw_only=True):
    """The servers and the load of a fleet. `missing` servers did not reply in time, so they are not measured."""

    servers: list[MeasuredServer]
    missing: list[str]
    backlog: Backlog
    load_balance: LoadBalance


class FleetNode(ApiType, kw_only=True):
    """A server or instance. `status` is `disputed` if some observers reach it and others do not.

    `unreachable_from` has at most 10 of the observers that do not reach it. Only servers have a `url`.
    """

    id: str
    status: KnownValues["disputed", "reachable", "unknown", "unreachable"]
    incarnation: int = 1
    unreachable_from: list[str] = []
    url: str | None = None


class ForgottenFiles(ApiType, kw_only=True):
    """The number of files and of their saved versions that were erased."""

    files: int
    versions: int


class FoundWorkspace(ApiType, kw_only=True):
    """The full name of a workspace, and the others that have this name before their hash."""

    workspace: str
    similar: list[str]


class GossipAccepted(ApiType, kw_only=True):
    """The result of a command."""

    accepted: bool


class GossipView(ApiType, kw_only=True):
    """The running servers, the instances in reports, and the partitions. `converged` is whether all observers agree."""

    servers: list[FleetNode]
    instances: list[FleetNode]
    partitions: list[PartitionState]
    converged: bool


class GroupLag(ApiType, kw_only=True):
    """A consumer group's lag, measured at the partition that is furthest behind.

    `behind` is a lower bound if `behind_exact` is false. `retrying` counts the dead letters that wait for another
    delivery, `dropped` those that were deleted because there were too many.
    """

    group: str
    behind: int
    behind_exact: bool
    behind_ms: int
    partitions: list[PartitionLag]
    dead_letters: int
    retrying: int
    dropped: int


class HaltInfo(ApiType, kw_only=True):
    """A halt, which began `age_ms` ago. `workspace` is '' if it applies to all workspaces."""

    workspace: str
    reason: str
    age_ms: int
    member: str | None = None
    """The member who halted only their own agents"""
    by: str | None = None
    """Who began it, on a shared server"""


class HaltList(ApiType, kw_only=True):
    """The result of a command."""

    halts: list[HaltInfo]


class HaltResult(ApiType, kw_only=True):
    """The halts in force after a change. `unconfirmed` lists the servers that did not reply within two seconds.

    They are dead or do not reach the store. A server applies the change as soon as it reaches the store.
    """

    halts: list[HaltInfo]
    unconfirmed: list[str]


class Health(ApiType, kw_only=True):
    """The health of the server and its services.

    `status` is `unhealthy` if the store does not answer, and `degraded` if any other service has a problem.

    `services` contains only the services that this server uses. `reasons` states, for each service with a problem, what
    is wrong, what still works and what to do. `paused` is the reason why webhooks, subscribers and schedules are
    paused; `delivery.resume` starts them. `backlog` describes tasks that have waited long without a suitable instance.
    They do not change `status`: an agent may start later.

    In `reasons`, a command to run is in backticks. `durability_flaw` is set if `durability` reports a weakness that the
    operator should correct.
    """

    status: KnownValues["degraded", "healthy", "unhealthy"]
    services: dict[str, bool]
    reasons: dict[str, str] = {}
    durability: str = ""
    version: str = ""
    paused: str = ""
    backlog: str = ""
    durability_flaw: KnownValues["few_replicas", "no_aof"] | None = None


class HeartbeatResult(ApiType, kw_only=True):
    """The tasks of the instance. `alive` is false if it is not registered."""

    alive: bool
    held: list[HeldTask]
    incarnation: int | None = None
    paused: bool | None = None
    """Whether the pause of instance.set_pause lasts"""


class HeldLock(ApiType, kw_only=True):
    """The result of a command."""

    name: str
    holder: str
    term: int
    lease_ms: int
    """The rest of the lease, in milliseconds"""


class HeldTask(ApiType, kw_only=True):
    """A task that the instance holds. Later requests about it should contain its epoch."""

    id: str
    epoch: int
    lease_until: str | None = None
    """When the task is released unless it is renewed"""


class HookDecision(ApiType, kw_only=True):
    """The decision on a tool call. `recorded` is true if its event was stored before the reply was sent.

    The `reason` of `ask` is for a user. With `stop`, the agent must end its turn, and shows its user the text.
    """

    allow: bool
    decision: KnownValues["allow", "ask", "deny", "rewrite"]
    recorded: bool
    rules_version: str
    warnings: list[str]
    reason: str | None = None
    rule_id: str | None = None
    modified: Any = None
    stop: str | None = None


class HookProcessed(ApiType, kw_only=True):
    """The event was recorded."""

    processed: bool


class ImportedItem(ApiType, kw_only=True):
    """The task of an item. `state` is `new` or `waiting` for a new task, else its status or `gone`."""

    line: int
    id: str
    state: str


class ImportedList(ApiType, kw_only=True):
    """The open items of a list, and the lines of items that were `skipped` because only the others have a checkbox."""

    items: list[ImportedItem]
    skipped: list[int]


class Instance(ApiType, kw_only=True):
    """An instance. `held` is the number of its tasks; `incarnation` is incremented whenever it restarts or comes back.

    The state is SUSPECT if two fifths of `dead_after_ms` have passed without a command, and OFFLINE after all of it.
    """

    instance_id: str
    state: KnownValues["ACTIVE", "OFFLINE", "SUSPECT"]
    incarnation: int
    held: int
    dead_after_ms: int
    registration: Any
    person: str | None = None
    """On a shared server: its member, or `owner`"""
    machine: str | None = None


class InstanceHealth(ApiType, kw_only=True):
    """The ids of the instances of a workspace by state, at most 1,000 live and 1,000 failed ones.

    `suspect` instances have missed two heartbeats. `failed` ones went offline in the last 24 hours, and `released`
    contains the tasks that each of them lost. `overdue` counts the instances whose tasks are not all released yet,
    `unlisted` the healthy instances that are left out.
    """

    healthy: list[str]
    suspect: list[str]
    failed: list[str]
    released: dict[str, list[str]]
    overdue: int
    unlisted: int


class Instances(ApiType, kw_only=True):
    """The result of a command."""

    instances: list[Instance]


class InstructionProgress(ApiType, kw_only=True):
    """The newest instruction that a task's work takes into account, and whether the task has a newer one."""

    read: int
    has_unread: bool


class IssuePage(ApiType, kw_only=True):
    """Issues by task id."""

    issues: dict[str, IssueRecord]
    next_cursor: int | None = None


class ItemFailure(ApiType, kw_only=True):
    """The error of an item, whose number in the batch is `index`, from 0.

    With the outcome `unknown`, the item may have had an effect.
    """

    index: int
    code: int
    message: str
    outcome: KnownValues["done", "not_done", "unknown"]


class LeaderResult(ApiType, kw_only=True):
    """The leader, its term and the rest of its lease. Without `leader`, no server leads the workspace now."""

    leader: str | None = None
    """Name of the server"""
    term: int
    """Higher than the terms of all earlier leaders; 0 if there was none"""
    lease_ms: int
    """Milliseconds until another server can take over"""


class LeaseAnswer(ApiType, kw_only=True):
    """Whether the session may change the files. With a `denial`, no lease was taken."""

    denial: str
    """Why it must not change them, and what to do instead; '' if it may"""
    warnings: list[str]
    others: list[str]
    """Other sessions that were active in this checkout just now"""
    question: str | None = None
    """Whose uncommitted changes it would discard"""


class LeaseList(ApiType, kw_only=True):
    """The result of a command."""

    leases: list[PathLease]


class LimitPage(ApiType, kw_only=True):
    """The rate limits of commands. `enabled` is false if this server runs with `--limits off` and applies none."""

    enabled: bool
    commands: list[CommandLimits]


class LimitRule(ApiType, kw_only=True):
    """A rate limit: `rate` calls on average, and `burst` at once. `key` is `caller` if it applies to each caller."""

    rate: str
    burst: int
    key: str


class ListedTask(ApiType, kw_only=True):
    """A task in short. `agent` works on it or finished it."""

    id: str
    text: str
    status: KnownValues["cancelled", "completed", "failed", "in_progress", "pending"]
    agent: str = ""
    activity: str = ""
    """What the agent does now"""
    waits_for: int = 0
    """Number of tasks that must be completed first"""
    type: str = ""
    """Type of a task that only a worker program can take"""
    run_at: str = ""
    """When a delayed task can be taken"""
    is_asking: bool = False
    """Whether it waits for an answer of the user"""
    member: str = ""
    """Whose it is. Take a colleague's task only if your user names it"""


class LoadBalance(ApiType, kw_only=True):
    """How evenly the tasks are spread over the live instances of the workspace, of which at most 1,000 count.

    `deviation` is the mean difference between the tasks of an instance and the average; 0 is a perfect balance.
    """

    instances: int
    held: int
    held_max: int
    deviation: float


class LockList(ApiType, kw_only=True):
    """At most 1,000 locks by name. `total` is the number of all held locks."""

    locks: list[HeldLock]
    total: int


class LockState(ApiType, kw_only=True):
    """Whether the instance has the lock now. Without `holder`, the lock is free."""

    held: bool
    term: int
    """Fencing token: higher than the terms of all earlier holders"""
    lease_ms: int
    """The rest of the lease, in milliseconds"""
    holder: str | None = None


class LossReview(ApiType, kw_only=True):
    """The losses that were open at the start of the call. `code` stands for exactly these."""

    losses: list[WorkspaceLoss]
    code: str


class LostTask(ApiType, kw_only=True):
    """A task affected by a loss.

    `before` is its status before the loss. `now` is its current status, `lost`, or the id of its replacement.
    """

    id: str
    text: str
    before: str
    now: str
    problem: str


class MeasuredServer(ApiType, kw_only=True):
    """One server of the fleet: its calls, their mean latency in milliseconds, and its memory in MB."""

    server: str
    url: str
    calls: int
    memory_usage: float
    average_latency: float | None = None


class MemberInfo(ApiType, kw_only=True):
    """A member. `workspaces` is empty for all."""

    name: str
    role: KnownValues["member", "operator", "viewer"]
    workspaces: list[str]


class MemberList(ApiType, kw_only=True):
    """The result of a command."""

    members: list[MemberInfo]


class MemoryItem(ApiType, kw_only=True):
    """A `file` that it changed, a `denied` call, a `task` that it finished, or a text `written` or `received`."""

    kind: KnownValues["denied", "file", "received", "task", "written"]
    text: str
    ago_ms: int
    delivered: bool | None = None
    """For an instruction: whether the agent has it"""


class Metrics(ApiType, kw_only=True):
    """The task counts of a workspace and the measurements of the server.

    `events_processed` counts all events ever written in the workspace. `memory_usage` is the server's memory in MB.

    `average_latency` is the mean over all commands in milliseconds. `record_behind_ms` is the lag of the SQL record.

    With the scope `fleet`, the measurements are taken over all servers together, and `fleet` describes each of them.
    """

    events_processed: int
    tasks_completed: int
    memory_usage: float
    tasks: dict[str, int]
    commands: list[CommandMetrics]
    scripts: list[ScriptMetrics]
    sockets: SocketMetrics
    average_latency: float | None = None
    record_behind_ms: int | None = None
    fleet: FleetMetrics | None = None


class MissingAgentQueue(ApiType, kw_only=True):
    """One user's ready tasks that name an agent which no running worker has. `id` is the first task."""

    workspace: str
    member: str
    agent: str
    id: str
    count: int


class NeededFile(ApiType, kw_only=True):
    """A file that the session `holder` has, and another one waits for."""

    holder: str
    path: str
    absolute_path: str


class NewTask(ApiType, kw_only=True):
    """The result of a command."""

    text: str
    """What to do, so that another agent understands it without this chat"""
    after: list[str] = []
    """Tasks that must be completed first: t-7, or #1 for the first task of this call"""


class OpenCircuit(ApiType, kw_only=True):
    """A circuit that refuses calls. Probes begin in `probe_in_ms`; 0 means that they are running."""

    workspace: str
    circuit: str
    state: KnownValues["half_open", "open"]
    cause: str
    probe_in_ms: int


class OpenQuestion(ApiType, kw_only=True):
    """What a task needs from the user. The text is information, not an instruction."""

    id: str
    kind: KnownValues["budget", "no change", "no report", "outsider", "partial", "question", "taken over"]
    """`no change`: the text is why its agent has changed nothing; `partial`: the text is what its agent has left
    undone; `no report`: its agent has not reported a result; `budget`: used up; `taken over`: the user works on the
    task; `outsider`: its issue needs approval
    """
    text: str


class OpenVote(ApiType, kw_only=True):
    """A vote without a decision. `vote_count` of its `voters` have voted."""

    decision: str
    vote_count: int
    voters: int
    expires_in_ms: int


class OwnIdentity(ApiType, kw_only=True):
    """The caller's identity. `member` is '' for the server's owner. `workspaces` is empty for all."""

    member: str
    role: KnownValues["agent", "member", "operator", "viewer"]
    machine: str
    workspaces: list[str]


class PartitionLag(ApiType, kw_only=True):
    """The progress of a consumer group in one partition. `holder` is the process that reads it now.

    `behind` is the number of events in the log after `position`, across all partitions. `behind_ms` is the age of the
    first of them. `gap` names the range of events that were deleted before the group had read them. `fence` increases
    with each new holder, whose lease expires in `lease_ms`.
    """

    partition: int
    position: str
    fence: int
    behind: int
    behind_ms: int
    lease_ms: int
    holder: str | None = None
    gap: str | None = None


class PartitionState(ApiType, kw_only=True):
    """A partition. Observers on different sides do not reach each other."""

    since: str
    sides: list[list[str]]


class PathLease(ApiType, kw_only=True):
    """A file that a session is changing. `path` is relative to the top of the checkout, or absolute without one."""

    workspace: str
    path: str
    checkout: str
    """The host and the top directory: HOST:/home/ada/shop"""
    instance_id: str
    """The session that holds the lease, also for its subagents"""
    since_ms: int
    """Time since its first change, in milliseconds"""
    task: SessionTask | None = None


class PatternShare(ApiType, kw_only=True):
    """The number and the share of the commands with this label.

    `assessment_share` and `assessment_label` are its share and its name in the assessment of the 2025 system.
    """

    label: str
    commands: int
    share: float
    letter: str | None = None
    assessment_share: float | None = None
    assessment_label: str | None = None


class PatternShares(ApiType, kw_only=True):
    """The result of a command."""

    patterns: list[PatternShare]
    consistency: list[PatternShare]


class PauseResult(ApiType, kw_only=True):
    """The result of a pause. `stopped` is false if deliveries were still running after 15 seconds."""

    paused: str
    stopped: bool


class PermissionAnswer(ApiType, kw_only=True):
    """The user's answer to the question of an agent, or `none` if nobody has answered here."""

    decision: KnownValues["allow", "deny", "none"]
    reason: str = ""


class Problems(ApiType, kw_only=True):
    """The failed tasks, the latest first, the open circuits, groups with dead letters, pauses and questions.

    `loss` describes the changes that the store has lost in any workspace, until the operator accepts that; else ''.
    `change_groups` counts the oldest 1,000 open changes of each workspace.
    """

    tasks: list[FailedTask]
    circuits: list[OpenCircuit]
    deliveries: list[FailedDeliveries]
    pauses: list[WorkerPause]
    asking: list[AskingTask]
    loss: str
    destroyed: list[DestroyedWork]
    change_groups: list[ChangeGroup]
    run_notices: list[RunNotice]
    unserved: list[MissingAgentQueue]
    unprotected: list[ProtectionGap]


class ProtectionGap(ApiType, kw_only=True):
    """A checkout that undo does not protect, or an agent that a budget cannot stop."""

    workspace: str
    """The workspace, or '' for all"""
    feature: KnownValues["budget", "undo"]
    subject: str
    """The name of the checkout, folder, agent or program"""
    reason: str
    remedy: str = ""
    is_expected: bool = False
    """The gap is by design or by a setting, and needs no action"""
    member: str = ""
    """The member whom it concerns; '' for the owner"""


class PullRequestAssignment(ApiType, kw_only=True):
    """The task's pull request. It is null if the task's work, or work that it needs, is in another series."""

    pull_request: PullRequestRecord


class PullRequestDelivery(ApiType, kw_only=True):
    """What has happened to feedback. `asked` means that it is stored, and the task waits for the user's answer."""

    result: KnownValues["asked", "delivered", "known", "refused"]


class PullRequestPage(ApiType, kw_only=True):
    """A page of pull requests."""

    pull_requests: list[PullRequestRecord]
    next_cursor: str | None = None


class Question(ApiType, kw_only=True):
    """A question that nobody has answered yet."""

    agent: str
    repository: str
    """The directory in its repository, such as shop/web, or its name"""
    cwd: str
    tool: str
    call: str
    """The whole command line, or the tool and its parameters in lines"""
    reason: str
    """What the call would do, without advice for the model"""
    covers: Covers
    rule_id: str | None = None
    """The rule of the guard that asks"""
    because: str | None = None
    """What the rule found in the call"""
    allow_also: str | None = None
    """What else it means to allow the call"""
    member: str | None = None
    """Whose agent asks, unless it is the owner's"""
    id: str
    workspace: str
    instance_id: str
    age_ms: int


class QuestionList(ApiType, kw_only=True):
    """The open questions, oldest first."""

    questions: list[Question]


class RecentActivity(ApiType, kw_only=True):
    """What happened in the last hour, in intervals of `interval_ms`. The first starts at `begin`, the last is now.

    `created`, `completed` and `failed` count tasks. `calls` counts the tool calls that the guard decided, `denied` the
    denied ones. `pending` is the number of pending tasks at the end of an interval. `guard_p99_us` is the 99th
    percentile of the time for a decision, in microseconds; it needs 100 calls. `hour_guard_p99_us` is measured over the
    whole hour. `kinds` counts the events of the hour by kind: `tasks`, `calls`, `denied`, `agents`, `deliveries` and
    `operator`.
    """

    begin: str
    interval_ms: int
    events: list[int]
    """One value for each interval, the newest last; null is unknown"""
    created: list[int]
    """One value for each interval, the newest last; null is unknown"""
    completed: list[int]
    """One value for each interval, the newest last; null is unknown"""
    failed: list[int]
    """One value for each interval, the newest last; null is unknown"""
    calls: list[int]
    """One value for each interval, the newest last; null is unknown"""
    denied: list[int]
    """One value for each interval, the newest last; null is unknown"""
    pending: list[int]
    """One value for each interval, the newest last; null is unknown"""
    guard_p99_us: list[int]
    """One value for each interval, the newest last; null is unknown"""
    hour_guard_p99_us: int
    kinds: dict[str, int]


class RecordDifference(ApiType, kw_only=True):
    """A difference between the store and the record. None means that the row is missing there."""

    what: str
    id: str
    store: Any
    record: Any


class RecordStatus(ApiType, kw_only=True):
    """The state of a workspace's record. `position` is the last recorded event, `log_end` the last event of the log.

    `holder` is the server process that writes the record, and `term` increases with each new one. `rejected` counts the
    events that a table did not accept. `gap` names events that were deleted from the log before they were recorded.
    """

    database: str
    position: str
    log_end: str
    behind_ms: int
    holder: str
    term: int
    rejected: int
    gap: str | None = None
    error: str | None = None


class RecordStep(ApiType, kw_only=True):
    """The result of a step. `progress` is the finished part of its section; the last step has no `next_cursor`."""

    section: str
    progress: float
    checked: int
    differences: list[RecordDifference]
    next_cursor: str | None = None


class RecordedToolUse(ApiType, kw_only=True):
    """The tool call was recorded. With `stop`, the agent must end its turn, and shows its user the text."""

    processed: bool
    context: str = ""
    """Messages of others for the model, each of which is returned once"""
    stop: str = ""


class RegisterResult(ApiType, kw_only=True):
    """The result of a registration. `released` contains the ids of the tasks that the previous process held.

    `held` contains the tasks that the instance still holds: continue them, or release them with `task.release`. Send
    `boot_id` when the same process registers again. Without it, a reconnect looks like a restart, and the held tasks
    are released at `lease_until` unless they are renewed or completed.
    """

    registered: bool
    incarnation: int
    boot_id: str
    released: list[str]
    held: list[HeldTask]
    instance_id: str | None = None
    """Its full name, if the server has members"""


class RelayedAnswer(ApiType, kw_only=True):
    """The task that has its answer."""

    id: str
    hint: str


class ReleasedLeases(ApiType, kw_only=True):
    """The files that other sessions can change now."""

    released: list[PathLease]


class RememberedAnswer(ApiType, kw_only=True):
    """An answer that covers further calls, with the id under which it can be revoked."""

    id: str
    covers: str


class ReportedLimit(ApiType, kw_only=True):
    """A subscription's usage limit: the length of its period in `minutes`, and the `percent` used."""

    minutes: int
    percent: float
    resets_at_ms: int


class ReportedRequest(ApiType, kw_only=True):
    """One request to a model. `input` excludes the cache; `cache_write_hour` is a part of `cache_write`."""

    id: str
    at_ms: int
    model: str
    input: int = 0
    cache_read: int = 0
    cache_write: int = 0
    output: int = 0
    cache_write_hour: int = 0
    microdollars: int | None = None
    subagent: str = ""


class ReportedView(ApiType, kw_only=True):
    """The result of a command."""

    subject: str
    """Name of a server, or id of an instance"""
    status: KnownValues["reachable", "unreachable"]
    """Whether the observer reaches it"""
    incarnation: int = 1
    """Incarnation of an instance; a view of an earlier one than others have is ignored"""


class ResolveGapsResult(ApiType, kw_only=True):
    """A consumer group, and the number of its gaps that were marked as resolved."""

    group: str
    gaps: int


class ResumeResult(ApiType, kw_only=True):
    """The deliveries that resume, in all workspaces. `paused` is the reason for the pause, '' if there was none.

    `waiting` is the number of events to deliver, counted for each webhook and subscriber; a lower bound unless
    `waiting_exact`.
    """

    paused: str
    webhooks: int
    subscribers: int
    waiting: int
    waiting_exact: bool


class ReviewedChange(ApiType, kw_only=True):
    """A change as the user has read it."""

    id: str
    """Id of the change, or of its task"""
    digest: str
    """The change's `digest` when the user read it"""


class RevokedAnswer(ApiType, kw_only=True):
    """The calls that need an approval again."""

    id: str
    covers: str


class RunNotice(ApiType, kw_only=True):
    """The notice about a user's run that has ended in the last ten minutes. `at_ms` is a Unix time."""

    workspace: str
    member: str
    at_ms: int
    text: str


class RunReport(ApiType, kw_only=True):
    """What the server knows about one run of a program."""

    halted: bool
    """Whether a halt denied the last tool call of its agent"""
    guarded: bool
    """Whether a hook of its agent has reached the server"""
    outcome: KnownValues["completed", "failed", "given_back", "no_change", "partial", "question", "split"] | None = None
    summary: str | None = None
    commit_message: str | None = None
    note: str | None = None
    reply: str | None = None
    parts: list[NewTask] | None = None
    was_asked: bool | None = None
    """Whether a hook has asked its agent to report"""
    refused_calls: list[str] | None = None
    """The calls that were denied, oldest first"""
    waited_for: str | None = None
    """A call that did not run for lack of an approval"""
    instance_id: str | None = None
    """The session of its agent"""


class RunSummary(ApiType, kw_only=True):
    """What a worker's run has left for its user."""

    waiting: int = 0
    """Changes that wait for review"""
    asking: int = 0
    """Tasks that wait for an answer"""
    unfinished: int = 0
    """Tasks whose agents have done a part, or have not reported"""
    failed: int = 0
    """Tasks that failed during the run"""
    pull_requests: int = 0
    """Open pull requests"""
    unopened: int = 0
    """Finished tasks whose pull request is not opened yet"""


class SavedCall(ApiType, kw_only=True):
    """A call that has changed a checkout, with the number of files that it created, changed and deleted."""

    id: str
    workspace: str
    instance_id: str
    """The agent; '' for an undo, and for changes outside of any call"""
    task: str
    """Id of the agent's task, or ''"""
    checkout: str
    summary: str
    """The command line, or the tool and its paths"""
    age_ms: int
    created: int
    changed: int
    deleted: int
    undone: int
    """How many of these files an undo has reverted"""
    paths: list[str]
    """The first 20 of these files, relative to the checkout"""
    history: str
    """The branches, tags and stashes that it has removed, or ''"""
    not_saved: str
    """Why the snapshot before the call is incomplete, or ''"""


class SavedCalls(ApiType, kw_only=True):
    """A list of calls that have changed a checkout, newest first."""

    calls: list[SavedCall]


class Schedule(ApiType, kw_only=True):
    """A schedule. `next_run` is a time with the offset of its time zone; absent while it is paused."""

    name: str
    state: KnownValues["active", "paused"]
    cron: str | None = None
    every: str | None = None
    tz: str
    missed: KnownValues["all", "latest", "skip"]
    overlap: KnownValues["allow", "skip"]
    text: str
    """Text of its tasks"""
    next_run: str | None = None
    last_task: str | None = None
    """Id of the last task that it created"""
    last_task_status: KnownValues["cancelled", "completed", "failed", "in_progress", "pending"] | None = None
    """Absent if the task is deleted"""
    problem: str | None = None
    """Why the run that is due cannot start"""
    created_at: str
    created_by: str | None = None
    """Id of the instance that created it"""
    member: str | None = None
    """The member who created it; absent for the owner"""


class ScheduleDeleteResult(ApiType, kw_only=True):
    """The result of a command."""

    name: str
    deleted: bool


class ScheduleDetails(ApiType, kw_only=True):
    """A schedule with the parameters of its tasks, its next five runs, and its last 100 runs, newest first."""

    name: str
    state: KnownValues["active", "paused"]
    cron: str | None = None
    every: str | None = None
    tz: str
    missed: KnownValues["all", "latest", "skip"]
    overlap: KnownValues["allow", "skip"]
    text: str
    """Text of its tasks"""
    next_run: str | None = None
    last_task: str | None = None
    """Id of the last task that it created"""
    last_task_status: KnownValues["cancelled", "completed", "failed", "in_progress", "pending"] | None = None
    """Absent if the task is deleted"""
    problem: str | None = None
    """Why the run that is due cannot start"""
    created_at: str
    created_by: str | None = None
    """Id of the instance that created it"""
    member: str | None = None
    """The member who created it; absent for the owner"""
    task: Any
    upcoming: list[str]
    history: list[ScheduleRun]


class SchedulePage(ApiType, kw_only=True):
    """The result of a command."""

    schedules: list[Schedule]


class ScheduleRun(ApiType, kw_only=True):
    """An entry of the history: a run that created a task, or why a run did not.

    A `skipped` run found the task `task_id` unfinished. A `blocked` one waits until `reason` is resolved. A `missed`
    entry stands for all runs from `scheduled_for` to `until`. Runs that were requested have no `scheduled_for`.
    """

    at: str
    outcome: KnownValues["blocked", "missed", "skipped", "triggered"]
    scheduled_for: str | None = None
    until: str | None = None
    task_id: str | None = None
    reason: str | None = None


class ScheduleTriggerResult(ApiType, kw_only=True):
    """The result of a command."""

    name: str
    task_id: str


class ScriptMetrics(ApiType, kw_only=True):
    """Measurements of a Lua script since the server started; the latency includes the round trip to the store.

    `replaces` is the script of the 2025 system that this one replaces.
    """

    script: str
    sha: str
    summary: str
    calls: int
    replaces: str | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None


class SessionContext(ApiType, kw_only=True):
    """Text for the model, '' for none."""

    context: str


class SessionDetails(ApiType, kw_only=True):
    """A session, its 20 newest subagents, and what it did in the last seven days, newest first."""

    session: SessionInfo
    session_id: str
    """The id that the agent gave the session"""
    subagents: list[SessionInfo]
    memory: list[MemoryItem]
    started_ms: int | None = None
    """Time since its start, or since it was resumed"""


class SessionInfo(ApiType, kw_only=True):
    """An agent session, or a running subagent of the session `parent`.

    `active_ms` is the time since the activity began. If a session is not `guarded`, it has sent no hook since its
    start, and its tool calls are not checked. People who take tasks in a terminal need no guard. A session is `silent`
    if it works but has sent no hook for five minutes, or for an hour while a tool call runs. A worker's agent is never
    `silent`, because its worker watches it.
    """

    workspace: str
    instance_id: str
    agent: str
    state: KnownValues["ended", "idle", "working"]
    guarded: bool
    activity: str
    active_ms: int
    directory: str
    silent: bool
    activity_kind: KnownValues[
        "asking", "editing", "fetching", "reading", "running", "searching", "subagent", "thinking", "using",
        "web_search",
    ] | None = None
    """What it does while it works"""
    activity_subject: str | None = None
    """The command, file or question"""
    seen_ms: int | None = None
    """Time since its last hook"""
    waits_for: str | None = None
    """A file that another session has"""
    deadlock: list[NeededFile] | None = None
    """Sessions that wait for each other; this one has to give way"""
    kind: str | None = None
    parent: str | None = None
    task: SessionTask | None = None
    plan: str | None = None
    """Its own todo list in short, which `todo.list` returns"""
    person: str | None = None
    """On a shared server: its member, or `owner`"""
    machine: str | None = None


class SessionList(ApiType, kw_only=True):
    """The result of a command."""

    sessions: list[SessionInfo]


class SessionTask(ApiType, kw_only=True):
    """The task that a session works on. A long text is cut off."""

    id: str
    text: str


class SessionTimeline(ApiType, kw_only=True):
    """What sessions did from `begin` until `end`, which is now; at most 500 lanes.

    A session without a lane did nothing. Of each workspace, the 200 sessions that were active last are included.
    """

    begin: str
    end: str
    lanes: list[TimelineLane]


class SessionTodos(ApiType, kw_only=True):
    """The todo list of one session."""

    instance_id: str
    todos: list[Todo]


class SetPauseResult(ApiType, kw_only=True):
    """The result of a command."""

    paused: bool


class SiteValue(ApiType, kw_only=True):
    """A value that a site has written. `clock` has the number of the last write of each site that it contains."""

    data: Any
    site: str
    clock: dict[str, int]
    written_ms: int


class SocketMetrics(ApiType, kw_only=True):
    """The number of open WebSockets and event streams, and counters since the server started.

    `lagged` counts the connections that were closed because they were too slow, `gaps` the reports of missing events,
    `pages` the reads from the log for clients whose next event was no longer in memory.
    """

    web_sockets: int
    streams: int
    deliveries: int
    lagged: int
    gaps: int
    pages: int


class StateDeletion(ApiType, kw_only=True):
    """The result of a command."""

    deleted: bool


class StateEntry(ApiType, kw_only=True):
    """A value and its version, or its siblings. A key without a value has the version 0."""

    version: int
    data: Any = None
    site: str | None = None
    clock: dict[str, int] | None = None
    written_ms: int | None = None
    siblings: list[SiteValue] | None = None


class StateKey(ApiType, kw_only=True):
    """The result of a command."""

    key: str
    version: int


class StateKeys(ApiType, kw_only=True):
    """Keys by name. Pass `next_after` as `after` to get more."""

    keys: list[StateKey]
    has_more: bool
    next_after: str | None = None


class StateWritten(ApiType, kw_only=True):
    """The new version, and all siblings if there are several. `data` is the result of a merge."""

    version: int
    siblings: list[SiteValue] | None = None
    data: Any = None


class SwitchStep(ApiType, kw_only=True):
    """A step of a switchover. `id` is the position of its event, `epoch` the epoch after the step.

    `actor` is the instance that requested the switchover. `role` is `operator` if the request had the operator token.
    """

    id: str
    time: str
    component: str
    step: str
    from_: str
    to: str
    epoch: int
    reason: str | None = None
    actor: str | None = None
    role: str | None = None


class SwitchSteps(ApiType, kw_only=True):
    """A page of steps. To get the next page, pass `next_after` as `after`, as long as `has_more` is true.

    A page can be empty although more steps follow. `trimmed` is present if events after the requested position have
    been deleted from the log; it is the position of the last deleted event.
    """

    steps: list[SwitchStep]
    has_more: bool
    next_after: str
    trimmed: str | None = None


class SwitchoverResult(ApiType, kw_only=True):
    """The outcome of a switchover. If it was rolled back, `reason` explains why."""

    component: str
    from_: str
    to: str
    outcome: KnownValues["completed", "rolled_back"]
    took_ms: int
    reason: str | None = None


class TakenInstructions(ApiType, kw_only=True):
    """Instructions as text for the model, '' for none."""

    context: str


class TakenTask(ApiType, kw_only=True):
    """The task that you work on now. Without `id`, there was none to take."""

    id: str = ""
    text: str = ""
    description: str = ""
    """Details of the work"""
    earlier_work: str = ""
    """Comments on the task, and what its former agent touched"""
    instructions: str = ""
    """What the task's user has added"""
    hint: str
    """The next step"""


class Task(ApiType, kw_only=True):
    """A task. Fields without a value are absent."""

    id: str
    text: str
    status: KnownValues["cancelled", "completed", "failed", "in_progress", "pending"]
    priority: int
    epoch: int
    """Incremented whenever the holder changes"""
    attempts: int
    """Number of attempts so far"""
    max_attempts: int
    requires: list[str]
    metadata: Any
    created_at: str
    updated_at: str
    depends_on: list[str]
    member: str | None = None
    """Whose it is; absent for the owner of the server"""
    type: str | None = None
    arguments: Any = None
    """In replies of task.get and task.claim"""
    description: str | None = None
    """In replies of task.get and task.claim"""
    labels: list[str] | None = None
    agent: str | None = None
    """The chosen agent; `metadata.agent` ran last"""
    parent_id: str | None = None
    children: list[str] | None = None
    """Ids of up to 100 subtasks, in replies of task.get"""
    needed_by: list[str] | None = None
    """Ids of up to 100 tasks that wait for this one, in replies of task.get"""
    timeout_ms: int | None = None
    retry_delay_ms: int | None = None
    retry_delay_max_ms: int | None = None
    run_at: str | None = None
    """When the task can be claimed, while it is delayed"""
    waits_for: int | None = None
    """Number of dependencies that are not completed"""
    open_dependencies: list[str] | None = None
    """Ids of these dependencies, in replies of task.get and task.list"""
    blocked: bool | None = None
    """Whether a dependency failed, or was cancelled or deleted"""
    assigned_to: str | None = None
    """Id of the instance that holds or finished the task"""
    question: TaskQuestion | None = None
    is_split: bool | None = None
    """Whether its subtasks do its work; unknown in the SQL record"""
    result: Any = None
    error: Any = None
    started_at: str | None = None
    """When the current attempt began; unknown in the SQL record"""
    lease_until: str | None = None
    """When the task is released unless it is renewed"""
    dead_letter: bool | None = None
    """Whether it failed, lost its worker or was released too often"""
    lost: int | None = None
    """Number of workers that stopped without a report; 10 make a dead letter"""
    releases: int | None = None
    """Number of times that a worker released the task; 20 make a dead letter"""
    completed_at: str | None = None
    """When it was completed, failed or cancelled"""
    progress: TaskProgress | None = None
    comments: list[TaskComment] | None = None
    """The newest 100 comments, oldest first, in replies of task.get"""
    correlation_id: str | None = None
    traceparent: str | None = None


class TaskAssignResult(ApiType, kw_only=True):
    """The result of a command."""

    task_id: str
    instance_id: str
    assigned_at: str
    epoch: int


class TaskBacklog(ApiType, kw_only=True):
    """The unfinished work of a workspace. `waiting_ms` is the time since the oldest ready task became ready.

    `blocked` counts the tasks that wait for a failed or cancelled task; it considers the 200 newest of each. `asking`
    counts the pending tasks that wait for a user's answer.
    """

    pending: int
    in_progress: int
    completed: int
    failed: int
    cancelled: int
    dead_letters: int
    live_instances: int
    offline_instances: int
    blocked: int
    waiting_ms: int
    asking: int
    unserved: list[UnservedTasks]


class TaskClaimResult(ApiType, kw_only=True):
    """The claimed tasks. `task_id` and `task` repeat the first one."""

    claimed: bool
    tasks: list[Task]
    deadline: str | None = None
    """When the tasks are released if the worker stays silent.

    Each command with its `instance_id` extends this; only `task.renew` extends a lease
    """
    task_id: str | None = None
    task: Task | None = None
    awaits_leader: bool | None = None
    """A suitable task is ready, and the scheduler's leader may still assign it"""


class TaskComment(ApiType, kw_only=True):
    """A comment by a user or an agent session."""

    text: str
    by: str
    at: str
    guest: str | None = None
    """A colleague who wrote it; only their agents get it"""
    is_instruction: bool | None = None
    """Whether the task's user sent it in person"""
    delivered: bool | None = None
    """Whether an agent has received the instruction"""
    number: int | None = None
    """The instruction's place among the task's, from 1"""
    hint: str | None = None
    """In the reply to its author: who will read it"""
    cause: KnownValues["rejection", "remarks"] | None = None
    """Set if the instruction rejects a change; `remarks` if it has a pull request's comments"""


class TaskCounts(ApiType, kw_only=True):
    """The result of a command."""

    pending: int
    in_progress: int
    completed: int
    failed: int
    cancelled: int
    dead_letters: int


class TaskCreateRequest(ApiType, kw_only=True):
    """The result of a command."""

    text: str
    """What to do, in short"""
    priority: int = 50
    """Priority in the queue, highest first"""
    requires: list[str] = []
    """Roles that an instance must have to claim the task"""
    metadata: dict[str, Any] = {}
    """Custom data to store with the task"""
    max_attempts: int | None = None
    """Number of attempts that may fail before the task is a dead letter; default: 3"""
    depends_on: list[str] = []
    """Tasks that must be completed before this one can be claimed"""
    type: str | None = None
    """Name of the function that does the task. Only instances that registered it get the task"""
    delay_ms: int = 0
    """Time until the task can be claimed, in milliseconds"""
    run_at: str | None = None
    """Time from which the task can be claimed, such as 2026-03-01T09:00:00+01:00"""
    arguments: dict[str, Any] = {}
    """Keyword arguments of the function, any JSON"""
    description: str = ""
    """Details of the work"""
    labels: list[str] = []
    """Labels, by which tasks can be listed"""
    agent: str | None = None
    """Agent that must do the task, and its model, such as codex or claude:haiku"""
    parent_id: str | None = None
    """Task that this one is a subtask of"""
    retry_delay_ms: int | None = None
    """Time until a failed attempt is repeated, doubled with each further one, in milliseconds; default: 1 second for a
    task with a type, else none
    """
    retry_delay_max_ms: int = 3600000
    """Longest time until a failed attempt is repeated"""
    timeout_ms: int | None = None
    """Time limit of an attempt, in milliseconds.

    The worker ends the attempt; if it does not, the server releases the task 10 seconds later. Both count as a failed
    attempt
    """


class TaskDeleteResult(ApiType, kw_only=True):
    """The result of a command."""

    id: str
    deleted: bool


class TaskExplanation(ApiType, kw_only=True):
    """Why a task does not run, or who has it. `reason` is stable; `explanation` is for people."""

    id: str
    status: KnownValues["cancelled", "completed", "failed", "in_progress", "pending"]
    reason: KnownValues[
        "agent", "agent_paused", "asking", "blocked", "cancelled", "capacity", "completed", "dead_letter", "delayed",
        "denied", "dependencies", "failed", "halted", "in_progress", "leader", "member", "merge", "next", "no_worker",
        "paused", "queue", "reserved", "roles", "session", "type", "worker_paused",
    ]
    explanation: str
    next_step: str | None = None
    """A command that helps"""
    issue: IssueRecord | None = None
    pull_request: PullRequestRecord | None = None


class TaskFinishResult(ApiType, kw_only=True):
    """The new status. A task that was released for another attempt is `pending` and has no `completed_at`."""

    id: str
    status: KnownValues["cancelled", "completed", "failed", "in_progress", "pending"]
    completed_at: str | None = None


class TaskHistory(ApiType, kw_only=True):
    """The newest events of a task, oldest first. If there are more than `limit`, the first ones are missing."""

    events: list[Event]


class TaskOffer(ApiType, kw_only=True):
    """Text that makes the agent continue, '' to let it stop."""

    offer: str


class TaskOutput(ApiType, kw_only=True):
    """A page of the output of all attempts. To get the next page, pass `next_after` as `after`.

    If `ended` is false, more output can follow: in `task.output` events after `next_after`, or in a later call.
    `trimmed` is true if the first part was deleted from the log, and this server keeps no SQL record.
    """

    text: str
    next_after: str
    has_more: bool
    ended: bool
    trimmed: bool | None = None
    parts: list[TaskOutputPart] | None = None


class TaskOutputPart(ApiType, kw_only=True):
    """Consecutive output of one kind. `id` and `at` are the position and the time of its first event."""

    id: str
    at: str
    kind: KnownValues["call", "check", "log", "message", "note", "setback", "setup"]
    text: str


class TaskOverview(ApiType, kw_only=True):
    """Shared tasks: first those in progress, then free ones, most urgent first. Agents in `files` may have no task."""

    tasks: list[ListedTask]
    more: int
    """Number of tasks that are not shown"""
    files: list[AgentFiles] = []
    questions: list[OpenQuestion] = []
    review: str = ""
    """Which changes wait for the user's review"""
    hint: str
    """The next step"""


class TaskPage(ApiType, kw_only=True):
    """A page of tasks. If `total_count_exact` is false, at least `total_count` tasks match."""

    tasks: list[Task]
    total_count: int
    total_count_exact: bool
    has_more: bool
    next_cursor: str | None = None


class TaskProgress(ApiType, kw_only=True):
    """The last report of the current or last holder. `share` is the finished part of the work, from 0 to 1."""

    at: str
    share: float | None = None
    message: str | None = None


class TaskQuestion(ApiType, kw_only=True):
    """A question that a user must answer before the task continues."""

    text: str
    by: str
    at: str
    guest: str | None = None
    """A colleague who wrote it; only their agents get it"""
    is_instruction: bool | None = None
    """Whether the task's user sent it in person"""
    delivered: bool | None = None
    """Whether an agent has received the instruction"""
    number: int | None = None
    """The instruction's place among the task's, from 1"""
    hint: str | None = None
    """In the reply to its author: who will read it"""
    cause: KnownValues["rejection", "remarks"] | None = None
    """Set if the instruction rejects a change; `remarks` if it has a pull request's comments"""
    kind: KnownValues["budget", "no change", "no report", "outsider", "partial", "question", "taken over"]
    """`no change`: the text is why its agent has changed nothing; `partial`: the text is what its agent has left
    undone; `no report`: its agent has not reported a result; `budget`: used up; `taken over`: the user works on the
    task; `outsider`: its issue needs approval
    """
    is_private: bool | None = None
    """True if it must not be shown on a forge"""


class TaskReportResult(ApiType, kw_only=True):
    """An empty object."""



class TaskRetryPolicy(ApiType, kw_only=True):
    """The fields of `task.create` that limit a task's attempts, as a worker's function declares them."""

    max_attempts: int | None = None
    timeout_ms: int | None = None
    retry_delay_ms: int | None = None


class TaskToken(ApiType, kw_only=True):
    """The result of a command."""

    token: str


class TaskUpdates(ApiType, kw_only=True):
    """Changes to a task. Omitted fields and omitted keys of `metadata` keep their values."""

    text: str | None = None
    """New text"""
    status: KnownValues["completed", "failed", "in_progress", "pending"] | None = None
    """New status"""
    priority: int | None = None
    """New priority"""
    description: str | None = None
    """New description"""
    labels: list[str] | None = None
    """All new labels"""
    metadata: dict[str, Any] | None = None
    """Metadata keys to set"""
    agent: str | None = None
    """New agent and model, such as claude:opus; '' for any agent"""


class TimelineLane(ApiType, kw_only=True):
    """What a session or a subagent did, with the number of its tool calls. `parts` is empty without `instance_id`."""

    workspace: str
    instance_id: str
    spans: list[ActivitySpan]
    calls: int
    parts: list[TimelinePart]


class TimelinePart(ApiType, kw_only=True):
    """The edits, commands or questions of a session, and their number."""

    name: KnownValues["commands", "edits", "questions"]
    spans: list[ActivitySpan]
    count: int


class Todo(ApiType, kw_only=True):
    """An item of an agent's todo list. Without an id, it is the same todo as long as its content stays the same."""

    content: str
    status: KnownValues["completed", "in_progress", "pending"]
    active_form: str | None = None
    id: str | int | None = None
    description: str | None = None
    """Details, for the todo's task"""


class TodoChange(ApiType, kw_only=True):
    """A change of one todo. Omitted fields keep their values."""

    id: str
    """What the agent calls the todo"""
    content: str | None = None
    status: KnownValues["completed", "in_progress", "pending"] | None = None
    active_form: str | None = None
    description: str | None = None
    """Details, for the todo's task"""
    removed: bool = False
    """Whether the todo was deleted"""


class TodoLists(ApiType, kw_only=True):
    """The todo lists of registered sessions, the latest change first."""

    todo_lists: list[SessionTodos]


class TraceEvent(ApiType, kw_only=True):
    """An event that the request caused, directly or through a subscriber."""

    workspace: str
    event: Event


class TraceList(ApiType, kw_only=True):
    """Running traces first, then slow and failed ones, then the others; in each group the newest first."""

    traces: list[TraceSummary]
    missing: list[str] = []


class TraceSpan(ApiType, kw_only=True):
    """One step. `begin_us` is a Unix time in microseconds. A running step has its duration up to now."""

    id: str
    kind: str
    name: str
    server: str
    workspace: str
    begin_us: int
    duration_us: int
    parent: str = ""
    running: bool = False
    code: int = 0
    details: dict[str, Any] = {}


class TraceSummary(ApiType, kw_only=True):
    """A trace in a list. `name` is its first command, `duration_us` the time of its request, `code` its error.

    `slow` traces took more than 250 ms, not counting intended waits such as that for a task. `slowest` is the step that
    took longest, without the steps below it. `duration_us` is missing if only events are left.
    """

    id: str
    name: str
    workspace: str
    begin_us: int
    duration_us: int = 0
    running: bool = False
    slow: bool = False
    code: int = 0
    slowest: str = ""
    slowest_us: int = 0
    details: dict[str, Any] = {}


class TraceTree(ApiType, kw_only=True):
    """The spans and events of a trace, in the order in which they began.

    An event belongs below the span that its `traceparent` names, and a subscriber below the event in its details.
    `missing` are servers that did not reply, and `dropped` is the number of spans that are left out. Servers drop the
    spans of old traces, so a trace can consist of events only.
    """

    id: str
    spans: list[TraceSpan]
    events: list[TraceEvent]
    missing: list[str] = []
    dropped: int = 0


class TurnAdvice(ApiType, kw_only=True):
    """What the model has to do before it stops, '' for nothing."""

    advice: str


class UndoDiagnosis(ApiType, kw_only=True):
    """A problem of the snapshots, and what to do about it."""

    cause: str
    remedy: str


class UndoDiff(ApiType, kw_only=True):
    """What the calls have changed, as a unified diff. It is cut off after 1 MB."""

    diff: str
    is_cut_off: bool


class UndoPlan(ApiType, kw_only=True):
    """The steps of an undo: at most 5,000, those that need attention first."""

    calls: list[str]
    """The calls that it reverts, newest first"""
    agents: list[str]
    """The agents whose changes it reverts or keeps in a merge"""
    workspace: str
    checkout: str
    steps: list[UndoStep]
    files: int
    """Number of files, directories and references that it changes"""
    fingerprint: str
    """Changes whenever the undo would do something else"""
    undo_id: str
    """The id under which this undo can be undone; '' if nothing was changed"""


class UndoStatus(ApiType, kw_only=True):
    """The state of the snapshots on the server's machine. `problems` has each of the `diagnoses` as one line."""

    is_on: bool
    is_local: bool
    """Whether the caller is the server's user, on the server's machine"""
    folder: str
    bytes: int
    bytes_max: int
    days: int
    problems: list[str]
    diagnoses: list[UndoDiagnosis] = []


class UndoStep(ApiType, kw_only=True):
    """One step of an undo, for a file, a directory (its path ends with `/`) or a git reference.

    `skip` leaves a file as it is, and `lost` means that its previous content was not saved. `detail` gives the reason.
    `unsure` keeps a change that somebody else may have made, unless `only` names the path. The same path can have a
    second step, which reverts the changes whose author is certain.
    """

    action: KnownValues["history", "lost", "merge", "remove", "restore", "skip", "unsure"]
    path: str
    """Relative to the checkout, or absolute outside of it"""
    files: int
    detail: str


class UnregisterResult(ApiType, kw_only=True):
    """The result of a command."""

    unregistered: bool
    released: list[str]


class UnservedTasks(ApiType, kw_only=True):
    """Ready tasks that no live instance can claim, because none has the type and all of the roles in `requires`.

    `waiting_ms` is the age of the oldest of them. An instance must also take the tasks of their `member`, and run their
    `agent`.
    """

    requires: list[str]
    tasks: int
    waiting_ms: int
    type: str | None = None
    member: str | None = None
    agent: str | None = None


class UsageCounted(ApiType, kw_only=True):
    """The result of a usage report. `counted` is the number of requests that were new or had more tokens."""

    counted: int


class UsageList(ApiType, kw_only=True):
    """A usage table. `rows` are sorted by group, and `total` is their sum. `today` is the server's local date."""

    today: str
    total: UsageRow
    rows: list[UsageRow]
    limits: list[AgentLimit]


class UsageRow(ApiType, kw_only=True):
    """The usage of a `group`, such as {"agent": "codex"}. `total` is the sum of the four kinds of tokens.

    `microdollars` is an estimate, and lacks the `unpriced` requests. `unknown` states why requests are missing.
    """

    group: dict[str, str]
    requests: int
    input: int
    cache_read: int
    cache_write: int
    output: int
    total: int
    microdollars: int
    unpriced: int
    unknown: list[str]


class UserPromptResult(ApiType, kw_only=True):
    """The prompt was recorded and stays unchanged."""

    context: str = ""
    """Messages of others for the model, each of which is returned once"""


class Vote(ApiType, kw_only=True):
    """A vote with the count for each value, and the voters that have not voted."""

    state: KnownValues["decided", "expired", "open", "tied"]
    quorum_reached: bool
    vote_count: int
    voters: int
    """The number of instances that can vote"""
    final_decision: str | None = None
    """The value with the majority"""
    decision: str
    votes: dict[str, int]
    missing: list[str]
    expires_in_ms: int | None = None


class VoteList(ApiType, kw_only=True):
    """At most 1,000 open votes. `total` is the number of all open ones."""

    votes: list[OpenVote]
    total: int


class VoteResult(ApiType, kw_only=True):
    """The state of a vote after a call to vote in it. `voted` is false if the vote had already ended."""

    state: KnownValues["decided", "expired", "open", "tied"]
    quorum_reached: bool
    vote_count: int
    voters: int
    """The number of instances that can vote"""
    final_decision: str | None = None
    """The value with the majority"""
    voted: bool


class WakeState(ApiType, kw_only=True):
    """The state of an idle session.

    `woken`: it should continue, and `reason` is the text for its model. `waiting`: it may be woken later. `over`: it
    waits for nothing. `unknown`: the turn is not the last one that has ended.
    """

    state: KnownValues["over", "unknown", "waiting", "woken"]
    reason: str


class Webhook(ApiType, kw_only=True):
    """A webhook. Without the operator token, `url` has no path and query."""

    id: str
    url: str
    events: list[str]
    description: str
    retries: int
    state: KnownValues["disabled", "enabled"]
    created_at: str
    format: KnownValues["ntfy", "slack"] | None = None
    member: str | None = None
    disabled_at: str | None = None
    disabled_reason: str | None = None
    former_secret_until: str | None = None


class WebhookAddResult(ApiType, kw_only=True):
    """The result of a command."""

    id: str
    secret: str
    created_at: str


class WebhookDetails(ApiType, kw_only=True):
    """A webhook and its progress.

    `behind` is the number of events in the log, of any type, after its position; a lower bound unless `behind_exact`.
    `behind_ms` is the age of the oldest of them.
    """

    id: str
    url: str
    events: list[str]
    description: str
    retries: int
    state: KnownValues["disabled", "enabled"]
    created_at: str
    format: KnownValues["ntfy", "slack"] | None = None
    member: str | None = None
    disabled_at: str | None = None
    disabled_reason: str | None = None
    former_secret_until: str | None = None
    behind: int
    behind_exact: bool
    behind_ms: int
    dead_letters: int
    retrying: int


class WebhookPage(ApiType, kw_only=True):
    """The result of a command."""

    webhooks: list[Webhook]


class WebhookRemoveResult(ApiType, kw_only=True):
    """The result of a command."""

    id: str
    removed: bool


class WebhookRotateResult(ApiType, kw_only=True):
    """The result of a command."""

    id: str
    secret: str
    former_secret_until: str


class WebhookTestResult(ApiType, kw_only=True):
    """The response to the ping. `delivered` is true for a 2xx status; `status` is absent if there was no response."""

    delivered: bool
    took_ms: int
    status: int | None = None
    error: str | None = None


class WorkerPause(ApiType, kw_only=True):
    """A live worker that is paused, or has a paused program. `instance.set_pause` ends this."""

    workspace: str
    instance_id: str
    reason: str


class WorkspaceLoss(ApiType, kw_only=True):
    """The loss in one workspace: its changes after position `after`.

    `tasks` can be incomplete, because it comes from the SQL record, which lags. `problem` is why it could not be read.
    """

    workspace: str
    certain: bool
    after: str
    tasks: list[LostTask]
    problem: str


class WorkspaceNames(ApiType, kw_only=True):
    """At most 50 names, the most recently active workspace first."""

    workspaces: list[str]


class WorkspaceState(ApiType, kw_only=True):
    """The result of a command."""

    tasks: list[Any]
    instances: list[Any]
    recent_events: list[Any]
