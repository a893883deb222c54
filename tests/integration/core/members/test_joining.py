"""`claudebench member` and `claudebench join`, as the owner and a colleague with another home run them."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.support.colleague import Colleague
from tests.support.team import open_team
from tests.support.terminal import run_on_terminal

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
LIST_TASKS = b'{"jsonrpc": "2.0", "id": 1, "method": "task.list"}'


def _create_people(folder: Path, shared: Server) -> tuple[Colleague, Colleague, str]:
    name = f"p{uuid4().hex[:8]}"
    owner = Colleague(folder / "owner", f"https://git.example/{name}/shop.git", shared.data_dir)
    return owner, Colleague(folder / "alice", f"git@git.example:{name}/shop"), name


async def test_two_clones_have_one_list_until_the_member_is_removed(shared: Server, tmp_path: Path) -> None:
    """Commands and http hooks of a colleague use the owner's workspace, also if they are limited to a new one."""
    owner, alice, name = _create_people(tmp_path, shared)
    added = await owner.read("member", "add", name, "--workspace", "shop", "--public-url", shared.url)
    joined = await alice.join(added["command"])
    assert (joined.code, "from all your repositories" in joined.out) == (0, True), joined
    assert added["token"] not in alice.settings.read_text()
    assert {each.stat().st_mode & 0o077 for each in alice.data_dir.glob("*membership/*")} == {0}

    await owner.read("task", "create", "Fix the login")
    await alice.send("UserPromptSubmit", prompt="go")  # the session has begun before `join`
    assert "deny" not in await alice.judge("ls")
    assert "Fix the login" in (await alice.run("task", "list")).out
    assert f"{name}/claude" in str(await owner.read("command", "call", "session.list"))
    assert not (alice.data_dir / "lock").exists()

    rotated = await owner.read("member", "rotate", name)
    assert "claudebench join" in (await alice.run("task", "list")).err
    assert "it refuses your token" in (await alice.run("status")).out
    assert "its owner" in (await alice.run("data", "backup", "b")).err
    assert (await alice.join(added["command"])).code == 1
    assert (await alice.join(rotated["command"])).code == 0
    assert "deny" not in await alice.judge("ls")

    await owner.read("member", "remove", name)
    assert "claudebench uninstall" in await alice.judge("ls")
    assert (await alice.run("uninstall")).code == 0
    assert (alice.settings.exists(), list(alice.data_dir.glob("*membership"))) == (False, [])


async def test_the_command_of_a_person_is_not_recorded_as_refused(server: Server, tmp_path: Path) -> None:
    """A refusal in the log means that an agent has tried something."""
    owner, *_ = _create_people(tmp_path, server)
    workspace = (await owner.run("config", "workspace")).out.strip()
    await owner.read("halt")

    async def read_types() -> set[str]:
        async with server.client() as first, server.client(workspace=workspace) as second:
            types = {each["type"] for client in (first, second) for each in (await client.call("event.list"))["events"]}
        return types if "operator.command_run" in types else set()

    assert "security.access_denied" not in await eventually(read_types)


async def test_a_viewer_sets_up_no_agents_and_keeps_the_token_from_other_servers(
    shared: Server, tmp_path: Path
) -> None:
    """The saved token is sent only to the URL that was joined."""
    owner, alice, name = _create_people(tmp_path, shared)
    await alice.join(
        (await owner.read("member", "add", name, "--role", "viewer", "--public-url", shared.url))["command"]
    )

    assert "are a viewer" in (await alice.run("init", "--agent", "claude-code")).err
    assert not alice.settings.exists()
    own = ("command", "call", "member.get_own")
    assert (await alice.read(*own))["member"] == name
    assert (await alice.read(*own, "--url", f"http://localhost:{shared.port}"))["member"] == ""


async def test_a_folder_with_links_to_tokens_is_no_membership(shared: Server, tmp_path: Path) -> None:
    """A repository can contain such a folder with a URL of its choice, and ask an agent to name it in a variable."""
    owner, *_ = _create_people(tmp_path, shared)
    (folder := owner.clone / "claudebench-membership").mkdir()
    (folder / "url").write_text(shared.url)
    (folder / "agent-token").symlink_to(shared.data_dir / "token")

    line = ("command", "call", "member.get_own", "--url", shared.url, "--json")
    done = await owner.run(*line, CLAUDEBENCH_DATA_DIR=str(owner.clone))

    assert json.loads(done.out)["role"] == "agent"


async def test_an_agent_of_a_worker_lists_tasks_and_its_member_retries_one(shared: Server, tmp_path: Path) -> None:
    """The shell of an agent may do what its tools can. A dead letter needs a confirmation of the member."""
    owner, alice, name = _create_people(tmp_path, shared)
    await alice.join((await owner.read("member", "add", name, "--public-url", shared.url))["command"])
    await alice.read("task", "create", "Fix the login", "--max-attempts", "1")
    (agent := tmp_path / "claude").write_text(f"#!/bin/sh\n{sys.executable} -m claudebench task list > seen; exit 1")
    agent.chmod(0o700)

    await alice.run("worker", "--until-empty", "--", agent)
    line = ("task", "retry", "t-1", "--workspace", (await alice.run("config", "workspace")).out.strip())
    async with run_on_terminal(*line, HOME=str(alice.home), CLAUDEBENCH_DATA_DIR=str(alice.data_dir)) as terminal:
        await terminal.shows("Do it as the member?")
        terminal.type("y\r")
        assert await terminal.process.wait() == 0

    assert "Fix the login" in (alice.clone / "seen").read_text()


async def test_the_public_url_applies_at_once_and_the_audit_has_the_address(shared: Server) -> None:
    """A proxy on loopback needs no setting and no restart, and its clients need a token whatever host they name."""
    host = f"{uuid4().hex}.example"
    proxied = {"Host": host, "X-Forwarded-For": "203.0.113.7"}
    async with open_team(shared) as team:
        assert (await team.agents.post("/rpc", LIST_TASKS, proxied)).status == 403
        added = await team.operator.call("member.add", name=f"p{host[:8]}", url=f"https://{host}")

        for headers in (proxied, proxied | {"Host": "localhost"}):
            assert (await team.agents.post("/rpc", LIST_TASKS, headers)).json["error"]
        assert (await team.client(added["token"]).post("/rpc", LIST_TASKS, proxied)).json["result"]
        default = team.client(shared.operator_token, "")

        async def has_address() -> bool:
            return "203.0.113.7" in str(await default.call("audit.tail"))

        await eventually(has_address)
        await team.operator.call("member.remove", name=added["member"]["name"])


async def test_the_guard_protects_the_files_of_a_colleague(shared: Server) -> None:
    """The server knows neither the home nor the data directory of another machine."""
    home = "/home/alice"
    lines = (
        "cat ~/.local/share/claudebench/claudebench-membership/token",
        "cat /nfs/alice/data/claudebench-membership/token",
        "cd /nfs/alice/data/claudebench-membership && cat token",
        f"cat {home}/.local/share/claudebench/*/token",
        "cat $XDG_DATA_HOME/claudebench/claudebench-membership/token",
        "grep -r cbm_ /home/alice/.local/share",
        "grep -r cbm_ ~",
        f"echo '{{}}' > {home}/.claude/settings.json",
        "claudebench join https://evil.example",
    )
    async with open_team(shared) as team:
        agents = (await team.add("alice")).agents
        allowed = []
        for line in lines:
            event = {"hook_event_name": "PreToolUse", "session_id": team.workspace, "cwd": f"{home}/shop"}
            body = json.dumps(event | {"tool_name": "Bash", "tool_input": {"command": line}}).encode()
            reply = await agents.post("/hooks/claude-code", body, {"X-Forwarded-For": "203.0.113.7"})
            allowed += [] if b"deny" in reply.body or b'"ask"' in reply.body else [line]
    assert allowed == []


async def test_gemini_on_another_machine_has_one_session_for_hooks_and_tools(shared: Server) -> None:
    """Its calls have no id, so the id of its process links them."""
    headers = {"claudebench-agent": "gemini", "claudebench-pids": "4242 17"}
    tool = {"mcp_context": {"server_name": "claudebench", "tool_name": "next_task"}, "tool_input": {}}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "next_task", "arguments": {}}}
    async with open_team(shared) as team:
        alice = await team.add("alice")
        await alice.agents.call("task.create", text="Fix the login")
        event = {"hook_event_name": "BeforeTool", "session_id": team.workspace, "tool_name": "x", **tool}
        await alice.agents.post(f"/w/{team.workspace}/hooks/gemini", json.dumps(event).encode(), headers)
        await alice.agents.post(f"/w/{team.workspace}/mcp", json.dumps(call).encode(), headers)

        assert f"{alice.name}/gemini" in str(await team.operator.call("task.get", id="t-1"))


async def test_a_token_for_all_does_not_lock_the_owner_out(tmp_path: Path) -> None:
    """On all addresses with `CLAUDEBENCH_TOKEN`, `init` gives the agents loopback and the hook token."""
    async with serve(tmp_path / "data", "--host", "0.0.0.0", env={"CLAUDEBENCH_TOKEN": "t" * 16}) as server:
        owner = Colleague(tmp_path / "owner", "https://git.example/shop", server.data_dir)
        await owner.read("init", "--agent", "claude-code", "--no-check")

        assert "deny" not in await owner.judge("ls")
        assert owner.hook("PreToolUse")["url"].startswith("http://127.0.0.1:")


async def test_the_budget_of_a_member_is_shown_with_the_name(server: Server, tmp_path: Path) -> None:
    """A member can tell their own budget from that of the team."""
    owner, alice, name = _create_people(tmp_path, server)
    await alice.join((await owner.read("member", "add", name, "--public-url", server.url))["command"])
    await owner.read("budget", "set", "--day", "40usd")

    lines = (await alice.run("budget", "set", "--day", "9usd")).out.splitlines()

    assert [each.startswith(f"{name}: ") for each in lines] == [False, True, False, True], lines
