"""Runs `claudebench bench`: measures a new server, and the limit of its store in the same round.

Absolute numbers depend on the load of the machine. So the report compares each rate with the limit measured in the same
round, and shows medians over all rounds. The exit code is 1 if a reply was wrong, but not if a floor was missed.
"""

from __future__ import annotations

import asyncio
import csv
import json as jsonlib
import socket
import statistics
import sys
import tempfile
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from time import perf_counter
from typing import TYPE_CHECKING, Any, Literal, cast
from urllib.parse import urlsplit

import psutil
from click.exceptions import Exit
from msgspec.structs import asdict
from rich.console import Console
from rich.table import Table

from claudebench.bench.machine import Machine, describe_machine
from claudebench.bench.progress import create_progress
from claudebench.bench.seed import StorePipeline, fill_store, task_create_command, task_create_commands
from claudebench.core.store.engine import find_program
from claudebench.errors import ClaudeBenchError
from claudebench.testing.server import Server, serve

if TYPE_CHECKING:
    from rich.progress import Progress

MeasurementName = Literal["rate", "ratio", "p50Ms", "p99Ms", "seconds", "mb"]
TargetLevel = Literal["goal", "floor", "no", "-"]
Measurements = dict[str, float]
MEASUREMENT_FORMATS: dict[str, str] = {
    "rate": "{:,.0f}/s",
    "ratio": "{:.2f} x limit",
    "p50Ms": "p50 {:g} ms",
    "p99Ms": "p99 {:g} ms",
    "seconds": "{:g} s",
    "mb": "{:,.0f} MB",
}
HIGHER_IS_BETTER = frozenset({"rate", "ratio"})

FIRST_LIMIT_GUESS = 20_000  # operations per second, until the first round has measured the limit
FLOOD_BYTES = 100 * 2**20
FLOOD_TIMEOUT_S = 10.0
NO_TOOL_NOTE = (
    "redis-benchmark and valkey-benchmark are not installed, so the limit was measured with a Python client and may be "
    "too low; run: apt-get install redis-tools"
)


@dataclass(frozen=True, slots=True)
class BenchmarkTarget:
    """A limit for one measurement of a row."""

    measurement: MeasurementName
    limit: float

    def is_met(self, measurements: Measurements) -> bool:
        """Whether the measurement is within the limit. A missing measurement is not."""
        value = measurements.get(self.measurement)
        if value is None:
            return False
        return value >= self.limit if self.measurement in HIGHER_IS_BETTER else value <= self.limit

    def __str__(self) -> str:
        return MEASUREMENT_FORMATS[self.measurement].format(self.limit)


@dataclass(frozen=True, slots=True)
class BenchmarkRow:
    """A row of the report. `scenario` and `connections` describe its load, if it has one."""

    name: str
    scenario: str = ""
    connections: int = 0
    floor: tuple[BenchmarkTarget, ...] = ()
    goal: tuple[BenchmarkTarget, ...] = ()
    stored_tasks: int = 0

    def level_met(self, measurements: Measurements) -> TargetLevel:
        """Return the highest level that the measurements meet: goal, floor or no; `-` without a floor."""
        if self.goal and all(target.is_met(measurements) for target in (*self.floor, *self.goal)):
            return "goal"
        if not self.floor:
            return "-"
        return "floor" if all(target.is_met(measurements) for target in self.floor) else "no"


def rate(limit: float) -> BenchmarkTarget:
    return BenchmarkTarget("rate", limit)


def ratio(limit: float) -> BenchmarkTarget:
    return BenchmarkTarget("ratio", limit)


def p50(limit: float) -> BenchmarkTarget:
    return BenchmarkTarget("p50Ms", limit)


def p99(limit: float) -> BenchmarkTarget:
    return BenchmarkTarget("p99Ms", limit)


def seconds(limit: float) -> BenchmarkTarget:
    return BenchmarkTarget("seconds", limit)


def mb(limit: float) -> BenchmarkTarget:
    return BenchmarkTarget("mb", limit)


STORE_LIMIT = BenchmarkRow("limit: EVALSHA create, 64 connections", connections=64)
LOAD_ROWS = (
    BenchmarkRow("task.create, 64 connections", "create", 64, (ratio(0.22), p99(25)), (ratio(0.4),)),
    BenchmarkRow("task.create, alone", "create", 1),
    BenchmarkRow("flow create-claim-complete, 16 workers", "flow", 16, (rate(2000),), (rate(3500),)),
    BenchmarkRow("flow create-claim-complete, 256 workers", "flow", 256, (rate(2000),), (rate(3500),)),
    BenchmarkRow("hook.pre_tool, 64 connections", "pre_tool", 64, (rate(5000), p99(25)), (rate(9000),)),
    BenchmarkRow("hook.pre_tool, alone", "pre_tool", 1, (p50(1),)),
    BenchmarkRow("system.heartbeat, 64 connections", "heartbeat", 64, (rate(6000),), (ratio(0.4),)),
    BenchmarkRow("GET /health, 64 connections", "health", 64, (rate(6000),), (ratio(0.4),)),
    BenchmarkRow("task.list of 100, 1,000 stored, 16 connections", "list", 16, stored_tasks=1000),
    BenchmarkRow(
        "task.list of 100, 100,000 stored, 16 connections",
        "list",
        16,
        (rate(1200),),
        (rate(2500),),
        stored_tasks=100_000,
    ),
)
IDLE_MEMORY = BenchmarkRow("memory of the server, idle", floor=(mb(90),))
LOADED_MEMORY = BenchmarkRow("memory of the server, loaded", floor=(mb(150),))
FLOODED_MEMORY = BenchmarkRow("memory of the server, after a 100 MB body", floor=(mb(150),))
EMPTY_START = BenchmarkRow("ready, nothing stored", floor=(seconds(2),))
STORED_START = BenchmarkRow("ready, 12,000 tasks stored", floor=(seconds(2),), goal=(seconds(1),), stored_tasks=12_000)
ROWS = (STORE_LIMIT, *LOAD_ROWS, IDLE_MEMORY, LOADED_MEMORY, FLOODED_MEMORY, EMPTY_START, STORED_START)


class BenchFailed(ClaudeBenchError):
    """The benchmark could not run."""


@dataclass(slots=True)
class BenchmarkRun:
    """The options and results of `claudebench bench`."""

    seconds: float
    rounds: int
    rows: tuple[BenchmarkRow, ...]
    progress: Progress
    machine: Machine = field(default_factory=describe_machine)
    limit_tool: str = field(default_factory=lambda: _find_benchmark_tool() or "built-in")
    results: list[dict[str, Measurements]] = field(default_factory=list)
    wrong_answers: list[str] = field(default_factory=list)

    async def run(self) -> None:
        bar = self.progress.add_task("", total=self.rounds * len(self.rows))
        for number in range(1, self.rounds + 1):
            self.results.append({})
            with tempfile.TemporaryDirectory(prefix="claudebench-bench-") as folder:
                await BenchmarkRound(self, number, bar, Path(folder)).run()

    def medians(self) -> dict[str, Measurements]:
        return {row.name: _medians([each[row.name] for each in self.results if row.name in each]) for row in self.rows}


@dataclass(slots=True)
class BenchmarkRound:
    """One round: rows on a loaded server, then the start times of another one."""

    bench: BenchmarkRun
    number: int
    bar: Any
    folder: Path

    async def run(self) -> None:
        if {STORE_LIMIT, *LOAD_ROWS, IDLE_MEMORY, LOADED_MEMORY, FLOODED_MEMORY} & set(self.bench.rows):
            async with serve(self.folder / "loaded", "--limits", "off") as server:
                await self._measure_loaded(server)
        if {EMPTY_START, STORED_START} & set(self.bench.rows):
            await self._measure_starts()

    async def _measure_loaded(self, server: Server) -> None:
        self._save(IDLE_MEMORY, {"mb": server.resident_mb})
        for row in (STORE_LIMIT, *LOAD_ROWS):
            if row in self.bench.rows:
                await self._measure_row(server, row)
        self._save(LOADED_MEMORY, {"mb": server.resident_mb})
        if FLOODED_MEMORY in self.bench.rows:
            self._show_progress(FLOODED_MEMORY)
            await asyncio.to_thread(flood, server.url)
            self._save(FLOODED_MEMORY, {"mb": server.resident_mb})

    async def _measure_row(self, server: Server, row: BenchmarkRow) -> None:
        self._show_progress(row)
        workspace = f"row-{ROWS.index(row)}"
        if row.stored_tasks:
            await asyncio.to_thread(_store_tasks, server, workspace, row.stored_tasks)
        cpu_before_s = _cpu_s(server)
        measurements = await (
            self._measure_limit(server) if row is STORE_LIMIT else self._run_scenario(server, row, workspace)
        )
        cpu_used_s = [later - earlier for earlier, later in zip(cpu_before_s, _cpu_s(server), strict=True)]
        if requests := measurements.get("requests"):
            costs = {
                name: cpu_s * 1e6 / requests for name, cpu_s in zip(("serverUs", "storeUs"), cpu_used_s, strict=False)
            }
            measurements |= {name: us for name, us in costs.items() if row is not STORE_LIMIT or name == "storeUs"}
        if row is not STORE_LIMIT and (limit := self.bench.results[-1][STORE_LIMIT.name].get("rate")):
            measurements["ratio"] = measurements["rate"] / limit
        self._save(row, measurements)

    async def _measure_limit(self, server: Server) -> Measurements:
        StorePipeline(_store_socket(server)).close()  # loads the script into the store
        if self.bench.limit_tool == "built-in":
            return await self._run_load(STORE_LIMIT, "--store", str(_store_socket(server)))
        rate = self.bench.results[0].get(STORE_LIMIT.name, {}).get("rate", FIRST_LIMIT_GUESS)
        return await run_redis_benchmark(self.bench.limit_tool, _store_socket(server), int(rate * self.bench.seconds))

    async def _run_scenario(self, server: Server, row: BenchmarkRow, workspace: str) -> Measurements:
        return await self._run_load(row, "--url", server.url, "--scenario", row.scenario, "--workspace", workspace)

    async def _run_load(self, row: BenchmarkRow, *arguments: str) -> Measurements:
        sizes = ("--connections", str(row.connections), "--seconds", str(self.bench.seconds))
        result = jsonlib.loads(
            await _run_process(sys.executable, "-P", "-m", "claudebench.bench.load", *arguments, *sizes)
        )
        if error := result.pop("error"):
            self.bench.wrong_answers.append(f"{row.name}, round {self.number}: {error}")
        return {name: value for name, value in result.items() if value is not None}

    async def _measure_starts(self) -> None:
        server = Server(self.folder / "restarted")
        for row in (EMPTY_START, STORED_START):
            self._show_progress(row)
            started = perf_counter()
            await server.start()
            try:
                self._save(row, {"seconds": perf_counter() - started})
                if row is EMPTY_START:
                    await asyncio.to_thread(_store_tasks, server, "default", STORED_START.stored_tasks)
            finally:
                await server.stop()

    def _show_progress(self, row: BenchmarkRow) -> None:
        self.bench.progress.update(self.bar, description=f"round {self.number}/{self.bench.rounds} · {row.name}")

    def _save(self, row: BenchmarkRow, measurements: Measurements) -> None:
        if row in self.bench.rows:
            self.bench.results[-1][row.name] = {name: round(value, 3) for name, value in measurements.items()}
            self.bench.progress.advance(self.bar)


def run(*, seconds: float, rounds: int, only: str | None, save: Path | None, json: bool) -> None:
    """Run the benchmark, and print and save the report.

    Raises:
        BenchFailed: `only` matches no row, or a benchmark tool failed.
        Exit: with code 1, because a reply was wrong.
    """
    if save:
        save.touch()  # fails now if it cannot be written
    with create_progress() as progress:
        bench = BenchmarkRun(seconds, rounds, select_rows(only), progress)
        asyncio.run(bench.run())
    document = build_report(bench)
    print(jsonlib.dumps(document)) if json else print_report(bench, document)
    if save:
        save.write_text(jsonlib.dumps(document, indent=2) + "\n", encoding="utf-8")
    if bench.wrong_answers:
        raise Exit(1)


def select_rows(only: str | None) -> tuple[BenchmarkRow, ...]:
    """Return the rows whose name contains `only`. Load rows need the store limit, which is added to them."""
    rows = [row for row in ROWS if not only or only.lower() in row.name.lower()]
    if not rows:
        raise BenchFailed(f"no row matches {only!r}; choose from: {'; '.join(row.name for row in ROWS)}")
    needs_limit = STORE_LIMIT not in rows and any(row in LOAD_ROWS for row in rows)
    return (STORE_LIMIT, *rows) if needs_limit else tuple(rows)


def build_report(bench: BenchmarkRun) -> dict[str, Any]:
    medians = bench.medians()
    return {
        "date": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "machine": asdict(bench.machine),
        "limitTool": bench.limit_tool,
        "secondsPerRow": bench.seconds,
        "rows": [
            {
                "name": row.name,
                "floor": ", ".join(map(str, row.floor)),
                "goal": ", ".join(map(str, row.goal)),
                "met": row.level_met(medians[row.name]),
                "medians": medians[row.name],
                "rounds": [each[row.name] for each in bench.results if row.name in each],
            }
            for row in bench.rows
        ],
        "wrongAnswers": bench.wrong_answers,
    }


COLUMNS = ("row", "per second", "p50 ms", "p99 ms", "ratio", "server µs", "store µs", "floor", "goal", "met")


def print_report(bench: BenchmarkRun, document: dict[str, Any]) -> None:
    table = Table(title=f"medians of {bench.rounds} rounds of {bench.seconds:g} s", title_justify="left")
    for name in COLUMNS:
        table.add_column(name, justify="right" if name in COLUMNS[1:7] else "left")
    for row in document["rows"]:
        table.add_row(*format_row(row))
    console = Console() if sys.stdout.isatty() else Console(width=200)
    console.print(table)
    console.print(_format_footer(bench, document), highlight=False)


def format_row(row: dict[str, Any]) -> list[str]:
    """Return the cells of a row of the document, for `COLUMNS`."""
    names = ("rate", "p50Ms", "p99Ms", "ratio", "serverUs", "storeUs")
    cells = (_format_cell(row["medians"], name) for name in names)
    return [row["name"], *cells, row["floor"], row["goal"], row["met"]]


def _format_cell(measurements: Measurements, name: str) -> str:
    if name == "rate" and name not in measurements:  # rows without a load have a size or a duration instead
        name = "mb" if "mb" in measurements else "seconds"
        return MEASUREMENT_FORMATS[name].format(round(measurements[name], 2)) if name in measurements else ""
    if name not in measurements:
        return ""
    return f"{measurements[name]:,.0f}" if name in ("rate", "serverUs", "storeUs") else f"{measurements[name]:.2f}"


def _format_footer(bench: BenchmarkRun, document: dict[str, Any]) -> str:
    lines = [
        "ratio: rate / limit of the same round; server µs, store µs: CPU time per request",
        f"{bench.machine}; limit by {bench.limit_tool}",
    ]
    if unrecorded := sum(each.get("unrecorded", 0) for row in document["rows"] for each in row["rounds"]):
        lines.append(f"{unrecorded:,.0f} tool calls were allowed before their event was stored (`recorded: false`)")
    lines += [NO_TOOL_NOTE] if bench.limit_tool == "built-in" else []
    lines += [f"WRONG ANSWER: {each}" for each in bench.wrong_answers] or ["all replies were checked and correct"]
    return "\n".join(lines)


async def run_redis_benchmark(tool: str, path: Path, calls: int) -> Measurements:
    """Measure calls of the create script with redis-benchmark or valkey-benchmark.

    Raises:
        BenchFailed: the tool failed, or the store returned errors.
    """
    *command, task = task_create_command("bench")
    options = ("-s", str(path), "-c", "64", "-n", str(calls), "--csv", "-e", "-x")  # -x: the task is sent to stdin
    output = await _run_process(tool, *options, *map(str, command), stdin=cast("bytes", task))
    header, *rows = [line for line in csv.reader(output.splitlines()) if len(line) > 1]
    if header[:1] != ["test"] or len(rows) != 1:
        raise BenchFailed(f"{tool} printed unexpected output: {output[:500]}")
    values = dict(zip(header, rows[0], strict=True))
    names = {"rate": "rps", "p50Ms": "p50_latency_ms", "p95Ms": "p95_latency_ms", "p99Ms": "p99_latency_ms"}
    return {"requests": calls} | {name: float(values[column]) for name, column in names.items()}


def flood(url: str) -> None:
    """Send a body of 100 MB twice: with a declared length, and in chunks. The server should close the connection."""
    parts = urlsplit(url)
    head = f"POST /rpc HTTP/1.1\r\nHost: {parts.netloc}\r\nContent-Type: application/json\r\n"
    declared = f"{head}Content-Length: {FLOOD_BYTES}\r\n\r\n".encode()
    chunked = f"{head}Transfer-Encoding: chunked\r\n\r\n".encode()
    block = b"x" * 2**16
    for start, data in ((declared, block), (chunked, b"%x\r\n%b\r\n" % (len(block), block))):
        _send_repeatedly((parts.hostname or "", parts.port or 0), start, data, FLOOD_BYTES // len(block))


def _send_repeatedly(address: tuple[str, int], start: bytes, data: bytes, times: int) -> None:
    with suppress(OSError), socket.create_connection(address, timeout=FLOOD_TIMEOUT_S) as connection:
        connection.sendall(start)
        for _ in range(times):
            connection.sendall(data)
        connection.recv(4096)


async def _run_process(*command: str, stdin: bytes = b"") -> str:
    process = await asyncio.create_subprocess_exec(
        *command, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        output, errors = await process.communicate(stdin)
    except BaseException:
        with suppress(ProcessLookupError):
            process.kill()
        raise
    if process.returncode:
        raise BenchFailed(
            f"{' '.join(command[:4])} failed with exit code {process.returncode}: {errors.decode()[-500:]}"
        )
    return output.decode()


def _store_tasks(server: Server, workspace: str, count: int) -> None:
    with StorePipeline(_store_socket(server)) as pipeline:
        fill_store(pipeline, task_create_commands(workspace, count))


def _store_socket(server: Server) -> Path:
    return Path(jsonlib.loads((server.data_dir / "lock").read_text())["store"]["socket"])


def _find_benchmark_tool() -> str | None:
    return find_program("valkey-benchmark") or find_program("redis-benchmark")


def _cpu_s(server: Server) -> list[float]:
    times = [psutil.Process(pid).cpu_times() for pid in (server.process.pid, server.store_pid)]
    return [used.user + used.system for used in times]


def _medians(rounds: list[Measurements]) -> Measurements:
    names = dict.fromkeys(name for measurements in rounds for name in measurements)
    return {name: statistics.median(each[name] for each in rounds if name in each) for name in names}
