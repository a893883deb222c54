"""What needs the user: questions, deadlocks, failed tasks, silent agents, halts, open circuits and dead letters."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal
from urllib.parse import quote

import msgspec

from claudebench.agents.domains.halts import halts as halt_commands
from claudebench.agents.domains.usage import budgets as budget_commands
from claudebench.base.identity import member_of
from claudebench.base.machine.workspace import without_hash
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.errors import join_names
from claudebench.server.dashboard.agent_rows import read_agents_and_questions
from claudebench.work.domains.backlog import problems as problem_commands
from claudebench.work.domains.backlog.problems import ListProblems
from claudebench.work.review.status import ChangeStatus
from claudebench.work.review.waiting import ChangeGroup, count_waiting, describe_waiting, waiting_by_workspace

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.domains.approvals.model import Question
    from claudebench.agents.domains.halts.halts import HaltInfo
    from claudebench.agents.domains.sessions.model import SessionInfo, SessionTask
    from claudebench.agents.domains.usage.model import BudgetUse
    from claudebench.core.protection import ProtectionGap
    from claudebench.server.dashboard.agent_rows import AgentRow
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.work.domains.backlog.problems import Problems


FAILED_MAX = 100  # tasks of a workspace


class AttentionItem(msgspec.Struct, frozen=True, omit_defaults=True):
    """An item that needs the user. `id` is the id of its element on the page `/`, and unique in all workspaces.

    The browser counts an `alert`, and notifies the user of it. It only counts a `quiet` item, and only notifies of a
    `notice`, which has no element.
    """

    workspace: str
    id: str
    text: str
    kind: Literal["alert", "quiet", "notice"] = "alert"


@dataclass(frozen=True, slots=True)
class Attention:
    """Everything that needs the user's attention in a page's workspaces, and the agents of these workspaces.

    `member` is the user's name ('' for the owner). `other_questions` wait for somebody else.
    """

    halts: list[HaltInfo]
    questions: list[Question]
    problems: Problems
    agents: list[AgentRow]
    member: str = ""
    other_questions: list[Question] = field(default_factory=list)
    budgets: list[BudgetUse] = field(default_factory=list)

    @property
    def count(self) -> int:
        return len(self.items)

    @property
    def count_text(self) -> str:
        """The count as the navigation and the title show it. It is exact up to 99."""
        return str(self.count) if self.count < FAILED_MAX else f"{FAILED_MAX - 1}+"

    @property
    def review_count(self) -> int:
        """The number of waiting changes on the review page, which also lists other members' changes."""
        return count_waiting(self.problems.change_groups)

    @property
    def reviews(self) -> dict[str, list[ChangeGroup]]:
        """The user's own waiting changes, by workspace."""
        return waiting_by_workspace(self.problems.change_groups, self.member)

    @property
    def run_notices(self) -> list[AttentionItem]:
        """The notices about the user's runs that have just ended."""
        return [
            AttentionItem(notice.workspace, f"run-{notice.workspace}-{notice.at_ms}", notice.text, "notice")
            for notice in self.problems.run_notices
            if notice.member == self.member
        ]

    @property
    def unprotected(self) -> dict[str, ProtectionGap]:
        """The gaps in undo and budgets that need action, by the id of their element."""
        gaps = (gap for gap in self.problems.unprotected if not gap.is_expected)
        return {f"gap-{gap.feature}-{gap.workspace}-{quote(gap.subject)}": gap for gap in gaps}

    @property
    def own_agents(self) -> list[AgentRow]:
        return [agent for agent in self.agents if member_of(agent.session.instance_id) == self.member]

    @property
    def silent_agents(self) -> list[AgentRow]:
        """The user's silent sessions. Subagents are left out: they hold no task, and their session may continue."""
        return [agent for agent in self.own_agents if agent.is_silent and not agent.session.parent]

    @property
    def asking_agents(self) -> list[AgentRow]:
        return [agent for agent in self.own_agents if agent.asks]

    @property
    def deadlocked(self) -> list[tuple[SessionInfo, str]]:
        """One entry for each cycle of agents that wait for each other's files.

        An entry has the session that must release its files, and the names of all agents in the cycle. Only that
        session has `deadlock` set, so no cycle appears twice.
        """
        sessions = (agent.session for agent in self.own_agents if agent.session.deadlock)
        return [(session, join_names(sorted(file.holder for file in session.deadlock or ()))) for session in sessions]

    def task_of(self, question: Question) -> SessionTask | None:
        """Return the task of the agent that asks."""
        for agent in self.agents:
            if (agent.session.workspace, agent.session.instance_id) == (question.workspace, question.instance_id):
                return agent.session.task or None
        return None

    @property
    def items(self) -> list[AttentionItem]:
        """All that needs the user, in the order of the page `/`."""
        return [*self._describe_waiting(), *self._describe_failures()]

    def _describe_waiting(self) -> Iterator[AttentionItem]:
        """Yield the items that wait for the user's decision, such as lost data, halts, questions and deadlocks."""
        if self.problems.loss:
            yield AttentionItem(workspace="", id="loss", text=self.problems.loss)
        for work in self.problems.destroyed:
            remedy = "" if work.restorable == "nothing" else f". To undo it: claudebench undo {work.call}"
            text = f"{work.instance_id} {work.verb} {work.what}{remedy}"
            yield AttentionItem(work.workspace, f"destroyed-{work.workspace}-{work.call}", text)
        for halt in self.halts:
            id_ = f"halt-{halt.workspace}{halt.member or ''}"
            yield AttentionItem(halt.workspace, id_, f"{halted_agents(halt)} are halted")
        for used in self.budgets:
            yield AttentionItem(used.workspace, f"budget-{used.workspace}-{used.id}-{used.member}", used.notice)
        for question in self.questions:
            text = f"{question.instance_id or 'A program'} asks to run {question.call}"
            yield AttentionItem(question.workspace, f"question-{question.workspace}-{question.id}", text)
        for task in self.problems.asking:
            id_ = f"asking-{task.workspace}-{task.id}-{task.epoch}"
            state = f"is unfinished ({task.status.words})" if task.status.is_unfinished else "waits for your answer"
            text = f"{task.id} {state}: {task.text}"
            is_taken_over = task.status is ChangeStatus.TAKEN_OVER
            yield AttentionItem(task.workspace, id_, text, "quiet" if is_taken_over else "alert")
        for workspace, groups in self.reviews.items():  # quiet, because the end of the run brings the one notice
            yield AttentionItem(workspace, f"review-{workspace}", describe_waiting(count_waiting(groups)), "quiet")
        for agent in self.asking_agents:
            workspace = agent.session.workspace
            name = agent.session.instance_id
            yield AttentionItem(workspace, f"asks-{workspace}-{name}", f"{name} asks: {agent.asks}")
        for session, names in self.deadlocked:  # one entry for each cycle
            id_ = f"deadlock-{session.workspace}-{session.instance_id}"
            yield AttentionItem(session.workspace, id_, f"{names} wait for each other's files")

    def _describe_failures(self) -> Iterator[AttentionItem]:
        """Yield the items about things that do not work, such as gaps in protection, open circuits and failed tasks."""
        for id_, gap in self.unprotected.items():
            yield AttentionItem(gap.workspace, id_, gap.describe())
        for circuit in self.problems.circuits:
            id_ = f"circuit-{circuit.workspace}-{circuit.circuit}"
            yield AttentionItem(circuit.workspace, id_, f"Calls of {circuit.circuit} are refused")
        for pause in self.problems.pauses:
            yield AttentionItem(pause.workspace, f"pause-{pause.workspace}-{pause.instance_id}", pause.reason)
        for tasks in self.problems.unserved:  # quiet, because the user may be about to start that worker
            yield AttentionItem(tasks.workspace, f"unserved-{tasks.workspace}-{tasks.id}", tasks.describe(), "quiet")
        for task in self.problems.tasks:
            yield AttentionItem(task.workspace, f"task-{task.workspace}-{task.id}", f"{task.id} failed: {task.text}")
        for session in (agent.session for agent in self.silent_agents):
            id_ = f"silent-{session.workspace}-{session.instance_id}"
            yield AttentionItem(session.workspace, id_, f"{session.instance_id} is silent")
        for group in self.problems.deliveries:
            id_ = f"delivery-{group.workspace}-{group.group}"
            yield AttentionItem(group.workspace, id_, f"{group.group} could not handle events")


async def read_attention(page: PageRequest) -> Attention:
    """Return what needs the user in the workspaces of the page.

    On a shared server, other members' tasks, pauses and halts are left out.
    """
    halted, budgets, problems, (agents, questions) = await asyncio.gather(
        page.read(halt_commands.list_halts, EmptyRequest()),
        page.read(budget_commands.get_budgets, EmptyRequest()),
        page.read(problem_commands.list_, ListProblems(all_workspaces=page.covers_all, limit=FAILED_MAX)),
        read_agents_and_questions(page),
    )
    member = page.identity.member

    def is_on_page(workspace: str) -> bool:
        return not workspace or page.workspace in {"", workspace}  # '' stands for all workspaces

    problems.pauses = [pause for pause in problems.pauses if member_of(pause.instance_id) == member]
    problems.tasks = [task for task in problems.tasks if task.member == member]
    problems.asking = [task for task in problems.asking if task.member == member]
    problems.unserved = [tasks for tasks in problems.unserved if tasks.member == member]
    problems.unprotected = [gap for gap in problems.unprotected if gap.concerns(page.identity)]
    if not page.identity.may_change(member=""):  # only the owner and operators can act on these
        problems.circuits = []
        problems.deliveries = []
        problems.destroyed = []
        problems.loss = ""
    halts = [halt for halt in halted.halts if is_on_page(halt.workspace)]
    return Attention(
        halts=[halt for halt in halts if not halt.member or halt.member == member],
        questions=[question for question in questions if (question.member or "") == member],
        problems=problems,
        agents=agents,
        member=member,
        other_questions=[question for question in questions if (question.member or "") != member],
        budgets=[use for use in budgets.uses if is_on_page(use.workspace) and use.used >= use.limit],
    )


def halted_agents(halt: HaltInfo) -> str:
    """Return whose agents a halt stops, as the subject of a sentence."""
    if halt.member:
        return f"The agents of {halt.member}" + (f" in {without_hash(halt.workspace)}" if halt.workspace else "")
    return f"The agents of {without_hash(halt.workspace)}" if halt.workspace else "All agents"
