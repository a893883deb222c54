"""Detects manipulated rows in an audit chain, from the rows, the keys and the head in the store.

The rows are fed in the order of `seq`, in any number of batches. A row is valid if its mac matches the mac of the
previous row. Otherwise it is a suspect until all rows are known: it was altered, it was moved from another position, or
only the previous row is wrong. Consecutive rows with the same problem are one finding.

A row's `mac` is its signature, which also covers the previous mac. The *head* is the store's copy of the newest row's
number and mac. A *checkpoint* is a signed row that replaces the expired rows. It keeps the number and the mac of the
last of them, so the chain can be verified from there.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

import msgspec

from claudebench.core.domains.audit.hash_chain import (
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

    from claudebench.core.domains.audit.keys import AuditKeys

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
    """A row whose mac is wrong. `seq` is its number before any renumbering; it may follow any of `previous_macs`."""

    row: AuditRow
    seq: int
    previous_macs: tuple[str, ...]


@dataclass(slots=True)
class AuditChainVerifier:
    """Verifies the rows of an audit chain that follow the row `after`. `head` and `key_ranges` come from the store.

    If rows were inserted or deleted and the rest renumbered, `_shift` is the difference between the number of a row and
    the number that was signed.
    """

    keys: AuditKeys
    workspace: str
    after: AuditHead = EMPTY_HEAD
    head: AuditHead | None = None
    key_ranges: Sequence[AuditKeyRange] = ()
    row_count: int = 0  # how many rows were checked
    last_seq: int = 0  # the highest row number so far
    _previous_macs: tuple[str, ...] = ()  # the macs that the next row may follow; none after a gap
    _shift: int = 0
    _last_valid: AuditHead = EMPTY_HEAD  # the last row with a valid mac, under the number that was signed
    _findings: list[AuditFinding] = field(default_factory=list)
    _suspects: list[_SuspectRow] = field(default_factory=list)
    _suspect_count: int = 0  # includes the suspects beyond SUSPECTS_MAX, which are not kept
    _head_row: AuditRow | None = None  # the row that has the head's number
    _previous_key: str = ""
    _retired_keys: set[str] = field(default_factory=set)  # keys that another key has since replaced

    def __post_init__(self) -> None:
        self._previous_macs = (self.after.mac,)
        self._last_valid = self.after
        self.last_seq = self.after.seq

    def feed(self, rows: Iterable[AuditRow]) -> None:
        for row in rows:
            self._check_row(row)

    def _check_row(self, row: AuditRow) -> None:
        """Check the next row's number, key and mac, and record any problem."""
        self.row_count += 1
        if self.head and row.seq == self.head.seq:
            self._head_row = row
        if row.action == CHECKPOINT and row.seq > self.last_seq and self._accept_checkpoint(row):
            return
        if row.seq > self.last_seq + 1:
            self._add_finding("dropped", self.last_seq + 1, row.seq - 1, "rows are missing")
            self._previous_macs = ()
        elif row.seq <= self.last_seq:
            self._add_finding("inserted", row.seq, row.seq, f"the number {row.seq} is repeated or out of order")
        # A change of the signing key means that the previous key was rotated out.
        if self._previous_key not in {"", row.key}:
            self._retired_keys.add(self._previous_key)
        self._previous_key = row.key
        secret = self.keys.secrets.get(row.key)
        if secret is None:
            self._add_unknown_key(row)
            macs: tuple[str, ...] = ()
        else:
            macs = self._check_mac(secret, row)
        self.last_seq = max(self.last_seq, row.seq)
        # The next row may be chained to this row's stored mac or, if that was altered, to an expected one.
        self._previous_macs = tuple(dict.fromkeys((row.mac, *macs)))

    def _accept_checkpoint(self, row: AuditRow) -> bool:
        """Continue the chain from a checkpoint, so that the expired rows before it are not reported as missing.

        Return False if its signature is wrong; the caller then checks it as an ordinary row. If its key is unavailable,
        the signature cannot be checked. That is recorded as a finding, and the chain still continues from it (True).
        """
        secret = self.keys.secrets.get(row.key)
        if secret is None:
            self._add_unknown_key(row)
        elif row != make_checkpoint(secret, self.workspace, row):
            return False
        self.last_seq = row.seq
        self._previous_macs = (row.mac,)
        self._last_valid = head_of(row)
        self._previous_key = row.key
        return True

    def _check_mac(self, secret: bytes, row: AuditRow) -> tuple[str, ...]:
        """Check a row's mac. If it is wrong, record a suspect and return the expected macs; otherwise return ().

        The next row may follow an expected mac, which means that only this row's mac was altered.
        """
        seq = row.seq - self._shift
        macs = tuple(compute_mac(secret, self.workspace, previous, row, seq) for previous in self._previous_macs)
        if row.mac in macs or not self._previous_macs:  # after missing rows, a row cannot be checked
            self._last_valid = AuditHead(seq, row.id, row.mac, row.key)
            return ()
        if self._detect_renumbering(secret, row):
            return ()
        self._suspect_count += 1
        if len(self._suspects) < SUSPECTS_MAX:
            self._suspects.append(_SuspectRow(row, seq, self._previous_macs))
        return macs

    def _detect_renumbering(self, secret: bytes, row: AuditRow) -> bool:
        """Return whether a row is valid under another number. If so, report the rows inserted or deleted before it."""
        expected_seq = row.seq - self._shift

        # After an insertion, the row is valid as the direct successor of the last valid row.
        signed_seq = self._last_valid.seq + 1
        first_invalid = signed_seq + self._shift
        if signed_seq != expected_seq and self._is_valid_at(secret, row, signed_seq, [self._last_valid.mac]):
            self._forget_suspects(first_invalid, row.seq)
            self._add_finding("inserted", first_invalid, row.seq - 1, "these rows were never part of the chain")
            self._accept_renumbered(row, signed_seq)
            return True

        # After a deletion, the row is valid with a higher number.
        for deleted in range(1, DELETED_MAX):
            signed_seq = expected_seq + deleted
            if self._is_valid_at(secret, row, signed_seq, self._previous_macs):
                self._forget_suspects(first_invalid, row.seq)
                message = f"{deleted} row(s) were deleted after this one, and the rest renumbered"
                self._add_finding("dropped", row.seq - 1, row.seq - 1, message)
                self._accept_renumbered(row, signed_seq)
                return True
        return False

    def _is_valid_at(self, secret: bytes, row: AuditRow, seq: int, previous_macs: Iterable[str]) -> bool:
        """Return whether a row was signed with the number `seq`, after one of `previous_macs`."""
        return any(compute_mac(secret, self.workspace, previous, row, seq) == row.mac for previous in previous_macs)

    def _accept_renumbered(self, row: AuditRow, signed_seq: int) -> None:
        """Treat a row as valid, and expect the following rows to be renumbered by the same amount."""
        self._shift = row.seq - signed_seq
        self._last_valid = AuditHead(signed_seq, row.id, row.mac, row.key)

    def _forget_suspects(self, first: int, end: int) -> None:
        """Remove the suspects from row `first` up to, but excluding, row `end`."""
        remaining = [suspect for suspect in self._suspects if not first <= suspect.row.seq < end]
        self._suspect_count -= len(self._suspects) - len(remaining)
        self._suspects = remaining

    def _add_unknown_key(self, row: AuditRow) -> None:
        """Report a row whose key is unavailable: as `unchecked` if the key was in use then and is declared lost."""
        if row.key not in self.keys.lost:
            source = self.keys.source or "the key file"
            self._add_finding("key", row.seq, row.seq, f"signed with the key {row.key[:16]}, which is not in {source}")
        elif self._is_retired_key(row):
            self._add_finding(
                "key", row.seq, row.seq, f"names the lost key {row.key}, which was not in use at this row"
            )
        else:
            self._add_finding("unchecked", row.seq, row.seq, f"cannot be checked: signed with the lost key {row.key}")

    def _is_retired_key(self, row: AuditRow) -> bool:
        """Return whether the lost key of a row was no longer, or not yet, in use when the row was written.

        Without this check, an attacker could name a lost key in any row to prevent its verification.
        """
        expected = key_at(self.key_ranges, row.seq)
        return expected != row.key if expected else row.key in self._retired_keys

    def _add_finding(self, kind: FindingKind, first: int, to: int, message: str) -> None:
        """Add a finding, or extend the last one if it is the same problem in the previous row."""
        last = self._findings[-1] if self._findings else None
        if last and (last.kind, last.message) == (kind, message) and last.to + 1 == first:
            self._findings[-1] = msgspec.structs.replace(last, to=to)
        elif len(self._findings) < FINDINGS_MAX:
            self._findings.append(AuditFinding(kind, first, to, message))

    @property
    def end(self) -> AuditHead:
        """The last row that was fed; pass it as `after` to check the rest."""
        return AuditHead(self.last_seq, id="", mac=self._previous_macs[0] if self._previous_macs else "", key="")

    def set_head_row(self, row: AuditRow | None) -> None:
        """Set the row with the number of the head, if it is not among the rows that are fed."""
        self._head_row = row

    def findings(self, *, whole: bool = True) -> list[AuditFinding]:
        """Return the findings, ordered by row. With `whole`, the end of the chain is compared with the head."""
        findings = [*self._findings, *self._suspect_findings()]
        if whole:
            findings.extend(self._head_findings())
        return sorted(findings, key=lambda finding: (finding.seq, finding.to))[:FINDINGS_MAX]

    def _suspect_findings(self) -> Iterator[AuditFinding]:
        """Classify the rows with a wrong mac as moved or altered, or report that the whole chain was rewritten."""
        are_all_suspect = self.row_count > 1 and self._suspect_count == self.row_count
        if are_all_suspect and self.after.seq == 0:
            yield AuditFinding(
                "rewritten", seq=1, to=self.last_seq, message="no row is signed with the key that it names"
            )
            return
        moved = self._find_moved() if len(self._suspects) <= MOVED_SUSPECTS_MAX else {}
        for suspect in self._suspects:
            seq = suspect.row.seq
            if seq in moved and moved[seq] != seq:
                yield AuditFinding("moved", seq, seq, f"this row was written as row {moved[seq]}")
        altered = [suspect.row.seq for suspect in self._suspects]
        if any(seq != original for seq, original in moved.items()):
            # A move also explains the suspects that stayed in place but got another predecessor.
            altered = [seq for seq in altered if seq not in moved]
        for first, to in _join_ranges(altered):
            yield AuditFinding("altered", first, to, "the content does not match the signature")

    def _find_moved(self) -> dict[int, int]:
        """Try each suspect at every suspect's position. Map its current row number to the one where it is valid."""
        macs = tuple(suspect.row.mac for suspect in self._suspects)
        moved: dict[int, int] = {}
        for suspect in self._suspects:
            secret = self.keys.secrets[suspect.row.key]
            for other in self._suspects:
                previous_macs = dict.fromkeys((*other.previous_macs, *macs))
                if self._is_valid_at(secret, suspect.row, other.seq, previous_macs):
                    moved[suspect.row.seq] = other.row.seq
        return moved

    def _head_findings(self) -> Iterator[AuditFinding]:
        """Compare the end of the chain with the head in the store, and yield the differences."""
        # The head is the store's note of the newest row. It may lag behind the chain by up to AHEAD_MAX rows.
        if self.head is None:
            if self.last_seq > AHEAD_MAX:
                yield AuditFinding("headless", seq=1, to=self.last_seq, message="the store has no head for this chain")
            return
        head = self.head
        if head.key and not self.keys.knows(head.key):
            source = self.keys.source or "the key file"
            message = f"the head was signed with the key {head.key[:16]}, which is not in {source}"
            yield AuditFinding("key", head.seq, head.seq, message)
        if head.seq > self.last_seq:
            yield AuditFinding("cut", self.last_seq + 1, head.seq, "these rows were deleted from the end of the chain")
        elif self._head_row and head_of(self._head_row) != head:
            yield AuditFinding("rewritten", head.seq, head.seq, "this row differs from the head in the store")
        if self.last_seq - head.seq > AHEAD_MAX:
            yield AuditFinding(
                "ahead", head.seq + 1, self.last_seq, f"the head in the store is more than {AHEAD_MAX:,} rows behind"
            )


def _join_ranges(numbers: list[int]) -> Iterator[tuple[int, int]]:
    """Yield the first and the last number of each run of consecutive numbers."""
    first = 0  # 0 while no run is open; row numbers start at 1
    last = 0
    for number in numbers:
        if first and number != last + 1:
            yield first, last
            first = 0
        first = first or number
        last = number
    if first:
        yield first, last
