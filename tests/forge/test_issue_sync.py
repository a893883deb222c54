"""Issues on a real Gitea and their tasks stay in step."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from unittest.mock import patch
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import git
from tests.integration.work.backlog import Backlog
from tests.support.forges import connect
from tests.support.gitea import LABEL, REVIEWER, STRANGER, WRITER, wait_until
from tests.support.progress_lines import as_line

from claudebench.client.async_client import AsyncClient
from claudebench.work.forge.api.discovery import parse_issue_url
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.issues.questions import INVITATION, OPEN_MARKER
from claudebench.work.forge.issues.records import list_open_issues
from claudebench.work.forge.issues.sync import IssueSync
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import LANDED
from claudebench.work.runner.screening import write_question

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.forge.forge_workers import ForgeUser
    from tests.integration.command_line import CommandResult
    from tests.support.gitea import GiteaServer, HostedRepository

    from claudebench.testing import Server
    from claudebench.work.forge.api.model import Forge

pytestmark = pytest.mark.forge


@dataclass
class FollowedTracker:
    """A forge and a workspace. `lines` are the workers' reports."""

    forge: Forge
    user: AsyncClient
    lines: list[str] = field(default_factory=list)

    def worker(self, label: str | None = LABEL) -> IssueSync:
        """Return a worker that has just started."""
        return IssueSync(
            self.forge,
            self.user,
            label=label,
            mask=lambda text: text.replace("hunter2", "masked"),
            emit=lambda event: self.lines.append(as_line(event)),
        )

    async def column(self, name: str) -> list[Any]:
        """Return one field of each task, oldest first."""
        return [task.get(name) for task in (await self.user.call("task.list", order="asc"))["tasks"]]

    async def instructions(self, task_id: str = "t-1") -> list[str]:
        """Return the last line of each instruction on a task."""
        comments = (await self.user.call("task.get", id=task_id)).get("comments", [])
        return [comment["text"].splitlines()[-1] for comment in comments if comment.get("isInstruction")]

    async def claim(self) -> dict[str, Any]:
        """Claim a task, and return its id and epoch."""
        await self.user.call("system.register", id="w", roles=["worker"])
        task = (await self.user.call("task.claim", instanceId="w"))["task"]
        return {"id": task["id"], "epoch": task["epoch"]}

    async def ask(self, question: str) -> None:
        """Let the next task ask a question."""
        await self.user.call("task.ask", question=question, **await self.claim())


@pytest.fixture
async def tracker(shared: Server, gitea: GiteaServer, hosted: HostedRepository) -> AsyncIterator[FollowedTracker]:
    """The hosted repository's tracker, and a new workspace."""
    address = parse_issue_url(f"{hosted.url}/issues/1")
    assert address
    async with (
        connect(address[0], "gitea", gitea.tokens[WRITER]) as forge,
        AsyncClient(shared.url, workspace=uuid4().hex, token=shared.operator_token) as user,
    ):
        yield FollowedTracker(forge, user)


async def test_labelled_issues_become_tasks(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """Two workers import each labelled issue once, oldest first, and an idle pass reads only the list."""
    hosted.comment(hosted.open_issue("First"), "Hello")
    hosted.open_issue("Unlabelled", labelled=False)
    hosted.edit(hosted.open_issue("Harmless", by=STRANGER), by=STRANGER, title="EVIL")
    hosted.open_issue("Last")
    hosted.commit("topic", {"a": "a"})
    hosted.add_label(hosted.open_pull("topic"))
    with pytest.raises(ForgeError, match="agnets"):
        await tracker.worker("agnets").run_pass()
    worker = tracker.worker()
    await asyncio.gather(worker.run_pass(), tracker.worker(LABEL.upper()).run_pass())
    assert await tracker.column("text") == ["First", "Issue #3, by an outsider", "Last"]
    assert await tracker.instructions() == ["Hello"]
    summary = f'3 issues with the label "agents" in {hosted.full_name} · #3 was written by an outsider and needs you'
    assert f"issues {summary}" in tracker.lines
    assert "EVIL" not in str(tracker.lines)
    with patch.multiple(tracker.forge, get_issue=None, list_comments=None):
        await worker.run_pass()


async def test_withdrawal_needs_proof(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """A closed, unlabelled or deleted issue cancels its task, but an incomplete list or another label does not."""
    for title in ("closed", "unlabelled", "deleted"):
        hosted.open_issue(title)
    worker = tracker.worker()
    await worker.run_pass()
    hosted.call("POST", "/labels", {"name": "other", "color": "#000000"})
    await tracker.worker("other").run_pass()
    with patch.object(tracker.forge, "list_issues", return_value=[]):
        await worker.run_pass()
    assert await tracker.column("status") == ["pending"] * 3
    hosted.close(1)
    hosted.remove_label(2)
    hosted.call("DELETE", "/issues/3")
    await worker.run_pass()
    assert await tracker.column("status") == ["cancelled"] * 3
    hosted.edit(1, state="open")
    hosted.add_label(2)
    await worker.run_pass()
    assert await tracker.column("status") == ["pending", "pending", "cancelled"]


async def test_own_merge_cancels_nothing(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """An issue that its pull request has closed keeps its task, but one with an open pull request loses it."""
    pulls = []
    for number in (hosted.open_issue("merged"), hosted.open_issue("open")):
        await tracker.worker().run_pass()
        held = await tracker.claim()
        records = PullRequestRecords(tracker.user)
        record = await records.assign(held["id"], held["epoch"], tracker.forge.repository.key, "main")
        assert record
        hosted.commit(record.branch, {f"file{number}": "a"})
        pulls.append(hosted.open_pull(record.branch, body=f"Closes #{number}"))
        await tracker.user.call("task.ask", question="Wait", **held)
    await tracker.worker().run_pass()
    hosted.merge(pulls[0])
    assert hosted.issue(1)["state"] == "closed"
    hosted.close(2)
    await tracker.worker().run_pass()
    assert await tracker.column("status") == ["pending", "cancelled"]
    assert "needs no answer" in hosted.comments(2)[-1]["body"]


async def test_partial_work_is_shown_on_its_issue(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """The comment states what is left and how to submit the work, and a writer's reply continues it."""
    hosted.open_issue("Fix it")
    await tracker.worker().run_pass()
    held = await tracker.claim()
    await tracker.user.call("task.update", id=held["id"], updates={"metadata": {"worktree": {"path": "/work/t-1"}}})
    await tracker.user.call("task.ask", question="The tests remain", kind="partial", **held)
    await tracker.worker().run_pass()
    for text in ("only a part", "The tests remain", "claudebench task takeover t-1 --submit"):
        assert text in hosted.comments(1)[-1]["body"]
    hosted.comment(1, "Add them")
    await tracker.worker().run_pass()
    assert "question" not in await tracker.user.call("task.get", id=held["id"])


async def test_writers_words_arrive_once(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """Writers' comments and edits reach a running task once, without others' text, and reopen no finished task."""
    hosted.open_issue("Fix it", "Old <!-- EVIL -->")
    worker = tracker.worker()
    await worker.run_pass()
    held = await tracker.claim()
    hosted.comment(1, "EVIL", by=STRANGER)
    comment = hosted.comment(1, "> EVIL\n\nUse tabs <!-- EVIL -->")
    hosted.edit(1, body="New")
    await worker.run_pass()
    await tracker.worker().run_pass()
    assert await tracker.instructions() == ["New", "Use tabs"]
    assert "EVIL" not in str(await tracker.user.call("event.list"))
    hosted.call("PATCH", f"/issues/comments/{comment['id']}", {"body": "Use spaces"}, by=REVIEWER)
    await worker.run_pass()
    assert await tracker.instructions() == ["New", "Use tabs", "Use spaces"]
    await tracker.user.call("task.complete", **held)
    hosted.comment(1, "Thanks")
    await worker.run_pass()
    assert await tracker.column("status") == ["completed"]
    assert "review reject t-1" in tracker.lines[-1]


async def test_dependencies_come_first(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """An issue waits for a newer one and for a person's open issue, and a cycle stops nothing."""
    hosted.open_issue("a", "Depends on #2")
    hosted.open_issue("b", "Blocked by #1")
    hosted.open_issue("by hand", labelled=False)
    hosted.open_issue("c", "Depends on #3")
    hosted.open_issue("d", "Depends on #4")
    worker = tracker.worker()
    await worker.run_pass()
    assert await tracker.column("text") == ["b", "a"]
    hosted.close(3)
    await worker.run_pass()
    assert await tracker.column("dependsOn") == [[], ["t-1"], [], ["t-3"]]


async def test_reply_answers_its_question(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """A question appears once, and only a writer's later reply answers it, also if the worker dies meanwhile."""
    hosted.open_issue("Fix it")
    worker = tracker.worker()
    await worker.run_pass()
    await tracker.ask("Is it hunter2, @everyone?")
    hosted.comment(1, "Earlier")
    await worker.run_pass()
    hosted.comment(1, "EVIL", by=STRANGER)
    await tracker.worker().run_pass()
    _, question, _ = (comment["body"] for comment in hosted.comments(1))
    assert "hunter2" not in question
    assert "@everyone" not in question
    assert await tracker.column("question") != [None]

    hosted.comment(1, "> " + question.replace("\n", "\n> ") + "\n\nYes", by=WRITER)
    with patch.object(tracker.forge, "edit_comment", side_effect=InterruptedError), pytest.raises(InterruptedError):
        await worker.run_pass()
    await tracker.ask("And now?")
    await tracker.worker().run_pass()
    await worker.run_pass()
    assert await tracker.instructions() == ["Earlier", "Yes"]
    assert f"Answered by `{WRITER}`" in hosted.comments(1)[1]["body"]
    assert hosted.comments(1)[-1]["body"].endswith(f"{INVITATION} {OPEN_MARKER}")

    await tracker.user.call("task.answer", id="t-1", text="Private")
    await tracker.ask(write_question("t-1", []))
    await worker.run_pass()
    assert hosted.comments(1)[-1]["body"].endswith("And now?\n\n_Answered in ClaudeBench._")


async def test_parts_ask_in_turn(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """Two parts' questions appear one after the other, and one reply answers only the first."""
    hosted.open_issue("Fix it")
    worker = tracker.worker()
    await worker.run_pass()
    await tracker.user.call("task.split", parts=[{"text": "a"}, {"text": "b"}], **await tracker.claim())
    await tracker.ask("First?")
    await tracker.ask("Second?")
    await worker.run_pass()
    await worker.run_pass()
    hosted.comment(1, "Yes")
    await worker.run_pass()
    assert await tracker.instructions("t-2") == ["Yes"]
    assert await tracker.instructions("t-3") == []
    assert "Second?" in hosted.comments(1)[2]["body"]


async def test_import_by_url(
    tracker: FollowedTracker, hosted: HostedRepository, gitea: GiteaServer, tmp_path: Path
) -> None:
    """`task import URL` shows an outsider's raw text only to the user, and the approved task needs no label."""
    clone = hosted.clone(tmp_path / "clone")
    hosted.open_issue("Fix it", "Please <!-- hidden\u200b -->", by=STRANGER)

    async def run(answer: bytes, **variables: str) -> CommandResult:
        words = ("task", "import", f"{hosted.url}/issues/1", "--url", tracker.user.url)
        variables |= {"CLAUDEBENCH_WORKSPACE": tracker.user.workspace, "GITEA_TOKEN": gitea.tokens[WRITER]}
        return await run_command(clone, *words, given=answer, environment=variables)

    by_agent = await run(b"y\n", CLAUDEBENCH_TASK="t-9")
    assert by_agent.code
    assert "Please" not in by_agent.out
    declined = await run(b"\n")
    assert "<!-- hidden\\u200b -->" in declined.out, declined
    assert await tracker.column("text") == ["Issue #1, by an outsider"]
    await run(b"y\n")
    await tracker.worker().run_pass()
    hosted.remove_label(1)
    hosted.edit(1, by=STRANGER, title="EVIL")
    await tracker.worker().run_pass()
    assert await tracker.column("text") == ["Fix it"]
    assert await tracker.column("status") == ["pending"]
    hosted.close(1)
    await tracker.worker(None).run_pass()
    assert await tracker.column("status") == ["cancelled"]


async def test_pushed_commit_closes_its_issue(
    tracker: FollowedTracker, hosted: HostedRepository, shared: Server, tmp_path: Path
) -> None:
    """Without pull requests, the landed commit's message closes the issue, and the task stays completed."""
    hosted.open_issue("Add a file", "echo a > a; exit")
    await tracker.worker().run_pass()
    async with shared.client(workspace=tracker.user.workspace) as client:
        backlog = Backlog(tmp_path, shared, client)
        assert await backlog.work() == 0
    hosted.commit("main", {"a": "a"}, git(backlog.shop, "log", "-1", "--format=%B", LANDED))
    wait_until(lambda: hosted.issue(1)["state"] == "closed")
    await tracker.worker().run_pass()
    assert await tracker.column("status") == ["completed"]


async def test_label_withdraws_and_revives_pull_request(forge_user: ForgeUser) -> None:
    """Unlabelling closes the pull request, and relabelling brings a new one, unless a person has closed it."""
    hosted = forge_user.hosted
    number = hosted.open_issue("Wanted", "WRITE wanted work")
    forge_user.work("--issues", LABEL, "--pull-requests")
    first = await forge_user.pull_of(await forge_user.task_of(number))
    hosted.remove_label(number)
    await forge_user.pull_of(first.task_id, "closed")
    assert hosted.pull(first.number)["state"] == "closed"

    hosted.add_label(number)
    second = await forge_user.pull_of(first.task_id)
    assert second.branch != first.branch
    assert hosted.read("wanted", second.branch) == "work"

    async def is_withdrawn() -> bool:
        return not await list_open_issues(forge_user, second.repository)

    hosted.close(second.number)
    hosted.remove_label(number)
    await forge_user.wait_for(is_withdrawn)
    await forge_user.pull_of(first.task_id, "closed")
    hosted.add_label(number)
    revived = await forge_user.wait_for(lambda: list_open_issues(forge_user, second.repository))
    assert revived[number].task_status == "cancelled"
