"""The requests and results of the commands change.*. The records that workers share are in `client/records/`."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.base.secrets.redaction import mask_tokens
from claudebench.client.records.change import (
    FINDINGS_MAX,
    IDS_MAX,
    LINE_COMMENTS_MAX,
    OUTCOMES_MAX,
    ChangeId,
    ChangeOutcome,
    ChangeRecord,
    ChangeState,
    CodeChange,
    CommitId,
    Fingerprint,
    LineComment,
    RevisionNumber,
    ScreeningFinding,
    SeriesRecord,
    WorkerState,
)
from claudebench.core.domains.tasks.model import MESSAGE_MAX, Id, TaskId
from claudebench.core.rpc.envelope import InstanceId
from claudebench.work.model import SUMMARY_BYTES_MAX, fit

OUTCOME_STATES = (
    ChangeState.LANDED,
    ChangeState.MERGED,
    ChangeState.EVICTED,
    ChangeState.PROBABLY_MERGED,
    ChangeState.SET_ASIDE,
)

ChangeOrTaskId = Annotated[
    str,
    Meta(
        pattern=r"^([0-9a-f]{12}|t-[1-9][0-9]{0,13})$(?!\n)",
        description="Id of the change, or of its task",
        extra={"form": "t-7, or 12 hexadecimal digits"},
    ),
]
SeriesName = Annotated[str, Meta(min_length=1, max_length=500)]
WrittenSeries = Annotated[
    SeriesName, Meta(description="Name of the series. It belongs to its creator, unless it starts with `shared/`")
]
Term = Annotated[int, Meta(ge=1, le=2**53, description="The term that `change.begin_rebuild` returned")]
Count = Annotated[int, Meta(ge=0, le=2**53)]
ChangeDigest = Annotated[str, Meta(max_length=64, description="The change's `digest` when the user read it")]
CommitMessageText = Annotated[str, Meta(max_length=SUMMARY_BYTES_MAX)]
CloneName = Annotated[str, Meta(max_length=64, description="Identifies the caller's clone of the repository")]
ExecutorId = Annotated[str, Meta(min_length=1, max_length=64, description="A random id of the calling process")]
PageCursor = Annotated[str, Meta(pattern=r"^[0-9]{1,14}$(?!\n)", extra={"form": "the nextCursor of the previous page"})]


class ChangeRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True): ...


class ChangeGetRequest(ChangeRequest):
    id: ChangeOrTaskId
    diff: Annotated[bool, Meta(description="Include the diff")] = False
    revision: Annotated[
        RevisionNumber,
        Meta(description="Return this landed revision's details, diff and digest; 0 for the latest details"),
    ] = 0


class ChangeListRequest(ChangeRequest):
    series: Annotated[SeriesName | None, Meta(description="Return this series, and only its open changes")] = None
    ids: Annotated[
        Annotated[list[ChangeOrTaskId], Meta(max_length=IDS_MAX)] | None,
        Meta(description="Return these changes instead, in any state and series"),
    ] = None
    details: Annotated[bool, Meta(description="Include each change's files, check and summary")] = False
    cursor: Annotated[PageCursor | None, Meta(description="The `nextCursor` of the previous page")] = None


class ChangeUpdateRequest(ChangeRequest):
    task_id: Id
    epoch: Annotated[Count, Meta(description="Epoch of the task when it was claimed")]
    series: WrittenSeries
    state: Annotated[WorkerState, Meta(description="The new state")]
    revision: Annotated[RevisionNumber | None, Meta(description="The latest revision; a lower one is ignored")] = None
    repairs: Annotated[Count | None, Meta(description="Agent runs that conflicts and failed checks have cost")] = None
    depends_on: Annotated[
        Annotated[list[TaskId], Meta(max_length=IDS_MAX)] | None,
        Meta(description="The tasks whose changes it builds on"),
    ] = None
    missing: Annotated[
        Annotated[list[TaskId], Meta(max_length=IDS_MAX)] | None,
        Meta(
            description="The tasks in `dependsOn` that the series lacks. An answer lets the task continue without them"
        ),
    ] = None
    reason: Annotated[str | None, Meta(description="Why it is in this state; a long text is shortened")] = None
    is_repair: Annotated[
        bool | None, Meta(description="With `working`: whether the agent repairs a conflict or a failed check")
    ] = None
    details: Annotated[CodeChange | None, Meta(description="Replaces the stored details and diff")] = None
    findings: Annotated[
        Annotated[list[ScreeningFinding], Meta(max_length=FINDINGS_MAX)] | None,
        Meta(description="The secrets and huge files that keep the work from landing"),
    ] = None


class ChangeBeginRebuildRequest(ChangeRequest):
    series: WrittenSeries


class ChangeRevision(ChangeRequest):
    """A revision that is about to be published. With `epoch`, its task must still be in progress in that epoch."""

    id: ChangeId
    revision: RevisionNumber
    epoch: Count | None = None
    digest: Annotated[ChangeDigest | None, Meta(description="The user's request to merge this digest must stand")] = (
        None
    )


class ChangeConfirmRequest(ChangeRequest):
    series: WrittenSeries
    term: Term
    revisions: Annotated[list[ChangeRevision], Meta(max_length=IDS_MAX, description="The revisions to publish")]
    base: Annotated[CommitId | None, Meta(description="The target commit that the series is built on")] = None
    clone: CloneName = ""


class ChangeRecordRequest(ChangeRequest):
    series: WrittenSeries
    term: Term
    outcomes: Annotated[list[ChangeOutcome], Meta(max_length=OUTCOMES_MAX, description="They are applied in order")]
    passed: Annotated[
        Annotated[str, Meta(max_length=256)] | None,
        Meta(description="A digest of the published tree and of the commands that it has passed"),
    ] = None

    def __post_init__(self) -> None:
        for outcome in self.outcomes:
            _check_outcome(outcome)


class ChangeDecisionRequest(ChangeRequest, kw_only=True):
    """The fields that a rejection and a drop share."""

    id: ChangeOrTaskId
    landed: Annotated[ChangeOutcome | None, Meta(description="The change as git shows it; recorded first")] = None
    series: Annotated[SeriesName | None, Meta(description="The series in which `landed` was found")] = None
    instance_id: Annotated[InstanceId | None, Meta(description="The author of the comment on the task")] = None
    digest: Annotated[ChangeDigest | None, Meta(description="Fail if the change has another digest by now")] = None

    def __post_init__(self) -> None:
        if not self.landed:
            return
        _check_outcome(self.landed)
        if self.landed.state not in {ChangeState.LANDED, ChangeState.MERGED}:
            raise ValueError("The state of `landed` must be landed or merged")
        if self.id not in {self.landed.id, self.landed.task_id}:
            raise ValueError("`landed` must be the change that `id` names")
        if not self.series:
            raise ValueError("Send `series` together with `landed`")


class ChangeRejectRequest(ChangeDecisionRequest, kw_only=True):
    reason: Annotated[str, Meta(max_length=MESSAGE_MAX, description="What the agent should change")] = ""
    comments: Annotated[list[LineComment], Meta(max_length=LINE_COMMENTS_MAX, description="Comments on lines")] = []

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.reason.strip() and not self.comments:
            raise ValueError("Send a `reason` or `comments`, so that the agent knows what to change")


class ChangeDropRequest(ChangeDecisionRequest, kw_only=True):
    reason: Annotated[str, Meta(max_length=MESSAGE_MAX, description="Why the change is dropped")] = ""


class ChangeAllowRequest(ChangeRequest):
    id: ChangeOrTaskId
    fingerprints: Annotated[
        list[Fingerprint],
        Meta(min_length=1, max_length=FINDINGS_MAX, description="The fingerprints of all its findings, in their order"),
    ]


class ReviewedChange(ChangeRequest):
    """A change as the user has read it."""

    id: ChangeOrTaskId
    digest: ChangeDigest


class ChangeApproveRequest(ChangeRequest):
    id: ChangeOrTaskId
    digest: ChangeDigest
    approved: Annotated[bool, Meta(description="False withdraws the approval, and a merge request with it")] = True


class ChangeMergeRequest(ChangeRequest):
    changes: Annotated[list[ReviewedChange], Meta(max_length=IDS_MAX, description="The approved changes to merge")]


class ChangeRewordRequest(ChangeRequest):
    id: ChangeOrTaskId
    digest: ChangeDigest
    message: Annotated[CommitMessageText, Meta(description="The commit message, without the `Task` trailer")]

    def __post_init__(self) -> None:
        if not any(map(str.isalnum, self.message)):  # Git would drop a line such as `---`
            raise ValueError("The commit message is empty; write at least a subject")
        if fit(self.message, SUMMARY_BYTES_MAX) != self.message:
            raise ValueError(f"The commit message has more than {SUMMARY_BYTES_MAX} bytes; shorten it")
        if mask_tokens(self.message) != self.message:  # a masked message would be committed with `***`
            raise ValueError("The commit message seems to have a secret; leave that out")


class ChangeHeartbeatRequest(ChangeRequest):
    series: WrittenSeries
    executor: ExecutorId
    clone: CloneName
    target: Annotated[str, Meta(max_length=500, description="The name of the target branch")]
    lease_ms: Annotated[int, Meta(ge=0, le=60_000, description="How long it counts as alive; 0 when it stops")]


class ChangeFinishMergeRequest(ChangeRequest):
    series: WrittenSeries
    clone: CloneName
    revisions: Annotated[list[ChangeRevision], Meta(max_length=IDS_MAX, description="The revisions of the merge")]
    problem: Annotated[
        str, Meta(description="Why the local target lacks them; a long text is shortened. Empty if it has them")
    ] = ""


class ChangeFinishRewordRequest(ChangeRequest):
    id: Annotated[ChangeId, Meta(description="Id of the change")]
    message: Annotated[CommitMessageText, Meta(description="The requested text. A request for another one stays")]
    problem: Annotated[str, Meta(description="Why the commits lack it; a long text is shortened. Empty if not")] = ""


class ChangeFinishDropRequest(ChangeRequest):
    series: WrittenSeries
    term: Term
    id: Annotated[ChangeId, Meta(description="One of the series' `pendingDrops`")]
    is_merged: Annotated[bool, Meta(description="Whether the target has the change, or probably has it")] = False


def _check_outcome(outcome: ChangeOutcome) -> None:
    if outcome.state not in OUTCOME_STATES:
        raise ValueError(f"An outcome's state must be one of: {', '.join(OUTCOME_STATES)}")
    if outcome.revision == 0:
        raise ValueError("An outcome's revision must be at least 1")


class ChangePage(msgspec.Struct, rename="camel"):
    """A page of changes. `series` is present if the request named one."""

    changes: list[ChangeRecord]
    next_cursor: str | UnsetType = UNSET
    series: SeriesRecord | UnsetType = UNSET


class ChangeConfirmResult(msgspec.Struct):
    """The ids of the changes whose revisions must not be published."""

    refused: list[str]


class ChangeMergeResult(msgspec.Struct):
    """The user whose executor carries out the merge."""

    user: str


class ChangeFinishResult(msgspec.Struct):
    """The reply to an executor's report. It has no fields."""


class ChangeRecordResult(msgspec.Struct):
    """The ids of the changes that were left as they are, because they belong to another user and series."""

    ignored: list[str]
