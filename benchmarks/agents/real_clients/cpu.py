"""The CPU time of ClaudeBench's processes."""

from __future__ import annotations

import time
from collections import defaultdict
from contextlib import suppress

import psutil

COMMAND_HOOK_CLIENTS = ("gemini", "copilot")  # the others start no program of ours for a call
PARTS = ("server", "undo", "store", "bridge")
ENDED = "ended"
"""The client's children that have ended: its tools' commands and its hook programs. Linux reports steps of 10 ms."""


def read_cpu_ms(server_pid: int | None, client_pid: int) -> dict[str, float]:
    """Return the CPU time so far of each of `PARTS`, and of `ENDED`."""
    used: dict[str, float] = defaultdict(float)
    for process in _family(server_pid) if server_pid else ():
        with suppress(psutil.NoSuchProcess, OSError):
            used[_name_part(process)] += _own_ms(process) + _ended_children_ms(process)
    for process in _family(client_pid):
        with suppress(psutil.NoSuchProcess, OSError):
            used[ENDED] += _ended_children_ms(process)
            if process.name().startswith("python") and "mcp_stdio" in " ".join(process.cmdline()):
                used["bridge"] += _own_ms(process)
    return used


def _family(pid: int) -> list[psutil.Process]:
    process = psutil.Process(pid)
    return [process, *process.children(recursive=True)]


def _name_part(process: psutil.Process) -> str:
    if process.name().startswith(("valkey", "redis")):
        return "store"
    return "undo" if "claudebench.agents.undo" in " ".join(process.cmdline()) else "server"


def _own_ms(process: psutil.Process) -> float:
    clock = (~process.pid << 3) | 2  # what clock_getcpuclockid(3) returns, which Python lacks
    return time.clock_gettime_ns(clock) / 1e6


def _ended_children_ms(process: psutil.Process) -> float:
    times = process.cpu_times()
    return float(times.children_user + times.children_system) * 1000
