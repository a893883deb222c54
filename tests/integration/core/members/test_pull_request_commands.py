"""The commands pull_request.* through the worker's client: who may write, and what users and agents see."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from msgspec import convert
from msgspec.structs import replace
from tests.support.sample_changes import PULL_URL, add_pull_request

from claudebench.cli.commands.task import print_explanation
from claudebench.client.generated.types import TaskExplanation
from claudebench.client.records.change import FailedRun, LineComment
from claudebench.client.records.pull_request import PullRequestFeedback, PullRequestState
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.client.worker.open_tasks import expects_task
from claudebench.client.worker.registration import WorkerProfile
from claudebench.errors import Conflict, Unauthorized
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords

if TYPE_CHECKING:
    from tests.support.team import Team


REVIEW = PullRequestFeedback(kind="review", keys=["review-1"], reason="Rename it")


async def test_only_the_user_writes_a_pull_request(team: Team) -> None:
    """A member's own token writes the record, and instructs the agent. Agents and colleagues only read it."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    record = await add_pull_request(ada.person)
    await PullRequestRecords(ForwardedCommands(ada.person.call)).deliver(record.series, REVIEW)
    task = (await ada.agents.call("task.claim", instanceId="worker-1"))["task"]

    for caller in (ada.agents, team.agents, bob.person):
        records = PullRequestRecords(ForwardedCommands(caller.call))
        assert await records.list_active()
        with pytest.raises(Unauthorized):
            await records.assign("t-1", task["epoch"], record.repository, "main")
        with pytest.raises(Unauthorized):
            await records.record(replace(record, state=PullRequestState.CLOSED))
        with pytest.raises(Unauthorized):
            await records.deliver(record.series, REVIEW)
    assert await PullRequestRecords(ForwardedCommands(bob.person.call)).list_active(writable=True) == []
    assert await PullRequestRecords(ForwardedCommands(team.operator.call)).list_active(writable=True) == []
    assert (await ada.agents.call("task.get", id="t-1"))["comments"][0]["isInstruction"]


async def test_a_waiting_task_names_the_pull_request(team: Team, capsys: pytest.CaptureFixture[str]) -> None:
    """`task why`, an approval and a merge request name the URL. A worker does not wait for the dependent."""
    user = (await team.add("ada")).person
    await add_pull_request(user)
    await user.call("task.create", text="Use it", dependsOn=["t-1"])
    await user.call("issue.import", repository="r", number=1, url="https://forge.example/1", title="a", author="b")

    for task_id in ("t-1", "t-2", "t-3"):
        print_explanation(convert(await user.call("task.why", id=task_id), TaskExplanation))
    printed = capsys.readouterr().out
    assert f"Pull request: {PULL_URL} (open, CI passed)" in printed
    assert f"It waits for the merge of {PULL_URL}." in printed
    assert "Issue: https://forge.example/1 (open)" in printed
    with pytest.raises(Conflict, match=PULL_URL):
        await user.call("change.approve", id="t-1", digest="")
    with pytest.raises(Conflict, match=PULL_URL):
        await user.call("change.request_merge", changes=[{"id": "t-1", "digest": ""}])
    worker = WorkerProfile(instance_id="ada/w", capacity=1, dead_after_ms=1_000)
    assert not await expects_task(ForwardedCommands(user.call), worker)


async def test_huge_feedback_is_delivered(team: Team) -> None:
    """Feedback beyond every limit arrives shortened, with the log's end and a note about what is missing."""
    user = (await team.add("ada")).person
    record = await add_pull_request(user)
    comments = [LineComment(path="src/a.py", line=line, text="µ " * 3_000) for line in range(300)]
    failures = [FailedRun(job="µ" * 9_000, output="\ud800 " * 60_000 + "1 failed")] * 30
    huge = replace(REVIEW, reason="µ " * 600_000, failures=failures, comments=comments)

    assert await PullRequestRecords(ForwardedCommands(user.call)).deliver(record.series, huge) == "delivered"
    change = await user.call("change.get", id="t-1")
    instruction = (await user.call("task.get", id="t-1"))["comments"][0]["text"]
    assert change["reviewFailures"][0]["output"].endswith("1 failed")
    assert f'On "src/a.py", line {len(change["reviewComments"])}: µ' in instruction
    assert "line comments did not fit" in instruction
