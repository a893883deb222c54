"""A start that fails or is interrupted leaves neither the server nor its store running."""

from __future__ import annotations

import asyncio
import signal
from contextlib import suppress
from typing import TYPE_CHECKING

import psutil
import pytest
from tests.support.processes import with_open
from tests.support.stores import python_path

from claudebench.testing import Server, eventually
from claudebench.testing.server import NO_STORE_ERRORS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

# An app is imported before the store is spawned, so it can break a later step of the same start.
APP = """
import asyncio, gc, os, re, signal
from pkgutil import resolve_name
from claudebench import on

@on("*")
async def an_app_declares_something(event): ...

async def hang(*arguments, **options):
    await asyncio.Event().wait()

def fail(*arguments, **options):
    raise RuntimeError("broken by a test")

async def all_written(store):
    return True

async def suspend_store_and_fail(connection, *arguments):
    resolve_name("claudebench.core.store.server:EmbeddedStore")._wait_until_written = all_written
    os.kill(int(re.search(rb"process_id:(.+)", await connection.command("INFO", "server"))[1]), signal.SIGSTOP)
    fail()

async def finish_after_sigterm(record):
    server = next(each for each in gc.get_objects() if type(each).__name__ == "HttpServer")
    server.tasks.add(asyncio.create_task(asyncio.sleep(0.2)))  # a request, for which it waits without its listener
    os.kill(os.getpid(), signal.SIGTERM)
    await server.stopping.wait()
    await asyncio.sleep(0)

resolve_name("claudebench.core.store.server").STOP_WITHIN_S = 2.0
setattr(resolve_name("{owner}"), "{name}", {fault})
"""
STEPS = {
    "the note of its pid": ("claudebench.core.store.datadir:DataDir", "set_store_process"),
    "the first answer": ("claudebench.core.store.server:EmbeddedStore", "_is_ready"),
    "the disk reserve": ("claudebench.core.store.disk_reserve:DiskReserve", "check"),
    "the sync thread": ("claudebench.core.store.fsync:FsyncThread", "start"),
    "the connection": ("claudebench.core.store.connection:Connection", "open"),
    "the format": ("claudebench.server.store", "check_schema_version"),
    "the record": ("claudebench.server.record:ServerRecord", "reconcile_store"),
    "the composition": ("claudebench.server.app:App", "_compose"),
    "the ready line": ("claudebench.server.run", "_print_ready"),
}
HANGS = ["the first answer", "the connection", "the format"]


class BrokenServer(Server):
    """A server whose start fails at one step."""

    def __init__(self, folder: Path, step: str, fault: str) -> None:
        """Write the app that injects the fault."""
        owner, name = STEPS[step]
        (folder / "faults.py").write_text(APP.format(owner=owner, name=name, fault=fault))
        super().__init__(folder / "data", "--app", "faults", env=python_path(folder))

    @property
    def stores(self) -> list[int]:
        """The process ids of its store."""
        return with_open(self.data_dir / "store.lock")

    @property
    def store_is_suspended(self) -> bool:
        """Whether its store was started and then suspended."""
        with suppress(*NO_STORE_ERRORS, psutil.NoSuchProcess):
            return bool(psutil.Process(self.store_pid).status() == psutil.STATUS_STOPPED)
        return False


@pytest.fixture
async def folder(tmp_path: Path) -> AsyncIterator[Path]:
    """A temporary folder whose store processes are killed after the test."""
    yield tmp_path
    for pid in with_open(tmp_path / "data" / "store.lock"):
        with suppress(psutil.NoSuchProcess):
            psutil.Process(pid).kill()


@pytest.mark.parametrize("step", STEPS)
async def test_failed_start_stops_the_store(folder: Path, step: str) -> None:
    """An error after the store was started is reported, and the store is stopped."""
    server = BrokenServer(folder, step, "fail")
    with pytest.raises(RuntimeError, match="broken by a test"):
        await server.start()
    assert (server.data_dir / "store.log").exists()
    assert not server.stores


@pytest.mark.parametrize("step", HANGS)
async def test_interrupted_start_stops_the_store(folder: Path, step: str) -> None:
    """SIGTERM during a start stops the store, and the server exits with 0."""
    server = BrokenServer(folder, step, "hang")
    starting = asyncio.create_task(server.start())
    await eventually(lambda: server.stores and hasattr(server, "process"))
    server.process.send_signal(signal.SIGTERM)
    with pytest.raises(RuntimeError, match="the server ended with 0"):
        await starting
    assert not server.stores


async def test_interrupted_failed_start_stops_the_store(folder: Path) -> None:
    """SIGTERM does not interrupt a failed start that is stopping its store."""
    server = BrokenServer(folder, "the format", "suspend_store_and_fail")
    starting = asyncio.create_task(server.start())
    await eventually(lambda: server.store_is_suspended and hasattr(server, "process"))
    server.process.send_signal(signal.SIGTERM)
    with pytest.raises(RuntimeError, match="the server ended with 0"):
        await starting
    assert not server.stores


async def test_start_that_finishes_after_sigterm_exits_cleanly(folder: Path) -> None:
    """SIGTERM at the end of a start is no error, although the listener is closed when the app becomes ready."""
    server = BrokenServer(folder, "the record", "finish_after_sigterm")
    with pytest.raises(RuntimeError, match="the server ended with 0"):
        await server.start()
    assert not server.stores
