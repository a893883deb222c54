"""The server without transports: composes the domains, and starts and stops them."""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from contextlib import AsyncExitStack, nullcontext, suppress
from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, cast

from claudebench import __version__
from claudebench.agents.domains.hooks.chain import HookChain, create_links, is_hook
from claudebench.agents.domains.sessions.store import SessionStore
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.base.machine.build import PACKAGE, running_build
from claudebench.base.machine.workspace import EXACT, expand_workspace, is_workspace
from claudebench.core.background import Background, every
from claudebench.core.cluster.consensus import ConsensusEngine
from claudebench.core.cluster.halts import Halts
from claudebench.core.cluster.members import Members
from claudebench.core.cluster.servers import Servers
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.domain import CORE, Domain, Services
from claudebench.core.domains.apps.loader import load_apps
from claudebench.core.domains.coordination.batch_runner import BatchRunner
from claudebench.core.domains.fleet.probes import ServerProbes
from claudebench.core.domains.instances.instances import InstanceStore
from claudebench.core.domains.members.task_tokens import TaskTokens
from claudebench.core.domains.schedules.runner import ScheduleRunner
from claudebench.core.domains.system.metrics import METRICS_TOPIC, MetricsCollector
from claudebench.core.domains.tasks.lost_tasks import OpenLosses
from claudebench.core.domains.tasks.schedulers import Schedulers
from claudebench.core.domains.tasks.stalled_queues import StalledQueues
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.feed.tailer import Tailer
from claudebench.core.log.cursors import Cursors
from claudebench.core.log.event import Catalogue
from claudebench.core.log.masked_copies import mask_copy
from claudebench.core.log.retention import LogTrimmer
from claudebench.core.log.spool import Spool
from claudebench.core.log.stream import EventLog
from claudebench.core.record.database import DatabaseAddress
from claudebench.core.rpc.context import Caller
from claudebench.core.rpc.dispatcher import Dispatcher
from claudebench.core.rpc.openrpc import ApiDescription
from claudebench.core.rpc.registry import HandlerRegistry
from claudebench.core.rpc.security_events import SecurityEventRecorder
from claudebench.core.store.datadir import DataDir
from claudebench.core.store.script import ScriptError
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.pauses import EventLoopMonitor, GarbageCollectorMonitor
from claudebench.core.telemetry.span_export import start_export
from claudebench.core.telemetry.tracing import Tracer
from claudebench.errors import InvalidParams, SettingsError, Unauthorized
from claudebench.server.backup.before_update import reversible_start
from claudebench.server.health.backlog import BacklogMonitor
from claudebench.server.health.derived_views import find_late_views
from claudebench.server.health.installation import InstallationChecks
from claudebench.server.health.maintenance import Maintenance
from claudebench.server.record import ServerRecord
from claudebench.server.store import ChildSpec, ServerStore, open_data_dir
from claudebench.server.subscribers import make_subscribers
from claudebench.work.domains.changes.store import ChangeStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.base.identity import Identity
    from claudebench.base.settings import Settings
    from claudebench.core.delivery.subscriber_service import SubscriberService
    from claudebench.core.domains.apps.loader import LoadedApps
    from claudebench.core.domains.system.model import Health
    from claudebench.core.telemetry.span_export import SpanExport
    from claudebench.server.transports.access_policy import ServerTokens

DOMAINS: tuple[Domain, ...] = tuple(
    import_module(f"claudebench.{name}.domain").DOMAIN
    for name in (
        "core.domains.tasks",
        "work.domains.changes",
        "work.domains.backlog",
        "core.domains.instances",
        "agents.domains.undo",
        "agents.domains.sessions",
        "agents.domains.hooks",
        "agents.domains.halts",
        "agents.domains.usage",
        "core.domains.members",
        "agents.domains.leases",
        "agents.domains.approvals",
        "core.domains.events",
        "agents.domains.activity",
        "core.domains.traces",
        "core.domains.webhooks",
        "core.domains.schedules",
        "core.domains.resilience",
        "core.domains.coordination",
        "core.domains.fleet",
        "core.domains.audit",
        "core.domains.system",
        "core.domains.apps",
    )
)
ALL = (CORE, *DOMAINS)
COMMANDS = tuple(command for domain in ALL for command in domain.commands)
SCRIPTS = tuple(script for domain in ALL for script in domain.scripts)
EVENTS = tuple(event for domain in ALL for event in domain.events)
CATALOGUE = Catalogue(EVENTS)
# The background loops that only the main process of a server runs.
MAIN_LOOPS = frozenset({"notices", "probes", "snapshots", "old snapshots"})
COMMAND_DOCS = {name: docs for domain in ALL for name, docs in domain.examples.items()}


class App:
    """The store connection, services and commands of one server process. Transports may call it while it is `ready`."""

    store: ServerStore
    services: Services
    dispatcher: Dispatcher
    record: ServerRecord
    subscriber_service: SubscriberService
    maintenance: Maintenance
    backlog: BacklogMonitor
    span_export: SpanExport | None = None

    def __init__(self, settings: Settings, given_ms: Callable[[], str] = str, child: ChildSpec | None = None) -> None:
        """Create an app that is not started yet.

        `given_ms` returns the time for a test store ('' in production). `child` is None in the main process.
        """
        self.settings = settings
        self.child = child
        self.owns_store = not (settings.redis_url or child)  # whether this process runs the embedded store
        self.build = running_build()
        self.ready = False
        self.tokens: ServerTokens | None = None
        self.count_connections: Callable[[], Counter[str]] = Counter  # set by the transports
        self.security_events: SecurityEventRecorder | None = None
        self.api = ApiDescription(__version__, COMMAND_DOCS)
        self.data_dir = DataDir(settings.data_dir)
        self.event_loop = EventLoopMonitor()
        self.garbage_collector = GarbageCollectorMonitor()
        self.tracer = Tracer(self.event_loop, is_on=settings.tracing == "on")
        self._given_ms = given_ms  # returns a time that replaces the store's clock in tests, or ''
        self._closing = AsyncExitStack()

    @property
    def newer_schema_version(self) -> int:
        """The schema version that a newer server has given the store, else 0."""
        return self.maintenance.newer_schema_version

    async def start(self) -> None:
        """Start the store, connect to it and make all commands available.

        Raises:
            ClaudeBenchError: another server uses the data directory, or the store cannot be started or reached.
        """
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise
        self.ready = True

    async def stop(self) -> None:
        self.ready = False
        await self._closing.aclose()

    def save_url(self, url: str) -> None:
        """Publish the URL of this server: in its data directory, and to the other servers of the store."""
        if self.owns_store:
            processes = self.settings.processes
            self.data_dir.update_lock_file(url=url, build=self.build, package=str(PACKAGE), processes=processes)
        self.services[Servers].url = self.settings.advertise or url

    def withdraw_url(self) -> None:
        """Remove the URL from the data directory's lock file, because this server is stopping.

        Hooks then wait for the next server instead of denying their tool calls.
        """
        if self.owns_store:
            with suppress(OSError):
                self.data_dir.update_lock_file(url=None)

    def has_workspace(self, name: str) -> bool:
        """Return whether this is the full name of a workspace that the server knows."""
        return self.ready and self.services.by_type[Workspaces].is_known(name)

    def resolve_workspace(self, name: str, identity: Identity) -> str:
        """Return the full name of the workspace in a URL, or the default workspace of the caller for ''.

        Raises:
            InvalidParams: the name is not valid.
            Conflict: it is short for several workspaces.
            Unauthorized: the caller is limited to other workspaces.
        """
        if not name:
            return identity.workspaces[0] if identity.workspaces else self.settings.workspace
        if not identity.workspaces and self.has_workspace(name):
            return name
        bare = name.removesuffix(EXACT)  # this suffix marks a name that must not be expanded
        may_be_short = bare == name
        if not is_workspace(bare):
            raise InvalidParams(
                f"the workspace {name[:60]!r} is not valid; use up to 40 lowercase letters, digits and hyphens"
            )
        if identity.workspaces:
            full_name = expand_workspace(name, identity.workspaces) if may_be_short else bare
            try:
                identity.check_workspace(full_name)
            except Unauthorized as error:
                if self.security_events:
                    caller = Caller(full_name, identity, transport="http", address=identity.address)
                    self.security_events.record_denied_command(command="", caller=caller, error=error)
                raise
            return full_name
        return self.services[Workspaces].expand(name) if may_be_short and self.ready else bare

    def signing_key(self, member: str) -> bytes:
        """Return the key that signs for a member, or with '' for the owner. It changes with each of their tokens."""
        registered = self.services[Members].by_name.get(member) if self.ready else None
        if not self.ready or not self.tokens or (member and not registered):
            return secrets.token_bytes()  # a random key, so that no signature is valid
        salt = self.services[Members].salt
        return self.tokens.secret(self.settings) + salt + (registered.token_hash.encode() if registered else b"")

    @property
    def paused_reason(self) -> str:
        """Why webhooks, subscribers and schedules are paused, or ''."""
        return self.services[DeliveryPause].state.reason

    async def health(self, who: Identity) -> Health:
        # '' selects the caller's default workspace.
        answer = await self.dispatcher.dispatch("system.health", b"{}", Caller(self.resolve_workspace("", who), who))
        return cast("Health", answer.result)

    async def _start(self) -> None:
        """Load the user's apps, open the data directory, and start all services.

        With the embedded store, `reversible_start` lets a failed update return to the data from before it.
        """
        settings = self.settings
        store = self.store = ServerStore(settings, self.data_dir, self.child)
        database = DatabaseAddress.from_settings(
            settings.database_url, self.data_dir.path, embedded=not settings.redis_url
        )
        apps = load_apps(settings.app, {command.name for command in COMMANDS}, is_hook)
        self.tokens = open_data_dir(self.data_dir, self._closing, lock=self.owns_store)
        closing = await self._closing.enter_async_context(AsyncExitStack())  # stops all but the lock of the directory
        async with reversible_start(self.data_dir, closing) if self.owns_store else nullcontext():
            await self._start_services(store, database, apps, closing)

    async def _start_services(
        self, store: ServerStore, database: DatabaseAddress | None, apps: LoadedApps, closing: AsyncExitStack
    ) -> None:
        """Start the store, the services and their background loops. Each registers its cleanup with `closing`."""
        settings = self.settings
        await store.start(SCRIPTS, closing, while_loading=_read_package_files)
        _read_package_files()  # if the store was already running
        await _load_app_scripts(store, apps)
        self._compose(store, apps)
        await self.services[ConsensusEngine].start(may_switch=bool(settings.consensus))
        witness = await store.start_witness(self.services[Servers], closing)
        name = self.services[Servers].name
        self.span_export = start_export(self.tracer, name, __version__, settings.otlp_endpoint)
        if self.span_export:
            closing.push_async_callback(asyncio.to_thread, self.span_export.stop)
        await self.services[DeliveryPause].start(self.data_dir.path if self.owns_store else None)
        projections = [domain.projection(store.connection) for domain in DOMAINS if domain.projection]
        self.record = ServerRecord(self.services, database, projections, may_project=not self.child)
        closing.push_async_callback(self.record.close)
        await self.record.reconcile_store()
        # Clients from other machines can reach any server of a shared store, so all need the same tokens.
        is_reachable = settings.token or settings.allowed_hosts or not settings.is_loopback
        if self.tokens and settings.redis_url and is_reachable:
            await self.services[Servers].check_tokens(self.tokens.secret(settings))
        background = Background()
        closing.push_async_callback(background.stop)
        self._add_dependent_services(store, apps, closing)
        background.start({"witness": witness.run})
        self._start_background_tasks(background)
        await self.services[Halts].start(store.halts_file)
        await self.services[Members].start()
        if self.owns_store:  # the directory is locked, so another server in the list was killed
            await self.services[Servers].forget_others()
        await self.services[ConsensusEngine].check()  # a server that started at the same time has not seen this one

    def _compose(self, store: ServerStore, apps: LoadedApps) -> None:
        """Create the services of all domains, and add the apps' hooks to the hook chain."""
        catalogue = Catalogue((*EVENTS, *apps.events))
        process = self.child.name if self.child else secrets.token_hex(8)
        services = self.services = Services(
            self.settings, store.connection, store.blocking, catalogue, process, self._given_ms
        )
        services.add(apps, self.api, self.tracer)
        for domain in ALL:
            services.add(*domain.services(services))
        services.add(TaskTokens(self.signing_key))
        for link in create_links(apps.hooks):
            services[HookChain].add(link)

    def _create_metrics(self, store: ServerStore) -> MetricsCollector:
        """Create the collector of metrics and health. Each health check returns its problem, or '' if it has none."""
        services = self.services
        return MetricsCollector(
            store.connection,
            self.settings,
            store.durability,
            __version__,
            services[Tailer].stats,
            self.count_connections,
            durability_flaw=store.durability_flaw,
            health_checks={
                "disk": store.disk_problem,
                **self.record.checks,
                "loss": services[OpenLosses].problem,
                "log": services[LogTrimmer].problem,
                "schedules": services[ScheduleRunner].problem,
                "partition": services[ServerProbes].problem,
                **({"etcd": services[ConsensusEngine].problem} if self.settings.uses_etcd else {}),
                "views": partial(find_late_views, self),
            },
            backlog_problem=self.backlog.problem,
        )

    def _add_dependent_services(self, store: ServerStore, apps: LoadedApps, closing: AsyncExitStack) -> None:
        """Create the services that depend on all domains: metrics, subscribers, the dispatcher and maintenance."""
        services = self.services
        self.backlog = BacklogMonitor(
            services[TaskStore],
            services[SessionStore],
            services[Cursors],
            services[Workspaces],
            services[StalledQueues],
            services[ChangeStore],
            self._given_ms,
        )
        metrics = self._create_metrics(store)
        services.add(metrics, InstallationChecks(self.settings), *self.record.services)
        services[Servers].handle(METRICS_TOPIC, metrics.answer)
        self.subscriber_service = make_subscribers(services, lambda: self.dispatcher)
        services.add(self.subscriber_service)
        metrics.registry = self.api.registry = HandlerRegistry((*COMMANDS, *apps.commands), services.by_type)
        security_events = self.security_events = SecurityEventRecorder(
            services[Spool], self.settings.workspace, is_shared=lambda: services[Members].by_name
        )
        closing.push_async_callback(security_events.stop)
        self.dispatcher = Dispatcher(metrics.registry, services[EventLog], self._given_ms, security_events, mask_copy)
        services.add(self.dispatcher)
        self.maintenance = Maintenance(
            store.connection,
            services[Workspaces],
            services[InstanceStore],
            services[BatchRunner],
            metrics,
            services[Schedulers],
            services[OpenLosses],
            self._given_ms,
        )

    def _start_background_tasks(self, background: Background) -> None:
        """Start the background tasks. They stop in reverse order, so the record, which others write to, stops last."""
        record = self.record
        background.start({"record process": record.offload, "projector": record.run, "record retention": record.expire})
        for domain in ALL:
            loops = domain.background(self.services)
            if self.child:
                loops = {name: loop for name, loop in loops.items() if name not in MAIN_LOOPS}
            background.start(loops)
        if self.child and not self.settings.redis_url:
            background.start({"disk": partial(every, 1.0, partial(asyncio.to_thread, self.store.reserve.check))})
        background.start(
            {
                "event loop": partial(self.event_loop.run, lambda: self.store.connection.idle.is_idle),
                "garbage collector": self.garbage_collector.run,
                "subscribers": self.subscriber_service.run,
                "store": self.maintenance.watch_store,
                "maintenance": self.maintenance.run,
                "backlog": self.backlog.run,
            }
        )


@cache
def _read_package_files() -> None:
    """Read the guard's rules and the scripts' parts, which needs no store."""
    builtin_rules()
    for script in SCRIPTS:
        script.read_parts()


async def _load_app_scripts(store: ServerStore, apps: LoadedApps) -> None:
    try:
        await store.connection.add_scripts(apps.all_scripts())
    except ScriptError as error:
        raise SettingsError(f"a script of an app does not compile: {error}") from None
