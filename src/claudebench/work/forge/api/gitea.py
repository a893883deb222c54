"""The client for Gitea and Forgejo."""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from claudebench.work.forge.api.http import ForgeApi
from claudebench.work.forge.api.model import CiJob, CiResult, ForgeLineComment, ForgeListTooLong
from claudebench.work.forge.api.replies import (
    RestComment,
    RestEntry,
    RestIssue,
    RestLabel,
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

PAGE_SIZE = 50  # a site can set a lower limit
ACTIONS_USER_ID = -2
HIDDEN = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
VERDICTS: dict[str, ForgeVerdict] = {
    "APPROVED": "approved",
    "REQUEST_CHANGES": "changes_requested",
    "COMMENT": "commented",
}
CI_STATES: dict[str, CiState] = {
    "pending": "pending",
    "success": "passed",
    "failure": "failed",
    "error": "failed",
    "skipped": "none",
}
CANCELLED = "Has been cancelled"  # Actions reports a cancelled job as a failure with this description
_TRIGGER = re.compile(r" \((push|pull_request)\)$")  # Actions appends it to a job's name
_ACTIONS_JOB = re.compile(r"/actions/runs/\d+/jobs/\d+$")


class _GiteaEvent(RestEntry, kw_only=True):
    type: str
    user: RestUser | None = None
    new_title: str = ""


class _GiteaLineComment(RestComment, kw_only=True):
    path: str
    position: int  # the line in the new file, or 0
    original_position: int  # the line in the old file, or 0
    diff_hunk: str


class _GiteaTeam(RestEntry, kw_only=True):
    permission: str
    units_map: dict[str, str] | None = None

    @property
    def may_push(self) -> bool:
        code_access = (self.units_map or {}).get("repo.code")
        return self.permission in {"admin", "owner"} or code_access == "write"


class _OrganisationAccess(msgspec.Struct):
    is_owner: bool


class _GiteaJob(RestEntry, kw_only=True):
    html_url: str


class GiteaForge(RestForge):
    """A repository on Gitea or Forgejo."""

    def __init__(self, repository: ForgeRepository, token: ForgeToken) -> None:
        super().__init__(repository, ForgeApi(f"{repository.site}/api/v1", token, {"Accept": "application/json"}))

    async def list_reviews(self, number: int) -> list[ForgeReview]:
        """Return the submitted reviews. A reply in a line's thread belongs to the review that began the thread."""
        path = f"{self._path}/pulls/{number}/reviews"
        submitted = [review for review in await self._list(path, RestReview) if review.state in VERDICTS]
        reviews = []
        for review in submitted:
            entries = []
            if review.comments_count:
                entries = await self._list_unpaged(f"{path}/{review.id}/comments", _GiteaLineComment)
            comments = [await self._make_line_comment(entry) for entry in entries]
            reviews.append(await self._make_review(review, _verdict_of(review, submitted), comments))
        return reviews

    async def get_ci(self, commit: str) -> CiResult:
        """Return the newest status of each job on a commit. Actions also reports its jobs as statuses."""
        statuses = await self._list(f"{self._path}/commits/{segment(commit)}/statuses", RestStatus, sort="leastindex")
        newest = {status.context: status for status in statuses}
        return CiResult(tuple(self._make_job(commit, status) for status in newest.values()))

    async def list_merge_queue_failures(self, pull: ForgePullRequest) -> list[CiJob]:  # noqa: ARG002
        """Return no job, because Gitea has no merge queue."""
        return []

    async def _list(self, path: str, shape: type[Entry], field: str = "", **query: str) -> list[Entry]:
        """Return the entries on all pages, ordered by id. `field` names the list if the reply is an object.

        Few lists have a Link header. A short page need not be the last, because Gitea removes hidden entries, such as
        pending reviews, after paging.
        """
        entries: dict[int, Entry] = {}
        for number in range(1, PAGES_MAX + 1):
            reply = await self._api.fetch(path, **query, limit=PAGE_SIZE, page=number)
            count_before = len(entries)
            entries |= {entry.id: entry for entry in self._api.decode_list(reply, shape, field)}
            is_last = len(entries) == count_before
            total = reply.headers.get("x-total-count", "")
            if total.isdecimal() and not path.endswith("/timeline"):  # a timeline counts only the current page
                is_last = len(entries) >= int(total) or (is_last and number * PAGE_SIZE >= int(total))
            if is_last:
                return [entries[key] for key in sorted(entries)]
        raise ForgeListTooLong(path, f"{PAGES_MAX} pages")

    async def _list_unpaged(self, path: str, shape: type[Entry]) -> list[Entry]:
        entries = self._api.decode_list(await self._api.fetch(path), shape)
        return sorted(entries, key=lambda entry: entry.id)

    async def _list_labelled(self, label: str) -> list[RestIssue] | None:
        name = await self._find_label(f"{self._path}/labels", label)
        if not name and await self._list_teams():
            name = await self._find_label(f"/orgs/{segment(self._owner)}/labels", label)
        if not name:
            return None
        query = {} if "," in name else {"labels": name}  # a comma separates labels
        return await self._list(f"{self._path}/issues", RestIssue, state="open", type="issues", **query)

    async def _find_label(self, path: str, name: str) -> str:
        labels = await self._list(path, RestLabel)
        return next((label.name for label in labels if label.name.casefold() == name.casefold()), "")

    async def _list_candidates(self, branch: str, target: str) -> list[RestPull]:
        pull = None
        with ignore_status(HTTPStatus.NOT_FOUND):
            pull = await self._api.get(f"{self._path}/pulls/{segment(target)}/{quote(branch)}", RestPull)
        if pull is None:
            return []
        if await self._is_own(pull, branch):
            return [pull]
        # That lookup returns only one pull request, and the slow list has no filter for the branch.
        pulls = await self._list(f"{self._path}/pulls", RestPull, state="all", sort="oldest")
        return [pull for pull in pulls if pull.base.ref == target]

    async def _find_title_author(self, issue: RestIssue) -> RestUser | None:
        events = await self._list(f"{self._path}/issues/{issue.number}/timeline", _GiteaEvent)
        actors = [event.user for event in events if event.type == "change_title" and event.new_title == issue.title]
        return actors[-1] if actors else issue.user

    async def _read_role(self, user: RestUser) -> AuthorRole:
        if user.id == ACTIONS_USER_ID:
            return "bot"
        return "writer" if await self._may_push(user) else "outsider"

    async def _may_push(self, user: RestUser) -> bool:
        """Return whether an account is known to have write access."""
        with ignore_status(*HIDDEN):  # only an administrator may look up another account
            if await self._has_write_permission(user):
                return True
        # The possible assignees are the writers, and also the members of teams that may only read.
        assignees = await self._list_unpaged(f"{self._path}/assignees", RestUser)
        if user not in assignees:
            return False
        teams = await self._list_teams()
        if all(team.may_push for team in teams):
            return True
        return await self._is_in_writing_team(user, teams)

    async def _is_in_writing_team(self, user: RestUser, teams: Sequence[_GiteaTeam]) -> bool:
        login = segment(user.login)
        with ignore_status(HTTPStatus.NOT_FOUND):
            path = f"/users/{login}/orgs/{segment(self._owner)}/permissions"
            access = await self._api.get(path, _OrganisationAccess)
            if access.is_owner:
                return True
        for team in teams:
            if team.may_push:
                with ignore_status(*HIDDEN):  # only a team's members and the organisation's owners may look
                    await self._api.fetch(f"/teams/{team.id}/members/{login}")
                    return True
        return False

    async def _list_teams(self) -> list[_GiteaTeam]:
        with ignore_status(HTTPStatus.METHOD_NOT_ALLOWED):  # the owner is a person
            return await self._list_unpaged(f"{self._path}/teams", _GiteaTeam)
        return []

    async def _find_log(self, job: CiJob) -> str:
        job_path = _ACTIONS_JOB.search(job.url)
        if not job_path or not job.url.startswith(f"{self.repository.site}/"):
            return ""
        commit = job.id.partition("/")[0]
        actions = f"{self._path}/actions"
        # The numbers in a job's URL are not the API's ids, and Gitea 1.25 lists runs only for the repository's owner.
        with ignore_status(*HIDDEN):
            for run in await self._list(f"{actions}/runs", RestEntry, "workflow_runs", head_sha=commit):
                for entry in await self._list(f"{actions}/runs/{run.id}/jobs", _GiteaJob, "jobs"):
                    if entry.html_url.endswith(job_path[0]):
                        return f"{self._api.url}{actions}/jobs/{entry.id}/logs"
        return f"{self.repository.url}{job_path[0]}/logs"  # needs no token in a public repository

    def _branch_of(self, pull: RestPull) -> str:
        return pull.head.label or ""  # `ref` becomes refs/pull/N/head when the branch is deleted

    def _make_job(self, commit: str, status: RestStatus) -> CiJob:
        state = CI_STATES.get(status.status, "needs_person")
        url = status.target_url or ""
        job_path = _ACTIONS_JOB.search(url)
        if job_path and url.startswith("/"):
            url = f"{self.repository.url}{job_path[0]}"
        workflow, separator, name = status.context.partition(" / ")
        has_workflow = job_path and separator
        return CiJob(
            id=f"{commit}/{status.id}",  # each commit's statuses are numbered from 1
            key=_TRIGGER.sub("", status.context),
            name=name if has_workflow else status.context,
            workflow=workflow if has_workflow else "",
            state="needs_person" if status.description == CANCELLED else state,
            url=url,
            summary=status.description or "",
            ended_at=status.updated_at.timestamp(),
        )

    async def _make_line_comment(self, comment: _GiteaLineComment) -> ForgeLineComment:
        return ForgeLineComment(
            id=comment.id,
            body=comment.body or "",
            author=await self._author_of(comment),
            created_at=comment.created_at.timestamp(),
            path=comment.path,
            line=comment.position or comment.original_position,
            is_on_removed_line=bool(comment.original_position),
            diff_hunk=comment.diff_hunk,
            thread=f"{comment.path}:{comment.original_position}:{comment.position}",
        )


def _verdict_of(review: RestReview, reviews: Sequence[RestReview]) -> ForgeVerdict:
    if not review.dismissed:
        return VERDICTS[review.state]
    # Gitea dismisses a request for changes when its author submits another one. Its comments still apply.
    later_states = {later.state for later in reviews if later.user == review.user and later.id > review.id}
    if review.state == "REQUEST_CHANGES" and review.state in later_states:
        return "commented"
    return "dismissed"
