"""Requests and replies of `audit.*`."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.domains.audit.hash_chain import AuditHead, AuditKeyRange, AuditRow
from claudebench.core.domains.audit.tamper_check import AuditFinding
from claudebench.core.log.event import Position

Seq = Annotated[int, Meta(ge=0, le=2**53)]
Mac = Annotated[
    str, Meta(pattern=r"^([0-9a-f]{64})?$(?!\n)", extra={"form": "the mac of a row, 64 hexadecimal digits"})
]


class AuditRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    after: Annotated[Position, Meta(description="Wait until the audit contains the event at this position")] = ""
    timeout_ms: Annotated[int, Meta(ge=0, le=60_000, description="How long to wait for `after`, in milliseconds")] = (
        5_000
    )


class AuditVerifyRequest(AuditRequest):
    after_seq: Annotated[Seq, Meta(description="Start after this row; 0 starts with the first one")] = 0
    mac: Annotated[Mac, Meta(description="The signature (mac) of the row `afterSeq`")] = ""
    limit: Annotated[int, Meta(ge=1, le=100_000, description="Maximum number of rows")] = 20_000


class AuditCursor(msgspec.Struct, rename="camel"):
    """Parameters of the next call of `audit.verify`."""

    after_seq: int
    mac: str


class AuditVerifyResult(msgspec.Struct):
    """The findings in the checked rows. `intact` is true if there are none, except rows signed with a lost key.

    `last` is the number of the newest row. `next` is present if more rows follow: pass its fields to the next call.
    """

    intact: bool
    rows: int
    last: int
    findings: list[AuditFinding]
    head: AuditHead | UnsetType = UNSET
    next: AuditCursor | UnsetType = UNSET


class AuditTailRequest(AuditRequest):
    after_seq: Annotated[Seq | None, Meta(description="Return rows after this one; default: the newest rows")] = None
    limit: Annotated[int, Meta(ge=1, le=1_000, description="Maximum number of rows")] = 20


class AuditPage(msgspec.Struct, rename="camel"):
    """Rows, oldest first. To get the next page, pass `nextAfterSeq` as `afterSeq`. A page has at most 1 MiB."""

    workspace: str
    rows: list[AuditRow]
    next_after_seq: int
    has_more: bool
    key_ranges: list[AuditKeyRange]
    head: AuditHead | UnsetType = UNSET


class AuditAcceptRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    reason: Annotated[str, Meta(min_length=1, max_length=500, description="The reason, which is written to the audit")]


class AuditAcceptResult(msgspec.Struct):
    """The new head, and the findings at and after the previous head."""

    head: AuditHead
    found: list[AuditFinding]
