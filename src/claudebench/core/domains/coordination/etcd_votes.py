"""Votes in etcd, with the rules of `vote.lua`.

A vote is one document, whose `votes` has the voters of each value. While it is open it has a summary, by which every
server finds its deadline. The vote counts as expired only when etcd has committed the expiry, because a vote that was
cast in time can still be on its way to etcd.

A `decision` parameter is the vote's name, such as `release-1.4`. The type `Decision` is unrelated: it is the result of
one atomic change, `(new document, events, reply)`.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, TypedDict

from msgspec import UNSET

from claudebench.core.domains.coordination.votes import (
    ELECTORATE,
    LISTED_MAX,
    OpenVote,
    Vote,
    VoteCast,
    VoteList,
    VoteOpened,
    VoteResult,
    state_fields,
)
from claudebench.core.rpc.context import Change
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, NotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.etcd.documents import Decide, Decision, Documents

KEPT_S = 86_400  # after the end
SWEEP_EVERY_S = 1.0


class VoteDocument(TypedDict):
    """A vote as it is stored in etcd."""

    state: str
    value: str  # the decision, or ''
    voters: int
    votes: dict[str, list[str]]  # value -> the instances that voted for it
    missing: list[str]  # the instances that have not voted
    untilMs: int


@dataclass(frozen=True, slots=True)
class EtcdVotes:
    """A `VoteTable` in etcd."""

    documents: Documents

    async def vote(
        self, origin: Origin, decision: str, value: str, electorate: Sequence[str], deadline_ms: int
    ) -> Change[VoteResult]:
        """Vote for `value` as `origin.actor`, and return the vote's state.

        The first call opens the vote for `deadline_ms`. Its voters are `electorate`, or else the live workers.
        """
        voter = origin.actor
        voters = sorted(set(electorate))
        if not voters and not await self.documents.read(origin.workspace, f"vote/{decision}"):
            alive = await self.documents.connection.run(ELECTORATE, origin.workspace, *origin.script_arguments)
            voters = sorted(instance.decode() for instance in alive)

        def decide(stored: VoteDocument | None, _revision: int, now_ms: int) -> Decision:
            """Open the vote if it is new, expire it if it is overdue, and then count the voter."""
            open_events = []
            if not stored:
                if voter not in voters:
                    raise Conflict(f"{voter} is not a voter; register it first, or add it to the `electorate`")
                stored = VoteDocument(
                    state="open", value="", voters=len(voters), votes={}, missing=voters, untilMs=now_ms + deadline_ms
                )
                open_events = [("vote.opened", decision, VoteOpened(decision, len(voters)))]
            vote, expiry_events, _ = _expire(decision, stored, _revision=0, now_ms=now_ms)
            vote, cast_events, is_counted = _cast(decision, voter, value, vote)
            return vote, [*open_events, *expiry_events, *cast_events], (is_counted, _tally(vote))

        (voted, tally), position = await self._change(origin, decision, decide)
        return Change(position, VoteResult(**state_fields(*tally), voted=voted))

    async def read(self, workspace: str, given_ms: str, decision: str) -> Vote:
        """Return a vote with its counts. If it is overdue, first store that it has expired."""
        vote = await self.documents.read(workspace, f"vote/{decision}")
        now_ms = await self.documents.now_ms(workspace, given_ms)
        if vote and _is_overdue(vote, now_ms):
            vote, _ = await self._change(Origin(workspace, given_ms=given_ms), decision, partial(_expire, decision))
        if not vote:
            raise NotFound("there is no such vote; the first voter opens it", decision=decision)
        return Vote(
            **state_fields(*_tally(vote)),
            decision=decision,
            votes={value: len(voters) for value, voters in vote["votes"].items()},
            missing=vote["missing"],
            expires_in_ms=max(vote["untilMs"] - now_ms, 0) if vote["state"] == "open" else UNSET,
        )

    async def list_open(self, workspace: str, given_ms: str) -> VoteList:
        """Return the open votes, those that expire soonest first."""
        summaries = await self.documents.summaries("vote", workspace)
        now_ms = await self.documents.now_ms(workspace, given_ms)
        votes = [
            OpenVote(name, vote_count, voters, end_ms - now_ms)
            for _, name, (end_ms, vote_count, voters) in summaries
            if end_ms > now_ms
        ]
        return VoteList(sorted(votes, key=lambda vote: vote.expires_in_ms)[:LISTED_MAX], len(votes))

    async def sweep(self) -> None:
        """Expire the overdue votes of all workspaces. If several servers do so, one of them makes the change."""
        given_ms = self.documents.given_ms()
        now_ms = dict[str, int]()
        for workspace, decision, (until_ms, *_) in await self.documents.summaries("vote"):
            if workspace not in now_ms:
                now_ms[workspace] = await self.documents.now_ms(workspace, given_ms)
            if until_ms <= now_ms[workspace]:
                await self._change(Origin(workspace, given_ms=given_ms), decision, partial(_expire, decision))

    async def _change(self, origin: Origin, decision: str, decide: Decide) -> tuple[Any, str]:
        """Apply `decide` to a vote's document atomically. Return its reply and the last event's log position."""
        return await self.documents.change(origin, f"vote/{decision}", decide, keep_s=KEPT_S, summarise=_summarise)


def _cast(decision: str, voter: str, value: str, vote: VoteDocument) -> Decision:
    """Count one voter. Return the new document, its events, and whether the voter's vote counts."""
    # `missing` lists those who have yet to vote. Repeating an earlier vote succeeds and changes nothing.
    if voter not in vote["missing"]:
        previous_value = next((choice for choice, voters in vote["votes"].items() if voter in voters), None)
        if previous_value is None:
            raise Conflict(f"{voter} is not a voter; the voters were fixed when the vote opened")
        if previous_value != value:
            raise Conflict(f"{voter} has voted for another value, and a vote is final", vote=previous_value)
        return vote, [], True
    if vote["state"] != "open":
        return vote, [], False

    supporters = [*vote["votes"].get(value, ()), voter]
    vote = vote.copy()
    vote["votes"] = {**vote["votes"], value: supporters}
    vote["missing"] = [other for other in vote["missing"] if other != voter]
    cast_event = ("vote.cast", decision, VoteCast(decision, voter, value))
    majority = vote["voters"] // 2 + 1
    if len(supporters) >= majority:
        vote["state"] = "decided"
        vote["value"] = value
        return vote, [cast_event, _end_event(decision, vote, value=value)], True
    # The vote is tied once the leading value cannot win even with all outstanding votes.
    best_possible = max(map(len, vote["votes"].values())) + len(vote["missing"])
    if best_possible < majority:
        vote["state"] = "tied"
        return vote, [cast_event, _end_event(decision, vote)], True
    return vote, [cast_event], True


def _expire(decision: str, vote: VoteDocument | None, _revision: int, now_ms: int) -> Decision:
    """Expire a vote if it is overdue. Return the new document, its events, and the document again as the reply."""
    if not vote or not _is_overdue(vote, now_ms):
        return vote, [], vote
    expired = vote.copy()
    expired["state"] = "expired"
    return expired, [_end_event(decision, expired)], expired


def _is_overdue(vote: VoteDocument, now_ms: int) -> bool:
    return vote["state"] == "open" and vote["untilMs"] <= now_ms


def _end_event(decision: str, vote: VoteDocument, **extra_fields: str) -> tuple[str, str, object]:
    """Return the type, subject and payload of the event for a vote that has just ended.

    `extra_fields` are added to the payload, such as the winning `value`.
    """
    payload = {"decision": decision, "votes": _vote_count(vote), "voters": vote["voters"], **extra_fields}
    return f"vote.{vote['state']}", decision, payload


def _vote_count(vote: VoteDocument) -> int:
    return vote["voters"] - len(vote["missing"])


def _tally(vote: VoteDocument) -> tuple[str, int, int, str]:
    """Return the state, the numbers of votes and voters, and the winning value, as `state_fields` takes them."""
    return vote["state"], _vote_count(vote), vote["voters"], vote["value"]


def _summarise(vote: VoteDocument) -> tuple[int, int, int] | None:
    """Return what `list_open` and `sweep` need to know about an open vote, or None if it has ended."""
    if vote["state"] != "open":
        return None
    return vote["untilMs"], _vote_count(vote), vote["voters"]
