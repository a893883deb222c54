"""The interface to a forge, and the records that it returns. `discovery.open_forge` opens one.

Every text is raw and untrusted. Its author's `role` states whether it may reach an agent.
A list is always complete: one that exceeds the limits raises ForgeListTooLong. Times are seconds since the epoch.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, Protocol

if TYPE_CHECKING:
    from claudebench.client.records.change import CiState

AuthorRole = Literal["writer", "outsider", "bot"]
"""A writer is a person who may push to the repository now. Readers and triagers are outsiders."""
ForgePullState = Literal["open", "merged", "closed"]
ForgeVerdict = Literal["approved", "changes_requested", "commented", "dismissed"]

BODY_CHARACTERS_MAX = 60_000  # for a comment or a description; GitHub accepts 65,536
TITLE_CHARACTERS_MAX = 250


class ForgeError(Exception):
    """A forge could not be used. The message is one line for the user, and never contains the token.

    A temporary error, such as an outage or a rate limit, passes without the user. `retry_at` is the end of a rate
    limit; until then every call fails at once, without a request. `status` is the HTTP status, or 0.
    After a temporary error a write may or may not have been applied, so read the state before repeating it.
    """

    def __init__(
        self, message: str, *, is_temporary: bool = False, retry_at: float | None = None, status: int = 0
    ) -> None:
        super().__init__(message)
        self.is_temporary = is_temporary
        self.retry_at = retry_at
        self.status = status


class ForgeListTooLong(ForgeError):
    """A list exceeds our limits. Anybody who can comment can cause that."""

    def __init__(self, path: str, limit: str) -> None:
        super().__init__(f"{path} exceeds the limit of {limit}; if it contains spam, delete that and block its author.")


@dataclass(frozen=True, slots=True)
class ForgeRepository:
    """A repository on a forge. `site` is the forge's web address, such as https://example.com:3000/git."""

    site: str
    owner: str
    name: str
    former_key: str = ""  # from before a rename

    @property
    def full_name(self) -> str:
        """The name for people, such as acme/shop."""
        return f"{self.owner}/{self.name}"

    @property
    def url(self) -> str:
        """The repository's web page."""
        return f"{self.site}/{self.full_name}"

    @property
    def key(self) -> str:
        """The lasting name `host/owner/name`, in lower case. The host includes any port and sub-path."""
        return self.former_key or self.url.partition("://")[2].lower()


@dataclass(frozen=True, slots=True)
class ForgeAuthor:
    """The account that wrote a text."""

    login: str
    role: AuthorRole

    @property
    def is_writer(self) -> bool:
        """Whether the account is a person with write access."""
        return self.role == "writer"


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgeIssue:
    """An issue. If an outsider or a bot has renamed a writer's issue, `author` is that account."""

    number: int
    url: str
    title: str
    body: str
    author: ForgeAuthor
    labels: tuple[str, ...]
    is_open: bool
    comment_count: int
    updated_at: float

    def has_label(self, label: str) -> bool:
        """Return whether the issue has the label, in upper or lower case."""
        return label.casefold() in (name.casefold() for name in self.labels)


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgeComment:
    """A comment in the conversation of an issue or a pull request. Later comments have higher ids."""

    id: int
    body: str
    author: ForgeAuthor


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgeLineComment:
    """A comment on a line of a pull request, or a reply to one. `line` is 0 for a comment on a whole file.

    Comments with the same `thread` belong to one discussion. `diff_hunk` is the diff up to the commented line.
    A comment on several lines covers `line_count` of them, and `line` is the last.
    """

    id: int
    body: str
    author: ForgeAuthor
    created_at: float
    path: str
    line: int
    is_on_removed_line: bool
    diff_hunk: str
    thread: str
    line_count: int = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgeReview:
    """A submitted review.

    Gitea adds a later reply to the review that began the thread. Therefore check the author of each line comment,
    and track line comments by their own ids.
    """

    id: int
    body: str
    author: ForgeAuthor
    verdict: ForgeVerdict
    submitted_at: float
    comments: tuple[ForgeLineComment, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgePullRequest:
    """A pull request from `branch`, whose tip is `head`, into `target`. `merge_commit` is empty until the merge."""

    number: int
    url: str
    title: str
    body: str
    state: ForgePullState
    branch: str
    target: str
    head: str
    merge_commit: str
    opened_by: str = ""  # a login
    has_conflict: bool = False  # Gitea also reports one while it is still testing


@dataclass(frozen=True, slots=True, kw_only=True)
class CiJob:
    """The newest run of a CI job. A rerun has a new `id`. `log_id` is for `read_log`.

    `key` is the same for a job's runs on all commits. Its name is not enough: many workflows have a job `build`.
    """

    id: str
    key: str
    name: str
    state: CiState
    url: str
    summary: str
    log_id: int = 0
    ended_at: float = 0.0  # 0 if it is unknown
    workflow: str = ""
    is_in_merge_queue: bool = False

    @property
    def title(self) -> str:
        """The name for people, such as `CI / build`."""
        title = f"{self.workflow} / {self.name}" if self.workflow else self.name
        return f"{title} in the merge queue" if self.is_in_merge_queue else title


@dataclass(frozen=True, slots=True)
class CiResult:
    """The CI jobs of one commit. A job that was cancelled or awaits approval needs a person."""

    jobs: tuple[CiJob, ...]

    @property
    def state(self) -> CiState:
        """The overall state. It is pending while any job is, so that all failures are reported together."""
        states = {job.state for job in self.jobs}
        precedence: tuple[CiState, ...] = ("pending", "failed", "needs_person", "passed")
        return next((state for state in precedence if state in states), "none")

    @property
    def failed_jobs(self) -> tuple[CiJob, ...]:
        """The jobs that have failed so far."""
        return tuple(job for job in self.jobs if job.state == "failed")


class Forge(Protocol):
    """One repository on a forge, used with a writer's token. Every method can raise ForgeError."""

    @property
    def repository(self) -> ForgeRepository:
        """The repository."""

    async def check_access(self) -> int:
        """Return the repository's id, which a rename keeps. Raise ForgeError unless the token has write access."""

    async def list_issues(self, label: str) -> list[ForgeIssue]:
        """Return the open issues with the label, oldest first. An unknown label raises ForgeError.

        Pages can shift while they are read, so confirm with `get_issue` that an absent issue has left the list.
        """

    async def get_issue(self, number: int) -> ForgeIssue | None:
        """Return an issue, or None if it was deleted or transferred, or if the number is a pull request's."""

    async def list_comments(self, number: int) -> list[ForgeComment]:
        """Return the comments on an issue or a pull request, oldest first."""

    async def create_comment(self, number: int, body: str) -> ForgeComment:
        """Add a comment. Use `comments.write_comment`, which does not write one twice."""

    async def edit_comment(self, comment_id: int, body: str) -> ForgeComment:
        """Replace a comment's text."""

    async def find_pull_request(self, branch: str, target: str) -> ForgePullRequest | None:
        """Return the first pull request that a writer opened from this repository's branch, in any state."""

    async def list_open_pull_requests(self, branch_prefix: str) -> list[ForgePullRequest]:
        """Return the writers' open pull requests from this repository's branches with a prefix. This can be slow."""

    async def get_pull_request(self, number: int) -> ForgePullRequest:
        """Return a pull request."""

    async def open_pull_request(self, *, branch: str, target: str, title: str, body: str) -> ForgePullRequest:
        """Return the branch's pull request in any state, and create it if there is none.

        The caller must hold the poller's pass lock.
        """

    async def edit_pull_request(self, number: int, *, title: str, body: str) -> None:
        """Replace a pull request's title and description."""

    async def close_pull_request(self, number: int) -> None:
        """Close a pull request without merging it."""

    async def list_reviews(self, number: int) -> list[ForgeReview]:
        """Return a pull request's submitted reviews, in the order of submission."""

    async def get_ci(self, commit: str) -> CiResult:
        """Return the newest run of each CI job on a commit."""

    async def list_merge_queue_failures(self, pull: ForgePullRequest) -> list[CiJob]:
        """Return the jobs because of which the forge's merge queue has removed a pull request with its current head.

        They ran on another commit than the head, so `get_ci` does not have them.
        """

    async def read_log(self, job: CiJob) -> str:
        """Return a job's log without colours and timestamps, or '' if it is not available."""
