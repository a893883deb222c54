"""A server as the witness of its own changes.

Before its first change of a workspace on a socket, `check.lua` compares the workspace with what this server has
acknowledged there, and lists it as a writer until it stops. A store keeps a prefix of its writes. So after a restart or
a failover, nothing is lost if each listed writer finds its last position.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any

import structlog

from claudebench.core.background import every
from claudebench.core.store.connection import ChangeObserver
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import ADD
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable, Collection

    from claudebench.core.rollback.witness_file import WitnessFile
    from claudebench.core.store.connection import Connection

log = structlog.get_logger("claudebench")
CHECK = LuaScript(__package__, "check")
SCRIPTS = (CHECK,)
SKIPPED = 100_000
"""More numbers than other servers are expected to have issued in the time that is lost."""
CONFIRM_WITHIN_MS = 10_000
DOUBT_S = 60.0
"""For so long, a new store process may also have lost a whole workspace, or the entry of one of its writers."""
CHECK_EVERY_S = 0.25
CHECKS_AT_ONCE = 200
LEAVE_WITHIN_S = 1.0
_is_position = re.compile(rb"\d{13}-\d{1,16}").fullmatch


class Witness(ChangeObserver):
    """`server` is the name of this server, `servers` returns those of all that run."""

    def __init__(
        self, connection: Connection, file: WitnessFile, server: str, servers: Callable[[], Collection[str]], *,
        is_embedded: bool,
    ) -> None:  # fmt: skip
        self._file = file
        self._servers = servers
        self._connection = connection
        self._server = server
        self._skip = 0 if is_embedded else SKIPPED  # the file has all numbers of an embedded store
        self._wait_ms = 0 if is_embedded else CONFIRM_WITHIN_MS
        self._known = {NO_WORKSPACE, *file.entries}
        self._unsettled: set[str] = set()
        self._doubted_until_s: dict[tuple[str, str], float] = {}  # by run_id and promotion
        self._generation = 0
        self._former_servers: set[str] = set()

    async def start(self) -> None:
        """Check all workspaces, so that a loss is reported before the first request.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        self._known.update(each.decode() for each in await self._connection.run(ADD, NO_WORKSPACE, ""))
        for primary in self._connection.primaries:
            self._doubted_until_s[primary.run_id, primary.promotion] = (
                monotonic() + DOUBT_S * self._file.was_interrupted
            )
            primary.witness = self._connection.witness = self
        skip = self._skip
        self._skip = self._skip if self._file.is_original else SKIPPED
        await self._check_due()
        self._skip = skip

    async def run(self) -> None:
        """Check the workspaces again after a reconnect, a move, or the end of another server, until cancelled."""
        await every(CHECK_EVERY_S, self._check_due, self._connection.idle.sleep)

    async def stop(self) -> None:
        """End the entries of this server as a writer. Where this write survives, all its earlier ones do."""
        with suppress(ClaudeBenchError, TimeoutError):
            async with asyncio.timeout(LEAVE_WITHIN_S):
                for primary in self._connection.primaries:
                    keys = [prefix(name) + KEYS["writers"].tail for name in primary.checked]
                    await asyncio.gather(*(primary.command("HDEL", key, self._file.writer) for key in keys))

    def check(self, primary: Connection, workspace: str) -> asyncio.Future[Any]:
        self._known.add(workspace)
        entry = self._file.entries.get(workspace)
        run = primary.run_id
        servers = self._servers()
        position, number = (entry.position, entry.number) if entry else (b"", 0)
        doubt_s = DOUBT_S if len(servers) > 1 or primary.promotion else 0
        is_doubted = self._doubted_until_s.setdefault((run, primary.promotion), monotonic() + doubt_s) > monotonic()
        runs = " ".join(each.run_id for each in (primary, *self._connection.primaries))
        arguments = (self._file.writer, self._server, run, runs, " ".join(servers), position, number)
        reply = primary.command(
            *("EVAL", CHECK.text, 1, prefix(workspace), *Origin(workspace).script_arguments),  # never NOSCRIPT
            *(*arguments, self._skip, self._wait_ms, int(is_doubted), primary.promotion),
        )
        reply.add_done_callback(partial(self._on_checked, primary, workspace, position))
        return reply

    def check_again(self) -> None:
        self._unsettled.update(self._known)

    def observe(self, changes: deque[tuple[str, asyncio.Future[Any]]]) -> None:
        changed = {}
        while changes and changes[0][1].done():
            workspace, reply = changes.popleft()
            result = None if reply.cancelled() or reply.exception() else reply.result()
            position = result[0] if type(result) is list and result else result
            if type(position) is bytes and _is_position(position):
                entry = changed[workspace] = self._file.entry(workspace)
                if position[:13] >= entry.position[:13]:  # a repeated call returns the position of the first one
                    entry.position = position
        for entry in changed.values():
            self._file.save(entry)

    async def reserve(self, workspace: str, number: int = 0) -> None:
        if not number:
            with suppress(ClaudeBenchError):  # the change has taken effect
                key = prefix(workspace) + KEYS["meta"].tail
                number = int(await self._connection.at(workspace).command("HGET", key, "seq") or 0)
        await self._file.reserve(workspace, number)

    async def testify(self, workspace: str, position: str, number: int) -> None:
        entry = self._file.entry(workspace)
        primary = self._connection.at(workspace)
        await self.check(primary, workspace)  # the own position, which is replaced next
        entry.position, entry.number = position.encode(), max(entry.number, number)
        await self.check(primary, workspace)

    def _on_checked(self, primary: Connection, workspace: str, position: bytes, reply: asyncio.Future[Any]) -> None:
        if reply.cancelled() or reply.exception():
            return
        primary.checked.add(workspace)
        report, number, is_unsettled = reply.result()
        (self._unsettled.add if is_unsettled else self._unsettled.discard)(workspace)
        if report or number:
            entry = self._file.entry(workspace)
            entry.number = max(entry.number, number)  # the skipped numbers can be lost, too
            entry.position = report if report and entry.position == position else entry.position
            self._file.save(entry)
        if report:
            log.error("the store has lost changes, or may have; run: claudebench data loss", workspace=workspace)
            self._connection.on_change(workspace)
            with suppress(ClaudeBenchError):  # the list of workspaces may have lost this one
                self._connection.run(ADD, NO_WORKSPACE, workspace).add_done_callback(asyncio.Future.exception)

    async def _check_due(self) -> None:
        generation = self._connection.generation
        servers = set(self._servers())
        if generation != self._generation or self._former_servers - servers:
            self.check_again()
        self._generation = generation
        self._former_servers = servers
        names = [name for name in self._unsettled if self._connection.at(name).is_up]
        for start in range(0, len(names), CHECKS_AT_ONCE):
            await asyncio.wait([self.check(self._connection.at(each), each) for each in names[start:][:CHECKS_AT_ONCE]])
        if self._unsettled:
            self._connection.idle.wake()
