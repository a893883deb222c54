"""The pages of agents: all of them as a tree, and one session."""

from __future__ import annotations

import asyncio
from itertools import groupby
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET

from claudebench.agents.domains.activity import activity as activity_commands
from claudebench.agents.domains.activity.model import TIMELINE_MS, TimelineRequest
from claudebench.agents.domains.approvals import approvals as approval_commands
from claudebench.agents.domains.approvals.model import ListRequest
from claudebench.agents.domains.halts import halts as halt_commands
from claudebench.agents.domains.hooks.hooks import HookDecided
from claudebench.agents.domains.leases import leases as lease_commands
from claudebench.agents.domains.leases.model import ListLeases
from claudebench.agents.domains.sessions import sessions as session_commands
from claudebench.agents.domains.sessions import todos as todo_commands
from claudebench.agents.domains.sessions.model import GetSession, ListDenied, SessionInfo, SessionTask
from claudebench.agents.domains.sessions.todos import TodoListRequest
from claudebench.agents.domains.usage import usage as usage_commands
from claudebench.agents.domains.usage.model import ListUsage
from claudebench.agents.protocol.instructions import describe_delivery
from claudebench.core.domains.events import events as event_commands
from claudebench.core.domains.events.model import EventSearchRequest
from claudebench.core.domains.instances import instances as instance_commands
from claudebench.core.domains.instances.model import ListInstances
from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.model import TaskGetRequest, TaskListRequest
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.telemetry.timestamps import unix_ms
from claudebench.errors import NotFound
from claudebench.server.dashboard.agent_rows import AgentRow, read_agents_and_questions
from claudebench.server.dashboard.formats import describe_input
from claudebench.server.dashboard.page import PageContent, read_saved_calls

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.agents.domains.halts.halts import HaltInfo
    from claudebench.agents.domains.leases.model import PathLease
    from claudebench.agents.domains.sessions.model import SessionDetails
    from claudebench.core.domains.instances.model import Instance
    from claudebench.core.domains.tasks.model import Task
    from claudebench.core.log.event import Event
    from claudebench.server.dashboard.page import PageRequest

WORKERS_MAX = 100  # of a workspace
FILES_MAX = 50
DENIED_MAX = 8

NOTES_MAX = 10
NOTE_ICONS = {"task": "completed", "written": "ok", "received": "right"}
"""Kinds of memory entries: results of tasks, own texts, and others' texts."""
CALLS_MAX = 12
INPUT_CHARACTERS = 200
DECISIONS = {"allow": ("ok", "quiet"), "deny": ("failed", "is-danger"), "ask": ("ask", "is-accent")}
"""The icon of a decision and its CSS class. A rewritten call looks like an allowed one."""
STOPPED = {"deny": "Denied", "ask": "Asked"}
"""What is shown instead of the verb of a call that did not run at once."""


class AgentGroup(NamedTuple):
    """The agents of a workspace, and the halt that applies to them."""

    workspace: str
    rows: list[AgentRow]
    halt: HaltInfo | None

    @property
    def sessions(self) -> int:
        """The number of running agents without subagents."""
        return sum(1 for row in self.rows if not row.session.parent and row.session.state != "ended")


async def read_agents(page: PageRequest) -> PageContent:
    """Return the page `/agents`, or one agent's page: `/agents/WORKSPACE/INSTANCE`."""
    workspace, _, instance = page.path.removeprefix("/agents").strip("/").partition("/")
    workspace = page.app.resolve_workspace(workspace, page.identity) if workspace else ""
    text = page.query.get("q", "").strip()
    (rows, _), workers, halts, leases = await asyncio.gather(
        read_agents_and_questions(page),
        read_workers(page),
        page.read(halt_commands.list_halts, EmptyRequest()),
        page.read(lease_commands.list_, ListLeases(all_workspaces=page.covers_all)),
    )
    usage = await page.read(
        usage_commands.list_usage, ListUsage(all_workspaces=page.covers_all, by=["workspace", "session"])
    )
    shown = [row for row in [*rows, *workers] if _matches(row, text, leases.leases)]
    # The halts that apply to all members or to the viewer.
    user_halts = [halt for halt in halts.halts if not halt.member or halt.member == page.identity.member]
    values = {
        "awaited": _find_waiting(rows),
        "groups": _group(shown, user_halts),
        "total": len(rows) + len(workers),
        "halt": _find_halt(user_halts, workspace=""),
        "other_halts": [halt for halt in halts.halts if halt not in user_halts],
        "usage": {(row.group["workspace"], row.group["session"]): row for row in usage.rows},
        "text": text,
        "selected": (workspace, instance),
    }
    if instance:
        values["leases"] = [
            lease for lease in leases.leases if (lease.workspace, lease.instance_id) == values["selected"]
        ]
        return PageContent("agent.html", instance, values | await read_agent(page, workspace, instance))
    denied = await page.read(session_commands.list_denied, ListDenied(limit=DENIED_MAX))
    files = sorted(leases.leases, key=lambda lease: (lease.workspace, lease.path))
    others = {"leases": files[:FILES_MAX], "leases_total": len(leases.leases), "denied": denied.calls}
    return PageContent("agents.html", "Agents", values | others)


def _find_waiting(rows: Iterable[AgentRow]) -> dict[tuple[str, str], list[str]]:
    """Return the agents that wait for a file, by its workspace and path."""
    waiting: dict[tuple[str, str], list[str]] = {}
    for session in (row.session for row in rows):
        if session.waits_for:
            waiting.setdefault((session.workspace, session.waits_for), []).append(session.instance_id)
    return waiting


async def read_workers(page: PageRequest) -> list[AgentRow]:
    """Return the programs that registered themselves and are no sessions. Those that went offline are left out."""
    replies = await page.read_each(instance_commands.list_, ListInstances(limit=WORKERS_MAX))
    return await asyncio.gather(
        *(
            _read_worker(page, workspace, instance)
            for workspace, reply in replies.items()
            for instance in reply.instances
            if instance.state != "OFFLINE" and "sessionId" not in _metadata(instance)
        )
    )


def _metadata(instance: Instance) -> dict[str, Any]:
    metadata: dict[str, Any] = msgspec.json.decode(instance.registration).get("metadata", {})
    return metadata


async def _read_worker(page: PageRequest, workspace: str, instance: Instance) -> AgentRow:
    """Return a worker's row, which shows it like an agent session with its current task."""
    task: Task | None = None
    if instance.held:
        reply = await page.read(
            task_commands.list_,
            TaskListRequest(assigned_to=instance.instance_id, status="in_progress", limit=1),
            workspace,
        )
        task = reply.tasks[0] if reply.tasks else None
    activity = "working"
    if task and task.progress and task.progress.message:
        activity = task.progress.message
    session = SessionInfo(
        workspace=workspace,
        instance_id=instance.instance_id,
        agent="",
        state="working" if instance.held else "idle",
        guarded=True,
        activity=activity,
        active_ms=0,
        directory="",
        silent=instance.state == "SUSPECT",
        task=SessionTask(task.id, task.text) if task else UNSET,
        person=instance.person,
        machine=instance.machine,
    )
    return AgentRow(session)


def _matches(row: AgentRow, text: str, leases: Iterable[PathLease]) -> bool:
    """Whether a text is a part of the name, the workspace, the task, the activity or a file of an agent."""
    session = row.session
    holder = session.workspace, session.instance_id
    files = (lease.path for lease in leases if (lease.workspace, lease.instance_id) == holder)
    task = f"{session.task.id} {session.task.text}" if session.task else ""
    texts = (session.instance_id, row.name, row.program, session.workspace, task, row.verb, row.object, *files)
    return text.lower() in "\n".join(texts).lower()


def _group(rows: Sequence[AgentRow], halts: Sequence[HaltInfo]) -> list[AgentGroup]:
    """Return the agents by workspace. Subagents stay below their session, and ended sessions are last."""
    by_workspace = sorted(rows, key=lambda row: row.session.workspace)
    return [
        AgentGroup(workspace, list(workspace_rows), _find_halt(halts, workspace))
        for workspace, workspace_rows in groupby(by_workspace, key=lambda row: row.session.workspace)
    ]


def _find_halt(halts: Sequence[HaltInfo], workspace: str) -> HaltInfo | None:
    """Return the halt of exactly this workspace, or with '' the halt of all workspaces."""
    return next((halt for halt in halts if halt.workspace == workspace), None)


class AgentText(NamedTuple):
    """A result of a task, or a comment or message from or to an agent."""

    at_ms: int
    icon: str
    text: str


class AgentCall(NamedTuple):
    """A tool call as a row. `verb` is the action, `object` its command or files; a denied call has a `reason`."""

    id: str
    at_ms: int
    decision: str
    verb: str
    object: str
    reason: str

    @property
    def icon(self) -> tuple[str, str]:
        return DECISIONS.get(self.decision, DECISIONS["allow"])


async def read_agent(page: PageRequest, workspace: str, instance: str) -> dict[str, Any]:
    """Return the template values for one agent's page.

    Raises:
        NotFound: there is no such agent.
    """
    try:
        details = await page.read(session_commands.get, GetSession(id=instance), workspace)
    except NotFound:
        raise NotFound(f"There is no agent {instance} in {workspace}. Sessions are kept for 30 days.") from None
    timeline, questions, todos, calls = await asyncio.gather(
        page.read(activity_commands.timeline, TimelineRequest(instance_id=instance), workspace),
        page.read(approval_commands.list_, ListRequest(), workspace),
        page.read(todo_commands.list_, TodoListRequest(), workspace),
        page.read(
            event_commands.search,
            EventSearchRequest(actor=instance, types=["hook.decided"], limit=CALLS_MAX),
            workspace,
        ),
    )
    task = (
        await page.read(task_commands.get, TaskGetRequest(id=details.session.task.id), workspace)
        if details.session.task
        else None
    )
    names = {session.instance_id: AgentRow(session).name for session in (details.session, *details.subagents)}
    question = next((question for question in questions.questions if question.instance_id == instance), None)
    return {
        "agent": AgentRow(details.session, question),
        "details": details,
        "holds_task": task and task.assigned_to == instance,  # if a worker runs the agent, the worker holds the task
        "progress": task.progress if task else None,
        "texts": _collect_texts(details, task, page.now_ms)[:NOTES_MAX],
        "lanes": timeline.lanes,
        "lane_names": names,
        "begin_ms": page.now_ms - TIMELINE_MS,
        "todos": next((plan.todos for plan in todos.todo_lists if plan.instance_id == instance), []),
        "calls": [_describe_call(event) for event in calls.events],
        "saved": await read_saved_calls(page, workspace, instance) if details.session.agent else None,
    }


def _collect_texts(details: SessionDetails, task: Task | None, now_ms: int) -> list[AgentText]:
    """Return the results and texts of an agent, and the comments of others on its task, newest first."""
    texts = [
        AgentText(now_ms - entry.ago_ms, NOTE_ICONS[entry.kind], entry.text + describe_delivery(entry.delivered))
        for entry in details.memory
        if entry.kind in NOTE_ICONS
    ]
    if task and task.comments:
        texts += [
            AgentText(
                unix_ms(comment.at),
                NOTE_ICONS["received"],
                f"{comment.by}{describe_delivery(comment.delivered)}: {comment.text}",
            )
            for comment in task.comments
            if comment.by != details.session.instance_id
        ]
    return sorted(texts, reverse=True)


def _describe_call(event: Event) -> AgentCall:
    """Return the row for a `hook.decided` event, which records the guard's decision on a tool call."""
    call = msgspec.json.decode(event.payload, type=HookDecided)
    paths = [path.removeprefix(f"{call.cwd}/") for path in call.paths or ()]
    verb = "Run" if call.command else call.tool
    object_ = call.command or " ".join(paths) or describe_input(call.input or "")[:INPUT_CHARACTERS]
    if stopped := STOPPED.get(call.decision):
        verb = stopped
        object_ = object_ if call.command else f"{call.tool} {object_}"
    reason = ""
    if call.decision == "deny":
        reason = call.reason or ""
    elif call.would_be:  # the call ran, but an enforcing guard would have intervened
        reason = f"the guard would {call.would_be}: {call.reason}"
    return AgentCall(event.id, unix_ms(event.time), call.decision, verb, object_, reason)
