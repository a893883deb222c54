"""The emergency stop: `agent.halt` denies every tool call of every agent until `agent.resume`."""

from __future__ import annotations

from secrets import token_hex
from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.base.identity import OWNER
from claudebench.core.cluster.halts import HaltEvent, Halts
from claudebench.core.cluster.members import Members
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import Conflict, LimitReached, NotFound, Unauthorized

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
    """The parameters of `agent.halt`."""

    reason: Annotated[str, Meta(max_length=500, description="What the agents and other people read")] = ""
    workspace: Scope = ""


class ResumeAgents(EmptyRequest):
    """The parameters of `agent.resume`."""

    workspace: Scope = ""
    member: Annotated[str, Meta(max_length=24, description="For operators: end the halt that this member began")] = ""


class HaltInfo(msgspec.Struct, rename="camel"):
    """A halt, which began `ageMs` ago. `workspace` is '' if it applies to all workspaces."""

    workspace: str
    reason: str
    age_ms: int
    member: Annotated[str | UnsetType, Meta(description="The member who halted only their own agents")] = UNSET
    by: Annotated[str | UnsetType, Meta(description="Who began it, on a shared server")] = UNSET


class HaltList(msgspec.Struct):
    halts: list[HaltInfo]


class HaltResult(msgspec.Struct):
    """The halts in force after a change. `unconfirmed` lists the servers that did not reply within two seconds.

    They are dead or do not reach the store. A server applies the change as soon as it reaches the store.
    """

    halts: list[HaltInfo]
    unconfirmed: list[str]


class AgentsHalted(EventPayload):
    """A halt that began. `workspace` is '' for all workspaces. With `member`, it covers only that member's agents."""

    workspace: str
    reason: str
    member: str | UnsetType = UNSET


class AgentsResumed(EventPayload):
    """The end of a halt begun by `member`, or else by an operator. `workspace` is '' if all such halts ended."""

    workspace: str
    member: str | UnsetType = UNSET


EVENTS = (
    EventType("agent.halted", "a user halted the agents; their tool calls are denied", AgentsHalted),
    EventType("agent.resumed", "a user ended a halt of the agents", AgentsResumed),
)


@handler("agent.halt", consistency=Consistency.LINEARIZABLE, right="answer", policy=UNLIMITED)
async def halt(
    request: HaltAgents, context: Context, halts: Halts, workspaces: Workspaces, members: Members
) -> HaltResult:
    """Deny every tool call of every agent, and start no tasks, until `agent.resume`. Tasks keep their owners.

    A member halts only their own agents and workers.
    """
    workspace, member = await _find_scope(request.workspace, context, workspaces)
    reason = " ".join(request.reason.split()).rstrip(".") or NO_REASON  # sentences follow it
    payload = AgentsHalted(workspace, reason, member or UNSET)
    event = await _describe_change("agent.halted", payload, context, workspaces)
    by = (context.identity.member or OWNER) if members.by_name else ""  # only a shared server has members
    unconfirmed = await halts.halt(workspace, member, by, reason, event)
    return HaltResult(_describe(halts, context), unconfirmed)


@handler("agent.resume", consistency=Consistency.LINEARIZABLE, right="person", policy=UNLIMITED)
async def resume(request: ResumeAgents, context: Context, halts: Halts, workspaces: Workspaces) -> HaltResult:
    """End the halt of a workspace, or every halt. The agents continue when their users ask them to.

    A member ends only their own halts. An operator ends the halts of operators, or with `member` the halts of a member.
    """
    workspace, member = await _find_scope(request.workspace, context, workspaces)
    member = request.member or member
    if not context.identity.may_change(member):
        raise Unauthorized(f"only {member} or an operator can end the halt of {member}")
    await halts.refresh()
    halted = {active_halt.workspace for active_halt in halts.all if active_halt.member == member}
    if workspace and "" in halted and workspace not in halted:
        raise Conflict("all workspaces are halted together; end this halt with: claudebench resume")
    event = await _describe_change("agent.resumed", AgentsResumed(workspace, member or UNSET), context, workspaces)
    unconfirmed = await halts.resume(workspace, member, event)
    return HaltResult(_describe(halts, context), unconfirmed)


@handler("agent.list_halts", right="read", consistency=Consistency.DERIVED, changes=False, policy=UNLIMITED)
async def list_halts(request: EmptyRequest, context: Context, halts: Halts) -> HaltList:  # noqa: ARG001
    """List the halts in force. A halt of all workspaces comes first."""
    return HaltList(_describe(halts, context))


COMMANDS = (halt, resume, list_halts)


async def _find_scope(name: str, context: Context, workspaces: Workspaces) -> tuple[str, str]:
    """Return the workspace and the member that a halt covers. '' stands for all workspaces, or all members.

    `name` may be abbreviated. An operator's halt covers all members, and a member's halt only their own agents.
    """
    workspace = await workspaces.find(name, context.identity, UNCHANGED) if name else ""
    member = "" if context.is_operator else context.identity.member
    return workspace, member


def _describe(halts: Halts, context: Context) -> list[HaltInfo]:
    """Return the active halts, leaving out workspaces that the caller may not use."""
    return [
        HaltInfo(
            active_halt.workspace,
            active_halt.reason,
            active_halt.age_ms,
            active_halt.member or UNSET,
            active_halt.by or UNSET,
        )
        for active_halt in halts.all
        if not active_halt.workspace or context.identity.may_use(active_halt.workspace)
    ]


async def _describe_change(
    type_: str, payload: AgentsHalted | AgentsResumed, context: Context, workspaces: Workspaces
) -> HaltEvent:
    """Build the event for a halt or its end. For all workspaces, it goes to the logs of the recently active ones."""
    who = context.identity
    names = [payload.workspace] if payload.workspace else await workspaces.recently_changed(who, RECORDED_IN_MAX)
    origin = context.origin()
    subject = payload.workspace or "all"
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
