"""The emergency stop: `agent.halt` denies every tool call of every agent until `agent.resume`."""

from __future__ import annotations

from secrets import token_hex
from typing import Annotated

import msgspec
from msgspec import Meta

from claudebench.core.cluster.halts import HaltEvent, Halts
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import Conflict, LimitReached, NotFound

NO_REASON = "the user wants to look at something first"
UNCHANGED = ", so nothing has changed"
RECORDED_IN_MAX = 50  # workspaces whose logs get the event of a halt of all workspaces
_encode = msgspec.json.Encoder().encode
Scope = Annotated[
    str,
    Meta(
        pattern=r"^[a-z0-9-]{0,40}$(?!\n)",
        description="Only the agents of this workspace, with or without the hash at its end; default: all agents",
        extra={"form": "the name of a workspace, or empty"},
    ),
]


class HaltAgents(EmptyRequest, kw_only=True):
    """agent.halt."""

    reason: Annotated[str, Meta(max_length=500, description="What the agents and other people read")] = ""
    workspace: Scope = ""


class ResumeAgents(EmptyRequest):
    """agent.resume."""

    workspace: Scope = ""


class HaltInfo(msgspec.Struct, rename="camel"):
    """A halt, which began `ageMs` ago. `workspace` is '' if it applies to all workspaces."""

    workspace: str
    reason: str
    age_ms: int


class HaltList(msgspec.Struct):
    halts: list[HaltInfo]


class HaltResult(msgspec.Struct):
    """The halts that apply now. `unconfirmed` are the servers that did not reply within two seconds.

    They are dead or do not reach the store. A server applies the change as soon as it reaches the store.
    """

    halts: list[HaltInfo]
    unconfirmed: list[str]


class AgentsHalted(EventPayload):
    """`workspace` is '' if all agents were halted."""

    workspace: str
    reason: str


class AgentsResumed(EventPayload):
    """`workspace` is '' if all halts were ended."""

    workspace: str


EVENTS = (
    EventType("agent.halted", "a person halted the agents; their tool calls are denied", AgentsHalted),
    EventType("agent.resumed", "a person ended a halt of the agents", AgentsResumed),
)


@handler("agent.halt", consistency=Consistency.LINEARIZABLE, right="operator", policy=UNLIMITED)
async def halt(request: HaltAgents, context: Context, halts: Halts, workspaces: Workspaces) -> HaltResult:
    """Deny every tool call of every agent, and start no tasks, until `agent.resume`. Tasks keep their owners."""
    workspace = request.workspace and await workspaces.find(request.workspace, UNCHANGED)
    reason = " ".join(request.reason.split()).rstrip(".") or NO_REASON  # sentences follow it
    payload = AgentsHalted(workspace, reason)
    event = await _describe_change("agent.halted", payload, context, workspaces)
    unconfirmed = await halts.halt(workspace, reason, event)
    return HaltResult(_describe(halts), unconfirmed)


@handler("agent.resume", consistency=Consistency.LINEARIZABLE, right="operator", policy=UNLIMITED)
async def resume(request: ResumeAgents, context: Context, halts: Halts, workspaces: Workspaces) -> HaltResult:
    """End the halt of a workspace, or every halt. The agents continue when their users ask them to."""
    workspace = request.workspace and await workspaces.find(request.workspace, UNCHANGED)
    await halts.refresh()
    if workspace and halts.find("") and workspace not in {each.workspace for each in halts.all}:
        raise Conflict("all workspaces are halted together; end this halt with: claudebench resume")
    event = await _describe_change("agent.resumed", AgentsResumed(workspace), context, workspaces)
    unconfirmed = await halts.resume(workspace, event)
    return HaltResult(_describe(halts), unconfirmed)


@handler("agent.list_halts", right="read", consistency=Consistency.DERIVED, changes=False, policy=UNLIMITED)
async def list_halts(request: EmptyRequest, halts: Halts) -> HaltList:  # noqa: ARG001 - no parameters
    """List the halts of agents, that of all workspaces first."""
    return HaltList(_describe(halts))


COMMANDS = (halt, resume, list_halts)


def _describe(halts: Halts) -> list[HaltInfo]:
    return [HaltInfo(each.workspace, each.reason, each.age_ms) for each in halts.all]


async def _describe_change(
    type_: str, payload: AgentsHalted | AgentsResumed, context: Context, workspaces: Workspaces
) -> HaltEvent:
    """Return the event for the log of the workspace, or for those of the workspaces that changed last."""
    names = [payload.workspace] if payload.workspace else await workspaces.recently_changed(RECORDED_IN_MAX)
    origin, subject = context.origin(), payload.workspace or "all"
    text = _encode(payload).decode()
    return HaltEvent(
        token_hex(8), type_, subject, text, names or [context.workspace], origin.actor, origin.meta.decode()
    )


_HALT = {"workspace": "", "reason": "wrong branch, wait for me", "ageMs": 0}
_HALTED = ("agent.halt", {"reason": "wrong branch, wait for me"})
EXAMPLES = {
    "agent.halt": CommandDocs(
        (Example("halt all agents", {"reason": _HALT["reason"]}, {"halts": [_HALT], "unconfirmed": []}),),
        errors=(NotFound, Conflict, LimitReached),
    ),
    "agent.resume": CommandDocs(
        (Example("end all halts", {}, {"halts": [], "unconfirmed": []}, given=(_HALTED,)),), errors=(NotFound, Conflict)
    ),
    "agent.list_halts": CommandDocs((Example("all agents are halted", {}, {"halts": [_HALT]}, given=(_HALTED,)),)),
}
