"""What members learn about other workspaces, about the owner's machine, and about each other's addresses."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command
from tests.support.team import open_team

from claudebench.errors import Unauthorized
from claudebench.server.app import ALL, COMMANDS
from claudebench.server.dashboard.routes import PAGES
from claudebench.testing.conditions import eventually
from claudebench.testing.server import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.team import Team

    from claudebench.testing.client import RawClient
    from claudebench.testing.server import Server

CANARY = "canary"
OTHER = "canary-bank"
ADDRESS = "10.9.8.7"
SAME_FOR_ALL = {"command.list", "rpc.discover"}
EXAMPLES = {name: docs.examples for domain in ALL for name, docs in domain.examples.items()}
MORE_QUERIES: list[tuple[str, dict[str, Any]]] = [
    ("workspace.get", {"name": "canari-bank"}),
    ("system.metrics", {"scope": "fleet"}),
    ("lease.list", {"path": "/tmp/shared.txt"}),
]
MORE_PAGES = ("/go?q=bank", "/go?q=t-1", "/tasks?q=state:failed", "/traces?about=t-1", "/agents/canari-bank/claude-1")


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server behind a proxy. Its default workspace has the canary in its name and in all that it contains."""
    env = {"CLAUDEBENCH_WORKSPACE": OTHER, "CLAUDEBENCH_TRUSTED_PROXIES": "127.0.0.1"}
    async with serve(tmp_path_factory.mktemp("limits") / "data", env=env) as server, open_team(server) as team:
        agents = team.client("", OTHER)
        operator = team.client(server.operator_token, OTHER)
        await agents.call("system.register", id=CANARY, roles=[], deadAfterMs=600_000)
        await agents.call("task.create", text=CANARY, maxAttempts=1)
        await agents.call("task.claim", instanceId=CANARY)
        await agents.call("task.fail", id="t-1", instanceId=CANARY, error=CANARY)
        await agents.call("approval.request", tool="Bash", params={"command": CANARY}, reason=CANARY, ruleId=CANARY)
        session = await AgentSession(agents).join()
        await session.run(f"rm -rf / {CANARY}")
        await session.hook("PreToolUse", tool_name="Write", tool_input={"file_path": "/tmp/shared.txt"})
        await operator.call("agent.halt", reason=CANARY, workspace=OTHER)

        async def is_denial_stored() -> bool:  # a hook does not wait for that
            return bool((await operator.call("session.list_denied"))["calls"])

        await eventually(is_denial_stored)
        yield server


async def read_queries(client: RawClient) -> dict[str, str]:
    """Return what each command with the right `read` returns for its examples, for all workspaces if it can."""
    calls = list(MORE_QUERIES)
    for command in (each for each in COMMANDS if each.right == "read" and each.name not in SAME_FOR_ALL):
        fields = {"allWorkspaces": True, "waitMs": 0, "timeoutMs": 1}
        added = {name: value for name, value in fields.items() if name in command.input.__struct_encode_fields__}
        calls += [(command.name, each.params | added) for each in EXAMPLES[command.name]]
    found = dict.fromkeys((name for name, _ in calls), "")
    for name, params in calls:
        request = {"jsonrpc": "2.0", "id": 1, "method": name, "params": params, "metadata": {"instanceId": "reader"}}
        found[name] += json.dumps(await client.rpc(request))
    return found


async def read_pages(client: RawClient) -> dict[str, str]:
    """Return each page of the dashboard, the replies for programs, and the beginning of the updates."""
    found = {path: (await client.get(path, {"Accept": "text/html"})).body.decode() for path in (*PAGES, *MORE_PAGES)}
    found |= {f"GET {path}": (await client.get(path)).body.decode() for path in ("/health", "/metrics")}
    reader, writer = await asyncio.open_connection(client.host, client.port)
    writer.write(f"GET /updates HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {client.token}\r\n\r\n".encode())
    updates = ""
    while not ('"written"' in updates and '"attention"' in updates):
        updates += (await reader.readuntil(b"\n")).decode()
    writer.transport.abort()
    return found | {"/updates": updates}


def containing(text: str, found: dict[str, str]) -> set[str]:
    """Return the commands and pages whose replies contain a text."""
    return {name for name, reply in found.items() if text in reply.lower()}


async def test_a_limited_member_learns_nothing_of_other_workspaces(team: Team) -> None:
    """No query and no page has their name or their content, although those of an unlimited member do."""
    ada = await team.add("ada", is_limited=True)
    bob = await team.add("bob")
    await team.operator.call("member.add", name="carol", workspaces=[team.workspace, OTHER])
    await AgentSession(ada.agents).instance()

    unlimited = await read_queries(bob.person) | await read_pages(bob.person)
    limited = await read_queries(ada.person) | await read_pages(ada.person)

    assert containing(CANARY, limited) == set()
    assert containing(CANARY, unlimited) >= {
        "workspace.get", "workspace.list", "member.list", "problem.list", "approval.list", "session.list",
        "session.list_denied", "lease.list", "agent.list_halts", "/", "/tasks", "/events", "/traces", "/updates",
    }  # fmt: skip
    assert containing(team.workspace, limited) >= {"workspace.list", "session.list", "/", "/updates"}
    assert containing(str(team.server.data_dir.parent).lower(), unlimited) == set()


async def test_reading_writes_no_event(team: Team) -> None:
    """Neither the commands with the right `read` nor the hooks and tools of a viewer change anything."""
    viewer = await team.add("val", "viewer")
    await team.agents.call("task.create", text="a")

    await read_queries(viewer.person)
    await AgentSession(viewer.agents).hook("SessionStart")
    tools = {"jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {"_meta": {"sessionId": "s"}}}
    assert "tools" in (await viewer.agents.post(f"/w/{team.workspace}/mcp", json.dumps(tools).encode())).json["result"]

    events = (await team.agents.call("event.list"))["events"]
    assert {each["type"] for each in events if each.get("member") == viewer.name} <= {"security.access_denied"}


async def test_the_owners_rules_files_do_not_answer_a_member(team: Team, tmp_path: Path) -> None:
    """A member who names a directory of the server's machine learns nothing of the rules file in it."""
    (tmp_path / ".claudebench").mkdir()
    (tmp_path / ".claudebench/rules.toml").write_text(f"{CANARY} = 1")
    ada = await team.add("ada")

    assert CANARY in str(await AgentSession(team.agents).run("ls", cwd=str(tmp_path)))
    assert CANARY not in str(await AgentSession(ada.agents).run("ls", cwd=str(tmp_path)))


async def test_only_the_audit_has_the_address(team: Team, tmp_path: Path) -> None:
    """Sessions, decisions, batches and refusals name user and machine; the signed row also has the address."""
    ada = await team.add("ada")
    through_proxy = {"X-Forwarded-For": ADDRESS}
    session = AgentSession(ada.agents)
    session.headers |= through_proxy
    await session.instance()
    await session.hook("PreToolUse", tool_name="Write", tool_input={"file_path": "/home/ada/a.txt"})
    batch = {"batchId": "b", "method": "task.create", "items": [{"text": "a"}]}
    for path, body in (("system/batch/process", batch), ("agent/resume", {}), ("audit/tail", {})):
        await ada.person.post(f"/w/{team.workspace}/{path}", json.dumps(body).encode(), through_proxy)
    expected = {
        "instance.registered", "hook.decided", "task.created", "batch.completed", "operator.command_run",
        "security.access_denied",
    }  # fmt: skip

    async def read_rows() -> list[dict[str, Any]]:
        rows = (await team.operator.call("audit.tail", limit=100))["rows"]
        return rows if expected <= {each["action"] for each in rows if each.get("member") == ada.name} else []

    rows = await eventually(read_rows)
    callers = {(each.get("member"), each.get("machine") == "laptop", each.get("address")) for each in rows}
    assert callers - {(None, False, None)} == {(ada.name, True, ADDRESS), ("owner", False, None)}
    assert (await team.operator.call("audit.verify"))["intact"]
    assert containing(ADDRESS, await read_queries(ada.person) | await read_pages(ada.person)) == set()
    for archived in (False, True):
        assert (await ada.person.call("event.search", text=[ADDRESS], archived=archived))["events"] == []
        assert (await ada.person.call("event.search", text=["laptop"], archived=archived))["events"]
    access = (
        "--url",
        team.server.url,
        "--workspace",
        team.workspace,
        "--token-file",
        str(team.server.data_dir / "token"),
    )
    assert f"({ada.name} on laptop, {ADDRESS})" in (await run_command(tmp_path, "data", "audit", "tail", *access)).out
    for words in (("event", "list"), ("task", "history", "t-1")):
        assert f"({ada.name} on laptop)" in (await run_command(tmp_path, *words, *access)).out


async def test_a_denied_workspace_is_recorded_for_the_member(team: Team) -> None:
    """The event is in the member's own workspace, so that the request changes nothing in the other one."""
    ada = await team.add("ada", is_limited=True)
    with pytest.raises(Unauthorized):
        await team.client(ada.person.token, "bank").call("task.list")

    async def read_denials() -> Any:
        return (await team.client("", f"member-{ada.name}").call("event.list", types=["security.*"]))["events"]

    (denied,) = await eventually(read_denials)
    assert (denied["member"], denied["machine"], denied["payload"]["caller"]) == (ada.name, "laptop", ada.name)
    assert (await team.client("", "bank").call("event.list"))["events"] == []
