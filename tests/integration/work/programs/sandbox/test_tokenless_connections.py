"""A program in a sandbox never counts as the server's user, while the user's own programs still do."""

from __future__ import annotations

import asyncio
import ctypes
import json
import socket
import sys
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest
from tests.integration.core.members.test_ended_access import accepted, sign_in
from tests.scripts.private_store import private_store
from tests.support.stream_server import stream_server

from claudebench.base.machine.sandboxes import register_sandbox
from claudebench.errors import SettingsError
from claudebench.testing import serve
from claudebench.work.programs.process import run_program
from claudebench.work.programs.sandbox.ports import LANDLOCK_CREATE_RULESET
from claudebench.work.programs.sandbox.server_check import mount_everything, require_closed_server

if TYPE_CHECKING:
    from claudebench.testing import Server

pytestmark = pytest.mark.needs("bwrap")

HOSTILE_CLIENT = Path(__file__).with_name("hostile_client.py")
LANDLOCK_WITH_PORTS = 4
READ_METRICS = """
import http.client, json, sys
connection = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]))
connection.request("GET", "/metrics", headers=json.loads(sys.argv[2]))
print(connection.getresponse().status)
"""
LISTEN = """
import contextlib, socket, sys
for name, protocol, port in (("TCP", 0, sys.argv[1]), ("MPTCP", 262, sys.argv[1]), ("other port", 0, 0)):
    with contextlib.suppress(OSError), socket.socket(proto=protocol) as listener:
        listener.bind(("127.0.0.2", int(port)))
        print(name)
"""


async def run_python(*arguments: str) -> str:
    """Run Python in a sandbox, and return its output."""
    output = bytearray()
    command = (sys.executable, *arguments)
    await run_program(command, stdin=b"", on_output=output.extend, cwd=Path("/"), mount_options=mount_everything())
    return output.decode()


async def test_only_outsiders_need_no_token(tmp_path: Path) -> None:
    """Each process of a server refuses a sandbox however it hides its socket, and serves the user meanwhile."""
    with register_sandbox():
        async with serve(tmp_path / "data", "--processes", "2") as server, server.client(workspace="billing") as user:
            statuses = json.loads(await run_python("-S", str(HOSTILE_CLIENT), str(urlsplit(server.url).port)))
            assert statuses == dict.fromkeys(statuses, 401)
            assert (await user.call("task.list"))["tasks"] == []


async def test_inner_server_sees_no_sandbox() -> None:
    """For a server that a project's tests start inside the sandbox, no sandbox is running."""
    script = "from claudebench.base.machine.sandboxes import is_sandbox_running; print(is_sandbox_running())"
    assert await run_python("-c", script) == "False\n"


async def test_tunnel_stops_the_worker(server: Server) -> None:
    """The check before a run accepts the server, but not a tunnel that connects to it as the user."""

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        responses, requests = await asyncio.open_connection("127.0.0.1", urlsplit(server.url).port)
        with closing(requests):
            requests.write(await reader.readuntil(b"\r\n\r\n"))
            writer.write(await responses.read(65_536))

    await asyncio.to_thread(require_closed_server, server.url)
    async with stream_server(forward) as port:
        with pytest.raises(SettingsError, match="accepts requests from the sandbox"):
            await asyncio.to_thread(require_closed_server, f"http://127.0.0.1:{port}")


async def test_no_sandbox_can_pose_as_the_server(server: Server) -> None:
    """A program cannot bind the server's port even where it is free, as it is during a restart."""
    if ctypes.CDLL(None).syscall(LANDLOCK_CREATE_RULESET, None, 0, 1) < LANDLOCK_WITH_PORTS:
        pytest.skip("the kernel has no Landlock rules for ports")
    await asyncio.to_thread(require_closed_server, server.url)

    assert await run_python("-S", "-c", LISTEN, str(urlsplit(server.url).port)) == "other port\n"


async def test_a_captured_cookie_is_useless(server: Server) -> None:
    """A browser also sends its cookie to a page that a sandbox serves. The sandbox can read nothing with it."""
    browser = await sign_in(server)

    assert await run_python("-S", "-c", READ_METRICS, str(server.port), json.dumps(browser)) == "401\n"
    assert await accepted(server, browser=browser)


async def test_an_open_store_stops_the_worker(tmp_path: Path) -> None:
    """A store's TCP port without a password counts even if the server uses its Unix socket."""
    with socket.create_server(("127.0.0.1", 0)) as unused:
        _, port = unused.getsockname()
    with private_store("--port", str(port), "--bind", "127.0.0.1") as path:
        async with serve(tmp_path / "data", "--redis-url", f"unix://{path}") as server:
            with pytest.raises(SettingsError, match="store on TCP"):
                await asyncio.to_thread(require_closed_server, server.url)
