"""`system.quorum.*` over HTTP: several instances decide something by a majority."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.consensus import BOTH_ENGINES

from claudebench.errors import Conflict, NotFound
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

pytestmark = BOTH_ENGINES
VOTERS = ["ada", "bob", "eve"]


async def test_one_voter_cannot_decide_alone(asking: RawClient) -> None:
    """A repeated vote counts once, and a vote cannot be changed."""
    vote: dict[str, Any] = {"decision": "release", "electorate": VOTERS, "instanceId": "ada"}

    votes = [await asking.call("system.quorum.vote", value="yes", **vote) for _ in range(3)]

    expected = {"voted": True, "state": "open", "quorumReached": False, "voteCount": 1, "voters": 3}
    assert votes == [expected] * 3
    with pytest.raises(Conflict, match="has voted for another value") as refused:
        await asking.call("system.quorum.vote", value="no", **vote)
    assert refused.value.data["vote"] == "yes"


async def test_questions_have_separate_votes(asking: RawClient) -> None:
    """Votes on one question do not count for another one."""
    for decision, instance in (("release", "ada"), ("rollback", "bob")):
        result = await asking.call(
            "system.quorum.vote", decision=decision, value="yes", electorate=VOTERS, instanceId=instance
        )
        assert result["state"] == "open"


async def test_the_voters_are_the_instances_that_were_alive_at_the_first_vote(asking: RawClient) -> None:
    """An instance that registers later cannot vote, and does not change the majority."""
    for name in VOTERS:
        await asking.call("system.register", instanceId=name, roles=["worker"])
    first = await asking.call("system.quorum.vote", decision="d", value="yes", instanceId="ada")
    await asking.call("system.register", instanceId="new", roles=["worker"])

    with pytest.raises(Conflict, match="new is not a voter"):
        await asking.call("system.quorum.vote", decision="d", value="yes", instanceId="new")
    second = await asking.call("system.quorum.vote", decision="d", value="yes", instanceId="bob")

    assert (first["voters"], first["state"]) == (3, "open")
    assert (second["voters"], second["state"], second["finalDecision"]) == (3, "decided", "yes")


async def test_a_vote_can_wait_for_the_decision(shared: Server, asking: RawClient) -> None:
    """All voters that wait get the same decision, which has one event, on every connection."""
    vote: dict[str, Any] = {"decision": "leader", "electorate": [*VOTERS, "tom", "uma"], "timeoutMs": 60_000}

    async def cast(instance: str, value: str) -> Any:
        async with shared.client(workspace=asking.path.split("/")[2]) as client:
            return await client.call("system.quorum.vote", value=value, instanceId=instance, **vote)

    async with asyncio.TaskGroup() as group:
        early = [group.create_task(cast(*vote)) for vote in (("ada", "a"), ("bob", "b"), ("eve", "a"))]
        await eventually(lambda: _vote_count(asking, 3))
        watcher = group.create_task(asking.call("vote.get", decision="leader", timeoutMs=60_000))
        last = await cast("tom", "a")

    late = await asking.call("system.quorum.vote", value="b", instanceId="uma", **vote)
    results = [each.result() for each in early] + [last]
    assert [(each["voted"], each["state"], each["finalDecision"]) for each in results] == [(True, "decided", "a")] * 4
    assert (watcher.result()["votes"], watcher.result()["missing"]) == ({"a": 3, "b": 1}, ["uma"])
    assert (late["voted"], late["finalDecision"]) == (False, "a")
    events = (await asking.call("event.list", types=["vote.*"]))["events"]
    assert [each["type"] for each in events] == ["vote.opened", *["vote.cast"] * 4, "vote.decided"]


async def _vote_count(client: RawClient, count: int) -> bool:
    try:
        return bool((await client.call("vote.get", decision="leader"))["voteCount"] == count)
    except NotFound:
        return False


async def test_a_vote_without_a_majority_expires_by_itself(asking: RawClient) -> None:
    """A call that waits for a decision returns when the deadline passes, although nobody calls the server."""
    vote = {"decision": "d", "value": "yes", "instanceId": "ada", "electorate": VOTERS}

    result = await asking.call("system.quorum.vote", deadlineMs=1_000, timeoutMs=60_000, **vote)

    assert (result["state"], result["voteCount"]) == ("expired", 1)


async def test_a_vote_that_nobody_reads_has_an_event_for_its_end(asking: RawClient) -> None:
    """The server ends a vote after its deadline."""
    await asking.call(
        "system.quorum.vote", decision="d", value="yes", instanceId="ada", electorate=VOTERS, deadlineMs=1_000
    )

    async def ends() -> Any:
        return (await asking.call("event.list", types=["vote.expired"]))["events"]

    assert [each["payload"] for each in await eventually(ends)] == [{"decision": "d", "votes": 1, "voters": 3}]
