"""From issues to merged pull requests, with the real `claudebench work` and a real Gitea."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.forge.forge_workers import QUESTION
from tests.forge.ten_issues import TenIssues
from tests.support.git import git
from tests.support.gitea import LABEL

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from pathlib import Path

    from tests.forge.forge_workers import ForgeUser

pytestmark = pytest.mark.forge


def files_with(text: str, folder: Path) -> list[Path]:
    return [path for path in folder.rglob("*") if path.is_file() and text.encode() in path.read_bytes()]


async def test_ten_issues_reach_main(forge_user: ForgeUser) -> None:
    """Each issue ends as the team decides, in one conversation, and the token stays in the worker."""
    issues = TenIssues(forge_user)
    worker = forge_user.work("--issues", LABEL, "--pull-requests", "--agents", "3")

    await issues.play()

    await issues.verify()
    runs = {number: forge_user.conversations(await forge_user.task_of(number)) for number in issues.numbers}
    assert {len(set(conversations)) for conversations in runs.values()} == {1}
    assert [len(runs[number]) for number in (issues.early, issues.red, issues.tweaked, issues.workflow)] == [1, 2, 2, 1]
    worker.stop()
    await forge_user.server.stop()
    assert (forge_user.seen / "check.env").exists()
    assert files_with("WRITE early approved", forge_user.server.data_dir), "the server's data can be searched"
    assert forge_user.server.data_dir.is_relative_to(forge_user.home)
    assert not files_with(forge_user.token, forge_user.home)


async def test_a_member_takes_an_issue_to_its_merge(forge_user: ForgeUser) -> None:
    """On a team server, a member's rights are enough for the import, a review and the merge."""
    hosted = forge_user.hosted
    issue = hosted.open_issue("Write prose", "WRITE prose draft")
    await forge_user.join_as_member("alice")
    forge_user.work("--issues", LABEL, "--pull-requests")

    task_id = await forge_user.task_of(issue)
    pull = await forge_user.pull_of(task_id)
    hosted.review(pull.number, "REQUEST_CHANGES", "WRITE prose revised")
    await forge_user.wait_for_line(pull, "prose", "revised")
    hosted.merge(pull.number)
    await forge_user.pull_of(task_id, "merged")

    assert hosted.read("prose").split() == ["draft", "revised"]
    assert (await forge_user.call("task.get", id=task_id))["assignedTo"].startswith("alice/")
    assert "forge problem" not in forge_user.output
    assert "#1 Write prose" in forge_user.output


async def test_issues_without_pull_requests(forge_user: ForgeUser) -> None:
    """With `--issues` alone, work lands in the clone and nothing is pushed. Removing the label cancels a task."""
    hosted = forge_user.hosted
    hosted.open_issue("Not for agents", "WRITE other work", labelled=False)
    wanted = hosted.open_issue("Wanted", "WRITE wanted work")
    vague = hosted.open_issue("Vague")
    worker = forge_user.work("--issues", LABEL)

    await forge_user.wait_for_task(await forge_user.task_of(wanted), lambda task: task["status"] == "completed")
    await forge_user.wait_for(lambda: any(QUESTION in comment["body"] for comment in hosted.comments(vague)))
    hosted.remove_label(vague)
    await forge_user.wait_for_task(await forge_user.task_of(vague), lambda task: task["status"] == "cancelled")

    assert git(worker.clone, "ls-tree", "--name-only", LANDED).split() == ["list", "wanted"]
    assert hosted.branches() == ["main"]


async def test_pull_requests_without_issues(forge_user: ForgeUser) -> None:
    """With `--pull-requests` alone, the user's own task gets a pull request, and no issue is imported."""
    hosted = forge_user.hosted
    hosted.open_issue("Labelled", "WRITE other work")
    task = await forge_user.call("task.create", text="By hand", description="WRITE own draft")
    forge_user.work("--pull-requests")

    pull = await forge_user.pull_of(task["id"])
    hosted.review(pull.number, "REQUEST_CHANGES", "WRITE own revised")
    await forge_user.wait_for_line(pull, "own", "revised")
    hosted.merge(pull.number, "merge")
    await forge_user.pull_of(task["id"], "merged")

    assert hosted.files() == ["list", "own"]
    assert "Closes" not in hosted.pull(pull.number)["body"]
    assert len((await forge_user.call("task.list"))["tasks"]) == 1
