"""A task waits without a worker: for a user (`task.ask`, `task.answer`), or for its parts (`task.split`)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from claudebench.agents.guard.delegation import ShownAnswers
from claudebench.base.identity import SANDBOX_ROLE
from claudebench.base.secrets.redaction import masked
from claudebench.core.domains.tasks import model
from claudebench.core.domains.tasks.examples import CLAIMED, HOLDER, LATER, example_task
from claudebench.core.domains.tasks.store import TaskStore, read_task_change
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import DEFAULT_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.store.script import LuaScript
from claudebench.errors import Conflict, LimitReached, NotFound, Stale, Unauthorized

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

ASK = LuaScript(__package__, "ask")
ANSWER = LuaScript(__package__, "answer")
ANSWERED_HINT = "The task continues when a worker takes it."
SCRIPTS = (ASK, ANSWER)


@dataclass(frozen=True, slots=True)
class SuspensionStore:
    """Stores the questions for which tasks wait, and their answers."""

    connection: Connection

    async def ask(
        self, origin: Origin, n: int, fence: tuple[str, str], text: str, kind: str, *, is_private: bool = False
    ) -> Change[model.Task]:
        """Release a task until a user has answered the question `text`."""
        question = (msgspec.json.encode(text), kind, int(is_private))
        return read_task_change(await self.connection.change(ASK, origin, n, *fence, *question))

    async def answer(
        self, origin: Origin, request: model.TaskAnswerRequest, by: str, *, is_relayed: bool = False
    ) -> Change[model.Task]:
        """Store the answer of the user `by`. The task can then be claimed again, or is completed with `accept`."""
        n = model.task_number(request.id)
        epoch = "" if request.epoch is None else request.epoch
        text = msgspec.json.encode(request.text) if request.text else ""
        flags = (int(request.accept), int(request.without_work), int(is_relayed))
        return read_task_change(await self.connection.change(ANSWER, origin, n, epoch, by, text, *flags))


class TaskAskRequest(model.HeldTaskRequest, kw_only=True):
    question: Annotated[model.Message, Meta(description="What the user reads")]
    kind: model.QuestionKind = "question"
    is_private: Annotated[bool, Meta(description="Whether it must not be shown on a forge")] = False


class TaskSplitRequest(model.HeldTaskRequest, kw_only=True):
    parts: Annotated[list[model.NewTask], Meta(description="The subtasks, in order")]
    sandboxed: Annotated[bool, Meta(description="Whether the subtasks also require the role `sandbox`")] = False


class RelayAnswerRequest(model.TaskRequest):
    id: Annotated[model.TaskId, Meta(description="The task that asks")]
    text: Annotated[model.Message, Meta(description="The user's answer, on one line")]


class RelayedAnswer(msgspec.Struct):
    """The task that has its answer."""

    id: str
    hint: str

    def __str__(self) -> str:
        return f"{self.id} is answered. {self.hint}"


@handler("task.ask", right="work", consistency=Consistency.LINEARIZABLE, policy=UNLIMITED)
async def ask(request: TaskAskRequest, context: Context, store: SuspensionStore) -> model.Task:
    """Release a task until a user answers a question. This uses no attempt, and nobody can claim it meanwhile."""
    origin = context.origin(request.instance_id or "")
    question = masked(request.question)
    change = await store.ask(
        origin, request.number, request.fence, question, request.kind, is_private=request.is_private
    )
    return context.record_change(change)


@handler("task.answer", consistency=Consistency.LINEARIZABLE, right="answer")
async def answer(request: model.TaskAnswerRequest, context: Context, store: SuspensionStore) -> model.Task:
    """Answer the question of a task, which can then be claimed again. Question and answer are comments on it."""
    if request.text:
        request.text = masked(request.text)
    return context.record_change(
        await store.answer(context.origin(), request, context.identity.name_author(instance=""))
    )


@handler(
    "session.answer_task", right="work", transports=DEFAULT_TRANSPORTS | {"mcp"}, title="Pass on the user's answer"
)
async def answer_task(
    request: RelayAnswerRequest, context: Context, store: SuspensionStore, shown: ShownAnswers
) -> RelayedAnswer:
    """Pass on the user's answer to a question that list_tasks shows. The user is asked to approve the text.

    Never decide for the user: show them the question first.
    """
    session = context.metadata.instance_id
    if not session or not shown.take(context.workspace, session, request.id, request.text):
        raise Unauthorized(
            "the user has not approved this answer. Repeat the call once, with no other call beside it. "
            f"Otherwise the user can type: claudebench task answer {request.id} TEXT"
        )
    approved = model.TaskAnswerRequest(id=request.id, text=masked(request.text))
    context.record_change(await store.answer(context.origin(), approved, f"{session} (approved)", is_relayed=True))
    return RelayedAnswer(request.id, ANSWERED_HINT)


@handler("task.split", right="work", consistency=Consistency.LINEARIZABLE, policy=UNLIMITED)
async def split(request: TaskSplitRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Create 2 to 20 subtasks of a task, and release it until they are completed. This uses no attempt.

    They have the task's type, roles, priority and limits. They can be split, but their subtasks cannot.
    They belong to the task's user. If another user's worker splits the task, they belong to that user instead, because
    text that one user wrote must not run on another user's machine.
    """
    parts = [replace(part, text=masked(part.text)) for part in model.check_parts(request.parts)]
    origin = context.origin(request.instance_id or "")
    roles = [SANDBOX_ROLE] if request.sandboxed else []
    change = await tasks.split(origin, request.number, request.fence, parts, context.identity, roles=roles)
    return context.record_change(change)


COMMANDS = (ask, answer, answer_task, split)
_ASK = {**HOLDER, "question": "For which version?"}
_RELAYED = {"id": "t-1", "text": "For 2.0"}
_SHOWN = {"tool": "mcp__claudebench__answer_task", "params": _RELAYED, "instanceId": "claude-1"}
_QUESTION = {"text": "For which version?", "kind": "question", "by": "worker-1", "at": LATER}
_PARTS = {**HOLDER, "parts": [{"text": "List the changes"}, {"text": "Describe them", "after": ["#1"]}]}
_ASKING = example_task(epoch=2, question=_QUESTION, at=LATER)
_READY = example_task(epoch=2, at=LATER)
EXAMPLES = {
    "task.ask": CommandDocs((Example("a question", _ASK, _ASKING, given=CLAIMED),), errors=(NotFound, Stale)),
    "session.answer_task": CommandDocs(
        (
            Example(
                "after the hook has shown the answer to the user",
                _RELAYED,
                {"id": "t-1", "hint": ANSWERED_HINT},
                given=(*CLAIMED, ("task.ask", _ASK), ("hook.pre_tool", _SHOWN)),
                instance="claude-1",
            ),
        ),
        errors=(NotFound, Conflict, Unauthorized),
    ),
    "task.answer": CommandDocs(
        (Example("an answer", {"id": "t-1", "text": "2.1"}, _READY, given=(*CLAIMED, ("task.ask", _ASK))),),
        errors=(NotFound, Conflict, Stale),
    ),
    "task.split": CommandDocs(
        (Example("two subtasks", _PARTS, _READY | {"waitsFor": 2, "isSplit": True}, given=CLAIMED),),
        errors=(NotFound, Stale, LimitReached),
    ),
}
