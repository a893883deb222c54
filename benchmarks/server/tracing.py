"""What traces and metrics cost: the CPU of a request with both, with metrics only, and without either.

`export` is a server that also sends its traces to an OpenTelemetry collector, which accepts them and does nothing.

    python -m benchmarks.server.tracing [--rounds 15] [--seconds 1] [--json]

Four servers with a store each get the same load in turn, so that each round compares neighbouring measurements. The
figures are medians over the rounds. `bytes per event` is what the event log takes in the memory of the store.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
import tempfile
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from statistics import median
from threading import Thread
from time import clock_gettime
from typing import TYPE_CHECKING, Any

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import prefix
from claudebench.testing import Server, serve

if TYPE_CHECKING:
    from collections.abc import Sequence

NO_METRICS = str(Path(__file__).with_name("no_metrics_app.py"))
VARIANTS: dict[str, dict[str, str]] = {
    "neither": {"CLAUDEBENCH_TRACING": "off", "CLAUDEBENCH_APP": NO_METRICS},
    "metrics": {"CLAUDEBENCH_TRACING": "off"},
    "both": {},
    "export": {"OTEL_EXPORTER_OTLP_ENDPOINT": ""},  # that of the collector
}
SCENARIOS = ("create", "pre_tool", "heartbeat")
GOAL_PERCENT = 3


async def measure(options: argparse.Namespace) -> dict[str, Any]:
    """Run all rounds and return the medians by scenario and variant."""
    samples: dict[tuple[str, str], list[dict[str, float]]] = {}
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tracing-")))
        VARIANTS["export"]["OTEL_EXPORTER_OTLP_ENDPOINT"] = start_collector()
        servers = {
            name: await stack.enter_async_context(serve(folder / name, "--limits", "off", env=env))
            for name, env in VARIANTS.items()
        }
        for number in range(options.rounds):
            for scenario in options.scenarios:
                for name in list(VARIANTS)[:: 1 if number % 2 else -1]:
                    samples.setdefault((scenario, name), []).append(
                        await run_load(servers[name], scenario, number, options)
                    )
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
        event_bytes = {name: await measure_event_bytes(server, options.scenarios) for name, server in servers.items()}
    return {
        "date": str(datetime.now(UTC).date()),
        "load": round(os.getloadavg()[0], 1),
        "python": sys.version.split()[0],
        "rows": [summarise(scenario, samples, event_bytes) for scenario in options.scenarios],
    }


class Collector(BaseHTTPRequestHandler):
    """Accepts all traces."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        """Read the request and return an empty reply."""
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Print nothing."""


def start_collector() -> str:
    """Run a collector until this process ends, and return its URL."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), Collector)
    Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


async def run_load(server: Server, scenario: str, number: int, options: argparse.Namespace) -> dict[str, float]:
    """Return the CPU time of a request in microseconds, and its latency."""
    before = cpu_us(server)
    load = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "claudebench.bench.load", "--url", server.url, "--workspace", workspace(scenario, number),
        "--scenario", scenario, "--connections", str(options.connections), "--seconds", str(options.seconds),
        stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    result = json.loads((await load.communicate())[0])
    assert not result["error"], result["error"]
    assert result["operations"], "no reply in time; this machine is too busy, or --seconds too short"
    return {"cpu_us": (cpu_us(server) - before) / result["requests"], "p50_ms": result["p50Ms"]}


def workspace(scenario: str, number: int) -> str:
    """Return the workspace of a round: the load checks that it creates all tasks there."""
    return f"{scenario.replace('_', '-')}-{number}"


def cpu_us(server: Server) -> float:
    """Return the CPU time of a server, from the clock of clock_getcpuclockid(3), which is exact (Linux only)."""
    return clock_gettime(~server.process.pid << 3 | 2) * 1e6


async def measure_event_bytes(server: Server, scenarios: Sequence[str]) -> dict[str, float]:
    """Return the memory that the store uses for an event of each scenario."""
    socket = json.loads((server.data_dir / "lock").read_text())["store"]["socket"]
    store = Connection(StoreAddress(socket=socket))
    await store.open()
    try:
        found = {}
        for scenario in scenarios:
            suffix = "-0" if scenario == "create" else ""  # its load uses several workspaces
            key = f"{prefix(workspace(scenario, 0) + suffix)}ev"
            count = await store.command("XLEN", key)
            found[scenario] = await store.command("MEMORY", "USAGE", key, "SAMPLES", 0) / count if count else 0.0
        return found
    finally:
        await store.close()


def summarise(
    scenario: str, samples: dict[tuple[str, str], list[dict[str, float]]], event_bytes: dict[str, dict[str, float]]
) -> dict[str, Any]:
    """Return the medians, and the median over the rounds of what each variant adds to the one before it."""

    def added_percent(name: str, base: str) -> float:
        pairs = zip(samples[scenario, name], samples[scenario, base], strict=True)
        return round(100 * median(each["cpu_us"] / other["cpu_us"] - 1 for each, other in pairs), 1)

    row: dict[str, Any] = {"scenario": scenario}
    for name in VARIANTS:
        found = samples[scenario, name]
        row[name] = {
            "cpu_us": round(median(each["cpu_us"] for each in found), 1),
            "p50_ms": round(median(each["p50_ms"] for each in found), 2),
            "event_bytes": round(event_bytes[name][scenario]),
        }
    return row | {
        "metrics_percent": added_percent("metrics", "neither"),
        "tracing_percent": added_percent("both", "metrics"),
        "export_percent": added_percent("export", "both"),
    }


def show(report: dict[str, Any]) -> None:
    """Print the report as a table."""
    print(f"Python {report['python']}, load of the machine {report['load']}")
    print(f"{'scenario':<10} {'with':<8} {'CPU us':>8} {'p50 ms':>8} {'bytes per event':>16}")
    for row in report["rows"]:
        for name in VARIANTS:
            each = row[name]
            figures = f"{each['cpu_us']:>8.1f} {each['p50_ms']:>8.2f} {each['event_bytes']:>16}"
            print(f"{row['scenario']:<10} {name:<8} {figures}")
        print(
            f"{'':<10} metrics add {row['metrics_percent']:+.1f} % CPU, traces {row['tracing_percent']:+.1f} % "
            f"(goal: at most {GOAL_PERCENT} %), their export {row['export_percent']:+.1f} %"
        )


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--connections", type=int, default=16)
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    report = asyncio.run(measure(options))
    if options.json:
        print(json.dumps(report, indent=1))
    else:
        show(report)


if __name__ == "__main__":
    main()
