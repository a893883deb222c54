"""The link between an issue and its task, as the server stores it. No agent can write it."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

ISSUE_LABEL = "issue"
"""The label of every task that came from an issue. Agents can change labels, so it proves nothing."""
OUTSIDER = "outsider"
"""The kind of question with which a task waits until the user has approved its issue's text."""
PAGE_MAX = 200  # records in one reply, and ids in one request
COMMENTS_MAX = 30  # a thread's newest comments, which reach the task
COMMENT_LENGTH_MAX = 4_000
TITLE_LENGTH_MAX = 500
BODY_LENGTH_MAX = 60_000

IssueState = Literal["open", "closed", "unlabelled", "deleted"]


class IssueRecord(msgspec.Struct, rename="camel", frozen=True, kw_only=True):
    """An issue that has become a task. It contains none of the issue's text."""

    repository: Annotated[str, Meta(description="`host/owner/name`, in lower case")]
    number: int
    url: str
    reference: Annotated[str, Meta(description="`#31`, or `acme/shop#31` for another repository's issue")]
    task_id: str
    task_status: Annotated[str, Meta(description="The task's status, or `gone` if it was deleted")]
    member: Annotated[str, Meta(description="The task's user; empty for the server's owner")]
    state: Annotated[IssueState, Meta(description="`deleted` includes a move to another repository")]
    labels: Annotated[list[str], Meta(description="The labels by which workers have found it, in lower case")]
    is_pinned: Annotated[bool, Meta(description="It was imported by its URL, so it needs no label")]
    needs_approval: Annotated[bool, Meta(description="The task waits until the user approves the text")]
    has_unapproved_text: Annotated[bool, Meta(description="That is so, or an outsider has edited it since")]


class UnapprovedText(msgspec.Struct, frozen=True, kw_only=True):
    """An outsider's issue as raw Markdown. Invisible characters are replaced with escape sequences."""

    url: str
    author: str
    title: str
    body: str
    digest: Annotated[str, Meta(description="Identifies this text, for `issue.approve`")]


class WriterComment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A comment by somebody with write access, as the agent reads it."""

    key: Annotated[str, Meta(min_length=1, max_length=64, description="A task gets each key once")]
    text: Annotated[str, Meta(min_length=1, max_length=COMMENT_LENGTH_MAX)]


class IssueUpdate(msgspec.Struct, frozen=True):
    """An issue's record, what a command has done to its task, and the number of comments that it has added."""

    issue: IssueRecord
    outcome: Literal["unchanged", "created", "edited", "revived", "cancelled"]
    comments: int


def shorten_comment(text: str) -> str:
    """Return a text that fits into a task's comment. A cut is marked, so that the agent can ask for the rest."""
    note = "\n(the rest is cut off)"
    return text if len(text) <= COMMENT_LENGTH_MAX else text[: COMMENT_LENGTH_MAX - len(note)] + note


def describe_ended_task(record: IssueRecord) -> str:
    """Return how the user gets more work done on an issue whose task has ended, or '' if it has not."""
    task_id = record.task_id
    match record.task_status:
        case "completed":
            return f'{task_id} is completed. To have it revised: claudebench review reject {task_id} "REASON"'
        case "cancelled" if record.needs_approval:
            return f"{task_id} is cancelled. To have it done: claudebench task import {record.url}"
        case "cancelled" | "failed":
            return f"{task_id} is {record.task_status}. To have it done: claudebench task retry {task_id}"
        case "gone":
            return f"{task_id} has ended and was deleted. For further work, open a new issue"
    return ""
