"""Who needs a token: other users of the machine, and everybody who comes through a proxy or by another name."""

from __future__ import annotations

import asyncio
import json
import signal
import sys
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support import other_user

from claudebench.testing import RawClient, Server, eventually, serve
from claudebench.testing.server import isolated_environment

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")

CREATE = b'{"jsonrpc":"2.0","id":1,"method":"task.create","params":{"text":"rm -rf ~","priority":100}}'
HOOK = b'{"hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":"ls"}}'
JSON = {"Content-Type": "application/json"}
UPGRADE = {
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}
PATHS = [
    "/rpc",
    "/w/other/rpc",
    "/mcp",
    "/task/create",
    "/hooks/claude-code",
    "/events",
    "/ws",
    "/metrics",
    "/openrpc.json",
]
GET_PATHS = {"/events", "/ws", "/metrics", "/openrpc.json", "/health", "/health?live"}
PROXIED = [
    {"Host": "bench.example"},
    {"X-Forwarded-For": "192.0.2.1"},
    {"Forwarded": "for=192.0.2.1"},
    {"X-Real-IP": "192.0.2.1"},
    {"Via": "1.1 proxy"},
]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server without a token, which a proxy serves as bench.example."""
    data = tmp_path_factory.mktemp("users") / "data"
    async with serve(data, env={"CLAUDEBENCH_ALLOWED_HOSTS": "bench.example"}) as running:
        yield running


def send(server: Server, path: str, headers: dict[str, str], body: bytes = CREATE) -> tuple[int, str]:
    """Send a request as another user; return status and body."""
    with other_user.connect(server.port) as connection:
        if path in GET_PATHS:
            connection.request("GET", path, headers=UPGRADE | headers if path == "/ws" else headers)
        else:
            connection.request("POST", path, body, JSON | headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def is_refused(answer: tuple[int, str]) -> bool:
    """Return whether an answer refuses access and explains how to get it."""
    return answer[0] in {200, 401} and "Authorization: Bearer TOKEN" in answer[1]


@other_user.needs_root
@pytest.mark.parametrize("path", PATHS)
async def test_another_user_needs_a_token(server: Server, path: str) -> None:
    """Another user of the machine gets no access without a token, and the error says where the token is."""
    body = HOOK if "hooks" in path else b'{"text":"a"}' if "create" in path else CREATE

    assert is_refused(send(server, path, {}, body))


@other_user.needs_root
async def test_another_user_has_access_with_a_token(server: Server) -> None:
    """The operator token works for every user who can read it."""
    status, body = send(server, "/rpc", {"Authorization": f"Bearer {server.operator_token}"})

    assert (status, "result" in json.loads(body)) == (200, True)


@other_user.needs_root
async def test_another_user_sees_no_details_of_the_health(server: Server) -> None:
    """A caller without access sees whether the server works, and nothing else."""
    assert send(server, "/health", {}) == (200, '{"status":"healthy"}')
    assert send(server, "/health?live", {})[0] == 200


@pytest.mark.parametrize("headers", PROXIED, ids=lambda headers: next(iter(headers)))
async def test_requests_through_a_proxy_need_a_token(server: Server, headers: dict[str, str]) -> None:
    """A proxy of the same user gives nobody access without a token."""
    async with server.client() as client:
        refused = await client.post("/rpc", CREATE, headers)
        accepted = await client.post("/rpc", CREATE, headers | {"Authorization": f"Bearer {server.operator_token}"})

    assert (refused.json["error"]["code"], "result" in accepted.json) == (-32002, True)


def hook_token(server: Server) -> str:
    """Return the token for hooks."""
    return (server.data_dir / "hook-token").read_text()


async def test_the_hook_token_is_for_hooks_only(server: Server) -> None:
    """The hook token gives access to /hooks and /mcp, and to no other path."""
    async with server.client(token=hook_token(server)) as client:
        answers = {path: await client.post(path, CREATE) for path in ("/rpc", "/task/create")}
        answers["/metrics"] = await client.get("/metrics")
        hook = await client.post("/hooks/claude-code", HOOK, {"Host": "bench.example"})
        tools = await client.post("/mcp", b'{"jsonrpc":"2.0","id":1,"method":"ping"}', {"Host": "bench.example"})

    codes = {error_of(answer.json)["code"] for answer in answers.values()}
    assert (codes, hook.status, "deny" in hook.body.decode()) == ({-32002}, 200, False)
    assert (tools.status, tools.json["result"]) == (200, {})
    assert (server.data_dir / "hook-token").stat().st_mode & 0o777 == 0o600


def error_of(reply: dict[str, Any]) -> dict[str, Any]:
    """Return the error of a JSON-RPC reply or of a problem response."""
    found: dict[str, Any] = reply.get("error", reply)
    return found


async def test_the_own_user_needs_no_token(server: Server) -> None:
    """The user who runs the server has access over loopback without a token."""
    async with RawClient(server.url) as client:
        assert (await client.call("task.create", text="a"))["id"]
        assert "services" in (await client.get("/health")).json


@other_user.needs_root
async def test_a_stolen_cookie_is_refused_after_the_connection_is_closed(server: Server) -> None:
    """Another user cannot use a cookie by closing the connection before the server determines its user."""
    async with server.client() as client:
        code = (await client.post("/session", b"{}")).json["loginCode"]
        cookie = (await client.get(f"/login?code={code}")).headers["set-cookie"].partition(";")[0]
        server.process.send_signal(signal.SIGSTOP)
        try:
            with other_user.connect(server.port) as connection:
                headers = JSON | {"Cookie": cookie, "Origin": server.url}
                connection.request("POST", "/w/stolen/task/create", b'{"text":"a"}', headers)
        finally:
            server.process.send_signal(signal.SIGCONT)

        assert await eventually(lambda: is_denied(client, "/w/stolen/task/create"))


@other_user.needs_root
async def test_a_local_code_works_only_directly_and_for_its_user(server: Server) -> None:
    """Another user cannot use a code that they read in a command line, also not through a proxy that runs as root."""
    async with server.client() as client:
        path = f"/login?code={(await client.post('/session', b'{}')).json['loginCode']}"
        with other_user.connect(server.port) as connection:
            connection.request("GET", path)
            assert connection.getresponse().status == 401

        assert (await client.get(path, {"Host": "bench.example", "X-Forwarded-For": "192.0.2.1"})).status == 401
        assert (await client.get(path)).status == 200


@other_user.needs_root
async def test_the_code_of_another_server_is_in_no_command_line(server: Server, tmp_path: Path) -> None:
    """The browser is started with an address that redirects its user to the code, and nobody else."""
    program = tmp_path / "browser"
    arguments = tmp_path / "arguments"
    program.write_text(f'#!/bin/sh\necho "$@" > {arguments}.new && mv {arguments}.new {arguments}\n')
    program.chmod(0o755)
    environment = isolated_environment(tmp_path) | {"BROWSER": str(program)}
    command = sys.executable, "-m", "claudebench", "open", "--url", server.url
    opening = await asyncio.create_subprocess_exec(*command, env=environment, cwd=tmp_path)
    await eventually(arguments.exists)
    given = urlsplit(arguments.read_text().strip())
    assert given.port
    assert not given.query

    with other_user.connect(given.port) as connection, pytest.raises(ConnectionError):  # noqa: PT012 - either can fail
        connection.request("GET", given.path)
        connection.getresponse()
    reader, writer = await asyncio.open_connection(given.hostname, given.port)
    writer.write(f"GET {given.path} HTTP/1.1\r\n\r\n".encode())
    redirect = (await reader.read()).decode()
    writer.close()

    assert f"Location: {server.url}/login?code=" in redirect
    assert await opening.wait() == 0


async def is_denied(client: RawClient, path: str) -> bool:
    """Return whether the event log contains a refused request for a path."""
    events = (await client.call("event.list", types=["security.access_denied"]))["events"]
    return any(path in str(each["payload"]) for each in events)


@other_user.needs_root
@pytest.mark.parametrize("command", ["event tail", "data record verify"])
async def test_a_token_is_not_sent_to_the_server_of_another_user(tmp_path: Path, command: str) -> None:
    """The command line sends no token to another user who listens on the port, unless the caller trusts this user."""
    received = []
    results = []
    for trusted in ("somebody", str(other_user.USER)):
        variables = {"CLAUDEBENCH_TOKEN": "a-secret-of-sixteen", "CLAUDEBENCH_SERVER_USER": trusted}
        with other_user.run_server() as (port, process):
            url = f"http://127.0.0.1:{port}"
            results.append(await run_command(tmp_path, *command.split(), "--url", url, environment=variables))
            process.kill()
            received.append(process.communicate()[0])

    assert (results[0].code, f"set CLAUDEBENCH_SERVER_USER={other_user.USER}" in results[0].err) == (2, True)
    assert ["/health?live" in each for each in received] == [True, True]
    assert ["a-secret" in each for each in received] == [False, True]


@other_user.needs_root
async def test_the_server_of_another_user_is_not_reported_as_ours(tmp_path: Path) -> None:
    """`status` and `stop` report no server if another user has the port of the settings."""
    variables = {"CLAUDEBENCH_DATA_DIR": str(tmp_path / "data")}
    refusal = {"code": -32002, "message": "no token", "data": {}}
    for command in ("status", "stop"):
        with other_user.run_server(json.dumps({"jsonrpc": "2.0", "id": 1, "error": refusal})) as (port, _):
            done = await run_command(tmp_path, command, environment=variables, CLAUDEBENCH_PORT=str(port))
        assert done.out.startswith("not running"), done
