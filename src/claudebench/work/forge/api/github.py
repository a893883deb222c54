"""The client for github.com, ghe.com and GitHub Enterprise Server. It uses only REST, where ETags save quota."""

from __future__ import annotations

import re
from collections import defaultdict
from dataclasses import replace
from datetime import datetime
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import msgspec

from claudebench.work.forge.api.http import ForgeApi
from claudebench.work.forge.api.model import CiJob, CiResult, ForgeError, ForgeLineComment, ForgeListTooLong
from claudebench.work.forge.api.replies import (
    RestComment,
    RestEntry,
    RestIssue,
    RestPull,
    RestReview,
    RestStatus,
    RestUser,
)
from claudebench.work.forge.api.rest import PAGES_MAX, Entry, RestForge, ignore_status, segment

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.records.change import CiState
    from claudebench.work.forge.api.http import ForgeToken
    from claudebench.work.forge.api.model import (
        AuthorRole,
        ForgePullRequest,
        ForgeRepository,
        ForgeReview,
        ForgeVerdict,
    )

HEADERS = {"Accept": "application/vnd.github+json", "X-GitHub-Api-Version": "2022-11-28"}
PAGE_SIZE = 100
APP_PREFIX = "ghs_"  # of the tokens of GitHub Apps and Actions
QUEUED = "added_to_merge_queue"
DEQUEUED = "removed_from_merge_queue"
HUNK_HEADER = re.compile(r"@@ -(?P<old>\d{1,9})\S* \+(?P<new>\d{1,9})")
VERDICTS: dict[str, ForgeVerdict] = {
    "APPROVED": "approved",
    "CHANGES_REQUESTED": "changes_requested",
    "COMMENTED": "commented",
    "DISMISSED": "dismissed",
}
CI_STATES: dict[str, CiState] = {
    "requested": "pending",
    "queued": "pending",
    "pending": "pending",
    "in_progress": "pending",
    "success": "passed",
    "neutral": "passed",
    "failure": "failed",
    "error": "failed",
    "timed_out": "failed",
    "skipped": "none",
}
"""Every other result, such as `cancelled`, `waiting` or `action_required`, needs a person."""


class _TitleChange(msgspec.Struct):
    to: str


class _GitHubEvent(RestEntry, kw_only=True):
    event: str
    created_at: datetime
    actor: RestUser | None = None
    rename: _TitleChange | None = None


class _CommitSignature(msgspec.Struct):
    date: datetime


class _GitHubCommit(msgspec.Struct):
    committer: _CommitSignature


class _GitHubLineComment(RestComment, kw_only=True):
    pull_request_review_id: int | None = None
    in_reply_to_id: int | None = None
    path: str
    line: int | None = None  # None once a later commit has changed the line
    original_line: int | None = None
    original_start_line: int | None = None
    side: str | None = None
    start_side: str | None = None
    subject_type: str | None = None
    diff_hunk: str = ""

    def count_lines(self) -> int:
        """Return how many lines the comment covers on the side on which it ends."""
        start = self.original_start_line
        if not start or not self.original_line:
            return 1
        if self.start_side and self.start_side != self.side:
            start = _find_on_other_side(self.diff_hunk, start, is_old=self.start_side == "LEFT") or self.original_line
        return max(self.original_line - start + 1, 1)


class _GitHubRun(RestEntry, kw_only=True):
    """A workflow run, a job or a check run."""

    name: str | None = None
    status: str | None = None
    conclusion: str | None = None
    html_url: str | None = None
    completed_at: datetime | None = None

    def as_job(self, job_id: str, owner: str, summary: str = "", log_id: int = 0) -> CiJob:
        """Return it as a job. `owner` identifies its workflow or its app."""
        result = self.conclusion if self.status == "completed" else self.status
        return CiJob(
            id=job_id,
            key=f"{owner}/{self.name}",
            name=self.name or job_id,
            state=CI_STATES.get(result or "", "needs_person"),
            url=self.html_url or "",
            summary=summary or result or "",
            log_id=log_id,
            ended_at=self.completed_at.timestamp() if self.completed_at else 0.0,
        )


class _WorkflowRun(_GitHubRun, kw_only=True):
    workflow_id: int
    event: str
    head_branch: str | None = None
    head_sha: str
    run_attempt: int = 1
    check_suite_id: int | None = None
    repository: RestEntry | None = None
    head_repository: RestEntry | None = None


class _CheckRunOutput(msgspec.Struct):
    title: str | None = None
    summary: str | None = None


class _GitHubCheckRun(_GitHubRun, kw_only=True):
    app: RestEntry | None = None
    check_suite: RestEntry | None = None
    output: _CheckRunOutput


def is_github_cloud(host: str) -> bool:
    """Return whether GitHub itself runs a host."""
    return host == "github.com" or host.endswith(".ghe.com")


def api_url(site: str) -> str:
    """Return the address of a site's REST API."""
    host = urlsplit(site).netloc
    return f"https://api.{host}" if is_github_cloud(host) else f"{site}/api/v3"


class GitHubForge(RestForge):
    """A repository on GitHub."""

    def __init__(self, repository: ForgeRepository, token: ForgeToken) -> None:
        if token.secret.startswith(APP_PREFIX):  # it would write as a bot, and bots' comments do not count as ours
            raise ForgeError(f"The token from {token.source} belongs to an app or to Actions; use a personal token.")
        super().__init__(repository, ForgeApi(api_url(repository.site), token, HEADERS))

    async def list_reviews(self, number: int) -> list[ForgeReview]:
        """Return the submitted reviews. A reply in a line's thread is a review of its own."""
        path = f"{self._path}/pulls/{number}"
        submitted = [review for review in await self._list(f"{path}/reviews", RestReview) if review.state in VERDICTS]
        if not submitted:
            return []
        # Comments are read second, so that a review that is submitted meanwhile never appears without them.
        comments: dict[int | None, list[ForgeLineComment]] = defaultdict(list)
        for comment in await self._list(f"{path}/comments", _GitHubLineComment):
            comments[comment.pull_request_review_id].append(await self._make_line_comment(comment))
        reviews = [await self._make_review(review, VERDICTS[review.state], comments[review.id]) for review in submitted]
        return sorted(reviews, key=lambda review: review.submitted_at)

    async def get_ci(self, commit: str) -> CiResult:
        """Return a commit's workflows, other apps' check runs and statuses. A failed workflow is listed job by job."""
        runs = []
        with ignore_status(HTTPStatus.NOT_FOUND):  # an Enterprise Server without Actions
            runs = await self._list(f"{self._path}/actions/runs", _WorkflowRun, "workflow_runs", head_sha=commit)
        jobs = []
        for run in _current_runs(runs):
            jobs += await self._list_workflow_jobs(run)
        with ignore_status(HTTPStatus.FORBIDDEN):  # fine-grained tokens cannot always be given access to checks
            jobs += await self._list_app_checks(commit, runs)
        statuses = await self._list(f"{self._path}/commits/{segment(commit)}/status", RestStatus, "statuses")
        jobs += [_make_status_job(status) for status in statuses]
        return CiResult(tuple(jobs))

    async def list_merge_queue_failures(self, pull: ForgePullRequest) -> list[CiJob]:
        """Return the failed jobs of the pull request's last merge group, if it has not been queued or changed since."""
        events = []
        with ignore_status(HTTPStatus.NOT_FOUND):
            events = await self._list(f"{self._path}/issues/{pull.number}/events", _GitHubEvent)
        steps = [event for event in events if event.event in {QUEUED, DEQUEUED, "head_ref_force_pushed"}]
        is_merged = any(event.event == "merged" for event in events)  # that also removes it from the queue
        if is_merged or not steps or steps[-1].event != DEQUEUED:
            return []
        removal = steps[-1]
        # No field names the head that was queued. A commit that is newer than the entry cannot have been tested.
        head = await self._api.get(f"{self._path}/git/commits/{segment(pull.head)}", _GitHubCommit)
        entries = [step.created_at for step in steps if step.event == QUEUED]
        if head.committer.date > (entries[-1] if entries else removal.created_at):
            return []

        queued_at = entries[-1] if entries else head.committer.date
        group = await self._find_merge_group(pull, queued_at, removal.created_at)
        failed = (await self.get_ci(group)).failed_jobs if group else ()
        if failed or not removal.actor or removal.actor.type != "Bot":  # a person can remove it by hand
            return [replace(job, is_in_merge_queue=True) for job in failed]
        # For example, a required check has never started, or it is not an Actions workflow.
        name = "GitHub's merge queue, which has removed the pull request"
        return [CiJob(id=f"event/{removal.id}", key="queue", name=name, state="needs_person", url=pull.url, summary="")]

    async def _find_merge_group(self, pull: ForgePullRequest, start: datetime, end: datetime) -> str:
        """Return the last commit on which workflows have tested a queued pull request in a period, or ''."""
        period = f"{start.isoformat()}..{end.isoformat()}"
        runs = []
        with ignore_status(HTTPStatus.NOT_FOUND):
            path = f"{self._path}/actions/runs"
            runs = await self._list(path, _WorkflowRun, "workflow_runs", event="merge_group", created=period)
        prefix = f"gh-readonly-queue/{pull.target}/pr-{pull.number}-"
        commits = [run.head_sha for run in runs if (run.head_branch or "").startswith(prefix)]
        return commits[-1] if commits else ""

    async def _list_workflow_jobs(self, run: _WorkflowRun) -> list[CiJob]:
        owner = f"workflow/{run.workflow_id}"
        workflow = run.as_job(f"run/{run.id}/{run.run_attempt}", owner)
        if workflow.state != "failed":
            return [workflow]
        entries = await self._list(f"{self._path}/actions/runs/{run.id}/jobs", _GitHubRun, "jobs", filter="latest")
        jobs = [entry.as_job(f"job/{entry.id}", owner, log_id=entry.id) for entry in entries]
        jobs = [replace(job, workflow=run.name or "") for job in jobs]
        return jobs if any(job.state == "failed" for job in jobs) else [workflow]

    async def _list_app_checks(self, commit: str, runs: Sequence[_WorkflowRun]) -> list[CiJob]:
        workflow_suites = {run.check_suite_id for run in runs}
        path = f"{self._path}/commits/{segment(commit)}/check-runs"
        newest = {}
        for check in await self._list(path, _GitHubCheckRun, "check_runs"):
            if check.check_suite and check.check_suite.id in workflow_suites:
                continue
            app_id = check.app.id if check.app else 0
            summary = "\n".join(filter(None, (check.output.title, check.output.summary)))
            newest[app_id, check.name] = check.as_job(f"check/{check.id}", f"app/{app_id}", summary)
        return list(newest.values())

    async def _list(self, path: str, shape: type[Entry], field: str = "", **query: str) -> list[Entry]:
        """Return the entries on all pages, ordered by id. `field` names the list if the reply is an object."""
        entries: dict[int, Entry] = {}
        # The URLs in the Link header are not used, so a reply cannot direct the token elsewhere.
        for number in range(1, PAGES_MAX + 1):
            reply = await self._api.fetch(path, **query, per_page=PAGE_SIZE, page=number)
            page = self._api.decode_list(reply, shape, field)
            entries |= {entry.id: entry for entry in page}
            # A full page keeps its ETag when a further page appears, so its cached Link header can be out of date.
            if len(page) < PAGE_SIZE and 'rel="next"' not in reply.headers.get("link", ""):
                return [entries[key] for key in sorted(entries)]
        raise ForgeListTooLong(path, f"{PAGES_MAX} pages")

    async def _list_labelled(self, label: str) -> list[RestIssue] | None:
        query = {} if "," in label else {"labels": label}  # a comma separates labels
        if issues := await self._list(f"{self._path}/issues", RestIssue, state="open", **query):
            return issues
        with ignore_status(HTTPStatus.NOT_FOUND):
            await self._api.fetch(f"{self._path}/labels/{segment(label)}")
            return []
        return None

    async def _list_candidates(self, branch: str, target: str) -> list[RestPull]:
        head = f"{self._owner}:{branch}"
        return await self._list(f"{self._path}/pulls", RestPull, state="all", head=head, base=target)

    async def _find_title_author(self, issue: RestIssue) -> RestUser | None:
        events = await self._list(f"{self._path}/issues/{issue.number}/events", _GitHubEvent)
        actors = [event.actor for event in events if event.rename and event.rename.to.strip() == issue.title.strip()]
        return actors[-1] if actors else issue.user

    async def _read_role(self, user: RestUser) -> AuthorRole:
        if user.type == "Bot":
            return "bot"
        if user.type == "Mannequin":  # stands for an imported author, and can share its login with a real account
            return "outsider"
        # `author_association` would not do: a MEMBER or a COLLABORATOR may have read access only.
        with ignore_status(HTTPStatus.NOT_FOUND):
            if await self._has_write_permission(user):
                return "writer"
        return "outsider"

    async def _find_log(self, job: CiJob) -> str:
        return f"{self._api.url}{self._path}/actions/jobs/{job.log_id}/logs" if job.log_id else ""

    def _branch_of(self, pull: RestPull) -> str:
        return pull.head.ref

    async def _make_line_comment(self, comment: _GitHubLineComment) -> ForgeLineComment:
        line = comment.line or comment.original_line or 0
        return ForgeLineComment(
            id=comment.id,
            body=comment.body or "",
            author=await self._author_of(comment),
            created_at=comment.created_at.timestamp(),
            path=comment.path,
            line=0 if comment.subject_type == "file" else line,
            is_on_removed_line=comment.side == "LEFT",
            diff_hunk=comment.diff_hunk,
            thread=str(comment.in_reply_to_id or comment.id),
            line_count=comment.count_lines(),
        )


def _find_on_other_side(hunk: str, line: int, *, is_old: bool) -> int:
    """Return the number of the first line that a hunk's other side has at or after a line, or 0."""
    header, *rows = hunk.split("\n")
    start = HUNK_HEADER.match(header)
    if not start:
        return 0
    own = int(start["old" if is_old else "new"])
    other = int(start["new" if is_old else "old"])
    own_sign = "-" if is_old else "+"
    for row in rows:
        is_on_own_side = row.startswith((" ", own_sign))
        if is_on_own_side and own == line:
            return other
        own += is_on_own_side
        other += not row.startswith((own_sign, "\\"))
    return 0


def _current_runs(runs: Sequence[_WorkflowRun]) -> list[_WorkflowRun]:
    """Return the newest run for each workflow and event."""
    # A stranger's pull request from a fork can have the same commit.
    own_runs = [run for run in runs if run.head_repository == run.repository]
    newest = {(run.workflow_id, run.event): run for run in own_runs}.values()
    # A concurrency group cancels the run for a push when the run for the pull request starts.
    continued = {run.workflow_id for run in newest if run.conclusion != "cancelled"}
    return [run for run in newest if run.conclusion != "cancelled" or run.workflow_id not in continued]


def _make_status_job(status: RestStatus) -> CiJob:
    return CiJob(
        id=f"status/{status.id}",
        key=f"status/{status.context}",
        name=status.context,
        state=CI_STATES.get(status.state, "needs_person"),
        url=status.target_url or "",
        summary=status.description or "",
        ended_at=status.updated_at.timestamp(),
    )
