"""A task waits without a worker: for a person (`task.ask`, `task.answer`), or for its parts (`task.split`)."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.script import LuaScript
from claudebench.domains.tasks import model
from claudebench.domains.tasks.examples import CLAIMED, HOLDER, LATER, example_task
from claudebench.domains.tasks.store import TaskStore, task_change
from claudebench.domains.tasks.stored_task import pack_tasks
from claudebench.errors import Conflict, LimitReached, NotFound, Stale
from claudebench.guard.secrets.redaction import masked

ASK, ANSWER, SPLIT = SCRIPTS = tuple(LuaScript(__package__, name) for name in ("ask", "answer", "split"))
_encode = msgspec.json.Encoder().encode


class TaskAskRequest(model.HeldTaskRequest, kw_only=True):
    question: Annotated[model.Message, Meta(description="What the person reads")]
    kind: model.QuestionKind = "question"


class TaskSplitRequest(model.HeldTaskRequest, kw_only=True):
    parts: Annotated[list[model.NewTask], Meta(description="The parts, in order")]


@handler("task.ask", consistency=Consistency.LINEARIZABLE, policy=UNLIMITED)
async def ask(request: TaskAskRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Release a task until a person answers a question. This uses no attempt, and nobody can claim it meanwhile."""
    arguments = request.number, *request.fence, _encode(masked(request.question)), request.kind
    reply = await tasks.connection.change(ASK, context.origin(request.instance_id or ""), *arguments)
    return context.record_change(task_change(reply))


@handler("task.answer", consistency=Consistency.LINEARIZABLE, operator=True)
async def answer(request: model.TaskAnswerRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Answer the question of a task, which can then be claimed again. Question and answer are comments on it."""
    text, epoch = request.text and _encode(masked(request.text)), "" if request.epoch is None else request.epoch
    arguments = model.task_number(request.id), epoch, request.by, text or "", int(request.accept)
    return context.record_change(task_change(await tasks.connection.change(ANSWER, context.origin(), *arguments)))


@handler("task.split", consistency=Consistency.LINEARIZABLE, policy=UNLIMITED)
async def split(request: TaskSplitRequest, context: Context, tasks: TaskStore) -> model.Task:
    """Create 2 to 20 parts of a task, and release it until they are completed. This uses no attempt.

    The parts have the type, roles, priority and limits of the task. They can be split, but their parts cannot.
    """
    model.check_parts(request.parts)
    parent = await tasks.get(context.workspace, request.number)
    names = "type", "requires", "priority", "max_attempts", "timeout_ms", "retry_delay_ms", "retry_delay_max_ms"
    inherited = {name: value for name in names if (value := getattr(parent, name)) is not msgspec.UNSET}
    parts = [msgspec.structs.replace(each, text=masked(each.text)) for each in request.parts]
    new = *pack_tasks(parts, parent_id=parent.id, **inherited), tasks.queue_max, tasks.priority_aging
    origin = context.origin(request.instance_id or "")
    reply = await tasks.connection.change(SPLIT, origin, request.number, *request.fence, *new)
    return context.record_change(task_change(reply))


COMMANDS = (ask, answer, split)
_ASK = {**HOLDER, "question": "For which version?"}
_QUESTION = {"text": "For which version?", "kind": "question", "by": "worker-1", "at": LATER}
_PARTS = {**HOLDER, "parts": [{"text": "List the changes"}, {"text": "Describe them", "after": ["#1"]}]}
_ASKING, _READY = example_task(epoch=2, question=_QUESTION, at=LATER), example_task(epoch=2, at=LATER)
EXAMPLES = {
    "task.ask": CommandDocs((Example("a question", _ASK, _ASKING, given=CLAIMED),), errors=(NotFound, Stale)),
    "task.answer": CommandDocs(
        (Example("an answer", {"id": "t-1", "text": "2.1"}, _READY, given=(*CLAIMED, ("task.ask", _ASK))),),
        errors=(NotFound, Conflict, Stale),
    ),
    "task.split": CommandDocs(
        (Example("two parts", _PARTS, _READY | {"waitsFor": 2, "isSplit": True}, given=CLAIMED),),
        errors=(NotFound, Stale, LimitReached),
    ),
}
