"""The GitHub client, on the emulator and its stand-in."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from jsonschema import ValidationError  # type: ignore[import-untyped]
from tests.support.forges import connect
from tests.support.gitea import LABEL, REVIEWER, STRANGER, WRITER
from tests.support.github import TRIAGER, GitHubStandIn, token_of
from tests.support.github_description import load_description
from tests.support.tables import for_each_row
from tests.support.web_server import WebReply, WebRequest, scripted_web_server

from claudebench.work.forge.api import github as github_client
from claudebench.work.forge.api import rest
from claudebench.work.forge.api.comments import write_comment
from claudebench.work.forge.api.github import DEQUEUED, QUEUED
from claudebench.work.forge.api.model import Forge, ForgeAuthor, ForgeError, ForgePullRequest
from claudebench.work.forge.pulls.reviews import describe_remarks, find_new_remarks

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.forge

BRANCH = "claudebench/pull/x"
ISSUE = 1


@pytest.fixture
async def forge(github: GitHubStandIn) -> AsyncIterator[Forge]:
    """The writer's client."""
    async with connect(github.repository, "github", token_of(WRITER)) as opened:
        await opened.check_access()
        yield opened


async def open_pull(forge: Forge) -> ForgePullRequest:
    """Open the pull request of BRANCH."""
    return await forge.open_pull_request(branch=BRANCH, target="main", title="A change", body="Why")


def run(run_id: int, result: str, **fields: object) -> dict[str, object]:
    """Return a workflow run, a job or a check run."""
    if result in {"queued", "in_progress", "waiting"}:
        return {"id": run_id, "status": result, **fields}
    return {"id": run_id, "status": "completed", "conclusion": result, **fields}


def test_the_description_refuses_what_github_does_not_have() -> None:
    """The check on which the other tests rely finds a wrong path, parameter, value and field."""
    description = load_description("api.github.com")
    for target in ("/repos/a/b/tickets", "/repos/a/b/issues?limit=1", "/repos/a/b/issues?state=new"):
        with pytest.raises((AssertionError, ValidationError)):
            description.check_request(WebRequest("GET", target, {}, b""))
    with pytest.raises(ValidationError):
        description.check_request(WebRequest("POST", "/repos/a/b/pulls", {"content-type": "application/json"}, b"{}"))
    for body in ({"colour": "red"}, {"title": None}, {"user": {"login": 5}}):
        with pytest.raises((AssertionError, ValidationError)):
            description.complete_reply(WebRequest("GET", "/repos/a/b/issues/1", {}, b""), WebReply(body))


async def test_only_write_access_makes_a_writer(github: GitHubStandIn, forge: Forge) -> None:
    """A triager is a COLLABORATOR, but an outsider like any stranger. A labelled pull request is no issue."""
    for user in (REVIEWER, TRIAGER, STRANGER):
        github.call("POST", "/issues", title="Do it", labels=[LABEL], by=user)
    github.add_branch(BRANCH)
    pull = await open_pull(forge)
    github.call("POST", f"/issues/{pull.number}/labels", labels=[LABEL])
    assert [issue.author.role for issue in await forge.list_issues(LABEL)] == ["writer", "outsider", "outsider"]
    assert await forge.get_issue(pull.number) is None


async def test_withdrawn_access_is_noticed(
    github: GitHubStandIn, forge: Forge, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A former writer is an outsider once the cached role has expired."""
    github.call("POST", "/issues", title="Do it", labels=[LABEL], by=REVIEWER)
    await forge.list_issues(LABEL)
    github.reply(f"GET /collaborators/{REVIEWER}/permission", {"permission": "read"})
    monkeypatch.setattr(rest, "ROLE_CACHE_S", 0)
    assert [issue.author.role for issue in await forge.list_issues(LABEL)] == ["outsider"]


@for_each_row(
    ("actor", "author"),
    [
        ({"login": TRIAGER}, ForgeAuthor(TRIAGER, "outsider")),
        ({"login": "tidy[bot]", "type": "Bot"}, ForgeAuthor("tidy[bot]", "bot")),
        ({"login": WRITER}, ForgeAuthor(REVIEWER, "writer")),
    ],
)
async def test_a_title_counts_as_its_editors_text(
    github: GitHubStandIn, forge: Forge, actor: object, author: ForgeAuthor
) -> None:
    """A writer's issue stays a writer's after a rename only if a writer renamed it."""
    number = github.call("POST", "/issues", title="Old", by=REVIEWER)["number"]
    await forge.get_issue(number)
    github.call("PATCH", f"/issues/{number}", title="New")
    renamed = {"event": "renamed", "actor": actor, "rename": {"to": "New"}, "created_at": "2026-01-01T00:00:00Z"}
    github.reply(f"GET /issues/{number}/events", [renamed])
    issue = await forge.get_issue(number)
    assert issue
    assert issue.author == author


async def test_an_unknown_label_differs_from_an_unused_one(forge: Forge) -> None:
    """Only the unknown label is an error."""
    assert await forge.list_issues(LABEL) == []
    with pytest.raises(ForgeError, match='has no label "for agents"'):
        await forge.list_issues("for agents")


async def test_lost_access_is_not_a_deleted_issue(github: GitHubStandIn, forge: Forge) -> None:
    """A transferred or deleted issue is None only while the repository's issues can be read."""
    for status in (301, 410, 404):
        github.reply("GET /issues/1", {}, status)
        assert await forge.get_issue(1) is None
    github.reply("GET /issues", {"message": "Not Found"}, 404)
    with pytest.raises(ForgeError):
        await forge.get_issue(1)


async def test_a_page_behind_an_unchanged_one_is_read(
    github: GitHubStandIn, forge: Forge, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A comment that begins a new page is found, although the first page costs no quota."""
    monkeypatch.setattr(github_client, "PAGE_SIZE", 2)
    github.call("POST", "/issues", title="Do it")
    for key in ("a", "b"):
        await write_comment(forge, ISSUE, key, "first")
    await write_comment(forge, ISSUE, "b", "edited")
    await forge.list_comments(ISSUE)
    github.call("POST", "/issues/1/comments", body="reply", by=WRITER)
    github.statuses.clear()
    assert [comment.body.split()[-1] for comment in await forge.list_comments(ISSUE)] == ["first", "edited", "reply"]
    assert github.statuses == [304, 200]


@pytest.mark.parametrize("state", ["closed", "merged"])
async def test_a_branch_gets_one_pull_request(github: GitHubStandIn, forge: Forge, state: str) -> None:
    """Opening returns the branch's pull request in any state, although the emulator accepts duplicates."""
    github.add_branch(BRANCH)
    first = await open_pull(forge)
    assert await open_pull(forge) == first == await forge.get_pull_request(first.number)
    await forge.edit_pull_request(first.number, title="Better", body="")
    if state == "closed":
        await forge.close_pull_request(first.number)
    else:
        github.call("PUT", f"/pulls/{first.number}/merge", merge_method="squash")
    last = await open_pull(forge)
    assert (last.number, last.title, last.state) == (first.number, "Better", state)
    assert bool(last.merge_commit) == (state == "merged")


async def test_a_lost_race_returns_the_winners_pull_request(github: GitHubStandIn, forge: Forge) -> None:
    """The reply that a pull request exists is a success."""

    def refuse(_: WebRequest) -> WebReply:
        github.call("POST", "/pulls", title="Faster", head=BRANCH, base="main", by=REVIEWER)
        return WebReply({"errors": [{"message": f"A pull request already exists for {BRANCH}."}]}, 422)

    github.add_branch(BRANCH)
    github.replies["POST /pulls"] = refuse
    assert (await open_pull(forge)).title == "Faster"


async def test_a_review_appears_when_it_is_submitted(github: GitHubStandIn, forge: Forge) -> None:
    """The user's own pending review is left out, although GitHub shows it to their token."""
    github.add_branch(BRANCH)
    await open_pull(forge)
    line = {"path": "list", "position": 1, "body": "Rename this"}
    draft = github.call("POST", "/pulls/1/reviews", body="Nearly", comments=[line], by=WRITER)
    assert await forge.list_reviews(1) == []
    github.call("POST", f"/pulls/1/reviews/{draft['id']}/events", event="COMMENT", by=WRITER)
    [review] = await forge.list_reviews(1)
    assert (review.verdict, [comment.body for comment in review.comments]) == ("commented", ["Rename this"])


async def test_a_reply_shares_its_thread(github: GitHubStandIn, forge: Forge) -> None:
    """A reply to an outdated comment has that comment's thread and line, and its own author."""
    github.reply("GET /pulls/1/reviews", [{"id": 1, "state": "CHANGES_REQUESTED"}, {"id": 2, "state": "COMMENTED"}])
    first = {"id": 7, "pull_request_review_id": 1, "user": {"login": STRANGER}, "original_line": 3, "side": "LEFT"}
    reply = {**first, "id": 8, "pull_request_review_id": 2, "user": {"login": REVIEWER}, "in_reply_to_id": 7}
    github.reply("GET /pulls/1/comments", [first, reply])
    comments = [comment for review in await forge.list_reviews(1) for comment in review.comments]
    assert [comment.author.role for comment in comments] == ["outsider", "writer"]
    assert {(comment.thread, comment.line, comment.is_on_removed_line) for comment in comments} == {("7", 3, True)}


@for_each_row(
    ("runs", "state"),
    [
        ([], "none"),
        ([run(1, "skipped")], "none"),
        ([run(1, "queued")], "pending"),
        ([run(1, "timed_out")], "failed"),
        ([run(1, "cancelled")], "needs_person"),
        ([run(1, "waiting")], "needs_person"),
        ([run(1, "action_required")], "needs_person"),
        ([run(2, "success"), run(1, "failure")], "passed"),
        ([run(2, "success", workflow_id=2), run(1, "failure")], "failed"),
        ([run(2, "in_progress", workflow_id=2), run(1, "failure")], "pending"),
        ([run(2, "success", event="pull_request"), run(1, "cancelled", event="push")], "passed"),
        ([run(2, "skipped", event="pull_request"), run(1, "failure", event="push")], "failed"),
        ([run(2, "failure", head_repository={"id": 99}), run(1, "success")], "passed"),
    ],
)
async def test_the_newest_run_of_each_workflow_counts(
    github: GitHubStandIn, forge: Forge, runs: Any, state: str
) -> None:
    """Superseded and cancelled runs are not red, and no CI is not green."""
    github.reply("GET /actions/runs", {"workflow_runs": runs})
    github.reply("GET /actions/runs/1/jobs", {"jobs": []})
    assert (await forge.get_ci(github.commit)).state == state


async def test_checks_and_statuses_count(github: GitHubStandIn, forge: Forge) -> None:
    """Other CI services are read too. A token without access to checks still gets the statuses."""
    for name, result in (("lint", "failure"), ("lint", "success"), ("types", "failure")):
        github.call("POST", "/check-runs", name=name, head_sha=github.commit, status="completed", conclusion=result)
    github.reply(f"GET /commits/{github.commit}/status", {"statuses": [{"context": "build", "state": "error"}]})
    assert [job.name for job in (await forge.get_ci(github.commit)).failed_jobs] == ["types", "build"]
    github.reply(f"GET /commits/{github.commit}/check-runs", {"message": "Resource not accessible"}, 403)
    assert [job.name for job in (await forge.get_ci(github.commit)).failed_jobs] == ["build"]


async def test_a_log_is_read_without_the_token(github: GitHubStandIn, forge: Forge) -> None:
    """A failed job is listed once. Its log is plain text, and the log's host receives no token."""
    failed = run(5, "failure", name="test (3.12)")
    github.reply("GET /actions/runs", {"workflow_runs": [run(1, "failure", check_suite_id=9)]})
    github.reply("GET /actions/runs/1/jobs", {"jobs": [failed, run(6, "cancelled")]})
    github.reply(f"GET /commits/{github.commit}/check-runs", {"check_runs": [{**failed, "check_suite": {"id": 9}}]})
    [job] = (await forge.get_ci(github.commit)).failed_jobs
    lines = ["ok"] * 20_000 + ["\x1b[31m1 failed\x1b[0m", "##[error]exit code 1"] + ["clean up"] * 2_000
    with scripted_web_server() as storage:
        storage.always(WebReply("".join(f"2026-01-01T10:00:00.123Z {line}\r\n" for line in lines).encode()))
        github.reply("GET /actions/jobs/5/logs", b"", 302, {"Location": f"{storage.url}/log?signature=1"})
        log = await forge.read_log(job)
    assert log.splitlines() == [line.replace("\x1b[31m", "").replace("\x1b[0m", "") for line in lines]
    assert "authorization" not in storage.requests[0].headers
    assert await forge.read_log(job) == ""


async def test_jobs_with_one_name_are_told_apart(github: GitHubStandIn, forge: Forge) -> None:
    """A job is the same as an earlier one only in the same workflow, even if the run has another title."""
    runs = [run(1, "failure", name="CI", workflow_id=1), run(2, "failure", name="Website", workflow_id=2)]
    github.reply("GET /actions/runs", {"workflow_runs": runs})
    for number in (1, 2, 3):
        github.reply(f"GET /actions/runs/{number}/jobs", {"jobs": [run(number, "failure", name="build")]})
    ci, website = (await forge.get_ci(github.commit)).failed_jobs
    github.reply("GET /actions/runs", {"workflow_runs": [run(3, "failure", name="CI of main", workflow_id=1)]})
    [later] = (await forge.get_ci(github.commit)).failed_jobs
    assert (ci.title, website.title) == ("CI / build", "Website / build")
    assert later.key == ci.key != website.key


@for_each_row(
    ("fields", "place"),
    [
        ({}, (0, 4, "e")),
        ({"original_start_line": 2}, (2, 4, "c\nd\ne")),
        ({"original_start_line": 2, "line": 14}, (12, 14, "c\nd\ne")),
        ({"original_start_line": 2, "start_side": "LEFT"}, (2, 4, "c\nd\ne")),
        ({"original_start_line": 3, "start_side": "LEFT"}, (0, 4, "e")),
        ({"original_start_line": 2, "original_line": 3, "side": "LEFT", "start_side": "LEFT"}, (2, 3, "b\ne")),
    ],
)
async def test_a_comment_keeps_its_range(github: GitHubStandIn, forge: Forge, fields: Any, place: Any) -> None:
    """The agent gets the first line, the last line and their code, also if the range begins on the other side."""
    comment = {"pull_request_review_id": 1, "user": {"login": REVIEWER}, "body": "Delete these", "original_line": 4}
    comment |= {"diff_hunk": "@@ -1,3 +1,4 @@\n a\n-b\n+c\n+d\n e", "side": "RIGHT", "start_side": "RIGHT"}
    github.reply("GET /pulls/1/reviews", [{"id": 1, "state": "COMMENTED", "body": ""}])
    github.reply("GET /pulls/1/comments", [comment | fields])
    remarks = find_new_remarks(await forge.list_reviews(1), [], (), WRITER)
    [line] = describe_remarks(remarks, has_approval=False).comments
    assert (line.start_line, line.line, line.code) == place


@for_each_row(
    ("events", "committed_hour", "states"),
    [
        ([QUEUED, DEQUEUED], 0, ["failed"]),
        ([DEQUEUED], 0, ["failed"]),
        ([QUEUED], 0, []),
        ([QUEUED, DEQUEUED, QUEUED], 0, []),
        ([QUEUED, DEQUEUED, "head_ref_force_pushed"], 0, []),
        ([QUEUED, "merged", DEQUEUED], 0, []),
        ([QUEUED, DEQUEUED], 9, []),
    ],
)
async def test_only_the_last_stay_in_the_merge_queue_counts(
    github: GitHubStandIn, forge: Forge, events: list[str], committed_hour: int, states: list[str]
) -> None:
    """Its failure ends with a new entry or a new commit. Another pull request's merge group does not matter."""
    if not await forge.find_pull_request(BRANCH, "main"):  # the rows share the repository
        github.add_branch(BRANCH)
    pull = await open_pull(forge)
    github.fail_in_merge_queue(pull.head, events, committed_hour=committed_hour)
    assert [job.state for job in await forge.list_merge_queue_failures(pull)] == states


async def test_a_removal_without_a_failed_job_needs_a_person(github: GitHubStandIn, forge: Forge) -> None:
    """A required check that never starts is no reason for a green state."""
    github.add_branch(BRANCH)
    pull = await open_pull(forge)
    github.fail_in_merge_queue(pull.head, [QUEUED, DEQUEUED])
    github.reply("GET /actions/runs", {"workflow_runs": []})
    assert [job.state for job in await forge.list_merge_queue_failures(pull)] == ["needs_person"]


async def test_a_missing_permission_is_named(github: GitHubStandIn, forge: Forge) -> None:
    """The error has the permission that a fine-grained token needs."""
    refusal = {"message": "Resource not accessible by personal access token"}
    github.reply("POST /pulls", refusal, 403, {"X-Accepted-GitHub-Permissions": "pull_requests=write"})
    with pytest.raises(ForgeError, match="give it pull_requests=write") as raised:
        await open_pull(forge)
    assert not raised.value.is_temporary


async def test_a_mannequin_is_no_writer(github: GitHubStandIn, forge: Forge) -> None:
    """Neither an imported author with a writer's login nor a deleted account is trusted."""
    comments = [{"id": 1, "user": {"login": REVIEWER, "type": "Mannequin"}}, {"id": 2, "user": None}]
    github.reply("GET /issues/1/comments", comments)
    assert [comment.author.role for comment in await forge.list_comments(ISSUE)] == ["outsider", "outsider"]
