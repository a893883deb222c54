"""Each cell of docs/reference/rights.md is true on each transport.

The right is checked before the parameters, so a call with invalid parameters shows whether a caller is admitted.
"""

from __future__ import annotations

import ast
import json
import re
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
import pytest_asyncio
from tests.integration.stream_clients import open_websocket
from tests.support.team import open_team
from websockets.exceptions import InvalidStatus

from claudebench.errors import Unauthorized
from claudebench.server.app import COMMANDS
from claudebench.testing.server import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from tests.support.team import Team

    from claudebench.testing.client import RawClient, RawResponse

pytestmark = pytest.mark.asyncio(loop_scope="session")
ROOT = Path(__file__).parents[4]
FROM_AFAR = {"X-Forwarded-For": "10.0.0.9"}
TODOS = {"tool_name": "TodoWrite", "tool_input": {"todos": []}}
HOOK_EVENTS: list[dict[str, Any]] = [
    *({"hook_event_name": name} for name in ("PreToolUse", "PermissionRequest", "PostToolUse", "UserPromptSubmit")),
    *({"hook_event_name": name} for name in ("SessionStart", "SubagentStop", "Stop", "FileChanged", "TaskCompleted")),
    *({"hook_event_name": name} for name in ("Idle", "Notification", "SessionEnd")),
    {"hook_event_name": "ConfigChange", "source": "user_settings"},
    {"hook_event_name": "PostToolUse", **TODOS},
    # Only a registered session has instructions, and a task token can end no other.
    *({"hook_event_name": name, "session_id": "s1"} for name in ("SessionStart", "Stop", "SessionEnd")),
]
_numbers = count(1)


class Credentials(NamedTuple):
    """A client of one kind of caller, and the headers that it adds to its token."""

    client: RawClient
    headers: dict[str, str]

    async def post(self, path: str, body: object) -> RawResponse:
        """Send a request to the workspace of the client."""
        return await self.client.post(self.client.path.replace("/rpc", path), json.dumps(body).encode(), self.headers)


def read_table() -> dict[str, set[str]]:
    """Return the commands that each kind of caller may run."""
    text = (ROOT / "docs/reference/rights.md").read_text().partition("## Commands")[2]
    head, _, *rows = ([cell.strip(" `") for cell in line.split("|")[1:-1]] for line in text.strip().splitlines())
    return {kind: {row[0] for row in rows if row[at]} for at, kind in enumerate(head[2:], 2)}


def commands_of(transport: str) -> list[str]:
    """Return the commands that a transport has."""
    return [each.name for each in COMMANDS if transport in each.transports]


ALLOWED = read_table()
REQUESTS = [{"jsonrpc": "2.0", "id": name, "method": name, "params": {"": 0}} for name in commands_of("jsonrpc")]


async def sign_in(team: Team, client: RawClient, query: str = "") -> Credentials:
    """Return a browser with the cookie and the session key for the token of a client."""
    browser = team.client("")
    code = (await client.post(f"/session{query}", b"{}")).json["loginCode"]
    page = await browser.get(f"/login?code={code}")
    (key,) = re.findall(r'data-key="(\w+)"', page.body.decode())
    cookie = page.headers["set-cookie"].partition(";")[0]
    return Credentials(browser, {"Cookie": cookie, "Origin": team.server.url, "ClaudeBench-Session-Key": key})


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def people(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Team]:
    """A team on a server without rate limits."""
    async with (
        serve(tmp_path_factory.mktemp("rights") / "data", "--limits", "off") as server,
        open_team(server) as team,
    ):
        yield team


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def callers(people: Team) -> dict[str, Credentials]:
    """A client for each column of the table."""
    ada = await people.add("ada")
    viewer = await people.add("val", "viewer")
    await ada.agents.call("system.register", id="w", roles=[], deadAfterMs=600_000)
    await ada.agents.call("task.create", text="a")
    (task,) = (await ada.agents.call("task.claim", instanceId="w", maxTasks=2))["tasks"]
    of_task = await ada.agents.call("task.create_token", id=task["id"], epoch=task["epoch"])
    clients = {
        "no token": people.client(""),
        "hook token": people.client((people.server.data_dir / "hook-token").read_text().strip()),
        "task token": people.client(of_task["token"]),
        "viewer": viewer.person,
        "agent": ada.agents,
        "member": ada.person,
        "operator": people.client(people.server.operator_token),
    }
    found = {kind: Credentials(client, FROM_AFAR if kind == "no token" else {}) for kind, client in clients.items()}
    return found | {"phone": await sign_in(people, people.operator, "?phone")}


def admitted(replies: Any) -> set[str]:
    """Return the commands that JSON-RPC replies do not refuse. A whole batch can be refused with one reply."""
    replies = replies if isinstance(replies, list) else [replies]
    return {each["id"] for each in replies if each.get("error", {}).get("code") != Unauthorized.code}


async def try_calls(caller: Credentials, _: Team) -> set[str]:
    """Send each command in a request of its own."""
    return admitted([(await caller.post("/rpc", each)).json for each in REQUESTS])


async def try_batch(caller: Credentials, _: Team) -> set[str]:
    """Send all commands in one batch."""
    return admitted((await caller.post("/rpc", REQUESTS)).json)


async def try_http(caller: Credentials, _: Team) -> set[str]:
    """Post to the path of each command."""
    replies = {each: await caller.post("/" + each.replace(".", "/"), {"": 0}) for each in commands_of("http")}
    return {name for name, reply in replies.items() if reply.json.get("code") != Unauthorized.code}


async def try_websocket(caller: Credentials, team: Team) -> set[str]:
    """Send all commands over a WebSocket."""
    headers = caller.headers | ({"Authorization": f"Bearer {caller.client.token}"} if caller.client.token else {})
    try:
        async with open_websocket(team.server, team.workspace, additional_headers=headers) as socket:
            await socket.line.send(json.dumps(REQUESTS))
            return admitted(await socket.receive())
    except InvalidStatus:
        return set()


async def try_stored_batches(caller: Credentials, _: Team) -> set[str]:
    """Run each command that changes something as the item of a stored batch."""
    requests = [
        {"jsonrpc": "2.0", "id": name, "method": "system.batch.process", "params": params}
        for name in batch_methods()
        for params in [{"batchId": f"b{next(_numbers)}", "method": name, "items": [{"": 0}], "timeoutMs": 20_000}]
    ]
    replies = [(await caller.post("/rpc", each)).json for each in requests]
    assert all(
        failure["code"] != Unauthorized.code
        for each in replies
        for failure in each.get("result", {}).get("failures", ())
    )
    assert all("result" in each or each["error"]["code"] == Unauthorized.code for each in replies)
    return admitted(replies)


def batch_methods() -> set[str]:
    """Return the commands that a stored batch can run."""
    return {each.name for each in COMMANDS if each.changes and "batch." not in each.name}


async def count_admitted(team: Team) -> dict[str, int]:
    """Return how often each command was admitted. Another timeout each time avoids the cache."""
    commands = (await team.operator.call("system.metrics", timeoutMs=3_000 + next(_numbers) % 1_000))["commands"]
    return {each["command"]: each["calls"] - each["errors"].get(str(Unauthorized.code), 0) for each in commands}


async def try_posts(path: str, bodies: list[Any], caller: Credentials, team: Team) -> set[str]:
    """Post to hooks or MCP. Their replies do not have the code of an error, but the metrics do."""
    before = await count_admitted(team)
    for body in bodies:
        await caller.post(path, body)
    return {name for name, calls in (await count_admitted(team)).items() if calls > before.get(name, 0)}


TOOL_CALLS = [
    {
        "jsonrpc": "2.0",
        "id": 1,
        "method": "tools/call",
        "params": {"name": name.partition(".")[2], "arguments": {"": 0}},
    }
    for name in commands_of("mcp")
]
TRANSPORTS: dict[str, tuple[Callable[[Credentials, Team], Awaitable[set[str]]], set[str]]] = {
    "jsonrpc": (try_calls, {*commands_of("jsonrpc")}),
    "batch": (try_batch, {*commands_of("jsonrpc")}),
    "http": (try_http, {*commands_of("http")}),
    "websocket": (try_websocket, {*commands_of("jsonrpc")}),
    "stored batch": (try_stored_batches, batch_methods()),
    "mcp": (partial(try_posts, "/mcp", TOOL_CALLS), {*commands_of("mcp")}),
    # A hook reports usage after its reply; tests/integration/agents/usage/test_remote_usage.py checks for whom.
    "hooks": (partial(try_posts, "/hooks/claude-code", HOOK_EVENTS), {*commands_of("hooks")} - {"usage.report"}),
}
"""How to try each transport, and the commands that it has."""
ONLY_ON = {
    "hook token": {"mcp", "hooks"},
    "task token": {"jsonrpc", "batch", "http", "mcp", "hooks"},
    **dict.fromkeys(("viewer", "phone"), TRANSPORTS.keys() - {"stored batch"}),  # they cannot create one
}


@pytest.mark.parametrize("transport", TRANSPORTS)
async def test_the_table_is_true(people: Team, callers: dict[str, Credentials], transport: str) -> None:
    """Each kind of caller is admitted to exactly the commands of its column."""
    attempt, commands = TRANSPORTS[transport]

    for kind, allowed in ALLOWED.items():
        expected = allowed & commands if transport in ONLY_ON.get(kind, TRANSPORTS) else set()
        if kind == "task token" and transport not in {"mcp", "hooks"}:
            expected -= {*commands_of("mcp"), *commands_of("hooks")}
        assert await attempt(callers[kind], people) & commands == expected, kind


@pytest.mark.parametrize("kind", ["viewer", "agent", "phone", "member", "operator"])
async def test_a_browser_has_the_rights_of_its_token(people: Team, callers: dict[str, Credentials], kind: str) -> None:
    """With its session key it has the column of the token, and without it no more than an agent."""
    browser = callers[kind] if kind == "phone" else await sign_in(people, callers[kind].client)
    without_key = browser._replace(headers=browser.headers | {"ClaudeBench-Session-Key": ""})

    assert await try_batch(browser, people) == ALLOWED[kind]
    assert await try_batch(without_key, people) == ALLOWED[kind] & ALLOWED["agent"]


async def test_each_command_states_its_right() -> None:
    """The default right is for apps, and only a query can have the right `read`."""
    stated = set()
    for path in {Path(each.function.__code__.co_filename) for each in COMMANDS}:
        for node in ast.walk(ast.parse(path.read_text())):
            match node:
                case ast.Call(ast.Name("handler"), [ast.Constant(name)], keywords):
                    stated |= {name for each in keywords if each.arg == "right"}

    assert {each.name for each in COMMANDS} - stated == set()
    assert [each.name for each in COMMANDS if each.right == "read" and each.changes] == []
