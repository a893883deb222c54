"""Tests of a full disk, on a small file system (mounting it needs root)."""

from __future__ import annotations

import os
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

from claudebench.errors import LimitReached
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = [pytest.mark.soak, pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")]
FILL_MB = 64
PAYLOAD = "x" * 4000


@pytest.fixture
async def small_disk_server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server whose data directory is a file system of 64 MB."""
    with _mounted(tmp_path / "disk") as disk:
        async with serve(disk / "data", "--limits", "off") as server:
            yield server


@contextmanager
def _mounted(folder: Path) -> Iterator[Path]:
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={FILL_MB}m", "tmpfs", folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def _fill(folder: Path) -> Path:
    """Fill the disk up to the reserve."""
    filler = folder / "ballast"
    with filler.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(65_536))
        except OSError:
            return filler


async def _create_until_refused(client: RawClient) -> list[str]:
    acknowledged: list[str] = []
    while True:
        try:
            task = await client.call("task.create", text="a task", metadata={"payload": PAYLOAD})
        except LimitReached:
            return acknowledged
        acknowledged.append(task["id"])


@pytest.mark.parametrize("end", ["stop", "kill the store"])
async def test_a_full_disk_loses_no_acknowledged_task(small_disk_server: Server, end: str) -> None:
    """Tasks that were acknowledged while the disk filled up are kept, and new ones are refused until there is space."""
    async with small_disk_server.client() as client:
        acknowledged = [(await client.call("task.create", text="before"))["id"]]
        filler = _fill(small_disk_server.data_dir)
        acknowledged += await _create_until_refused(client)
        assert (await client.call("system.health"))["services"]["disk"] is False
        if end == "stop":
            assert await small_disk_server.stop() == 0
            filler.unlink()
            await small_disk_server.start()
        else:
            small_disk_server.kill_store()
            filler.unlink()
    async with small_disk_server.client() as client:
        await eventually(client.is_healthy, timeout_s=30)
        for task in acknowledged:
            assert (await client.call("task.get", id=task))["id"] == task
        fresh = await eventually(lambda: _created(client), timeout_s=30)
        assert fresh not in acknowledged


async def test_a_server_starts_on_a_full_disk(small_disk_server: Server) -> None:
    """A server that was stopped starts again although the disk is full, and refuses new tasks."""
    async with small_disk_server.client() as client:
        task = (await client.call("task.create", text="before"))["id"]
    assert await small_disk_server.stop() == 0
    _fill(small_disk_server.data_dir)
    await small_disk_server.start()
    async with small_disk_server.client() as client:
        assert (await client.call("task.get", id=task))["text"] == "before"
        assert await _created(client) == ""


async def _created(client: RawClient) -> str:
    try:
        return str((await client.call("task.create", text="after"))["id"])
    except LimitReached:
        return ""
