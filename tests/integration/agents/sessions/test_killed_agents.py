"""A worker's agent that sends no last hook, and whose process no server can watch, still ends."""

from __future__ import annotations

import json
import sys
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.async_client import AsyncClient
from claudebench.testing import eventually, serve
from claudebench.work.programs.program import Program
from claudebench.work.runner.worker import WorkerPlan, run_worker

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

CALL = {"tool_name": "Bash", "tool_input": {"command": "ls"}}
SILENT_AGENT = """
import json, os, sys, urllib.request
event = json.dumps({"hook_event_name": "SessionStart", "session_id": "silent"}).encode()
headers = {"content-type": "application/json", "claudebench-task": os.environ["CLAUDEBENCH_TASK"]}
urllib.request.urlopen(urllib.request.Request(sys.argv[1], event, headers))
"""


async def work_on_task(client: RawClient, session: str = "s", task: str = "t-1") -> None:
    """Send the hooks of an agent that starts, and then calls a tool."""
    for name in ("SessionStart", "PreToolUse"):
        event = {"hook_event_name": name, "session_id": client.path.replace("/", "") + session, **CALL}
        headers = {"claudebench-task": task} if task else {}
        await client.post(client.path.replace("/rpc", "/hooks/claude-code"), json.dumps(event).encode(), headers)


async def claim(client: RawClient) -> Any:
    """Claim the next task as a worker."""
    await client.call("system.register", id="w", roles=[])
    return (await client.call("task.claim", instanceId="w"))["task"]


async def has_states(client: RawClient, *states: str) -> bool:
    """Whether the sessions, in the order of their names, have these states."""
    sessions = sorted((await client.call("session.list"))["sessions"], key=lambda session: session["instanceId"])
    return tuple(session["state"] for session in sessions) == states


@pytest.mark.parametrize("has_token", [True, False])
async def test_a_later_server_ends_the_session(tmp_path: Path, *, has_token: bool) -> None:
    """After the server was killed too, the session ends as soon as its task goes to the next attempt."""
    async with serve(tmp_path / "data") as server:
        async with server.client() as client:
            await client.call("task.create", text="Add a dark mode")
            task = await claim(client)
            token = (await client.call("task.create_token", id="t-1", epoch=task["epoch"]))["token"]
            async with server.client(**({"token": token} if has_token else {})) as agent:
                await work_on_task(agent)
            await eventually(partial(has_states, client, "working"))
        await server.kill()
        await server.start()

        async with server.client() as client:
            await client.call("task.release", id="t-1", epoch=task["epoch"])
            await claim(client)
            await eventually(partial(has_states, client, "ended"))


@pytest.mark.parametrize("resumed_for", ["t-1", ""])
async def test_a_resumed_conversation_continues(asking: RawClient, resumed_for: str) -> None:
    """Whether the next attempt or the user resumes it, the end of the first attempt does not end it again."""
    await asking.call("task.create", text="Add a dark mode")
    task = await claim(asking)
    await work_on_task(asking)
    await work_on_task(asking, session="abandoned")
    await asking.call("task.release", id="t-1", epoch=task["epoch"])
    await eventually(partial(has_states, asking, "ended", "ended"))

    await claim(asking)
    await work_on_task(asking, task=resumed_for)
    # The end of a third session shows that the server has checked all of them again.
    await asking.call("task.create", text="Add a light mode")
    await asking.call("system.register", id="other", roles=[])
    await asking.call("task.claim", instanceId="other")
    await work_on_task(asking, session="third", task="t-2")
    await asking.call("task.cancel", id="t-2")

    await eventually(partial(has_states, asking, "working", "ended", "ended"))


async def test_the_worker_ends_the_session_of_its_program(shared: Server, asking: RawClient) -> None:
    """The session ends with the program, and not only with the attempt, whose check can take long."""
    await asking.call("task.create", text="Add a dark mode")
    hook_url = shared.url + asking.path.replace("/rpc", "/hooks/claude-code")
    plan = WorkerPlan(programs=[Program([sys.executable, "-c", SILENT_AGENT, hook_url])], until_empty=True)

    await run_worker(AsyncClient(shared.url, workspace=asking.path.split("/")[2]), plan, WorkerDisplay(json=True))

    events = (await asking.call("event.list", types=["instance.unregistered"]))["events"]
    assert events[0]["payload"] == {"instanceId": "claude-1", "reason": "program exited"}
