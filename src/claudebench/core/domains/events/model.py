"""Requests and replies of `event.*`."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.domains.system.model import After
from claudebench.core.log.event import Event, Position
from claudebench.core.log.type_filter import LENGTH_MAX, PATTERN_REGEX
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.envelope import OptionalInstanceId

EventTypes = Annotated[
    list[Annotated[str, Meta(max_length=LENGTH_MAX, pattern=PATTERN_REGEX)]],
    Meta(max_length=50, description="Only events of these types, such as task.failed or task.*"),
]
Subject = Annotated[str, Meta(max_length=256, description="Only events about this subject")]
Limit = Annotated[int, Meta(ge=1, le=1000, description="Maximum number of events")]


class EventList(EmptyRequest):
    after: After = ""
    types: EventTypes = msgspec.field(default_factory=list)
    subject: Subject = ""
    limit: Limit = 100


class EventListResult(msgspec.Struct, rename="camel"):
    """A page of events. To get the next page, pass `nextAfter` as `after`, as long as `hasMore` is true.

    With a filter, a page can be shorter than `limit` although more events follow. `trimmed` is present if events after
    the requested position have been deleted; it is the position of the last deleted event. `lost` is present if the
    store lost the event at the requested position, for example after a crash; it is the last position before the loss.
    """

    events: list[Event]
    has_more: bool
    next_after: str
    trimmed: str | UnsetType = UNSET
    lost: str | UnsetType = UNSET


class EventSearchRequest(EmptyRequest):
    before: Annotated[Position, Meta(description="Only events before this position; default: from the newest one")] = ""
    after: Annotated[Position, Meta(description="Only events after this position; default: all")] = ""
    types: EventTypes = msgspec.field(default_factory=list)
    subject: Subject = ""
    actor: Annotated[str, Meta(max_length=256, description="Only changes by this instance, such as claude-1")] = ""
    text: Annotated[
        list[Annotated[str, Meta(min_length=1, max_length=200)]],
        Meta(max_length=10, description="Only events whose JSON contains all of these texts, in any case"),
    ] = msgspec.field(default_factory=list)
    limit: Limit = 100
    archived: Annotated[bool, Meta(description="Search the SQL record, which keeps events longer than the log")] = False


class EventSearchResult(msgspec.Struct, rename="camel"):
    """Events, newest first. To get older ones, pass `nextBefore` as `before`, as long as `hasMore` is true.

    A page can be shorter than `limit`, or empty, although older events match. To get the events that are written after
    this reply, pass `nextAfter` as `after`. `trimmed` and `lost` have the same meaning as in the reply of `event.list`.
    """

    events: list[Event]
    has_more: bool
    next_before: str
    next_after: str
    trimmed: str | UnsetType = UNSET
    lost: str | UnsetType = UNSET


class EmitRequest(EmptyRequest, kw_only=True):
    type: Annotated[
        str,
        Meta(
            max_length=LENGTH_MAX,
            pattern=r"^x(\.[a-z0-9_]+)+$(?!\n)",
            description="The event type: x. and one or more names, such as x.build.done",
            extra={"form": "a type that begins with x., such as x.build.done"},
        ),
    ]
    subject: Annotated[
        str, Meta(min_length=1, max_length=256, description="What the event is about, such as build-7")
    ] = "-"
    payload: Annotated[dict[str, Any], Meta(description="Any JSON object, at most 64 KiB")] = msgspec.field(
        default_factory=dict
    )
    partition_key: Annotated[
        str, Meta(max_length=256, description="Events with the same key are delivered in order; default: the subject")
    ] = ""
    instance_id: Annotated[OptionalInstanceId | None, Meta(description="The instance that emits the event")] = None


class EmitResult(msgspec.Struct):
    """The event that was appended. `id` is its position in the log."""

    id: str


class EventLag(EmptyRequest):
    group: Annotated[str, Meta(max_length=64, description="Only this consumer group, such as notify")] = ""


GROUP_FORM = {"form": "the name of a consumer group, such as notify"}
GroupFilter = Annotated[
    str,
    Meta(
        max_length=64,
        pattern=r"^[a-z0-9._-]*$(?!\n)",
        description="Only this consumer group, such as notify",
        extra=GROUP_FORM,
    ),
]
GroupName = Annotated[
    str,
    Meta(
        max_length=64,
        pattern=r"^[a-z0-9._-]+$(?!\n)",
        description="The consumer group, such as notify",
        extra=GROUP_FORM,
    ),
]
DeadLetterCursor = Annotated[
    str,
    Meta(
        max_length=120,
        pattern=r"^([a-z0-9._-]{1,64} [0-9]{1,16} [0-9]{1,16}-[0-9]{1,16})?$(?!\n)",
        description="The nextAfter of the previous page",
        extra={"form": "the nextAfter of the previous page"},
    ),
]


class DeadLetterListRequest(EmptyRequest):
    group: GroupFilter = ""
    after: DeadLetterCursor = ""
    limit: Annotated[int, Meta(ge=1, le=1000, description="Maximum number of dead letters")] = 100


class DeadLetterView(msgspec.Struct, rename="camel"):
    """An event that a consumer group failed to handle. `error` is the last attempt's error."""

    group: str
    id: str
    dead_lettered_at: str
    error: str
    attempts: int
    event: Event


class DeadLetterListResult(msgspec.Struct, rename="camel"):
    """A page of dead letters. To get the next page, pass `nextAfter` as `after`, as long as `hasMore` is true."""

    dead_letters: list[DeadLetterView]
    has_more: bool
    next_after: str


class DeadLetterRequest(EmptyRequest):
    group: GroupName
    id: Annotated[Position, Meta(description="The id of one event, such as 1796055045555-0")] = ""
    all: Annotated[bool, Meta(description="All dead letters of the consumer group")] = False


class DeadLetterResult(msgspec.Struct):
    """The number of dead letters that were retried or deleted."""

    count: int


class ConsumerGroupRequest(EmptyRequest):
    group: GroupName


class ConsumerGroupDropResult(msgspec.Struct, rename="camel"):
    """The deleted consumer group, and the number of dead letters and waiting retries that were deleted with it."""

    group: str
    partitions: int
    dead_letters: int
    retrying: int


class ResolveGapsResult(msgspec.Struct):
    """A consumer group, and the number of its gaps that were marked as resolved."""

    group: str
    gaps: int


class PartitionLag(msgspec.Struct, rename="camel"):
    """The progress of a consumer group in one partition. `holder` is the process that reads it now.

    `behind` is the number of events in the log after `position`, across all partitions. `behindMs` is the
    age of the first of them. `gap` names the range of events that were deleted before the group had read them.
    `fence` increases with each new holder, whose lease expires in `leaseMs`.
    """

    partition: int
    position: str
    fence: int
    behind: int
    behind_ms: int
    lease_ms: int
    holder: str | UnsetType = UNSET
    gap: str | UnsetType = UNSET


class GroupLag(msgspec.Struct, rename="camel"):
    """A consumer group's lag, measured at the partition that is furthest behind.

    `behind` is a lower bound if `behindExact` is false. `retrying` counts the dead letters that wait for another
    delivery, `dropped` those that were deleted because there were too many.
    """

    group: str
    behind: int
    behind_exact: bool
    behind_ms: int
    partitions: list[PartitionLag]
    dead_letters: int
    retrying: int
    dropped: int


class ConsumerGroupLags(msgspec.Struct, rename="camel"):
    """The lag of each consumer group.

    `logEnd` is the newest event's position. `trimmed` is the last deleted event's position, or an empty string.
    """

    groups: list[GroupLag]
    log_end: str
    trimmed: str
