"""The fields that we read from the replies that GitHub and Gitea have in common."""

from __future__ import annotations

from datetime import datetime

import msgspec


class RestEntry(msgspec.Struct, kw_only=True):
    """An entry of a list."""

    id: int


class RestUser(RestEntry, kw_only=True):
    """An account. Only GitHub sends `type`."""

    login: str
    type: str = ""


class RestText(RestEntry, kw_only=True):
    """Something that a user wrote. Gitea sets `original_author` if `user` only imported it from another forge."""

    html_url: str
    body: str | None = None
    user: RestUser | None = None
    original_author: str = ""


class RestPermissions(msgspec.Struct):
    """What the token's account may do in a repository."""

    push: bool = False


class RestRepository(RestEntry, kw_only=True):
    """A repository."""

    full_name: str
    permissions: RestPermissions | None = None


class RestCollaborator(msgspec.Struct):
    """An account's access. GitHub reports a maintainer's as `write`, and a triager's as `read`."""

    permission: str


class RestLabel(RestEntry, kw_only=True):
    """A label."""

    name: str


class RestIssue(RestText, kw_only=True):
    """An issue, or a pull request in its role as one."""

    number: int
    title: str
    state: str
    labels: list[RestLabel] | None = None
    comments: int
    updated_at: datetime
    pull_request: dict[str, object] | None = None


class RestComment(RestText, kw_only=True):
    """A comment."""

    created_at: datetime


class RestBranch(msgspec.Struct, kw_only=True):
    """One side of a pull request. `repo` is None for a deleted fork."""

    ref: str
    label: str | None = None
    sha: str
    repo: RestEntry | None = None


class RestPull(RestText, kw_only=True):
    """A pull request. Before the merge, GitHub's `merge_commit_sha` is a trial merge."""

    number: int
    title: str
    state: str
    head: RestBranch
    base: RestBranch
    merged_at: datetime | None = None
    merge_commit_sha: str | None = None
    mergeable: bool | None = None


class RestReview(RestText, kw_only=True):
    """A review. Only Gitea sends `dismissed` and `comments_count`."""

    state: str
    submitted_at: datetime | None = None
    dismissed: bool = False
    comments_count: int = 0


class RestStatus(RestEntry, kw_only=True):
    """A commit status. Its result is `state` on GitHub, and `status` on Gitea."""

    context: str
    state: str = ""
    status: str = ""
    description: str | None = None
    target_url: str | None = None
    updated_at: datetime
