"""`system.health`, `system.get_state`, `workspace.list`, `system.metrics` and `command.list`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.machine.workspace import without_hash
from claudebench.core.cluster.servers import Servers, server_of
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.domains.system import model
from claudebench.core.domains.system.metrics import MetricsCollector, measure_fleet, summarise
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency
from claudebench.core.record.queries import RecordQueries
from claudebench.core.resilience.policy import COSTLY, UNLIMITED, Cache, Policy
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import Conflict, NotFound

if TYPE_CHECKING:
    from claudebench.core.domains.instances.model import Instances
    from claudebench.core.domains.tasks.model import TaskPage

STATE_LIMIT = 10
WORKSPACES_SHOWN = 50
STORE_DOWN = "The store takes no changes: {}. Run `claudebench doctor` on the machine of the server."


@handler("system.health", right="read", consistency=Consistency.DERIVED, changes=False, policy=UNLIMITED)
async def health(
    request: EmptyRequest,  # noqa: ARG001 - no parameters
    context: Context,
    collector: MetricsCollector,
    pause: DeliveryPause,
) -> model.Health:
    """Return the health of the server and of each service that it uses."""
    shard_problems = await asyncio.gather(*(primary.problem() for primary in collector.connection.primaries))
    store_problem = "; ".join(filter(None, shard_problems))
    problems = {"redis": STORE_DOWN.format(store_problem) if store_problem else "", **collector.problems()}
    who = context.identity
    reasons = {name: model.FOR_OPERATOR if who.is_guest else problem for name, problem in problems.items() if problem}
    status: model.HealthStatus = "healthy"
    if all(shard_problems):
        status = "unhealthy"
    elif reasons:
        status = "degraded"
    services = {name: not problem for name, problem in problems.items()}
    return model.Health(
        status,
        services,
        reasons,
        collector.durability,
        collector.version,
        paused=pause.state.reason,
        backlog=collector.backlog_problem(who),
        durability_flaw=collector.durability_flaw,
    )


@handler("system.get_state", right="read", consistency=Consistency.LINEARIZABLE, changes=False, policy=COSTLY)
async def get_state(request: EmptyRequest, context: Context, log: EventLog) -> model.WorkspaceState:  # noqa: ARG001
    """Return the newest tasks and events of the workspace and its instances, at most ten of each."""
    # The reply contains these results unchanged, so it needs the server's own types.
    page: TaskPage = await context.call("task.list", limit=STATE_LIMIT)
    listed: Instances = await context.call("instance.list", limit=STATE_LIMIT)
    events = await log.recent(context.workspace, STATE_LIMIT)
    return model.WorkspaceState(page.tasks, listed.instances[:STATE_LIMIT], list(events))


@handler("workspace.get", right="read", consistency=Consistency.DERIVED, changes=False, policy=UNLIMITED)
async def get_workspace(request: model.GetWorkspace, context: Context, workspaces: Workspaces) -> model.FoundWorkspace:
    """Return the full name of a workspace, if it exists."""
    name = await workspaces.find(request.name, context.identity)
    names = workspaces.visible_to(context.identity)
    similar = [other for other in names if other != name and without_hash(other) == name]
    return model.FoundWorkspace(name, similar)


@handler("workspace.list", right="read", consistency=Consistency.DERIVED, changes=False, policy=COSTLY)
async def list_workspaces(request: EmptyRequest, context: Context, workspaces: Workspaces) -> model.WorkspaceNames:  # noqa: ARG001
    """Return the 50 workspaces that were changed last."""
    return model.WorkspaceNames(await workspaces.recently_changed(context.identity, WORKSPACES_SHOWN))


@handler(
    "system.metrics",
    right="read",
    consistency=Consistency.DERIVED,
    changes=False,
    policy=Policy(cache=Cache(ttl_s=0.5, per_caller=False)),
)
async def metrics(  # noqa: PLR0917 - the services
    request: model.MetricsRequest,
    context: Context,
    log: EventLog,
    collector: MetricsCollector,
    record: RecordQueries,
    servers: Servers,
) -> model.Metrics:
    """Return task counts, and what one or all servers measured since their start, such as latencies and errors."""
    tasks = msgspec.to_builtins(await context.commands.task.count())
    _, events = await log.position(context.workspace)
    measured = [collector.measurements()]
    server = server_of(servers.name) if request.scope == "server" else ""  # '' selects the whole fleet
    if not server or collector.settings.processes > 1:
        measured, fleet = await measure_fleet(servers, measured[0], context, request.timeout_ms / 1000, server)
    reply = summarise(measured, events, tasks)
    if not server:
        reply.fleet = fleet
    if record.projector:  # this server keeps an SQL record
        reply.record_behind_ms = record.projector.behind_ms
    return reply


@handler("command.list", right="read", consistency=Consistency.DERIVED, changes=False)
async def discover(request: EmptyRequest, collector: MetricsCollector) -> model.Commands:  # noqa: ARG001
    """List the commands of the server with their JSON Schemas, labels and transports."""
    return model.Commands(collector.command_infos())


COMMANDS = (health, get_state, get_workspace, list_workspaces, metrics, discover)

_TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
_WRITE = ("task.create", {"text": "Write the release notes"})
_CREATED = {
    "id": "1772355600000-0",
    "type": "task.created",
    "subject": "t-1",
    "payload": {"id": "t-1", "status": "pending", "priority": 50, "doc": {"text": "Write the release notes"}},
    "time": "2026-03-01T09:00:00.000Z",
    "traceparent": _TRACEPARENT,
}
_TASK = {
    "id": "t-1",
    "text": "Write the release notes",
    "status": "pending",
    "priority": 50,
    "epoch": 0,
    "attempts": 0,
    "maxAttempts": 3,
    "requires": [],
    "metadata": {},
    "createdAt": "2026-03-01T09:00:00.000Z",
    "updatedAt": "2026-03-01T09:00:00.000Z",
    "dependsOn": [],
    "traceparent": _TRACEPARENT,
}
_FIGURES = {"calls": 1, "p50Ms": 0.512, "p99Ms": 0.512}
_SCRIPT = {"script": "TASK_CREATE", "sha": "8f14e45fceea167a5a36dedd4bea2543c5a0e7f2", "summary": "adds a task"}

EXAMPLES = {
    "system.health": CommandDocs(
        (
            Example(
                "a healthy server",
                {},
                {
                    "status": "healthy",
                    "services": {"redis": True, "disk": True, "record": True},
                    "durability": "everysec: a power loss can destroy the last 2 s of changes",
                    "version": "0.9.0",
                },
            ),
        )
    ),
    "system.get_state": CommandDocs(
        (
            Example(
                "a workspace with one task",
                {},
                {"tasks": [_TASK], "instances": [], "recentEvents": [_CREATED]},
                given=(_WRITE,),
            ),
        )
    ),
    "workspace.get": CommandDocs(
        (Example("the default one", {"name": "default"}, {"workspace": "default", "similar": []}),),
        errors=(NotFound, Conflict),
    ),
    "workspace.list": CommandDocs(
        (Example("one workspace has tasks", {}, {"workspaces": ["default"]}, given=(_WRITE,)),)
    ),
    "system.metrics": CommandDocs(
        (
            Example(
                "after one call",
                {},
                {
                    "eventsProcessed": 1,
                    "tasksCompleted": 0,
                    "memoryUsage": 61.3,
                    "tasks": {
                        "pending": 1,
                        "inProgress": 0,
                        "completed": 0,
                        "failed": 0,
                        "cancelled": 0,
                        "deadLetters": 0,
                    },
                    "commands": [
                        {"command": "task.create", "pattern": "centralized", "errors": {}, "refused": {}, **_FIGURES}
                    ],
                    "scripts": [{**_SCRIPT, **_FIGURES}],
                    "averageLatency": 0.45,
                    "sockets": dict.fromkeys(("webSockets", "streams", "deliveries", "lagged", "gaps", "pages"), 0),
                    "recordBehindMs": 0,
                },
                given=(_WRITE,),
            ),
        )
    ),
}
