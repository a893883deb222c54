"""Parsing a command line and serving a request leave no reference cycles, so their memory is freed at once."""

from __future__ import annotations

import asyncio
import gc
import socket
from collections import Counter
from contextlib import contextmanager
from typing import TYPE_CHECKING

from claudebench.base.settings import load
from claudebench.base.shell.parser import parse
from claudebench.server.app import App
from claudebench.server.router import RequestRouter
from claudebench.server.transports.http_server import HttpServer
from claudebench.testing.client import RawClient

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

LINES = (
    "f() { git push; }; f && g",
    "f() { f x; }; f",
    "cat <<EOF | sh\n$(ls)\nEOF",
    'for i in a b; do eval "echo $i"; done; x=(1 2); echo ${x[@]}',
    "a \\\n b; f() { ls; }",
    "((((",
)  # fmt: skip


@contextmanager
def count_garbage() -> Iterator[Counter[str]]:
    """Count the objects of the block that only the garbage collector can free, by type."""
    garbage: Counter[str] = Counter()
    gc.collect()
    gc.disable()
    try:
        yield garbage
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        garbage.update(type(each).__name__ for each in gc.garbage)
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()


def test_parsing_leaves_no_cycles() -> None:
    """A syntax tree uses memory that the collector does not count, so it must not be in a cycle."""
    for line in LINES:
        parse(line)
    with count_garbage() as garbage:
        for line in LINES:
            parse(line)
    assert not garbage


async def test_a_request_leaves_no_cycles(tmp_path: Path) -> None:
    """A request holds its body of up to 1 MiB, so it must not be in a cycle."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        settings = load(data_dir=tmp_path)
        router = RequestRouter(App(settings))
        server = HttpServer(router.answer, router.http_connections, settings)
        serving = asyncio.create_task(server.serve([listener]))
        async with RawClient(f"http://127.0.0.1:{listener.getsockname()[1]}") as client:
            await _send_requests(client)
            with count_garbage() as garbage:
                await _send_requests(client)
        server.stopping.set()
        await serving
    assert not garbage["HttpRequest"], garbage


async def _send_requests(client: RawClient) -> None:
    assert (await client.get("/health?live")).status == 200
    assert (await client.post("/rpc", b"{}")).status == 503
    assert (await client.post("/task/create", b"{}")).status == 503
