"""Runs `claudebench bench`: measures a new server, and the limit of its store in the same round.

Absolute numbers depend on the load of the machine. So the report compares each rate with the store's maximum rate,
measured in the same round, and shows medians over all rounds. The exit code is 1 if a reply was wrong, but not if a
result misses its floor (the worst acceptable value).

CPU time and memory are summed over all processes of the server. Each measurement ends when the SQL record has caught
up.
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
from typing import TYPE_CHECKING, Any, Literal, TypedDict, cast
from urllib.parse import urlsplit

from click.exceptions import Exit
from msgspec import msgpack
from msgspec.structs import asdict
from rich.console import Console
from rich.table import Table

from claudebench.bench.machine import Machine, describe_machine
from claudebench.bench.progress import create_progress
from claudebench.bench.seed import StorePipeline, fill_store, task_create_command, task_create_commands
from claudebench.bench.usage import ProcessUsage, read_usage, wait_until_recorded
from claudebench.core.store.engine import find_program
from claudebench.errors import ClaudeBenchError
from claudebench.testing.server import Server, serve

if TYPE_CHECKING:
    from rich.progress import Progress

TargetLevel = Literal["goal", "floor", "no", "-"]
Measurements = dict[str, float]
MEASUREMENT_FORMATS: dict[str, str] = {
    "rate": "{:,.0f}/s",
    "ratio": "{:.2f} x limit",
    "p50Ms": "p50 {:g} ms",
    "p99Ms": "p99 {:g} ms",
    "seconds": "{:g} s",
    "mb": "{:,.0f} MB",
    "percent": "{:g} %",
}
HIGHER_IS_BETTER = frozenset({"rate", "ratio"})

FIRST_LIMIT_GUESS = 20_000  # operations per second, until the first round has measured the limit
SETTLED_AFTER_S = 2.5  # a server prepares itself in the background after it is ready
FLOOD_BYTES = 100 * 2**20
FLOOD_TIMEOUT_S = 10.0
NO_TOOL_NOTE = (
    "redis-benchmark and valkey-benchmark are not installed, so the limit was measured with a Python client and may be "
    "too low; run: apt-get install redis-tools"
)


@dataclass(frozen=True, slots=True, eq=False)
class BenchmarkRow:
    """A row of the report. `scenario` and `connections` describe its load, if it has one.

    `floor` has the worst acceptable measurements, and `goal` the desired ones.
    """

    name: str
    scenario: str = ""
    connections: int = 0
    floor: Measurements = field(default_factory=dict)
    goal: Measurements = field(default_factory=dict)
    stored_tasks: int = 0

    def level_met(self, measurements: Measurements) -> TargetLevel:
        """Return the highest level that the measurements meet: goal, floor or no; `-` without a floor."""
        if self.goal and _meets(measurements, self.floor | self.goal):
            return "goal"
        if not self.floor:
            return "-"
        return "floor" if _meets(measurements, self.floor) else "no"


def _meets(measurements: Measurements, limits: Measurements) -> bool:
    """Return whether every limited value was measured, and is at least as good as its limit."""
    for name, limit in limits.items():
        if name not in measurements:
            return False
        is_met = measurements[name] >= limit if name in HIGHER_IS_BETTER else measurements[name] <= limit
        if not is_met:
            return False
    return True


def format_limits(limits: Measurements) -> str:
    return ", ".join(MEASUREMENT_FORMATS[name].format(limit) for name, limit in limits.items())


STORE_LIMIT = BenchmarkRow("limit: the create script, 64 connections")
CREATE = BenchmarkRow("task.create, 64 connections", "create", 64, {"ratio": 0.36}, {"ratio": 0.5, "p99Ms": 25})
PRE_TOOL = BenchmarkRow("hook.pre_tool, 64 connections", "pre_tool", 64, {"ratio": 0.17}, {"ratio": 0.25})
UNRECORDED = BenchmarkRow(f"{PRE_TOOL.name}: `recorded: false`", floor={"percent": 1}, goal={"percent": 0})
PRE_TOOL_ALONE = BenchmarkRow("hook.pre_tool, alone", "pre_tool", connections=1, goal={"p50Ms": 0.5})
LOAD_ROWS = (
    CREATE,
    BenchmarkRow("task.create, alone", "create", connections=1),
    BenchmarkRow("flow create-claim-complete, 16 workers", "flow", 16),
    BenchmarkRow("flow create-claim-complete, 256 workers", "flow", 256),
    PRE_TOOL,
    PRE_TOOL_ALONE,
    BenchmarkRow("system.heartbeat, 64 connections", "heartbeat", 64),
    BenchmarkRow("GET /health, 64 connections", "health", 64),
    BenchmarkRow("task.list of 100, 1,000 stored, 16 connections", "list", 16, stored_tasks=1000),
    BenchmarkRow("task.list of 100, 100,000 stored, 16 connections", "list", 16, stored_tasks=100_000),
)
IDLE_MEMORY = BenchmarkRow("memory of the server, idle", floor={"mb": 81}, goal={"mb": 75})
LOADED_MEMORY = BenchmarkRow("memory of the server, loaded")
FLOODED_MEMORY = BenchmarkRow("memory of the server, after a 100 MB body")
EMPTY_START = BenchmarkRow("ready, nothing stored")
STORED_START = BenchmarkRow(
    "ready, 12,000 tasks stored", floor={"seconds": 1.7}, goal={"seconds": 0.8}, stored_tasks=12_000
)
ROWS = (STORE_LIMIT, *LOAD_ROWS, UNRECORDED, IDLE_MEMORY, LOADED_MEMORY, FLOODED_MEMORY, EMPTY_START, STORED_START)


class MeasuredRow(TypedDict):
    """The results of one `BenchmarkRow` in the JSON report."""

    name: str
    floor: str
    goal: str
    met: TargetLevel
    medians: Measurements
    rounds: list[Measurements]


class BenchmarkReport(TypedDict):
    """The JSON report of `claudebench bench`."""

    date: str
    machine: dict[str, Any]
    limitTool: str
    secondsPerRow: float
    rows: list[MeasuredRow]
    wrongAnswers: list[str]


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
    # For each round, by row name; the current round is last.
    results: list[dict[str, Measurements]] = field(default_factory=list)
    wrong_answers: list[str] = field(default_factory=list)

    async def run(self) -> None:
        bar = self.progress.add_task("", total=self.rounds * len(self.rows))
        for number in range(1, self.rounds + 1):
            self.results.append({})
            with tempfile.TemporaryDirectory(prefix="claudebench-bench-") as folder:
                await BenchmarkRound(self, number, bar, Path(folder)).run()

    def medians(self) -> dict[str, Measurements]:
        return {row.name: _medians(self.rounds_of(row)) for row in self.rows}

    def rounds_of(self, row: BenchmarkRow) -> list[Measurements]:
        """Return a row's measurements from each round that has them."""
        return [round_results[row.name] for round_results in self.results if row.name in round_results]


@dataclass(slots=True)
class BenchmarkRound:
    """One round: rows on a loaded server, then the start times of another one."""

    bench: BenchmarkRun
    number: int
    bar: Any  # the id of the progress bar
    folder: Path  # temporary, for the servers' data

    async def run(self) -> None:
        """Measure the selected rows once: first those that share a server under load, then the start times."""
        if {STORE_LIMIT, *LOAD_ROWS, IDLE_MEMORY, LOADED_MEMORY, FLOODED_MEMORY} & set(self.bench.rows):
            async with serve(self.folder / "loaded", "--limits", "off") as server:
                await self._measure_loaded(server)
        if {EMPTY_START, STORED_START} & set(self.bench.rows):
            await self._measure_starts()

    async def _measure_loaded(self, server: Server) -> None:
        """Measure the selected rows on one server: idle memory, the store's limit, each load, and memory afterwards."""
        if IDLE_MEMORY in self.bench.rows:
            await asyncio.sleep(SETTLED_AFTER_S)
            self._save(IDLE_MEMORY, {"mb": server_usage(server).mb})
        for row in (STORE_LIMIT, *LOAD_ROWS):
            if row in self.bench.rows:
                await self._measure_row(server, row)
        self._save(LOADED_MEMORY, {"mb": server_usage(server).mb})
        if FLOODED_MEMORY in self.bench.rows:
            self._show_progress(FLOODED_MEMORY)
            await asyncio.to_thread(flood, server.url)
            self._save(FLOODED_MEMORY, {"mb": server_usage(server).mb})

    async def _measure_row(self, server: Server, row: BenchmarkRow) -> None:
        """Run and save one row. `STORE_LIMIT` must come first in a round, because other rates are divided by it."""
        self._show_progress(row)
        workspace = f"row-{ROWS.index(row)}"
        if row.stored_tasks:
            await asyncio.to_thread(_store_tasks, server, workspace, row.stored_tasks)
        # Warm up: under sustained load, the server starts a second process for the SQL record.
        if row in (CREATE, PRE_TOOL):
            await measure_load(server, row, f"{workspace}-warm-up", self.bench.seconds)
        if row is STORE_LIMIT:
            measurements, error = await self._measure_limit(server)
        else:
            measurements, error = await measure_load(server, row, workspace, self.bench.seconds)
            if limit := self.bench.results[-1][STORE_LIMIT.name]["rate"]:
                measurements["ratio"] = measurements["rate"] / limit
        if error:
            self.bench.wrong_answers.append(f"{row.name}, round {self.number}: {error}")
        self._save(row, measurements)
        if row is PRE_TOOL:
            self._save(UNRECORDED, {"percent": measurements["unrecordedPercent"]})

    async def _measure_limit(self, server: Server) -> tuple[Measurements, str]:
        """Measure how fast the store alone runs the create script. Also return the first wrong reply, or ''."""
        StorePipeline(_store_socket(server)).close()  # loads the script into the store
        tool = self.bench.limit_tool
        seconds = self.bench.seconds
        before_s = read_usage(server.store_pid).cpu_s
        if tool == "built-in":
            measurements, error = await run_load_process(64, seconds, "--store", str(_store_socket(server)))
        else:
            # The tool takes a number of calls, not a duration, so estimate it from the first round.
            rate = self.bench.results[0].get(STORE_LIMIT.name, {}).get("rate", FIRST_LIMIT_GUESS)
            measurements = await run_redis_benchmark(tool, _store_socket(server), int(rate * seconds))
            error = ""
        store_us = (read_usage(server.store_pid).cpu_s - before_s) * 1e6 / max(measurements["requests"], 1)
        return measurements | {"storeUs": store_us}, error

    async def _measure_starts(self) -> None:
        """Time a server's start with an empty store, fill the store, and time a second start."""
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
        """Store a row's result for this round and advance the progress bar, unless the row was not selected."""
        if row in self.bench.rows:
            self.bench.results[-1][row.name] = {name: round(value, 3) for name, value in measurements.items()}
            self.bench.progress.advance(self.bar)


async def measure_load(server: Server, row: BenchmarkRow, workspace: str, seconds: float) -> tuple[Measurements, str]:
    """Run the load of a row, and return its measurements and the first wrong reply, or ''.

    The rate and the CPU time include the wait for the SQL record. `replyRate` is the rate without it.
    """
    server_s = server_usage(server).cpu_s
    store_s = read_usage(server.store_pid).cpu_s
    arguments = ("--url", server.url, "--scenario", row.scenario, "--workspace", workspace)
    measured, error = await run_load_process(row.connections, seconds, *arguments)
    await wait_until_recorded(server)
    started_s = measured.pop("startedS")
    ended_s = measured.pop("endedS")
    requests = max(measured["requests"], 1)
    load_s = ended_s - started_s
    until_recorded_s = max(perf_counter(), ended_s) - started_s
    return measured | {
        "replyRate": measured["rate"],
        "rate": measured["rate"] * load_s / until_recorded_s,
        "serverUs": (server_usage(server).cpu_s - server_s) * 1e6 / requests,
        "storeUs": (read_usage(server.store_pid).cpu_s - store_s) * 1e6 / requests,
        "unrecordedPercent": 100 * measured["unrecorded"] / requests,
    }, error


def server_usage(server: Server) -> ProcessUsage:
    return read_usage(server.pid, without=server.store_pid)


async def run_load_process(connections: int, seconds: float, *arguments: str) -> tuple[Measurements, str]:
    """Run the load generator, and return its measurements and the first wrong reply, or ''."""
    sizes = ("--connections", str(connections), "--seconds", str(seconds))
    result = jsonlib.loads(await _run_process(sys.executable, "-P", "-m", "claudebench.bench.load", *arguments, *sizes))
    error = result.pop("error")
    return {name: value for name, value in result.items() if value is not None}, error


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
    if json:
        sys.stdout.write(jsonlib.dumps(document) + "\n")
    else:
        print_report(bench, document)
    if save:
        save.write_text(jsonlib.dumps(document, indent=2) + "\n", encoding="utf-8")
    if bench.wrong_answers:
        raise Exit(1)


def select_rows(only: str | None) -> tuple[BenchmarkRow, ...]:
    """Return the rows whose name contains `only`. The rows that they are computed from are added."""
    rows = {row for row in ROWS if not only or only.lower() in row.name.lower()}
    if not rows:
        raise BenchFailed(f"no row matches {only!r}; choose from: {'; '.join(row.name for row in ROWS)}")
    if UNRECORDED in rows:
        rows.add(PRE_TOOL)
    if rows.intersection(LOAD_ROWS):
        rows.add(STORE_LIMIT)
    return tuple(row for row in ROWS if row in rows)


def build_report(bench: BenchmarkRun) -> BenchmarkReport:
    medians = bench.medians()
    return {
        "date": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "machine": asdict(bench.machine),
        "limitTool": bench.limit_tool,
        "secondsPerRow": bench.seconds,
        "rows": [
            {
                "name": row.name,
                "floor": format_limits(row.floor),
                "goal": format_limits(row.goal),
                "met": row.level_met(medians[row.name]),
                "medians": medians[row.name],
                "rounds": bench.rounds_of(row),
            }
            for row in bench.rows
        ],
        "wrongAnswers": bench.wrong_answers,
    }


NUMBER_COLUMNS = ("per second", "p50 ms", "p99 ms", "ratio", "server µs", "store µs")
COLUMNS = ("row", *NUMBER_COLUMNS, "floor", "goal", "met")


def print_report(bench: BenchmarkRun, document: BenchmarkReport) -> None:
    table = Table(title=f"medians of {bench.rounds} rounds of {bench.seconds:g} s", title_justify="left")
    for name in COLUMNS:
        table.add_column(name, justify="right" if name in NUMBER_COLUMNS else "left")
    for row in document["rows"]:
        table.add_row(*format_row(row))
    console = Console() if sys.stdout.isatty() else Console(width=200)
    console.print(table)
    console.print(_format_footer(bench), highlight=False)


def format_row(row: MeasuredRow) -> list[str]:
    """Return the cells of a row of the document, for `COLUMNS`."""
    names = ("rate", "p50Ms", "p99Ms", "ratio", "serverUs", "storeUs")
    cells = (_format_cell(row["medians"], name) for name in names)
    return [row["name"], *cells, row["floor"], row["goal"], row["met"]]


def _format_cell(measurements: Measurements, name: str) -> str:
    if name == "rate" and measurements and "rate" not in measurements:
        # A row without a load has a single measurement, such as memory, which is shown in this column.
        unit, value = next(iter(measurements.items()))
        return MEASUREMENT_FORMATS[unit].format(round(value, 2))
    if name not in measurements:
        return ""
    return f"{measurements[name]:,.0f}" if name in ("rate", "serverUs", "storeUs") else f"{measurements[name]:.2f}"


def _format_footer(bench: BenchmarkRun) -> str:
    lines = [
        "ratio: rate / limit of the same round; µs: CPU time per request in all processes; both include the SQL record",
        f"{bench.machine}; limit by {bench.limit_tool}",
    ]
    if bench.limit_tool == "built-in":
        lines.append(NO_TOOL_NOTE)
    if bench.wrong_answers:
        lines += [f"WRONG ANSWER: {answer}" for answer in bench.wrong_answers]
    else:
        lines.append("all replies were checked and correct")
    return "\n".join(lines)


async def run_redis_benchmark(tool: str, path: Path, calls: int) -> Measurements:
    """Measure calls of the create script with redis-benchmark or valkey-benchmark.

    Raises:
        BenchFailed: the tool failed, or the store returned errors.
    """
    *command, task = task_create_command("bench")
    # The tool cuts its input at a NUL byte. A large struct's header has one, but a small dictionary's does not.
    packed_task = msgpack.encode(msgpack.decode(cast("bytes", task)))
    options = ("-s", str(path), "-c", "64", "-n", str(calls), "--csv", "-e", "-x")  # -x: the task is sent to stdin
    output = await _run_process(tool, *options, *map(str, command), stdin=packed_task)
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
    """Send `start` once and `data` many times. It is no error if the server closes the connection meanwhile."""
    with suppress(OSError), socket.create_connection(address, timeout=FLOOD_TIMEOUT_S) as connection:
        connection.sendall(start)
        for _ in range(times):
            connection.sendall(data)
        connection.recv(4096)


async def _run_process(*command: str, stdin: bytes = b"") -> str:
    """Run a program and return its output. Raise BenchFailed if it fails, and kill it if this call is cancelled."""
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
    """Return the socket of a server's own store, which the server writes into its lock file."""
    return Path(jsonlib.loads((server.data_dir / "lock").read_text())["store"]["socket"])


def _find_benchmark_tool() -> str | None:
    return find_program("valkey-benchmark") or find_program("redis-benchmark")


def _medians(rounds: list[Measurements]) -> Measurements:
    values_by_name: dict[str, list[float]] = {}
    for measurements in rounds:
        for name, value in measurements.items():
            values_by_name.setdefault(name, []).append(value)
    return {name: statistics.median(values) for name, values in values_by_name.items()}
