"""Under load, the record is written in larger batches and by a second process."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

import psutil
import pytest
from tests.integration.record_checks import check_record
from tests.scripts.server_load import ServerLoad

from claudebench.core.record import projector
from claudebench.server import record_process
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.postgres import Postgres

PLANTED = {"PYTEST_PLANTED": "tests.integration.core.record.test_record_under_load"}
NEEDS_CORES = pytest.mark.skipif(os.cpu_count() == 1, reason="with one core, the server writes the record itself")


def plant() -> None:
    """Make each event count as load. With `PYTEST_LONG_PAUSE`, the projector then pauses for an hour."""
    patch = pytest.MonkeyPatch()
    if "PYTEST_LONG_PAUSE" in os.environ:
        patch.setattr(projector, "LOAD_EVENTS", 1)
        patch.setattr(projector, "LOAD_POLL_S", 3_600.0)
        return
    for name, value in {"CHECK_EVERY_S": 0.1, "LOAD_PER_S": 1, "LOAD_CHECKS": 1, "QUIET_PER_S": 1}.items():
        patch.setattr(record_process, name, value)
    patch.setattr(record_process, "RESTART_AFTER_S", 0.1)
    # Keep the quiet period as long as the limit for a batch. Else a slow batch looks like the end of the load.
    patch.setattr(record_process, "QUIET_CHECKS", round(record_process.REPLY_WITHIN_S / record_process.CHECK_EVERY_S))


def find_writer(server: Server) -> psutil.Process | None:
    """Return the second process once it has opened the database."""
    for child in psutil.Process(server.pid).children():
        with suppress(psutil.Error):
            has_file = any(each.path.endswith("record.db") for each in child.open_files())
            if record_process.PROGRAM in child.cmdline() and (has_file or child.net_connections("tcp")):
                return child
    return None


def has_ended(process: psutil.Process) -> bool:
    """Whether a process has ended. Nobody may wait for the child of a killed server."""
    with suppress(psutil.NoSuchProcess):
        return bool(process.status() == psutil.STATUS_ZOMBIE)
    return True


async def check_audit(server: Server) -> None:
    """Check that the audit is intact, and that its head reaches the last row."""
    async with server.client(token=server.operator_token) as client:

        async def has_head() -> bool:
            result = await client.call("audit.verify")
            assert result["intact"]
            return bool(result["head"]["seq"] == result["last"])

        await eventually(has_head)


@NEEDS_CORES
async def test_second_process_writes_while_there_is_load(tmp_path: Path) -> None:
    """A process writes the record under load, is replaced after a kill and ends with the load; no event is lost."""
    async with serve(tmp_path / "data", env=PLANTED) as server:
        async with ServerLoad(server) as load:
            (await eventually(lambda: find_writer(server))).kill()
            await eventually(lambda: "the server writes it again" in server.log_path.read_text())
            writer = await eventually(lambda: find_writer(server))
            await load.wait_for_progress()
            await load.finish()
        await eventually(lambda: not writer.is_running())
        await check_record(server)
        await check_audit(server)
    assert server.log_path.read_text().count("the server writes it again") == 1


@NEEDS_CORES
async def test_second_process_ends_with_the_server(tmp_path: Path, postgresql: Postgres) -> None:
    """The process ends with a killed server although its database hangs, and with a stopped server."""
    async with serve(tmp_path / "data", "--database-url", await postgresql.create_database(), env=PLANTED) as server:
        async with ServerLoad(server) as load:
            writer = await eventually(lambda: find_writer(server))
            postgresql.pause()
            try:
                await load.wait_for_progress()
                await server.kill()
                await eventually(lambda: has_ended(writer))
            finally:
                postgresql.resume()
            await server.start()
            writer = await eventually(lambda: find_writer(server))
            await load.wait_for_progress()
            assert await server.stop() == 0
            assert not writer.is_running()
            await server.start()
            await load.finish()
        await check_record(server, postgresql)
        await check_audit(server)


async def test_waiting_read_ends_the_pause(tmp_path: Path) -> None:
    """A read with `after` does not wait for the pause that fills the batches."""
    async with serve(tmp_path / "data", env=PLANTED | {"PYTEST_LONG_PAUSE": "1"}) as server, server.client() as client:
        await client.call("task.create", text="first")

        async def is_recorded() -> bool:
            return bool((await client.call("record.status"))["position"])

        await eventually(is_recorded)
        task = await client.call("task.create", text="second")
        assert await client.call("task.history", id=task["id"], after=client.position, timeoutMs=20_000)
