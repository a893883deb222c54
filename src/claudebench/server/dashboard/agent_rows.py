"""Agent sessions as the pages show them: what each does now, in a few words."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from msgspec import UNSET

from claudebench.agents.domains.approvals import approvals as approval_commands
from claudebench.agents.domains.approvals.model import ListRequest
from claudebench.agents.domains.sessions import sessions as session_commands
from claudebench.agents.domains.sessions.model import ACTIVITY_VERBS, ListSessions
from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.domains.approvals.model import Question
    from claudebench.agents.domains.sessions.model import SessionInfo
    from claudebench.server.dashboard.page import PageRequest

PROGRAMS = {name: agent.title for name, agent in KNOWN_AGENTS.items()} | {"": "Worker"}
LIMIT = 500


class AgentStatus(NamedTuple):
    """How a row shows an agent's state: an icon with its CSS class, and words such as `Editing` and `app.py`."""

    icon: str
    icon_class: str
    verb: str
    object: str = ""


@dataclass(frozen=True, slots=True)
class AgentRow:
    """A session, a subagent or a worker program. `question` is its tool call that waits for approval."""

    session: SessionInfo
    question: Question | None = None

    @property
    def path(self) -> str:
        """The path of its page, below the root of the page."""
        return f"/agents/{self.session.workspace}/{self.session.instance_id}"

    @property
    def name(self) -> str:
        """The kind of a subagent, such as `Explore`, else the instance."""
        return self.session.kind or self.session.instance_id

    @property
    def task_key(self) -> tuple[str, str]:
        return self.session.workspace, self.session.task.id if self.session.task else ""

    @property
    def whose(self) -> str:
        """The user and the machine on a shared server, else ''."""
        return " on ".join(name for name in (self.session.person, self.session.machine) if name)

    @property
    def program(self) -> str:
        return "Person" if self.is_person else PROGRAMS.get(self.session.agent, self.session.agent)

    @property
    def is_person(self) -> bool:
        """Whether this is a human at a terminal: the session's program is no known agent, and it sends no hooks."""
        session = self.session
        return (
            bool(session.agent) and session.agent not in KNOWN_AGENTS and session.guarded and session.seen_ms is UNSET
        )

    @property
    def asks(self) -> str:
        """The question that its model has for the user, who answers in the agent itself, or ''."""
        return (self.session.activity_subject or "") if self.session.activity_kind == "asking" else ""

    @property
    def is_silent(self) -> bool:
        """Whether it should be working but has sent no hook for minutes, and is not waiting for the user."""
        return self.session.silent and not self.question and not self.asks

    @property
    def silence(self) -> str:
        """What is known about a silent agent, as a sentence."""
        if self.session.activity_kind == "thinking":
            return "It runs no tool and has not ended its turn"
        return f"Its last call has not ended: {self.session.activity}"

    @property
    def idle_ms(self) -> int:
        """The time since the end of its last turn, or 0 while it works."""
        return 0 if self.session.state == "working" else self.session.active_ms

    @property
    def silent_ms(self) -> int:
        """The time since its last hook if it is silent, else 0."""
        if not self.is_silent:
            return 0
        return self.session.seen_ms or 0

    @property
    def icon(self) -> str:
        return self._status.icon

    @property
    def icon_class(self) -> str:
        return self._status.icon_class

    @property
    def verb(self) -> str:
        """What the agent does, such as `Editing`. `object` is the file or command that follows this word."""
        return self._status.verb

    @property
    def object(self) -> str:
        return self._status.object

    @property
    def _status(self) -> AgentStatus:
        """The icon and the words for the agent's state. If several states apply, the first one below is shown."""
        session = self.session
        if session.state == "ended":
            status = AgentStatus("pending", "quiet", "Ended")
        elif self.question:
            status = AgentStatus("ask", "is-accent", "Asks to run", self.question.call)
        elif self.asks:
            status = AgentStatus("ask", "is-accent", "Asks you", self.asks)
        elif not session.guarded:
            status = AgentStatus("warn", "is-unsure", "Not guarded")
        elif self.is_person:
            status = AgentStatus(icon="in_progress", icon_class="", verb="Has a task")
        elif session.silent:
            status = AgentStatus("silent", "is-unsure", "Silent")
        elif session.waits_for and not session.activity_subject:
            status = AgentStatus(icon="lock", icon_class="", verb="Waits for", object=session.waits_for)
        elif session.state == "idle":
            status = AgentStatus("pending", "quiet", "Idle")
        else:
            verb = ACTIVITY_VERBS[session.activity_kind] if session.activity_kind else session.activity
            subject = session.activity_subject or ""
            status = AgentStatus("in_progress", icon_class="", verb=verb.capitalize(), object=subject)
        return status


async def read_agents_and_questions(page: PageRequest) -> tuple[list[AgentRow], list[Question]]:
    """Return the sessions of the page's workspaces, and all open questions, the oldest first.

    Each subagent is below its session, and ended sessions are last. People in a terminal without a task are left out.
    """
    listed, asked = await asyncio.gather(
        page.read(session_commands.list_, ListSessions(all_workspaces=page.covers_all, limit=LIMIT)),
        page.read(approval_commands.list_, ListRequest(all_workspaces=page.covers_all)),
    )
    questions = {(question.workspace, question.instance_id): question for question in reversed(asked.questions)}
    rows = [AgentRow(session, questions.get((session.workspace, session.instance_id))) for session in listed.sessions]
    return [row for row in rows if row.session.task or not row.is_person], asked.questions


def running_agents(rows: Iterable[AgentRow]) -> list[AgentRow]:
    """Return the agents that have not ended, without subagents, the working ones first.

    A worker is left out while an agent that it runs shows its task.
    """
    running = [row for row in rows if row.session.state != "ended" and not row.session.parent]
    tasks = {row.task_key for row in running if row.session.agent and row.session.task}
    running = [row for row in running if row.session.agent or row.task_key not in tasks]
    return sorted(running, key=lambda row: row.session.state != "working")
