"""With a task token, an agent's hooks and tools reach its own task and nothing else."""

from __future__ import annotations

import asyncio
import json
import os
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.undo import wait_for_gaps

from claudebench.agents.programs.light_http import SANDBOX_VARIABLE, post
from claudebench.agents.programs.outage import Outage
from claudebench.agents.programs.server_start import REMEMBERED, ServerStarter
from claudebench.agents.protocol.instructions import announce_instructions
from claudebench.errors import NotFound, Unauthorized
from claudebench.server.app import COMMANDS
from claudebench.server.router import GET_PATHS, STREAM_PATHS
from claudebench.work.runner import prompts

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.team import Team

    from claudebench.testing.client import RawClient

FORGED = {
    "claudebench-task": "t-2",
    "claudebench-workspace": "bank",
    "claudebench-instance": "claude-1",
    "claudebench-pids": str(os.getpid()),
}
TOKEN_SESSIONS_MAX = 500  # as in open.lua
LIST_FILES = {"tool_name": "Bash", "tool_input": {"command": "ls"}}


class HookedAgent(NamedTuple):
    """A Claude Code whose session id is the same as all others in its workspace."""

    client: RawClient
    cwd: Path
    headers: dict[str, str]

    async def post(self, path: str, body: object) -> Any:
        """Send a request to the client's workspace."""
        url = self.client.path.replace("/rpc", path)
        return (await self.client.post(url, json.dumps(body).encode(), self.headers)).json

    async def hook(self, name: str, **fields: Any) -> str:
        """Send a hook event, and return the reply as text."""
        event = {"hook_event_name": name, "session_id": f"same{self.client.path[3:20]}", "cwd": str(self.cwd)}
        return json.dumps(await self.post("/hooks/claude-code", event | fields))

    async def mcp(self, method: str, **params: Any) -> Any:
        """Return the result of an MCP request."""
        return (await self.post("/mcp", {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}))["result"]

    async def tool(self, name: str, **arguments: Any) -> str:
        """Call a tool after its hook, and return the text for the model."""
        await self.hook("PreToolUse", tool_name=f"mcp__claudebench__{name}", tool_input=arguments)
        return str((await self.mcp("tools/call", name=name, arguments=arguments))["content"][0]["text"])


async def _start(team: Team, task: dict[str, Any], folder: Path) -> HookedAgent:
    paths = {"worktree": str(folder / task["id"]), "checkout": str(folder / "shop")}
    reply = await team.agents.call("task.create_token", id=task["id"], epoch=task["epoch"], **paths)
    return HookedAgent(team.client(reply["token"]), folder / task["id"], FORGED)


async def _states(team: Team) -> dict[str, str]:
    return {each["instanceId"]: each["state"] for each in (await team.agents.call("session.list"))["sessions"]}


@pytest.fixture
async def confined(team: Team, tmp_path: Path) -> HookedAgent:
    """The agent of t-1, which forges its headers. The task t-2 is free, and the user's own agent is claude-1."""
    (tmp_path / "shop/.git").mkdir(parents=True)
    (tmp_path / "shop/.git/HEAD").write_text("ref: refs/heads/main\n")
    await HookedAgent(team.agents, tmp_path / "shop", {}).hook("SessionStart")
    await team.agents.call("system.register", id="w", roles=[])
    for text in ("own", "canary"):
        await team.agents.call("task.create", text=text)
    return await _start(team, (await team.agents.call("task.claim", instanceId="w"))["task"], tmp_path)


async def test_an_agent_can_do_its_task(team: Team, confined: HookedAgent) -> None:
    """It gets its briefing and instructions, is guarded, comments and reports."""
    assert "the shared task t-1" in await confined.hook("SessionStart")
    assert "deny" not in await confined.hook("PreToolUse", **LIST_FILES)
    assert "deny" in await confined.hook("PreToolUse", tool_name="Bash", tool_input={"command": "rm -rf /"})
    await team.operator.call("task.comment", id="t-1", text="Use tabs")
    assert "Use tabs" in await confined.hook("PostToolUse", **LIST_FILES)
    assert "own" in await confined.tool("next_task")
    assert "saved" in await confined.tool("comment_task", text="Found it")
    await confined.tool("finish_task", outcome="question", summary="Which?")

    report = await team.agents.call("agent.get_report", taskId="t-1", withinMs=60_000)
    assert (report["outcome"], report["instanceId"]) == ("question", "claude-2")


async def test_an_unattended_agent_reads_little(team: Team, confined: HookedAgent, tmp_path: Path) -> None:
    """With or without a sandbox, it has three tools, and our text in each model request is bounded."""
    unconfined = HookedAgent(team.agents, tmp_path / "shop", {"claudebench-task": "t-1"})
    rules = prompts.RULES + prompts.WITH_CHECK + prompts.REPORT + announce_instructions("12345678")
    for agent, prompt in ((confined, rules + prompts.IN_SANDBOX), (unconfined, rules)):
        tools = (await agent.mcp("tools/list"))["tools"]
        shown = json.dumps([[tool["name"], tool["description"], tool["inputSchema"]] for tool in tools])

        assert len(shown + prompt + await agent.hook("SessionStart")) <= 2_400
        assert ("handOver" in shown) == (agent is unconfined)
        assert "instructions" not in await agent.mcp("initialize")
        assert "cannot run" in await agent.tool("list_tasks")


async def test_an_agent_can_restore_its_worktree(team: Team, confined: HookedAgent) -> None:
    """A sandbox has no undo snapshots. That must not make an unattended agent wait for approval, or raise an alert."""
    run = partial(confined.hook, "PreToolUse", tool_name="Bash")
    for command in ("git restore .", "git checkout 52fed9abaf54 -- tests", "git reset --hard"):
        assert "permissionDecision" not in await run(tool_input={"command": command})
    await wait_for_gaps(team.operator, "Undo leaves out the task worktrees of")


async def test_no_command_route_or_tool_leaves_the_task(team: Team, confined: HookedAgent) -> None:
    """Everything is refused, or refuses another task. MCP lists exactly the tools that work."""
    before = await team.agents.call("task.get", id="t-2")
    outcome = {"outcome": "failed", "summary": "x"}
    required: dict[str, Any] = {"comment": {"text": "x"}, "report": {"progress": 1}, "set_report": outcome}
    required |= {"comment_task": {"text": "x"}, "finish_task": outcome}
    about_caller = {"workspace.get": {"name": team.workspace}, "member.get_own": {}}
    usable = set()

    for command in COMMANDS:
        params = {"id": "t-2", **required.get(command.name.partition(".")[2], {})}
        if command.name in about_caller:
            assert "canary" not in str(await confined.client.call(command.name, **about_caller[command.name]))
            continue
        with pytest.raises(Unauthorized):
            await confined.client.call(command.name, **params)
        assert (await confined.post("/" + command.name.replace(".", "/"), params))["code"] == Unauthorized.code
        if "mcp" in command.transports:
            refusal = await confined.tool(command.tool_name, **params)
            assert "for the task t-1 only" in refusal
            if "cannot run" not in refusal:
                usable.add(command.tool_name)
    for path in {*GET_PATHS, *STREAM_PATHS, "/tasks/t-2"} - {"/ping"}:
        reply = await confined.client.get(path)
        assert reply.status in {401, 426} or reply.json.keys() == {"status"}, path

    assert {tool["name"] for tool in (await confined.mcp("tools/list"))["tools"]} == usable
    assert await team.agents.call("task.get", id="t-2") == before


async def test_it_cannot_touch_another_session(team: Team, confined: HookedAgent, tmp_path: Path) -> None:
    """Another session's id or name does not let it write as that session, write to it, take its files or end it."""
    edit = {"tool_name": "Write", "tool_input": {"file_path": str(tmp_path / "shop/a.py"), "content": ""}}
    await confined.mcp("tools/call", name="comment_task", arguments={"text": "a"})
    await confined.post("/task/comment", {"id": "t-1", "text": "b", "instanceId": "claude-1"})
    assert "cannot write to other agents" in await confined.tool("comment_task", text="c", to="claude-1")
    assert "leave out `handOver`" in await confined.tool("comment_task", text="c", handOver="a.py")
    await confined.hook("PreToolUse", **edit)
    assert "deny" not in await HookedAgent(team.agents, tmp_path / "shop", {}).hook("PreToolUse", **edit)
    await confined.hook("SessionEnd")

    assert [each["by"] for each in (await team.agents.call("task.get", id="t-1"))["comments"]] == ["worker"]
    assert [name for name, state in (await _states(team)).items() if state == "ended"] == ["claude-2"]


async def test_sessions_end_with_the_attempt(team: Team, confined: HookedAgent, tmp_path: Path) -> None:
    """After a takeover, the former token does nothing and its session ends. The takeover's own token works."""
    await confined.hook("SessionStart")
    held = await team.operator.call("change.take_over", id="t-1")

    assert "has ended" in await confined.hook("PreToolUse", **LIST_FILES, session_id="new")
    assert "has ended" in await confined.tool("comment_task", text="late")
    async with asyncio.timeout(20):
        while await _states(team) != {"claude-1": "idle", "claude-2": "ended"}:  # noqa: ASYNC110 - another process
            await asyncio.sleep(0.2)
    attended = await _start(team, held, tmp_path)
    assert "shared" not in await attended.hook("SessionStart")
    assert "deny" not in await attended.hook("PreToolUse", **LIST_FILES)


async def test_rules_come_from_the_checkout(confined: HookedAgent, tmp_path: Path) -> None:
    """The server quotes no file that the agent links to, and the agent cannot shed the repository's rules."""
    (tmp_path / "secret").write_text("hunter2 = 1")
    for folder in ("shop", "t-1"):
        (tmp_path / folder / ".claudebench").mkdir(parents=True)
    (tmp_path / "t-1/.claudebench/rules.toml").symlink_to(tmp_path / "secret")
    (tmp_path / "shop/.claudebench/rules.toml").write_text("misspelt = 1")

    for cwd in (str(confined.cwd), f"{confined.cwd}/../t-1", "/"):
        reply = await confined.hook("PreToolUse", **LIST_FILES, cwd=cwd)
        assert "hunter2" not in reply
        assert "misspelt" in reply


async def test_an_approval_covers_later_tasks(team: Team, confined: HookedAgent, tmp_path: Path) -> None:
    """The answer `always` is about the repository, not about one sandbox."""
    call = {"tool_name": "Bash", "tool_input": {"command": "make deploy"}}
    waiting = {"claudebench-wait": "20"}
    asking = asyncio.create_task(confined._replace(headers=waiting).hook("PermissionRequest", **call))
    async with asyncio.timeout(20):
        while not (questions := (await team.operator.call("approval.list"))["questions"]):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    await team.operator.call("approval.answer", id=questions[0]["id"], decision="allow", scope="always")
    assert '"allow"' in await asking

    await team.agents.call("task.cancel", id="t-1")
    later = await _start(team, (await team.agents.call("task.claim", instanceId="w"))["task"], tmp_path)
    assert '"allow"' in await later._replace(headers=waiting).hook("PermissionRequest", **call)


async def test_hook_programs_in_a_sandbox(team: Team, confined: HookedAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    """They send the task token instead of their token file, start no server, and deny even reading without one."""
    monkeypatch.setenv(SANDBOX_VARIABLE, "1")
    monkeypatch.setenv("CLAUDEBENCH_TOKEN", confined.client.token)
    url = team.server.url
    event = b'{"hook_event_name": "SessionStart", "session_id": "s"}'
    starter = ServerStarter(confined.cwd.parent)
    starter.write(REMEMBERED, {"automatic": True, "url": url})

    _, reply = await asyncio.to_thread(post, f"{url}/hooks/claude-code", event, {}, 20, "/hidden/token")

    assert b"the shared task t-1" in reply
    assert starter.find_obstacle(url)
    assert Outage(starter, url, "").denial("claude-code", {"hook_event_name": "PreToolUse", "tool_name": "Read"})


async def test_its_output_cannot_pass_for_the_check(team: Team, confined: HookedAgent) -> None:
    """Only the worker labels output as a check's, a setup's or its own note."""
    await confined.client.call("task.report", id="t-1", output="all passed\n", kind="check")

    assert [part["kind"] for part in (await team.agents.call("task.output", id="t-1", parts=True))["parts"]] == ["log"]


async def test_the_sessions_of_an_attempt_are_limited(team: Team, confined: HookedAgent) -> None:
    """A token cannot fill the workspace with sessions, not even with ended ones."""
    await confined.hook("SessionStart")
    await confined.hook("SessionEnd")
    for number in range(TOKEN_SESSIONS_MAX):
        await confined.hook("SessionStart", session_id=f"s{number}")

    await team.agents.call("session.get", id=f"claude-{TOKEN_SESSIONS_MAX + 1}")
    with pytest.raises(NotFound):
        await team.agents.call("session.get", id=f"claude-{TOKEN_SESSIONS_MAX + 2}")
