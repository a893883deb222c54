"""`task.why`: one sentence why a task does not run, or who has it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.cluster.halts import Halts
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.domains.tasks.examples import CREATE
from claudebench.domains.tasks.model import Status, TaskIdRequest, task_number
from claudebench.domains.tasks.stored_task import read_question
from claudebench.errors import NotFound, join_names
from claudebench.identity import OWNER

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.core.cluster.halts import Halt
    from claudebench.core.store.connection import Connection

EXPLAIN = LuaScript(__package__, "explain")
SCRIPTS = (EXPLAIN,)
NAMED_MAX = 3
UNITS = ((172_800_000, 86_400_000, "days"), (7_200_000, 3_600_000, "h"), (120_000, 60_000, "min"))
START_WORKER = "claudebench work"
ASK_AGENT = 'an agent session takes a task when you write to it: "take the next task"'
Reason = Literal[
    "completed",
    "failed",
    "dead_letter",
    "cancelled",
    "in_progress",
    "reserved",
    "dependencies",
    "blocked",
    "delayed",
    "asking",
    "no_worker",
    "member",
    "type",
    "roles",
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
"""Reasons of tasks that somebody could take if no agent was halted."""


class TaskExplanation(msgspec.Struct, rename="camel"):
    """Why a task does not run, or who has it. `reason` is stable; `explanation` is for people."""

    id: str
    status: Status
    reason: Reason
    explanation: str
    next_step: Annotated[str, Meta(description="A command that helps")] | UnsetType = UNSET


class TaskReason(msgspec.Struct, kw_only=True):
    """The reply of explain.lua.

    `instances` are the holder, or those to which the reason applies. `seen_ms` is the time of the last request of the
    holder, 0 if it is not alive. `required` are the type and the roles of the task, `roles` those that the nearest
    instance lacks. `before` is the number of more urgent tasks. `is_placed` is set if the scheduler reserved the task.
    """

    status: Status
    reason: Reason
    now_ms: int
    instances: list[str] = []
    since_ms: int = 0
    seen_ms: int = 0
    until_ms: int = 0
    ending: Literal["", "lease", "time limit"] = ""
    attempts: int = 0
    dependencies: list[tuple[str, str]] = []
    required: str = ""
    roles: list[str] = []
    before: int = 0
    is_placed: bool = False
    question: str = ""
    pause: str = ""
    member: str = ""


class Explanation(NamedTuple):
    """One or more sentences, and the command that helps, '' for none."""

    text: str
    next_step: str = ""


_decode_reason = msgspec.msgpack.Decoder(TaskReason).decode


@dataclass(frozen=True, slots=True)
class ExplanationStore:
    connection: Connection

    async def explain(self, workspace: str, n: int, given_ms: str, halt: Halt | None = None) -> TaskExplanation:
        found = _decode_reason(await self.connection.run(EXPLAIN, workspace, given_ms, n))
        if halt and found.reason in CLAIMABLE:
            return TaskExplanation(
                f"t-{n}", found.status, "halted", f"Nobody can take it: {halt.notice}.", "claudebench resume"
            )
        explanation = EXPLAIN_REASON.get(found.reason, _explain_workers)(f"t-{n}", found)
        return TaskExplanation(f"t-{n}", found.status, found.reason, explanation.text, explanation.next_step or UNSET)


def _explain_end(task_id: str, found: TaskReason) -> Explanation:
    ago = f"{_duration(found.now_ms - found.since_ms)} ago"
    by = " ".join(found.instances)
    if found.reason == "completed":
        return Explanation(f"{by or 'Somebody'} completed it {ago}.")
    if found.reason == "cancelled":
        return Explanation(f"It was cancelled {ago}.", f"claudebench task retry {task_id}")
    if found.reason == "failed":
        text = f"{by or 'Somebody'} reported {ago} that it failed."
    else:
        text = f"It failed too often and became a dead letter {ago}." + (f" Its last worker was {by}." if by else "")
    return Explanation(
        f"{text} For the error, run: claudebench task get {task_id}", f"claudebench task retry {task_id}"
    )


def _explain_holder(task_id: str, found: TaskReason) -> Explanation:
    left = _duration(found.until_ms - found.now_ms)
    if found.instances == [""]:
        return Explanation(f"Its status was set without a worker. Unless it is completed, it is free again in {left}.")
    (holder,) = found.instances
    if not found.seen_ms:
        return Explanation(f"{holder} has it, but is silent for too long. It is free again in a moment.")
    state = f"Its last request was {_duration(found.now_ms - found.seen_ms)} ago"
    if found.is_placed:
        return Explanation(
            f"The scheduler reserved it for {holder}, which has not started it. {state}. "
            "Other workers that have nothing to do can still get it."
        )
    if found.reason == "reserved":
        return Explanation(
            f"It is reserved for {holder}, which has not started it. {state}.", f"claudebench task unassign {task_id}"
        )
    end = (
        f"Its {found.ending} ends in {left}"
        if found.ending
        else f"If no other one follows within {left}, the task is free again"
    )
    return Explanation(f"{holder} has worked on it for {_duration(found.now_ms - found.since_ms)}. {state}. {end}.")


def _explain_dependencies(task_id: str, found: TaskReason) -> Explanation:
    order = {"deleted": 0, "failed": 1, "cancelled": 1}
    dependencies = sorted(found.dependencies, key=lambda each: order.get(each[1], 2))
    names = [f"t-{n} ({status.replace('_', ' ')})" for n, status in dependencies]
    n, status = dependencies[0]
    if status == "deleted":
        return Explanation(
            f"It can never start, because it waits for {_join(names)}.", f"claudebench task delete {task_id}"
        )
    next_step = f"claudebench task retry t-{n}" if status in order else f"claudebench task why t-{n}"
    return Explanation(f"It waits for {_join(names)}.", next_step)


def _explain_question(task_id: str, found: TaskReason) -> Explanation:
    question = read_question(found.question.encode())
    if question.kind == "question":
        return Explanation(f"{question.by} asks: {question.text}", f"claudebench task answer {task_id} TEXT")
    if question.kind == "budget":
        return Explanation("It has used up its budget.", f"claudebench budget raise {task_id}")
    text = f"{question.by} has changed nothing. Accept that, or answer with a text. It wrote: {question.text}"
    return Explanation(text, f"claudebench task answer {task_id} --accept")


def _explain_delay(_: str, found: TaskReason) -> Explanation:
    cause = f"Attempt {found.attempts} failed, and the next one" if found.attempts else "It"
    return Explanation(
        f"{cause} is delayed for {_duration(found.until_ms - found.now_ms)}, until {iso(found.until_ms)}."
    )


def _explain_type(_: str, found: TaskReason) -> Explanation:
    if not found.required.startswith("@"):
        return Explanation("The live workers only do tasks of their types, and it has no type.", START_WORKER)
    return Explanation(f"No live worker has the function {_type(found)}; start the program that has it.")


def _explain_member(_: str, found: TaskReason) -> Explanation:
    person = found.member or OWNER
    return Explanation(f"It waits for a worker of {person}. That of somebody else takes it only with --from {person}.")


def _type(found: TaskReason) -> str:
    return found.required.partition(",")[0][1:] if found.required.startswith("@") else ""


def _start_worker(found: TaskReason) -> str:
    """Return the command that starts a worker for a task, '' for a task with a type."""
    if _type(found):
        return ""
    return f"claudebench worker --roles {found.required} -- claude -p {{text}}" if found.required else START_WORKER


def _explain_roles(_: str, found: TaskReason) -> Explanation:
    required = [each for each in found.required.split(",") if each[0] != "@"]
    (nearest,) = found.instances
    missing = f"No live worker has {'the role' if len(required) == 1 else 'all of the roles'} {_join(required)}"
    hint = f": {nearest} comes nearest, but lacks {_join(found.roles)}" if len(required) > len(found.roles) else ""
    return Explanation(f"{missing}{hint}.", _start_worker(found))


def _explain_workers(_: str, found: TaskReason) -> Explanation:
    """Explain why the workers that can take a task have not done so."""
    if found.reason == "no_worker":
        program = f"; start the program that has the function {_type(found)}" if _type(found) else ""
        return Explanation(f"No worker is alive{program}.", _start_worker(found))
    names = _join(found.instances)
    tasks = "task comes" if found.before == 1 else "tasks come"
    before = f" {found.before} more urgent {tasks} first." if found.before else ""
    if found.reason == "denied":
        left = _duration(found.until_ms - found.now_ms)
        return Explanation(
            f"It is kept for other workers for {left} more, because {names} failed it.{before}", _start_worker(found)
        )
    if found.reason == "capacity":
        return Explanation(
            f"The workers that can take it have reached their capacity: {names}.{before}", _start_worker(found)
        )
    if found.reason == "worker_paused":
        return Explanation(f"{found.instances[0]} takes no tasks: {found.pause.rstrip('.')}.", "claudebench resume")
    if found.reason == "session":
        return Explanation(f"{names} can take it, but {ASK_AGENT}.{before}", _start_worker(found))
    return Explanation(f"{names} can take it, but{before}" if before else f"{names} can take it now.")


def _explain_leader(_: str, found: TaskReason) -> Explanation:
    names = _join(found.instances)
    if found.until_ms <= found.now_ms:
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
    shown = [*names[:NAMED_MAX], *([f"{len(names) - NAMED_MAX} others"] if len(names) > NAMED_MAX else [])]
    return join_names(shown)


EXPLAIN_REASON: dict[Reason, Callable[[str, TaskReason], Explanation]] = {
    "completed": _explain_end,
    "failed": _explain_end,
    "dead_letter": _explain_end,
    "cancelled": _explain_end,
    "in_progress": _explain_holder,
    "reserved": _explain_holder,
    "dependencies": _explain_dependencies,
    "blocked": _explain_dependencies,
    "asking": _explain_question,
    "delayed": _explain_delay,
    "leader": _explain_leader,
    "type": _explain_type,
    "roles": _explain_roles,
    "member": _explain_member,
}


@handler("task.why", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def why(
    request: TaskIdRequest, context: Context, explanations: ExplanationStore, pause: DeliveryPause, halts: Halts
) -> TaskExplanation:
    """Explain in one sentence why a task does not run, or who has it."""
    halt = halts.find(context.workspace, context.identity.member)
    found = await explanations.explain(context.workspace, task_number(request.id), context.given_ms, halt)
    if found.reason == "next" and await pause.is_paused():
        found.reason = "paused"
        found.next_step = "claudebench event delivery resume"
        found.explanation += f" Subscribers get no events, because deliveries are paused: {pause.state.reason}."
    is_open = found.reason in CLAIMABLE or found.status == "in_progress"
    if is_open and (use := (await halts.check_budgets(context.call, taskId=found.id)).reached):
        found.next_step = use.next_step
        if use.next_step not in found.explanation:  # the pause of a worker may name the budget already
            found.explanation += f" No agent works on it: {use.notice}."
    return found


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
                    "nextStep": START_WORKER,
                },
                given=(CREATE,),
            ),
        ),
        errors=(NotFound,),
    )
}
