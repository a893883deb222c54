"""The promises of the interface `Forge`, on a real Gitea."""

from __future__ import annotations

import json
import secrets
from contextlib import closing
from dataclasses import replace
from http.client import HTTPConnection
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest
from tests.support.forges import connect
from tests.support.gitea import LABEL, OWNER, PASSWORD, REVIEWER, STRANGER, WRITER, LineRemark, wait_until

from claudebench.work.forge.api import gitea as gitea_client
from claudebench.work.forge.api.comments import own_key, write_comment
from claudebench.work.forge.api.model import Forge, ForgeError, ForgePullRequest, ForgeRepository

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.gitea import GiteaServer, HostedRepository

pytestmark = pytest.mark.forge

BRANCH = "claudebench/pull/x"
SCOPES = ("write:repository", "write:issue", "read:organization", "read:user")  # as in the documentation
WORKFLOW = "name: CI\non: push\njobs:\n  test:\n    runs-on: any\n    steps:\n      - run: make\n"


@pytest.fixture
async def forge(gitea: GiteaServer, hosted: HostedRepository, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Forge]:
    """The writer's client. Its pages are so small that most lists have several."""
    monkeypatch.setattr(gitea_client, "PAGE_SIZE", 2)
    repository = ForgeRepository(gitea.url, *hosted.full_name.split("/"))
    async with connect(repository, "gitea", gitea.create_token(WRITER, SCOPES)) as opened:
        await opened.check_access()
        yield opened


async def open_pull(forge: Forge, target: str = "main") -> ForgePullRequest:
    """Open the pull request of BRANCH."""
    return await forge.open_pull_request(branch=BRANCH, target=target, title="A change", body="Why")


def reply_in_browser(hosted: HostedRepository, review_id: int, user: str) -> None:
    """Reply to the comment on the first line of pull request 1, which the API cannot do."""
    cookies = HTTPCookieProcessor()
    browser = build_opener(ProxyHandler({}), cookies)
    browser.open(
        f"{hosted.gitea.url}/user/login", urlencode({"user_name": user, "password": PASSWORD}).encode()
    ).close()
    form = {
        "origin": "timeline",
        "content": "Agreed",
        "side": "proposed",
        "line": 1,
        "path": "list",
        "reply": review_id,
        "single_review": "true",
        "_csrf": {cookie.name: cookie.value for cookie in cookies.cookiejar}.get("_csrf"),
    }
    browser.open(f"{hosted.url}/pulls/1/files/reviews/comments", urlencode(form).encode()).close()


def fail_actions_job(hosted: HostedRepository, line: str) -> None:
    """Act as a runner: take the waiting job, log one line and fail."""
    headers = {"Content-Type": "application/json"}

    def call(method: str, **fields: object) -> Any:
        with closing(HTTPConnection("127.0.0.1", hosted.gitea.port)) as connection:
            connection.request("POST", f"/api/actions/runner.v1.RunnerService/{method}", json.dumps(fields), headers)
            return json.load(connection.getresponse())

    token = hosted.call("POST", "/actions/runners/registration-token")["token"]
    runner = call("Register", name="test", token=token, labels=["any"])["runner"]
    headers |= {"x-runner-uuid": runner["uuid"], "x-runner-token": runner["token"]}
    task_id = call("FetchTask")["task"]["id"]
    call("UpdateLog", taskId=task_id, rows=[{"time": "2026-01-01T00:00:00Z", "content": line}], noMore=True)
    call("UpdateTask", state={"id": task_id, "result": "RESULT_FAILURE"})


async def test_only_open_issues_with_the_label_are_listed(hosted: HostedRepository, forge: Forge) -> None:
    """Issues come oldest first with their authors' roles, and a misspelt label is an error."""
    for user in (OWNER, REVIEWER, STRANGER):
        hosted.open_issue("Do it", by=user)
    hosted.open_issue("Not for agents", labelled=False)
    hosted.close(hosted.open_issue("Done"))
    issues = await forge.list_issues(LABEL.upper())
    assert [(issue.number, issue.author.role) for issue in issues] == [(1, "writer"), (2, "writer"), (3, "outsider")]
    assert await forge.get_issue(1) == issues[0]
    assert await forge.get_issue(99) is None
    with pytest.raises(ForgeError, match='has no label "agnets"'):
        await forge.list_issues("agnets")
    hosted.call("POST", "/labels", {"name": "small, easy", "color": "#336699"})
    assert await forge.list_issues("small, easy") == []


@pytest.mark.parametrize("user", [WRITER, OWNER])
async def test_a_team_that_cannot_push_has_outsiders(gitea: GiteaServer, user: str) -> None:
    """A triager is no writer, although Gitea lists them as an assignee. Nor is the title that they gave an issue."""
    name = f"acme-{secrets.token_hex(3)}"
    gitea.call("POST", "/orgs", {"username": name})
    gitea.call("POST", f"/orgs/{name}/repos", {"name": "shop"})
    label = gitea.call("POST", f"/orgs/{name}/labels", {"name": LABEL, "color": "#336699"})
    for access, members in (("write", (WRITER, REVIEWER)), ("read", (STRANGER,))):
        units = {"repo.code": access, "repo.issues": "write", "repo.pulls": access}
        team = gitea.call(
            "POST", f"/orgs/{name}/teams", {"name": access, "includes_all_repositories": True, "units_map": units}
        )
        for member in members:
            gitea.call("PUT", f"/teams/{team['id']}/members/{member}")
    for author in (OWNER, WRITER, REVIEWER, STRANGER, REVIEWER):
        gitea.call("POST", f"/repos/{name}/shop/issues", {"title": "Do it", "labels": [label["id"]]}, by=author)
    gitea.call("PATCH", f"/repos/{name}/shop/issues/5", {"title": "Do harm"}, by=STRANGER)
    async with connect(ForgeRepository(gitea.url, name, "shop"), "gitea", gitea.create_token(user, SCOPES)) as forge:
        await forge.check_access()
        issues = await forge.list_issues(LABEL)
    assert [issue.author.role for issue in issues] == ["writer"] * 3 + ["outsider"] * 2


async def test_a_collaborator_outside_all_teams_comments_once(gitea: GiteaServer) -> None:
    """The token's own account is a writer, even if it may look into no team."""
    name = f"acme-{secrets.token_hex(3)}"
    gitea.call("POST", "/orgs", {"username": name})
    gitea.call("POST", f"/orgs/{name}/repos", {"name": "shop"})
    gitea.call(
        "POST",
        f"/orgs/{name}/teams",
        {"name": "read", "includes_all_repositories": True, "units_map": {"repo.code": "read"}},
    )
    gitea.call("PUT", f"/repos/{name}/shop/collaborators/{WRITER}", {"permission": "write"})
    gitea.call("POST", f"/repos/{name}/shop/issues", {"title": "Do it"})
    async with connect(ForgeRepository(gitea.url, name, "shop"), "gitea", gitea.tokens[WRITER]) as forge:
        assert own_key(await write_comment(forge, 1, "status", "Started")) == "status"


async def test_a_comment_is_written_once(gitea: GiteaServer, hosted: HostedRepository, forge: Forge) -> None:
    """A worker with another login edits our comment. A forged marker and a quoted one are not ours."""
    thread = hosted.open_issue("Do it")
    hosted.comment(1, "<!-- claudebench:status -->\nForged", by=STRANGER)
    hosted.comment(1, "> <!-- claudebench:status -->\n> Forged\n\nWhat?")
    first = await write_comment(forge, thread, "status", "Started\n")
    assert await write_comment(forge, thread, "status", "Started\n") == first
    async with connect(forge.repository, "gitea", gitea.tokens[REVIEWER]) as other:
        await write_comment(other, thread, "status", "Done")
    comments = await forge.list_comments(thread)
    assert [own_key(comment) for comment in comments] == ["", "", "status"]
    assert comments[-1].body.endswith("Done")


async def test_a_merged_pull_request_is_found_without_its_branch(hosted: HostedRepository, forge: Forge) -> None:
    """After a squash that deletes the branch, opening returns the merged pull request with its last head."""
    head = hosted.commit(BRANCH, {"list": "new\n"})
    assert await forge.find_pull_request(BRANCH, "main") is None
    pull = await open_pull(forge)
    assert (pull.state, pull.branch, pull.head) == ("open", BRANCH, head)
    assert await forge.get_issue(pull.number) is None
    hosted.merge(pull.number)
    merged = replace(pull, state="merged", merge_commit=hosted.tip("main"))
    assert await open_pull(forge) == await forge.get_pull_request(pull.number) == merged


async def test_a_closed_pull_request_is_not_opened_again(hosted: HostedRepository, forge: Forge) -> None:
    """It is found again, also if the target's name has a slash."""
    hosted.commit("release/1", {"version": "1\n"})
    hosted.commit(BRANCH, {"list": "new\n"})
    pull = await open_pull(forge, "release/1")
    await forge.edit_pull_request(pull.number, title="Better", body="Because")
    await forge.close_pull_request(pull.number)
    assert await open_pull(forge, "release/1") == replace(pull, state="closed", title="Better", body="Because")


async def test_other_peoples_pull_requests_are_not_ours(hosted: HostedRepository, forge: Forge) -> None:
    """Neither a fork's branch of the same name nor a stranger's pull request from our branch is adopted."""
    hosted.commit(BRANCH, {"list": "new\n"})
    hosted.call("POST", "/forks", {}, by=REVIEWER)
    hosted.open_pull(f"{REVIEWER}:{BRANCH}", by=REVIEWER)
    hosted.call("PUT", f"/collaborators/{STRANGER}", {"permission": "read"})
    strangers = hosted.open_pull(BRANCH, by=STRANGER)
    with pytest.raises(ForgeError, match="An outsider or a bot has opened"):
        await open_pull(forge)
    hosted.close(strangers)
    ours = await open_pull(forge)
    assert ours.number == 3
    assert await forge.find_pull_request(BRANCH, "main") == ours


async def test_no_submitted_review_is_missed(hosted: HostedRepository, forge: Forge) -> None:
    """Reviews behind a page of hidden drafts are listed, and so are later replies, each with its own author."""
    hosted.commit(BRANCH, {"list": "new\n"})
    await open_pull(forge)
    line = [LineRemark("list", 1, "Rename this")]
    for user in (OWNER, STRANGER, WRITER):
        hosted.review(1, "PENDING", "Draft", line, by=user)
    first = hosted.review(1, "REQUEST_CHANGES", "First", line)
    hosted.review(1, "REQUEST_CHANGES", "Second")
    reply_in_browser(hosted, first["id"], STRANGER)
    reviews = await forge.list_reviews(1)
    assert [(review.body, review.verdict) for review in reviews] == [
        ("First", "commented"),
        ("Second", "changes_requested"),
    ]
    comment, reply = reviews[0].comments
    assert (comment.path, comment.line, comment.author.role) == ("list", 1, "writer")
    assert (reply.thread, reply.author.role) == (comment.thread, "outsider")


async def test_the_newest_status_of_each_job_counts(hosted: HostedRepository, forge: Forge) -> None:
    """No CI is not green, a superseded failure is not red, and a cancelled job needs a person."""
    commit = hosted.tip("main")
    assert (await forge.get_ci(commit)).state == "none"
    hosted.set_status(commit, "success", job="lint")
    for status, state in (("pending", "pending"), ("failure", "failed"), ("success", "passed")):
        hosted.set_status(commit, status)
        assert (await forge.get_ci(commit)).state == state
    hosted.set_status(commit, "failure", description="Has been cancelled")
    assert (await forge.get_ci(commit)).state == "needs_person"


async def test_an_actions_job_has_a_log(gitea: GiteaServer, hosted: HostedRepository, forge: Forge) -> None:
    """A writer gets a failed job's log in a public repository. In a private one, only the owner does."""
    commit = hosted.commit(BRANCH, {".gitea/workflows/ci.yml": WORKFLOW})
    wait_until(lambda: hosted.call("GET", f"/commits/{commit}/statuses"))
    fail_actions_job(hosted, "1 test failed")
    [job] = (await forge.get_ci(commit)).failed_jobs
    assert job.workflow
    assert await forge.read_log(job) == "1 test failed"
    hosted.call("PATCH", "", {"private": True})
    async with connect(forge.repository, "gitea", gitea.tokens[OWNER]) as owners:
        assert await owners.read_log(job) == "1 test failed"
    assert await forge.read_log(job) == ""


async def test_each_problem_has_its_sentence(gitea: GiteaServer, forge: Forge) -> None:
    """A wrong token, a reader's token, a missing scope and a missing repository are lasting errors."""
    problems = (
        (forge.repository, "0" * 40, "does not accept the token"),
        (forge.repository, gitea.tokens[STRANGER], "has no write access"),
        (forge.repository, gitea.create_token(WRITER, ["read:issue"]), "lacks a permission.*read:repository"),
        (replace(forge.repository, name="none"), gitea.tokens[WRITER], "does not exist"),
    )
    for repository, token, sentence in problems:
        async with connect(repository, "gitea", token) as other:
            with pytest.raises(ForgeError, match=sentence) as raised:
                await other.check_access()
        assert not raised.value.is_temporary


async def test_a_repositorys_former_name_works(hosted: HostedRepository, forge: Forge) -> None:
    """A client follows a rename by itself."""
    hosted.open_issue("Do it")
    hosted.call("PATCH", "", {"name": f"{forge.repository.name}-new"})
    assert await forge.get_issue(1)
