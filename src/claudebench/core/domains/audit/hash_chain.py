"""The hash chain of the audit. Each event of the log is one row; each workspace has its own chain.

The `mac` of a row is an HMAC-SHA256 of the row and the previous `mac`. Without the key, no row can be altered, deleted,
inserted or moved without detection. The same events always result in the same rows.

The store keeps a copy of the newest row, the head. The head reveals that rows at the end were deleted, or that the
chain was rewritten with the right key. The head is saved after the rows are committed, so a crash can leave it behind
by one batch, at most `AHEAD_MAX` rows.

When old rows expire, the last of them becomes a checkpoint. It keeps its number and its mac, and its content is
replaced by a signature of both. The chain is verified from there.
"""

from __future__ import annotations

import hmac
import re
from functools import lru_cache
from hashlib import sha256
from itertools import islice, repeat
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.base.secrets.redaction import mask_text
from claudebench.base.secrets.secret_names import MASK, is_secret_name, may_contain_secret
from claudebench.core.log.event import TraceContext
from claudebench.core.log.masked_copies import has_hint, mask_payload
from claudebench.core.record.rows import decode_text, replace_nul
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.core.domains.audit.keys import AuditKeys
    from claudebench.core.record.rows import LogEntry

AHEAD_MAX = 1_000
DETAIL_MAX = 2_048
TEXT_MAX = 200
ITEMS_MAX = 32
DEPTH_MAX = 6
EVENTS_PER_SEARCH = 32
DONE = "done"
CHECKPOINT = "checkpoint"  # a row's action; it cannot be mistaken for an event type, which contains a dot
_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode
_names_caller = re.compile(rb'"(?:role|machine|address)"').search
_is_plain_name = re.compile(r"[A-Za-z0-9_.-]+").fullmatch


class AuditRow(msgspec.Struct, frozen=True, omit_defaults=True):
    """An event in the audit. `detail` is its payload as JSON, shortened and with masked secrets.

    `id` is the position of the event, `key` the id of the key that signed the row, and `mac` the signature. `member`
    and `machine` come from the event. `address` is the client's address, unless it is the owner on this machine.
    """

    seq: int
    id: str
    at: str
    actor: str
    role: str
    action: str
    subject: str
    outcome: str
    detail: str
    key: str
    mac: str
    member: str = ""
    machine: str = ""
    address: str = ""


class AuditHead(msgspec.Struct, frozen=True):
    """The newest row of a chain."""

    seq: int
    id: str
    mac: str
    key: str


class AuditKeyRange(msgspec.Struct, frozen=True):
    """The key that signed the rows from `seq` on, up to the next range."""

    seq: int
    key: str


class AuditChainState(msgspec.Struct, rename="camel", frozen=True):
    """The part of a chain that the store keeps."""

    head: AuditHead | None = None
    key_ranges: tuple[AuditKeyRange, ...] = ()


EMPTY_HEAD = AuditHead(seq=0, id="", mac="", key="")
EMPTY_CHAIN = AuditChainState()


class _OutcomeFields(msgspec.Struct):
    """The payload fields that can fill an audit row's `outcome`."""

    outcome: Any = None
    decision: Any = None


_decode_outcome = msgspec.json.Decoder(_OutcomeFields).decode


def head_of(row: AuditRow) -> AuditHead:
    return AuditHead(row.seq, row.id, row.mac, row.key)


def key_at(key_ranges: Iterable[AuditKeyRange], seq: int) -> str:
    """Return the id of the key that signed a row, or '' if no range contains it."""
    earlier_ranges = ((key_range.seq, key_range.key) for key_range in key_ranges if key_range.seq <= seq)
    _, key = max(earlier_ranges, default=(0, ""))
    return key


def build_rows(
    keys: AuditKeys,
    workspace: str,
    after: AuditHead,
    events: Iterable[LogEntry],
    chain: AuditChainState = EMPTY_CHAIN,
) -> Iterator[AuditRow]:
    """Yield the rows of `events`, oldest first, which follow the row `after`.

    Rows up to the store's head are signed with their original key, so that a restored database gets identical rows.
    """
    seq = after.seq
    mac = after.mac
    head_seq = chain.head.seq if chain.head else 0
    current_key = keys.current
    for event, may_have_secret in _screen(events):
        seq += 1
        key_id, secret = keys.get(key_at(chain.key_ranges, seq)) if seq <= head_seq else current_key
        role, caller = _read_caller(event.meta)
        fields = (
            event.id,
            iso(event.at_ms),
            event.actor,
            role,
            event.type,
            event.subject,
            _outcome(event.payload, may_have_secret=may_have_secret),
            encode_detail(event.payload, event.type, may_have_secret=may_have_secret),
            key_id,
        )
        mac = _compute_mac(secret, workspace, mac, seq, fields + caller)
        yield AuditRow(seq, *fields, mac, *caller)


def _screen(events: Iterable[LogEntry]) -> Iterator[tuple[LogEntry, bool]]:
    """Yield each event, with False if its payload certainly has no hint of a secret.

    Starting a search costs more than searching a typical payload, so one search covers a group of events.
    """
    remaining = iter(events)
    while group := list(islice(remaining, EVENTS_PER_SEARCH)):
        payloads = b"\n".join([event.payload for event in group])
        yield from zip(group, repeat(has_hint(payloads)))


def compute_mac(secret: bytes, workspace: str, previous_mac: str, row: AuditRow, seq: int | None = None) -> str:
    """Return the mac that a row must have after `previous_mac`; `seq` replaces the number of the row."""
    row_seq, *fields, _mac, member, machine, address = msgspec.structs.astuple(row)
    if member or machine or address:  # a row without a caller is signed without these columns
        fields += member, machine, address
    return _compute_mac(secret, workspace, previous_mac, row_seq if seq is None else seq, fields)


def make_checkpoint(secret: bytes, workspace: str, row: AuditRow) -> AuditRow:
    """Return the row that replaces `row` and all rows before it. A valid checkpoint is returned unchanged."""
    signature = _compute_mac(secret, workspace, row.mac, row.seq, (CHECKPOINT, row.id, row.at, row.key))
    detail = _encode({"signature": signature}).decode()
    return AuditRow(
        row.seq,
        row.id,
        row.at,
        actor="",
        role="",
        action=CHECKPOINT,
        subject="-",
        outcome="expired",
        detail=detail,
        key=row.key,
        mac=row.mac,
    )


def _compute_mac(secret: bytes, workspace: str, previous_mac: str, seq: int, fields: Sequence[str]) -> str:
    """Sign a row's number and fields together with the previous row's mac, which links the chain."""
    mac = _keyed_hmac(secret).copy()
    mac.update(_encode(("claudebench.audit.1", workspace, previous_mac, seq, *fields)))
    return mac.hexdigest()


@lru_cache
def _keyed_hmac(secret: bytes) -> hmac.HMAC:
    """Return an HMAC object for callers to copy, which is faster than hashing the key for each row."""
    return hmac.new(secret, digestmod="sha256")


def _read_caller(meta: bytes) -> tuple[str, tuple[str, ...]]:
    """Return `(role, (member, machine, address))` from an event's metadata. The tuple is empty if all three are."""
    if not _names_caller(meta):
        return "", ()
    try:
        trace = TraceContext.decode(meta)
    except (msgspec.DecodeError, RecursionError):
        return "", ()
    caller = trace.person, trace.machine, trace.address
    if any(caller):
        return trace.role, caller
    return trace.role, ()


def _outcome(payload: bytes, *, may_have_secret: bool) -> str:
    """Return the `outcome` or the `decision` in the payload; `done` if there is neither."""
    try:
        fields = _decode_outcome(payload)
    except (msgspec.DecodeError, RecursionError):
        return DONE
    outcome = fields.outcome if isinstance(fields.outcome, str) else fields.decision
    text = outcome if isinstance(outcome, str) else DONE
    if text.isalpha():  # the usual case, such as "allow", needs no masking
        return text[:TEXT_MAX]
    if not may_have_secret and _is_plain_name(text):  # such as "release-12", the subject of a vote
        return text[:TEXT_MAX]
    return replace_nul(mask_text(text)[:TEXT_MAX])


def encode_detail(payload: bytes, type_: str = "", *, may_have_secret: bool = True) -> str:
    """Return a payload with masked secrets in at most `DETAIL_MAX` bytes.

    If it is too long, lists and objects are replaced by their lengths, and the size and the hash of the payload are
    added.
    """
    has_secret_hint = may_have_secret and has_hint(payload)
    masked = mask_payload(type_, payload) if has_secret_hint else payload
    if len(masked) <= DETAIL_MAX and not (has_secret_hint and may_contain_secret(masked)):
        return decode_text(masked)
    try:
        value = _decode(masked)
        detail = _encode(_mask_value(value, depth=0))
        if len(detail) > DETAIL_MAX and isinstance(value, dict):
            summary = {name: _summarize(field) for name, field in value.items()}
            detail = _encode(_mask_value(summary, depth=0) | _digest(payload))
    except (msgspec.DecodeError, RecursionError, UnicodeError):
        detail = b""
    if not detail or len(detail) > DETAIL_MAX:
        detail = _encode(_digest(payload))
    return detail.decode()


def _digest(payload: bytes) -> dict[str, Any]:
    """Return the size and hash that identify a payload which is not stored in full."""
    return {"bytes": len(payload), "sha256": sha256(payload).hexdigest()}


def _summarize(value: Any) -> Any:
    """Replace an object or a list by its length."""
    if isinstance(value, dict):
        return f"... ({len(value)} members)"
    return f"... ({len(value)} items)" if isinstance(value, list) else value


def _mask_value(value: Any, depth: int) -> Any:
    """Mask secrets, and shorten long texts, long lists and deeply nested values."""
    if isinstance(value, str):
        return value if len(value) <= TEXT_MAX else f"{value[:TEXT_MAX]}... ({len(value)} characters)"
    if depth == DEPTH_MAX:
        return _summarize(value)
    if isinstance(value, dict):
        fields = {
            name[:TEXT_MAX]: MASK if is_secret_name(name) else _mask_value(field, depth + 1)
            for name, field in list(value.items())[:ITEMS_MAX]
        }
        return fields if len(value) <= ITEMS_MAX else {**fields, "...": f"{len(value)} members"}
    if isinstance(value, list):
        items = [_mask_value(item, depth + 1) for item in value[:ITEMS_MAX]]
        return items if len(value) <= ITEMS_MAX else [*items, _summarize(value)]
    return value
