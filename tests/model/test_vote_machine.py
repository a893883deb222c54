"""Tests that votes match a model in plain Python, with late votes, changed votes and deadlines."""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar

import pytest
from hypothesis import Phase
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from tests.model.planted_bugs import PlantedBug
from tests.model.store_machine import BUG_SEARCH, run_on_store
from tests.support.consensus import BOTH_ENGINES, Decisions

from claudebench.core.log.stream import EventLog
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, NotFound
from claudebench.server.app import CATALOGUE

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection

WORKSPACE = "w"
DEADLINE_MS = 10_000
VOTERS = ["a", "b", "c", "d", "e"]
DECISIONS = st.sampled_from(["x", "y"])
# The script of each bug, the text that it replaces, and the new text.
BUGS = {
    "a repeated vote counts": ("vote", "if vote ~= '' or state", "if state"),
    "half is a majority": ("vote", "math.floor(voters / 2) + 1", "math.ceil(voters / 2)"),
    "ties stay open": ("vote", "if most + voters - votes < majority", "if false"),
    "late votes count": ("vote", "elseif until_ms <= now_ms", "elseif false"),
}


@dataclass
class VoteModel:
    """All votes of a vote. Its state follows from them."""

    voters: list[str]
    deadline_ms: int
    votes: dict[str, str] = field(default_factory=dict)
    end: str = ""

    def vote(self, voter: str, value: str, now_ms: int) -> bool:
        """Return whether the vote counts."""
        self.pass_time(now_ms)
        if voter not in self.voters or self.votes.get(voter, value) != value:
            raise Conflict
        if not self.end:
            self.votes[voter] = value
            counts = Counter(self.votes.values())
            open_votes = len(self.voters) - len(self.votes)
            if 2 * max(counts.values()) > len(self.voters):
                self.end = "decided"
            elif 2 * (max(counts.values()) + open_votes) <= len(self.voters):
                self.end = "tied"
        return voter in self.votes

    def pass_time(self, now_ms: int) -> None:
        """Expire the vote after its deadline."""
        if not self.end and now_ms >= self.deadline_ms:
            self.end = "expired"


class VoteMachine(RuleBasedStateMachine):
    """Takes random steps with an engine and the model, and compares them."""

    connection: ClassVar[Connection]
    runner: ClassVar[asyncio.Runner]
    consensus: ClassVar[str] = ""

    def run(self, call: Any) -> Any:
        """Wait for a call to the store."""
        return self.runner.get_loop().run_until_complete(asyncio.wait_for(call, 10))

    @initialize()
    def begin(self) -> None:
        """Start without votes."""
        self.now_ms = 1_800_000_000_000
        self.votes: dict[str, VoteModel] = {}
        self.engine = Decisions(self.connection, self.consensus, lambda: str(self.now_ms))
        self.store = self.engine.votes
        self.run(self.connection.command("FLUSHDB"))
        self.run(self.connection.command("HSET", prefix(WORKSPACE) + KEYS["meta"].tail, "test", 1))

    @rule(decision=DECISIONS, voter=st.sampled_from(VOTERS), value=st.sampled_from("nny"), size=st.integers(1, 5))
    def vote(self, decision: str, voter: str, value: str, size: int) -> None:
        """Vote, also twice, for another value, too late, or without the right to vote."""
        new = VoteModel(VOTERS[:size], self.now_ms + DEADLINE_MS)
        found = self.votes.get(decision, new)
        expected: bool | None = None
        try:
            expected = found.vote(voter, value, self.now_ms)
            self.votes[decision] = found
        except Conflict:
            pass
        origin = Origin(WORKSPACE, voter, given_ms=str(self.now_ms))
        try:
            change = self.run(self.store.vote(origin, decision, value, VOTERS[:size], DEADLINE_MS))
            assert (change.result.voted, change.result.state) == (expected, found.end or "open")
        except Conflict:
            assert expected is None

    @rule(ms=st.sampled_from([1, 5_000, DEADLINE_MS]))
    def pass_time(self, ms: int) -> None:
        """Let time pass."""
        self.now_ms += ms

    @rule(decision=DECISIONS)
    def read(self, decision: str) -> None:
        """A vote has the votes and the state of the model, and is in the list while it is open."""
        model = self.votes.get(decision)
        try:
            found = self.run(self.store.read(WORKSPACE, str(self.now_ms), decision))
        except NotFound:
            assert model is None
            return
        assert model
        model.pass_time(self.now_ms)
        assert (found.state, found.votes) == (model.end or "open", Counter(model.votes.values()))
        assert found.missing == [each for each in model.voters if each not in model.votes]
        listed = self.run(self.store.list_open(WORKSPACE, str(self.now_ms)))
        assert (decision in [each.decision for each in listed.votes]) == (not model.end)

    def teardown(self) -> None:
        """Each vote has one event for its beginning, one for each voter, and at most one for its end."""
        self.run(self.engine.close())
        events = self.run(EventLog(self.connection, CATALOGUE).page(WORKSPACE, "", 1_000, ("vote.*",), "")).events
        for decision, model in self.votes.items():
            model.pass_time(self.now_ms)  # a new vote ends those that are overdue
            types = [each.type for each in events if each.subject == decision]
            assert types[: len(model.votes) + 1] == ["vote.opened", *["vote.cast"] * len(model.votes)]
            assert types[len(model.votes) + 1 :] in ([], [f"vote.{model.end}"])


@BOTH_ENGINES
def test_votes_match_their_model(store_socket: str, consensus: str) -> None:
    """Votes decide like their model after any sequence of votes and pauses."""
    machine = type("EngineMachine", (VoteMachine,), {"consensus": consensus})
    run_on_store(machine, store_socket, 60 if consensus else 12, phases=[Phase.generate])


@pytest.mark.soak
@pytest.mark.parametrize("fault", BUGS)
def test_the_vote_machine_finds_a_planted_fault(store_socket: str, monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    """The comparison with the model fails for each planted bug."""
    PlantedBug(*BUGS[fault]).plant(monkeypatch)
    with pytest.raises(AssertionError):
        run_on_store(VoteMachine, store_socket, 500, **BUG_SEARCH)


@pytest.mark.soak
def test_votes_match_their_model_for_long(store_socket: str) -> None:
    """Votes match their model in many long random sequences."""
    run_on_store(VoteMachine, store_socket, int(os.environ.get("SOAK_RUNS", "500")), 100)
