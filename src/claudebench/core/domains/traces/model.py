"""Requests and replies of the trace commands."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec
from msgspec import Meta

from claudebench.core.log.event import Event, Position
from claudebench.core.rpc.empty_request import EmptyRequest

TraceId = Annotated[
    str,
    Meta(
        pattern=r"^[0-9a-f]{6,32}$(?!\n)",
        description="The id of a trace, or at least its first 6 digits",
        extra={"form": "the id of a trace, or at least its first 6 hexadecimal digits"},
    ),
]
AllWorkspaces = Annotated[bool, Meta(description="Include other workspaces. Needs the operator token")]


class GetTrace(EmptyRequest, kw_only=True):
    id: TraceId
    around: Annotated[
        Position,
        Meta(description="The position of one of its events. Finds the others if the spans were dropped"),
    ] = ""
    all_workspaces: AllWorkspaces = False


class ListTraces(EmptyRequest):
    about: Annotated[
        str,
        Meta(
            max_length=256,
            description="Only traces about this task, tool call, command, agent, session, event position or trace id",
        ),
    ] = ""
    limit: Annotated[int, Meta(ge=1, le=100, description="Maximum number of traces")] = 20
    all_workspaces: AllWorkspaces = False


class TraceSpan(msgspec.Struct, rename="camel", omit_defaults=True):
    """One step. `beginUs` is a Unix time in microseconds. A running step has its duration up to now."""

    id: str
    kind: str
    name: str
    server: str
    workspace: str
    begin_us: int
    duration_us: int
    parent: str = ""
    running: bool = False
    code: int = 0
    details: dict[str, Any] = {}

    @property
    def end_us(self) -> int:
        return self.begin_us + self.duration_us

    @property
    def label(self) -> str:
        """The name to display after the kind: `script tasks.claim`, but `wait for a task`."""
        return f"for {self.name}" if self.kind == "wait" else self.name


class TraceEvent(msgspec.Struct):
    """An event that the request caused, directly or through a subscriber."""

    workspace: str
    event: Event


class TraceTree(msgspec.Struct, rename="camel", omit_defaults=True):
    """The spans and events of a trace, in the order in which they began.

    An event belongs below the span that its `traceparent` names, and a subscriber below the event in its details.
    `missing` are servers that did not reply, and `dropped` is the number of spans that are left out. Servers drop the
    spans of old traces, so a trace can consist of events only.
    """

    id: str
    spans: list[TraceSpan]
    events: list[TraceEvent]
    missing: list[str] = []
    dropped: int = 0


class TraceSummary(msgspec.Struct, rename="camel", omit_defaults=True):
    """A trace in a list. `name` is its first command, `durationUs` the time of its request, `code` its error.

    `slow` traces took more than 250 ms, not counting intended waits such as that for a task. `slowest` is the step that
    took longest, without the steps below it. `durationUs` is missing if only events are left.
    """

    id: str
    name: str
    workspace: str
    begin_us: int
    duration_us: int = 0
    running: bool = False
    slow: bool = False
    code: int = 0
    slowest: str = ""
    slowest_us: int = 0
    details: dict[str, Any] = {}


class TraceList(msgspec.Struct, rename="camel", omit_defaults=True):
    """Running traces first, then slow and failed ones, then the others; in each group the newest first."""

    traces: list[TraceSummary]
    missing: list[str] = []
