"""Errors of `--redis-url` are one line that says what is wrong."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.integration.core.tasks.test_tasks import redis
from tests.support.stream_server import stream_server

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import Unavailable
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("redis-server"),
]
USAGE = 2


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def url(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[str]:
    """A Redis for this module, with the password `pass word`."""
    async with redis(tmp_path_factory.mktemp("redis")) as found:
        yield found


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("redis://{address}", "it needs a password"),
        ("redis://:wr0ng@{address}", "the user or password in redis_url is wrong"),
        ("redis://bob:pass%20word@{address}", "the user or password in redis_url is wrong"),
        ("redis://:pass%20word@{address}/99", "the database number in redis_url does not exist"),
    ],
)
async def test_a_refused_login_ends_the_start(tmp_path: Path, url: str, template: str, message: str) -> None:
    """A refused login ends the start with one error line without the password, and is not retried."""
    address = urlsplit(url).netloc.rpartition("@")[2]
    result = await run_command(
        tmp_path, "up", "--port", "0", "--data-dir", "d", "--redis-url", template.format(address=address)
    )

    assert (result.code, result.out, result.err.count("\n")) == (USAGE, "", 1)
    assert f"rejected the login: {message}" in result.err
    assert "wr0ng" not in result.err


async def test_a_server_uses_the_database_of_the_url(tmp_path: Path, url: str) -> None:
    """A server writes only to the database number in the URL."""
    third = f"{url.removesuffix('/0')}/3"
    async with serve(tmp_path / "data", "--redis-url", third) as server, server.client() as client:
        await client.call("task.create", text="here")
    sizes = []
    for each in (url, third):
        connection = Connection(StoreAddress.from_url(each))
        await connection.open()
        sizes.append(await connection.command("DBSIZE"))
        await connection.close()

    assert sizes[0] == 0
    assert sizes[1] > 0


@pytest.mark.parametrize(
    ("scheme", "answer", "message"),
    [
        ("redis", b"HTTP/1.1 400 Bad Request\r\n\r\n", "is it a Redis or Valkey without TLS?"),
        ("redis", b"", "is it a Redis or Valkey without TLS?"),
        ("rediss", None, "no reply in time; does it use TLS?"),
    ],
    ids=["another server", "gone", "no TLS"],
)
async def test_another_service_at_the_address_is_reported(scheme: str, answer: bytes | None, message: str) -> None:
    """If another service listens at the address, the error suggests the likely cause."""

    async def serve_nonsense(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(100)
        if answer is None:
            await asyncio.Event().wait()
        writer.write(answer or b"")
        writer.close()

    async with stream_server(serve_nonsense) as port:
        address = StoreAddress.from_url(f"{scheme}://127.0.0.1:{port}")
        connection = Connection(address, timeout_s=0.3 if answer is None else 60)
        with pytest.raises(Unavailable) as caught:
            await connection.open(3.0)

    assert caught.value.message.startswith(f"cannot connect to the store at 127.0.0.1:{port}/0: ")
    assert caught.value.message.endswith(message)


async def test_the_status_shows_a_server_with_an_external_store(tmp_path: Path, url: str) -> None:
    """It locks no data directory, so `status` finds it at its port, and `stop` says that it cannot stop it."""
    async with serve(tmp_path / "server", "--redis-url", url) as server:
        environment = {"CLAUDEBENCH_DATA_DIR": str(tmp_path / "none"), "CLAUDEBENCH_PORT": str(server.port)}
        shown = await run_command(tmp_path, "status", environment=environment)
        stopped = await run_command(tmp_path, "stop", environment=environment)
        elsewhere = await run_command(tmp_path, "status", "--data-dir", "d", environment=environment)

    assert (shown.code, shown.out.startswith(f"running at {server.url} ")) == (0, True)
    assert (stopped.code, "external store" in stopped.err) == (USAGE, True)
    assert elsewhere.out.startswith("not running")
