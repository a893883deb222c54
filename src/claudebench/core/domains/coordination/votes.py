"""`system.quorum.vote` and `vote.*`: votes, in which instances decide something by a majority.

The store is authoritative, unless etcd is configured. The first voter opens a vote and determines who may vote. A voter
cannot change its value.

    open -> decided   more than half of all voters have voted for the same value
         -> tied      no value can get a majority any more
         -> expired   the deadline has passed

What can go wrong: voters that are dead or never vote still count, so that two halves of a divided fleet cannot decide
differently. If half of the voters are missing, a vote expires without a decision. A vote is deleted a day after its
end; its name can then be used again.

A `decision` parameter is the vote's name, such as `release-1.4`.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Annotated, Any, Literal, Protocol

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.envelope import InstanceId, Name
from claudebench.core.rpc.event_waits import AwaitedState, EventWaits
from claudebench.core.store.script import LuaScript
from claudebench.errors import Conflict, LimitReached, NotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

VOTE = LuaScript(__package__, "vote", is_frequent=True)
READ = LuaScript(__package__, "vote_read")
LIST = LuaScript(__package__, "vote_list")
ELECTORATE = LuaScript(__package__, "vote_electorate")
SCRIPTS = (VOTE, READ, LIST, ELECTORATE)
LISTED_MAX = 1_000
ENDS = compile_filter(frozenset({"vote.decided", "vote.tied", "vote.expired"}))
DEADLINE_MS = 600_000
State = Literal["open", "decided", "tied", "expired"]
_encode_value = msgspec.json.Encoder().encode
_encode_voters = msgspec.msgpack.Encoder().encode


class VoteIdRequest(EmptyRequest, kw_only=True):
    decision: Annotated[Name, Meta(description="Name of the question, such as release-1.4")]
    timeout_ms: Annotated[int, Meta(ge=0, le=60_000, description="How long to wait for the end, in milliseconds")] = 0


class VoteRequest(VoteIdRequest, kw_only=True):
    value: Annotated[str, Meta(min_length=1, max_length=256, description="What the instance votes for, such as yes")]
    instance_id: Annotated[InstanceId, Meta(description="The instance that votes")]
    electorate: Annotated[
        list[InstanceId],
        Meta(max_length=1_000, description="All voters of a new vote; default: the workers that are alive"),
    ] = []  # noqa: RUF012 - msgspec copies it
    deadline_ms: Annotated[
        int, Meta(ge=1_000, le=604_800_000, description="Time until a new vote expires, in milliseconds")
    ] = DEADLINE_MS


class VoteState(msgspec.Struct, rename="camel", kw_only=True):
    """The state of a vote. A quorum is reached when more than half of the voters have voted."""

    state: State
    quorum_reached: bool
    vote_count: int
    voters: Annotated[int, Meta(description="The number of instances that can vote")]
    final_decision: Annotated[str, Meta(description="The value with the majority")] | UnsetType = UNSET


class VoteResult(VoteState, kw_only=True):
    """The state of a vote after a call to vote in it. `voted` is false if the vote had already ended."""

    voted: bool


class Vote(VoteState, kw_only=True):
    """A vote with the count for each value, and the voters that have not voted."""

    decision: str
    votes: dict[str, int]
    missing: list[str]
    expires_in_ms: int | UnsetType = UNSET

    @property
    def deadline_s(self) -> float:
        """The time until the vote expires, in seconds; infinite if it has ended."""
        return inf if self.expires_in_ms is UNSET else self.expires_in_ms / 1000


class OpenVote(msgspec.Struct, rename="camel"):
    """A vote without a decision. `voteCount` of its `voters` have voted."""

    decision: str
    vote_count: int
    voters: int
    expires_in_ms: int


class VoteList(msgspec.Struct):
    """At most 1,000 open votes. `total` is the number of all open ones."""

    votes: list[OpenVote]
    total: int


class VoteOpened(EventPayload):
    """The number of instances that can vote. A majority is more than half of them."""

    decision: str
    voters: int


class VoteCast(EventPayload):
    """The vote of one instance."""

    decision: str
    instance_id: str
    value: str


class VoteEnded(EventPayload):
    """The end of a vote without a decision."""

    decision: str
    votes: int
    voters: int


class VoteDecided(VoteEnded):
    """The value that more than half of the voters have voted for."""

    value: str


EVENTS = (
    EventType("vote.opened", "the first voter opened a vote and fixed who can take part", VoteOpened),
    EventType("vote.cast", "an instance voted", VoteCast),
    EventType("vote.decided", "more than half of the voters agreed on a value", VoteDecided),
    EventType("vote.tied", "no value could get a majority any more", VoteEnded),
    EventType("vote.expired", "the deadline of a vote passed without a decision", VoteEnded),
)


class VoteTable(Protocol):
    """Stores votes. Of all servers, exactly one call decides a vote."""

    async def vote(
        self, origin: Origin, decision: str, value: str, electorate: Sequence[str], deadline_ms: int
    ) -> Change[VoteResult]:
        """Vote as the actor of `origin`; `electorate` and `deadline_ms` are for a new vote."""

    async def read(self, workspace: str, given_ms: str, decision: str) -> Vote: ...

    async def list_open(self, workspace: str, given_ms: str) -> VoteList: ...


@dataclass(frozen=True, slots=True)
class StoreVotes:
    """Votes in Redis or Valkey."""

    connection: Connection

    async def vote(
        self, origin: Origin, decision: str, value: str, electorate: Sequence[str], deadline_ms: int
    ) -> Change[VoteResult]:
        """Vote for `value` as `origin.actor`. `electorate` and `deadline_ms` apply only if this opens the vote."""
        position, voted, state, votes, voters, decided = await self.connection.change(
            VOTE, origin, decision, _encode_value(value), _encode_voters([*electorate]), deadline_ms
        )
        result = VoteResult(
            state=state.decode(),
            quorum_reached=_is_quorum(votes, voters),
            vote_count=votes,
            voters=voters,
            final_decision=msgspec.json.decode(decided) if decided else UNSET,
            voted=bool(voted),
        )
        return Change(position.decode(), result)

    async def read(self, workspace: str, given_ms: str, decision: str) -> Vote:
        """Return a vote with the count for each value, and the voters that have not voted."""
        left_ms, fields, votes = await self.connection.read_confirmed(READ, workspace, given_ms, decision)
        stored = dict(zip(fields[::2], fields[1::2], strict=True))
        state = _decode_state_fields(
            stored[b"state"], int(stored[b"votes"]), int(stored[b"voters"]), stored.get(b"value", b"")
        )
        # A field named "=" and a value (JSON) counts the votes for that value.
        return Vote(
            **state,
            decision=decision,
            votes={msgspec.json.decode(name[1:]): int(count) for name, count in stored.items() if name[:1] == b"="},
            missing=sorted(voter.decode() for voter, vote in zip(votes[::2], votes[1::2], strict=True) if not vote),
            expires_in_ms=left_ms if state["state"] == "open" else UNSET,
        )

    async def list_open(self, workspace: str, given_ms: str) -> VoteList:
        total, *rows = await self.connection.read_confirmed(LIST, workspace, given_ms, LISTED_MAX)
        return VoteList([OpenVote(name.decode(), *numbers) for name, *numbers in rows], total)


def _is_quorum(votes: int, voters: int) -> bool:
    return 2 * votes > voters


def _decode_state_fields(state: bytes, votes: int, voters: int, value: bytes) -> dict[str, Any]:
    return state_fields(state.decode(), votes, voters, msgspec.json.decode(value) if value else "")


def state_fields(state: str, votes: int, voters: int, value: str) -> dict[str, Any]:
    """Return the fields of a `VoteState`. `value` is '' without a decision."""
    return {
        "state": state,
        "quorum_reached": _is_quorum(votes, voters),
        "vote_count": votes,
        "voters": voters,
        "final_decision": value or UNSET,
    }


@handler("system.quorum.vote", right="work", consistency=Consistency.AGREED, policy=WAITING, idempotent=True)
async def vote(request: VoteRequest, context: Context, votes: VoteTable, waits: EventWaits) -> VoteResult:
    """Vote for a value. The value that more than half of all voters have voted for becomes the decision."""
    origin = context.origin(request.instance_id)
    voters = [context.identity.full_name(voter) for voter in request.electorate]
    change = await votes.vote(origin, request.decision, request.value, voters, request.deadline_ms)
    result = context.record_change(change)
    if result.state != "open" or not request.timeout_ms:
        return result
    latest = await _wait(request, context, votes, waits)
    return VoteResult(
        voted=result.voted,
        **{name: getattr(latest, name) for name in VoteState.__struct_fields__},
    )


@handler("vote.get", right="read", consistency=Consistency.AGREED, changes=False, policy=WAITING)
async def status(request: VoteIdRequest, context: Context, votes: VoteTable, waits: EventWaits) -> Vote:
    """Return a vote with the count for each value. With `timeoutMs`, wait for its end."""
    return await _wait(request, context, votes, waits)


@handler("vote.list", right="read", consistency=Consistency.AGREED, changes=False)
async def list_(request: EmptyRequest, context: Context, votes: VoteTable) -> VoteList:  # noqa: ARG001
    """List the open votes, those that expire first at the beginning."""
    return await votes.list_open(context.workspace, context.given_ms)


async def _wait(request: VoteIdRequest, context: Context, votes: VoteTable, waits: EventWaits) -> Vote:
    """Return a vote when it has ended, or as it is after the timeout of the request."""
    read = partial(votes.read, context.workspace, context.given_ms, request.decision)
    ended = AwaitedState(
        request.decision,
        ENDS,
        read,
        is_final=lambda current: current.state != "open",
        changes_in_s=lambda current: current.deadline_s,
        name=f"vote {request.decision}",
    )
    return await waits.wait(context, ended, request.timeout_ms / 1000)


COMMANDS = (vote, status, list_)
_VOTERS = ["ada", "bob", "eve"]
_VOTE = {"decision": "release-1.4", "value": "yes", "electorate": _VOTERS}
_FIRST = ("system.quorum.vote", _VOTE | {"instanceId": "ada"})
_STATE = {"quorumReached": True, "voteCount": 2, "voters": 3, "state": "decided", "finalDecision": "yes"}
EXAMPLES = {
    "system.quorum.vote": CommandDocs(
        (Example("the vote that decides", _VOTE | {"instanceId": "bob"}, {"voted": True, **_STATE}, given=(_FIRST,)),),
        errors=(Conflict, LimitReached),
    ),
    "vote.get": CommandDocs(
        (
            Example(
                "a decided vote",
                {"decision": "release-1.4"},
                {**_STATE, "decision": "release-1.4", "votes": {"yes": 2}, "missing": ["eve"]},
                given=(_FIRST, ("system.quorum.vote", _VOTE | {"instanceId": "bob"})),
            ),
        ),
        errors=(NotFound,),
    ),
    "vote.list": CommandDocs(
        (
            Example(
                "one open vote",
                {},
                {
                    "votes": [{"decision": "release-1.4", "voteCount": 1, "voters": 3, "expiresInMs": 599_990}],
                    "total": 1,
                },
                given=(_FIRST,),
            ),
        )
    ),
}
