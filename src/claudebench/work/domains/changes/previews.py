"""The previews that users request in the dashboard. The server only records the wish; an executor runs the preview.

A preview belongs to the first executor that takes it, and counts as ended when that executor's reports stop.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.client.records.preview import PreviewReport, PreviewState, PreviewStatus, PreviewWish
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.store.script import LuaScript
from claudebench.errors import Conflict, LimitReached, NotFound
from claudebench.work.domains.changes import examples
from claudebench.work.domains.changes.model import ChangeDigest, ChangeOrTaskId, ChangeRequest, ExecutorId, SeriesName

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

REQUEST = LuaScript(__package__, "request_preview")
REPORT = LuaScript(__package__, "report_previews")
GET = LuaScript(__package__, "get_preview")
SCRIPTS = (REQUEST, REPORT, GET)
REPORTS_MAX = 32
EXECUTOR_GONE = "the process that ran it has ended"


class ChangeRequestPreviewRequest(ChangeRequest):
    id: ChangeOrTaskId
    digest: ChangeDigest
    wanted: Annotated[bool, Meta(description="False ends the caller's preview of the change")] = True


class ChangeRequestPreviewResult(msgspec.Struct):
    """The reply has no fields. `change.get_preview` returns the progress."""


class ChangeGetPreviewRequest(ChangeRequest):
    id: ChangeOrTaskId


class ChangeReportPreviewsRequest(ChangeRequest):
    series: SeriesName
    executor: ExecutorId
    reports: Annotated[list[PreviewReport], Meta(max_length=REPORTS_MAX, description="The executor's previews")]
    takes_more: Annotated[bool, Meta(description="Whether it takes the requests that have no executor yet")] = False


class ChangeReportPreviewsResult(msgspec.Struct):
    """The previews that the executor should run. It ends all others."""

    wishes: list[PreviewWish]


class StoredPreview(msgspec.Struct, kw_only=True):
    """The fields of a stored preview that a reader needs (see scripts/lib/previews.lua)."""

    is_wanted: bool
    is_live: bool
    status: str = ""

    def to_status(self) -> PreviewStatus:
        """Return the last report, corrected by what has happened since."""
        status = PreviewStatus(state=PreviewState.REQUESTED)
        if self.status:
            status = msgspec.json.decode(self.status, type=PreviewStatus)
        if status.state is PreviewState.ENDED:
            return status
        if not self.is_live:
            problem = EXECUTOR_GONE if self.status else ""
            return msgspec.structs.replace(status, state=PreviewState.ENDED, urls=[], problem=problem)
        if not self.is_wanted:
            return msgspec.structs.replace(status, state=PreviewState.STOPPING, urls=[])
        return status


@dataclass(frozen=True, slots=True)
class PreviewStore:
    """Calls the scripts for previews."""

    connection: Connection

    async def request(self, origin: Origin, request: ChangeRequestPreviewRequest) -> Change[ChangeRequestPreviewResult]:
        [position] = await self.connection.change(REQUEST, origin, request.id, request.digest, int(request.wanted))
        return Change(position.decode(), ChangeRequestPreviewResult())

    async def report(self, origin: Origin, request: ChangeReportPreviewsRequest) -> ChangeReportPreviewsResult:
        reports = {
            f"{report.wish.id} {report.wish.number}": {
                "status": msgspec.json.encode(report.status).decode(),
                "has_ended": report.status.state is PreviewState.ENDED,
            }
            for report in request.reports
        }
        arguments = (request.series, request.executor, int(request.takes_more), msgspec.msgpack.encode(reports))
        _, wishes = await self.connection.change(REPORT, origin, *arguments)
        return ChangeReportPreviewsResult([PreviewWish(change_id.decode(), number) for change_id, number in wishes])

    async def get(self, workspace: str, name: str, member: str) -> PreviewStatus:
        packed = await self.connection.run(GET, workspace, "", name, member)
        return msgspec.msgpack.decode(packed, type=StoredPreview).to_status()


@handler("change.request_preview", right="person")
async def request_preview(
    request: ChangeRequestPreviewRequest, context: Context, previews: PreviewStore
) -> ChangeRequestPreviewResult:
    """Request a preview of a landed change, or its end. The user's executor runs it, if one starts within 10 minutes.

    It also ends when the change is merged, rejected or dropped. A user can have 4 at once.
    """
    return context.record_change(await previews.request(context.origin(), request))


@handler("change.get_preview", right="read", changes=False)
async def get_preview(request: ChangeGetPreviewRequest, context: Context, previews: PreviewStore) -> PreviewStatus:
    """Return the caller's latest preview of a change."""
    return await previews.get(context.workspace, request.id, context.identity.member)


@handler("change.report_previews", right="work", changes=False)
async def report_previews(
    request: ChangeReportPreviewsRequest, context: Context, previews: PreviewStore
) -> ChangeReportPreviewsResult:
    """Report an executor's previews, and take its user's requests. A preview needs a report every 8 seconds."""
    return await previews.report(context.origin(), request)


COMMANDS = (request_preview, get_preview, report_previews)
_REQUESTED = (*examples.LANDED, ("change.request_preview", examples.REVIEWED))
_REPORT = {"series": examples.SERIES, "executor": "3fa85f64", "reports": [], "takesMore": True}
EXAMPLES = {
    "change.request_preview": CommandDocs(
        (Example("a landed change", examples.REVIEWED, {}, given=examples.LANDED),),
        errors=(NotFound, Conflict, LimitReached),
    ),
    "change.get_preview": CommandDocs(
        (Example("no executor has it yet", {"id": examples.ID}, {"state": "requested"}, given=_REQUESTED),),
        errors=(NotFound,),
    ),
    "change.report_previews": CommandDocs(
        (Example("a new request", _REPORT, {"wishes": [{"id": examples.ID, "number": 1}]}, given=_REQUESTED),)
    ),
}
