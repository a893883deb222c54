"""What a program reports to the worker that runs it for a task.

The worker holds the task, and acts on the report after the program has ended. Until then a report changes nothing, and
the last report counts. It belongs to one run, which `agent.begin_run` begins (agents/ledger/runs.lua).

An agent's report must be its last action. The server withdraws it if the agent then receives an instruction, or makes
another tool call after claiming that the work is done.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.agents.domains.sessions.tool_model import AgentRequest, FinishedTask, FinishTaskRequest, Outcome
from claudebench.agents.protocol.instructions import ASK_FOR_REPORT, OR_WAIT
from claudebench.base.secrets.redaction import mask_json, mask_tokens, masked
from claudebench.core.cluster.halts import Halts
from claudebench.core.domains.tasks.model import Epoch, Id, NewTask, check_parts, task_number
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.script import LuaScript
from claudebench.errors import InvalidParams, LimitReached, Stale

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection

GET = LuaScript(__package__, "get_report")
SET = LuaScript(__package__, "set_report")
BEGIN = LuaScript(__package__, "begin_run")
ASK = LuaScript(__package__, "ask_for_report")
SCRIPTS = (GET, SET, BEGIN, ASK)
WHAT_FOLLOWS: dict[Outcome, str] = {
    "completed": "your worker takes over the result. If it needs more from you, it starts you again",
    "partial": "your work is kept, and the user decides how it continues",
    "no_change": "the user reads your summary",
    "failed": "the task is marked as failed, and the user reads your summary",
    "given_back": "the task returns to the list, with your summary for the next agent",
    "question": "the task waits for the user, and continues with the answer",
    "split": "other agents get the subtasks, and build on the files as you leave them",
}
REQUESTS = {
    "idle": ASK_FOR_REPORT,
    "waiting": f"{ASK_FOR_REPORT} {OR_WAIT}",
    "lingering": "Your background jobs keep this run from ending. Stop them, and then call finish_task again.",
}
TEXT_BYTES_MAX = 7_000  # as JSON; the worker keeps a little more
SELF_EXPLANATORY: tuple[Outcome, ...] = ("completed", "split")


class BeginRun(AgentRequest):
    task_id: Id
    epoch: Annotated[int, Meta(ge=0, description="The epoch in which the worker holds the task")]
    needs_report: Annotated[
        bool, Meta(description="Whether the program is an agent, which is asked for its report if it stops without one")
    ] = False
    ends_at_report: Annotated[
        bool, Meta(description="Whether the hook after its report stops the agent, before another model request")
    ] = False


class BegunRun(msgspec.Struct):
    """The task whose run has begun."""

    id: str


class GetReport(AgentRequest):
    task_id: Id
    within_ms: Annotated[int, Meta(ge=0, description="Time since the program was started, in milliseconds")]


class SetReport(FinishTaskRequest, kw_only=True):
    id: Id
    epoch: Epoch = None


class RunReport(msgspec.Struct, rename="camel"):
    """What the server knows about one run of a program."""

    halted: Annotated[bool, Meta(description="Whether a halt denied the last tool call of its agent")]
    guarded: Annotated[bool, Meta(description="Whether a hook of its agent has reached the server")]
    outcome: Outcome | UnsetType = UNSET
    summary: str | UnsetType = UNSET
    commit_message: str | UnsetType = UNSET
    note: str | UnsetType = UNSET
    reply: str | UnsetType = UNSET
    parts: list[NewTask] | UnsetType = UNSET
    was_asked: Annotated[bool, Meta(description="Whether a hook has asked its agent to report")] | UnsetType = UNSET
    refused_calls: Annotated[list[str], Meta(description="The calls that were denied, oldest first")] | UnsetType = (
        UNSET
    )
    waited_for: Annotated[str, Meta(description="A call that did not run for lack of an approval")] | UnsetType = UNSET
    instance_id: Annotated[str, Meta(description="The session of its agent")] | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class RunReports:
    """Stores and reads the reports that programs leave for their workers."""

    connection: Connection

    async def begin(self, context: Context, request: BeginRun) -> None:
        """Forget the last run of a task, and record what the worker expects from the next one."""
        flags = (1 if flag else "" for flag in (request.needs_report, request.ends_at_report))
        arguments = context.identity.member, task_number(request.task_id), request.epoch, *flags
        await self.connection.run(BEGIN, context.workspace, context.given_ms, *arguments)

    async def set(
        self, context: Context, request: FinishTaskRequest, session: str, epoch: int | None, *, is_named: bool
    ) -> FinishedTask | None:
        """Store a report.

        If `is_named`, it is about the request's task in `epoch`. Otherwise it is about the task for which a worker has
        started `session`, and the result is None if there is none.
        """
        arguments = (
            context.identity.member,
            session,
            task_number(request.id) if request.id else "",
            "" if epoch is None else epoch,
            1 if is_named else "",
            request.outcome,
            *_encode_texts(request),
        )
        n = await self.connection.run(SET, context.workspace, context.given_ms, *arguments)
        return FinishedTask(f"t-{n}", request.outcome, _hint(request.outcome), is_reported=True) if n else None

    async def ask(self, context: Context, instance: str, *, has_background_jobs: bool) -> str:
        """Return the request for a report that a worker's agent gets at the end of its turn, or ''."""
        arguments = context.given_ms, instance, 1 if has_background_jobs else ""
        state = await self.connection.run(ASK, context.workspace, *arguments)
        return REQUESTS[state.decode()] if state else ""

    async def get(self, context: Context, n: int, *, halted: bool) -> RunReport:
        """Return what has happened in the latest run for task `n`. `halted` is only copied into the result."""
        reply = await self.connection.run(GET, context.workspace, context.given_ms, context.identity.member, n)
        session, reported, unapproved_call, was_asked, refused_calls = reply
        fields = {"halted": halted, "guarded": bool(session), **msgspec.json.decode(reported or b"{}")}
        report = msgspec.convert(fields, RunReport)
        report.instance_id = session.decode() or UNSET
        report.waited_for = msgspec.json.decode(unapproved_call)["call"] if unapproved_call else UNSET
        report.was_asked = bool(was_asked) or UNSET
        report.refused_calls = [call.decode() for call in refused_calls] or UNSET
        return report


def _encode_texts(request: FinishTaskRequest) -> list[bytes]:
    """Return a report's summary, commit message, note, reply and parts, each as JSON with secrets masked, or empty.

    Raises:
        InvalidParams: the user would not learn why the task has ended, a text would be altered, or the parts of a split
            are invalid.
    """
    texts = [(text or "").strip() for text in (request.summary, request.commit_message, request.note, request.reply)]
    summary, commit_message, note, reply = texts
    if request.outcome not in SELF_EXPLANATORY and not summary:
        raise InvalidParams(f"the outcome {request.outcome} needs a `summary` for the user")
    if any(len(msgspec.json.encode(text)) > TEXT_BYTES_MAX for text in texts):
        raise InvalidParams(f"a text has more than {TEXT_BYTES_MAX} bytes; shorten it")
    if (hidden := mask_tokens(commit_message)) != commit_message:  # it would be committed with `***`
        raise InvalidParams(f"the commit message seems to have a secret; reword it where this has ***: {hidden}")
    parts = msgspec.to_builtins(check_parts(request.parts)) if request.outcome == "split" else None
    values = (masked(summary), commit_message, mask_tokens(note), mask_tokens(reply), mask_json(parts))
    return [msgspec.json.encode(value) if value else b"" for value in values]


def _hint(outcome: Outcome) -> str:
    return f"End your turn now, and take no other task. Then {WHAT_FOLLOWS[outcome]}."


@handler("agent.begin_run", right="work", consistency=Consistency.LINEARIZABLE, idempotent=True, policy=UNLIMITED)
async def begin_run(request: BeginRun, context: Context, reports: RunReports) -> BegunRun:
    """Begin a run of a program for a task, and forget what the last one has reported. The worker calls this first."""
    await reports.begin(context, request)
    return BegunRun(f"t-{task_number(request.task_id)}")


@handler("agent.set_report", right="work", consistency=Consistency.LINEARIZABLE, idempotent=True, policy=UNLIMITED)
async def set_report(request: SetReport, context: Context, reports: RunReports) -> FinishedTask:
    """Report to a worker how the task of its program ends. For its agents, `session.finish_task` does this."""
    finished = await reports.set(context, request, "", request.epoch, is_named=True)
    assert finished
    return finished


@handler("agent.get_report", right="work", consistency=Consistency.LINEARIZABLE, changes=False, policy=UNLIMITED)
async def get_report(request: GetReport, context: Context, reports: RunReports, halts: Halts) -> RunReport:
    """Return what happened while a worker ran a program for a task. The worker calls this after each run."""
    n = task_number(request.task_id)
    halted = await halts.was_denied(context.workspace, context.identity.member, n, request.within_ms)
    return await reports.get(context, n, halted=halted)


COMMANDS = (begin_run, set_report, get_report)
_CLAIMED = (
    ("system.register", {"instanceId": "worker-1", "roles": []}),
    ("task.create", {"text": "Fix the login"}),
    ("task.claim", {"instanceId": "worker-1"}),
)
_REPORT = {"outcome": "question", "summary": "Which login?"}
_SET = {"id": "t-1", "epoch": 1, **_REPORT}
_REPLY = {"id": "t-1", "outcome": "question", "hint": _hint("question"), "isReported": True}
_GET = {"taskId": "t-1", "withinMs": 60_000}
_FOUND = {"halted": False, "guarded": False, **_REPORT}
_BEGIN = {"taskId": "t-1", "epoch": 1, "needsReport": True}
EXAMPLES = {
    "agent.begin_run": CommandDocs((Example("an agent", _BEGIN, {"id": "t-1"}, given=_CLAIMED),), errors=(Stale,)),
    "agent.set_report": CommandDocs(
        (Example("a question", _SET, _REPLY, given=_CLAIMED),), errors=(Stale, LimitReached)
    ),
    "agent.get_report": CommandDocs(
        (Example("a program has a question", _GET, _FOUND, given=(*_CLAIMED, ("agent.set_report", _SET))),)
    ),
}
