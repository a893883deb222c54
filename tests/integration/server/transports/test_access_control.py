"""Access control: Host, Origin, content type, HTTP methods, tokens and roles."""

from __future__ import annotations

import json
import os
import stat
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.support.tables import for_each_row

from claudebench.errors import ClaudeBenchError, Unauthorized
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")

TOKEN = "a-token-of-at-least-sixteen"
HEALTH = b'{"jsonrpc":"2.0","id":1,"method":"system.health"}'
HOOK = b'{"hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":"ls"}}'
FOREIGN_HOSTS = [
    "evil.example",
    "127.0.0.1.evil.example:7420",
    "evil.example:7420",
    "",
    "0.0.0.0",
    "127.0.0.2",
    "[::2]",
]
FOREIGN_ORIGINS = ["null", "http://evil.example", "https://127.0.0.1.evil.example", "http://127.0.0.1:1", "file://", ""]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server on loopback without a token."""
    async with serve(tmp_path_factory.mktemp("safety") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def guarded(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server that other machines can reach, with a token."""
    data = tmp_path_factory.mktemp("guarded") / "data"
    variables = {"CLAUDEBENCH_TOKEN": TOKEN, "CLAUDEBENCH_ALLOWED_HOSTS": "bench.example, other.example"}
    options = ("--host", "0.0.0.0", "--advertise", "http://One.example:7420")
    async with serve(data, *options, env=variables) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client of the server without a token."""
    async with server.client() as connected:
        yield connected


async def statuses(client: RawClient, headers: dict[str, str]) -> dict[str, int]:
    """Return the status of every endpoint with these headers."""
    upgrade = {
        "Upgrade": "websocket",
        "Connection": "Upgrade",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
    }
    answers = {
        "rpc": await client.post("/rpc", HEALTH, headers),
        "workspace": await client.post("/w/other/rpc", HEALTH, headers),
        "hooks": await client.post("/hooks/claude-code", HOOK, headers),
        "health": await client.get("/health", headers),
        "live": await client.get("/health?live", headers),
        "metrics": await client.get("/metrics", headers),
        "nothing": await client.get("/nothing", headers),
        "upgrade": await client.get("/ws", headers | upgrade),
    }
    return {endpoint: answer.status for endpoint, answer in answers.items()}


@pytest.mark.parametrize("host", FOREIGN_HOSTS)
async def test_a_foreign_host_is_refused_at_every_endpoint(client: RawClient, host: str) -> None:
    """A Host header that does not name loopback gets 403 everywhere, which prevents DNS rebinding."""
    assert set((await statuses(client, {"Host": host})).values()) == {403}


@pytest.mark.parametrize("origin", FOREIGN_ORIGINS)
async def test_a_foreign_origin_is_refused_at_every_endpoint(client: RawClient, origin: str) -> None:
    """An Origin header other than the server's own gets 403 everywhere, also `null` and another port."""
    assert set((await statuses(client, {"Origin": origin})).values()) == {403}


async def test_another_site_can_only_link_to_the_server(client: RawClient) -> None:
    """Images, frames and scripts of another site get 403, also without an Origin header. A link works."""
    used = [{"Sec-Fetch-Site": "same-site", "Sec-Fetch-Dest": each} for each in ("image", "iframe", "document")]

    assert [(await client.get("/health", headers)).status for headers in used] == [403, 403, 200]


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost", "LOCALHOST", "[::1]"])
async def test_loopback_names_are_accepted(server: Server, client: RawClient, name: str) -> None:
    """The names of loopback are accepted, with and without the matching Origin header."""
    host = f"{name}:{server.port}"

    for headers in ({"Host": host}, {"Host": host, "Origin": f"http://{host.lower()}"}):
        answer = await client.post("/rpc", HEALTH, headers)
        assert (answer.status, answer.json["result"]["status"]) == (200, "healthy")


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        (
            {"Host": "box.lan:7420"},
            ("the Host header 'box.lan:7420'", "with CLAUDEBENCH_ALLOWED_HOSTS=box.lan, or allowed_hosts in"),
        ),
        (
            {"Host": "127.0.0.1:9", "Origin": "http://box.lan"},
            ("the Origin header 'http://box.lan'", "open the page at http://127.0.0.1:9, or", "omit the header"),
        ),
        ({"Host": ""}, ("the Host header is missing",)),
    ],
    ids=["host", "origin", "no host"],
)
async def test_a_refusal_names_the_header_and_what_to_do(
    client: RawClient, headers: dict[str, str], expected: tuple[str, ...]
) -> None:
    """A refusal names the wrong header and how to correct it."""
    detail = (await client.post("/rpc", HEALTH, headers)).json["detail"]

    assert [each for each in expected if each not in detail] == []


async def test_origin_of_another_name_of_loopback_is_refused(server: Server, client: RawClient) -> None:
    """A page from localhost cannot call 127.0.0.1, because its origin differs."""
    answer = await client.post("/rpc", HEALTH, {"Origin": f"http://localhost:{server.port}"})

    assert answer.status == 403


@for_each_row(
    "declared", ["text/plain", "", "application/x-www-form-urlencoded", "multipart/form-data; boundary=x", "text/json"]
)
@for_each_row("path", ["/rpc", "/w/other/rpc", "/hooks/claude-code"])
async def test_post_requires_the_json_content_type(client: RawClient, path: str, declared: str) -> None:
    """A content type that a page can send without a CORS preflight gets 415."""
    answer = await client.post(path, HEALTH, {"Content-Type": declared})

    assert (answer.status, answer.json["outcome"]) == (415, "not_done")


@pytest.mark.parametrize("declared", ["application/json", "Application/JSON", "application/json; charset=utf-8"])
async def test_the_content_type_ignores_case_and_parameters(client: RawClient, declared: str) -> None:
    """The case and the parameters of the content type do not matter."""
    assert (await client.post("/rpc", HEALTH, {"Content-Type": declared})).status == 200


@pytest.mark.parametrize("method", ["PUT", "DELETE", "PATCH", "OPTIONS"])
async def test_other_http_methods_are_refused(client: RawClient, method: str) -> None:
    """HTTP methods other than GET and POST get 405, without CORS headers."""
    answer = await client.request(method, "/rpc", b"", {"Content-Length": "0"})

    assert answer.status == 405
    assert not [name for name in answer.headers if name.startswith("access-control")]


@for_each_row("given", ["Bearer wrong", "Bearer ", "bearer", "Basic YTpi", "Bearer n\xe9", "x" * 5000])
@for_each_row("kind", ["server", "guarded"])
async def test_wrong_token_is_unauthorized(kind: str, given: str, server: Server, guarded: Server) -> None:
    """A wrong token gets -32002 and nothing is done, even on a server that requires no token."""
    async with {"server": server, "guarded": guarded}[kind].client() as client:
        answer = await client.post("/rpc", HEALTH, {"Authorization": given})

    error = answer.json.get("error", answer.json)
    assert (error["code"], error.get("data", error)["outcome"]) == (-32002, "not_done")


async def test_a_server_with_a_token_requires_it_everywhere(guarded: Server) -> None:
    """Without the token every endpoint but health refuses the request; hooks return a native denial."""
    async with guarded.client() as client:
        with pytest.raises(Unauthorized):
            await client.call("system.health")
        assert (await client.get("/metrics")).status == 401
        hook = await client.post("/hooks/claude-code", HOOK)
        assert (hook.status, "deny" in hook.body.decode()) == (200, True)
        assert (await client.get("/health")).status == 200
    async with guarded.client(token=TOKEN) as client:
        assert (await client.call("system.health"))["status"] == "healthy"
        assert (await client.get("/metrics")).status == 200
        assert (await client.post("/hooks/claude-code", HOOK)).status == 200


async def test_a_server_with_a_token_refuses_foreign_origins_too(guarded: Server) -> None:
    """A page from another origin is refused even with the right token."""
    async with guarded.client(token=TOKEN) as client:
        assert (await client.post("/rpc", HEALTH, {"Origin": "http://evil.example"})).status == 403


@pytest.mark.parametrize(
    ("host", "status"),
    [("bench.example", 200), ("BENCH.example:7420", 200), ("192.0.2.7:7420", 200), ("[2001:db8::1]:7420", 200),
     ("one.example:7420", 200), ("localhost", 200), ("evil.example", 403), ("bench.example.evil.example", 403),
     ("", 403)],
)  # fmt: skip
async def test_a_public_server_accepts_addresses_and_allowed_hosts(guarded: Server, host: str, status: int) -> None:
    """A server on a public address accepts a Host header with an IP address, an allowed or its advertised host."""
    async with guarded.client(token=TOKEN) as client:
        assert (await client.post("/rpc", HEALTH, {"Host": host})).status == status


@pytest.mark.parametrize("kind", ["server", "guarded"])
async def test_the_operator_token_gives_the_operator_role(kind: str, server: Server, guarded: Server) -> None:
    """After an operator's unassign the former holder cannot claim the task again; after an agent's it can."""
    running = {"server": server, "guarded": guarded}[kind]
    agent_token = TOKEN if kind == "guarded" else ""
    roles = {"agent": agent_token, "operator": running.operator_token}

    reclaimed = {}
    for role, token in roles.items():
        async with running.client(token=token, workspace=role) as client:
            await client.call("system.register", instanceId="w", roles=[])
            task = await client.call("task.create", text="a")
            await client.call("task.claim", instanceId="w")
            await client.call("task.unassign", id=task["id"])
            reclaimed[role] = (await client.call("task.claim", instanceId="w"))["claimed"]

    assert reclaimed == {"agent": True, "operator": False}


async def test_operator_token_is_for_its_owner_only(server: Server) -> None:
    """The token file is readable by its owner only and its token is too long to guess."""
    path = server.data_dir / "token"

    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(server.data_dir.stat().st_mode) == 0o700
    assert len(server.operator_token) >= 32


async def test_other_users_cannot_read_any_file(tmp_path: Path) -> None:
    """All files are for their owner only, also with a loose umask and in a directory that others could enter."""
    (tmp_path / "data").mkdir()
    (tmp_path / "data").chmod(0o755)
    previous = os.umask(0)
    try:
        async with serve(tmp_path / "data", fresh=True) as running, running.client() as client:
            await client.call("task.create", text="a")
            assert await eventually((running.data_dir / "record.db").exists)
            paths = [running.data_dir, *running.data_dir.rglob("*")]
            assert [each for each in paths if each.stat().st_mode & 0o077 and not each.is_socket()] == []
            assert "its mode is now 0700" in running.log_path.read_text()
    finally:
        os.umask(previous)


async def test_a_directory_with_another_purpose_is_not_changed(tmp_path: Path) -> None:
    """A server does not start in a directory that others can enter and that contains other files."""
    (tmp_path / "data").mkdir()
    (tmp_path / "data").chmod(0o755)
    (tmp_path / "data" / "letter.txt").touch()

    with pytest.raises(RuntimeError, match=r"ended with 2: .*chmod 700"):
        async with serve(tmp_path / "data"):
            pass
    assert [each.name for each in (tmp_path / "data").iterdir()] == ["letter.txt"]


async def test_operator_token_outlives_the_server(tmp_path: Path) -> None:
    """The operator token stays the same when the server restarts."""
    async with serve(tmp_path / "data") as running:
        first = running.operator_token
    async with serve(tmp_path / "data") as running:
        assert running.operator_token == first


async def test_tokens_are_never_shown(guarded: Server) -> None:
    """No token appears in the ready line, the log, the lock file, the metrics or the command list."""
    async with guarded.client(token=TOKEN) as client:
        shown = [json.dumps(guarded.ready_info), (guarded.data_dir / "lock").read_text()]
        shown += [(guarded.data_dir.parent / "data.log").read_text(), (await client.get("/metrics")).body.decode()]
        shown += [json.dumps(await client.call(method)) for method in ("system.metrics", "command.list")]

    assert not [text for text in shown if TOKEN in text or guarded.operator_token in text]


async def test_a_public_address_requires_a_token(tmp_path: Path) -> None:
    """A server on a public address alone does not start without a token, and the error names the setting."""
    with pytest.raises(RuntimeError, match=r"ended with 2: .*CLAUDEBENCH_TOKEN"):
        async with serve(tmp_path / "data", "--host", "192.0.2.1"):
            pass

    assert not (tmp_path / "data").exists()


async def test_a_short_token_is_refused(tmp_path: Path) -> None:
    """A token that is short enough to guess is refused at start."""
    with pytest.raises(RuntimeError, match=r"ended with 2: .*TOKEN cannot be"):
        async with serve(tmp_path / "data", "--host", "0.0.0.0", env={"CLAUDEBENCH_TOKEN": "short"}):
            pass


async def test_errors_show_no_internals(client: RawClient) -> None:
    """No error shows a path, a traceback or a store key."""
    bodies = [b"{", b"[]", HEALTH.replace(b"health", b"helth"), b'{"jsonrpc":"2.0","id":1,"method":"task.get"}']
    answers = [await client.post("/rpc", body) for body in bodies] + [await client.get("/nothing")]

    shown = b"".join(answer.body for answer in answers)
    assert not [text for text in (b"Traceback", b".py", b"cb:{", b"/src/") if text in shown]


async def test_the_client_raises_the_error_class_of_the_server(client: RawClient) -> None:
    """The client raises the server's error as the same class, with its outcome."""
    with pytest.raises(ClaudeBenchError) as caught:
        await client.call("task.get", id="t-404")

    assert (caught.value.code, caught.value.outcome) == (-32010, "not_done")
