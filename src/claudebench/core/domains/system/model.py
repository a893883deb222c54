"""Requests and replies of `system.*` and `pattern.*`."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.base.identity import Right
from claudebench.core.log.event import Position
from claudebench.core.patterns.label import Pattern
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.requirements import DurabilityFlaw

After = Annotated[Position, Meta(description="Start after this log position; default: at the oldest event")]
HealthStatus = Literal["healthy", "degraded", "unhealthy"]
FOR_OPERATOR = "There is a problem. The operator of the server can read its details."
"""What members read instead of a text that can name paths of the server's machine, or other workspaces."""


class Health(msgspec.Struct, rename="camel", omit_defaults=True):
    """The health of the server and its services.

    `status` is `unhealthy` if the store does not answer, and `degraded` if any other service has a problem.

    `services` contains only the services that this server uses. `reasons` states, for each service with a problem, what
    is wrong, what still works and what to do. `paused` is the reason why webhooks, subscribers and schedules are
    paused; `delivery.resume` starts them. `backlog` describes tasks that have waited long without a suitable instance.
    They do not change `status`: an agent may start later.

    In `reasons`, a command to run is in backticks. `durabilityFlaw` is set if `durability` reports a weakness that the
    operator should correct.
    """

    status: HealthStatus
    services: dict[str, bool]
    reasons: dict[str, str] = {}
    durability: str = ""
    version: str = ""
    paused: str = ""
    backlog: str = ""
    durability_flaw: DurabilityFlaw | None = None


class GetWorkspace(msgspec.Struct, forbid_unknown_fields=True):
    """A request for a workspace's full name."""

    name: Annotated[str, Meta(min_length=1, max_length=40, description="The name, with or without the hash at its end")]


class FoundWorkspace(msgspec.Struct):
    """The full name of a workspace, and the others that have this name before their hash."""

    workspace: str
    similar: list[str]


class WorkspaceNames(msgspec.Struct):
    """At most 50 names, the most recently active workspace first."""

    workspaces: list[str]


class WorkspaceState(msgspec.Struct, rename="camel"):
    tasks: list[Any]
    instances: list[Any]
    recent_events: list[Any]


COMPONENT_FORM = {"form": "the name of a component, such as events"}
Component = Annotated[
    str,
    Meta(max_length=40, pattern=r"^[a-z-]+$(?!\n)", description="The component, such as events", extra=COMPONENT_FORM),
]
ComponentFilter = Annotated[
    str,
    Meta(
        max_length=40,
        pattern=r"^[a-z-]*$(?!\n)",
        description="Only this component, such as events",
        extra=COMPONENT_FORM,
    ),
]
Strategy = Annotated[Pattern, Meta(description="The new strategy; the letters A, B and C are accepted too")]


class PatternShow(EmptyRequest):
    component: ComponentFilter = ""


class ComponentParticipant(msgspec.Struct, rename="camel"):
    """A server process that runs the component. `epoch` is the epoch for which it reported `state`.

    Its lease expires at `leaseUntil` unless the process renews it.
    """

    process: str
    state: str
    epoch: int
    lease_until: str
    error: str | UnsetType = UNSET


class ComponentStatus(msgspec.Struct, rename="camel"):
    """The strategy of a component and the state of its switchover.

    `phase` is `steady` unless a switchover from `former` to `target` is running. `since` is the time at which the phase
    began, `leader` the process that coordinates the switchover. `reason` explains why the last one was rolled back.
    """

    component: str
    strategy: str
    epoch: int
    phase: str
    participants: list[ComponentParticipant]
    target: str | UnsetType = UNSET
    former: str | UnsetType = UNSET
    reason: str | UnsetType = UNSET
    since: str | UnsetType = UNSET
    leader: str | UnsetType = UNSET


class ComponentStatuses(msgspec.Struct):
    components: list[ComponentStatus]


class PatternSwitch(EmptyRequest, kw_only=True):
    component: Component
    to: Strategy
    timeout_ms: Annotated[
        int, Meta(ge=100, le=600_000, description="Time after which the switchover is rolled back, in milliseconds")
    ] = 60_000


class SwitchoverResult(msgspec.Struct, rename="camel"):
    """The outcome of a switchover. If it was rolled back, `reason` explains why."""

    component: str
    from_: str = msgspec.field(name="from")
    to: str
    outcome: Literal["completed", "rolled_back"]
    took_ms: int
    reason: str | UnsetType = UNSET


class PatternHistory(EmptyRequest):
    component: ComponentFilter = ""
    after: After = ""
    limit: Annotated[int, Meta(ge=1, le=1000, description="Maximum number of steps")] = 100


class SwitchStep(msgspec.Struct, rename="camel"):
    """A step of a switchover. `id` is the position of its event, `epoch` the epoch after the step.

    `actor` is the instance that requested the switchover. `role` is `operator` if the request had the operator token.
    """

    id: str
    time: str
    component: str
    step: str
    from_: str = msgspec.field(name="from")
    to: str
    epoch: int
    reason: str | UnsetType = UNSET
    actor: str | UnsetType = UNSET
    role: str | UnsetType = UNSET


class SwitchSteps(msgspec.Struct, rename="camel"):
    """A page of steps. To get the next page, pass `nextAfter` as `after`, as long as `hasMore` is true.

    A page can be empty although more steps follow. `trimmed` is present if events after the requested position have
    been deleted from the log; it is the position of the last deleted event.
    """

    steps: list[SwitchStep]
    has_more: bool
    next_after: str
    trimmed: str | UnsetType = UNSET


class PatternShare(msgspec.Struct, rename="camel", omit_defaults=True):
    """The number and the share of the commands with this label.

    `assessmentShare` and `assessmentLabel` are its share and its name in the assessment of the 2025 system.
    """

    label: str
    commands: int
    share: float
    letter: str | UnsetType = UNSET
    assessment_share: float | UnsetType = UNSET
    assessment_label: str | UnsetType = UNSET


class PatternShares(msgspec.Struct):
    patterns: list[PatternShare]
    consistency: list[PatternShare]


class CommandMetrics(msgspec.Struct, rename="camel"):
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


class ScriptMetrics(msgspec.Struct, rename="camel"):
    """Measurements of a Lua script since the server started; the latency includes the round trip to the store.

    `replaces` is the script of the 2025 system that this one replaces.
    """

    script: str
    sha: str
    summary: str
    calls: int
    replaces: str | UnsetType = UNSET
    p50_ms: float | UnsetType = UNSET
    p99_ms: float | UnsetType = UNSET


class SocketMetrics(msgspec.Struct, rename="camel"):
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


class MetricsRequest(EmptyRequest):
    scope: Annotated[
        Literal["server", "fleet"], Meta(description="Only the server that replies, or all servers of its store")
    ] = "server"
    timeout_ms: Annotated[
        int, Meta(ge=1, le=4_000, description="With the scope fleet: how long to wait for the other servers")
    ] = 1_000


class MeasuredServer(msgspec.Struct, rename="camel"):
    """One server of the fleet: its calls, their mean latency in milliseconds, and its memory in MB."""

    server: str
    url: str
    calls: int
    memory_usage: float
    average_latency: float | UnsetType = UNSET


class Backlog(msgspec.Struct, rename="camel"):
    """The unfinished tasks of the workspace. `waitingMs` is the time since the oldest ready task became ready.

    `blocked` tasks wait for a failed or cancelled one. `unserved` tasks are ready, but no live instance has their
    type and roles.
    """

    pending: int
    in_progress: int
    waiting_ms: int
    blocked: int
    unserved: int


class LoadBalance(msgspec.Struct, rename="camel"):
    """How evenly the tasks are spread over the live instances of the workspace, of which at most 1,000 count.

    `deviation` is the mean difference between the tasks of an instance and the average; 0 is a perfect balance.
    """

    instances: int
    held: int
    held_max: int
    deviation: float


class FleetMetrics(msgspec.Struct, rename="camel"):
    """The servers and the load of a fleet. `missing` servers did not reply in time, so they are not measured."""

    servers: list[MeasuredServer]
    missing: list[str]
    backlog: Backlog
    load_balance: LoadBalance


class Metrics(msgspec.Struct, rename="camel"):
    """The task counts of a workspace and the measurements of the server.

    `eventsProcessed` counts all events ever written in the workspace. `memoryUsage` is the server's memory in MB.

    `averageLatency` is the mean over all commands in milliseconds. `recordBehindMs` is the lag of the SQL record.

    With the scope `fleet`, the measurements are taken over all servers together, and `fleet` describes each of them.
    """

    events_processed: int
    tasks_completed: int
    memory_usage: float
    tasks: dict[str, int]
    commands: list[CommandMetrics]
    scripts: list[ScriptMetrics]
    sockets: SocketMetrics
    average_latency: float | UnsetType = UNSET
    record_behind_ms: int | UnsetType = UNSET
    fleet: FleetMetrics | UnsetType = UNSET


class CommandInfo(msgspec.Struct, rename="camel"):
    """A command with the JSON Schemas of its request and its reply."""

    name: str
    summary: str
    pattern: str
    consistency: str
    changes: bool
    right: Right
    transports: list[str]
    input: dict[str, Any]
    output: dict[str, Any]


class Commands(msgspec.Struct):
    commands: list[CommandInfo]
