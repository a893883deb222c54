"""`task.why`: one sentence why a task does not run, or who has it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.base.agent_choice import split_agent
from claudebench.base.identity import CHECKOUT_ROLE_PREFIX, OWNER, SANDBOX_ROLE
from claudebench.client.records.change import ChangeRecord
from claudebench.client.records.issue import IssueRecord
from claudebench.client.records.pull_request import PullRequestRecord, read_stored_pull_request
from claudebench.core.cluster.halts import Halts
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.domains.tasks.examples import CREATE
from claudebench.core.domains.tasks.model import Status, TaskIdRequest, task_number
from claudebench.core.domains.tasks.stored_task import read_question
from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import NotFound, join_names
from claudebench.work.model import WORK_COMMAND
from claudebench.work.review.status import (
    ChangeStatus,
    TaskFacts,
    choose_taking_command,
    derive_status,
    describe_obstacle,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.core.cluster.halts import Halt
    from claudebench.core.domains.tasks.model import TaskQuestion
    from claudebench.core.store.connection import Connection

EXPLAIN = LuaScript(__package__, "explain")
SCRIPTS = (EXPLAIN,)
NAMED_MAX = 3  # names that a sentence lists before "N others"
# For each unit: the shortest duration that uses it (ms), its length (ms), and its name.
UNITS = ((172_800_000, 86_400_000, "days"), (7_200_000, 3_600_000, "h"), (120_000, 60_000, "min"))
ASK_AGENT = 'an agent session takes a task when you write to it: "take the next task"'
Reason = Literal[
    "completed",
    "failed",
    "dead_letter",
    "cancelled",
    "in_progress",
    "reserved",
    "dependencies",
    "merge",
    "blocked",
    "delayed",
    "asking",
    "no_worker",
    "member",
    "type",
    "roles",
    "agent",
    "agent_paused",
    "denied",
    "capacity",
    "worker_paused",
    "session",
    "queue",
    "next",
    "leader",
    "paused",
    "halted",
]
CLAIMABLE: frozenset[Reason] = frozenset(
    {"no_worker", "member", "denied", "capacity", "worker_paused", "session", "queue", "next", "leader"}
)
"""The reasons that mean a task is ready. While agents are halted, the halt is reported instead."""
NO_TAKER: frozenset[Reason] = frozenset({"no_worker", "member", "type", "roles"})
"""The reasons that mean no live instance can take a ready task."""


class TaskExplanation(msgspec.Struct, rename="camel"):
    """Why a task does not run, or who has it. `reason` is stable; `explanation` is for people."""

    id: str
    status: Status
    reason: Reason
    explanation: str
    next_step: Annotated[str, Meta(description="A command that helps")] | UnsetType = UNSET
    issue: IssueRecord | UnsetType = UNSET
    pull_request: PullRequestRecord | UnsetType = UNSET


class OpenDependency(NamedTuple):
    """A task that another task waits for. Its status can also be `deleted` or `not_merged`."""

    number: str
    status: str


class AwaitedMerge(NamedTuple):
    """A pull request that a task waits for. It has no URL until it is opened."""

    task_id: str
    url: str


class TaskReason(msgspec.Struct, kw_only=True):
    """The facts from which an explanation is written, as explain.lua returns them."""

    status: Status
    reason: Reason
    now_ms: int
    instances: list[str] = []  # the holder, or the instances to which the reason applies
    since_ms: int = 0  # when the attempt began, or when the task finished
    seen_ms: int = 0  # the time of the holder's last request, 0 if it is not alive
    until_ms: int = 0  # when the reason ends, such as the end of a lease or delay
    ending: Literal["", "lease", "time limit"] = ""  # which limit of the attempt expires at `until_ms`
    attempts: int = 0
    dependencies: list[OpenDependency] = []
    awaited: list[AwaitedMerge] = []
    required: str = ""  # the task's type and roles, such as "@resize,gpu"
    roles: list[str] = []  # the roles that the best-matching instance lacks
    before: int = 0  # the number of more urgent tasks
    is_placed: bool = False  # the scheduler reserved the task
    question: str = ""
    has_work: bool = False  # an asking task has work that has not landed
    pause: str = ""  # why the first of `instances` is paused
    member: str = ""
    agent: str = ""  # the agent and model that the task has chosen
    change: ChangeRecord | None = None  # the holder's change, with only the facts for its status
    issue: IssueRecord | UnsetType = UNSET


class Explanation(NamedTuple):
    """One or more sentences, and the command that helps, '' for none."""

    text: str
    next_step: str = ""


_decode_reason = msgspec.msgpack.Decoder(TaskReason).decode


@dataclass(frozen=True, slots=True)
class ExplanationStore:
    """Reads from the store why a task does not run, and puts that into words."""

    connection: Connection

    async def explain(self, workspace: str, n: int, given_ms: str, halt: Halt | None = None) -> TaskExplanation:
        """Explain the state of task `n`. If it is ready but the user has halted the agents, report the halt instead."""
        packed_facts, packed_pull = await self.connection.run(EXPLAIN, workspace, given_ms, n)
        facts = _decode_reason(packed_facts)
        if halt and facts.reason in CLAIMABLE:
            return TaskExplanation(
                f"t-{n}", facts.status, "halted", f"Nobody can take it: {halt.notice}.", "claudebench resume"
            )
        explain_reason = EXPLAIN_REASON.get(facts.reason, _explain_workers)
        if facts.required.startswith(CHECKOUT_ROLE_PREFIX) and facts.reason in NO_TAKER:
            explain_reason = _explain_open_todo
        explanation = explain_reason(f"t-{n}", facts)
        reply = TaskExplanation(f"t-{n}", facts.status, facts.reason, explanation.text, explanation.next_step or UNSET)
        reply.issue = facts.issue
        if packed_pull:
            reply.pull_request = read_stored_pull_request(packed_pull)
        return reply


def _explain_merge(_: str, facts: TaskReason) -> Explanation:
    """Name the pull requests for which a task waits. All its dependencies are completed."""
    pulls = list(dict.fromkeys(facts.awaited))
    names = [pull.url or f"{pull.task_id}'s pull request (not opened yet)" for pull in pulls]
    return Explanation(f"It waits for the merge of {_join(names)}.", f"claudebench task why {pulls[0].task_id}")


def _explain_end(task_id: str, facts: TaskReason) -> Explanation:
    """Explain how and when a finished task ended. `facts.instances` has at most one name, its last worker."""
    ago = f"{_duration(facts.now_ms - facts.since_ms)} ago"
    by = " ".join(facts.instances)
    if facts.reason == "completed":
        return Explanation(f"{by or 'Somebody'} completed it {ago}.")
    if facts.reason == "cancelled":
        return Explanation(f"It was cancelled {ago}.", f"claudebench task retry {task_id}")
    if facts.reason == "failed":
        text = f"{by or 'Somebody'} reported {ago} that it failed."
    else:
        text = f"It failed too often and became a dead letter {ago}." + (f" Its last worker was {by}." if by else "")
    return Explanation(
        f"{text} For the error, run: claudebench task get {task_id}", f"claudebench task retry {task_id}"
    )


def _explain_holder(task_id: str, facts: TaskReason) -> Explanation:
    """Explain who holds or has reserved a task, and when it becomes free again."""
    left = _duration(facts.until_ms - facts.now_ms)
    if facts.instances == [""]:
        return Explanation(f"Its status was set without a worker. Unless it is completed, it is free again in {left}.")
    (holder,) = facts.instances
    if not facts.seen_ms:
        return Explanation(f"{holder} has it, but is silent for too long. It is free again in a moment.")
    state = f"Its last request was {_duration(facts.now_ms - facts.seen_ms)} ago"
    if facts.is_placed:
        return Explanation(
            f"The scheduler reserved it for {holder}, which has not started it. {state}. "
            "Other workers that have nothing to do can still get it."
        )
    if facts.reason == "reserved":
        return Explanation(
            f"It is reserved for {holder}, which has not started it. {state}.", f"claudebench task unassign {task_id}"
        )
    status = derive_status(TaskFacts(facts.status), facts.change)
    if facts.change and status and status not in {ChangeStatus.WORKING, ChangeStatus.SENT_BACK}:
        obstacle = describe_obstacle(facts.change)
        progress = f"{status.words}; it {obstacle}" if obstacle else status.words
        return Explanation(f"Its change: {progress}. {holder} holds the task until the change has landed.")
    # A worker's heartbeats continue while its program is stuck, so their deadline is no promise.
    end = f"Its {facts.ending} ends in {left}" if facts.ending else "It keeps the task for as long as it is alive"
    return Explanation(f"{holder} has worked on it for {_duration(facts.now_ms - facts.since_ms)}. {state}. {end}.")


def _explain_dependencies(task_id: str, facts: TaskReason) -> Explanation:
    """Name the tasks that this one waits for. There is always at least one."""
    # Name the dependencies that block the task first, because the next step is about the first one.
    order = {"deleted": 0, "failed": 1, "cancelled": 1}
    dependencies = sorted(facts.dependencies, key=lambda dependency: order.get(dependency.status, 2))
    names = [f"t-{n} ({status.replace('_', ' ')})" for n, status in dependencies]
    n, status = dependencies[0]
    if status == "deleted":
        return Explanation(
            f"It can never start, because it waits for {_join(names)}.", f"claudebench task delete {task_id}"
        )
    next_step = f"claudebench task retry t-{n}" if status in order else f"claudebench task why t-{n}"
    return Explanation(f"It waits for {_join(names)}.", next_step)


def _explain_question(task_id: str, facts: TaskReason) -> Explanation:
    """Explain what a task needs from a user: an answer, a higher budget, or a decision on a run without changes."""
    question = read_question(facts.question.encode())
    if question.kind == "question":
        return Explanation(f"{question.by} asks: {question.text}", f"claudebench task answer {task_id} TEXT")
    if question.kind == "taken over":
        return Explanation(f"It is taken over. {question.text}", f"claudebench task takeover {task_id}")
    if question.kind == "outsider":
        return Explanation(question.text, f"claudebench review allow {task_id}")
    if question.kind == "budget":
        return Explanation("It has used up its budget.", f"claudebench budget raise {task_id}")
    if question.kind in {"partial", "no report"}:
        return _explain_unfinished(task_id, question, has_work=facts.has_work)
    text = f"{question.by} has changed nothing. Accept that, or answer with a text. It wrote: {question.text}"
    return Explanation(text, f"claudebench task answer {task_id} --accept")


def _explain_unfinished(task_id: str, question: TaskQuestion, *, has_work: bool) -> Explanation:
    command = choose_taking_command(has_work=has_work).format(id=task_id)
    choice = f"Answer to let it continue, or take it as it is with `claudebench {command}`."
    if question.kind == "partial":
        text = f"Its agent has done only a part. {choice} Left to do: {question.text}"
    else:
        text = f"Its agent has ended without a report. {choice} {question.text}"
    return Explanation(text, f"claudebench task answer {task_id} TEXT")


def _explain_delay(_: str, facts: TaskReason) -> Explanation:
    cause = f"Attempt {facts.attempts} failed, and the next one" if facts.attempts else "It"
    return Explanation(
        f"{cause} is delayed for {_duration(facts.until_ms - facts.now_ms)}, until {iso(facts.until_ms)}."
    )


def _explain_type(_: str, facts: TaskReason) -> Explanation:
    """Explain that no live worker takes the task's type. `facts.required` begins with `@` if it has one."""
    if not facts.required.startswith("@"):
        return Explanation("The live workers only do tasks of their types, and it has no type.", WORK_COMMAND)
    return Explanation(f"No live worker has the function {_task_type(facts)}; start the program that has it.")


def _explain_open_todo(task_id: str, _: TaskReason) -> Explanation:
    return Explanation(
        "It is an open todo of a session that has ended. Resume that session, or open another agent in its checkout "
        f'and write: "take the next task". To give it up, run: claudebench task cancel {task_id}'
    )


def _explain_member(_: str, facts: TaskReason) -> Explanation:
    member = facts.member or OWNER
    return Explanation(f"It waits for a worker of {member}. Other users' workers take it only with --from {member}.")


def _task_type(facts: TaskReason) -> str:
    """Return the task's type, or '' if it has none."""
    first, _, _ = facts.required.partition(",")
    return first.removeprefix("@") if first.startswith("@") else ""


def _start_worker_command(facts: TaskReason) -> str:
    """Return the command that starts a worker for a task, '' for a task with a type."""
    if _task_type(facts):
        return ""
    if SANDBOX_ROLE in facts.required.split(","):
        return "claudebench work --sandbox"
    if facts.agent:
        worker = f"claudebench worker --roles {facts.required}" if facts.required else WORK_COMMAND
        return f"{worker} --agent {split_agent(facts.agent).agent}"
    return f"claudebench worker --roles {facts.required} -- claude -p {{text}}" if facts.required else WORK_COMMAND


def _explain_agent(task_id: str, facts: TaskReason) -> Explanation:
    """Explain that no live worker has the task's agent, or that it is paused."""
    clear = f"claudebench task update {task_id} --agent ''"
    if facts.reason == "agent_paused":
        pause = facts.pause.replace("\n", "; ").rstrip(".")
        return Explanation(
            f"It waits for {facts.agent}, unless you allow any agent. {facts.instances[0]}: {pause}.", clear
        )
    text = f"It needs {facts.agent}, and no live worker has that agent. To allow any agent, run: {clear}"
    return Explanation(text, _start_worker_command(facts))


def _explain_roles(_: str, facts: TaskReason) -> Explanation:
    """Explain that no live worker has all required roles. Name the closest one if it has some of them."""
    required = [role for role in facts.required.split(",") if not role.startswith("@")]
    (nearest,) = facts.instances
    missing = f"No live worker has {'the role' if len(required) == 1 else 'all of the roles'} {_join(required)}"
    hint = f": {nearest} comes nearest, but lacks {_join(facts.roles)}" if len(required) > len(facts.roles) else ""
    return Explanation(f"{missing}{hint}.", _start_worker_command(facts))


def _explain_workers(_: str, facts: TaskReason) -> Explanation:
    """Explain why the workers that can take a task have not done so."""
    if facts.reason == "no_worker":
        program = f"; start the program that has the function {_task_type(facts)}" if _task_type(facts) else ""
        return Explanation(f"No worker is alive{program}.", _start_worker_command(facts))
    names = _join(facts.instances)
    tasks = "task comes" if facts.before == 1 else "tasks come"
    before = f" {facts.before} more urgent {tasks} first." if facts.before else ""
    if facts.reason == "denied":
        left = _duration(facts.until_ms - facts.now_ms)
        return Explanation(
            f"It is kept for other workers for {left} more, because {names} failed it.{before}",
            _start_worker_command(facts),
        )
    if facts.reason == "capacity":
        return _explain_capacity(f"The workers that can take it have reached their capacity: {names}.{before}", facts)
    if facts.reason == "worker_paused":
        return Explanation(f"{facts.instances[0]} takes no tasks: {facts.pause.rstrip('.')}.", "claudebench resume")
    if facts.reason == "session":
        return Explanation(f"{names} can take it, but {ASK_AGENT}.{before}", _start_worker_command(facts))
    return Explanation(f"{names} can take it, but{before}" if before else f"{names} can take it now.")


def _explain_capacity(cause: str, facts: TaskReason) -> Explanation:
    """Explain that a task only waits for a busy worker, and how `work` runs more tasks at once."""
    command = _start_worker_command(facts)
    if command.split()[:2] != WORK_COMMAND.split():  # another kind of worker, which has other options
        return Explanation(cause, command)
    return Explanation(f"{cause} It starts when one is free, or sooner with more agents.", f"{command} --agents 2")


def _explain_leader(_: str, facts: TaskReason) -> Explanation:
    """Explain that a task waits for the leader to assign it. `facts.until_ms` is the end of the leader's lease."""
    names = _join(facts.instances)
    if facts.until_ms <= facts.now_ms:
        return Explanation(f"{names} can take it, but no server leads the workspace. That ends in seconds.")
    return Explanation(f"{names} can take it. The leader assigns it in a moment.")


def _duration(ms: int) -> str:
    """Return a duration in the largest unit of which it has at least two."""
    for least_ms, unit_ms, name in UNITS:
        if ms >= least_ms:
            return f"{ms // unit_ms} {name}"
    return f"{max(0, ms) // 1_000} s"


def _join(names: Sequence[str]) -> str:
    """Return up to NAMED_MAX names and the number of the others."""
    shown = list(names[:NAMED_MAX])
    if len(names) > NAMED_MAX:
        shown.append(f"{len(names) - NAMED_MAX} others")
    return join_names(shown)


EXPLAIN_REASON: dict[Reason, Callable[[str, TaskReason], Explanation]] = {
    "completed": _explain_end,
    "failed": _explain_end,
    "dead_letter": _explain_end,
    "cancelled": _explain_end,
    "in_progress": _explain_holder,
    "reserved": _explain_holder,
    "dependencies": _explain_dependencies,
    "merge": _explain_merge,
    "blocked": _explain_dependencies,
    "asking": _explain_question,
    "delayed": _explain_delay,
    "leader": _explain_leader,
    "type": _explain_type,
    "roles": _explain_roles,
    "agent": _explain_agent,
    "agent_paused": _explain_agent,
    "member": _explain_member,
}


@handler("task.why", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def why(
    request: TaskIdRequest, context: Context, explanations: ExplanationStore, pause: DeliveryPause, halts: Halts
) -> TaskExplanation:
    """Explain in one sentence why a task does not run, or who has it."""
    halt = halts.find(context.workspace, context.identity.member)
    reply = await explanations.explain(context.workspace, task_number(request.id), context.given_ms, halt)
    if reply.reason == "next" and await pause.is_paused():
        reply.reason = "paused"
        reply.next_step = "claudebench event delivery resume"
        reply.explanation += f" Subscribers get no events, because deliveries are paused: {pause.state.reason}."
    if reply.reason in CLAIMABLE or reply.status == "in_progress":
        budgets = await halts.check_budgets(context.commands, task_id=reply.id)
        if exhausted := budgets.reached:
            reply.next_step = exhausted.next_step
            if exhausted.next_step not in reply.explanation:  # a worker's pause may name the budget already
                reply.explanation += f" No agent works on it: {exhausted.notice}."
    return reply


COMMANDS = (why,)
EXAMPLES = {
    "task.why": CommandDocs(
        (
            Example(
                "a task without a worker",
                {"id": "t-1"},
                {
                    "id": "t-1",
                    "status": "pending",
                    "reason": "no_worker",
                    "explanation": "No worker is alive.",
                    "nextStep": WORK_COMMAND,
                },
                given=(CREATE,),
            ),
        ),
        errors=(NotFound,),
    )
}
