"""Votes in etcd, with the rules of `vote.lua`.

A vote is one document, whose `votes` has the voters of each value. While it is open it has a summary, by which every
server finds its deadline. It counts as expired only when etcd has committed that, because a vote that was cast in time
can still be on its way there.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec import UNSET

from claudebench.core.rpc.context import Change
from claudebench.core.store.origin import Origin
from claudebench.domains.coordination.votes import (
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
from claudebench.errors import Conflict, NotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.etcd.documents import Decide, Decision, Documents

KEPT_S = 86_400  # after the end
SWEEP_EVERY_S = 1.0


@dataclass(frozen=True, slots=True)
class EtcdVotes:
    documents: Documents

    async def vote(
        self, origin: Origin, decision: str, value: str, electorate: Sequence[str], deadline_ms: int
    ) -> Change[VoteResult]:
        me = origin.actor
        voters = sorted(set(electorate))
        if not voters and not await self.documents.read(origin.workspace, f"vote/{decision}"):
            alive = await self.documents.connection.run(ELECTORATE, origin.workspace, *origin.script_arguments)
            voters = sorted(each.decode() for each in alive)

        def decide(stored: Any, _revision: int, now_ms: int) -> Decision:
            if not stored and me not in voters:
                raise Conflict(f"{me} is not a voter; register it first, or add it to the `electorate`")
            new = {"state": "open", "value": "", "voters": len(voters), "votes": {}, "missing": voters}
            vote, expired, _ = _expire(decision, stored or {**new, "untilMs": now_ms + deadline_ms}, 0, now_ms)
            vote, cast, is_counted = _cast(decision, me, value, vote)
            opened = [] if stored else [("vote.opened", decision, VoteOpened(decision, len(voters)))]
            return vote, [*opened, *expired, *cast], (is_counted, _tally(vote))

        (voted, tally), position = await self._change(origin, decision, decide)
        return Change(position, VoteResult(**state_fields(*tally), voted=voted))

    async def read(self, workspace: str, given_ms: str, decision: str) -> Vote:
        vote = await self.documents.read(workspace, f"vote/{decision}")
        now_ms = await self.documents.now_ms(workspace, given_ms)
        if _is_overdue(vote, now_ms):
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
        found = await self.documents.summaries("vote", workspace)
        now_ms = await self.documents.now_ms(workspace, given_ms)
        votes = [OpenVote(name, cast, of, end_ms - now_ms) for _, name, (end_ms, cast, of) in found if end_ms > now_ms]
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
        return await self.documents.change(origin, f"vote/{decision}", decide, keep_s=KEPT_S, summarise=_summarise)


def _cast(decision: str, voter: str, value: str, vote: Any) -> Decision:
    """The reply is whether the vote of this voter counts."""
    if voter not in vote["missing"]:
        former = next((each for each, voters in vote["votes"].items() if voter in voters), None)
        if former is None:
            raise Conflict(f"{voter} is not a voter; the voters were fixed when the vote opened")
        if former != value:
            raise Conflict(f"{voter} has voted for another value, and a vote is final", vote=former)
        return vote, [], True
    if vote["state"] != "open":
        return vote, [], False
    votes = {**vote["votes"], value: [*vote["votes"].get(value, ()), voter]}
    vote = {**vote, "votes": votes, "missing": [each for each in vote["missing"] if each != voter]}
    cast = ("vote.cast", decision, VoteCast(decision, voter, value))
    majority = vote["voters"] // 2 + 1
    if len(votes[value]) >= majority:
        return (
            {**vote, "state": "decided", "value": value},
            [cast, _ended(decision, "decided", vote, value=value)],
            True,
        )
    if max(map(len, votes.values())) + len(vote["missing"]) < majority:
        return {**vote, "state": "tied"}, [cast, _ended(decision, "tied", vote)], True
    return vote, [cast], True


def _expire(decision: str, vote: Any, _revision: int, now_ms: int) -> Decision:
    """The reply is the vote."""
    if not _is_overdue(vote, now_ms):
        return vote, [], vote
    expired = {**vote, "state": "expired"}
    return expired, [_ended(decision, "expired", vote)], expired


def _is_overdue(vote: Any, now_ms: int) -> bool:
    return bool(vote and vote["state"] == "open" and vote["untilMs"] <= now_ms)


def _ended(decision: str, state: str, vote: Any, **more: str) -> tuple[str, str, object]:
    return f"vote.{state}", decision, {"decision": decision, "votes": _tally(vote)[1], "voters": vote["voters"], **more}


def _tally(vote: Any) -> tuple[str, int, int, str]:
    return vote["state"], vote["voters"] - len(vote["missing"]), vote["voters"], vote["value"]


def _summarise(vote: Any) -> object:
    return (vote["untilMs"], *_tally(vote)[1:3]) if vote["state"] == "open" else None
