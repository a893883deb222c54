"""The commands `pull_request.*` and their events.

The forge is the authority on whether a pull request is open, merged or closed. A worker reports that here, and the
server draws the consequences for changes and tasks. Feedback instructs an agent, so writing needs a user's own token.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from claudebench.base.secrets.redaction import masked
from claudebench.client.records.change import IDS_MAX, ONLY_LINE_COMMENTS, CiState, CommitId, RevisionNumber
from claudebench.client.records.pull_request import (
    FEEDBACK_BYTES_MAX,
    FeedbackResult,
    OpeningStep,
    PullRequestFeedback,
    PullRequestRecord,
    PullRequestState,
    read_stored_pull_request,
)
from claudebench.core.domains.tasks.model import MESSAGE_MAX, Id, task_number
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.context import Change, Context
from claudebench.core.store.script import LuaScript
from claudebench.work.domains.changes.model import ChangeRequest, Count, PageCursor, SeriesName
from claudebench.work.domains.changes.store import mask_comment
from claudebench.work.model import fit, fit_failure

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

ASSIGN = LuaScript(__package__, "assign_pull")
LIST = LuaScript(__package__, "list_pulls")
RECORD = LuaScript(__package__, "record_pull")
DELIVER = LuaScript(__package__, "deliver_feedback")
SCRIPTS = (ASSIGN, LIST, RECORD, DELIVER)
REASON_MAX = 1_000  # characters
_pack = msgspec.msgpack.Encoder().encode

# Other users' workers put a target into refspecs and paths.
BRANCH_NAME = r"^(?!.*\.\.)[^\x00-\x20\x7f~^:?*\[\\]+$(?!\n)"
RepositoryKey = Annotated[str, Meta(min_length=1, max_length=500)]
PullSeries = Annotated[SeriesName, Meta(description="The pull request's series, or its task's id")]


class PullRequestAssignRequest(ChangeRequest):
    task_id: Id
    epoch: Annotated[Count, Meta(description="Epoch of the task when it was claimed")]
    repository: Annotated[RepositoryKey, Meta(description="Such as `github.com/acme/shop`")]
    target: Annotated[
        str,
        Meta(
            max_length=500,
            pattern=BRANCH_NAME,
            description="The name of the target branch",
            extra={"form": "a branch name"},
        ),
    ]


class PullRequestListRequest(ChangeRequest):
    ids: Annotated[
        Annotated[list[SeriesName], Meta(max_length=IDS_MAX)] | None,
        Meta(description="Return the latest records of these tasks or series instead, in any state"),
    ] = None
    repository: Annotated[RepositoryKey | None, Meta(description="Only this repository's records")] = None
    writable: Annotated[bool, Meta(description="Only the records of tasks that the user owns or has begun")] = False
    cursor: Annotated[PageCursor | None, Meta(description="The `nextCursor` of the previous page")] = None


class PullRequestRecordRequest(ChangeRequest):
    series: PullSeries
    version: Annotated[Count, Meta(description="The record's `version` before the forge was read")]
    state: Annotated[PullRequestState, Meta(description="Its state on the forge")]
    reason: Annotated[str, Meta(description="What it waits for; a long text is shortened")] = ""
    step: Annotated[OpeningStep, Meta(description="How far its opening has come")] = OpeningStep.NONE
    number: Annotated[int, Meta(ge=0, le=2**40, description="Its number on the forge")] = 0
    url: Annotated[
        str,
        Meta(
            max_length=1_000,
            pattern=r"^(https?://[^\x00-\x20\x7f-\x9f]+)?$(?!\n)",
            description="Its web page",
            extra={"form": "an http or https URL"},
        ),
    ] = ""
    head: Annotated[CommitId, Meta(description="Its latest commit")] = ""
    ci: Annotated[CiState, Meta(description="The state of the head's CI")] = "none"
    is_approved: Annotated[bool, Meta(description="Whether a reviewer has approved it")] = False
    merged_into: Annotated[CommitId, Meta(description="The target commit that has merged it")] = ""
    merged_revisions: Annotated[
        Annotated[dict[str, RevisionNumber], Meta(max_length=IDS_MAX)] | None,
        Meta(description="For each change id, the latest revision that the merged head has"),
    ] = None
    is_retargeted: Annotated[bool, Meta(description="It was merged into another branch, so its dependents ask")] = False

    def __post_init__(self) -> None:
        if self.state is PullRequestState.MERGED and self.merged_revisions is None:
            raise ValueError("Send `mergedRevisions` with the state merged")
        if self.state is PullRequestState.OPEN and not (self.number and self.url):
            raise ValueError("Send `number` and `url` with the state open")


class PullRequestDeliverRequest(ChangeRequest):
    series: PullSeries
    feedback: Annotated[PullRequestFeedback, Meta(description="What the agent receives")]


class PullRequestAssignment(msgspec.Struct, rename="camel"):
    """The task's pull request. It is null if the task's work, or work that it needs, is in another series."""

    pull_request: PullRequestRecord | None


class PullRequestPage(msgspec.Struct, rename="camel"):
    """A page of pull requests."""

    pull_requests: list[PullRequestRecord]
    next_cursor: str | UnsetType = UNSET


class PullRequestDelivery(msgspec.Struct):
    """What has happened to feedback. `asked` means that it is stored, and the task waits for the user's answer."""

    result: FeedbackResult


class PullRequestTransition(EventPayload):
    """The pull request after the event. `number` is 0 until it is opened."""

    task_id: str
    series: str
    repository: str
    state: PullRequestState
    number: int
    url: str
    ci: CiState
    rounds: int


EVENTS = (
    EventType("pull_request.assigned", "a task got a branch for a pull request", PullRequestTransition),
    EventType("pull_request.opened", "a pull request was opened", PullRequestTransition),
    EventType("pull_request.updated", "its head, CI, approval or reason for waiting changed", PullRequestTransition),
    EventType("pull_request.returned", "failed CI, a review or a conflict reopened its task", PullRequestTransition),
    EventType("pull_request.replied", "the agent answered a review without a change", PullRequestTransition),
    EventType("pull_request.merged", "a pull request was merged", PullRequestTransition),
    EventType("pull_request.closed", "a pull request was closed without a merge", PullRequestTransition),
)


@dataclass(frozen=True, slots=True)
class PullRequestStore:
    """The pull request records of all workspaces."""

    connection: Connection

    async def assign(self, origin: Origin, request: PullRequestAssignRequest) -> Change[PullRequestAssignment]:
        arguments = (task_number(request.task_id), request.epoch, request.repository, request.target)
        position, packed = await self.connection.change(ASSIGN, origin, *arguments)
        return Change(position.decode(), PullRequestAssignment(read_stored_pull_request(packed) if packed else None))

    async def list(self, workspace: str, request: PullRequestListRequest, writer: str | None) -> PullRequestPage:
        arguments = (_pack(request.ids), request.repository or "", _pack(writer), request.cursor or 0)
        next_cursor, rows = await self.connection.run(LIST, workspace, "", *arguments)
        records = [read_stored_pull_request(row) for row in rows]
        return PullRequestPage(records, str(next_cursor) if next_cursor else UNSET)

    async def record(self, origin: Origin, request: PullRequestRecordRequest) -> Change[PullRequestRecord]:
        seen = {
            name: getattr(request, name) for name in ("state", "step", "number", "url", "head", "ci", "is_approved")
        }
        seen["reason"] = masked(request.reason[:MESSAGE_MAX])[:REASON_MAX]
        arguments = (request.series, request.version, _pack(seen), request.merged_into, _pack(request.merged_revisions))
        position, packed = await self.connection.change(RECORD, origin, *arguments, int(request.is_retargeted))
        return Change(position.decode(), read_stored_pull_request(packed))

    async def deliver(self, origin: Origin, request: PullRequestDeliverRequest) -> Change[PullRequestDelivery]:
        feedback = await asyncio.to_thread(_mask_feedback, request.feedback)  # it can have a megabyte
        arguments = (request.series, _pack(feedback), feedback.reason[:MESSAGE_MAX])
        position, result = await self.connection.change(DELIVER, origin, *arguments)
        return Change(position.decode(), PullRequestDelivery(result.decode()))


def _mask_feedback(feedback: PullRequestFeedback) -> PullRequestFeedback:
    return replace(
        feedback,
        reason=fit(masked(feedback.reason), FEEDBACK_BYTES_MAX).strip() or ONLY_LINE_COMMENTS,
        cause=masked(feedback.cause[:FEEDBACK_BYTES_MAX])[:MESSAGE_MAX],
        failures=[fit_failure(failure, masked) for failure in feedback.failures],
        comments=[mask_comment(comment) for comment in feedback.comments],
    )


@handler("pull_request.assign", right="person", idempotent=True)
async def assign(request: PullRequestAssignRequest, context: Context, store: PullRequestStore) -> PullRequestAssignment:
    """Give a held task its top-level task's series, or a new one after a merge or a close.

    From then on, dependents outside that series wait for the merge.
    """
    return context.record_change(await store.assign(context.origin(), request))


@handler("pull_request.list", right="read", changes=False)
async def list_(request: PullRequestListRequest, context: Context, store: PullRequestStore) -> PullRequestPage:
    """Return a page of the pull requests that are neither merged nor closed, oldest first."""
    # An operator may write all records, but their worker must not publish or check what any member has recorded.
    return await store.list(context.workspace, request, context.identity.member if request.writable else None)


@handler("pull_request.record", right="person", idempotent=True)
async def record(request: PullRequestRecordRequest, context: Context, store: PullRequestStore) -> PullRequestRecord:
    """Record what the forge shows of a pull request. A merge frees its dependents, and a close drops its changes.

    Both stop an agent that is revising it. Finished work that a merge has missed continues in a new series.
    """
    return context.record_change(await store.record(context.origin(), request))


@handler("pull_request.deliver", right="person")
async def deliver(request: PullRequestDeliverRequest, context: Context, store: PullRequestStore) -> PullRequestDelivery:
    """Send failed CI, a review or a conflict to a pull request's top-level task, once for each key.

    Feedback that arrives during a round joins it. After three rounds, the task waits for the user's answer.
    An outdated head, a cancelled task, and a pull request that is not open give the result `refused`.
    """
    return context.record_change(await store.deliver(context.origin(), request))


COMMANDS = (assign, list_, record, deliver)
