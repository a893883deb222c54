"""Calls the Lua scripts of changes: one script per method, which also updates the tasks and appends the events."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec.structs import replace

from claudebench.base.secrets.redaction import masked
from claudebench.client.records import old_sentences
from claudebench.client.records.change import (
    LINE_COMMENT_CODE_MAX,
    LINE_COMMENT_TEXT_MAX,
    ONLY_LINE_COMMENTS,
    RANGE_CODE_MAX,
    ChangeRecord,
    ChangeState,
    CodeChange,
    ExecutorLease,
    FailedRun,
    LineComment,
    NewMessage,
    ScreeningFinding,
    SeriesRecord,
)
from claudebench.core.domains.tasks.model import MESSAGE_MAX
from claudebench.core.rpc.context import Change
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.work.domains.changes import model
from claudebench.work.model import DIFF_BYTES_MAX, fit
from claudebench.work.review.digest import digest_revision

if TYPE_CHECKING:
    from claudebench.client.records.change import ChangeOutcome
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

GET = LuaScript(__package__, "get")
LIST = LuaScript(__package__, "list")
MEASURE = LuaScript(__package__, "measure")
UPDATE = LuaScript(__package__, "update")
BEGIN_REBUILD = LuaScript(__package__, "begin_rebuild")
CONFIRM = LuaScript(__package__, "confirm")
RECORD = LuaScript(__package__, "record")
REJECT = LuaScript(__package__, "reject")
DROP = LuaScript(__package__, "drop")
ALLOW = LuaScript(__package__, "allow")
APPROVE = LuaScript(__package__, "approve")
REQUEST_MERGE = LuaScript(__package__, "request_merge")
REWORD = LuaScript(__package__, "reword")
HEARTBEAT = LuaScript(__package__, "heartbeat")
FINISH_MERGE = LuaScript(__package__, "finish_merge")
FINISH_REWORD = LuaScript(__package__, "finish_reword")
FINISH_DROP = LuaScript(__package__, "finish_drop")
SCRIPTS = (
    GET, LIST, MEASURE, UPDATE, BEGIN_REBUILD, CONFIRM, RECORD, REJECT, DROP, ALLOW, APPROVE, REQUEST_MERGE, REWORD,
    HEARTBEAT, FINISH_MERGE, FINISH_REWORD, FINISH_DROP,
)  # fmt: skip
DETAILS_BYTES_MAX = 98_304  # without the diff; the limits in work/model.py add up to less
TITLE_MAX = 500  # characters
COMMITS_MAX = 100
CHECK_MAX_S = 7 * 86_400  # keeps an invented duration from overflowing the total
_pack = msgspec.msgpack.Encoder().encode


class PackedDetails(msgspec.Struct):
    """A `CodeChange` as scripts receive it. `json` lacks the diff. `check_ms` and `batch` are for the metrics."""

    json: str
    diff: str
    check_ms: int
    batch: str
    digest: str | None  # of a landed revision
    subject: str | None  # of a landed revision


class PackedUpdate(msgspec.Struct):
    """The argument of update.lua. None keeps the stored value."""

    task_id: str
    epoch: int
    series: str
    state: str
    revision: int | None
    repairs: int | None
    depends_on: list[str] | None
    missing: list[str] | None
    reason: str | None
    is_repair: bool | None
    details: PackedDetails | None
    findings: list[ScreeningFinding] | None


class PackedOutcome(msgspec.Struct):
    """A `ChangeOutcome` as scripts receive it."""

    id: str
    task_id: str
    title: str
    state: str
    revision: int
    commits: list[str]
    merged_into: str
    overlaps: list[str] | None
    reason: str
    details: PackedDetails | None


class PackedDecision(msgspec.Struct):
    """The argument of reject.lua and drop.lua. `by` is the author of a rejection's comment."""

    id: str
    reason: str
    by: str
    series: str | None
    landed: PackedOutcome | None
    digest: str | None
    comments: list[LineComment] = []
    text: str = ""  # the overall comment as the user wrote it


class MergeQueueFigures(NamedTuple):
    """The current length of a workspace's merge queue, and the number and total duration of its checks and waits."""

    queued: int = 0
    checking: int = 0
    checks: int = 0
    check_ms: int = 0
    waits: int = 0
    wait_ms: int = 0


@dataclass(frozen=True, slots=True)
class ChangeStore:
    """The changes and series of all workspaces. Only `get` returns a diff."""

    connection: Connection

    async def get(self, workspace: str, request: model.ChangeGetRequest) -> ChangeRecord:
        reply = await self.connection.run(GET, workspace, "", request.id, int(request.diff), request.revision)
        return _read_record(*reply)

    async def list(self, workspace: str, request: model.ChangeListRequest, member: str = "") -> model.ChangePage:
        arguments = (request.series or "", _pack(request.ids), int(request.details), request.cursor or 0, member)
        series, next_cursor, rows = await self.connection.run(LIST, workspace, "", *arguments)
        page = model.ChangePage([_read_record(*row) for row in rows])
        if next_cursor:
            page.next_cursor = str(next_cursor)
        if request.series:
            page.series = _read_series(series) if series else SeriesRecord(name=request.series)
        return page

    async def measure(self, workspace: str) -> MergeQueueFigures:
        reply = await self.connection.run(MEASURE, workspace, "")
        return MergeQueueFigures(*(int(figure or 0) for figure in reply))

    async def update(self, origin: Origin, request: model.ChangeUpdateRequest) -> Change[ChangeRecord]:
        update = PackedUpdate(
            task_id=request.task_id,
            epoch=request.epoch,
            series=request.series,
            state=request.state,
            revision=request.revision,
            repairs=request.repairs,
            depends_on=request.depends_on,
            missing=request.missing,
            reason=request.reason and request.reason[:MESSAGE_MAX],
            is_repair=request.is_repair,
            details=_pack_details(request.details),
            findings=request.findings,
        )
        position, *stored = await self.connection.change(UPDATE, origin, _pack(update))
        return Change(position.decode(), _read_record(*stored))

    async def begin_rebuild(self, origin: Origin, series: str) -> Change[SeriesRecord]:
        position, record = await self.connection.change(BEGIN_REBUILD, origin, series)
        return Change(position.decode(), _read_series(record))

    async def confirm(self, origin: Origin, request: model.ChangeConfirmRequest) -> Change[model.ChangeConfirmResult]:
        arguments = (request.series, request.term, request.base or "", _pack(request.revisions), request.clone)
        position, refused = await self.connection.change(CONFIRM, origin, *arguments)
        return Change(position.decode(), model.ChangeConfirmResult([change_id.decode() for change_id in refused]))

    async def record(self, origin: Origin, request: model.ChangeRecordRequest) -> Change[model.ChangeRecordResult]:
        # A digest parses the diff, which can take a second.
        outcomes = await asyncio.to_thread(lambda: [_pack_outcome(outcome) for outcome in request.outcomes])
        arguments = (request.series, request.term, _pack(outcomes), _pack(request.passed))
        position, ignored = await self.connection.change(RECORD, origin, *arguments)
        return Change(position.decode(), model.ChangeRecordResult([change_id.decode() for change_id in ignored]))

    async def reject(self, origin: Origin, request: model.ChangeRejectRequest, by: str) -> Change[ChangeRecord]:
        decision = _pack_decision(request, by)
        decision.comments = [mask_comment(comment) for comment in request.comments]
        if decision.reason.strip():
            decision.text = decision.reason
        else:
            decision.reason = ONLY_LINE_COMMENTS
        position, record, comments = await self.connection.change(REJECT, origin, _pack(decision))
        return Change(position.decode(), _read_record(record, comments=comments))

    async def drop(self, origin: Origin, request: model.ChangeDropRequest) -> Change[ChangeRecord]:
        position, record = await self.connection.change(DROP, origin, _pack(_pack_decision(request)))
        return Change(position.decode(), _read_record(record))

    async def allow(self, origin: Origin, request: model.ChangeAllowRequest) -> Change[ChangeRecord]:
        position, record = await self.connection.change(ALLOW, origin, request.id, " ".join(request.fingerprints))
        return Change(position.decode(), _read_record(record))

    async def approve(self, origin: Origin, request: model.ChangeApproveRequest) -> Change[ChangeRecord]:
        arguments = (request.id, request.digest, int(request.approved))
        position, record = await self.connection.change(APPROVE, origin, *arguments)
        return Change(position.decode(), _read_record(record))

    async def request_merge(self, origin: Origin, request: model.ChangeMergeRequest) -> Change[model.ChangeMergeResult]:
        position, user = await self.connection.change(REQUEST_MERGE, origin, _pack(request.changes))
        return Change(position.decode(), model.ChangeMergeResult(user.decode()))

    async def reword(self, origin: Origin, request: model.ChangeRewordRequest) -> Change[ChangeRecord]:
        position, record = await self.connection.change(REWORD, origin, request.id, request.digest, request.message)
        return Change(position.decode(), _read_record(record))

    async def heartbeat(self, origin: Origin, request: model.ChangeHeartbeatRequest) -> ExecutorLease:
        arguments = (request.series, request.executor, request.clone, request.target, request.lease_ms)
        position, user, clone = await self.connection.change(HEARTBEAT, origin, *arguments)
        return ExecutorLease(user.decode(), clone.decode(), position.decode())

    async def finish_merge(
        self, origin: Origin, request: model.ChangeFinishMergeRequest
    ) -> Change[model.ChangeFinishResult]:
        arguments = (request.series, request.clone, request.problem[:MESSAGE_MAX], _pack(request.revisions))
        [position] = await self.connection.change(FINISH_MERGE, origin, *arguments)
        return Change(position.decode(), model.ChangeFinishResult())

    async def finish_reword(
        self, origin: Origin, request: model.ChangeFinishRewordRequest
    ) -> Change[model.ChangeFinishResult]:
        arguments = (request.id, request.message, request.problem[:MESSAGE_MAX])
        [position] = await self.connection.change(FINISH_REWORD, origin, *arguments)
        return Change(position.decode(), model.ChangeFinishResult())

    async def finish_drop(
        self, origin: Origin, request: model.ChangeFinishDropRequest
    ) -> Change[model.ChangeFinishResult]:
        arguments = (request.series, request.term, request.id, int(request.is_merged))
        [position] = await self.connection.change(FINISH_DROP, origin, *arguments)
        return Change(position.decode(), model.ChangeFinishResult())


def _pack_details(details: CodeChange | None, landed_revision: int = 0) -> PackedDetails | None:
    if details is None:
        return None
    diff = fit(details.diff, DIFF_BYTES_MAX)
    without_diff = replace(details, diff="", is_diff_cut=details.is_diff_cut or diff != details.diff)
    check_s = min(max(details.check.seconds, 0), CHECK_MAX_S)
    return PackedDetails(
        json=check_size("details", msgspec.json.encode(without_diff), DETAILS_BYTES_MAX).decode(),
        diff=diff,
        check_ms=round(check_s * 1000),
        batch=" ".join(details.check.batch),
        digest=digest_revision(landed_revision, replace(without_diff, diff=diff)) if landed_revision else None,
        subject=details.message.partition("\n")[0][:TITLE_MAX] or None,
    )


def _pack_outcome(outcome: ChangeOutcome) -> PackedOutcome:
    return PackedOutcome(
        id=outcome.id,
        task_id=outcome.task_id,
        title=outcome.title[:TITLE_MAX],
        state=outcome.state,
        revision=outcome.revision,
        commits=outcome.commits[-COMMITS_MAX:],
        merged_into=outcome.merged_into,
        overlaps=outcome.overlaps,
        reason=outcome.reason[:MESSAGE_MAX],
        details=_pack_details(outcome.details, outcome.revision),
    )


def _pack_decision(request: model.ChangeRejectRequest | model.ChangeDropRequest, by: str = "") -> PackedDecision:
    landed = _pack_outcome(request.landed) if request.landed else None
    reason = masked(request.reason)  # it can become a comment, and those are stored without secrets
    return PackedDecision(request.id, reason, by, request.series, landed, request.digest)


def mask_comment(comment: LineComment) -> LineComment:
    """Return a line comment without secrets, and within its limits."""
    code_max = RANGE_CODE_MAX if comment.start_line else LINE_COMMENT_CODE_MAX
    code = masked(comment.code[: code_max + MESSAGE_MAX])[:code_max]  # a secret that is cut first is not recognised
    return replace(comment, code=code, text=masked(comment.text)[:LINE_COMMENT_TEXT_MAX])


def _read_failures(stored: bytes) -> list[FailedRun]:
    try:
        return msgspec.msgpack.decode(stored, type=list[FailedRun])
    except msgspec.DecodeError:  # older versions have stored the logs as one text
        return [FailedRun(job="CI", output=stored.decode())]


def _read_series(packed: bytes) -> SeriesRecord:
    stored = msgspec.msgpack.decode(packed)
    return SeriesRecord(**{name: stored[name] for name in SeriesRecord.__struct_fields__ if name in stored})


def _read_record(  # noqa: PLR0917 - the fields of a script's reply
    packed: bytes,
    details: bytes | None = None,
    comments: bytes | None = None,
    output: bytes | None = None,
    diff: bytes | None = None,
    text: bytes | None = None,
) -> ChangeRecord:
    """Decode a stored change, without the fields that only scripts use (see work/ledger/changes.lua)."""
    stored = msgspec.msgpack.decode(packed)
    record = ChangeRecord(**{name: stored[name] for name in ChangeRecord.__struct_fields__ if name in stored})
    record.state = ChangeState(record.state)
    record.findings = msgspec.convert(record.findings, list[ScreeningFinding])
    record.allowed = msgspec.convert(record.allowed, list[ScreeningFinding])
    record.new_message = msgspec.convert(record.new_message, NewMessage | None)
    record.updated_at = iso(stored["updated_ms"])
    if "is_taken_over" not in stored:
        record.is_taken_over = record.state is ChangeState.REJECTED and record.reason == old_sentences.TAKEOVER_REASON
    if text is not None:
        record.review_text = text.decode()
    if comments:
        record.review_comments = msgspec.msgpack.decode(comments, type=list[LineComment])
    if output:
        record.review_failures = _read_failures(output)
    if details:
        record.details = msgspec.json.decode(details, type=CodeChange)
        record.details.diff = diff.decode() if diff else ""
    return record
