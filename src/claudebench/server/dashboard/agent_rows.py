"""Agent sessions as the pages show them: what each does now, in a few words."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING

from msgspec import UNSET

from claudebench.domains.sessions.model import ASKS
from claudebench.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.domains.approvals.model import Question
    from claudebench.domains.sessions.model import SessionInfo
    from claudebench.server.dashboard.page import PageRequest

PROGRAMS = {name: agent.title for name, agent in KNOWN_AGENTS.items()} | {"": "Worker"}
LIMIT = 500
VERBS = (
    "running a subagent:",
    "running",
    "editing",
    "reading",
    "searching the web for",
    "searching for",
    "fetching",
    "using",
)
"""The first words of an activity that has an object, see `domains/sessions/activity.py`."""


@dataclass(frozen=True, slots=True)
class AgentRow:
    """A session, a subagent or a worker program. `question` is its question that waits for a person."""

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
        """The person and the machine on a shared server, else ''."""
        return " on ".join(each for each in (self.session.person, self.session.machine) if each)

    @property
    def program(self) -> str:
        return "Person" if self.is_person else PROGRAMS.get(self.session.agent, self.session.agent)

    @property
    def is_person(self) -> bool:
        """Whether a person at a terminal has this session: it has another name than an agent, and sends no hooks."""
        session = self.session
        return (
            bool(session.agent) and session.agent not in KNOWN_AGENTS and session.guarded and session.seen_ms is UNSET
        )

    @property
    def asks(self) -> str:
        """The question that its model has for the user, who answers in the agent itself, or ''."""
        return self.session.activity.removeprefix(ASKS) if self.session.activity.startswith(ASKS) else ""

    @property
    def is_silent(self) -> bool:
        return self.session.silent and not self.question and not self.asks

    @property
    def silence(self) -> str:
        """What is known about a silent agent, as a sentence."""
        if self.session.activity == "thinking":
            return "It runs no tool and has not ended its turn"
        return f"Its last call has not ended: {self.session.activity}"

    @property
    def idle_ms(self) -> int:
        """The time since the end of its last turn, or 0 while it works."""
        return 0 if self.session.state == "working" else self.session.active_ms

    @property
    def silent_ms(self) -> int:
        """The time since its last hook if it is silent, else 0."""
        return self.session.seen_ms or 0 if self.is_silent else 0

    @property
    def icon(self) -> str:
        return self._state[0]

    @property
    def icon_class(self) -> str:
        return self._state[1]

    @property
    def verb(self) -> str:
        """What it does, such as `Editing`. The rest is the code `object`."""
        return self._state[2]

    @property
    def object(self) -> str:
        return self._state[3]

    @property
    def _state(self) -> tuple[str, str, str, str]:
        session = self.session
        verb = next((each for each in VERBS if session.activity.startswith(f"{each} ")), "")
        if session.state == "ended":
            state = "pending", "quiet", "Ended", ""
        elif self.question:
            state = "ask", "is-accent", "Asks to run", self.question.call
        elif self.asks:
            state = "ask", "is-accent", "Asks you", self.asks
        elif not session.guarded:
            state = "warn", "is-unsure", "Not guarded", ""
        elif self.is_person:
            state = "in_progress", "", "Has a task", ""
        elif session.silent:
            state = "silent", "is-unsure", "Silent", ""
        elif session.waits_for and not verb:
            state = "lock", "", "Waits for", session.waits_for
        elif session.state == "idle":
            state = "pending", "quiet", "Idle", ""
        else:
            thing = session.activity.removeprefix(f"{verb} ") if verb else ""
            state = "in_progress", "", (verb or session.activity).capitalize(), thing
        return state


async def read_agents_and_questions(page: PageRequest) -> tuple[list[AgentRow], list[Question]]:
    """Return the sessions of the page's workspaces, and all open questions, the oldest first.

    Each subagent is below its session, and ended sessions are last. People in a terminal without a task are left out.
    """
    listed, asked = await asyncio.gather(page.read_all("session.list", limit=LIMIT), page.read_all("approval.list"))
    questions = {(each.workspace, each.instance_id): each for each in reversed(asked.questions)}
    rows = [AgentRow(each, questions.get((each.workspace, each.instance_id))) for each in listed.sessions]
    return [each for each in rows if each.session.task or not each.is_person], asked.questions


def running_agents(rows: Iterable[AgentRow]) -> list[AgentRow]:
    """Return the agents that have not ended, without subagents, the working ones first.

    A worker is left out while an agent that it runs shows its task.
    """
    running = [each for each in rows if each.session.state != "ended" and not each.session.parent]
    tasks = {each.task_key for each in running if each.session.agent and each.session.task}
    running = [each for each in running if each.session.agent or each.task_key not in tasks]
    return sorted(running, key=lambda each: each.session.state != "working")
