"""The part of a `Forge` that is the same for GitHub and Gitea, whose REST APIs share most paths and fields."""

from __future__ import annotations

import asyncio
import re
from abc import ABC, abstractmethod
from contextlib import contextmanager
from http import HTTPStatus
from time import monotonic
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import quote

from claudebench.work.forge.api.model import (
    BODY_CHARACTERS_MAX,
    TITLE_CHARACTERS_MAX,
    ForgeAuthor,
    ForgeComment,
    ForgeError,
    ForgeIssue,
    ForgeListTooLong,
    ForgePullRequest,
    ForgeReview,
)
from claudebench.work.forge.api.replies import (
    RestCollaborator,
    RestComment,
    RestEntry,
    RestIssue,
    RestPull,
    RestRepository,
)
from claudebench.work.worktrees.failure_logs import LOG_BYTES_MAX, mark_missing_start
from claudebench.work.worktrees.plain_output import to_plain_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.work.forge.api.http import ForgeApi
    from claudebench.work.forge.api.model import (
        AuthorRole,
        CiJob,
        ForgeLineComment,
        ForgePullState,
        ForgeRepository,
        ForgeVerdict,
    )
    from claudebench.work.forge.api.replies import RestReview, RestText, RestUser

Entry = TypeVar("Entry", bound=RestEntry)

PAGES_MAX = 50
ROLE_CACHE_S = 300.0
TITLES_MAX = 10_000  # whose author is remembered
DELETED_AUTHOR = ForgeAuthor("ghost", "outsider")
UNKNOWN_AUTHOR = ForgeAuthor("an unknown account", "outsider")
_TIMESTAMP = re.compile(r"^\ufeff?\d{4}-\d\d-\d\dT[\d:.]+Z ?", re.MULTILINE)


@contextmanager
def ignore_status(*statuses: HTTPStatus) -> Iterator[None]:
    """Leave the block without an error if the forge replies with one of these statuses."""
    try:
        yield
    except ForgeError as error:
        if error.status not in statuses:
            raise


def segment(text: str) -> str:
    """Return a text as one segment of a URL's path."""
    return quote(text, safe="")


class RestForge(ABC):
    """The base of `GitHubForge` and `GiteaForge`. `Forge` documents the public methods in full."""

    def __init__(self, repository: ForgeRepository, api: ForgeApi) -> None:
        self.repository = repository
        self._api = api
        api.relocate = self._follow_rename
        self._current_name = repository.full_name
        self._roles: dict[tuple[int, str], AuthorRole] = {}
        self._roles_read_at = monotonic()
        self._title_authors: dict[tuple[int, str], RestUser | None] = {}

    async def aclose(self) -> None:
        """Close the connections."""
        await self._api.aclose()

    async def check_access(self) -> int:
        """Return the repository's id. Raise ForgeError unless the token's account may push to it."""
        found = None
        with ignore_status(HTTPStatus.NOT_FOUND):
            found = self._api.decode(await self._api.follow(f"{self._api.url}{self._path}"), RestRepository)
        if found is None:
            raise ForgeError(f"{self.repository.url} does not exist, or the {self._api.token_name} cannot see it.")
        if not (found.permissions and found.permissions.push):
            raise ForgeError(
                f"The {self._api.token_name} has no write access to {self.repository.full_name}; "
                "use a personal token of an account that may push there."
            )
        self._current_name = found.full_name  # a remote keeps working under a repository's former name
        return found.id

    async def list_issues(self, label: str) -> list[ForgeIssue]:
        """Return the open issues with the label, oldest first."""
        issues = await self._list_labelled(label)
        if issues is None:
            await self._api.fetch(self._path)
            raise ForgeError(f'{self.repository.full_name} has no label "{label}"; check the spelling, or create it.')
        # Gitea ignores a filter that it does not understand.
        labelled = [issue for issue in issues if issue.pull_request is None and _has_label(issue, label)]
        return [await self._make_issue(issue) for issue in sorted(labelled, key=lambda issue: issue.number)]

    async def get_issue(self, number: int) -> ForgeIssue | None:
        """Return an issue, or None if the repository has none with this number."""
        issue = None
        with ignore_status(HTTPStatus.NOT_FOUND, HTTPStatus.GONE, HTTPStatus.MOVED_PERMANENTLY):
            issue = await self._api.get(f"{self._path}/issues/{number}", RestIssue)
        if issue is None:
            # A token that has lost its access gets the same statuses. That must be an error, not a deleted issue.
            await self._api.fetch(f"{self._path}/issues")
            return None
        return await self._make_issue(issue) if issue.pull_request is None else None

    async def list_comments(self, number: int) -> list[ForgeComment]:
        """Return a conversation's comments, oldest first."""
        comments = await self._list(f"{self._path}/issues/{number}/comments", RestComment)
        return [await self._make_comment(comment) for comment in comments]

    async def create_comment(self, number: int, body: str) -> ForgeComment:
        """Add a comment."""
        # Without write access we would not recognise the comment as ours, and would repeat it in every pass.
        await self.check_access()
        path = f"{self._path}/issues/{number}/comments"
        comment = await self._api.write("POST", path, RestComment, body=body[:BODY_CHARACTERS_MAX])
        return await self._make_comment(comment)

    async def edit_comment(self, comment_id: int, body: str) -> ForgeComment:
        """Replace a comment's text."""
        path = f"{self._path}/issues/comments/{comment_id}"
        comment = await self._api.write("PATCH", path, RestComment, body=body[:BODY_CHARACTERS_MAX])
        return await self._make_comment(comment)

    async def find_pull_request(self, branch: str, target: str) -> ForgePullRequest | None:
        """Return the first pull request that a writer opened from the branch, in any state."""
        for pull in await self._list_candidates(branch, target):
            if await self._is_own(pull, branch):
                return self._make_pull_request(pull)
        return None

    async def list_open_pull_requests(self, branch_prefix: str) -> list[ForgePullRequest]:
        """Return the writers' open pull requests from branches with a prefix."""
        pulls = []
        for pull in await self._list(f"{self._path}/pulls", RestPull, state="open"):
            branch = self._branch_of(pull)
            if branch.startswith(branch_prefix) and await self._is_own(pull, branch):
                pulls.append(self._make_pull_request(pull))
        return pulls

    async def get_pull_request(self, number: int) -> ForgePullRequest:
        """Return a pull request."""
        return self._make_pull_request(await self._api.get(f"{self._path}/pulls/{number}", RestPull))

    async def open_pull_request(self, *, branch: str, target: str, title: str, body: str) -> ForgePullRequest:
        """Return the branch's pull request, and create it if there is none."""
        if existing := await self.find_pull_request(branch, target):
            return existing
        texts = _cut_texts(title, body)
        try:
            pull = await self._api.write("POST", f"{self._path}/pulls", RestPull, head=branch, base=target, **texts)
        except ForgeError as error:
            if "already exists" not in str(error):
                raise
            if existing := await self.find_pull_request(branch, target):
                return existing
            message = f"An outsider or a bot has opened a pull request from {branch}; close it, and ours will follow."
            raise ForgeError(message, status=error.status) from None
        return self._make_pull_request(pull)

    async def edit_pull_request(self, number: int, *, title: str, body: str) -> None:
        """Replace a pull request's title and description."""
        await self._api.write("PATCH", f"{self._path}/pulls/{number}", RestEntry, **_cut_texts(title, body))

    async def close_pull_request(self, number: int) -> None:
        """Close a pull request without merging it."""
        await self._api.write("PATCH", f"{self._path}/pulls/{number}", RestEntry, state="closed")

    async def read_log(self, job: CiJob) -> str:
        """Return a job's log, or '' if it is not available."""
        try:
            url = await self._find_log(job)
            if not url:
                return ""
            reply = await self._api.follow(url, tail_bytes=LOG_BYTES_MAX)
        except ForgeError as error:
            if error.retry_at:
                raise
            return ""  # a firewall can block the log's host for ever, and the failure must still reach the agent
        if "html" in reply.headers.get("content-type", ""):  # a login page
            return ""
        return self._api.mask(await asyncio.to_thread(_clean_log, reply.body))

    @abstractmethod
    async def _list(self, path: str, shape: type[Entry], field: str = "", **query: str) -> list[Entry]:
        """Return the entries on all pages of a list, ordered by id."""

    @abstractmethod
    async def _list_labelled(self, label: str) -> list[RestIssue] | None:
        """Return at least the open issues with the label, or None if there is no such label."""

    @abstractmethod
    async def _list_candidates(self, branch: str, target: str) -> list[RestPull]:
        """Return pull requests, oldest first, that include the branch's own if it has one."""

    @abstractmethod
    async def _find_title_author(self, issue: RestIssue) -> RestUser | None:
        """Return the account that gave an issue its current title, or None if that account was deleted."""

    @abstractmethod
    async def _read_role(self, user: RestUser) -> AuthorRole:
        """Look up an account's role."""

    @abstractmethod
    async def _find_log(self, job: CiJob) -> str:
        """Return the URL of a job's log, or ''."""

    @abstractmethod
    def _branch_of(self, pull: RestPull) -> str:
        """Return the name of a pull request's branch, even if the branch was deleted."""

    @property
    def _path(self) -> str:
        return f"/repos/{quote(self._current_name)}"

    @property
    def _owner(self) -> str:
        return self._current_name.partition("/")[0]

    async def _follow_rename(self, path: str) -> str:
        """Return a path with the repository's current name. The redirect itself can lead to another repository."""
        await self.check_access()
        return re.sub(r"^/repos/[^/]+/[^/]+", self._path, path)

    async def _has_write_permission(self, user: RestUser) -> bool:
        access = await self._api.get(f"{self._path}/collaborators/{segment(user.login)}/permission", RestCollaborator)
        return access.permission in {"write", "maintain", "admin", "owner"}

    async def _author_of(self, text: RestText) -> ForgeAuthor:
        if text.original_author:
            return ForgeAuthor(text.original_author, "outsider")
        return await self._identify(text.user)

    async def _identify(self, user: RestUser | None) -> ForgeAuthor:
        if user is None:
            return DELETED_AUTHOR
        if monotonic() >= self._roles_read_at + ROLE_CACHE_S:
            self._roles.clear()
            self._roles_read_at = monotonic()
        account = (user.id, user.login)  # anybody can take a writer's former login
        if account not in self._roles:
            self._roles[account] = await self._read_role(user)
        return ForgeAuthor(user.login, self._roles[account])

    async def _author_of_issue(self, issue: RestIssue) -> ForgeAuthor:
        author = await self._author_of(issue)
        if not author.is_writer:
            return author
        # A triager or a bot can rename a writer's issue.
        if len(self._title_authors) > TITLES_MAX:
            self._title_authors.clear()
        key = (issue.number, issue.title)
        if key not in self._title_authors:
            try:
                self._title_authors[key] = await self._find_title_author(issue)
            except ForgeListTooLong:  # one flooded issue must not fail the whole list
                return UNKNOWN_AUTHOR
        title_author = await self._identify(self._title_authors[key])
        return author if title_author.is_writer else title_author

    async def _is_own(self, pull: RestPull, branch: str) -> bool:
        # A fork can have a branch of the same name. Anyone can also open a pull request from our branch and close it.
        if pull.head.repo != pull.base.repo or self._branch_of(pull) != branch:
            return False
        author = await self._author_of(pull)
        return author.is_writer

    async def _make_issue(self, issue: RestIssue) -> ForgeIssue:
        return ForgeIssue(
            number=issue.number,
            url=issue.html_url,
            title=issue.title,
            body=issue.body or "",
            author=await self._author_of_issue(issue),
            labels=tuple(label.name for label in issue.labels or ()),
            is_open=issue.state == "open",
            comment_count=issue.comments,
            updated_at=issue.updated_at.timestamp(),
        )

    async def _make_comment(self, comment: RestComment) -> ForgeComment:
        return ForgeComment(id=comment.id, body=comment.body or "", author=await self._author_of(comment))

    async def _make_review(
        self, review: RestReview, verdict: ForgeVerdict, comments: Iterable[ForgeLineComment]
    ) -> ForgeReview:
        return ForgeReview(
            id=review.id,
            body=review.body or "",
            author=await self._author_of(review),
            verdict=verdict,
            submitted_at=review.submitted_at.timestamp() if review.submitted_at else 0.0,
            comments=tuple(comments),
        )

    def _make_pull_request(self, pull: RestPull) -> ForgePullRequest:
        state: ForgePullState = "open" if pull.state == "open" else "closed"
        merge_commit = ""
        if pull.merged_at:
            state = "merged"
            merge_commit = pull.merge_commit_sha or ""
        return ForgePullRequest(
            number=pull.number,
            url=pull.html_url,
            title=pull.title,
            body=pull.body or "",
            state=state,
            branch=self._branch_of(pull),
            target=pull.base.ref,
            head=pull.head.sha,
            merge_commit=merge_commit,
            opened_by=pull.user.login if pull.user else "",
            has_conflict=pull.mergeable is False,
        )


def _has_label(issue: RestIssue, name: str) -> bool:
    return any(label.name.casefold() == name.casefold() for label in issue.labels or ())


def _cut_texts(title: str, body: str) -> dict[str, str]:
    return {"title": title[:TITLE_CHARACTERS_MAX], "body": body[:BODY_CHARACTERS_MAX]}


def _clean_log(tail: bytes) -> str:
    log = _TIMESTAMP.sub("", mark_missing_start(tail).decode(errors="replace"))
    return to_plain_text(log.encode()).decode(errors="replace").replace("\0", "").strip()
