"""The page of one agent: what it did in the last half hour, its files, calls, plan and notes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.core.telemetry.timestamps import unix_ms
from claudebench.domains.activity.model import TIMELINE_MS
from claudebench.domains.hooks.hooks import HookDecided
from claudebench.errors import NotFound
from claudebench.server.dashboard.agent_rows import AgentRow

if TYPE_CHECKING:
    from claudebench.core.log.event import Event
    from claudebench.domains.sessions.model import SessionDetails
    from claudebench.domains.tasks.model import Task
    from claudebench.server.dashboard.page import PageRequest

NOTES_MAX = 10
NOTE_ICONS = {"task": "completed", "note": "ok", "received": "right"}
"""Kinds of memory entries: results of tasks, own notes, and those of others."""
CALLS_MAX = 12
INPUT_CHARACTERS = 200
DECISIONS = {"allow": ("ok", "quiet"), "deny": ("failed", "is-danger"), "ask": ("ask", "is-accent")}
"""The icon of a decision and its CSS class. A rewritten call looks like an allowed one."""
STOPPED = {"deny": "Denied", "ask": "Asked"}
"""What is shown instead of the verb of a call that did not run at once."""


class AgentNote(NamedTuple):
    """A result of a task, or a note from or to an agent."""

    at_ms: int
    icon: str
    text: str


class AgentCall(NamedTuple):
    """A tool call. `verb` is what the agent did with the code `object`; a denied call has a `reason`."""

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
    """Return the values of the page.

    Raises:
        NotFound: there is no such agent.
    """
    try:
        found = await page.read("session.get", workspace, id=instance)
    except NotFound:
        raise NotFound(f"There is no agent {instance} in {workspace}. Sessions are kept for 30 days.") from None
    timeline, questions, todos, calls = await asyncio.gather(
        page.read("session.timeline", workspace, instanceId=instance),
        page.read("approval.list", workspace),
        page.read("todo.list", workspace),
        page.read("event.search", workspace, actor=instance, types=["hook.decided"], limit=CALLS_MAX),
    )
    task = found.session.task and await page.read("task.get", workspace, id=found.session.task.id)
    names = {each.instance_id: AgentRow(each).name for each in (found.session, *found.subagents)}
    return {
        "agent": AgentRow(found.session, next((q for q in questions.questions if q.instance_id == instance), None)),
        "details": found,
        "progress": task and task.progress,
        "notes": _collect_notes(found, task, page.now_ms)[:NOTES_MAX],
        "lanes": timeline.lanes,
        "lane_names": names,
        "begin_ms": page.now_ms - TIMELINE_MS,
        "todos": next((each.todos for each in todos.todo_lists if each.instance_id == instance), []),
        "calls": [_describe(each) for each in calls.events],
    }


def _collect_notes(found: SessionDetails, task: Task | None, now_ms: int) -> list[AgentNote]:
    """Return the results and notes of an agent, and the comments of others on its task, newest first."""
    notes = [
        AgentNote(now_ms - each.ago_ms, NOTE_ICONS[each.kind], each.text)
        for each in found.memory
        if each.kind in NOTE_ICONS
    ]
    comments = [
        AgentNote(unix_ms(each.at), NOTE_ICONS["received"], f"{each.by}: {each.text}")
        for each in (task and task.comments) or ()
        if each.by != found.session.instance_id
    ]
    return sorted([*notes, *comments], reverse=True)


def _describe(event: Event) -> AgentCall:
    call = msgspec.json.decode(event.payload, type=HookDecided)
    paths = [path.removeprefix(f"{call.cwd}/") for path in call.paths or ()]
    verb = "Run" if call.command else call.tool
    object_ = call.command or " ".join(paths) or (call.input or "")[:INPUT_CHARACTERS]
    if stopped := STOPPED.get(call.decision):
        verb, object_ = stopped, object_ if call.command else f"{call.tool} {object_}"
    reason = call.reason if call.decision == "deny" else ""
    return AgentCall(event.id, unix_ms(event.time), call.decision, verb, object_, reason or "")
