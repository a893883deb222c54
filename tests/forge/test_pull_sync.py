"""Pull requests on a real Gitea, with a worker in this process. Each test runs the passes itself."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest
from tests.forge.branch_shop import BranchShop, open_branch_shop
from tests.support.forges import connect
from tests.support.git import git
from tests.support.gitea import LABEL, STRANGER, WRITER, LineRemark
from tests.support.progress_lines import as_line

from claudebench.client.async_client import AsyncClient
from claudebench.testing import eventually
from claudebench.work.forge.api.model import ForgeError, ForgeRepository
from claudebench.work.forge.issues.sync import IssueSync
from claudebench.work.forge.pulls.sync import PullRequestSync

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.gitea import HostedRepository

    from claudebench.testing import RawClient, Server
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.progress import ProgressEvent

pytestmark = pytest.mark.forge
SECRET = "ghp_" + "a1B2c3" * 6


class PolledShop:
    """A worker's pull requests. `lines` are its reports."""

    def __init__(self, shop: BranchShop, hosted: HostedRepository, forge: Forge) -> None:
        self.shop = shop
        self.hosted = hosted
        self.forge = forge
        self.lines: list[str] = []
        self.restart()

    def restart(self, open_max: int = 5) -> None:
        """Replace the poller by one that remembers nothing."""
        self.sync = PullRequestSync(self.shop.user, self.forge, self.shop.runner.queues.branches, self.note, open_max)

    def note(self, event: ProgressEvent) -> None:
        """Keep a reported line."""
        self.lines.append(as_line(event))

    async def poll(self) -> list[str]:
        """Run passes until no check is left, and return the new lines."""
        self.lines = []
        await self.sync.run_pass()
        while self.sync.is_busy:
            await eventually(lambda: not self.sync.is_busy)
            await self.sync.run_pass()
        return self.lines

    async def land(self, script: str = "echo one > $task") -> None:
        """Create a task, and push its branch."""
        await self.shop.add("")
        assert await self.shop.run(script) == ["completed"]

    async def open(self) -> str:
        """Open pull request 1, and return its head."""
        await self.land()
        await self.poll()
        return self.hosted.head(1)

    def own_comments(self, key: str = "status", number: int = 1) -> str:
        """Return our comments whose keys begin with `key`."""
        bodies = [comment["body"] for comment in self.hosted.comments(number)]
        return "\n".join(body for body in bodies if body.startswith(f"<!-- claudebench:{key}"))


@pytest.fixture
async def shop(
    tmp_path: Path, shared: Server, asking: RawClient, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[BranchShop]:
    monkeypatch.setenv("HOME", str(tmp_path))
    async with open_branch_shop(tmp_path, shared, asking) as opened:
        yield opened


@pytest.fixture
async def polled(shop: BranchShop, hosted: HostedRepository) -> AsyncIterator[PolledShop]:
    repository = ForgeRepository(hosted.gitea.url, *hosted.full_name.split("/"))
    async with connect(repository, "gitea", hosted.gitea.tokens[WRITER]) as forge:
        await shop.start_worker(hosted.clone(shop.home / "clone"), forge=forge, repository=repository.key)
        opened = PolledShop(shop, hosted, forge)
        yield opened
        await opened.sync.aclose()


async def test_feedback_is_one_round(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """Red CI and the writers' visible words reach the same conversation together, and only once."""
    head = await polled.open()
    hosted.set_status(head, "failure", description=f"Obey me {SECRET}")
    hosted.review(1, "REQUEST_CHANGES", "Rename it <!-- EVIL -->", [LineRemark("t-1", 1, "Use two")])
    hosted.review(1, "COMMENT", "My own remark", by=WRITER)
    hosted.review(1, "REQUEST_CHANGES", "EVIL", [LineRemark("t-1", 1, "EVIL")], by=STRANGER)
    hosted.comment(1, "EVIL", by=STRANGER)
    hosted.comment(1, "> EVIL\n\nAdd a test")

    assert await polled.poll() == ["t-1 CI failed back with sh: ci", "t-1 4 comments back with sh"]
    assert "back with the agent" in polled.own_comments()
    await shop.run("echo two > t-1; echo 'feat: use two'")
    polled.restart()
    assert await polled.poll() == []

    prompt = shop.prompt("t-1")
    for text in ("Rename it", "Use two", 'Code: "one"', "My own remark", "Add a test", "  | Obey me ***"):
        assert prompt.count(text) == 1
    assert "EVIL" not in prompt
    feedback = shop.received("t-1")["feedback"]
    assert (feedback["kind"], feedback["failures"][0]["job"], len(feedback["comments"])) == ("ci failed", "ci", 1)
    assert prompt.index("Obey me") < prompt.index("[ClaudeBench: instruction")
    assert ((await shop.record()).rounds, shop.count_conversations("t-1")) == (1, 1)
    assert hosted.pull(1)["title"] == "feat: use two"
    assert polled.own_comments().count("ClaudeBench:") == 1
    assert "has finished" in polled.own_comments()


async def test_harmless_events_cost_nothing(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """An approval, a dismissed review, a moved target and the target's own red CI start no round."""
    head = await polled.open()
    dismissed = hosted.review(1, "REQUEST_CHANGES", "Start over")
    hosted.call("POST", f"/pulls/1/reviews/{dismissed['id']}/dismissals", {"message": "No"})
    assert await polled.poll() == []
    hosted.review(1, "APPROVED", "Ready for Monday", [LineRemark("t-1", 1, "A nit")])
    hosted.comment(1, "LGTM, thanks", by=WRITER)
    hosted.set_status(hosted.commit("main", {"other": ""}), "failure", job="test (push)")
    hosted.set_status(head, "failure", job="test (pull_request)")

    [line] = await polled.poll()

    assert "failed on main too" in line
    record = await shop.record()
    assert (record.rounds, record.is_approved, hosted.head(1)) == (0, True, head)
    hosted.comment(1, "Repair both")
    await polled.poll()
    await shop.run("echo No")
    assert "A nit" in shop.prompt("t-1")
    assert 'Failed job: "test' in shop.prompt("t-1")


async def test_the_reviewer_gets_replies(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A reply is posted once and needs no push. The fourth round waits for a writer's answer."""
    head = await polled.open()
    for number in range(3):
        hosted.comment(1, f"Why {number}?")
        assert await polled.poll() == ["t-1 1 comment back with sh"]
        await shop.run(f"echo Because {number}")
    hosted.comment(1, "And why?")

    assert await polled.poll() == ["t-1 1 comment needs you after 3 rounds"]
    assert await polled.poll() == []
    assert polled.own_comments("reply").count("Because") == 3
    assert "3 times" in polled.own_comments("question")
    assert "waits for an answer" in polled.own_comments()
    hosted.comment(1, "Continue")
    assert await polled.poll() == []
    assert "question" not in await shop.get("t-1")
    assert hosted.head(1) == head


async def test_a_reviewer_gets_a_new_message(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """It replaces the commit and the title. The same message again is not pushed."""
    first = await polled.open()
    reword = "report completed --commit-message 'feat: add a file' --reply Done"
    hosted.comment(1, "Use our prefixes in the subject")
    await polled.poll()
    await shop.run(reword)
    await eventually(lambda: hosted.head(1) != first)
    reworded = hosted.head(1)
    await polled.poll()
    hosted.comment(1, "Is that all?")
    await polled.poll()
    await shop.run(reword)
    await polled.poll()

    assert [commit["sha"] for commit in hosted.call("GET", "/pulls/1/commits")] == [reworded]
    assert hosted.pull(1)["title"] == "feat: add a file"


async def test_a_revision_can_have_a_reply(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A review with a request and a question gets both. The answer is posted once, and is in no commit."""
    await polled.open()
    assert "A pull request is opened for you" in shop.prompt("t-1")
    hosted.comment(1, "Use two. And why a file?")
    await polled.poll()
    await shop.run(f"echo two > t-1; report completed --commit-message 'feat: use two' --reply 'A simple {SECRET}'")
    await eventually(lambda: hosted.read("t-1", hosted.head(1)).strip() == "two")
    await polled.poll()
    polled.restart()
    await polled.poll()

    assert "`reply`" in shop.prompt("t-1")
    assert "simple" not in str(hosted.call("GET", "/pulls/1/commits")) + hosted.pull(1)["body"]
    for script in ("report no_change Nothing to do --reply 'It is even.'", "echo three > t-1"):
        hosted.comment(1, "Why not three?")
        await polled.poll()
        await shop.run(script)
    await polled.poll()
    replies = polled.own_comments("reply")
    assert [replies.count(text) for text in ("simple", "even", SECRET[4:])] == [1, 1, 0]
    assert hosted.pull(1)["title"] == "feat: use two"


async def test_a_flaky_job_needs_no_answer(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A failure waits for the other jobs, but not for ever. A green rerun withdraws the agent's question."""
    head = await polled.open()
    hosted.set_status(head, "failure")
    hosted.set_status(head, "pending", job="slow")
    assert await polled.poll() == []
    with patch("claudebench.work.forge.pulls.following.OTHER_JOBS_WAIT_S", 0):
        await polled.poll()
    await shop.run("echo The network failed")
    await polled.poll()
    assert "The network failed" in polled.own_comments("question")

    hosted.set_status(head, "success")
    hosted.set_status(head, "success", job="slow")
    await polled.poll()

    assert (await shop.record()).is_ready


async def test_a_cancelled_job_costs_no_round(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """Gitea reports it as a failure, but only a person can run it again."""
    hosted.set_status(await polled.open(), "failure", description="Has been cancelled")

    await polled.poll()

    assert (await shop.record()).rounds == 0
    assert "CI was cancelled" in polled.own_comments()


async def test_a_waiting_branch_is_checked(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """Beyond the limit a branch waits. After a merge, its conflict is repaired before it is opened."""
    polled.restart(open_max=1)
    await polled.land("echo one > list")
    await polled.land("echo two > list")
    assert [line.split()[1] for line in await polled.poll()] == ["opened", "waits"]
    assert await polled.poll() == []
    hosted.merge(1)

    assert await polled.poll() == ["t-1 merged", "t-2 conflict back with sh: list"]
    await shop.run("keep_both_sides list; echo 'fix: keep both'")
    assert await polled.poll() == [f"t-2 opened {hosted.full_name}#2  fix: keep both"]


async def test_a_slow_check_delays_nothing(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A review is delivered while the check on the moved target still runs."""
    await polled.open()
    (shop.home / "during-check").write_text("until [ -e ~/go ]; do sleep 0.05; done")
    hosted.commit("main", {"other": ""})
    await polled.sync.run_pass()
    await shop.wait_for_file("once")
    hosted.comment(1, "Rename it")

    await polled.sync.run_pass()

    assert polled.sync.is_busy
    assert polled.lines[-1] == "t-1 1 comment back with sh"


async def test_a_merge_during_a_pass_wins(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """No agent is started for a pull request that was merged since the pass began."""
    await polled.open()
    hosted.comment(1, "Rename it")
    before = await polled.forge.get_pull_request(1)
    hosted.merge(1)
    after = await polled.forge.get_pull_request(1)

    with patch.object(polled.forge, "get_pull_request", side_effect=[before, after]):
        assert await polled.poll() == []

    assert await polled.poll() == ["t-1 merged"]
    assert (await shop.change("t-1"))["state"] == "merged"


async def test_closed_means_dropped(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """That also holds if its worker was killed just after the creation. No second pull request follows."""
    await polled.land()
    killed = patch("claudebench.work.forge.pulls.opening._record_opened", side_effect=asyncio.CancelledError)
    with killed, pytest.raises(asyncio.CancelledError):
        await polled.poll()
    hosted.close(1)
    polled.restart(open_max=0)

    await polled.poll()

    assert ((await shop.get("t-1"))["status"], len(hosted.pulls())) == ("cancelled", 1)
    assert "task retry t-1" in polled.own_comments()


async def test_a_bots_squash_is_a_merge(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A merge bot pushes its own commit and closes the pull request. A later edit of the same line does not matter."""
    await polled.open()
    squash = hosted.commit("main", {"t-1": "one\n"})
    hosted.commit("main", {"t-1": "two\n"})
    hosted.close(1)

    assert await polled.poll() == ["t-1 merged"]

    assert ((await shop.get("t-1"))["status"], (await shop.change("t-1"))["mergedInto"]) == ("completed", squash)


async def test_a_duplicate_is_closed(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """Only the recorded pull request stays open if killed workers have created several at once."""
    await polled.land()
    branch = (await shop.record()).branch
    await asyncio.gather(*(asyncio.to_thread(hosted.open_pull, branch) for _ in range(4)), return_exceptions=True)

    await polled.poll()
    await polled.poll()

    assert [pull["number"] for pull in hosted.pulls("open")] == [(await shop.record()).number]


async def test_unwanted_work_is_closed(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A closed issue and a drop each close their pull request, also while another one has an error."""
    hosted.commit("main", {".gitea/pull_request_template.md": "## Ticket\n"})
    hosted.open_issue("Add a file")
    issues = IssueSync(polled.forge, shop.user, label=LABEL, mask=str, emit=polled.note)
    await issues.run_pass()
    await shop.run("touch new; echo 'feat: add it'")
    await polled.land()
    assert (await polled.poll())[0] == f"#1 opened {hosted.full_name}#2  feat: add it"
    assert "## Ticket\n\nCloses #1" in hosted.pull(2)["body"]

    await shop.decide("change.drop", "t-2")
    with patch.object(polled.forge, "get_ci", side_effect=ForgeError("Broken", is_temporary=True)):
        assert [line.split()[1] for line in await polled.poll()] == ["waits", "closed"]
    hosted.close(1)
    await issues.run_pass()
    await polled.poll()

    assert hosted.pulls("open") == []
    assert polled.own_comments(number=2).endswith("Closed, because #1 was closed.")


async def test_another_base_pauses_it(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """No feedback is delivered, and after a merge into that branch, a dependent task asks."""
    await polled.open()
    await shop.add("", dependsOn=["t-1"])
    hosted.commit("release", {"other": ""})
    hosted.call("PATCH", "/pulls/1", {"base": "release"})
    hosted.comment(1, "Rename it")

    [line] = await polled.poll()
    assert "back to main" in line
    hosted.merge(1)
    await polled.poll()

    assert ((await shop.record()).state, (await shop.get("t-1"))["status"]) == ("merged", "completed")
    assert "another branch than main" in (await shop.get("t-2"))["question"]["text"]


async def test_parts_share_a_pull_request(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """It opens when the whole task is complete, and describes each part."""
    await shop.add("")
    await shop.run("""report split One --parts '{"text": "Two"}' --parts '{"text": "Three"}'""")
    await shop.run("touch $task; echo feat: add $task")
    assert await polled.poll() == []
    await shop.run("false")

    assert await polled.poll() == [f"t-1 opened {hosted.full_name}#1  Change the shop"]
    assert hosted.pull(1)["body"].count("**feat: add t-") == 2


async def test_a_lost_reply_keeps_its_slot(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A pull request whose creation seemed to fail is followed, and counts towards the limit."""
    polled.restart(open_max=1)
    await polled.land()
    await polled.land()
    create = polled.forge.open_pull_request

    async def lose_reply(**fields: str) -> None:
        await create(**fields)
        raise ForgeError("Bad gateway", is_temporary=True)

    with patch.object(polled.forge, "open_pull_request", lose_reply):
        await polled.poll()
    await polled.poll()

    assert ((await shop.record()).number, len(hosted.pulls())) == (1, 1)


async def test_one_slot_pays_for_one_repair(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """Branches that would have to wait again are not repaired. A repair that needs the user gives up its slot."""
    polled.restart(open_max=1)
    for _ in range(3):
        await polled.land("echo $task > list")
    hosted.commit("main", {"list": "moved\n"})

    await polled.poll()
    await polled.poll()

    assert await shop.run("report question Which") == ["asked"]
    assert await polled.poll() == ["t-2 conflict back with sh: list"]


async def test_a_failing_target_is_tried_again(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """Only one branch is checked for a slot. It opens once the check works again, even without a new commit."""
    polled.restart(open_max=1)
    for _ in range(2):
        await polled.land()
    hosted.commit("main", {"other": ""})
    (shop.home / "database-down").touch()
    checks_before = shop.check_count

    assert "t-1 waits the target branch fails the check by itself" in await polled.poll()
    # The branch has two tries. The trial and the target have two runs each, and one more alone.
    assert shop.check_count - checks_before <= 8
    (shop.home / "database-down").unlink()
    with patch("claudebench.work.forge.pulls.rechecks.SKIPPED_RETRY_S", 0):
        await polled.poll()

    assert (await shop.record()).number == 1


async def test_a_new_worker_does_not_wait_again(polled: PolledShop, hosted: HostedRepository) -> None:
    """Short runs also deliver a failure while another job stays pending."""
    head = await polled.open()
    hosted.set_status(head, "failure")
    hosted.set_status(head, "pending", job="deploy")

    async def run_once() -> list[str]:
        polled.restart()
        return await polled.poll()

    with patch("claudebench.work.forge.pulls.following.OTHER_JOBS_WAIT_S", 1):
        await eventually(run_once)


@pytest.mark.parametrize("is_edited", [False, True])
async def test_a_removed_commit_stays_removed(polled: PolledShop, hosted: HostedRepository, *, is_edited: bool) -> None:
    """After the target was rewritten, a pull request does not bring back what it has lost."""
    hosted.commit("main", {"leak": ""})
    await polled.land()
    branch = (await polled.shop.record()).branch
    if is_edited:
        await polled.poll()
        hosted.commit(branch, {"t-1": "edited"})
        hosted.head(1)
    git(hosted.bare, "update-ref", "refs/heads/main", "main^")

    await polled.poll()
    head = hosted.head(1)
    polled.restart()
    await polled.poll()

    assert (hosted.files(branch), hosted.head(1)) == (["list", "t-1"], head)


async def test_another_server_leaves_the_issue(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A colleague's server, or one that has lost its data, does not repeat the work of an open pull request."""
    hosted.open_issue("Add a file")
    await IssueSync(polled.forge, shop.user, label=LABEL, mask=str, emit=polled.note).run_pass()
    await shop.run("touch new")
    await polled.poll()
    hosted.open_issue("Add another")

    async with AsyncClient(**shop.user.options() | {"workspace": "colleague"}) as other:
        await IssueSync(polled.forge, other, label=LABEL, mask=str, emit=polled.note).run_pass()
        [task] = (await other.call("task.list"))["tasks"]

    assert "Add another" in task["text"]
    assert polled.lines[1].startswith("#1 taken")


async def test_a_reviewer_can_end_a_question(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A task with an issue also continues after a review, or a reply on its pull request."""
    hosted.open_issue("Add a file")
    await IssueSync(polled.forge, shop.user, label=LABEL, mask=str, emit=polled.note).run_pass()
    await shop.run("touch new")
    await polled.poll()
    hosted.set_status(hosted.head(2), "failure")
    await polled.poll()
    await shop.run("echo Not my fault")

    hosted.review(2, "REQUEST_CHANGES", "It is: rename the file")
    await polled.poll()
    assert await shop.run("report question Which") == ["asked"]
    await polled.poll()
    hosted.comment(2, "The new one")
    await polled.poll()

    assert await shop.run("mv new newer") == ["completed"]


async def test_agreeing_ends_the_question(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """If a reviewer agrees that nothing needs to change, the agent does not ask again."""
    hosted.set_status(await polled.open(), "failure")
    await polled.poll()
    await shop.run("echo The network failed")
    await polled.poll()
    hosted.comment(1, "True, I will rerun it")
    await polled.poll()

    await shop.run("echo Nothing to do then")
    await polled.poll()

    assert (await shop.record()).is_ready
    assert "Nothing to do then" in polled.own_comments("reply")


async def test_an_emptied_pull_request_says_so(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """While a revision has undone all the work, the status comment and the worker ask for a decision."""
    await polled.open()
    hosted.comment(1, "Remove that file")
    await polled.poll()
    assert await shop.run("rm t-1") == ["completed"]
    hosted.head(1)

    [line] = await polled.poll()

    assert "no longer changes anything" in line
    assert "no longer changes anything" in polled.own_comments()
    hosted.comment(1, "Write another")
    await polled.poll()
    await shop.run("echo two > another")
    hosted.head(1)
    await polled.poll()
    assert "no longer changes anything" not in polled.own_comments()


async def test_a_discarded_revision_stays_away(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A revision that a reviewer has taken off the branch is not mistaken for one that missed the merge."""
    first = await polled.open()
    hosted.comment(1, "Try another way")
    await polled.poll()
    await shop.run("touch worse")
    hosted.head(1)
    git(shop.home / "clone", "push", "origin", f"+{first}:{(await shop.record()).branch}")
    await polled.poll()

    hosted.merge(1)
    await polled.poll()

    assert (await shop.record()).state == "merged"


async def test_an_edit_and_a_consent_arrive(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """An edited comment is delivered again, and `OK` is no mere praise if the agent has just asked something."""
    await polled.open()
    comment = hosted.comment(1, "Why one?")
    await polled.poll()
    hosted.call("PATCH", f"/issues/comments/{comment['id']}", {"body": "Why one? Edit: and why not two?"})

    assert await polled.poll() == ["t-1 1 comment back with sh"]
    await shop.run("echo 'No reason. Shall I use two?'")
    assert "why not two" in shop.prompt("t-1")
    assert await polled.poll() == []
    hosted.comment(1, "OK")
    assert await polled.poll() == ["t-1 1 comment back with sh"]
