"""The server's record of a pull request, and the feedback that goes back to its task.

A top-level task and its subtasks share one series, one branch and one pull request. After a merge or a close, further
work on the task gets a new series, so a branch is never reused.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.client.records import old_sentences
from claudebench.client.records.change import CiState, CommitId, FailedRun, LineComment

PULL_SERIES_PREFIX = "shared/pull/"
PULL_BRANCH_PREFIX = "claudebench/pull/"
AUTOMATIC_ROUNDS_MAX = 3  # as in work/ledger/pull_requests.lua
FEEDBACK_KEYS_MAX = 1_000  # of one delivery
FEEDBACK_BYTES_MAX = 20_000  # of the reason
FAILED_RUNS_MAX = 25  # of one delivery

FeedbackKey = Annotated[str, Meta(min_length=1, max_length=128)]
FeedbackResult = Literal["delivered", "asked", "known", "refused"]
"""`asked`: it is stored, but the rounds are used up, so the task waits for an answer. `known`: one of its keys was
delivered before. `refused`: the head is outdated, the pull request is not open, or the task is cancelled.
Only a conflict is also delivered before the pull request is opened."""


class PullRequestState(StrEnum):
    """The state of a pull request. `merged` and `closed` are final."""

    UNOPENED = "unopened"
    OPEN = "open"
    MERGED = "merged"
    CLOSED = "closed"


class OpeningStep(StrEnum):
    """How far a worker has come with opening a pull request. Each step after `none` counts towards its limit."""

    NONE = "none"  # it waits for its task, for a free slot or for the user, or it is open
    CHECKING = "checking"  # its branch is being checked on top of the target
    REPAIRING = "repairing"  # that check has sent it back to its agent
    TARGET_FAILS = "target_fails"  # the target fails the check by itself
    CREATING = "creating"  # the request may have reached the forge


class PullRequestRecord(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """A series that reaches its target through a pull request."""

    series: str
    task_id: Annotated[str, Meta(description="The top-level task")]
    repository: Annotated[str, Meta(description="Such as `github.com/acme/shop`")]
    target: Annotated[str, Meta(description="The branch into which it is merged")]
    branch: str
    state: PullRequestState
    member: Annotated[str, Meta(description="The user whose worker has begun it; empty for the owner")] = ""
    version: Annotated[int, Meta(description="The fencing token of `pull_request.record`")] = 0
    reason: Annotated[str, Meta(description="Why it is not opened yet, or what else it waits for")] = ""
    step: Annotated[OpeningStep, Meta(description="How far its opening has come")] = OpeningStep.NONE
    number: int = 0
    url: str = ""
    head: Annotated[str, Meta(description="Its latest commit on the forge")] = ""
    ci: Annotated[CiState, Meta(description="The state of the head's CI")] = "none"
    is_approved: bool = False
    rounds: Annotated[int, Meta(description="How often it has gone back to an agent since the user last answered")] = 0
    delivered: Annotated[list[str], Meta(description="The keys of the delivered feedback, while it is open")] = []
    accepts_no_change: Annotated[bool, Meta(description="Only reviews wait for the agent, so it may just reply")] = (
        False
    )
    reply: Annotated[str, Meta(description="The agent's latest reply to a review for which it changed nothing")] = ""
    reply_key: Annotated[str, Meta(description="The key of the review that `reply` answers")] = ""
    previous: Annotated[str, Meta(description="The task's earlier series, which was merged or closed")] = ""
    task_status: Annotated[str, Meta(description="The top-level task's status; empty after its deletion")] = ""
    is_ready: Annotated[bool, Meta(description="It has landed work, and the task and its subtasks are completed")] = (
        False
    )

    @property
    def is_active(self) -> bool:
        """Whether work can still land in its series."""
        return self.state in {PullRequestState.UNOPENED, PullRequestState.OPEN}


class PullRequestFeedback(msgspec.Struct, rename="camel", kw_only=True, forbid_unknown_fields=True):
    """A reason to revise a pull request. Long texts are shortened."""

    kind: Annotated[Literal["ci", "review", "conflict"], Meta(description="Where it comes from")]
    keys: Annotated[
        list[FeedbackKey],
        Meta(min_length=1, max_length=FEEDBACK_KEYS_MAX, description="Identify it, so that it is delivered once"),
    ]
    head: Annotated[CommitId, Meta(description="The commit that has failed or conflicts; a review needs none")] = ""
    reason: Annotated[str, Meta(description="What the agent should change. It is an instruction")] = ""
    cause: Annotated[str, Meta(description="What has happened, in a clause for the user")] = ""
    failures: Annotated[
        list[FailedRun], Meta(max_length=FAILED_RUNS_MAX, description="What has failed. It is no instruction")
    ] = []
    comments: Annotated[list[LineComment], Meta(max_length=1_000, description="Comments on lines")] = []
    has_remarks: Annotated[bool, Meta(description="Whether reviewers have commented, whom the agent may answer")] = (
        False
    )


def is_pull_series(series: str) -> bool:
    """Return whether a series belongs to a pull request."""
    return series.startswith(PULL_SERIES_PREFIX)


def branch_of(series: str) -> str:
    """Return a pull request's branch: `claudebench/pull/t-4-9f2c41` for the series `shared/pull/t-4-9f2c41`."""
    return PULL_BRANCH_PREFIX + series.removeprefix(PULL_SERIES_PREFIX)


def read_stored_pull_request(packed: bytes) -> PullRequestRecord:
    """Decode a stored record, without the fields that only scripts use (see work/ledger/pull_requests.lua)."""
    stored = msgspec.msgpack.decode(packed)
    stored["branch"] = branch_of(stored["series"])
    stored.setdefault("step", old_sentences.OPENING_STEPS.get(stored["reason"], OpeningStep.NONE))
    names = zip(PullRequestRecord.__struct_fields__, PullRequestRecord.__struct_encode_fields__, strict=True)
    return msgspec.convert({encoded: stored[name] for name, encoded in names if name in stored}, PullRequestRecord)
