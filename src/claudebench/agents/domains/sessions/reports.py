"""What a program reports to the worker that runs it for a task.

The worker holds the task and decides its outcome after the program has ended. Until then a report changes nothing, and
the last report counts. A report belongs to one attempt, identified by its epoch, and to one run within that attempt
(scripts/get_report.lua).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.agents.domains.sessions.tool_model import AgentRequest, FinishedTask, FinishTaskRequest, Outcome
from claudebench.base.secrets.redaction import mask_json
from claudebench.core.cluster.halts import Halts
from claudebench.core.domains.tasks.model import Epoch, Id, NewTask, check_parts, task_number
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.script import LuaScript
from claudebench.errors import LimitReached, Stale

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection

GET = LuaScript(__package__, "get_report")
SET = LuaScript(__package__, "set_report")
SCRIPTS = (GET, SET)
WHAT_FOLLOWS: dict[Outcome, str] = {
    "completed": "your worker takes over the result. If it needs more from you, it starts you again",
    "failed": "the task is marked as failed, and the user reads your summary",
    "given_back": "the task returns to the list, with your summary for the next agent",
    "question": "the task waits for the user, and continues with the answer",
    "split": "other agents get the parts, and build on the files as you leave them",
}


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
    parts: list[NewTask] | UnsetType = UNSET
    waited_for: Annotated[str, Meta(description="A call that did not run for lack of an approval")] | UnsetType = UNSET
    instance_id: Annotated[str, Meta(description="The session of its agent")] | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class RunReports:
    """Stores and reads the reports that programs leave for their workers."""

    connection: Connection

    async def set(
        self, context: Context, request: FinishTaskRequest, session: str = "", epoch: int | None = None
    ) -> FinishedTask | None:
        """Store a report. Return None if it is of a `session` that no worker has started."""
        report = {"outcome": request.outcome, "summary": request.summary}
        parts = {"parts": msgspec.to_builtins(check_parts(request.parts))} if request.outcome == "split" else {}
        arguments = (
            context.identity.member,
            session,
            task_number(request.id) if request.id else "",
            "" if epoch is None else epoch,
            request.outcome,
            msgspec.json.encode(mask_json(report | parts)),
        )
        n = await self.connection.run(SET, context.workspace, context.given_ms, *arguments)
        return FinishedTask(f"t-{n}", request.outcome, _hint(request.outcome), is_reported=True) if n else None

    async def get(self, context: Context, n: int, within_ms: int, *, halted: bool) -> RunReport:
        """Return what happened in the run for task `n` that began `within_ms` ago, and mark these facts as read.

        An older fact is included if no call has read it yet. `halted` is only copied into the result.
        """
        arguments = context.given_ms, context.identity.member, n, within_ms
        session, reported, unapproved_call = await self.connection.run(GET, context.workspace, *arguments)
        fields = {"halted": halted, "guarded": bool(session), **msgspec.json.decode(reported or b"{}")}
        report = msgspec.convert(fields, RunReport)
        report.instance_id = session.decode() or UNSET
        report.waited_for = msgspec.json.decode(unapproved_call)["call"] if unapproved_call else UNSET
        return report


def _hint(outcome: Outcome) -> str:
    return f"End your turn now, and take no other task. Then {WHAT_FOLLOWS[outcome]}."


@handler("agent.set_report", right="work", consistency=Consistency.LINEARIZABLE, idempotent=True, policy=UNLIMITED)
async def set_report(request: SetReport, context: Context, reports: RunReports) -> FinishedTask:
    """Report to a worker how the task of its program ends. For its agents, `session.finish_task` does this."""
    finished = await reports.set(context, request, epoch=request.epoch)
    assert finished
    return finished


@handler("agent.get_report", right="work", consistency=Consistency.LINEARIZABLE, changes=False, policy=UNLIMITED)
async def get_report(request: GetReport, context: Context, reports: RunReports, halts: Halts) -> RunReport:
    """Return what happened while a worker ran a program for a task. The worker calls this after each run."""
    n = task_number(request.task_id)
    within_ms = request.within_ms
    halted = await halts.was_denied(context.workspace, context.identity.member, n, within_ms)
    return await reports.get(context, n, within_ms, halted=halted)


COMMANDS = (set_report, get_report)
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
EXAMPLES = {
    "agent.set_report": CommandDocs(
        (Example("a question", _SET, _REPLY, given=_CLAIMED),), errors=(Stale, LimitReached)
    ),
    "agent.get_report": CommandDocs(
        (Example("a program has a question", _GET, _FOUND, given=(*_CLAIMED, ("agent.set_report", _SET))),)
    ),
}
