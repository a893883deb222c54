"""A server's record (the SQL copy of its tasks and events) and its audit log.

The projector reads the store's event log, and writes both.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

import msgspec
import structlog

from claudebench.core.cluster.servers import Servers
from claudebench.core.domains.audit.audit import AuditService
from claudebench.core.domains.audit.keys import load_or_create_keys
from claudebench.core.domains.audit.writer import AuditWriter
from claudebench.core.log.cursors import Cursors
from claudebench.core.log.spool import Spool
from claudebench.core.record.database import Database
from claudebench.core.record.log_reader import LogReader
from claudebench.core.record.projector import PROJECTOR_GROUP, Projector
from claudebench.core.record.queries import RecordQueries
from claudebench.core.record.recovery import RecordRecovery
from claudebench.core.record.retention import RecordRetention
from claudebench.core.record.store_identity import StoreIdentity
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.core.store.workspaces import Rotation, Workspaces
from claudebench.errors import Unavailable
from claudebench.server import record_process

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.core.domain import Services
    from claudebench.core.record.database import DatabaseAddress
    from claudebench.core.record.projection import Projection

log = structlog.get_logger("claudebench")
HURRY_TOPIC = "record"
AUDIT_PROBLEM = "The audit log was changed. Run `claudebench data audit verify` to find the rows."


class ServerRecord:
    """A server's SQL record and audit log. `projector` and `audit_writer` are None without a database.

    Of the processes of one server, only one `may_project`. The others read the record and measure its lag.
    """

    def __init__(
        self,
        services: Services,
        address: DatabaseAddress | None,
        projections: Sequence[Projection],
        *,
        may_project: bool = True,
    ) -> None:
        """Create the writers of the SQL record and the audit log, unless there is no database `address`."""
        self._services = services
        self._may_project = may_project
        self.projector: Projector | None = None
        self.audit_writer: AuditWriter | None = None
        if address:
            database = Database(address)
            self.audit_writer = AuditWriter(
                database, services.connection, load_or_create_keys(services.settings.audit_key_path)
            )
            self.projector = _create_projector(services, database, projections, self.audit_writer)

    @property
    def services(self) -> tuple[RecordQueries, AuditService]:
        return RecordQueries(self.projector), AuditService(self.audit_writer, self.projector)

    @property
    def checks(self) -> dict[str, Callable[[], str]]:
        """The health checks by name. Each returns its problem, or '' if it has none."""
        projector = self.projector
        audit_writer = self.audit_writer
        if not (projector and audit_writer):
            return {}
        return {"record": projector.problem, "audit": lambda: "" if audit_writer.is_intact() else AUDIT_PROBLEM}

    async def reconcile_store(self) -> None:
        """Reconcile the record with the store before the server accepts requests. Skipped if the database is down.

        This also registers the callbacks that report changed workspaces to the projector, which copies events to SQL.

        Raises:
            IncompatibleStore: the record belongs to another store.
            SettingsError: the audit key is missing.
        """
        connection = self._services.connection
        workspaces = self._services[Workspaces]
        connection.on_change = partial(_on_change, workspaces, self.projector)
        connection.on_routine_change = partial(_on_routine_change, workspaces, self.projector)
        if not self._may_project:
            return
        if self.projector:
            workspaces.on_foreign_change = self.projector.notify_change
            self._services[Servers].handle(HURRY_TOPIC, partial(_hurry, self.projector))
        if not (self.projector and self.audit_writer):
            # Without a SQL record, the event log need not keep events for it.
            await self._release_log(workspaces)
            return
        await self.audit_writer.check_keys()
        try:
            await self.projector.recover_store()
        except Unavailable as error:
            log.warning("the SQL record is not available; it is compared with the store later", error=str(error))

    async def _release_log(self, workspaces: Workspaces) -> None:
        """Drop the consumer group of the record, so that the log can be trimmed, unless other servers may use it."""
        if not self._services.settings.redis_url:
            cursors = self._services[Cursors]
            await workspaces.refresh()
            await asyncio.gather(*(cursors.drop(name, PROJECTOR_GROUP) for name in workspaces.known()))

    async def run(self) -> None:
        """Write events to the record until cancelled. A process that may not write only follows its progress."""
        if not self.projector:
            return
        if self._may_project:
            await self.projector.run()
        else:
            await self.projector.follow()

    async def offload(self) -> None:
        """Let a second process write the record whenever the load is high."""
        if self.projector and self.audit_writer and self._may_project:
            await record_process.offload(self.projector, self.audit_writer)

    async def expire(self) -> None:
        """Keep deleting the rows that exceed the record's age or size limit."""
        if self.projector:
            settings = self._services.settings
            await RecordRetention(self.projector, settings.record_days, settings.record_max_mb * 2**20).run()

    async def close(self) -> None:
        if self.projector:
            await self.projector.database.close()


def _create_projector(
    services: Services, database: Database, projections: Sequence[Projection], audit_writer: AuditWriter
) -> Projector:
    """Create the projector, which copies events from the store's log to the SQL record and the audit log."""
    settings = services.settings
    connection = services.connection
    stream = LogReader(connection)
    return Projector(
        stream,
        database,
        StoreIdentity(connection, database, may_adopt=settings.adopt_record or bool(database.address.file)),
        RoleLeases(connection),
        owner=services.process if settings.redis_url else "embedded",  # only one server can use a data directory
        known_workspaces=services[Workspaces].known,
        workspaces_to_read=Rotation(services[Workspaces]),
        projections=projections,
        recovery=RecordRecovery(stream, database, projections),
        cursors=Cursors(connection),
        hurry_holder=lambda workspace: services[Servers].notify(HURRY_TOPIC, workspace.encode()),
        audit_writer=audit_writer,
        has_successor=lambda: len(services[Servers].known) > 1,
        on_release=partial(_report_release, services),
    )


async def _hurry(projector: Projector, workspace: bytes) -> bytes:
    """Handle another process's request to copy a workspace's events now, because a query waits for them."""
    projector.hurry(workspace.decode())
    return b""


def _report_release(services: Services) -> None:
    """Log an event that this server leaves the record to another server, because its writes keep failing."""
    payload = msgspec.json.encode({"server": services.process})
    services[Spool].send(Origin(services.settings.workspace), "record.released", services.process, payload)


def _on_change(workspaces: Workspaces, projector: Projector | None, workspace: str) -> None:
    """Register a workspace that this process has changed, wake the loops, and notify the projector."""
    idle = workspaces.connection.idle
    if idle.is_idle:
        idle.wake()
    workspaces.add(workspace)
    if projector:
        projector.notify_change(workspace)


def _on_routine_change(workspaces: Workspaces, projector: Projector | None, workspace: str) -> None:
    """Register the workspace of a routine change, such as a tool call. Only the projector is notified."""
    idle = workspaces.connection.idle
    idle.has_routine_changes = True
    workspaces.add(workspace)
    if not projector:
        return
    if idle.is_only_client:  # so every query passes through this process, and can end the delay
        projector.notify_routine_change(workspace)
    else:
        projector.notify_change(workspace)
