"""Checks the store's schema version and memory, and continues the work of dead processes.

The checks and the recovery run twice a second while the store is being written to, and less often while the server is
idle.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import structlog

from claudebench.core.background import every
from claudebench.core.store.origin import Origin
from claudebench.core.store.schema_version import NO_WORKSPACE, find_newer_version, migrate_workspace
from claudebench.core.store.workspaces import Rotation
from claudebench.errors import ClaudeBenchError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.domains.coordination.batch_runner import BatchRunner
    from claudebench.core.domains.instances.instances import InstanceStore
    from claudebench.core.domains.system.metrics import MetricsCollector
    from claudebench.core.domains.tasks.lost_tasks import OpenLosses
    from claudebench.core.domains.tasks.schedulers import Schedulers
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.workspaces import Workspaces

log = structlog.get_logger("claudebench")
EVERY_S = 0.5
IDLE_EVERY_S = 1.0


@dataclass(slots=True)
class Maintenance:
    """A server's periodic housekeeping: it watches the store and sweeps the workspaces.

    `newer_schema_version` is set when a newer server has upgraded the store. This server then stops writing.
    """

    connection: Connection
    workspaces: Workspaces
    instances: InstanceStore
    batches: BatchRunner
    metrics: MetricsCollector
    schedulers: Schedulers
    losses: OpenLosses
    given_ms: Callable[[], str]  # returns a time that replaces the store's clock in tests, or ''
    newer_schema_version: int = 0
    rotation: Rotation = field(init=False)  # returns the workspaces to sweep next: all active ones, and a few idle ones

    def __post_init__(self) -> None:
        self.rotation = Rotation(self.workspaces)

    async def run(self) -> None:
        """Keep sweeping the workspaces and looking for lost changes, until a newer server upgrades the store."""
        while not self.newer_schema_version:
            with suppress(ClaudeBenchError):
                await self._check_schema_version()
                await self.workspaces.refresh()
                await asyncio.gather(self.losses.read(NO_WORKSPACE), *map(self._sweep, self.rotation()))
            await self.connection.idle.sleep(EVERY_S)

    async def watch_store(self) -> None:
        """Measure the store until cancelled. This poll wakes an idle server after the writes of others."""
        await every(EVERY_S, self._poll_store, partial(self.connection.idle.sleep, idle_s=IDLE_EVERY_S))

    async def _poll_store(self) -> None:
        idle = self.connection.idle
        # A routine change ends the postponement of sweeps, and may bring back an instance that has a near deadline.
        must_sweep = idle.is_idle and idle.has_routine_writes and not self.newer_schema_version
        workspaces = self.workspaces.active() if must_sweep else ()
        await asyncio.gather(self.metrics.poll_store(), *map(self._sweep, workspaces))

    async def _check_schema_version(self) -> None:
        """Detect whether a newer server has upgraded the store. If so, this server refuses commands from now on."""
        self.newer_schema_version = await find_newer_version(self.connection)
        if self.newer_schema_version:
            log.critical(
                "a newer server upgraded the store; stop this server and upgrade it",
                schema_version=self.newer_schema_version,
            )

    async def _sweep(self, workspace: str) -> None:
        """Run a workspace's sweep script, and act on what it reports. Migrate a workspace that has an old format.

        The script releases the tasks of dead instances and applies deadlines. Its reply shows whether the workspace is
        idle, has a batch that waits for a server, needs a scheduler, or has lost changes.
        """
        try:
            result = await self.instances.sweep(Origin(workspace, given_ms=self.given_ms()), may_postpone=True)
            if result.is_idle:
                self.workspaces.mark_idle(workspace)
            else:
                self.workspaces.mark_in_use(workspace)
            if not result.is_postponed:
                self.connection.idle.wake()
            if result.waiting_batch:
                self.batches.join(workspace, result.waiting_batch)
            self.schedulers.update(workspace, is_needed=result.is_scheduled)
            self._update_key_limit(workspace, is_reached=result.has_too_many_keys)
            if result.has_loss or workspace in self.losses.known:
                await self.losses.read(workspace)
        except Unavailable as error:
            if error.data.get("reason") != "format":
                raise
            await migrate_workspace(self.connection, workspace)

    def _update_key_limit(self, workspace: str, *, is_reached: bool) -> None:
        """Record for the health report whether a workspace has too many idempotency keys. Warn when that begins."""
        workspaces = self.metrics.workspaces_with_too_many_keys
        if not is_reached:
            workspaces.discard(workspace)
        elif workspace not in workspaces:
            log.warning("over a million idempotency keys in a day; the oldest are deleted early", workspace=workspace)
            workspaces.add(workspace)
