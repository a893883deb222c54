"""Long tests of the SQL copy: killed servers and long outages of PostgreSQL."""

from __future__ import annotations

import asyncio
from statistics import quantiles
from time import monotonic
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.core.fleet.test_liveness import elapsed
from tests.integration.record_checks import check_record, differences, is_caught_up, run_steps
from tests.scripts.server_load import ServerLoad, store_of
from tests.support.postgres import DATABASE_KINDS

from claudebench.core.log.position import parse_position
from claudebench.core.store.keys import KEYS, prefix
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.postgres import Postgres

    from claudebench.testing import Server

pytestmark = pytest.mark.soak
KILLS = 20
AWAY_S = 30


@pytest.mark.parametrize("kind", DATABASE_KINDS)
async def test_killed_twenty_times(tmp_path: Path, request: pytest.FixtureRequest, kind: str) -> None:
    """After twenty kills under load, the SQL copy has the same rows as the ledger."""
    postgres: Postgres | None = request.getfixturevalue("postgresql") if kind == "postgresql" else None
    options = ("--database-url", await postgres.create_database()) if postgres else ()
    async with serve(tmp_path / "data", "--limits", "off", *options) as server:
        async with ServerLoad(server) as load:
            for _ in range(KILLS):
                await load.wait_for_progress(50)
                await server.kill()
                await server.start()
            await load.finish()
        await check_record(server, postgres)
        async with server.client(token=server.operator_token, timeout_s=60) as operator:
            seen = await operator.call("audit.verify", limit=100_000, timeoutMs=30_000)
            assert (seen["intact"], seen["findings"]) == (True, [])


class LatencyProbe:
    """A client that creates a task every 20 ms and records the latency for each phase."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.phase = "before"
        self.took_ms: dict[str, list[float]] = {}
        self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        async with self.server.client(workspace="probe") as client:
            while True:
                phase = self.phase
                started = monotonic()
                await client.call("task.create", text="a probe", priority=0)
                self.took_ms.setdefault(phase, []).append((monotonic() - started) * 1000)
                await asyncio.sleep(0.02)

    async def end(self) -> str:
        """Stop, and return the latency of each phase."""
        assert not self._task.done(), "a probe failed"
        self._task.cancel()
        return ", ".join(f"{name} p99 {quantiles(each, n=100)[98]:.0f} ms" for name, each in self.took_ms.items())


async def test_half_a_minute_without_the_database(
    tmp_path: Path, postgresql: Postgres, capsys: pytest.CaptureFixture[str]
) -> None:
    """No command fails while PostgreSQL is away for 30 s, and the SQL copy catches up afterwards."""
    url = await postgresql.create_database()
    async with serve(tmp_path / "data", "--limits", "off", "--database-url", url) as server:
        async with ServerLoad(server) as load:
            probe = LatencyProbe(server)
            await elapsed(AWAY_S / 3)
            postgresql.stop()
            probe.phase = "away"
            done = len(load.completed)
            await elapsed(AWAY_S)
            done = len(load.completed) - done
            delays = await probe.end()
            postgresql.start()
            await load.wait_for_progress(100)
            await load.finish()
        started = monotonic()
        await eventually(lambda: is_caught_up(server), timeout_s=120)
        lag_s = monotonic() - started
        assert load.errors == []
        assert done > 0
        await check_record(server, postgresql)
    with capsys.disabled():
        print(f"\n{done} tasks done in {AWAY_S} s without the database; level {lag_s:.1f} s after the load; {delays}")  # noqa: T201


async def test_an_outage_until_the_log_is_full(tmp_path: Path, postgresql: Postgres) -> None:
    """If an outage outlasts the event log, the gap is reported, health is degraded, and a rebuild recovers."""
    url = await postgresql.create_database()
    async with serve(tmp_path / "data", "--limits", "off", "--database-url", url) as server, server.client() as client:
        await client.call("task.create", text="recorded")
        await eventually(lambda: is_caught_up(server))
        async with store_of(server) as store:
            for name, field, value in (("meta", "test", 1), ("evmeta", "max", 500)):
                await store.command("HSET", prefix("default") + KEYS[name].tail, field, value)
        postgresql.stop()
        for at in range(700):
            await client.call("task.create", text=f"task {at}")
        postgresql.start()

        async def gaps() -> list[dict[str, Any]]:
            found = await client.call("event.list", types=["record.gap"], limit=1000)
            return list(found["events"])

        async def is_reported() -> bool:  # the event is written before the gap is saved
            return "lacks events" in str(await client.call("system.health"))

        (gap,) = await eventually(gaps, timeout_s=60)
        await eventually(is_reported)
        assert (await client.call("system.health"))["status"] == "degraded"
        saved = (await client.call("record.status"))["gap"]  # the event itself can trim the full log further
        assert parse_position(saved) >= parse_position(gap["payload"]["to"])
        async with server.client(token=server.operator_token) as operator:
            await run_steps(operator, "record.rebuild")
        await eventually(client.is_healthy)
        assert await differences(server) == []
