"""`problem.list`: what a user has to decide about, besides the approval of tool calls."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec
from msgspec import Meta

from claudebench.agents.domains.sessions.model import read_text_start
from claudebench.agents.undo.model import Restorable
from claudebench.client.records.change import ChangeRecord
from claudebench.core.domains.resilience.model import CIRCUIT_CAUSES
from claudebench.core.domains.system.metrics import MetricsCollector
from claudebench.core.domains.tasks.model import Status, TaskQuestion
from claudebench.core.domains.tasks.stored_task import read_question
from claudebench.core.patterns.label import Consistency
from claudebench.core.protection import ProtectionGap, ProtectionGaps
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import AllWorkspaces, Workspaces
from claudebench.work.review.status import UNFINISHED, ChangeStatus, TaskFacts, derive_question_status, derive_status
from claudebench.work.review.waiting import ChangeGroup, ChangeTitle, MissingAgentQueue

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection

PROBLEMS = LuaScript(__package__, "problems")
SCRIPTS = (PROBLEMS,)
NAMED_CHANGES_MAX = 4  # of a group


class ListProblems(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A request for the problems of one workspace, or of all."""

    all_workspaces: AllWorkspaces = False
    limit: Annotated[int, Meta(ge=1, le=100, description="Maximum number of tasks of each kind and workspace")] = 20


class FailedTask(msgspec.Struct, rename="camel", omit_defaults=True):
    """A task that failed in the last 24 hours. Long texts and errors are cut off.

    `instanceId` had it last. Only the operator can retry a dead letter.
    """

    workspace: str
    id: str
    text: str
    instance_id: str
    error: str
    attempts: int
    max_attempts: int
    age_ms: int
    dead_letter: bool
    epoch: int
    member: str = ""


class AskingTask(msgspec.Struct, rename="camel", omit_defaults=True):
    """A task that waits for `task.answer`. With `hasWork`, it has work that has not landed."""

    workspace: str
    id: str
    epoch: int
    text: str
    question: TaskQuestion
    status: ChangeStatus
    member: str = ""
    has_work: bool = False


class OpenCircuit(msgspec.Struct, rename="camel"):
    """A circuit that refuses calls. Probes begin in `probeInMs`; 0 means that they are running."""

    workspace: str
    circuit: str
    state: Literal["open", "half_open"]
    cause: str
    probe_in_ms: int


class FailedDeliveries(msgspec.Struct, rename="camel"):
    """The number of dead letters of a consumer group. The group of a webhook is called `webhook.wh-1`."""

    workspace: str
    group: str
    dead_letters: int


class WorkerPause(msgspec.Struct, rename="camel"):
    """A live worker that is paused, or has a paused program. `instance.set_pause` ends this."""

    workspace: str
    instance_id: str
    reason: str


class DestroyedWork(msgspec.Struct, rename="camel", omit_defaults=True):
    """A tool call of the last 24 hours that has destroyed `what`. `undo.apply` and `undo.dismiss` settle it."""

    workspace: str
    age_ms: int
    call: str
    instance_id: str
    summary: str
    what: str
    restorable: Annotated[Restorable, Meta(description="How much of it an undo restores")] = "all"
    is_certain: Annotated[bool, Meta(description="False if the user or another program may have done it")] = True

    @property
    def verb(self) -> str:
        return "destroyed" if self.is_certain else "may have destroyed"


class RunNotice(msgspec.Struct, rename="camel"):
    """The notice about a user's run that has ended in the last ten minutes. `atMs` is a Unix time."""

    workspace: str
    member: str
    at_ms: int
    text: str


class Problems(msgspec.Struct, rename="camel"):
    """The failed tasks, the latest first, the open circuits, groups with dead letters, pauses and questions.

    `loss` describes the changes that the store has lost in any workspace, until the operator accepts that; else ''.
    `changeGroups` counts the oldest 1,000 open changes of each workspace.
    """

    tasks: list[FailedTask]
    circuits: list[OpenCircuit]
    deliveries: list[FailedDeliveries]
    pauses: list[WorkerPause]
    asking: list[AskingTask]
    loss: str
    destroyed: list[DestroyedWork]
    change_groups: list[ChangeGroup]
    run_notices: list[RunNotice]
    unserved: list[MissingAgentQueue]
    unprotected: list[ProtectionGap]


class OpenChangeFacts(msgspec.Struct, array_like=True):
    """An open change as problems.lua returns it. `name` is its task's id, or its own if it has no task."""

    record: ChangeRecord
    name: str
    title: str
    member: str
    task_status: Status | None = None


_decode_open_changes = msgspec.msgpack.Decoder(list[OpenChangeFacts]).decode


@dataclass(frozen=True, slots=True)
class ProblemStore:
    """Reads the open problems of a workspace from the store."""

    connection: Connection

    async def list(self, workspace: str, given_ms: str, limit: int) -> Problems:
        """Read what needs the user's attention in a workspace. `given_ms` replaces the store's time in tests."""
        reply = await self.connection.run(PROBLEMS, workspace, given_ms, limit)
        tasks, circuits, groups, pauses, asking, lost, open_changes, notices, unserved = reply
        return Problems(
            tasks=[_failed_task(workspace, *task) for task in tasks],
            circuits=[
                OpenCircuit(workspace, name.decode(), state.decode(), CIRCUIT_CAUSES.get(reason.decode(), ""), left_ms)
                for name, state, left_ms, reason in circuits
            ],
            deliveries=[FailedDeliveries(workspace, group.decode(), count) for group, count in groups],
            pauses=[WorkerPause(workspace, name.decode(), reason.decode()) for name, reason in sorted(pauses)],
            asking=[_asking_task(workspace, *task) for task in asking],
            loss="",
            destroyed=[DestroyedWork(workspace, age_ms, *msgspec.json.decode(loss)) for age_ms, loss in lost],
            change_groups=_group_changes(workspace, _decode_open_changes(open_changes)),
            run_notices=[
                RunNotice(workspace, member.decode(), at_ms, text.decode()) for member, at_ms, text in notices
            ],
            unserved=[
                MissingAgentQueue(workspace, member.decode(), agent.decode(), f"t-{n}", count)
                for member, agent, n, count in sorted(unserved)
            ],
            unprotected=[],  # gaps are not in the store
        )


def _group_changes(workspace: str, changes: list[OpenChangeFacts]) -> list[ChangeGroup]:
    """Count the changes that wait for a user or that a worker has, by user and status."""
    groups: dict[tuple[str, ChangeStatus], list[OpenChangeFacts]] = defaultdict(list)
    for change in changes:
        # Questions and failures have lists of their own, so they must not hide a change that waits for review.
        task = TaskFacts(change.task_status) if change.task_status in UNFINISHED else None
        status = derive_status(task, change.record)
        is_with_worker = change.task_status == "in_progress"
        if status and (status.traits.waits_for_review or status is ChangeStatus.PULL_REQUEST or is_with_worker):
            groups[change.member, status].append(change)
    return [
        ChangeGroup(
            workspace,
            member,
            status,
            count=len(group),
            oldest=[ChangeTitle(change.name, change.title) for change in group[:NAMED_CHANGES_MAX]],
            waits_for_review=status.traits.waits_for_review,
        )
        for (member, status), group in groups.items()
    ]


def _asking_task(workspace: str, n: int, epoch: int, member: bytes, *rest: Any) -> AskingTask:
    has_findings, has_work, text, packed_question = rest
    question = read_question(packed_question)
    status = derive_question_status(question.kind, has_findings=bool(has_findings))
    return AskingTask(
        workspace, f"t-{n}", epoch, read_text_start(text), question, status, member.decode(), bool(has_work)
    )


def _failed_task(workspace: str, n: int, text: bytes, owner: bytes, error: bytes, *rest: Any) -> FailedTask:
    """Convert a failed task from the reply of problems.lua. `n` is its number, and `owner` its last holder."""
    attempts, max_attempts, age_ms, is_dead, epoch, member = rest
    return FailedTask(
        workspace=workspace,
        id=f"t-{n}",
        text=read_text_start(text),
        instance_id=owner.decode(),
        error=_read_error(error),
        attempts=attempts,
        max_attempts=max_attempts,
        age_ms=age_ms,
        dead_letter=bool(is_dead),
        epoch=epoch,
        member=member.decode(),
    )


def _read_error(stored: bytes) -> str:
    """Return the text or the `message` of an error, else its JSON. The stored JSON can be truncated."""
    if stored.startswith(b'"'):
        return read_text_start(stored)
    try:
        error = msgspec.json.decode(stored)
    except msgspec.DecodeError:
        error = None
    message = error.get("message") if isinstance(error, dict) else None
    return message if isinstance(message, str) else stored.decode(errors="ignore")


@handler("problem.list", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def list_(  # noqa: PLR0917 - a handler names its services
    request: ListProblems,
    context: Context,
    problems: ProblemStore,
    workspaces: Workspaces,
    health: MetricsCollector,
    gaps: ProtectionGaps,
) -> Problems:
    """List what a user decides about: lost work, failed tasks, open circuits, dead letters, pauses, questions."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    reports = await asyncio.gather(*(problems.list(name, context.given_ms, request.limit) for name in names))
    tasks = chain.from_iterable(report.tasks for report in reports)
    destroyed = chain.from_iterable(report.destroyed for report in reports)
    return Problems(
        tasks=sorted(tasks, key=lambda task: task.age_ms),
        circuits=[circuit for report in reports for circuit in report.circuits],
        deliveries=[group for report in reports for group in report.deliveries],
        pauses=[pause for report in reports for pause in report.pauses],
        asking=[task for report in reports for task in report.asking],
        # The text can name any workspace, so a caller that is limited to some does not get it.
        loss="" if context.identity.workspaces else health.health_checks["loss"](),
        destroyed=sorted(destroyed, key=lambda work: work.age_ms),
        change_groups=[group for report in reports for group in report.change_groups],
        run_notices=[notice for report in reports for notice in report.run_notices],
        unserved=[queue for report in reports for queue in report.unserved],
        unprotected=await gaps.find(names),
    )


COMMANDS = (list_,)
EXAMPLES = {
    "problem.list": CommandDocs(
        (
            Example(
                "a task has failed",
                {},
                {
                    "tasks": [
                        {
                            "workspace": "default",
                            "id": "t-1",
                            "text": "Publish the release",
                            "instanceId": "worker-1",
                            "error": "the tests failed",
                            "attempts": 1,
                            "maxAttempts": 1,
                            "ageMs": 1200,
                            "deadLetter": False,
                            "epoch": 1,
                        }
                    ],
                    "circuits": [],
                    "deliveries": [],
                    "pauses": [],
                    "asking": [],
                    "loss": "",
                    "destroyed": [],
                    "changeGroups": [],
                    "runNotices": [],
                    "unserved": [],
                    "unprotected": [],
                },
                given=(
                    ("task.create", {"text": "Publish the release", "maxAttempts": 1}),
                    ("system.register", {"id": "worker-1", "roles": []}),
                    ("task.claim", {"instanceId": "worker-1"}),
                    ("task.fail", {"id": "t-1", "instanceId": "worker-1", "error": "the tests failed"}),
                ),
            ),
        )
    )
}
