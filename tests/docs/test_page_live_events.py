"""Tests the examples of the page on live events."""

from __future__ import annotations

import asyncio
import re
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

PAGE = (Path(__file__).parents[2] / "docs" / "how-to" / "events.md").read_text()
PYTHON = re.findall(r"^```python\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)[0]
CURL = re.findall(r'^curl -N "(.*)"$', PAGE, re.MULTILINE)[0]


@asynccontextmanager
async def lines_of(*command: str) -> AsyncIterator[list[str]]:
    """Run a program and yield the list of its output lines, which grows."""
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    output: list[str] = []

    async def read() -> None:
        assert process.stdout
        while line := await process.stdout.readline():
            output.append(line.decode().strip())

    reading = asyncio.create_task(read())
    try:
        yield output
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await reading
        await process.wait()


async def is_printed(client: RawClient, output: list[str], what: str) -> bool:
    """Create a task, and return whether the program has printed `what`."""
    client.abort()
    await client.call("task.create", text=f"live {uuid4()}")  # 30 equal tasks are refused as a loop
    return any(what in line for line in output)


async def test_the_python_example_continues_after_a_restart(server: Server, client: RawClient) -> None:
    """The Python example prints each task once and in order, also across a server restart."""
    async with lines_of(sys.executable, "-u", "-c", PYTHON.replace("127.0.0.1:7420", server.url[7:])) as output:
        await eventually(lambda: is_printed(client, output, "task.created t-"))
        await server.stop()
        await server.start()
        client.abort()
        newest = (await client.call("task.create", text="behind the restart"))["id"]
        await eventually(lambda: f"task.created {newest}" in output)
        printed = [int(line.rpartition("-")[2]) for line in output if line.startswith("task.created")]
    assert printed == list(range(printed[0], printed[-1] + 1))


@pytest.mark.needs("curl")
async def test_the_curl_example_prints_events(server: Server, client: RawClient) -> None:
    """The curl example prints events."""
    async with lines_of(
        "curl", "-sN", CURL.replace("http://127.0.0.1:7420/w/$(claudebench config workspace)", server.url)
    ) as output:
        await eventually(lambda: is_printed(client, output, "event: task.created"))
