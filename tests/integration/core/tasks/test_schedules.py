"""Schedules on real servers: across the death of a server and a restore, and from the command line.

To let a run become due, the tests move the time of the next run in the store into the past.
"""

from __future__ import annotations

import asyncio
import json
import signal
from collections import Counter
from datetime import datetime
from time import time
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command
from tests.integration.core.tasks.test_tasks import redis

from claudebench import Job, Worker
from claudebench.cli.commands.schedule import find_local_zone
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.asyncio
MINUTE_MS = 60_000
SCHEDULES, RUNS = 4, 100  # task.list returns at most 500 tasks


async def make_due(store: Connection, name: str, minutes: int, workspace: str = "default") -> None:
    """Let the next run of a schedule be due for some minutes."""
    key = prefix(workspace) + KEYS["schedules"].tail
    await store.command("ZADD", key, "XX", int(time()) * 1000 - minutes * MINUTE_MS, name)


async def store_of(server: Server) -> Connection:
    """Return a connection to the embedded store of a server."""
    lock = json.loads((server.data_dir / "lock").read_text())
    connection = Connection(StoreAddress(socket=lock["store"]["socket"]))
    await connection.open()
    return connection


async def runs(client: RawClient) -> Counter[tuple[str, str]]:
    """Return how many tasks each occurrence of each schedule has."""
    tasks = (await client.call("task.list", limit=1000))["tasks"]
    return Counter((task["metadata"]["schedule"], task["metadata"]["scheduledFor"]) for task in tasks)


@pytest.mark.needs("redis-server")
async def test_each_occurrence_runs_once_when_a_server_stops_responding(tmp_path: Path) -> None:
    """A second server finishes the work of one that was suspended in its midst, and the first one repeats nothing."""
    async with redis(tmp_path) as url, serve(tmp_path / "first", "--redis-url", url) as first:
        store = Connection(StoreAddress.from_url(url))
        await store.open()
        async with first.client() as client:
            for number in range(SCHEDULES):
                await client.call(
                    "schedule.create", name=f"s-{number}", every="1m", missed="all", task={"text": "do it"}
                )
        for number in range(SCHEDULES):  # the first of them were due 99 minutes ago
            key = prefix("default") + KEYS["schedules"].tail
            await store.command("ZINCRBY", key, -RUNS * MINUTE_MS, f"s-{number}")
        pending = prefix("default") + KEYS["ls"].tail.format(status="pending", order="created")
        while not await store.command("ZCARD", pending):
            pass
        first.process.send_signal(signal.SIGSTOP)  # on a busy machine, this can be after the last run

        async with serve(tmp_path / "second", "--redis-url", url) as second, second.client() as client:

            async def all_ran() -> bool:
                return bool((await client.call("task.count"))["pending"] >= SCHEDULES * RUNS)

            await eventually(all_ran)
            first.process.send_signal(signal.SIGCONT)
            async with first.client() as woken:
                await woken.call("task.count")
            found = await runs(client)
        assert set(found.values()) == {1}
        assert len(found) == SCHEDULES * RUNS
        await store.close()


@pytest.mark.valkey
async def test_a_restored_server_runs_no_schedule_until_it_is_resumed(tmp_path: Path) -> None:
    """After a restore, due schedules wait for `claudebench event delivery resume`, which can skip missed runs."""
    async with serve(tmp_path / "original") as server, server.client() as client:
        for name in ("a", "b"):
            await client.call("schedule.create", name=name, cron="0 0 1 1 *", task={"text": name})
        assert (await run_command(tmp_path, "data", "backup", "b", "--data-dir", server.data_dir)).code == 0
    assert (await run_command(tmp_path, "data", "restore", "b", "--data-dir", "copy")).code == 0

    async with serve(tmp_path / "copy") as server, server.client() as client:
        store = await store_of(server)
        await make_due(store, "a", 60)
        options = ("--url", server.url, "--token-file", server.data_dir / "token")
        await client.call("schedule.trigger", name="b")  # a request works during the pause
        assert (await client.call("task.count"))["pending"] == 1

        assert "run claudebench event delivery resume" in (await client.call("schedule.get", name="a"))["problem"]

        await run_command(tmp_path, "event", "delivery", "resume", "--skip-backlog", *options)

        async def is_handled() -> bool:
            return bool((await client.call("schedule.get", name="a"))["history"])

        await eventually(is_handled)
        (missed,) = (await client.call("schedule.get", name="a"))["history"]
        assert missed["outcome"] == "missed"
        await make_due(store, "a", 0)
        await eventually(lambda: has_task(client, "a"))
        await store.close()


async def has_task(client: RawClient, text: str) -> bool:
    """Return whether there is a task with this text."""
    return bool((await client.call("task.list", textPrefix=text))["tasks"])


async def test_the_schedule_commands(shared: Server, tmp_path: Path) -> None:
    """Each `schedule` command works as its help says, and errors name the option and show a valid value."""
    workspace = uuid4().hex

    async def run(*args: str) -> Any:
        environment = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace}
        return await run_command(tmp_path, "schedule", *args, environment=environment)

    added = await run("add", "nightly", "--cron", "0 2 * * *", "--requires", "a,b", "--", "Update", "the docs", "--now")
    assert (added.code, added.err) == (0, "")
    assert "Update the docs --now" in added.out
    wrong = await run("add", "other", "--cron", "2 * * *", "x")
    assert wrong.err.startswith("claudebench: --cron: ")
    assert '"0 9 * * 1-5"' in wrong.err
    assert "cron" in (await run("add", "other", "x")).err

    assert (await run("run", "nightly")).out == "name\tnightly\ntaskId\tt-1\n"
    async with shared.client(workspace=workspace) as client:
        next_run = (await client.call("schedule.get", name="nightly"))["nextRun"]
    local_time = datetime.fromisoformat(next_run).astimezone().strftime("%a %Y-%m-%d %H:%M:%S")
    heading, row = (await run("list")).out.splitlines()
    assert heading.split("\t") == ["name", "state", "times", "next run (local time)", "last task", "text"]
    assert row == f"nightly\tactive\t0 2 * * * {find_local_zone()}\t{local_time}\tt-1 pending\tUpdate the docs --now"
    assert "paused" in (await run("pause", "nightly")).out
    assert "active" in (await run("resume", "nightly")).out
    shown = (await run("show", "nightly")).out
    assert shown.count(f"\n{local_time}\n") == 1
    assert "triggered\tt-1" in shown
    assert (await run("remove", "nightly")).code == 0
    assert "no schedule nightly" in (await run("remove", "nightly")).err


async def test_a_scheduled_task_follows_its_function(shared: Server) -> None:
    """It gets the retry policy of the latest worker's decorator, except for what its schedule sets."""
    workspace = uuid4().hex

    async def start_and_stop_worker(**options: Any) -> None:
        worker = Worker(url=shared.url, workspace=workspace)

        @worker.task(**options)
        def pay(job: Job) -> None: ...

        running = asyncio.create_task(worker.run_async())
        async with worker.async_client:
            task = await pay.enqueue_async()
            await task.result_async()
        running.cancel()
        await asyncio.wait([running])

    async def run_schedule(**fields: int) -> tuple[int, int | None]:
        template = {"text": "Pay", "type": "pay", **fields}
        await client.call("schedule.create", name="pay", every="1d", task=template, replace=True)
        run = await client.call("schedule.trigger", name="pay")
        task = await client.call("task.get", id=run["taskId"])
        return task["maxAttempts"], task.get("timeoutMs")

    async with shared.client(workspace=workspace) as client:
        await start_and_stop_worker(retries=0, timeout_s=300)
        assert await run_schedule() == (1, 300_000)
        assert await run_schedule(maxAttempts=3) == (3, 300_000)

        await start_and_stop_worker()
        assert await run_schedule() == (3, None)
