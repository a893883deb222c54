"""A real worker against the GitHub stand-in: what it requests, and where its token goes."""

from __future__ import annotations

import asyncio
import os
import sys
from asyncio.subprocess import PIPE, STDOUT
from collections import Counter
from contextlib import aclosing
from typing import TYPE_CHECKING
from unittest.mock import Mock

import pytest
from tests.integration.repositories import git
from tests.integration.work.backlog import Backlog
from tests.support.forges import connect
from tests.support.gitea import LABEL, REVIEWER, WRITER
from tests.support.github import GitHubStandIn, token_of

from claudebench.base.machine.forge_tokens import TOKEN_VARIABLES
from claudebench.base.machine.project import Project
from claudebench.client.async_client import AsyncClient
from claudebench.testing import eventually
from claudebench.work.forge.api import rest
from claudebench.work.forge.api.github import DEQUEUED, QUEUED
from claudebench.work.forge.issues.sync import IssueSync
from claudebench.work.forge.pulls.branches import PullRequestBranches
from claudebench.work.forge.pulls.sync import PullRequestSync
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.forge

OPTIONS = ("--issues", LABEL, "--pull-requests")
# Records the environments of a program and of its ancestors, which include its supervisor and the worker.
SPY = """
pid=$$
while [ $pid != $TEST_PID ]; do
    cat /proc/$pid/cmdline /proc/$pid/environ >> ~/$1.seen
    pid=$(awk '/^PPid/ {print $2}' /proc/$pid/status)
done
"""


@pytest.fixture
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client of the workspace `shop`."""
    async with server.client(workspace="shop") as connected:
        yield connected


@pytest.fixture
def backlog(tmp_path: Path, server: Server, client: RawClient, github: GitHubStandIn) -> Backlog:
    """A clone of the stand-in's repository. Each agent creates one file."""
    backlog = Backlog(tmp_path, server, client)
    github.bare = backlog.add_remote()
    git(backlog.shop, "remote", "set-url", "origin", github.repository.url)
    git(backlog.shop, "config", f"url.{github.bare}.insteadOf", github.repository.url)
    backlog.program = (*backlog.program[:-1], "touch $task")
    backlog.variables |= dict.fromkeys(TOKEN_VARIABLES, token_of(WRITER))
    backlog.variables |= {"GH_HOST": github.repository.site, "CLAUDEBENCH_TOKEN": server.operator_token}
    return backlog


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
async def test_no_program_of_a_worker_sees_the_token(backlog: Backlog, github: GitHubStandIn) -> None:
    """Without the sandbox, agent, setup, hook and check find no token in their own or their parents' environments."""
    github.call("POST", "/issues", title="Do it", labels=[LABEL], by=REVIEWER)
    (backlog.home / "spy").write_text(SPY)
    hook = backlog.shop / ".git" / "hooks" / "pre-commit"
    hook.parent.mkdir(exist_ok=True)
    hook.write_text("#!/bin/sh\nsh ~/spy hook\n")
    hook.chmod(0o755)
    # A forked worker would not have the tokens in the memory that /proc shows.
    command = [sys.executable, "-m", "claudebench", "work", *OPTIONS, "--no-sandbox", "--until-empty", *backlog.address]
    command += ["--setup", "sh ~/spy setup", "--check", "sh ~/spy check", "--", "sh", "-c", "sh ~/spy agent; touch new"]
    environment = {**os.environ, **backlog.variables, "TEST_PID": str(os.getpid())}
    worker = await asyncio.create_subprocess_exec(
        *command, cwd=backlog.shop, env=environment, stdout=PIPE, stderr=STDOUT
    )
    output, _ = await worker.communicate()
    assert len(github.call("GET", "/pulls")) == 1, output.decode()
    assert token_of(WRITER) not in output.decode()
    for program in ("agent", "setup", "hook", "check"):
        seen = (backlog.home / f"{program}.seen").read_text()
        assert "--pull-requests" in seen
        assert seen.count(token_of(WRITER)) == 0


@pytest.mark.needs("bwrap")
async def test_issues_bring_the_sandbox_and_its_strict_list(backlog: Backlog, github: GitHubStandIn) -> None:
    """A user who has saved no answer gets both, and the first line says so."""
    (backlog.home / "config/claudebench/projects.toml").unlink()
    github.call("POST", "/issues", title="Do it", labels=[LABEL], by=REVIEWER)
    await backlog.work("--issues", LABEL)

    assert backlog.texts("sandbox")[0].endswith("only the listed hosts")
    assert 'sandbox_network = "listed"' in (backlog.home / "config/claudebench/projects.toml").read_text()
    assert backlog.landed == ["t-1"]


async def test_a_failure_in_the_merge_queue_reaches_the_agent(backlog: Backlog, github: GitHubStandIn) -> None:
    """The head's own CI has passed, but the pull request is not shown as green."""
    await backlog.add("")
    assert await backlog.work("--pull-requests", check="true") == 0
    head = git(backlog.home / "host.git", "rev-parse", github.call("GET", "/pulls/1")["head"]["ref"])
    github.fail_in_merge_queue(head, [QUEUED, DEQUEUED])

    await backlog.work("--pull-requests", check="true")

    feedback = backlog.received("t-1")["feedback"]
    [failure] = feedback["failures"]
    assert (feedback["kind"], failure["workflow"], failure["job"]) == ("ci failed", "CI", "test")
    assert "merge queue" in feedback["request"]
    [record] = (await backlog.client.call("pull_request.list"))["pullRequests"]
    assert record["ci"] == "failed"


async def test_an_idle_hour_costs_no_quota(
    backlog: Backlog, github: GitHubStandIn, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With five issues and their five approved pull requests, GitHub answers every request with 304."""
    for number in range(5):
        github.call("POST", "/issues", title=f"Do thing {number}", labels=[LABEL], by=REVIEWER)
    github.reply("GET /actions/runs", {"workflow_runs": [{"status": "completed", "conclusion": "success"}]})
    assert await backlog.work(*OPTIONS, check="true") == 0
    for pull in github.call("GET", "/pulls"):
        github.call("POST", f"/pulls/{pull['number']}/reviews", event="APPROVE", by=REVIEWER)
    now_s = 0
    monkeypatch.setattr(rest, "monotonic", lambda: now_s)
    monkeypatch.setenv("HOME", str(backlog.home))
    worktrees = Worktrees(await open_checkout(backlog.shop), Project(target="main", check="true"))
    report = Mock()
    async with (
        AsyncClient(server.url, workspace=backlog.address[-1], token=server.operator_token) as user,
        connect(github.repository, "github", token_of(WRITER)) as forge,
    ):
        issues = IssueSync(forge, user, label=LABEL, mask=str, emit=report)
        branches = PullRequestBranches(open_repository(worktrees), user, Mock(), user, forge)
        async with aclosing(PullRequestSync(user, forge, branches, report, open_max=5)) as pulls:

            async def count_replies(minutes: int) -> Counter[int]:
                nonlocal now_s
                github.statuses.clear()
                for _ in range(minutes):
                    now_s += 60
                    await issues.run_pass()
                    await pulls.run_pass()
                    await eventually(lambda: not pulls.is_busy)
                return Counter(github.statuses)

            start = await count_replies(minutes=2)
            report.reset_mock()
            hour = await count_replies(minutes=60)
        records = await PullRequestRecords(user).list_active(github.repository.key)
    assert [(record.state, record.ci) for record in records] == [("open", "passed")] * 5
    report.assert_not_called()
    assert (start[200], hour) == (49, {304: 2472})  # docs/reference/forges.md has these figures
