"""`system.quorum.vote` and `vote.*`: ballots, in which instances decide something by a majority.

The store is authoritative. The first vote opens a ballot and fixes its voters. Each voter has one vote, which is final.

    open -> decided   more than half of all voters have voted for the same value
         -> tied      no value can get a majority any more
         -> expired   the deadline has passed

What can go wrong: voters that are dead or never vote still count, so that two halves of a divided fleet cannot decide
differently. If half of the voters are missing, a ballot expires without a decision. A ballot is deleted a day after its
end; its name can then be used again.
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

VOTE = LuaScript(__package__, "vote")
BALLOT = LuaScript(__package__, "ballot")
LIST = LuaScript(__package__, "ballot_list")
SCRIPTS = (VOTE, BALLOT, LIST)
LISTED_MAX = 1_000
ENDS = compile_filter(frozenset({"ballot.decided", "ballot.tied", "ballot.expired"}))
DEADLINE_MS = 600_000
State = Literal["open", "decided", "tied", "expired"]


class BallotRequest(EmptyRequest, kw_only=True):
    decision: Annotated[Name, Meta(description="Name of the question, such as release-1.4")]
    timeout_ms: Annotated[int, Meta(ge=0, le=60_000, description="How long to wait for the end, in milliseconds")] = 0


class VoteRequest(BallotRequest, kw_only=True):
    value: Annotated[str, Meta(min_length=1, max_length=256, description="What the instance votes for, such as yes")]
    instance_id: Annotated[InstanceId, Meta(description="The instance that votes")]
    electorate: Annotated[
        list[InstanceId],
        Meta(max_length=1_000, description="All voters of a new ballot; default: the workers that are alive"),
    ] = []  # noqa: RUF012 - msgspec copies it
    deadline_ms: Annotated[
        int, Meta(ge=1_000, le=604_800_000, description="Time until a new ballot expires, in milliseconds")
    ] = DEADLINE_MS


class BallotState(msgspec.Struct, rename="camel", kw_only=True):
    """The state of a ballot. A quorum is reached when more than half of the voters have voted."""

    state: State
    quorum_reached: bool
    vote_count: int
    voters: Annotated[int, Meta(description="The number of instances that can vote")]
    final_decision: Annotated[str, Meta(description="The value with the majority")] | UnsetType = UNSET


class VoteResult(BallotState, kw_only=True):
    """`voted` is false if the ballot had ended before."""

    voted: bool


class Ballot(BallotState, kw_only=True):
    """A ballot with the votes for each value, and the voters that have not voted."""

    decision: str
    votes: dict[str, int]
    missing: list[str]
    expires_in_ms: int | UnsetType = UNSET

    @property
    def deadline_s(self) -> float:
        """The time until the ballot expires, in seconds; infinite if it has ended."""
        return inf if self.expires_in_ms is UNSET else self.expires_in_ms / 1000


class OpenBallot(msgspec.Struct, rename="camel"):
    """A ballot without a decision. `voteCount` of its `voters` have voted."""

    decision: str
    vote_count: int
    voters: int
    expires_in_ms: int


class BallotList(msgspec.Struct):
    """At most 1,000 open ballots. `total` is the number of all open ones."""

    ballots: list[OpenBallot]
    total: int


class BallotOpened(EventPayload):
    """The number of instances that can vote. A majority is more than half of them."""

    decision: str
    voters: int


class BallotVoted(EventPayload):
    """The vote of one instance."""

    decision: str
    instance_id: str
    value: str


class BallotEnded(EventPayload):
    """The end of a ballot without a decision."""

    decision: str
    votes: int
    voters: int


class BallotDecided(BallotEnded):
    """The value that more than half of the voters have voted for."""

    value: str


EVENTS = (
    EventType("ballot.opened", "the first vote opened a ballot and fixed its voters", BallotOpened),
    EventType("ballot.voted", "an instance voted", BallotVoted),
    EventType("ballot.decided", "more than half of the voters agreed on a value", BallotDecided),
    EventType("ballot.tied", "no value could get a majority any more", BallotEnded),
    EventType("ballot.expired", "the deadline of a ballot passed without a decision", BallotEnded),
)


class BallotBox(Protocol):
    """Stores ballots. Of all servers, exactly one call decides a ballot."""

    async def vote(
        self, origin: Origin, decision: str, value: str, electorate: Sequence[str], deadline_ms: int
    ) -> Change[VoteResult]:
        """Vote as the actor of `origin`; `electorate` and `deadline_ms` are for a new ballot."""

    async def read(self, workspace: str, given_ms: str, decision: str) -> Ballot: ...

    async def list_open(self, workspace: str, given_ms: str) -> BallotList: ...


@dataclass(frozen=True, slots=True)
class StoreBallots:
    """Ballots in Redis or Valkey."""

    connection: Connection

    async def vote(
        self, origin: Origin, decision: str, value: str, electorate: Sequence[str], deadline_ms: int
    ) -> Change[VoteResult]:
        voters = msgspec.msgpack.encode(sorted(set(electorate)))
        position, voted, *state = await self.connection.change(
            VOTE, origin, decision, msgspec.json.encode(value), voters, deadline_ms
        )
        return Change(position.decode(), VoteResult(**_state_fields(*state), voted=bool(voted)))

    async def read(self, workspace: str, given_ms: str, decision: str) -> Ballot:
        left_ms, fields, votes = await self.connection.run(BALLOT, workspace, given_ms, decision)
        ballot = dict(zip(fields[::2], fields[1::2], strict=True))
        state = _state_fields(
            ballot[b"state"], int(ballot[b"votes"]), int(ballot[b"voters"]), ballot.get(b"value", b"")
        )
        return Ballot(
            **state,
            decision=decision,
            votes={msgspec.json.decode(name[1:]): int(count) for name, count in ballot.items() if name[:1] == b"="},
            missing=sorted(voter.decode() for voter, vote in zip(votes[::2], votes[1::2], strict=True) if not vote),
            expires_in_ms=left_ms if state["state"] == "open" else UNSET,
        )

    async def list_open(self, workspace: str, given_ms: str) -> BallotList:
        total, *rows = await self.connection.run(LIST, workspace, given_ms, LISTED_MAX)
        return BallotList([OpenBallot(name.decode(), *numbers) for name, *numbers in rows], total)


def _state_fields(state: bytes, votes: int, voters: int, value: bytes) -> dict[str, Any]:
    return {
        "state": state.decode(),
        "quorum_reached": 2 * votes > voters,
        "vote_count": votes,
        "voters": voters,
        "final_decision": msgspec.json.decode(value) if value else UNSET,
    }


@handler("system.quorum.vote", consistency=Consistency.AGREED, policy=WAITING, idempotent=True)
async def vote(request: VoteRequest, context: Context, ballots: BallotBox, waits: EventWaits) -> VoteResult:
    """Vote for a value. The value that more than half of all voters have voted for becomes the decision."""
    change = await ballots.vote(
        context.origin(request.instance_id), request.decision, request.value, request.electorate, request.deadline_ms
    )
    result = context.record_change(change)
    if result.state != "open" or not request.timeout_ms:
        return result
    ballot = await _wait(request, context, ballots, waits)
    return VoteResult(
        voted=result.voted,
        **{name: getattr(ballot, name) for name in BallotState.__struct_fields__},
    )


@handler("vote.get", consistency=Consistency.AGREED, changes=False, policy=WAITING)
async def status(request: BallotRequest, context: Context, ballots: BallotBox, waits: EventWaits) -> Ballot:
    """Return a ballot with its votes. With `timeoutMs`, wait for its end."""
    return await _wait(request, context, ballots, waits)


@handler("vote.list", consistency=Consistency.AGREED, changes=False)
async def list_(request: EmptyRequest, context: Context, ballots: BallotBox) -> BallotList:  # noqa: ARG001
    """List the open ballots, those that expire first at the beginning."""
    return await ballots.list_open(context.workspace, context.given_ms)


async def _wait(request: BallotRequest, context: Context, ballots: BallotBox, waits: EventWaits) -> Ballot:
    """Return a ballot when it has ended, or as it is after the timeout of the request."""
    read = partial(ballots.read, context.workspace, context.given_ms, request.decision)
    ballot = AwaitedState(
        request.decision,
        ENDS,
        read,
        is_final=lambda ballot: ballot.state != "open",
        changes_in_s=lambda ballot: ballot.deadline_s,
        name=f"ballot {request.decision}",
    )
    return await waits.wait(context, ballot, request.timeout_ms / 1000)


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
                "a decided ballot",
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
                "one open ballot",
                {},
                {
                    "ballots": [{"decision": "release-1.4", "voteCount": 1, "voters": 3, "expiresInMs": 599_990}],
                    "total": 1,
                },
                given=(_FIRST,),
            ),
        )
    ),
}
