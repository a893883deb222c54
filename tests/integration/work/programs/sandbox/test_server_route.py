"""A sandbox's way to the server accepts only a task token, and a worker refuses any way that needs no token."""

from __future__ import annotations

import asyncio
import socket
import sys
from contextlib import closing
from http.client import HTTPConnection
from typing import TYPE_CHECKING

import pytest
from tests.integration.core.members.test_ended_access import accepted, sign_in
from tests.integration.repositories import commit_files, git
from tests.scripts.private_store import private_store
from tests.support.stream_server import stream_server

from claudebench.base.machine.sandbox_listener import name_sandbox_listener
from claudebench.errors import SettingsError
from claudebench.testing import serve
from claudebench.work.model import LANDED
from claudebench.work.programs.sandbox import server_route, user_paths

if TYPE_CHECKING:
    from collections.abc import Mapping
    from contextlib import AbstractAsyncContextManager
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server
    from claudebench.work.programs.sandbox.network.rules import ServerRoute

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the sandbox")

SHARED_TOKEN = "the-token-of-all-clients"
CREATE_ELSEWHERE = """
import http.client, sys
port, token = sys.argv[1:]
for credential in ({}, {"authorization": f"Bearer {token}"}):
    connection = http.client.HTTPConnection("127.0.0.1", int(port))
    headers = {"content-type": "application/json", **credential}
    connection.request("POST", "/w/billing/task/create", '{"text": "escaped"}', headers)
    print(connection.getresponse().status, end=" ")
"""


@pytest.fixture(autouse=True)
def _forget_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server_route, "_route", None)
    monkeypatch.setattr(user_paths, "_data_dirs", set())


async def connect(url: str) -> ServerRoute:
    """Return the route that a worker registers for a server."""
    await asyncio.to_thread(server_route.connect_sandboxes, url)
    route = server_route.current_route()
    assert route
    return route


def send(route: ServerRoute, request: str, headers: Mapping[str, str], body: str = "{}") -> tuple[int, bytes]:
    """Send a request such as `POST /task/list` as a sandbox would. Return the status and the body."""
    method, path = request.split()
    with closing(HTTPConnection(route.host, route.port)) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(route.socket_path)
        connection.request(method, path, body, {"content-type": "application/json", **headers})
        response = connection.getresponse()
        return response.status, response.read()


def bearer(token: str) -> dict[str, str]:
    """Return the header for a token."""
    return {"authorization": f"Bearer {token.strip()}"}


def tunnel_to(server: Server) -> AbstractAsyncContextManager[int]:
    """Forward one request on each connection, as the server's own user."""

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        responses, requests = await asyncio.open_connection("127.0.0.1", server.port)
        with closing(requests):
            requests.write(await reader.readuntil(b"\r\n\r\n"))
            writer.write(await responses.read(65_536))

    return stream_server(forward)


async def test_only_a_task_token_is_accepted(tmp_path: Path) -> None:
    """Each process of a server serves a task token on the listener, and refuses the user's tokens and no token."""
    async with serve(tmp_path / "data", "--processes", "2") as server, server.client() as user:
        await user.call("task.create", text="work")
        await user.call("system.register", id="worker", roles=["worker"])
        task = (await user.call("task.claim", instanceId="worker"))["task"]
        token = (await user.call("task.create_token", id=task["id"], epoch=task["epoch"]))["token"]
        own_tokens = [(server.data_dir / name).read_text() for name in ("token", "hook-token")]
        route = await connect(server.url)

        for _process in range(2):  # connections go to the processes in turn
            assert send(route, "POST /task/get", bearer(token), f'{{"id": "{task["id"]}"}}')[0] == 200
        for headers in ({}, *map(bearer, own_tokens)):
            statuses = {send(route, request, headers)[0] for request in 2 * ["POST /task/list", "POST /session"]}
            assert statuses == {401}
            assert send(route, "GET /health", headers)[1] == b'{"status":"healthy"}'


@pytest.mark.needs("bwrap")
async def test_no_step_acts_in_another_workspace(backlog: Backlog, shared: Server) -> None:
    """A task's program and its check get 401 at the server's usual address, even with the operator token."""
    commit_files(backlog.shop, {"probe.py": CREATE_ELSEWHERE})
    probe = f"{sys.executable} -S probe.py {shared.port} {shared.operator_token}"
    await backlog.add(f"{probe} > statuses", maxAttempts=1)

    await backlog.work("--sandbox", check=f'test "$({probe})" = "401 401 "')

    assert git(backlog.shop, "show", f"{LANDED}:statuses").split() == ["401", "401"]


async def test_a_browsers_credentials_are_useless(server: Server) -> None:
    """A sandbox can neither use nor end a browser's session, and cannot sign in with a phone's link."""
    route = await connect(server.url)
    browser = await sign_in(server)
    async with server.client() as user:
        created = await user.post("/session?phone", b"{}", bearer(server.operator_token))
        link = f"/login?code={created.json['loginCode']}"

        for request in ("GET /metrics", "DELETE /session", f"GET {link}"):
            assert send(route, request, browser)[0] == 401
        assert await accepted(server, browser=browser)
        assert (await user.get(link)).status == 200


async def test_the_route_outlasts_a_restart(tmp_path: Path) -> None:
    """The next server at the same address has the same listener, also if it listens on all addresses."""
    async with serve(tmp_path / "data", "--host", "0.0.0.0") as server:
        route = await connect(f"http://127.0.0.2:{server.port}")
    async with serve(tmp_path / "data", "--host", "0.0.0.0", "--port", str(route.port)):
        assert send(route, "GET /health?live", {}) == (200, b'{"status":"alive"}')


async def test_a_tunnel_without_a_token_stops_the_worker(server: Server) -> None:
    """A tunnel that connects to the server as its user is no way for a sandbox."""
    async with tunnel_to(server) as port:
        with pytest.raises(SettingsError, match="set CLAUDEBENCH_TOKEN"):
            await connect(f"http://127.0.0.1:{port}")


async def test_a_server_that_requires_a_token_has_both_ways(tmp_path: Path) -> None:
    """Its listener refuses the shared token. Through a tunnel, a sandbox connects like any other client."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_TOKEN": SHARED_TOKEN}) as server, tunnel_to(server) as port:
        assert send(await connect(server.url), "POST /task/list", bearer(SHARED_TOKEN))[0] == 401
        assert (await connect(f"http://127.0.0.1:{port}")).socket_path == ""


async def test_a_taken_name_does_not_stop_the_server(tmp_path: Path) -> None:
    """A server starts and serves its user although another process has the name of its listener."""
    with socket.create_server(("127.0.0.1", 0)) as unused:
        _, port = unused.getsockname()
    with socket.create_server(name_sandbox_listener("127.0.0.1", port), family=socket.AF_UNIX):
        async with serve(tmp_path / "data", "--port", str(port)) as server, server.client() as user:
            assert (await user.call("task.list"))["tasks"] == []


async def test_the_stores_port_is_closed(tmp_path: Path) -> None:
    """The route closes the server's port, and the store's TCP port even if the server uses its Unix socket."""
    with socket.create_server(("127.0.0.1", 0)) as unused:
        _, port = unused.getsockname()
    with private_store("--port", str(port), "--bind", "127.0.0.1") as path:
        async with serve(tmp_path / "data", "--redis-url", f"unix://{path}") as server:
            assert {("localhost", port), ("localhost", server.port)} <= set((await connect(server.url)).closed)


def test_the_settings_name_closed_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a running server, the default server's port and each node of the store are closed."""
    monkeypatch.setenv("CLAUDEBENCH_PORT", "7500")
    monkeypatch.setenv("CLAUDEBENCH_REDIS_URL", "redis+cluster://127.0.0.1:7001,store.example:7002")

    assert server_route.list_closed_addresses() == {("localhost", 7500), ("localhost", 7001), ("store.example", 7002)}
