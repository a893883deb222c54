"""Detects lost changes by comparing the store with what this server has acknowledged.

Before this server's first change of a workspace on a socket, `check.lua` compares the workspace with what this server
has acknowledged there, and lists the server as a writer until the server stops. A store can lose only its newest
writes, never one in the middle. So after a restart or a failover, nothing is lost if each listed writer finds its last
position.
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
"""How far counters jump after a loss: more than other servers are expected to have issued in the lost period."""
CONFIRM_WITHIN_MS = 10_000
DOUBT_S = 60.0
"""For this long after a new store process appears, checks assume that it may have lost a workspace or a writer."""
CHECK_EVERY_S = 0.25
CHECKS_AT_ONCE = 200
LEAVE_WITHIN_S = 1.0
_is_position = re.compile(rb"\d{13}-\d{1,16}").fullmatch


class Witness(ChangeObserver):
    """The observer that records this server's acknowledged changes and checks that the store still has them.

    `server` is this server's name. `servers` returns the names of all running servers.
    """

    def __init__(
        self, connection: Connection, file: WitnessFile, server: str, servers: Callable[[], Collection[str]], *,
        is_embedded: bool,
    ) -> None:  # fmt: skip
        self._file = file
        self._servers = servers
        self._connection = connection
        self._server = server
        self._numbers_to_skip = 0 if is_embedded else SKIPPED  # the file has all numbers of an embedded store
        self._wait_ms = 0 if is_embedded else CONFIRM_WITHIN_MS
        self._known = {NO_WORKSPACE, *file.entries}
        self._unsettled: set[str] = set()  # the workspaces that must be checked again
        self._doubted_until_s: dict[tuple[str, str], float] = {}  # by run_id and promotion
        self._generation = 0  # the last seen `connection.generation`, which a reconnect changes
        self._former_servers: set[str] = set()  # the servers last seen running, to notice when one ends

    async def start(self) -> None:
        """Check all workspaces, so that a loss is reported before the first request.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        # Without a name, the script only lists the workspaces.
        stored_workspaces = await self._connection.run(ADD, NO_WORKSPACE, "")
        self._known.update(name.decode() for name in stored_workspaces)
        doubt_s = DOUBT_S if self._file.was_interrupted else 0.0
        for primary in self._connection.primaries:
            self._doubted_until_s[primary.run_id, primary.promotion] = monotonic() + doubt_s
            primary.witness = self
            self._connection.witness = self
        usual_skip = self._numbers_to_skip
        if not self._file.is_original:  # a new or copied file may lack numbers that were issued
            self._numbers_to_skip = SKIPPED
        await self._check_due()
        self._numbers_to_skip = usual_skip

    async def run(self) -> None:
        """Check the workspaces again after a reconnect, a move, or the end of another server, until cancelled."""
        await every(CHECK_EVERY_S, self._check_due, self._connection.idle.sleep)

    async def stop(self) -> None:
        """Remove this server from each workspace's writers. If this write survives a crash, all earlier ones do."""
        with suppress(ClaudeBenchError, TimeoutError):
            async with asyncio.timeout(LEAVE_WITHIN_S):
                for primary in self._connection.primaries:
                    keys = [prefix(name) + KEYS["writers"].tail for name in primary.checked]
                    await asyncio.gather(*(primary.command("HDEL", key, self._file.writer) for key in keys))

    def check(self, primary: Connection, workspace: str) -> asyncio.Future[Any]:
        """Send `check.lua`, which compares a workspace with the last position and number in the witness file."""
        self._known.add(workspace)
        entry = self._file.entries.get(workspace)
        run = primary.run_id
        servers = self._servers()
        position = entry.position if entry else b""
        number = entry.number if entry else 0
        # A new store process may have lost writes that this server cannot know of, if other servers write too or the
        # process was a replica. For `DOUBT_S` after it is first seen, the script then skips numbers as a precaution.
        doubt_s = DOUBT_S if len(servers) > 1 or primary.promotion else 0
        doubted_until_s = self._doubted_until_s.setdefault((run, primary.promotion), monotonic() + doubt_s)
        is_doubted = doubted_until_s > monotonic()
        runs = " ".join(node.run_id for node in (primary, *self._connection.primaries))
        arguments = (self._file.writer, self._server, run, runs, " ".join(servers), position, number)
        reply = primary.command(
            *("EVAL", CHECK.text, 1, prefix(workspace), *Origin(workspace).script_arguments),  # never NOSCRIPT
            *(*arguments, self._numbers_to_skip, self._wait_ms, int(is_doubted), primary.promotion),
        )
        reply.add_done_callback(partial(self._on_checked, primary, workspace, position))
        return reply

    def check_again(self) -> None:
        """Make the next round of `run` check every known workspace."""
        self._unsettled.update(self._known)

    def observe(self, changes: deque[tuple[str, asyncio.Future[Any]]]) -> None:
        """Pop the changes whose reply has arrived, and save each workspace's latest position in the witness file."""
        changed = {}
        while changes:
            workspace, reply = changes[0]
            if not reply.done():
                break
            changes.popleft()
            if reply.cancelled() or reply.exception():
                continue
            result = reply.result()
            position = result[0] if type(result) is list and result else result
            if type(position) is bytes and _is_position(position):
                entry = self._file.entry(workspace)
                changed[workspace] = entry
                # Compare the 13 digits of milliseconds: a repeated call returns the first call's older position.
                if position[:13] >= entry.position[:13]:
                    entry.position = position
        for entry in changed.values():
            self._file.save(entry)

    async def reserve(self, workspace: str, number: int = 0) -> None:
        """Record an issued number in the witness file. 0 stands for the newest task's number."""
        if not number:
            with suppress(ClaudeBenchError):  # the change has taken effect
                key = prefix(workspace) + KEYS["meta"].tail
                number = int(await self._connection.at(workspace).command("HGET", key, "seq") or 0)
        await self._file.reserve(workspace, number)

    async def testify(self, workspace: str, position: str, number: int) -> None:
        """Check a workspace for lost changes against the last position and task number in the SQL record."""
        entry = self._file.entry(workspace)
        primary = self._connection.at(workspace)
        await self.check(primary, workspace)  # first with this server's own position, which is replaced next
        entry.position = position.encode()
        entry.number = max(entry.number, number)
        await self.check(primary, workspace)

    def _on_checked(self, primary: Connection, workspace: str, position: bytes, reply: asyncio.Future[Any]) -> None:
        """Apply the reply of `check.lua` for `position`: update the witness file, and log a loss if there was one."""
        if reply.cancelled() or reply.exception():
            return
        primary.checked.add(workspace)
        position_after_loss, number, is_unsettled = reply.result()
        if is_unsettled:
            self._unsettled.add(workspace)
        else:
            self._unsettled.discard(workspace)
        if position_after_loss or number:
            entry = self._file.entry(workspace)
            entry.number = max(entry.number, number)  # the skipped numbers can be lost, too
            if position_after_loss and entry.position == position:
                entry.position = position_after_loss
            self._file.save(entry)
        if position_after_loss:
            log.error("the store has lost changes, or may have; run: claudebench data loss", workspace=workspace)
            self._connection.on_change(workspace)
            with suppress(ClaudeBenchError):  # the list of workspaces may have lost this one
                self._connection.run(ADD, NO_WORKSPACE, workspace).add_done_callback(asyncio.Future.exception)

    async def _check_due(self) -> None:
        """Check the workspaces whose last check was inconclusive, and keep the server awake while any remain.

        After a reconnect or the end of another server, check all workspaces.
        """
        generation = self._connection.generation
        servers = set(self._servers())
        if generation != self._generation or self._former_servers - servers:
            self.check_again()
        self._generation = generation
        self._former_servers = servers
        names = [name for name in self._unsettled if self._connection.at(name).is_up]
        for start in range(0, len(names), CHECKS_AT_ONCE):
            batch = names[start : start + CHECKS_AT_ONCE]
            await asyncio.wait([self.check(self._connection.at(name), name) for name in batch])
        if self._unsettled:
            self._connection.idle.wake()
