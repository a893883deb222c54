"""Commands for the hooks at the start of a session and at the end of a turn. Both return text for the model."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.agents.domains.hooks.model import BackgroundTasks, HookRequest, TurnId
from claudebench.agents.domains.sessions.instructions import InstructionStore
from claudebench.agents.domains.sessions.reports import RunReports
from claudebench.agents.domains.sessions.task_store import (
    SessionTaskStore,
    comments_for,
    describe_tasks,
    describe_work,
    join_lines,
)
from claudebench.agents.domains.sessions.tool_model import FOR_WORKER
from claudebench.agents.undo.snapshots import Snapshots
from claudebench.core.cluster.halts import Halts
from claudebench.core.domains.tasks.model import TaskId, task_number
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.errors import ClaudeBenchError, quote_text

CONTINUED = ("compact", "resume", "fork")


class SessionStart(HookRequest):
    source: Annotated[
        Literal["startup", "resume", "clear", "compact", "fork"], Meta(description="Why the session starts")
    ] = "startup"
    worker_task: Annotated[
        TaskId | None, Meta(description="Id of the task for which `claudebench worker` runs the agent")
    ] = None


class SessionContext(msgspec.Struct):
    """Text for the model, '' for none."""

    context: str


class Stop(HookRequest):
    continued: Annotated[
        bool,
        Meta(description="Whether a hook has continued this turn before; the server counts its own offers instead"),
    ] = False
    turn_id: TurnId = None
    background_tasks: BackgroundTasks = None


class TaskOffer(msgspec.Struct):
    """Text that makes the agent continue, '' to let it stop."""

    offer: str


@handler("hook.session_start", right="work", changes=False, transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def session_start(  # noqa: PLR0917 - the services
    request: SessionStart,
    context: Context,
    tasks: SessionTaskStore,
    halts: Halts,
    snapshots: Snapshots,
    instructions: InstructionStore,
) -> SessionContext:
    """Return what a session did before its context was compacted, or before it was resumed."""
    instance = request.instance_id or context.metadata.instance_id
    if not instance:
        return SessionContext(context="")
    if request.cwd and context.caller.is_local and context.workspace != CHECK_WORKSPACE:
        snapshots.prepare(context.workspace, request.cwd)  # scan now, so that the first tool call need not wait
    worker_task = task_number(request.worker_task) if request.worker_task else None
    work = await tasks.recall(context.workspace, instance, context.given_ms, worker_task)
    if request.worker_task or context.identity.task:
        work = work._replace(free=0)  # other tasks go to other agents
    is_continued = request.source in CONTINUED and work.memory
    text = describe_work(instance, work) if is_continued else join_lines(describe_tasks(instance, work))
    if halt := halts.find(context.workspace, context.identity.member):
        if worker_task:  # the agent will call no tool, so record a denial here for its worker to see the halt
            await halts.note_call(context.workspace, context.identity.member, worker_task, is_denied=True)
        text = f"Every tool call is denied now: {halt.notice}. Tell the user, and call no tool.\n{text}".rstrip()
    if request.worker_task:
        text = f"{await _describe_worker_task(request.worker_task, context)}\n{text}".rstrip()
    if request.source in {"compact", "clear"}:
        text = f"{await instructions.write_reminder(context, instance)}\n{text}".strip()
    return SessionContext(text)


async def _describe_worker_task(task_id: str, context: Context) -> str:
    """Return the instructions for an agent that a worker has started, and its task's comments, newest first."""
    comments = []
    with suppress(ClaudeBenchError):  # a deleted task, or an open circuit
        comments = comments_for(await context.commands.task.get(task_id), context.identity.member)
    lines = (f"- {comment.by} commented: {comment.text}" for comment in reversed(comments))
    return join_lines((FOR_WORKER.format(task_id), *lines))


@handler("hook.stop", right="work", transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def stop(  # noqa: PLR0917 - the services
    request: Stop, context: Context, tasks: SessionTaskStore, halts: Halts, snapshots: Snapshots, reports: RunReports
) -> TaskOffer:
    """Offer the next free task to a session that works through the list. An offer that it ignores is the last one.

    An unread instruction comes first, and also continues the turn. So does the request for a report, which a worker's
    agent gets once. Otherwise the turn has ended, which frees the files of a session without a task.
    """
    instance = request.instance_id or context.metadata.instance_id
    snapshots.end(context.workspace, instance)  # close the undo records of calls that never reported their end
    may_continue = instance and not halts.find(context.workspace, context.identity.member)
    may_offer = may_continue and not (await halts.check_budgets(context.commands)).reached
    if may_offer:
        taken = await context.commands.hook.take_instructions(instance_id=instance)
        if taken.context:
            return TaskOffer(taken.context)
        if request_for_report := await reports.ask(
            context, instance, has_background_jobs=bool(request.background_tasks)
        ):
            return TaskOffer(request_for_report)
    origin = context.origin(instance)
    task = context.record_change(await tasks.offer(origin, request.turn_id or "")) if may_offer else None
    if not task:
        reply = await context.commands.lease.report_turn(
            "stop" if may_continue else "abort",
            turn_id=request.turn_id,
            background_tasks=request.background_tasks,
        )
        return TaskOffer(reply.advice)
    return TaskOffer(
        f"The user wants you to work through the shared list. {task.id} is free: {quote_text(task.text)}. "
        "Call next_task to take it."
    )


COMMANDS = (session_start, stop)
_FREE_TASK = (("system.register", {"instanceId": "claude-1", "roles": []}), ("task.create", {"text": "Fix the login"}))
EXAMPLES = {
    "hook.session_start": CommandDocs(
        (
            Example(
                "a new session, while a task is free",
                {"source": "startup"},
                {
                    "context": "The shared list of this repository has free tasks (1). If the user wants one, call "
                    "next_task."
                },
                given=_FREE_TASK,
                instance="claude-1",
            ),
        )
    ),
    "hook.stop": CommandDocs(
        (
            Example(
                "a session that does not work through the list",
                {},
                {"offer": ""},
                given=_FREE_TASK,
                instance="claude-1",
            ),
        )
    ),
}
