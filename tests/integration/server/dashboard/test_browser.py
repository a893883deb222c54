"""`claudebench open` and the page of the server."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command

from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")

TOKEN = "a-token-of-at-least-sixteen"
CREATE = b'{"jsonrpc":"2.0","id":1,"method":"task.create","params":{"text":"a"}}'
PAGE = {"Accept": "text/html"}
UPGRADE = {
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server that requires a token from everybody."""
    async with serve(tmp_path_factory.mktemp("browser") / "data", env={"CLAUDEBENCH_TOKEN": TOKEN}) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def browser(server: Server) -> AsyncIterator[RawClient]:
    """A client without a token."""
    async with server.client() as connected:
        yield connected


async def log_in(server: Server, browser: RawClient, folder: Path) -> dict[str, str]:
    """Open the URL that `claudebench open` prints, and return the headers that the page sends then."""
    opened = await run_command(folder, "open", "--json", "--url", server.url)
    answer = await browser.get(json.loads(opened.out)["url"].removeprefix(server.url))
    cookie, *attributes = answer.headers["set-cookie"].split("; ")
    assert answer.status == 200
    assert {"HttpOnly", "SameSite=Lax"} <= set(attributes)
    assert server.operator_token not in cookie
    assert TOKEN not in cookie
    key = answer.body.decode().partition('data-key="')[2].partition('"')[0]
    return {"Cookie": f"theme=dark; {cookie}", "ClaudeBench-Session-Key": key}


async def test_open_logs_a_browser_in(server: Server, browser: RawClient, tmp_path: Path) -> None:
    """The URL of `claudebench open` gives a browser access to the page and everything that it links to."""
    refused = await browser.get("/")
    cookie = await log_in(server, browser, tmp_path)
    page = await browser.get("/", cookie)

    assert (refused.status, "claudebench open" in refused.body.decode()) == (401, True)
    assert (page.status, 'aria-label="Main"' in page.body.decode()) == (200, True)
    assert {"default-src 'none'", "frame-ancestors 'none'"} <= {*page.headers["content-security-policy"].split("; ")}
    for link in ("/health", "/metrics", "/openrpc.json"):
        assert (await browser.get(link, cookie)).status == 200


async def test_a_browser_signs_out(server: Server, browser: RawClient, tmp_path: Path) -> None:
    """The server then deletes the cookie that it has set."""
    cookie = await log_in(server, browser, tmp_path)
    answer = await browser.request("DELETE", "/session", b"", cookie)

    name = cookie["Cookie"].partition("; ")[2].partition("=")[0]
    assert answer.headers["set-cookie"] == f"{name}=; Path=/; Max-Age=0"


async def test_a_cookie_needs_the_origin_for_changes(server: Server, browser: RawClient, tmp_path: Path) -> None:
    """With a cookie, changes and WebSockets need the Origin header that browsers send."""
    cookie = await log_in(server, browser, tmp_path)
    origin = cookie | {"Origin": server.url}

    assert "error" in (await browser.post("/rpc", CREATE, cookie)).json
    assert "result" in (await browser.post("/rpc", CREATE, origin)).json
    assert (await browser.post("/rpc", CREATE, cookie | {"Origin": "http://127.0.0.1:1"})).status == 403
    assert (await browser.get("/ws", cookie | UPGRADE)).status == 401
    assert (await browser.get("/ws", origin | UPGRADE)).status == 101


async def test_a_session_cannot_be_prolonged(server: Server, browser: RawClient, tmp_path: Path) -> None:
    """A cookie does not permit to start another session."""
    cookie = await log_in(server, browser, tmp_path)

    assert (await browser.post("/session", b"{}", cookie | {"Origin": server.url})).status == 401


async def test_open_signs_in_as_the_operator(shared: Server, tmp_path: Path) -> None:
    """After `claudebench open` a page can run operator commands, which its cookie alone cannot."""
    async with shared.client() as browser:
        before = (await browser.get("/", PAGE)).body.decode()
        session = await log_in(shared, browser, tmp_path)
        page = (await browser.get("/", session | PAGE)).body.decode()
        callers: list[dict[str, str]] = [{}, {"Cookie": session["Cookie"]}, session]
        replies = [await browser.post("/agent/resume", b"{}", each | {"Origin": shared.url}) for each in callers]

    assert ['data-role="operator"' in each for each in (before, page)] == [False, True]
    assert [each.status for each in replies] == [401, 401, 200]


async def test_the_token_of_agents_does_not_matter_for_open(server: Server, tmp_path: Path) -> None:
    """`claudebench open` signs in as the operator, also where `CLAUDEBENCH_TOKEN` has the token of agents."""
    opened = await run_command(tmp_path, "open", "--print", "--url", server.url, CLAUDEBENCH_TOKEN=TOKEN)

    async with server.client() as browser:
        answer = await browser.get(opened.out.strip().removeprefix(server.url))
    assert ".eyJyb2xlIjoib3BlcmF0b3IifQ." in answer.headers["set-cookie"]  # {"role":"operator"}


async def test_the_health_page_shows_how_to_solve_a_problem(server: Server, browser: RawClient, tmp_path: Path) -> None:
    """The page contains the checks of `claudebench doctor`, and the command that solves a problem."""
    (server.data_dir / "token").chmod(0o644)
    session = await log_in(server, browser, tmp_path)

    async def has_solution() -> bool:
        page = (await browser.get("/health", PAGE | session)).body.decode()
        return "The server is healthy." in page and f"chmod 600 {server.data_dir}/token" in page

    await eventually(has_solution)
