"""A running server of one commit: sends it the workload, and divides its CPU time by command and layer."""

from __future__ import annotations

import ctypes
import json
import sys
import time
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Mapping
from statistics import fmean
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import psutil
from benchmarks.compare.layers import LUA, STORE, THREADS, find_layer
from benchmarks.compare.workload import CONNECTIONS, Workload

from claudebench.bench.seed import StorePipeline
from claudebench.bench.usage import read_usage

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.testing.server import Server

Process = Literal["server", "store"]
PROCESSES: tuple[Process, Process] = ("server", "store")
ALL_COMMANDS = "all, with background work"
SLOWLOG_ENTRIES = 100_000


class CostPart(NamedTuple):
    """What needs CPU time: the function or Lua script `name` of a layer, while a process handles a command."""

    command: str
    process: Process
    layer: str
    name: str


Costs = Mapping[CostPart, float]
"""The CPU time of one commit in one round, in microseconds per request."""


class MeasuredServer:
    def __init__(self, server: Server) -> None:
        self._workload = Workload(server.url)
        self._workload.prepare()
        self._store = StorePipeline(json.loads((server.data_dir / "lock").read_text())["store"]["socket"])
        self._store.call("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", SLOWLOG_ENTRIES)
        self._server = server
        self._clocks = (cpu_clock(server.pid), cpu_clock(server.store_pid))
        self.begin()

    def begin(self) -> None:
        """Begin to measure. What ran before has warmed up the server."""
        self._began, self._children_began_s = self._read_clocks(), self._children_cpu_s()
        self._cpu_ns: Counter[tuple[str, Process]] = Counter()
        self._groups: list[tuple[int, int, str]] = []  # begin, end, command
        self._script_us: dict[tuple[str, str], list[int]] = defaultdict(list)  # by command and hash

    def send_group(self, command: str) -> None:
        """Send a command on each connection, and wait for the replies."""
        begin_ns = time.monotonic_ns()
        before = self._read_clocks()
        self._workload.send_group(command)
        self._groups.append((begin_ns, time.monotonic_ns(), command))
        self._add_cpu(command, before)

    def read_script_times(self, command: str) -> None:
        """Assign the scripts that ran since the last call to `command`."""
        for _, _, duration_us, arguments, *_ in self._store.call("SLOWLOG", "GET", -1):
            if arguments[0].upper() in (b"EVALSHA", b"FCALL"):
                self._script_us[command, arguments[1].decode()].append(duration_us)
        self._store.call("SLOWLOG", "RESET")

    def end(self) -> None:
        self._add_cpu(ALL_COMMANDS, self._began)
        self._cpu_ns[ALL_COMMANDS, "server"] += int((self._children_cpu_s() - self._children_began_s) * 1e9)
        self._workload.close()
        self._store.close()

    def costs(self, profile: dict[str, Any]) -> Costs:
        """Return the measurements. `profile` is the file that `profiled_server.py` has written."""
        requests = Counter(command for _, _, command in self._groups)
        requests[ALL_COMMANDS] = len(self._groups)
        used_ns = self._python_ns(profile["samples"]) + self._script_ns(profile["scripts"])
        rest_ns = self._cpu_ns.copy()
        for part, part_ns in used_ns.items():
            rest_ns[part.command, part.process] -= int(part_ns)
        for (command, process), part_ns in rest_ns.items():
            used_ns[CostPart(command, process, THREADS if process == "server" else STORE, "")] = part_ns
        return {part: part_ns / 1000 / requests[part.command] / CONNECTIONS for part, part_ns in used_ns.items()}

    def _children_cpu_s(self) -> float:
        """Return the CPU time of the server's child processes, which is too coarse to divide by command."""
        server = psutil.Process(self._server.pid)
        running = (child.pid for child in server.children() if child.pid != self._server.store_pid)
        return float(sum(server.cpu_times()[2:4]) + sum(read_usage(pid).cpu_s for pid in running))

    def _read_clocks(self) -> tuple[int, int]:
        server, store = self._clocks
        return server(), store()

    def _add_cpu(self, command: str, before: tuple[int, int]) -> None:
        for process, earlier, later in zip(PROCESSES, before, self._read_clocks(), strict=True):
            self._cpu_ns[command, process] += later - earlier

    def _python_ns(self, samples: list[tuple[int, int, str, str]]) -> Counter[CostPart]:
        parts: Counter[CostPart] = Counter()
        for at_ns, cpu_ns, file, function in samples:
            index = bisect_right(self._groups, at_ns, key=lambda group: group[0]) - 1
            if index < 0:
                continue
            layer = find_layer(file)
            name = f"{function} ({file})" if file else ""
            parts[CostPart(ALL_COMMANDS, "server", layer, name)] += cpu_ns
            _, end_ns, command = self._groups[index]
            if at_ns <= end_ns:
                parts[CostPart(command, "server", layer, name)] += cpu_ns
        return parts

    def _script_ns(self, titles: dict[str, str]) -> Counter[CostPart]:
        parts: Counter[CostPart] = Counter()
        for (command, sha), durations_us in self._script_us.items():
            # The store measures time, not CPU time. The longest quarter is left out, as other programs ran meanwhile.
            ordered = sorted(durations_us)
            total_ns = int(fmean(ordered[: -(len(ordered) // 4) or None]) * len(ordered) * 1000)
            for each in (command, ALL_COMMANDS):
                parts[CostPart(each, "store", LUA, titles.get(sha, f"script {sha[:9]}"))] += total_ns
        return parts


def cpu_clock(pid: int) -> Callable[[], int]:
    """Return a function that returns the CPU time of a process in nanoseconds."""
    if sys.platform == "linux":  # psutil counts in units of 10 ms there
        clock = ctypes.c_int()
        if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
            raise ProcessLookupError(error, f"process {pid} has no CPU clock")
        return lambda: time.clock_gettime_ns(clock.value)
    process = psutil.Process(pid)
    return lambda: int(sum(process.cpu_times()[:2]) * 1e9)
