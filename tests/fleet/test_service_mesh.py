"""Two servers and their workers behind Consul Connect sidecars, set up as `docs/how-to/fleet.md` describes."""

from __future__ import annotations

import asyncio
import json
import re
import socket
import ssl
import sys
from contextlib import AsyncExitStack, aclosing, suppress
from functools import partial
from typing import TYPE_CHECKING
from uuid import uuid4

import psutil
import pytest
import pytest_asyncio
from tests.fleet.consul_mesh import PRODUCER_UPSTREAM, PROGRAMS, SIDECAR_PORTS, WORKER_UPSTREAM, ConsulMesh
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosedError, InvalidStatus

from claudebench.agents.programs import hook_command, mcp_stdio
from claudebench.agents.programs.server_start import REMEMBERED, ServerStarter
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench import AsyncClient

pytestmark = [pytest.mark.fleet, pytest.mark.asyncio(loop_scope="session")]

CLAUDEBENCH = PROGRAMS["claudebench"]
POST = ("--header", "Content-Type: application/json", "--data")
either_sidecar = pytest.mark.parametrize("sidecar", ["worker", "server-two"])


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ConsulMesh]:
    """The running mesh."""
    running = ConsulMesh(tmp_path_factory.mktemp("mesh"))
    (running.folder / "fleet.token").write_text(running.token)
    async with AsyncExitStack() as stack:
        await running.start(stack)
        yield running


async def _ask(mesh: ConsulMesh, workspace: str, agent: str) -> str:
    """Return an agent's hook reply for a call that needs an approval."""
    url = f"{mesh.url(WORKER_UPSTREAM)}/w/{workspace}"
    options = ("--agent", agent, "--url", url, "--token-file", "fleet.token", "--data-dir", "personal")
    event = {"session_id": workspace, "tool_input": {"command": "npm publish"}, "cwd": "/srv/shop"}
    if agent == "gemini":
        event |= {"hook_event_name": "BeforeTool", "tool_name": "run_shell_command"}
        words = (sys.executable, hook_command.__file__, *options, "--wait", "300")
        _, reply = await mesh.run(*words, given=json.dumps(event))
        return reply
    event |= {"hook_event_name": "PreToolUse", "tool_name": "Bash", "wait_s": "300"}
    params = {"name": mcp_stdio.HOOK_TOOL, "arguments": event}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    async with mesh.program(sys.executable, mcp_stdio.__file__, *options) as bridge:
        assert bridge.stdin
        assert bridge.stdout
        bridge.stdin.write(f"{json.dumps(call)}\n".encode())
        return (await bridge.stdout.readline()).decode()


async def _questions(client: AsyncClient) -> list[str]:
    return [question["id"] for question in (await client.call("approval.list"))["questions"]]


async def _restart(mesh: ConsulMesh, sidecar: str) -> None:
    await mesh.consul[sidecar].start()
    await mesh.wait_until_connected()


async def test_every_port_is_on_loopback(mesh: ConsulMesh) -> None:
    """No other machine can connect to Consul, a sidecar or a server."""
    pids = [process.pid for process in mesh.consul.values()] + [server.process.pid for server in mesh.servers]
    for pid in pids:
        addresses = {each.laddr.ip for each in psutil.Process(pid).net_connections() if each.laddr and not each.raddr}
        assert addresses == {"127.0.0.1"}


async def test_a_sidecar_refuses_a_client_without_a_certificate(mesh: ConsulMesh) -> None:
    """The sidecar ends the TLS handshake with an alert about the certificate."""
    tls = ssl.create_default_context()
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    address = ("127.0.0.1", mesh.ports[SIDECAR_PORTS["server-one"]])
    with (
        pytest.raises(ssl.SSLError, match=r"ALERT_\w*CERTIFICATE"),
        tls.wrap_socket(socket.create_connection(address, timeout=30)) as connection,
    ):
        connection.recv(1)


async def test_the_printed_calls_are_refused(mesh: ConsulMesh) -> None:
    """The server refuses the call without a token, and its sidecar refuses the call without an intention."""
    without_token, without_intention = mesh.commands("curl")
    _, output = await mesh.run(*without_token)
    assert "error: 401" in output
    code, _ = await mesh.run(*without_intention)
    assert code != 0
    await eventually(lambda: "authz call denied" in (mesh.folder / "server-two/store.log").read_text())


async def test_every_transport_needs_a_token(mesh: ConsulMesh) -> None:
    """A sidecar runs as the server's user, but its callers do not get that user's access."""
    url = mesh.url(PRODUCER_UPSTREAM)
    curl = ("curl", "--silent", "--include", "--max-time", "30")
    for path in ("/rpc", "/task/create", "/mcp", "/session"):
        _, output = await mesh.run(*curl, *POST, "{}", url + path)
        assert "needs a token" in output, path
    for path in ("/events", "/", "/tasks"):
        _, output = await mesh.run(*curl, "--header", "Accept: text/html", url + path)
        assert output.startswith("HTTP/1.1 401"), path
    event = {"hook_event_name": "PreToolUse", "tool_name": "Bash", "tool_input": {"command": "ls"}}
    _, output = await mesh.run(*curl, *POST, json.dumps(event), f"{url}/hooks/claude-code")
    assert "needs a token" in output
    with pytest.raises(InvalidStatus, match="401"):
        await connect(f"{url.replace('http', 'ws')}/ws", proxy=None)


async def test_a_caller_with_a_token_is_not_local(mesh: ConsulMesh, tmp_path: Path) -> None:
    """The server takes no snapshots for it, and does not lease its files in a checkout on the server's disk."""
    await mesh.run("git", "init", tmp_path)
    file = str(tmp_path / "a.py")
    event = {"hook_event_name": "PreToolUse", "session_id": "s", "tool_name": "Write", "cwd": str(tmp_path)}
    body = json.dumps(event | {"tool_input": {"file_path": file, "content": ""}})
    url = f"{mesh.url(PRODUCER_UPSTREAM)}/w/paths/hooks/claude-code"
    await mesh.run("curl", "--oauth2-bearer", mesh.token, *POST, body, url)
    async with mesh.operator("paths") as client:
        assert [lease["path"] for lease in (await client.call("lease.list"))["leases"]] == [file]
        assert not (await client.call("undo.status"))["isLocal"]
    assert not list(mesh.servers[0].data_dir.glob("undo/*"))


async def test_a_client_does_not_mistake_an_upstream_for_its_own_server(mesh: ConsulMesh, tmp_path: Path) -> None:
    """A client finds no operator token through an upstream, and starts no server in its place."""
    url = mesh.url(PRODUCER_UPSTREAM)
    _, headers = await mesh.run("curl", "--fail", "--include", f"{url}/health?live")
    assert "claudebench-data-dir" not in headers
    _, output = await mesh.run(*CLAUDEBENCH, "event", "delivery", "resume", "--url", url)
    assert "operator token" in output

    (tmp_path / REMEMBERED).write_text(json.dumps({"automatic": True, "url": "http://127.0.0.1:7420"}))
    starter = ServerStarter(tmp_path)
    assert not starter.find_obstacle("http://127.0.0.1:7420")
    assert starter.find_obstacle(url)


async def test_a_task_has_one_trace_and_appears_in_the_metrics(mesh: ConsulMesh) -> None:
    """The printed commands run a task whose trace has both servers, and the sidecars count its bytes."""
    for prefix in ("claudebench task", "claudebench worker", "claudebench server trace"):
        (words,) = mesh.commands(prefix)
        code, output = await mesh.run(*words)
        assert code == 0, output
    async with mesh.operator("default") as client:
        (listed,) = (await client.call("trace.list", about="task.create"))["traces"]
        spans = (await client.call("trace.get", id=listed["id"]))["spans"]
    servers = {span["name"]: span["server"] for span in spans}
    assert servers["task.create"] != servers["task.complete"]

    def is_counted(metric: str, tags: str) -> bool:
        return bool(re.search(rf"mesh\.upstream\.{metric}:[1-9].*{tags}", mesh.metrics.text))

    await eventually(partial(is_counted, "tx_bytes", "src:producer.*dst:server-one"))
    await eventually(partial(is_counted, "rx_bytes", "src:worker.*dst:server-two"))


async def test_the_servers_probe_each_other_through_the_mesh(mesh: ConsulMesh) -> None:
    """Each server is reached at its upstream."""

    async def are_reached() -> bool:
        servers = (await client.call("fleet.get"))["servers"]
        reached = {server["url"] for server in servers if server["status"] == "reachable"}
        return reached == {mesh.url(7431), mesh.url(7432)}

    async with mesh.operator("default") as client:
        await eventually(are_reached)


@either_sidecar
@pytest.mark.parametrize("agent", ["gemini", "codex"])
async def test_a_question_survives_a_killed_sidecar(mesh: ConsulMesh, sidecar: str, agent: str) -> None:
    """The agent is advised to repeat its held call, and then gets the answer to the same question."""
    workspace = uuid4().hex
    async with mesh.operator(workspace) as client, asyncio.TaskGroup() as group:
        held = group.create_task(_ask(mesh, workspace, agent))
        (question,) = await eventually(lambda: _questions(client))
        await mesh.consul[sidecar].kill()
        interrupted = await held
        await _restart(mesh, sidecar)
        assert "Repeat exactly this call" in interrupted

        repeated = group.create_task(_ask(mesh, workspace, agent))
        assert await _questions(client) == [question]
        await client.call("approval.answer", id=question, decision="deny", reason="not today")
        assert "not today" in await repeated
        assert await _questions(client) == []


async def _follow_websocket(mesh: ConsulMesh, workspace: str, events: list[dict[str, str]]) -> None:
    url = f"{mesh.url(WORKER_UPSTREAM).replace('http', 'ws')}/w/{workspace}/ws"
    position = events[-1]["id"] if events else "0-0"
    async with connect(url, additional_headers={"Authorization": f"Bearer {mesh.token}"}, proxy=None) as stream:
        await stream.send(json.dumps({"type": "subscribe", "patterns": ["task.created"], "after": position}))
        with suppress(ConnectionClosedError):
            async for text in stream:
                frame = json.loads(text)
                if frame["type"] == "event":
                    events.append(frame["event"])


async def _follow_sse(mesh: ConsulMesh, workspace: str, subjects: list[str]) -> None:
    async with (
        mesh.operator(workspace, WORKER_UPSTREAM) as client,
        aclosing(client.events("task.created", after="0-0")) as events,
    ):
        while True:
            event = await anext(events)
            subjects.append(event.subject)


@either_sidecar
async def test_workers_and_streams_survive_a_killed_sidecar(mesh: ConsulMesh, sidecar: str) -> None:
    """Two waiting workers run each task once, and both streams deliver each event once, also from the outage."""
    workspace = uuid4().hex
    runs = mesh.folder / workspace
    options = ("--url", mesh.url(WORKER_UPSTREAM), "--workspace", workspace)
    worker = (*CLAUDEBENCH, "worker", *options, "--", "sh", "-c", f"echo run >> {runs}")
    created: list[str] = []
    from_sse: list[str] = []
    from_websocket: list[dict[str, str]] = []

    async def create_tasks() -> None:
        for _ in range(3):
            task = await client.call("task.create", text=uuid4().hex)
            created.append(task["id"])

    async def has_caught_up() -> bool:
        completed = (await client.call("event.list", types=["task.completed"]))["events"]
        workers = (await client.call("instance.list"))["instances"]
        return len(workers) == 2 and min(len(completed), len(from_sse), len(from_websocket)) >= len(created)

    async with (
        mesh.operator(workspace) as client,
        mesh.program(*worker),
        mesh.program(*worker),
        asyncio.TaskGroup() as group,
    ):
        await create_tasks()
        sse = group.create_task(_follow_sse(mesh, workspace, from_sse))
        websocket = group.create_task(_follow_websocket(mesh, workspace, from_websocket))
        await eventually(has_caught_up, 60)
        await asyncio.gather(create_tasks(), mesh.consul[sidecar].kill())
        await websocket
        await create_tasks()
        await _restart(mesh, sidecar)
        websocket = group.create_task(_follow_websocket(mesh, workspace, from_websocket))
        await create_tasks()
        await eventually(has_caught_up, 60)
        sse.cancel()
        websocket.cancel()

    assert from_sse == [event["subject"] for event in from_websocket] == created
    assert len(runs.read_text().splitlines()) == len(created)
