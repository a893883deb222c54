"""The pages of agents: all of them as a tree, and one session."""

from __future__ import annotations

import asyncio
from itertools import groupby
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET

from claudebench.domains.sessions.model import SessionInfo, SessionTask
from claudebench.server.dashboard.agent_rows import AgentRow, read_agents_and_questions
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.agent_detail import read_agent

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.domains.halts.halts import HaltInfo
    from claudebench.domains.instances.model import Instance
    from claudebench.domains.leases.model import PathLease
    from claudebench.domains.tasks.model import Task
    from claudebench.server.dashboard.page import PageRequest

WORKERS_MAX = 100  # of a workspace
FILES_MAX = 50
DENIED_MAX = 8


class AgentGroup(NamedTuple):
    """The agents of a workspace, and the halt that applies to them."""

    workspace: str
    rows: list[AgentRow]
    halt: HaltInfo | None

    @property
    def sessions(self) -> int:
        """The number of running agents without subagents."""
        return sum(1 for each in self.rows if not each.session.parent and each.session.state != "ended")


async def read_agents(page: PageRequest) -> PageContent:
    """Return the page `/agents`, or that of one agent: `/agents/WORKSPACE/INSTANCE`."""
    _, _, workspace, instance = f"{page.path}//".split("/")[:4]
    text = page.query.get("q", "").strip()
    (rows, _), workers, halts, leases = await asyncio.gather(
        read_agents_and_questions(page), read_workers(page), page.read("agent.list_halts"), page.read_all("lease.list")
    )
    shown = [each for each in [*rows, *workers] if _matches(each, text, leases.leases)]
    values = {
        "awaited": _find_waiting(rows),
        "groups": _group(shown, halts.halts),
        "total": len(rows) + len(workers),
        "halt": _find_halt(halts.halts, ""),
        "text": text,
        "selected": (workspace, instance),
    }
    if instance:
        values["leases"] = [each for each in leases.leases if (each.workspace, each.instance_id) == values["selected"]]
        return PageContent("agent.html", instance, values | await read_agent(page, workspace, instance))
    denied = await page.read("session.list_denied", limit=DENIED_MAX)
    files = sorted(leases.leases, key=lambda each: (each.workspace, each.path))
    others = {"leases": files[:FILES_MAX], "leases_total": len(leases.leases), "denied": denied.calls}
    return PageContent("agents.html", "Agents", values | others)


def _find_waiting(rows: Iterable[AgentRow]) -> dict[tuple[str, str], list[str]]:
    """Return the agents that wait for a file, by its workspace and path."""
    waiting: dict[tuple[str, str], list[str]] = {}
    for session in (each.session for each in rows):
        if session.waits_for:
            waiting.setdefault((session.workspace, session.waits_for), []).append(session.instance_id)
    return waiting


async def read_workers(page: PageRequest) -> list[AgentRow]:
    """Return the programs that registered themselves and are no sessions. Those that went offline are left out."""
    found = await page.read_each("instance.list", limit=WORKERS_MAX)
    return await asyncio.gather(
        *(
            _read_worker(page, workspace, each)
            for workspace, reply in found.items()
            for each in reply.instances
            if each.state != "OFFLINE" and "sessionId" not in _metadata(each)
        )
    )


def _metadata(instance: Instance) -> dict[str, Any]:
    found: dict[str, Any] = msgspec.json.decode(instance.registration).get("metadata", {})
    return found


async def _read_worker(page: PageRequest, workspace: str, instance: Instance) -> AgentRow:
    task: Task | None = None
    if instance.held:
        filters = {"assignedTo": instance.instance_id, "status": "in_progress"}
        task = next(iter((await page.read("task.list", workspace, **filters, limit=1)).tasks), None)
    activity = (task and task.progress and task.progress.message) or "working"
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
    )
    return AgentRow(session)


def _matches(row: AgentRow, text: str, leases: Iterable[PathLease]) -> bool:
    """Whether a text is a part of the name, the workspace, the task, the activity or a file of an agent."""
    session = row.session
    holder = session.workspace, session.instance_id
    files = (each.path for each in leases if (each.workspace, each.instance_id) == holder)
    task = f"{session.task.id} {session.task.text}" if session.task else ""
    texts = (session.instance_id, row.name, row.program, session.workspace, task, row.verb, row.object, *files)
    return text.lower() in "\n".join(texts).lower()


def _group(rows: Sequence[AgentRow], halts: Sequence[HaltInfo]) -> list[AgentGroup]:
    """Return the agents by workspace. Subagents stay below their session, and ended sessions are last."""
    by_workspace = sorted(rows, key=lambda each: each.session.workspace)
    return [
        AgentGroup(workspace, list(found), _find_halt(halts, workspace))
        for workspace, found in groupby(by_workspace, key=lambda each: each.session.workspace)
    ]


def _find_halt(halts: Sequence[HaltInfo], workspace: str) -> HaltInfo | None:
    """Return the halt of exactly this workspace, or with '' that of all."""
    return next((each for each in halts if each.workspace == workspace), None)
