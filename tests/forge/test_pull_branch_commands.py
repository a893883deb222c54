"""`--repair`, `--sandbox`, a takeover and a preview, together with `--pull-requests` on Gitea."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import git, write_files
from tests.integration.work.backlog import Backlog
from tests.support.gitea import WRITER

if TYPE_CHECKING:
    from tests.support.gitea import HostedRepository

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.forge


@pytest.fixture
def backlog(tmp_path: Path, shared: Server, asking: RawClient, hosted: HostedRepository) -> Backlog:
    backlog = Backlog(tmp_path, shared, asking)
    backlog.shop = hosted.clone(tmp_path / "clone")
    backlog.decline_sandbox(backlog.shop)
    backlog.variables["GITEA_TOKEN"] = hosted.gitea.tokens[WRITER]
    return backlog


async def test_other_tasks_wait_for_the_repairs_merge(backlog: Backlog, hosted: HostedRepository) -> None:
    """The repair gets one pull request, also if the command is repeated."""
    hosted.commit("main", {"bad": "bad"})
    backlog.program = (*backlog.program[:-1], "rm -f bad; touch $task")
    await backlog.add("")

    await backlog.work("--repair", "--pull-requests")
    await backlog.work("--repair", "--pull-requests")

    [pull] = hosted.pulls()
    assert backlog.runs == ["t-2"]
    hosted.set_status(hosted.head(pull["number"]), "success")
    hosted.merge(pull["number"])
    assert await backlog.work("--pull-requests") == 0
    assert (backlog.runs, len(hosted.pulls())) == (["t-2", "t-1"], 2)


async def test_the_user_resolves_a_conflict_in_a_takeover(backlog: Backlog, hosted: HostedRepository) -> None:
    """Their work goes to the pull request's branch, and no landing branch appears."""
    await backlog.add("echo ours > list")
    assert await backlog.work("--pull-requests") == 0
    hosted.commit("main", {"list": "theirs\n"})
    takeover = ("task", "takeover", "t-1", *backlog.address)

    await run_command(backlog.shop, *takeover, environment=backlog.variables)
    write_files(Path((await backlog.get("t-1"))["metadata"]["worktree"]["path"]), {"list": "both\n"})
    result = await run_command(backlog.shop, *takeover, "--submit", environment=backlog.variables)

    assert result.code == 0, result
    assert "It is pushed" in result.err
    assert hosted.read("list", hosted.pulls()[0]["head"]["ref"]).split() == ["both"]
    assert "landed" not in git(backlog.shop, "for-each-ref")


async def test_a_pull_request_can_be_tried(backlog: Backlog) -> None:
    """Its preview has its own change, and not that of another pull request."""
    await backlog.add("touch first")
    await backlog.add("touch second")
    assert await backlog.work("--pull-requests") == 0

    words = ("review", "try", "t-2", *backlog.address, "--", "sh", "-c", "test -e second && test ! -e first")
    result = await run_command(backlog.shop, *words, environment=backlog.variables)

    assert result.code == 0, result
    assert "the pull request of t-2" in result.err


@pytest.mark.needs("bwrap")
async def test_a_sandboxed_agent_resolves_a_conflict(backlog: Backlog, hosted: HostedRepository) -> None:
    """The worker notices the moved target by itself, and pushes from outside the sandbox."""
    await backlog.add("if grep '<<<' list; then keep_both_sides list; else echo ours > list; fi")
    assert await backlog.work("--pull-requests", "--sandbox") == 0
    hosted.commit("main", {"list": "theirs\n"})

    assert await backlog.work("--pull-requests", "--sandbox") == 0

    assert hosted.read("list", hosted.pulls()[0]["head"]["ref"]).split() == ["ours", "theirs"]
