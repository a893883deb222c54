"""The real `claudebench work`, while pull requests change at inconvenient moments."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from claudebench.client.records.pull_request import PullRequestFeedback

if TYPE_CHECKING:
    from tests.forge.forge_workers import ForgeUser

pytestmark = pytest.mark.forge


async def run_until_empty(user: ForgeUser, *options: str) -> int:
    user.expects_exits = True
    process = user.work("--until-empty", *options).process
    await user.wait_for(lambda: process.poll() is not None)
    return process.returncode


async def test_a_plain_run_does_not_wait_for_a_poller(forge_user: ForgeUser) -> None:
    """It ends if a revision's pull request was merged unnoticed. The next run with the option records the merge."""
    await forge_user.call("task.create", text="First", description="WRITE first draft")
    assert await run_until_empty(forge_user, "--pull-requests") == 0
    pull = await forge_user.pull_of("t-1")
    await forge_user.records.deliver(pull.series, PullRequestFeedback(kind="review", keys=["1"], reason="Improve it"))
    forge_user.hosted.merge(pull.number)

    assert await run_until_empty(forge_user) == 1
    assert await run_until_empty(forge_user, "--pull-requests") == 0

    assert len(forge_user.conversations("t-1")) == 1


async def test_a_revision_survives_a_comment_and_a_merge(forge_user: ForgeUser) -> None:
    """A second comment does not look like a cancellation. Work that misses the merge continues without a delay."""
    hosted = forge_user.hosted
    await forge_user.call("task.create", text="First", description="WRITE first draft")
    with (forge_user.home / "agent.sh").open("a") as agent:
        agent.write("while [ -e ~/hold ]; do sleep 0.1; done")
    poller = forge_user.work("--pull-requests")
    pull = await forge_user.pull_of("t-1")
    (forge_user.home / "hold").touch()
    hosted.comment(pull.number, "WRITE first better")
    await forge_user.wait_for(lambda: len(forge_user.conversations("t-1")) == 2)
    hosted.comment(pull.number, "WRITE first best")
    await forge_user.wait_for(lambda: len(forge_user.conversations("t-1")) == 3)
    assert "cancelled" not in forge_user.output

    forge_user.expects_exits = True
    poller.kill()
    forge_user.work()
    await forge_user.wait_for(lambda: len(forge_user.conversations("t-1")) == 4)
    hosted.merge(pull.number)
    (forge_user.home / "hold").unlink()
    await forge_user.wait_for_task("t-1", lambda task: "runAt" in task)
    poller.start()

    await forge_user.wait_for(lambda: len(hosted.pulls()) == 2)
    await forge_user.wait_for_line(await forge_user.pull_of("t-1"), "first", "best")


async def test_the_queue_resumes_with_the_forge(forge_user: ForgeUser) -> None:
    """After an outage, a paused merge queue does not wait for the end of its backoff."""
    backoff = {f"claudebench.work.runner.runner.REPAIR_CHECK_{bound}_S": 3600 for bound in ("FIRST", "MAX")}
    await forge_user.call("task.create", text="First", description="WRITE first draft")
    forge_user.work("--pull-requests", PYTEST_CONSTANTS=json.dumps(backoff))
    await forge_user.pull_of("t-1")

    with forge_user.hosted.gitea.down():
        await forge_user.call("task.create", text="Second", description="WRITE second draft")
        await forge_user.wait_for(lambda: "paused" in forge_user.output and "nothing is lost" in forge_user.output)

    await forge_user.pull_of("t-2")
