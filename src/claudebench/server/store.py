"""Starts the embedded store or connects to an external one."""

from __future__ import annotations

import os
import secrets
import tempfile
from contextlib import suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import structlog

from claudebench.base.secrets.redaction import OWN_TOKENS
from claudebench.core.log import stream
from claudebench.core.rollback.witness import Witness
from claudebench.core.rollback.witness_file import WITNESS_FILE, WitnessFile
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.disk_reserve import DiskReserve
from claudebench.core.store.factory import create_connection
from claudebench.core.store.requirements import (
    NO_AOF,
    DurabilityFlaw,
    describe_loss,
    find_durability_flaw,
    find_flaws,
    read_infos,
)
from claudebench.core.store.schema_version import check_schema_version
from claudebench.core.store.server import EmbeddedStore
from claudebench.errors import SettingsError
from claudebench.server.transports.access_policy import TOKEN_FILES, ServerTokens

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from contextlib import AsyncExitStack

    from claudebench.base.settings import Settings
    from claudebench.core.cluster.servers import Servers
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.datadir import DataDir
    from claudebench.core.store.script import LuaScript

log = structlog.get_logger("claudebench")
OWN_CLIENTS = 3  # the connections for commands, for reads that wait, and for Pub/Sub
EMBEDDED_WITHIN_S = 60.0  # includes loading the data
EXTERNAL_WITHIN_S = 10.0
SYNC_BEHIND_MAX_S = 2.5


class ChildSpec(NamedTuple):
    """What the main process of `up --processes` passes to a child."""

    name: str
    slot: int  # the child's index among the processes; the main process has 0
    store_socket: str  # the path of the embedded store's Unix socket
    channel: int  # the file descriptor of the socket over which connections move
    counts: int  # the file descriptor of the shared connection counters


class ServerStore:
    """A server's connections to its store, and the embedded store if this process runs one.

    `blocking` is a separate connection for reads that wait for new events. `durability` describes what a crash can
    lose, as determined at the start.
    """

    connection: Connection
    blocking: Connection
    durability: str
    durability_flaw: DurabilityFlaw | None
    halts_file: Path | None  # where the main process keeps a copy of the halts

    def __init__(self, settings: Settings, data_dir: DataDir, child: ChildSpec | None) -> None:
        # Register the configured tokens as secrets, so that they are masked wherever they appear.
        OWN_TOKENS.update((settings.token or "").split())
        self._settings = settings
        self._data_dir = data_dir
        self._child = child
        self._embedded: EmbeddedStore | None = None
        self._unused_ports: list[int] = []  # TCP ports of a store that this server reaches through a Unix socket
        self.reserve = DiskReserve(data_dir.path)

    async def start(
        self, scripts: Sequence[LuaScript], closing: AsyncExitStack, while_loading: Callable[[], object] = bool
    ) -> None:
        """Start or connect to the store and migrate old data. `closing` undoes everything.

        `while_loading` is called while a new embedded store loads its data.

        Raises:
            ClaudeBenchError: the store cannot be started or reached, or its data is newer than this server.
        """
        address = await self._address(closing, while_loading)
        if self._settings.redis_url:
            await self._check_requirements(create_connection(address, scripts))
        timeouts = self._settings.timeouts
        connect = partial(
            create_connection, address, timeout_s=timeouts.store_reply_s, silence_max_s=timeouts.store_silence_s
        )
        reserve = None
        if not self._settings.redis_url:  # the embedded store writes to this machine's disk
            reserve = self._embedded.reserve if self._embedded else self.reserve
        self.connection = connect(scripts, confirm_replicas=self._settings.confirm_replicas, reserve=reserve)
        # Reads that wait for events get a connection of their own, except in a cluster.
        self.blocking = self.connection if self.connection.is_cluster else connect(stream.SCRIPTS)
        self.connection.idle.pause_s = timeouts.idle_pause_s
        if self._embedded:  # a proxy in front of another store could hide its clients
            self.connection.idle.own_clients = OWN_CLIENTS
        self.blocking.idle = self.connection.idle
        await self.connection.open(EMBEDDED_WITHIN_S if self._embedded else EXTERNAL_WITHIN_S)
        closing.push_async_callback(self.connection.close)
        infos = await read_infos(self.connection)
        self.durability = describe_loss(self._settings, infos)
        self.durability_flaw = find_durability_flaw(self._settings, infos)
        if address.socket:
            self._unused_ports = [int(info["tcp_port"]) for info in infos if info.get("tcp_port", "0") != "0"]
        if self.durability_flaw is DurabilityFlaw.NO_AOF:
            log.warning(NO_AOF, fix="set appendonly to yes in the store")
        await check_schema_version(self.connection)
        if self.blocking is not self.connection:
            await self.blocking.open(EXTERNAL_WITHIN_S)
            closing.push_async_callback(self.blocking.close)

    async def _check_requirements(self, trial: Connection) -> None:
        """Raise SettingsError if an external store does not meet the server's requirements.

        `trial` is a separate connection, because one that confirms changes does not stay open without `WAIT`.
        """
        await trial.open(EXTERNAL_WITHIN_S)
        try:
            flaws = await find_flaws(trial, self._settings)
        finally:
            await trial.close()
        obstacles = []
        for flaw in flaws:
            if flaw.prevents_start:
                obstacles.append(f"{flaw.problem}; {flaw.fix}")
            else:
                log.warning(flaw.problem, fix=flaw.fix)
        if obstacles:
            raise SettingsError(". Also, ".join(obstacles))

    async def start_witness(self, servers: Servers, closing: AsyncExitStack) -> Witness:
        """Start and return the witness, which detects that the store has lost acknowledged writes.

        Each process saves what it has acknowledged in its own file in the data directory, one for each store. This also
        sets `halts_file`, the path beside it at which the main process keeps a copy of the halts.
        """
        is_embedded = not self._settings.redis_url
        is_synced = is_embedded and self._settings.durability == "always"
        suffix = "" if is_embedded else f"-{sha256(str(self.connection.address).encode()).hexdigest()[:12]}"
        name = f"{WITNESS_FILE}{suffix}"
        folder = self._data_dir.path
        path = folder / (f"{name}.{self._child.slot}" if self._child else name)
        # An earlier run with more processes has left files that no process uses now.
        slot_files = {folder / f"{name}.{slot}" for slot in range(self._settings.processes)}
        leftover_files = set(folder.glob(f"{name}.*")) - slot_files
        is_only_writer = is_embedded and self._settings.processes == 1 and not leftover_files
        # A power loss can cost an unsynced embedded store its last writes, so the file must reach the disk first.
        file = WitnessFile(path, must_sync=is_embedded and not is_synced, is_store_synced=is_synced)
        closing.callback(file.close)
        self.halts_file = None
        if file.path and not self._child:  # no path: the witness keeps its entries only in memory
            self.halts_file = file.path.with_name(f"halts{suffix}.json")
        # The only writer's file has all issued task numbers. Other witnesses skip ahead after a loss, to reuse none.
        witness = Witness(self.connection, file, servers.name, lambda: servers.processes, is_embedded=is_only_writer)
        closing.push_async_callback(witness.stop)
        await witness.start()
        for leftover in leftover_files:
            leftover.unlink(missing_ok=True)
        return witness

    async def _address(self, closing: AsyncExitStack, while_loading: Callable[[], object]) -> StoreAddress:
        """Return the store's address. If this process owns the embedded store, start it first."""
        settings = self._settings
        if settings.redis_url:
            return StoreAddress.from_url(settings.redis_url)
        if self._child:
            return StoreAddress(socket=self._child.store_socket)
        if settings.confirm_replicas:
            raise SettingsError("--confirm-replicas needs --redis-url; the embedded store has no replicas")
        store = EmbeddedStore(self._data_dir, durability=settings.durability, max_memory=settings.max_memory)
        store.while_loading = while_loading
        await store.start()
        closing.push_async_callback(store.stop)
        self._embedded = store
        return StoreAddress(socket=str(store.socket_path))

    @property
    def unsynced_s(self) -> float | None:
        """The age of the oldest change that a power loss would destroy; None for an external store."""
        return self._embedded.sync_behind_s if self._embedded else None

    def list_tcp_addresses(self) -> list[tuple[str, int]]:
        """Return the hosts and ports at which a program could use the store, and so bypass the server."""
        return [*self.connection.address.list_tcp_addresses(), *(("localhost", port) for port in self._unused_ports)]

    def disk_problem(self) -> str:
        """Return why writes may not reach the disk, and what to do; or ''."""
        store = self._embedded
        if store and store.reserve.is_low:
            return (
                f"The disk of {self._data_dir.path} is full. New tasks are refused; reading, claiming and completing "
                "tasks still work. Free some disk space."
            )
        if store and store.sync_behind_s >= SYNC_BEHIND_MAX_S:
            return (
                f"Changes of the last {store.sync_behind_s:.0f} s are not on disk yet, and a power loss would destroy "
                "them. Check whether another program keeps the disk busy."
            )
        return ""


def open_data_dir(data_dir: DataDir, closing: AsyncExitStack, *, lock: bool) -> ServerTokens:
    """Create the data directory, and return its tokens. The owner of an embedded store must `lock` it.

    Raises:
        DataDirInUse: another server uses the directory.
        SettingsError: a token file is empty.
    """
    if not lock:
        data_dir.create()
    else:
        closing.enter_context(data_dir)
        DiskReserve(data_dir.path).release_if_full()
    return ServerTokens(*(_load_or_create_token(data_dir.path / name) for name in TOKEN_FILES))


def read_tokens_again(data_dir: Path) -> ServerTokens:
    """Read the token files again. A deleted file is recreated; an unusable one yields a token that nobody knows."""

    def read(name: str) -> str:
        try:
            return _load_or_create_token(data_dir / name)
        except (OSError, ValueError, SettingsError):
            return secrets.token_urlsafe(32)

    return ServerTokens(*map(read, TOKEN_FILES))


def _load_or_create_token(path: Path) -> str:
    """Read the token, or create it with access for the owner only. Servers that start together get the same token.

    The token is also added to the secrets that are masked in logs and events.
    """
    if not path.exists():
        # Write it under another name first. `link` publishes the complete file, unless another server was faster.
        fd, new_path = tempfile.mkstemp(prefix="token.", dir=path.parent)
        try:
            with os.fdopen(fd, "w") as file:
                file.write(secrets.token_urlsafe(32))
            with suppress(FileExistsError):
                os.link(new_path, path)
        finally:
            Path(new_path).unlink()
    token = path.read_text().strip()
    if not token:
        raise SettingsError(f"{path} is empty; delete it to create a new token")
    OWN_TOKENS.add(token)
    return token
