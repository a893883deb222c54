"""Detects manipulated rows in an audit chain, from the rows, the keys and the head in the store.

The rows are fed in the order of `seq`, in any number of batches. A row is valid if its mac matches the mac of the
previous row. Otherwise it is a suspect until all rows are known: it was altered, it was moved from another position, or
only the previous row is wrong. Consecutive rows with the same problem are one finding.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

import msgspec

from claudebench.domains.audit.hash_chain import (
    AHEAD_MAX,
    CHECKPOINT,
    EMPTY_HEAD,
    AuditHead,
    AuditKeyRange,
    AuditRow,
    compute_mac,
    head_of,
    key_at,
    make_checkpoint,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.domains.audit.keys import AuditKeys

FindingKind = Literal[
    "altered", "dropped", "inserted", "moved", "cut", "rewritten", "key", "ahead", "headless", "unchecked"
]
SUSPECTS_MAX = 10_000
MOVED_SUSPECTS_MAX = 64  # the search for moved rows compares each suspect with each other one
DELETED_MAX = 8  # fewer deleted rows than this are detected although the rest was renumbered
FINDINGS_MAX = 100


class AuditFinding(msgspec.Struct, frozen=True):
    """A problem with the rows from `seq` to `to`. `unchecked` rows were signed with a lost key."""

    kind: FindingKind
    seq: int
    to: int
    message: str


@dataclass(slots=True)
class _SuspectRow:
    """A row whose mac is wrong. `seq` is its number without shifts, `previous_macs` are the macs that it may follow."""

    row: AuditRow
    seq: int
    previous_macs: tuple[str, ...]


@dataclass(slots=True)
class AuditChainVerifier:
    """Checks the rows after `after`. `head` and `key_ranges` are those that the store keeps.

    If rows were inserted or deleted and the rest renumbered, `_shift` is the difference between the number of a row and
    the number that was signed.
    """

    keys: AuditKeys
    workspace: str
    after: AuditHead = EMPTY_HEAD
    head: AuditHead | None = None
    key_ranges: Sequence[AuditKeyRange] = ()
    rows: int = 0
    last: int = 0
    _previous_macs: tuple[str, ...] = ()
    _shift: int = 0
    _last_valid: AuditHead = EMPTY_HEAD
    _findings: list[AuditFinding] = field(default_factory=list)
    _suspects: list[_SuspectRow] = field(default_factory=list)
    _suspect_count: int = 0
    _head_row: AuditRow | None = None
    _key: str = ""
    _retired_keys: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self._previous_macs = (self.after.mac,)
        self._last_valid = self.after
        self.last = self.after.seq

    def feed(self, rows: Iterable[AuditRow]) -> None:
        for row in rows:
            self._check_row(row)

    def _check_row(self, row: AuditRow) -> None:
        self.rows += 1
        if self.head and row.seq == self.head.seq:
            self._head_row = row
        if row.action == CHECKPOINT and row.seq > self.last and self._accept_checkpoint(row):
            return
        if row.seq > self.last + 1:
            self._add("dropped", self.last + 1, row.seq - 1, "rows are missing")
            self._previous_macs = ()
        elif row.seq <= self.last:
            self._add("inserted", row.seq, row.seq, f"the number {row.seq} is repeated or out of order")
        if self._key not in {"", row.key}:
            self._retired_keys.add(self._key)
        self._key = row.key
        secret = self.keys.secrets.get(row.key)
        if secret is None:
            self._add_unknown_key(row)
            macs: tuple[str, ...] = ()
        else:
            macs = self._check_mac(secret, row)
        self.last = max(self.last, row.seq)
        self._previous_macs = tuple(dict.fromkeys((row.mac, *macs)))

    def _accept_checkpoint(self, row: AuditRow) -> bool:
        """Continue from a checkpoint, unless its signature is wrong."""
        secret = self.keys.secrets.get(row.key)
        if secret is None:
            self._add_unknown_key(row)
        elif row != make_checkpoint(secret, self.workspace, row):
            return False
        self.last, self._previous_macs, self._last_valid, self._key = row.seq, (row.mac,), head_of(row), row.key
        return True

    def _check_mac(self, secret: bytes, row: AuditRow) -> tuple[str, ...]:
        """Return the macs that the row could have had if it is not valid; the next row may follow one of them."""
        seq = row.seq - self._shift
        macs = tuple(compute_mac(secret, self.workspace, previous, row, seq) for previous in self._previous_macs)
        if row.mac in macs or not self._previous_macs:  # after missing rows, a row cannot be checked
            self._last_valid = AuditHead(seq, row.id, row.mac, row.key)
            return ()
        if self._is_shifted(secret, row):
            return ()
        self._suspect_count += 1
        if len(self._suspects) < SUSPECTS_MAX:
            self._suspects.append(_SuspectRow(row, seq, self._previous_macs))
        return macs

    def _is_shifted(self, secret: bytes, row: AuditRow) -> bool:
        """Return whether the row is valid except for its number, because rows before it were inserted or deleted."""
        seq = self._last_valid.seq + 1
        if (
            seq != row.seq - self._shift
            and compute_mac(secret, self.workspace, self._last_valid.mac, row, seq) == row.mac
        ):
            self._forget_suspects(seq + self._shift, row.seq)
            self._add("inserted", seq + self._shift, row.seq - 1, "these rows were never part of the chain")
            return self._shifted(row, seq)
        for deleted in range(1, DELETED_MAX):
            seq = row.seq - self._shift + deleted
            if any(
                compute_mac(secret, self.workspace, previous, row, seq) == row.mac for previous in self._previous_macs
            ):
                self._forget_suspects(self._last_valid.seq + self._shift + 1, row.seq)
                self._add(
                    "dropped",
                    row.seq - 1,
                    row.seq - 1,
                    f"{deleted} row(s) were deleted after this one, and the rest renumbered",
                )
                return self._shifted(row, seq)
        return False

    def _shifted(self, row: AuditRow, seq: int) -> bool:
        self._shift = row.seq - seq
        self._last_valid = AuditHead(seq, row.id, row.mac, row.key)
        return True

    def _forget_suspects(self, first: int, end: int) -> None:
        kept = [each for each in self._suspects if not first <= each.row.seq < end]
        self._suspect_count -= len(self._suspects) - len(kept)
        self._suspects = kept

    def _add_unknown_key(self, row: AuditRow) -> None:
        if row.key not in self.keys.lost:
            source = self.keys.source or "the key file"
            self._add("key", row.seq, row.seq, f"signed with the key {row.key[:16]}, which is not in {source}")
        elif self._is_retired_key(row):
            self._add("key", row.seq, row.seq, f"names the lost key {row.key}, which was not in use at this row")
        else:
            self._add("unchecked", row.seq, row.seq, f"cannot be checked: signed with the lost key {row.key}")

    def _is_retired_key(self, row: AuditRow) -> bool:
        """Return whether the lost key of a row was no longer, or not yet, in use when the row was written.

        Without this check, an attacker could name a lost key in any row to prevent its verification.
        """
        expected = key_at(self.key_ranges, row.seq)
        return expected != row.key if expected else row.key in self._retired_keys

    def _add(self, kind: FindingKind, first: int, to: int, message: str) -> None:
        """Add a finding, or extend the last one if it is the same problem in the previous row."""
        last = self._findings[-1] if self._findings else None
        if last and (last.kind, last.message) == (kind, message) and last.to + 1 == first:
            self._findings[-1] = msgspec.structs.replace(last, to=to)
        elif len(self._findings) < FINDINGS_MAX:
            self._findings.append(AuditFinding(kind, first, to, message))

    @property
    def end(self) -> AuditHead:
        """The last row that was fed; pass it as `after` to check the rest."""
        return AuditHead(self.last, "", self._previous_macs[0] if self._previous_macs else "", "")

    def set_head_row(self, row: AuditRow | None) -> None:
        """Set the row with the number of the head, if it is not among the rows that are fed."""
        self._head_row = row

    def findings(self, *, whole: bool = True) -> list[AuditFinding]:
        """Return the findings, ordered by row. With `whole`, the end of the chain is compared with the head."""
        found = [*self._findings, *self._suspect_findings(), *(self._head_findings() if whole else ())]
        return sorted(found, key=lambda each: (each.seq, each.to))[:FINDINGS_MAX]

    def _suspect_findings(self) -> Iterator[AuditFinding]:
        if self._suspect_count and self._suspect_count == self.rows and self.after.seq == 0 and self.rows > 1:
            yield AuditFinding("rewritten", 1, self.last, "no row is signed with the key that it names")
            return
        moved = self._find_moved() if len(self._suspects) <= MOVED_SUSPECTS_MAX else {}
        for suspect in self._suspects:
            seq = suspect.row.seq
            if seq in moved and moved[seq] != seq:
                yield AuditFinding("moved", seq, seq, f"this row was written as row {moved[seq]}")
        altered = [each.row.seq for each in self._suspects if each.row.seq not in moved]
        if all(seq == original for seq, original in moved.items()):
            altered = [each.row.seq for each in self._suspects]
        for first, to in _join_ranges(altered):
            yield AuditFinding("altered", first, to, "the content does not match the signature")

    def _find_moved(self) -> dict[int, int]:
        """Return the original numbers of the suspects that are valid at some suspect's position, by current number."""
        macs = tuple(each.row.mac for each in self._suspects)
        moved: dict[int, int] = {}
        for suspect in self._suspects:
            secret = self.keys.secrets[suspect.row.key]
            for other in self._suspects:
                previous_macs = dict.fromkeys((*other.previous_macs, *macs))
                if any(
                    compute_mac(secret, self.workspace, previous, suspect.row, other.seq) == suspect.row.mac
                    for previous in previous_macs
                ):
                    moved[suspect.row.seq] = other.row.seq
        return moved

    def _head_findings(self) -> Iterator[AuditFinding]:
        if self.head is None:
            if self.last > AHEAD_MAX:
                yield AuditFinding("headless", 1, self.last, "the store has no head for this chain")
            return
        head = self.head
        if head.key and not self.keys.knows(head.key):
            source = self.keys.source or "the key file"
            message = f"the head was signed with the key {head.key[:16]}, which is not in {source}"
            yield AuditFinding("key", head.seq, head.seq, message)
        if head.seq > self.last:
            yield AuditFinding("cut", self.last + 1, head.seq, "these rows were deleted from the end of the chain")
        elif self._head_row and head_of(self._head_row) != head:
            yield AuditFinding("rewritten", head.seq, head.seq, "this row differs from the head in the store")
        if self.last - head.seq > AHEAD_MAX:
            yield AuditFinding(
                "ahead", head.seq + 1, self.last, f"the head in the store is more than {AHEAD_MAX:,} rows behind"
            )


def _join_ranges(numbers: list[int]) -> Iterator[tuple[int, int]]:
    """Yield the first and the last number of each run of consecutive numbers."""
    first = last = 0
    for number in numbers:
        if first and number != last + 1:
            yield first, last
            first = 0
        first = first or number
        last = number
    if first:
        yield first, last
