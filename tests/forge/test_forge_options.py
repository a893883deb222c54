"""`claudebench work` with `--issues` and `--pull-requests`, and `review` afterwards, as a user types them."""

from __future__ import annotations

import json
import os
import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest
from tests.forge.forge_workers import WORKSPACE, ForgeUser
from tests.integration.command_line import run_command
from tests.integration.repositories import git
from tests.support.gitea import LABEL, STRANGER, WRITER, HostedRepository
from tests.support.terminal import open_terminal
from tests.support.timeouts import timeouts_env

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.command_line import CommandResult

    from claudebench.testing import Server

pytestmark = pytest.mark.forge
BOTH = ("--issues", LABEL, "--pull-requests")
AGENT = ("--", "sh", "-c", "echo done >> $CLAUDEBENCH_TASK")


@dataclass
class ForgeTerminal:
    """A shell in a clone. Its workers poll once an hour, so only an event or the run's end causes a pass."""

    clone: Path
    server: Server
    token: str

    async def type(
        self, *words: str, program: tuple[str, ...] = (), answer: bytes = b"", folder: str = ""
    ) -> CommandResult:
        """Run a command."""
        home = str(self.clone.parent)
        variables = {"HOME": home, "XDG_CONFIG_HOME": home, "GITEA_TOKEN": self.token}
        variables |= timeouts_env(forge_poll_s=3600)
        address = ("--url", self.server.url, "--workspace", "shop")
        result = await run_command(self.clone / folder, *words, *address, *program, given=answer, environment=variables)
        assert "Traceback" not in result.err
        return result

    async def work(self, *options: str, check: str = "true") -> CommandResult:
        """Run a worker until it has nothing to do."""
        return await self.type("work", "--no-sandbox", "--until-empty", "--check", check, *options, program=AGENT)


@pytest.fixture
def terminal(tmp_path: Path, hosted: HostedRepository, server: Server) -> ForgeTerminal:
    return ForgeTerminal(hosted.clone(tmp_path / "shop"), server, hosted.gitea.tokens[WRITER])


async def test_a_first_run_on_a_feature_branch(terminal: ForgeTerminal, hosted: HostedRepository) -> None:
    """One command opens pull requests on top of the remote's main, and each later command reports what waits."""
    git(terminal.clone, "switch", "-c", "feature")
    hosted.commit("main", {"newer": "than the clone\n"})
    hosted.open_issue("Accept durations")
    hosted.open_issue("Accept sizes")
    hosted.open_issue("Document durations", "Depends on #1")
    hosted.open_issue("Add a miner", by=STRANGER)

    run = await terminal.work(*BOTH, "--max-pull-requests", "1", check="test -e newer")

    [pull] = hosted.pulls()
    assert pull["base"]["ref"] == "main"
    assert f'4 issues with the label "{LABEL}"' in run.out
    assert f"#1    opened          {hosted.full_name}#5" in run.out
    assert "1 pull request is open and 1 pull request is not opened yet" in run.err
    assert "t-3   waits           until t-1 is merged" in run.out
    assert "not looked after" in run.out
    assert "t-1   pushed" in run.out
    assert "for review" not in run.err

    listed = (await terminal.type("review")).out
    assert f"pull request #5 · no CI result · {hosted.url}/pulls/5" in listed
    assert f"issue #1 · {hosted.url}/issues/1" in listed
    assert "2 pull requests are not looked after" in listed
    assert "review merge" not in listed
    assert "+done" in (await terminal.type("review", "t-1")).out
    assert "merged through its pull request" in (await terminal.type("review", "merge", "t-1", "--yes")).err
    assert f"type: claudebench work --pull-requests --issues {LABEL}" in (await terminal.work()).out
    assert (await terminal.type("review", "allow", "t-4", "--yes")).code != 0
    assert "Add a miner" in (await terminal.type("review", "allow", "t-4", answer=b"y\n")).out

    hosted.merge(5)
    run = await terminal.work(*BOTH, "--json")

    events = [json.loads(line) for line in run.out.splitlines()]
    assert [event["subject"] for event in events if event["event"] == "merged"] == ["#1"]
    assert len(hosted.pulls("open")) == 3
    assert run.code == 0


async def test_review_decides_about_pull_requests(terminal: ForgeTerminal, hosted: HostedRepository) -> None:
    """A rejection revises the same pull request, and a drop closes it."""
    hosted.open_issue("Accept durations")
    await terminal.work(*BOTH)

    assert "claudebench task list --label issue" in (await terminal.type("task", "why", "#1")).err
    assert "t-1" in (await terminal.type("task", "list", "--label", "issue")).out
    await terminal.type("review", "reject", "t-1", "Once more. Be brief.")
    listing = (await terminal.type("review")).out
    assert "it was sent back: Once more\n" in listing
    assert "rejected" not in listing
    await terminal.work("--pull-requests")
    assert hosted.read("t-1", hosted.head(2)).split() == ["done", "done"]

    assert "#2 would be closed" in (await terminal.type("review", "drop", "t-1")).err
    await terminal.type("review", "drop", "t-1", "--yes")
    assert "not looked after" in (await terminal.type("review")).out
    await terminal.work("--pull-requests")
    assert [pull["state"] for pull in hosted.pulls()] == ["closed"]


async def test_a_ci_file_can_be_read_first(terminal: ForgeTerminal, hosted: HostedRepository) -> None:
    """Review shows the unmasked diff of a stopped change, and `review allow` names the command that pushes it."""
    hosted.open_issue("Add CI")
    agent = ("--", "sh", "-c", "mkdir -p .github/workflows; echo 'password: Ab3dEf7hIj' > .github/workflows/a.yml")
    await terminal.type("work", "--no-sandbox", "--until-empty", "--check", "true", *BOTH, program=agent)

    assert "+password: Ab3dEf7hIj" in (await terminal.type("review", "t-1")).out
    allowed = await terminal.type("review", "allow", "t-1", "--yes")
    assert f"claudebench work --until-empty {' '.join(BOTH)}" in allowed.out


async def test_stepping_through_pull_requests(terminal: ForgeTerminal, hosted: HostedRepository) -> None:
    """`review -i` asks about an outsider's issue, and offers neither approval nor merge for a pull request."""
    hosted.open_issue("Accept durations")
    hosted.open_issue("Add a miner", by=STRANGER)
    await terminal.work(*BOTH)
    home = str(terminal.clone.parent)
    environment = {"PATH": os.environ["PATH"], "HOME": home, "XDG_CONFIG_HOME": home, "GIT_PAGER": "cat"}
    command = (sys.executable, "-m", "claudebench", "review", "-i", "--url", terminal.server.url, "--workspace", "shop")

    async with open_terminal(command, environment, terminal.clone, columns=100, rows=30) as screen:
        await screen.shows("Approve it?")
        await screen.press("n\n")
        await screen.shows("[q]uit")
        assert "pull request #3" in screen.text
        assert "[a]pprove" not in screen.text
        await screen.press("s\n")
        assert await screen.process.wait() == 0


async def test_a_worker_outlasts_an_outage(hosted: HostedRepository, server: Server, tmp_path: Path) -> None:
    """An outage and its end are reported once each, and a task that was created meanwhile gets its pull request."""
    async with server.client(workspace=WORKSPACE) as client:
        with ForgeUser(tmp_path, hosted, server, client) as user:
            user.work(*BOTH)
            await user.wait_for(lambda: "with the label" in user.output)
            with hosted.gitea.down():
                await client.call("task.create", text="WRITE list more")
                await user.wait_for(lambda: "nothing is lost" in user.output and "started" in user.output)
            await user.pull_of("t-1")
            await user.wait_for(lambda: "agents are idle, and polling continues: 1 pull request is open" in user.output)
            assert user.output.count("nothing is lost") == user.output.count("is available again") == 1


async def test_a_mistake_stops_the_start(terminal: ForgeTerminal, hosted: HostedRepository, tmp_path: Path) -> None:
    """An unknown label, an outage, or a missing push right, permission or token gets one line before any check."""

    async def refusal(*options: str) -> str:
        result = await terminal.work(*options, check="touch ~/checked")
        assert result.code != 0
        [line] = (result.out + result.err).splitlines()
        return line

    assert 'no label "agnets"' in await refusal("--issues", "agnets")
    # The forge's API answers, but git finds nobody there, as when an outage begins between the two.
    git(terminal.clone, "config", "http.curloptResolve", f"{urlsplit(hosted.url).netloc}:127.0.0.2")
    assert "origin cannot be reached" in await refusal(*BOTH)
    git(terminal.clone, "config", "--unset", "http.curloptResolve")
    git(terminal.clone, "config", "--unset", "credential.helper")
    assert "cannot push to origin" in await refusal(*BOTH)
    terminal.token = hosted.gitea.tokens[STRANGER]
    assert "no write access" in await refusal(*BOTH)
    for writable, readable in (("issue", "repository"), ("repository", "issue")):
        scopes = [f"write:{writable}", f"read:{readable}", "read:organization", "read:user"]
        terminal.token = hosted.gitea.create_token(WRITER, scopes)
        assert f"write:{readable}" in await refusal(*BOTH)
    terminal.token = ""
    assert "no token" in await refusal(*BOTH)
    assert not (tmp_path / "checked").exists()


async def test_a_first_run_in_a_clone_of_a_fork(
    terminal: ForgeTerminal, hosted: HostedRepository, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The pull request and its branch go to the remote that the default branch tracks, whatever that is named."""
    fork = HostedRepository(hosted.gitea, tmp_path_factory.mktemp("fork"), {"list": "start\n"})
    for repository in (hosted, fork):
        repository.call("POST", "/branches", {"new_branch_name": "master"})
        repository.call("PATCH", "", {"default_branch": "master"})
    git(terminal.clone, "remote", "rename", "origin", "upstream")
    git(terminal.clone, "fetch", "upstream")
    git(terminal.clone, "switch", "master")
    git(terminal.clone, "branch", "--delete", "main")
    git(terminal.clone, "remote", "add", "origin", f"{fork.url}.git")
    await terminal.type("task", "create", "Accept durations")

    await terminal.work("--pull-requests")

    assert ([pull["base"]["ref"] for pull in hosted.pulls()], fork.pulls()) == (["master"], [])


async def test_an_open_pull_request_keeps_the_projects_folder(
    terminal: ForgeTerminal, hosted: HostedRepository
) -> None:
    """A worker for another folder would recheck it with the wrong check, so it starts only after the merge."""
    hosted.commit("main", {"backend/Makefile": "test:\n", "frontend/Makefile": "test:\n"})
    git(terminal.clone, "pull")
    hosted.open_issue("Accept durations")
    words = ("work", "--no-sandbox", "--until-empty", "--check", "true", *BOTH)
    await terminal.type(*words, program=AGENT, folder="backend")

    refused = await terminal.type(*words, program=AGENT, folder="frontend")

    assert "unmerged work for backend/ (t-1)" in refused.err
    hosted.set_status(hosted.head(2), "success")
    hosted.merge(2)
    await terminal.type(*words, program=AGENT, folder="backend")
    assert (await terminal.type(*words, program=AGENT, folder="frontend")).code == 0


async def test_an_open_pull_request_keeps_its_target(terminal: ForgeTerminal, hosted: HostedRepository) -> None:
    """After `--target`, only new pull requests go to the new target. A target that is gone names the option."""
    hosted.call("POST", "/branches", {"new_branch_name": "release"})
    await terminal.type("task", "create", "Accept durations")
    await terminal.work("--pull-requests", "--target", "release")
    await terminal.type("task", "create", "Accept sizes")

    assert "origin/mian does not exist" in (await terminal.work("--pull-requests", "--target", "mian")).err
    run = await terminal.work("--pull-requests", "--target", "main")
    assert "Open pull requests keep the target that they have: t-1." in run.err
    assert sorted(pull["base"]["ref"] for pull in hosted.pulls()) == ["main", "release"]

    await terminal.work("--pull-requests", "--target", "release")
    hosted.call("DELETE", "/branches/release")
    assert "add `--target BRANCH`" in (await terminal.work("--pull-requests")).err
    await terminal.type("task", "create", "Accept dates")
    run = await terminal.work("--pull-requests", "--target", "main")
    assert "The pull request is meant for origin/release, which does not exist" in run.out
    assert "t-3   opened" in run.out
