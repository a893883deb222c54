"""A user can stop all agents at once; their tool calls are denied until the user ends the halt."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command
from tests.integration.core.fleet.test_several_servers import paused
from tests.scripts.server_load import store_of
from tests.support.git import git

from claudebench.base.machine.workspace import find_workspace
from claudebench.core.cluster.halts import HALTS, HaltEvent
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.errors import Conflict, NotFound, Unauthorized
from claudebench.testing import Server, eventually, faults, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient

REASON = "wrong branch, wait for me"


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def servers(tmp_path_factory: pytest.TempPathFactory, store_socket: str) -> AsyncIterator[tuple[Server, Server]]:
    """Two servers of one store."""
    path = tmp_path_factory.mktemp("halt")
    options = ("--redis-url", f"unix://{store_socket}")
    waits = {"CLAUDEBENCH_APPROVAL_WAIT": "60"}
    async with serve(path / "one", *options) as one, serve(path / "two", *options, env=waits) as two:
        yield one, two


@pytest.fixture
async def operator(servers: tuple[Server, Server]) -> AsyncIterator[RawClient]:
    """A client with the operator token, which ends all halts after the test."""
    async with servers[0].client(token=servers[0].operator_token) as client:
        yield client
        await client.call("agent.resume")


async def read_file(server: Server, workspace: str = "shop") -> str:
    """Return the reason why an agent cannot read a file, or '' if it can."""
    async with server.client(workspace=workspace) as client:
        decision = await client.call("hook.pre_tool", tool="Read", params={"file_path": "/srv/shop/a.py"})
    return str(decision.get("reason", ""))


async def test_a_halt_denies_every_tool_call_on_every_server(
    servers: tuple[Server, Server], operator: RawClient
) -> None:
    """When the halt returns, no server allows a tool call; when it has ended, all servers do."""
    halted = await operator.call("agent.halt", reason=REASON)
    during = [await read_file(each) for each in servers]
    resumed = await operator.call("agent.resume")
    after = [await read_file(each) for each in servers]

    assert not halted["unconfirmed"]
    assert not resumed["unconfirmed"]
    assert all(REASON in reason and "claudebench resume" in reason for reason in during)
    assert after == ["", ""]


async def test_a_halt_of_one_workspace_leaves_the_others_alone(
    servers: tuple[Server, Server], operator: RawClient
) -> None:
    """Only the agents of the named workspace stop, and a misspelled name is an error with the right one."""
    for workspace in ("shop", "blog"):
        async with servers[0].client(workspace=workspace) as client:
            await client.call("task.create", text="a change makes the workspace known")
    with pytest.raises(NotFound, match="nothing has changed") as refused:
        await operator.call("agent.halt", reason=REASON, workspace="shpo")
    assert refused.value.data["nearest"] == "shop"
    await operator.call("agent.halt", reason=REASON, workspace="shop")

    assert REASON in await read_file(servers[1], "shop")
    assert not await read_file(servers[1], "blog")
    await operator.call("agent.halt", reason="all of you")
    await operator.call("agent.resume", workspace="shop")
    with pytest.raises(Conflict, match="all workspaces"):
        await operator.call("agent.resume", workspace="shop")
    assert "all of you" in await read_file(servers[1], "shop")


async def test_only_the_operator_ends_a_halt(servers: tuple[Server, Server], operator: RawClient) -> None:
    """An agent can see a halt, but neither begin nor end one."""
    await operator.call("agent.halt", reason=REASON)
    async with servers[0].client() as agent:
        for command, params in (("agent.resume", {}), ("agent.halt", {"reason": "x"})):
            with pytest.raises(Unauthorized):
                await agent.call(command, **params)
        (halt,) = (await agent.call("agent.list_halts"))["halts"]

    assert (halt["workspace"], halt["reason"]) == ("", REASON)


async def test_a_server_that_does_not_confirm_a_halt_is_named(
    servers: tuple[Server, Server], operator: RawClient
) -> None:
    """The reply names a server that hangs, and this server applies the halt as soon as it runs again."""

    async def are_urls_known() -> bool:
        fleet = (await operator.call("system.metrics", scope="fleet"))["fleet"]
        return all(each["url"] for each in fleet["servers"])

    await eventually(are_urls_known)  # servers announce them a second after their start
    with paused(servers[1]):
        halted = await operator.call("agent.halt", reason=REASON)

    assert halted["unconfirmed"] == [servers[1].url]
    assert await eventually(lambda: read_file(servers[1]))


async def test_a_halt_is_in_the_event_log(operator: RawClient, servers: tuple[Server, Server]) -> None:
    """The log of a workspace has the begin, the denied calls and the end of a halt."""
    async with servers[0].client(workspace="shop") as client:
        await client.call("task.create", text="a change makes the workspace known")
        after = client.position
        await operator.call("agent.halt", reason=REASON, workspace="shop")
        await read_file(servers[0])
        await operator.call("agent.resume")

        async def find_events() -> list[dict[str, Any]] | None:
            found = (await client.call("event.list", after=after, types=["agent.*", "hook.decided"]))["events"]
            return found if len(found) == 3 else None

        halted, decided, resumed = await eventually(find_events)

    assert (halted["type"], halted["payload"]) == ("agent.halted", {"workspace": "shop", "reason": REASON})
    assert (decided["payload"]["decision"], decided["payload"]["ruleId"]) == ("deny", "halted")
    assert resumed["type"] == "agent.resumed"


async def test_the_event_of_a_halt_is_written_after_a_crash(
    servers: tuple[Server, Server], operator: RawClient
) -> None:
    """If a server is killed right after the change, the others write its event, and only once."""
    payload = json.dumps({"workspace": "crash", "reason": REASON})
    event = HaltEvent(uuid4().hex, "agent.halted", "crash", payload, ["crash"], "", "{}")
    key = prefix(NO_WORKSPACE) + KEYS["haltevents"].tail
    async with store_of(servers[0]) as store, servers[0].client(workspace="crash") as client:
        await store.run(
            HALTS, NO_WORKSPACE, "", "halt", "crash", f" {REASON}", event.encode(), msgspec.msgpack.encode({})
        )

        async def is_written() -> bool:
            return bool(await store.command("EXISTS", key) == 0)

        await eventually(is_written)
        await operator.call("agent.halt", workspace="crash", reason="again")
        events = (await client.call("event.list", types=["agent.halted"]))["events"]

    assert [each["payload"]["reason"] for each in events] == [REASON, "again"]


async def test_an_event_of_a_newer_server_does_not_disturb_halts(
    servers: tuple[Server, Server], operator: RawClient
) -> None:
    """It is left to that server, and later events are written."""
    unknown = HaltEvent(uuid4().hex, "agent.replaced", "new", "{}", ["new"], "", "{}").encode()
    key = prefix(NO_WORKSPACE) + KEYS["haltevents"].tail
    async with store_of(servers[0]) as store, servers[0].client(workspace="new") as client:
        await client.call("task.create", text="a change makes the workspace known")
        await store.command("RPUSH", key, unknown)
        assert not (await operator.call("agent.halt", workspace="new", reason=REASON))["unconfirmed"]

        async def is_written() -> bool:
            return bool((await client.call("event.list", types=["agent.halted"]))["events"])

        await eventually(is_written)
        assert await store.command("LREM", key, 0, unknown) == 1


async def test_a_halt_survives_restarts(tmp_path: Path) -> None:
    """After a restart of the server and its store, the first tool call is denied."""
    async with serve(tmp_path / "data") as server:
        async with server.client(token=server.operator_token) as operator:
            await operator.call("agent.halt", reason=REASON)
        await server.stop()
        await server.start()

        assert REASON in await read_file(server)


async def test_halt_and_resume_in_the_terminal(server: Server, tmp_path: Path) -> None:
    """`claudebench halt` names the agents that it stops, not people, and `claudebench resume` lets them work again."""
    event = {"hook_event_name": "PreToolUse", "session_id": "s-1", "cwd": "/srv/shop", "tool_name": "Read"}
    body = json.dumps({**event, "tool_input": {"file_path": "/srv/shop/a.py"}}).encode()
    options = ("--url", server.url, "--token-file", server.data_dir / "token")
    async with server.client() as client:
        assert (await client.post("/hooks/claude-code", body)).json == {}

        async def is_listed_as_guarded() -> bool:  # a hook does not wait until its activity is stored
            return any(session["guarded"] for session in (await client.call("session.list"))["sessions"])

        await eventually(is_listed_as_guarded)
        await run_command(tmp_path, "task", "next", "--workspace", "shop", *options)
        halted = await run_command(tmp_path, "halt", REASON, *options)
        refused = (await client.post("/hooks/claude-code", body)).json
        resumed = await run_command(tmp_path, "resume", *options)
        again = await run_command(tmp_path, "resume", *options)

    assert halted.out == "halted: claude-1 (default)\n"
    assert "claudebench resume" in halted.err
    assert REASON in refused["hookSpecificOutput"]["permissionDecisionReason"]
    assert resumed.out == "the agents can work again; ask each one to continue\n"
    assert again.out == "no agent was halted\n"


async def test_a_hurried_halt_stops_the_agents(server: Server, tmp_path: Path) -> None:
    """The reason needs no quotes, and a workspace can be named as the screen shows it."""
    options = ("--url", server.url, "--token-file", server.data_dir / "token")
    async with server.client(workspace="blog-1a2b3c") as client:
        await client.call("task.create", text="a change makes the workspace known")
        await run_command(tmp_path, "halt", "wrong", "branch", "--workspace", "blog", *options)
        named = (await client.call("agent.list_halts"))["halts"]
        await run_command(tmp_path, "halt", "", *options)
        both = (await client.call("agent.list_halts"))["halts"]
        one = await run_command(tmp_path, "resume", "--workspace", "blog", *options)
        await run_command(tmp_path, "halt", "--workspace", "blog", *options)
        all_ = await run_command(tmp_path, "resume", *options)

    assert [(each["workspace"], each["reason"]) for each in named] == [("blog-1a2b3c", "wrong branch")]
    assert [each["workspace"] for each in both] == ["", "blog-1a2b3c"]
    assert one.out == "the agents are still halted\n"
    assert all_.out == "the agents can work again; ask each one to continue\n"
    assert "the halt of the agents of blog-1a2b3c" in all_.err


@pytest.mark.parametrize("command", ["hook.pre_tool", "hook.permission_request"])
async def test_a_halt_denies_calls_that_wait_for_a_person(
    servers: tuple[Server, Server], operator: RawClient, command: str
) -> None:
    """The call is denied at once, and its question is closed."""
    call = {
        "waitMs": 60_000,
        "tool": "Bash",
        "params": {"command": "git push --force"},
        "cwd": "/srv/shop",
        "sessionId": "s",
    }
    more = {"canAsk": False} if command == "hook.pre_tool" else {"dialog": "open"}
    async with servers[1].client(workspace=f"ask-{len(command)}") as client:
        await client.call("system.register", instanceId="claude-1", roles=[])
        waiting = asyncio.create_task(client.call(command, {"instanceId": "claude-1"}, **call, **more))
        async with servers[0].client(workspace=f"ask-{len(command)}") as other:
            await eventually(lambda: _questions(other))
            await operator.call("agent.halt", reason=REASON)
            decision = await waiting

            assert decision["decision"] == "deny"
            assert REASON in decision["reason"]
            await eventually(lambda: _has_no_questions(other))


async def _questions(client: RawClient) -> list[dict[str, Any]]:
    questions: list[dict[str, Any]] = (await client.call("approval.list"))["questions"]
    return questions


async def _has_no_questions(client: RawClient) -> bool:
    return not await _questions(client)


async def test_halted_agents_get_no_tasks(servers: tuple[Server, Server], operator: RawClient) -> None:
    """Nobody gets a task, since a function can start an agent, too. After it, everybody has the tasks of before."""
    async with servers[1].client(workspace="queue") as client:
        for worker, types in (("agent", []), ("reviewer", ["review"]), ("late", [])):
            await client.call("system.register", instanceId=worker, roles=[], types=types)
        held = await client.call("task.create", text="Fix the login")
        await client.call("task.claim", instanceId="agent")
        await client.call("task.create", text="Write the notes")
        await client.call("task.create", text="Review the login", type="review")
        await operator.call("agent.halt", reason=REASON)

        for worker in ("late", "reviewer"):
            with pytest.raises(Conflict, match=REASON):
                await client.call("task.claim", instanceId=worker, waitMs=60_000)
        assert [(await client.call("task.why", id=each))["reason"] for each in ("t-2", "t-3")] == ["halted"] * 2
        assert REASON in (await client.call("session.next_task", {"instanceId": "late"}))["hint"]
        assert (await client.call("task.get", id=held["id"]))["assignedTo"] == "agent"
        await operator.call("agent.resume")
        assert (await client.call("task.claim", instanceId="late"))["task"]["text"] == "Write the notes"


# Calls the hook of a tool and ends successfully, as an agent does that may not work.
AGENT = """
touch started; until [ -e go ]; do sleep 0.02; done
curl -s "$CLAUDEBENCH_URL/w/$CLAUDEBENCH_WORKSPACE/hooks/claude-code" -H "claudebench-task: $CLAUDEBENCH_TASK" \\
  -H "Content-Type: application/json" \\
  -d '{"hook_event_name": "PreToolUse", "session_id": "s", "tool_name": "Read", "tool_input": {"file_path": "/srv/a"}}'
"""


async def test_the_task_of_a_halted_program_is_done_after_the_halt(
    servers: tuple[Server, Server], operator: RawClient, tmp_path: Path
) -> None:
    """An unattended agent that a halt stops has not done its task, whatever its exit code says."""
    options = ("--until-empty", "--url", servers[0].url, "--workspace", "night")
    async with servers[0].client(workspace="night") as client:
        task = await client.call("task.create", text="Fix the login")
        worker = asyncio.create_task(run_command(tmp_path, "worker", *options, "sh", "-c", AGENT))
        await eventually((tmp_path / "started").exists)
        await operator.call("agent.halt", reason=REASON)
        (tmp_path / "go").touch()

        async def is_released() -> bool:
            found = await client.call("task.get", id=task["id"])
            return (found["status"], found["attempts"]) == ("pending", 0)

        await eventually(is_released)
        await operator.call("agent.resume")
        done = await worker
        found = await client.call("task.get", id=task["id"])

    assert (found["status"], found["attempts"]) == ("completed", 1)
    assert "released        the agents are halted" in done.out
    assert "the agents are halted" in done.out
    assert done.code == 0


async def test_an_agent_that_starts_during_a_halt_has_not_done_its_task(
    servers: tuple[Server, Server], operator: RawClient
) -> None:
    """It reads that it must call no tool, so no call of it is denied before it ends."""
    async with servers[0].client(workspace="dawn") as client:
        task = await client.call("task.create", text="Fix the login")
        await operator.call("agent.halt", reason=REASON)
        await client.call("hook.session_start", {"instanceId": "claude-1"}, workerTask=task["id"])

        assert (await client.call("agent.get_report", taskId=task["id"], withinMs=60_000))["halted"]


async def test_an_agent_that_goes_on_after_a_halt_does_its_task(
    servers: tuple[Server, Server], operator: RawClient
) -> None:
    """The task does not run again if the agent did not end during the halt, and worked again after it."""
    async with servers[0].client(workspace="day") as client:
        task = await client.call("task.create", text="Fix the login")

        async def is_stopped() -> bool:
            await client.call("hook.pre_tool", tool="Read", params={"file_path": "/srv/a"}, workerTask=task["id"])
            return bool((await client.call("agent.get_report", taskId=task["id"], withinMs=60_000))["halted"])

        before = await is_stopped()
        await operator.call("agent.halt", reason=REASON)
        during = await is_stopped()
        await operator.call("agent.resume")

        assert (before, during, await is_stopped()) == (False, True, False)


async def test_a_new_agent_of_a_halted_workspace_cannot_work_while_the_store_hangs(
    server: Server, tmp_path: Path
) -> None:
    """The server finds the workspace of a session that it does not know by the directory of the call."""
    git(tmp_path, "init")
    workspace = find_workspace(tmp_path)
    async with server.client(workspace=workspace) as client:
        await client.call("task.create", text="a change makes the workspace known")
    async with server.client(token=server.operator_token) as operator:
        await operator.call("agent.halt", reason=REASON, workspace=workspace)
        async with faults.pause(server.store_pid):
            reply = await AgentSession(operator).run("ls", cwd=str(tmp_path))
        await operator.call("agent.resume")

    assert REASON in reply["hookSpecificOutput"]["permissionDecisionReason"]
