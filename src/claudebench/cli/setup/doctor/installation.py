"""The installation that is checked."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from claudebench.cli.client import TerminalClient, connect
from claudebench.cli.setup.background import load_remembered
from claudebench.client.address import find_own_server
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.datadir import DataDir
from claudebench.core.store.factory import create_connection
from claudebench.core.store.requirements import (
    DurabilityFlaw,
    StoreFlaw,
    describe_loss,
    find_durability_flaw,
    find_flaws,
    read_infos,
)
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.base.settings import Settings
    from claudebench.client.generated.types import Health
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.datadir import LockHolder

REPLY_WITHIN_S = 5.0  # another program on the port may never reply
STORE_WITHIN_S = 3.0


@dataclass(frozen=True, slots=True)
class StoreFacts:
    """What `doctor` has measured of a running store."""

    engine: str
    latency_ms: float
    clock_ahead_s: float
    flaws: list[StoreFlaw]
    durability: str
    durability_flaw: DurabilityFlaw | None


def _load_settings() -> Settings:
    settings, _sources = load_remembered()
    return settings


@dataclass
class Installation:
    """The settings, the data directory, the server and the store. Each is read once, when a check needs it."""

    requested_url: str
    token_file: Path | None
    settings: Settings = field(default_factory=_load_settings)

    @cached_property
    def url(self) -> str:
        """The requested URL, or the URL of the user's own server."""
        return self.requested_url or find_own_server()

    def client_command(self, command: str) -> str:
        """Return a command with the option that makes it reach this server."""
        return f"{command} --url {self.url}" if self.requested_url else command

    def connect(self, workspace: str | None = None) -> TerminalClient:
        """Return a client of the server. Its calls raise Unavailable if no server answers."""
        return connect(self.url, workspace, self.token_file, timeout_s=REPLY_WITHIN_S, may_create=True)

    @cached_property
    def health(self) -> Health:
        return self.connect().system.health()

    @cached_property
    def holder(self) -> LockHolder | None:
        """The server that uses the data directory."""
        return DataDir(self.settings.data_dir).find_holder()

    @cached_property
    def store(self) -> StoreFacts | ClaudeBenchError | None:
        """The facts of the store, the error if it does not answer, or None if it does not run."""
        try:
            if self.settings.redis_url:
                return asyncio.run(_read_store_facts(StoreAddress.from_url(self.settings.redis_url), self.settings))
            if self.holder and self.holder.store_socket:
                return asyncio.run(_read_store_facts(StoreAddress(socket=self.holder.store_socket), self.settings))
        except ClaudeBenchError as error:
            return error
        return None


async def _read_store_facts(address: StoreAddress, settings: Settings) -> StoreFacts:
    """Connect to the store directly, and read its version, latency, clock offset and configuration problems."""
    connection = create_connection(address, timeout_s=STORE_WITHIN_S)
    await connection.open(STORE_WITHIN_S)
    try:
        clocks = [await _read_clock(primary) for primary in connection.primaries]
        latencies, offsets = zip(*clocks, strict=True)
        # A cluster has several primaries. Report the worst values.
        latency_s = max(latencies)
        ahead_s = max(offsets, key=abs)
        infos = await read_infos(connection)
        flaws = await find_flaws(connection, settings)
        name = "valkey" if "valkey_version" in infos[0] else "redis"
        version = ".".join(map(str, connection.version))
        return StoreFacts(
            f"{name} {version}",
            latency_s * 1e3,
            ahead_s,
            flaws,
            describe_loss(settings, infos),
            find_durability_flaw(settings, infos),
        )
    finally:
        await connection.close()


async def _read_clock(primary: Connection) -> tuple[float, float]:
    """Return the round-trip time, and how far the store's clock is ahead of this machine's, in seconds."""
    began = time.perf_counter()
    clock_s = time.time()
    seconds, micros = await primary.command("TIME")
    latency_s = time.perf_counter() - began
    store_clock_s = int(seconds) + int(micros) / 1e6
    ahead_s = store_clock_s - clock_s - latency_s / 2  # the store read its clock about halfway through the round trip
    return latency_s, ahead_s
