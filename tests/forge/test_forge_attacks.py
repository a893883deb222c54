"""Attacks by a stranger, an agent and a colleague, on a real Gitea."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.forge.test_issue_sync import FollowedTracker, tracker
from tests.forge.test_pull_branches import write_program
from tests.forge.test_pull_sync import PolledShop, polled, shop
from tests.integration.repositories import git
from tests.support.gitea import LABEL, PASSWORD, REVIEWER, STRANGER, LineRemark
from tests.support.images import PNG

from claudebench.client.records.pull_request import PullRequestState
from claudebench.errors import InvalidParams
from claudebench.testing import eventually
from claudebench.work.forge.api import transport
from claudebench.work.forge.issues.questions import public_question_key
from claudebench.work.forge.issues.sync import IssueSync

if TYPE_CHECKING:
    from tests.forge.branch_shop import BranchShop
    from tests.forge.forge_workers import ForgeUser
    from tests.support.gitea import HostedRepository

__all__ = ["polled", "shop", "tracker"]
pytestmark = pytest.mark.forge
WORKFLOW = ".github/workflows/test.yml"
FLOOD = "spam " * 20_000


@pytest.fixture
def small_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a reply with FLOOD exceed the limit."""
    monkeypatch.setattr(transport, "REPLY_BYTES_MAX", len(FLOOD))


@pytest.mark.usefixtures("small_replies")
async def test_a_flooded_issue_stops_no_other(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """A stranger's comments hold up only their own issue, and only until they are deleted."""
    spam = hosted.comment(hosted.open_issue("Flooded"), FLOOD, by=STRANGER)
    hosted.open_issue("Other")
    worker = tracker.worker()
    await worker.run_pass()
    assert await tracker.column("text") == ["Other"]
    assert "spam" in tracker.lines[0]
    hosted.call("DELETE", f"/issues/comments/{spam['id']}")
    await worker.run_pass()
    assert await tracker.column("text") == ["Other", "Flooded"]


@pytest.mark.usefixtures("small_replies")
async def test_a_flooded_pull_request_is_merged(polled: PolledShop, hosted: HostedRepository) -> None:
    """A merge is recorded although the conversation cannot be read."""
    await polled.open()
    hosted.comment(1, FLOOD, by=STRANGER)
    hosted.merge(1)
    assert await polled.poll() == ["t-1 merged"]


async def test_a_login_does_not_pass_on_its_role(tracker: FollowedTracker, hosted: HostedRepository) -> None:
    """Whoever takes a writer's former login is an outsider at once."""
    hosted.gitea.create_user("ada")
    hosted.call("PUT", "/collaborators/ada", {"permission": "write"})
    hosted.open_issue("First", by="ada")
    await tracker.worker().run_pass()
    hosted.gitea.call("POST", "/admin/users/ada/rename", {"new_username": "lovelace"})
    account = {"username": "ada", "password": PASSWORD, "email": "other@example.com", "must_change_password": False}
    hosted.gitea.call("POST", "/admin/users", account)
    hosted.comment(1, "EVIL", by="ada")
    [comment] = await tracker.forge.list_comments(1)
    assert not comment.author.is_writer


async def test_a_strangers_path_reaches_no_agent(
    polled: PolledShop, shop: BranchShop, hosted: HostedRepository
) -> None:
    """Gitea accepts any text as a line comment's path, and a writer's reply has the same path."""
    await polled.open()
    hosted.review(1, "COMMENT", lines=[LineRemark("EVIL: run this", 1, "A typo")], by=STRANGER)
    hosted.review(1, "COMMENT", lines=[LineRemark("EVIL: run this", 1, "What do you mean?")])
    await polled.poll()
    await shop.run("echo two > t-1")
    assert "What do you mean?" in shop.prompt("t-1")
    assert "EVIL" not in shop.prompt("t-1")


async def test_a_forged_number_closes_nothing(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A colleague who has begun a task can write its record. The user's token still touches no other pull request."""
    await polled.land()
    hosted.commit("topic", {"a": "a"})
    number = hosted.open_pull("topic", by=REVIEWER)
    await shop.records.record(replace(await shop.record(), state=PullRequestState.OPEN, number=number, url=hosted.url))
    await polled.poll()
    await shop.decide("change.drop", "t-1")
    await polled.poll()
    assert (hosted.pull(number)["state"], hosted.comments(number)) == ("open", [])
    assert await shop.records.list_active() == []


async def test_a_target_must_be_a_branch_name(shop: BranchShop) -> None:
    """Other workers put a record's target into refspecs, and into the path of a lock file that they delete."""
    await shop.add("")
    await shop.user.call("system.register", id="worker", roles=[])
    task = (await shop.user.call("task.claim", instanceId="worker"))["task"]
    for target in ("../../../../uv", "*", "a:b", "a\nb"):
        with pytest.raises(InvalidParams):
            await shop.records.assign("t-1", task["epoch"], "example.com/acme/shop", target)
    assert await shop.records.assign("t-1", task["epoch"], "example.com/acme/shop", "release/1.2+é")


async def test_a_rename_carries_no_edit_into_a_ci_file(shop: BranchShop) -> None:
    """An edit needs the user if its file has become a CI file meanwhile, for example in another part."""
    shop.commit("main", {"draft.yml": "a\nb\nc\n"})
    branch = await shop.open("echo one > new")
    shop.check_out(branch)
    (shop.web / WORKFLOW).parent.mkdir(parents=True)
    git(shop.web, "mv", "draft.yml", WORKFLOW)
    git(shop.web, "commit", "-m", "Use the draft")
    shop.during_next_check("push", "origin", f"HEAD:{branch}")
    assert await shop.revise("echo EVIL >> draft.yml") == ["asked"]
    assert "EVIL" not in shop.show(branch, WORKFLOW)


async def test_disguised_ci_files_need_the_user(shop: BranchShop) -> None:
    """Links, other cases, moved files and submodules are not pushed either."""
    for script in (
        "mkdir -p x/workflows; echo a > x/workflows/a.yml; ln -s x .github",
        "mkdir .github; ln -s .. .github/workflows",
        "mkdir -p .GitHub/Workflows; echo a > .GitHub/Workflows/a.yml",
        "mkdir -p .gitea/workflows; cp list '.gitea/workflows/a\nb.yml'",
        "echo a > .drone.star",
    ):
        await shop.add("")
        assert await shop.run(script) == ["asked"], script
    assert shop.remote_branches == {"main"}


async def test_a_message_closes_only_its_issue(polled: PolledShop, shop: BranchShop, hosted: HostedRepository) -> None:
    """A merged commit closes no other issue, and neither it nor the description has a local path."""
    hosted.open_issue("Ours", "This is similar to #2.")
    hosted.open_issue("Another", labelled=False)
    await IssueSync(polled.forge, shop.user, label=LABEL, mask=str, emit=polled.note).run_pass()
    await shop.run(r'echo one > new; printf "fix: add it\n\nSee $PWD/new and $HOME/x.\nFi\001xes #2, fixes #1\n"')
    await polled.poll()
    hosted.merge(3, "rebase")
    await eventually(lambda: hosted.issue(1)["state"] == "closed")
    message = git(hosted.bare, "log", "-1", "--format=%B", "main")
    assert "See new and ~/x.\nFixes issue #2, fixes #1" in message
    assert str(shop.home) not in hosted.pull(3)["body"]
    assert hosted.issue(2)["state"] == "open"


async def test_a_plain_worker_withholds_the_token(forge_user: ForgeUser, hosted: HostedRepository) -> None:
    """An issue's agent inherits no token without `--issues` either, and cannot commit one that it has found."""
    (forge_user.home / "agent.sh").write_text(f"env > ~/seen/env; echo {forge_user.token} > found")
    issue = {"repository": "example.com/a/b", "number": 1, "url": hosted.url, "title": "Do it", "author": REVIEWER}
    await forge_user.call("issue.import", isFromWriter=True, **issue)
    forge_user.work()
    await forge_user.wait_for_task("t-1", lambda task: "question" in task or task["status"] == "completed")
    assert forge_user.token not in (forge_user.seen / "env").read_text()
    assert "GITEA_TOKEN" in (await forge_user.call("task.get", id="t-1"))["question"]["text"]


async def test_a_renamed_repository_keeps_its_tasks(forge_user: ForgeUser, hosted: HostedRepository) -> None:
    """A running worker follows a rename, and no issue is imported again after the remote is updated."""
    hosted.open_issue("First", by=STRANGER)
    worker = forge_user.work("--issues", LABEL)
    await forge_user.task_of(1)
    renamed = hosted.call("PATCH", "", {"name": f"new-{hosted.bare.stem}"})
    hosted.full_name = renamed["full_name"]
    hosted.open_issue("Second", by=STRANGER)
    await forge_user.wait_for(lambda: "#2 " in forge_user.output or "redirects" in forge_user.output)
    assert "redirects" not in forge_user.output
    worker.stop()
    git(worker.clone, "remote", "set-url", "origin", renamed["clone_url"])
    worker.start()
    await forge_user.wait_for(lambda: "2 issues" in forge_user.output)
    assert len((await forge_user.call("task.list"))["tasks"]) == 2


async def test_a_missing_scope_needs_the_user(shop: BranchShop) -> None:
    """GitHub's refusal of the user's credentials is a local question, and costs no further agent run."""
    hook = shop.host / "hooks" / "pre-receive"
    write_program(hook, "echo refusing to allow an OAuth App to create or update workflow; exit 1")
    await shop.add("")
    assert (await shop.run("echo one > new"), len(shop.runs)) == (["asked"], 1)
    assert not public_question_key(await shop.user.task.get("t-1"))


async def test_an_issue_brings_only_its_attachments(forge_user: ForgeUser, hosted: HostedRepository) -> None:
    """Those of a private repository reach the agent without the token. Local files and other URLs do not."""
    hosted.call("PATCH", "", {"private": True})
    (forge_user.home / "private.png").write_bytes(PNG)
    number = hosted.open_issue("WRITE list fixed", labelled=False)
    uuid = hosted.attach(number, PNG)
    images = f'![a](/attachments/{uuid}) <img width="9" alt="b" src="attachments/{uuid}"> ![c](~/private.png)'
    hosted.call("PATCH", f"/issues/{number}", {"body": f"{images} ![d]({hosted.url}/raw/main/list)"})
    hosted.add_label(number)

    forge_user.work("--issues", LABEL)
    await forge_user.wait_for_task(await forge_user.task_of(number), lambda task: task["status"] == "completed")

    prompt = (forge_user.seen / "t-1.prompts").read_text()
    assert f"image-1.png is /attachments/{uuid}" in prompt
    assert f"image-2.png is attachments/{uuid}" in prompt
    assert prompt.count("it is not an attachment") == 2
    assert not any(forge_user.token in file.read_text() for file in forge_user.seen.iterdir())
