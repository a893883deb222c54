"""Reads a server's CPU time and memory, and waits for its SQL record to catch up."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import psutil

from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from claudebench.testing.client import RawClient
    from claudebench.testing.server import Server

RECORDED_WITHIN_S = 600.0


class ProcessUsage(NamedTuple):
    """CPU time since the start, and resident memory. Pages that processes share count once for each."""

    cpu_s: float
    mb: float


def read_usage(pid: int, without: int | None = None) -> ProcessUsage:
    """Return the usage of a process and its descendants, except for the tree of `without`, such as a server's store.

    The CPU time includes descendants that have ended, except on macOS.
    """
    cpu_s = 0.0
    resident = 0
    waiting = [pid]
    while waiting:
        with suppress(psutil.NoSuchProcess):
            process = psutil.Process(waiting.pop())
            waiting += [child.pid for child in process.children() if child.pid != without]
            times = process.cpu_times()
            cpu_s += times.user + times.system + times.children_user + times.children_system
            resident += process.memory_info().rss
    return ProcessUsage(cpu_s, resident / 2**20)


async def wait_until_recorded(server: Server) -> None:
    """Wait until the SQL record has the events of all workspaces."""

    async def is_recorded(client: RawClient) -> bool:
        return not (await client.commands.record.status()).behind_ms

    async with server.client(token=server.operator_token) as operator:
        names = await operator.commands.record.list_workspaces()
    for workspace in names.workspaces:
        async with server.client(token=server.operator_token, workspace=workspace) as client:
            await eventually(partial(is_recorded, client), RECORDED_WITHIN_S)
