"""The load generator: keeps N connections busy, and checks every reply.

    python -m claudebench.bench.load --url http://127.0.0.1:7420 --scenario create --connections 64 --seconds 3

Each connection sends a request as soon as the last one is answered. The generator runs in its own process and prints
one line of JSON. `loadUs` is its own CPU time per request. With `--store SOCKET` it calls the create script on the
socket of the store, which measures the store's maximum rate on machines where redis-benchmark is not installed.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import sys
from functools import partial
from time import perf_counter_ns, process_time_ns
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import urlsplit

import hiredis
import httptools
import uvloop

from claudebench.bench.patterns.scenarios import CALL_SCENARIOS
from claudebench.bench.scenarios import (
    SCENARIOS,
    LoadStats,
    RequestEncoder,
    Scenario,
    ScenarioSession,
    WrongAnswer,
    check_counts,
)
from claudebench.bench.seed import pack_command, task_create_command

if TYPE_CHECKING:
    from collections.abc import Callable

WARMUP_SHARE = 0.2
WARMUP_MAX_S = 0.5
REPLY_TIMEOUT_S = 30.0
OK = 200


class LoadConnection(asyncio.Protocol):
    """A connection that sends a scenario's requests and passes it the replies, until the scenario ends."""

    def __init__(self, scenario: Scenario[None]) -> None:
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._scenario = scenario
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._on_reply(None)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(WrongAnswer(f"the server closed a connection: {exc}"))

    def _on_reply(self, body: bytes | None) -> None:
        """Pass a reply to the scenario, and send its next request. None starts the scenario."""
        try:
            self._transport.write(self._scenario.send(cast("bytes", body)))
        except StopIteration:
            self.done.set_result(None)
            self._transport.close()
        except WrongAnswer as error:
            self.done.set_exception(error)
            self._transport.abort()


class HttpLoadConnection(LoadConnection):
    """A load connection over HTTP. It ignores headers, because `ResponseReader` would add 1.7 µs to each request."""

    def __init__(self, scenario: Scenario[None]) -> None:
        super().__init__(scenario)
        self._parts: list[bytes] = []
        self._parser = httptools.HttpResponseParser(self)

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_body(self, part: bytes) -> None:
        self._parts.append(part)

    def on_message_complete(self) -> None:
        """Pass a complete response to the scenario. An error status is wrapped, so that the scenario rejects it."""
        body = b"".join(self._parts)
        self._parts.clear()
        if self._parser.get_status_code() != OK:
            body = b'{"status":%d,"body":%b}' % (self._parser.get_status_code(), body or b"null")
        self._on_reply(body)


class StoreLoadConnection(LoadConnection):
    """A load connection directly to the store, with the Redis protocol."""

    def __init__(self, scenario: Scenario[None]) -> None:
        super().__init__(scenario)
        self._reader = hiredis.Reader()

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        reply = self._reader.gets()
        if reply is not False:  # False means that it is incomplete
            self._on_reply(reply)


def store_scenario(stats: LoadStats) -> Scenario[None]:
    """Call the store's create script directly until the time is up, timing and checking each reply."""
    command = pack_command(task_create_command(stats.workspace))
    while stats.is_running():
        started = perf_counter_ns()
        stats.requests += 1
        reply: Any = yield command
        stats.add_sample(started)
        if type(reply) is not list or type(reply[0]) is not bytes:
            raise WrongAnswer(f"the create script returned {reply!r}")


async def run_load(options: argparse.Namespace) -> dict[str, Any]:
    """Run the load and return the measurements. `error` is the first wrong reply, or ''."""
    stats = LoadStats(options.workspace, options.seconds, min(WARMUP_MAX_S, options.seconds * WARMUP_SHARE))
    stats.list_params = json.loads(options.params)
    encoder = RequestEncoder(urlsplit(options.url).netloc)
    # Garbage collection pauses in this process would be measured as the server's latency.
    gc.disable()
    started_ns = process_time_ns()
    error = ""
    try:
        await _run(options, _connection_factories(options, encoder, stats))
    except (WrongAnswer, OSError, TimeoutError) as cause:
        error = str(cause) or f"no reply within {REPLY_TIMEOUT_S:.0f} s after the end"
    load_us = (process_time_ns() - started_ns) / 1000 / max(stats.requests, 1)
    if not error and not options.store:
        error = await _check_counts(options, encoder, stats)
    counts = {"requests": stats.requests, "unrecorded": stats.unrecorded}
    times = {"startedS": stats.started_ns / 1e9, "endedS": stats.until_ns / 1e9, "loadUs": round(load_us, 1)}
    return summarise_samples(stats.samples, options.seconds) | counts | times | {"error": error}


def _connection_factories(
    options: argparse.Namespace, encoder: RequestEncoder, stats: LoadStats
) -> list[Callable[[], LoadConnection]]:
    """Return a factory for each connection: to the store with `--store`, else to the server with its scenario."""
    if options.store:
        return [lambda: StoreLoadConnection(store_scenario(stats))] * options.connections
    scenario = (SCENARIOS | CALL_SCENARIOS)[options.scenario]
    sessions = (ScenarioSession(encoder, stats, n) for n in range(options.connections))
    return [partial(HttpLoadConnection, scenario(session)) for session in sessions]


async def _run(options: argparse.Namespace, factories: list[Callable[[], LoadConnection]]) -> None:
    """Open all connections, and wait until their scenarios have ended."""
    protocols = await asyncio.gather(*(_connect(options, factory) for factory in factories))
    async with asyncio.timeout(options.seconds + REPLY_TIMEOUT_S):
        await asyncio.gather(*(protocol.done for protocol in protocols))


async def _connect(options: argparse.Namespace, factory: Callable[[], LoadConnection]) -> LoadConnection:
    loop = asyncio.get_running_loop()
    if options.store:
        _, connection = await loop.create_unix_connection(factory, options.store)
    else:
        address = urlsplit(options.url)
        _, connection = await loop.create_connection(factory, address.hostname, address.port)
    return connection


async def _check_counts(options: argparse.Namespace, encoder: RequestEncoder, stats: LoadStats) -> str:
    """Compare the server's task counts with ours. Return an error message, or '' if they agree."""
    try:
        await _run(options, [lambda: HttpLoadConnection(check_counts(ScenarioSession(encoder, stats, index=0)))])
    except (WrongAnswer, OSError, TimeoutError) as error:
        return str(error) or "the tasks were not counted in time"
    return ""


def summarise_samples(samples_ns: list[int], seconds: float) -> dict[str, Any]:
    """Return the number of operations, their rate, and percentiles of their latency in milliseconds."""
    ordered = sorted(samples_ns)
    summary: dict[str, Any] = {"operations": len(ordered), "rate": round(len(ordered) / seconds, 1)}
    for name, share in (("p50Ms", 0.5), ("p95Ms", 0.95), ("p99Ms", 0.99), ("maxMs", 1.0)):
        index = min(int(share * len(ordered)), len(ordered) - 1)
        summary[name] = round(ordered[index] / 1e6, 3) if ordered else None
    return summary


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m claudebench.bench.load", description="Send requests to a server and check the replies."
    )
    parser.add_argument("--url", default="http://127.0.0.1:7420")
    parser.add_argument("--store", default="", help="call the create script on this socket of a store instead")
    parser.add_argument("--scenario", choices=sorted(SCENARIOS | CALL_SCENARIOS), default="create")
    parser.add_argument("--workspace", default="load")
    parser.add_argument("--params", default="{}", help="parameters of task.list in the scenario `list`, as JSON")
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--seconds", type=float, default=3.0)
    return parser.parse_args()


if __name__ == "__main__":
    sys.stdout.write(json.dumps(uvloop.run(run_load(parse_arguments()))) + "\n")
