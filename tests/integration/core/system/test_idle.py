"""An idle server is quiet, and wakes for what is due. Its loops pause for an hour here, unless something wakes them.

The tests read the log from the store, because a command would wake the server.
"""

from __future__ import annotations

import asyncio
import re
from functools import partial
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration import early_idle
from tests.integration.testing.test_faults import connected

from claudebench.core.domains.instances.instances import InstanceStore
from claudebench.core.store.connection import parse_info
from claudebench.core.store.idle import WRITE_COUNT
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.testing import Server, Store, eventually, faults, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.postgres import Postgres

    from claudebench.core.store.connection import Connection

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.valkey]

COUNTS = re.compile(r"^claudebench_(script|event_loop_lag)_seconds_count(?!.*usage\.list)\S* (\d+)", re.MULTILINE)
"""The metrics themselves read the usage of today, so that script is left out."""


class IdleServer:
    """The only server of a store, and another connection to that store."""

    def __init__(self, server: Server, connection: Connection, clock: faults.Clock | None) -> None:
        """`clock` is that of the store, if it can be set."""
        self.server = server
        self.connection = connection
        self.clock = clock

    async def count_work(self) -> tuple[int, int, int]:
        """Return the calls of scripts, the writes to the store, and the ticks of the event loop monitor."""
        async with self.server.client() as client:
            found = COUNTS.findall((await client.get("/metrics")).body.decode())
        scripts, ticks = (sum(int(n) for name, n in found if name == each) for each in ("script", "event_loop_lag"))
        return scripts, int(parse_info(await self.connection.command("INFO", "persistence"))[WRITE_COUNT]), ticks

    async def is_quiet(self) -> bool:
        """Return whether the server runs no script and writes nothing for longer than its polls normally pause."""
        *before, ticks_before = await self.count_work()
        await asyncio.sleep(1.1)
        *after, ticks = await self.count_work()
        return after == before and ticks - ticks_before in {1, 2}

    async def count_events(self, workspace: str, type_: str, *, above: int = 0) -> int:
        """Return by how much the number of events of a type is above another number."""
        entries: list[tuple[bytes, list[bytes]]] = await self.connection.command(
            "XRANGE", prefix(workspace) + KEYS["ev"].tail, "-", "+"
        )
        return sum(fields[1] == type_.encode() for _, fields in entries) - above


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def idle(tmp_path_factory: pytest.TempPathFactory, postgresql: Postgres) -> AsyncIterator[IdleServer]:
    """A server with a record. It has an open session, a task that waits for an hour, and a worker that is offline."""
    path = tmp_path_factory.mktemp("idle")
    clock = faults.Clock(path / "clock") if faults.find_clock_library() else None
    async with Store(path / "store", clock.environment if clock else None) as store, connected(store) as connection:
        options = ("--redis-url", store.url(), "--database-url", await postgresql.create_database())
        async with serve(path / "data", *options, env=early_idle.ENVIRONMENT) as server:
            async with server.client(workspace="agents") as client:
                await client.call("task.create", text="now")
                await client.call("task.create", text="later", delayMs=3_600_000)
                await client.call("hook.pre_tool", tool="Bash", params={"command": "ls"}, sessionId="s", cwd="/work")
            async with server.client(workspace="workers") as client:
                await client.call("system.register", instanceId="w", roles=[], deadAfterMs=1_000)
            yield IdleServer(server, connection, clock)


async def test_an_idle_server_is_quiet_until_anybody_writes_to_the_store(idle: IdleServer) -> None:
    """A worker that comes back without a notification, and then dies again, is declared dead."""
    await eventually(partial(idle.count_events, "workers", "instance.offline"))
    await eventually(idle.is_quiet)

    await InstanceStore(idle.connection).heartbeat(Origin("workers", "w"))

    await eventually(partial(idle.count_events, "workers", "instance.offline", above=1))


async def test_a_schedule_runs_while_the_server_is_idle(idle: IdleServer) -> None:
    """An idle server wakes when the next run of a schedule is due."""
    async with idle.server.client(workspace="schedules") as client:
        await client.call("schedule.create", name="s", every="10s", task={"text": "do it"})
        await eventually(idle.is_quiet)
        runs = await idle.count_events("schedules", "task.created")

        await eventually(partial(idle.count_events, "schedules", "task.created", above=runs))
        await client.call("schedule.delete", name="s")


@pytest.mark.needs("libfaketime")
async def test_a_jump_of_the_clock_wakes_an_idle_server(idle: IdleServer) -> None:
    """After the machine slept, a delayed task becomes ready at once, and the open session stays alive."""
    assert idle.clock
    await eventually(idle.is_quiet)

    async with idle.clock.step(86_400):
        await eventually(partial(idle.count_events, "agents", "task.delay_ended"))
    assert not await idle.count_events("agents", "instance.offline")


async def test_a_new_server_finds_the_idle_one(idle: IdleServer, tmp_path: Path) -> None:
    """A new server and an idle one find each other, and the idle one keeps the role of the projector."""
    async with idle.server.client(token=idle.server.operator_token) as client:
        before = await client.call("record.status")
        await eventually(idle.is_quiet)

        env = {"CLAUDEBENCH_AUDIT_KEY_FILE": str(idle.server.data_dir / "audit.key")}
        async with serve(tmp_path / "data", *idle.server.options, env=env) as new:
            async with new.client(token=new.operator_token) as operator:
                assert len((await operator.call("fleet.get"))["servers"]) == 2
            await eventually(lambda: _counts_servers(idle.server, 2))
        after = await client.call("record.status")
    assert (after["holder"], after["term"]) == (before["holder"], before["term"])


async def _counts_servers(server: Server, count: int) -> bool:
    async with server.client() as client:
        return f"\nclaudebench_servers {count}\n" in (await client.get("/metrics")).body.decode()
