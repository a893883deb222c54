"""Writes the audit rows in the transaction of the recorded events, then saves the head in the store.

The head moves only from its expected value, and only past rows that this server has written or verified. If the table
was manipulated, the head therefore stays at the last intact row. An alarm is raised, and `verify` reports the problem,
until the operator accepts the chain.

Each workspace's rows form a hash chain in SQL. Its head is a copy of the newest row's number (`seq`) and signature
(`mac`), which the store (Redis) keeps as independent evidence.

A *checkpoint* is a signed row that replaces the expired rows. It keeps the number and the mac of the last of them, so
the chain can be verified from there.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from operator import attrgetter
from time import monotonic
from typing import TYPE_CHECKING

import msgspec
import structlog
from sqlalchemy import delete, func, select, update

from claudebench.core.domains.audit.hash_chain import (
    AHEAD_MAX,
    EMPTY_CHAIN,
    EMPTY_HEAD,
    AuditChainState,
    AuditHead,
    AuditKeyRange,
    AuditRow,
    build_rows,
    compute_mac,
    head_of,
    key_at,
    make_checkpoint,
)
from claudebench.core.domains.audit.tamper_check import AuditChainVerifier, AuditFinding
from claudebench.core.log.position import parse_position
from claudebench.core.record.bulk_insert import BulkStatement
from claudebench.core.record.driver import execute
from claudebench.core.record.tables import AUDIT
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection as Sql

    from claudebench.core.domains.audit.keys import AuditKeys
    from claudebench.core.log.position import StreamId
    from claudebench.core.record.database import Database
    from claudebench.core.record.rows import LogEntry
    from claudebench.core.store.connection import Connection

HEAD = LuaScript(__package__, "head")
REGISTER_KEY = LuaScript(__package__, "register_key")
SCRIPTS = (HEAD, REGISTER_KEY)
ROWS_PER_READ = 500
HEAD_CHECK_ROWS_MAX = 100_000
LAG_POLL_S = 0.05
log = structlog.get_logger("claudebench")
_INSERT = BulkStatement("INSERT INTO audit ({columns}) {values}", AUDIT.columns)
_SELECT_NEWEST = "SELECT seq, id, mac, key FROM audit WHERE workspace = $1 ORDER BY seq DESC LIMIT 1"
_ROW_COLUMNS = tuple(AUDIT.c[name] for name in AuditRow.__struct_fields__)


@dataclass(frozen=True, slots=True)
class AuditCheckResult:
    """The result of verifying a part of a chain.

    `rows` counts the checked rows, and `last` is the number of the newest row. `next` is where to continue, or None at
    the end of the chain.
    """

    rows: int
    findings: list[AuditFinding]
    last: int
    head: AuditHead | None
    next: AuditHead | None


def read_newest(sql: Sql, workspace: str) -> AuditHead:
    """Return the newest row of a chain, or `EMPTY_HEAD`."""
    rows = execute(sql, _SELECT_NEWEST, (workspace,)).rows
    return AuditHead(*rows[0]) if rows else EMPTY_HEAD


def read_rows(sql: Sql, workspace: str, after: int, limit: int, upto: int | None = None) -> list[AuditRow]:
    """Return the rows after the number `after`, up to and including `upto`."""
    query = select(*_ROW_COLUMNS).where(AUDIT.c.workspace == workspace, AUDIT.c.seq > after)
    if upto is not None:
        query = query.where(AUDIT.c.seq <= upto)
    return [AuditRow(*row) for row in sql.execute(query.order_by(AUDIT.c.seq).limit(limit))]


def append_rows(
    sql: Sql, keys: AuditKeys, workspace: str, events: Sequence[LogEntry], chain: AuditChainState
) -> tuple[AuditHead, AuditHead]:
    """Append a row for each event that has none. Return the newest row before and after."""
    newest = read_newest(sql, workspace)
    first_new = bisect_right(events, parse_position(newest.id), key=attrgetter("position"))
    rows = list(build_rows(keys, workspace, newest, events[first_new:], chain))
    _INSERT.run(sql, [(workspace, *msgspec.structs.astuple(row)) for row in rows])
    new_head = head_of(rows[-1]) if rows else newest
    return newest, new_head


@dataclass(slots=True)
class AuditWriter:
    """Writes and verifies the audit of every workspace. `alarms` holds the first finding of each broken chain."""

    database: Database
    store: Connection
    keys: AuditKeys
    alarms: dict[str, str] = field(default_factory=dict)
    # By workspace: the newest row before and after the rows that this server has written since it saved the head.
    _written_ranges: dict[str, tuple[AuditHead, AuditHead]] = field(default_factory=dict)
    _chain_states: dict[str, AuditChainState] = field(default_factory=dict)

    def is_intact(self) -> bool:
        return not self.alarms

    async def check_keys(self) -> None:
        """Check that the key file has every key that has signed rows of this store, and register the current key.

        Raises:
            SettingsError: a key is missing.
        """
        current, _ = self.keys.current
        unknown = await self.store.run(REGISTER_KEY, NO_WORKSPACE, current, *self.keys.secrets, *self.keys.lost)
        if unknown:
            key = unknown[0].decode()
            source = self.keys.source
            raise SettingsError(
                f"audits of this store were signed with the key {key}, which is not in {source}. Servers of one store "
                "share that file: copy it from another server or a backup, or set its path with "
                f"CLAUDEBENCH_AUDIT_KEY_FILE. If the key is lost for good, add the line `{key} lost` to {source}"
            )

    def apply(self, connection: Sql, workspace: str, events: Sequence[LogEntry]) -> None:
        """Append a row for each event, in the transaction of `connection`. Events that have a row are skipped."""
        before, after = append_rows(connection, self.keys, workspace, events, self.known_chain(workspace))
        self.add_written(workspace, before, after)

    def known_chain(self, workspace: str) -> AuditChainState:
        """Return the state of a chain as the store last returned it."""
        return self._chain_states.get(workspace, EMPTY_CHAIN)

    def add_written(self, workspace: str, before: AuditHead, after: AuditHead) -> None:
        """Remember the result of `append_rows`, so that `save_head` need not verify these rows."""
        if after != before:
            first, last = self._written_ranges.get(workspace, (before, before))
            if last != before:  # the new rows do not continue the remembered range
                first = before
            self._written_ranges[workspace] = (first, after)

    async def save_head(self, workspace: str) -> None:
        """Move the head to the newest committed row, after verifying rows that another process wrote.

        Moving the head clears the workspace's alarm. Invalid rows raise it.

        Raises:
            Unavailable: the store or the database does not answer; the next call moves the head.
        """
        before, after = self._written_ranges.pop(workspace, (EMPTY_HEAD, EMPTY_HEAD))
        if after.seq and await self._advance_head(workspace, before, after) == after:
            self.alarms.pop(workspace, None)
            return
        await self._catch_up(workspace)

    async def _catch_up(self, workspace: str) -> None:
        """Verify the rows after the head. Move the head and clear the alarm if they are valid, or else raise it."""
        head = await self.head(workspace) or EMPTY_HEAD
        findings, end = await self._check_tail(workspace, head)
        if end.seq < head.seq and parse_position(end.id) <= parse_position(head.id):
            return  # a restored database: the projector adds the missing rows again
        if end.seq < head.seq:
            message = "these rows were deleted, and new ones were added after them"
            self._raise_alarm(workspace, AuditFinding("cut", end.seq + 1, head.seq, message))
        elif findings:
            self._raise_alarm(workspace, findings[0])
        elif end != head:
            await self._advance_head(workspace, head, end)
            self.alarms.pop(workspace, None)

    async def _check_tail(self, workspace: str, head: AuditHead) -> tuple[list[AuditFinding], AuditHead]:
        """Verify the head's row and all later rows. Return the findings and the newest row."""
        end = await self.database.read(partial(read_newest, workspace=workspace))
        at_head = await self._read_row(workspace, head.seq) if head.seq else None
        is_head_in_table = 0 < head.seq <= end.seq
        if is_head_in_table and (at_head is None or head_of(at_head) != head):
            return [AuditFinding("rewritten", head.seq, head.seq, "this row differs from the head in the store")], end
        chain = self.known_chain(workspace)
        verifier = AuditChainVerifier(self.keys, workspace, after=head, key_ranges=chain.key_ranges)
        await self._feed(verifier, workspace, head.seq, end.seq)
        return verifier.findings(whole=False), end

    def _raise_alarm(self, workspace: str, finding: AuditFinding) -> None:
        """Mark a workspace's chain as broken, and log the finding unless it is the same as last time."""
        alarm = f"row {finding.seq}: {finding.kind}: {finding.message}"
        if self.alarms.get(workspace) != alarm:
            log.critical(
                "the audit was manipulated; run: claudebench data audit verify", workspace=workspace, finding=alarm
            )
        self.alarms[workspace] = alarm

    async def head(self, workspace: str) -> AuditHead | None:
        return (await self.chain_state(workspace)).head

    async def chain_state(self, workspace: str) -> AuditChainState:
        """Read a chain's head and key ranges from the store, and cache them for `known_chain`."""
        return await self._update_head(workspace, "read", EMPTY_HEAD, EMPTY_HEAD, key_since=0)

    async def check_head(self, workspace: str) -> list[AuditFinding]:
        """Compare the head with its row, verify the later rows, and return the problems found.

        Call it before `accept`, which replaces the head and so can make these problems undetectable.
        """
        head = await self.head(workspace) or EMPTY_HEAD
        end = await self.database.read(partial(read_newest, workspace=workspace))
        # Start at the head. If rows were deleted from the end, the table stops before the head: start at its newest
        # row instead, so that `verify` reports the missing ones.
        seq = min(head.seq, end.seq)
        row = await self._read_row(workspace, seq) if seq else None
        # A starting point needs only the number and the mac that the next row follows.
        after = AuditHead(seq, id="", mac=row.mac if row else head.mac, key="")
        return (await self.verify(workspace, after, HEAD_CHECK_ROWS_MAX, timeout_ms=0)).findings

    async def accept(self, workspace: str) -> AuditHead:
        """Make the newest row the head despite any findings, clear the alarm, and return the new head."""
        end = await self.database.read(partial(read_newest, workspace=workspace))
        key_ranges = (await self.chain_state(workspace)).key_ranges
        # If the newest row has another key than the store expects, a new key range begins there.
        key_since = end.seq if key_at(key_ranges, end.seq) != end.key else 0
        await self._update_head(workspace, "accept", EMPTY_HEAD, end, key_since)
        self.alarms.pop(workspace, None)
        return end

    async def _advance_head(self, workspace: str, before: AuditHead, after: AuditHead) -> AuditHead | None:
        """Move the head to `after`, unless the store has a head other than `before`. Return the resulting head."""
        key_since = await self._first_row_signed_with(workspace, before, after.key) if before.key != after.key else 0
        return (await self._update_head(workspace, "advance", before, after, key_since)).head

    async def _first_row_signed_with(self, workspace: str, before: AuditHead, key: str) -> int:
        """Return the number of the first row after `before` that was signed with `key`, or 0."""
        conditions = AUDIT.c.workspace == workspace, AUDIT.c.seq > before.seq, AUDIT.c.key == key
        query = select(func.min(AUDIT.c.seq)).where(*conditions)
        return await self.database.read(lambda sql: sql.scalar(query) or 0)

    async def _update_head(
        self, workspace: str, mode: str, before: AuditHead, after: AuditHead, key_since: int
    ) -> AuditChainState:
        """Run `head.lua` in the mode `read`, `advance` or `accept`, and cache the chain state that it returns.

        `advance` moves the head to `after` only from `before`, and `accept` from any value. `key_since` is the first
        row signed with `after.key` if the key has changed, or else 0.
        """
        arguments = (mode, str(before.seq), before.mac, after.seq, after.id, after.mac, after.key, str(key_since))
        chain = _parse_chain_state(await self.store.run(HEAD, workspace, *arguments))
        self._chain_states[workspace] = chain
        return chain

    async def expire(self, workspace: str, upto: StreamId) -> None:
        """Replace the rows up to a position by a checkpoint. The head stays, and so do all rows during an alarm."""
        head = await self.head(workspace)
        after = 0
        while head and workspace not in self.alarms:
            step = partial(self._expire_rows, workspace=workspace, after=after, last=head.seq - 1, upto=upto)
            after = await self.database.write(step)
            if not after:
                return

    def _expire_rows(self, sql: Sql, workspace: str, after: int, last: int, upto: StreamId) -> int:
        """Turn a batch's newest valid, expired row into a checkpoint, and delete the rows before it.

        Return the row number after which the next batch starts, or 0 at the end.
        """
        rows = read_rows(sql, workspace, after, ROWS_PER_READ, last)
        # A row proves its age only by its signature. Otherwise an attacker could have new rows deleted as old ones.
        for previous, row in reversed(list(pairwise(rows))):
            secret = self.keys.secrets.get(row.key)
            if _is_upto(row, upto) and secret and row.mac == compute_mac(secret, workspace, previous.mac, row):
                in_workspace = AUDIT.c.workspace == workspace
                checkpoint = msgspec.structs.asdict(make_checkpoint(secret, workspace, row))
                sql.execute(update(AUDIT).where(in_workspace, AUDIT.c.seq == row.seq).values(checkpoint))
                sql.execute(delete(AUDIT).where(in_workspace, AUDIT.c.seq < row.seq))
                break
        if len(rows) == ROWS_PER_READ and _is_upto(rows[-1], upto):
            return rows[-1].seq - 1  # batches overlap by one row, because checking a row needs the previous mac
        return 0

    async def rows(self, workspace: str, after: int | None, limit: int) -> list[AuditRow]:
        """Return the rows after a number, or the newest rows if it is None."""
        if after is None:
            newest = await self.database.read(partial(read_newest, workspace=workspace))
            after = max(0, newest.seq - limit)
        return await self.database.read(partial(read_rows, workspace=workspace, after=after, limit=limit))

    async def verify(self, workspace: str, after: AuditHead, limit: int, timeout_ms: int) -> AuditCheckResult:
        """Verify up to `limit` rows after `after`. At the end of the chain, compare it with the head.

        After a crash or a restore of the database, rows can be missing until the projector has added them again. Wait
        for them for up to `timeout_ms`.
        """
        chain, end = await self._read_ends(workspace, timeout_ms)
        head = chain.head
        latest_head = await self.head(workspace)  # it may have moved since the end of the chain was read
        following = await self.rows(workspace, after.seq, limit=1)  # those before it may have expired
        upto = min(end.seq, following[0].seq - 1 + limit) if following else end.seq
        verifier = AuditChainVerifier(self.keys, workspace, after=after, head=head, key_ranges=chain.key_ranges)
        await self._feed(verifier, workspace, after.seq, upto)
        whole = upto == end.seq
        if whole and head and head.seq <= after.seq:
            verifier.set_head_row(await self._read_row(workspace, head.seq))
        findings = verifier.findings(whole=whole)
        rows_after_head = end.seq - (latest_head.seq if latest_head else 0)
        if rows_after_head <= AHEAD_MAX:  # the verifier compared with an older head
            findings = [finding for finding in findings if finding.kind != "ahead"]
        return AuditCheckResult(verifier.row_count, findings, end.seq, head, None if whole else verifier.end)

    async def _read_ends(self, workspace: str, timeout_ms: int) -> tuple[AuditChainState, AuditHead]:
        """Return the store's chain state and the table's newest row, after waiting for the table to reach the head."""
        deadline = monotonic() + timeout_ms / 1000
        while True:
            chain = await self.chain_state(workspace)
            end = await self.database.read(partial(read_newest, workspace=workspace))
            if chain.head is None or end.seq >= chain.head.seq or monotonic() > deadline:
                return chain, end
            await asyncio.sleep(LAG_POLL_S)

    async def _read_row(self, workspace: str, seq: int) -> AuditRow | None:
        rows = await self.database.read(partial(read_rows, workspace=workspace, after=seq - 1, limit=1, upto=seq))
        return rows[0] if rows else None

    async def _feed(self, verifier: AuditChainVerifier, workspace: str, after: int, upto: int) -> None:
        """Pass the rows after the number `after`, up to and including `upto`, to the verifier in batches."""

        def feed(sql: Sql) -> int:  # runs in the thread of the database, because computing the macs takes time
            rows = read_rows(sql, workspace, after, ROWS_PER_READ, upto)
            verifier.feed(rows)
            return rows[-1].seq if rows else upto

        while after < upto:
            after = await self.database.read(feed)


def _is_upto(row: AuditRow, upto: StreamId) -> bool:
    """Return whether a row's event is at or before a log position."""
    try:
        return parse_position(row.id) <= upto
    except ValueError:  # the row was altered
        return True


def _parse_chain_state(reply: list[bytes]) -> AuditChainState:
    """Parse the hash that `head.lua` returns. A field `from:N` names the key that signed the rows from N on."""
    texts = [text.decode() for text in reply]
    fields = dict(zip(texts[::2], texts[1::2], strict=True))
    if "seq" not in fields:
        return EMPTY_CHAIN
    head = AuditHead(int(fields["seq"]), fields["id"], fields["mac"], fields["key"])
    key_ranges = [
        AuditKeyRange(int(name.removeprefix("from:")), key) for name, key in fields.items() if name.startswith("from:")
    ]
    return AuditChainState(head, tuple(sorted(key_ranges, key=lambda key_range: key_range.seq)))
