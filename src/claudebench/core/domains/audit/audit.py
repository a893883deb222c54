"""`audit.*`: read, verify and accept the audit. All commands need the operator token.

A workspace's audit is a chain of signed rows. Its *head* is the store's copy of the newest row's number (`seq`) and
signature (`mac`). A *key range* records which key signed which rows.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import UNSET

from claudebench.core.domains.audit import model
from claudebench.core.domains.audit.hash_chain import AuditHead
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import COSTLY_WAITING, LONG
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.core.domains.audit.hash_chain import AuditRow
    from claudebench.core.domains.audit.writer import AuditWriter
    from claudebench.core.record.projector import Projector

PAGE_BYTES_MAX = 1_048_576
EVENT_FINDINGS_MAX = 16


class AuditFindingSummary(msgspec.Struct):
    """A finding about the rows from `seq` to `to`."""

    kind: str
    seq: int
    to: int


class AuditAccepted(EventPayload):
    """The new head, the reason, and the first 16 of the `total` findings at and after the previous head."""

    seq: int
    mac: str
    reason: str
    total: int = 0
    found: list[AuditFindingSummary] = msgspec.field(default_factory=list)


EVENTS = (
    EventType(
        "audit.accepted",
        "the operator accepted the audit as it is, despite any findings",
        AuditAccepted,
    ),
)
_encode = msgspec.json.Encoder().encode


class AuditService:
    """The handlers' access to the audit. Both parameters are None on a server without an SQL record.

    The projector is the background job that copies events from the log to SQL, including the audit rows.
    """

    def __init__(self, writer: AuditWriter | None, projector: Projector | None) -> None:
        self._writer = writer
        self._projector = projector

    @property
    def writer(self) -> AuditWriter:
        """The writer; raises Unavailable on a server without a record."""
        if self._writer is None:
            message = "this server keeps no record and no audit; restart it with --database-url"
            raise Unavailable(message, reason="record")
        return self._writer

    async def wait_for(self, workspace: str, request: model.AuditRequest) -> AuditWriter:
        """Return the writer after the audit has reached the requested position.

        Raises:
            TimedOut: the position was not reached within the timeout of the request.
            Unavailable: this server keeps no record, or the database does not answer.
        """
        if self._projector and request.after:
            await self._projector.wait_for(workspace, request.after, request.timeout_ms)
        elif self._projector:
            await self._projector.flush(workspace)
        return self.writer


@handler("audit.verify", consistency=Consistency.DERIVED, changes=False, right="operator", policy=LONG)
async def verify(request: model.AuditVerifyRequest, context: Context, audit: AuditService) -> model.AuditVerifyResult:
    """Check the audit for altered, deleted, inserted and moved rows, and return the findings."""
    writer = await audit.wait_for(context.workspace, request)
    after = AuditHead(request.after_seq, id="", mac=request.mac, key="")
    # The request's cursor has only a row's number and mac, which is all that the check needs to continue.
    result = await writer.verify(context.workspace, after, request.limit, request.timeout_ms)
    return model.AuditVerifyResult(
        intact=all(finding.kind == "unchecked" for finding in result.findings),
        rows=result.rows,
        last=result.last,
        findings=result.findings,
        head=result.head or UNSET,
        next=model.AuditCursor(result.next.seq, result.next.mac) if result.next else UNSET,
    )


@handler("audit.tail", consistency=Consistency.DERIVED, changes=False, right="operator", policy=COSTLY_WAITING)
async def tail(request: model.AuditTailRequest, context: Context, audit: AuditService) -> model.AuditPage:
    """Return the newest rows of the audit, or those after a given row."""
    writer = await audit.wait_for(context.workspace, request)
    chain = await writer.chain_state(context.workspace)
    fetched_rows = await writer.rows(context.workspace, request.after_seq, request.limit)
    rows = list(_limit_bytes(fetched_rows))
    is_page_full = len(rows) < len(fetched_rows) or len(fetched_rows) == request.limit
    return model.AuditPage(
        context.workspace,
        rows,
        next_after_seq=rows[-1].seq if rows else request.after_seq or 0,
        has_more=request.after_seq is not None and is_page_full,
        key_ranges=list(chain.key_ranges),
        head=chain.head or UNSET,
    )


def _limit_bytes(rows: list[AuditRow]) -> Iterator[AuditRow]:
    """Yield the first rows that together fit into `PAGE_BYTES_MAX` of JSON."""
    size = 0
    for index, row in enumerate(rows):
        size += len(_encode(row))
        if index > 0 and size > PAGE_BYTES_MAX:  # a page has at least one row, whatever its size
            return
        yield row


@handler("audit.accept", consistency=Consistency.DERIVED, right="operator", policy=LONG)
async def accept(
    request: model.AuditAcceptRequest, context: Context, audit: AuditService, log: EventLog
) -> model.AuditAcceptResult:
    """Accept the audit as it is, despite any findings, and clear the alarm. Its newest row becomes the head.

    Later checks still report altered rows. They no longer report findings that only the previous head revealed, such as
    rows deleted from the end: the reply and the event `audit.accepted` list these.
    """
    findings = await audit.writer.check_head(context.workspace)
    head = await audit.writer.accept(context.workspace)
    context.has_changed = True
    summaries = [
        AuditFindingSummary(finding.kind, finding.seq, finding.to) for finding in findings[:EVENT_FINDINGS_MAX]
    ]
    payload = _encode(AuditAccepted(head.seq, head.mac, request.reason, len(findings), summaries))
    (position,) = await log.append(context.origin(), "audit.accepted", "-", payload)
    context.position = position.decode()
    return model.AuditAcceptResult(head, findings)


COMMANDS = (verify, tail, accept)

_WRITE = ("task.create", {"text": "Write the release notes"})
_KEY = "5f1d8a8a3e6c2b90"
_MAC = "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7"
_HEAD = {"seq": 1, "id": "1772355600000-0", "mac": _MAC, "key": _KEY}
_KEY_RANGES = [{"seq": 1, "key": _KEY}]
_ROW = {
    "seq": 1,
    "id": "1772355600000-0",
    "at": "2026-03-01T09:00:00.000Z",
    "actor": "",
    "role": "",
    "action": "task.created",
    "subject": "t-1",
    "outcome": "done",
    "detail": '{"id":"t-1"}',
    "key": _KEY,
    "mac": _MAC,
}

EXAMPLES = {
    "audit.verify": CommandDocs(
        (
            Example(
                "an intact chain", {}, {"intact": True, "rows": 1, "last": 1, "findings": [], "head": _HEAD}, (_WRITE,)
            ),
        ),
        (Unavailable,),
    ),
    "audit.tail": CommandDocs(
        (
            Example(
                "the newest row",
                {"limit": 1},
                {
                    "workspace": "default",
                    "rows": [_ROW],
                    "nextAfterSeq": 1,
                    "hasMore": False,
                    "head": _HEAD,
                    "keyRanges": _KEY_RANGES,
                },
                (_WRITE,),
            ),
        ),
        (Unavailable,),
    ),
    "audit.accept": CommandDocs(
        (
            Example(
                "after the database was restored",
                {"reason": "restored from last night's backup"},
                {"head": _HEAD, "found": []},
                (_WRITE,),
            ),
        ),
        (Unavailable,),
    ),
}
