"""What a default server does between an agent's tool calls. Here, it gathers their events for an hour."""

from __future__ import annotations

import asyncio
import json
import re
from collections import Counter
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration import early_idle

from claudebench.core.record import projector
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient

pytestmark = pytest.mark.valkey

SCRIPT_CALLS = re.compile(r'^claudebench_script_seconds_count\{script="(.+)"\} (\d+)', re.MULTILINE)
SCRIPTS_OF_CALLS = ("hooks.", "leases.", "log.append_once", "sessions.", "undo.", "usage.", "store.workspaces")
SWEEP = "instances.sweep"
TRANSACTION = "log.cursor_report"  # follows each transaction of the projector


def plant() -> None:
    early_idle.plant()
    pytest.MonkeyPatch().setattr(projector, "GATHER_S", 3_600)


async def count_background_scripts(client: RawClient) -> Counter[str]:
    calls = SCRIPT_CALLS.findall((await client.get("/metrics")).body.decode())
    return Counter({name: int(count) for name, count in calls if not name.startswith(SCRIPTS_OF_CALLS)})


async def call_tools(client: RawClient, folder: Path) -> str:
    """Send the hooks of a shell call and an edit, and return the unique command line."""
    command = f"touch {uuid4().hex[:8]}"
    for tool, tool_input in (("Bash", {"command": command}), ("Write", {"file_path": f"{folder}/a", "content": ""})):
        call = {"session_id": "s", "cwd": str(folder), "tool_name": tool, "tool_input": tool_input}
        call["tool_use_id"] = uuid4().hex
        for event in ("PreToolUse", "PostToolUse"):
            body = json.dumps({"hook_event_name": event, **call}).encode()
            assert (await client.post("/w/agents/hooks/claude-code", body)).status == 200
    return command


async def test_tool_calls_cause_no_polls_and_share_one_transaction(tmp_path: Path) -> None:
    """Only the sweep runs between the calls, and a query ends the wait for their transaction."""
    folder = tmp_path / "project"
    (folder / ".git").mkdir(parents=True)
    env = early_idle.ENVIRONMENT | {"PYTEST_PLANTED": "tests.integration.core.system.test_work_between_calls"}
    async with serve(tmp_path / "data", env=env) as server, server.client(workspace="agents") as client:

        async def only_sweeps() -> bool:
            """Make calls for longer than the loops of a server that is awake would pause."""
            before = await count_background_scripts(client)
            for _ in range(3):
                await call_tools(client, folder)
                await asyncio.sleep(0.35)
            return set(await count_background_scripts(client) - before) == {SWEEP}

        await eventually(only_sweeps)
        before = await count_background_scripts(client)
        command = await call_tools(client, folder)

        async with server.client(token=server.operator_token, workspace="agents") as operator:

            async def is_audited() -> bool:
                return command in str(await operator.call("audit.tail"))

            await eventually(is_audited)
        assert (await count_background_scripts(client) - before)[TRANSACTION] <= 2  # the last event can come late

        # Another change also ends the wait. A query that follows it at once must still see the gathered events.
        await eventually(only_sweeps)
        async with server.client(token=server.operator_token, workspace="agents") as operator:
            command = await call_tools(client, folder)
            await operator.call("task.create", text="ends the wait")
            assert command in str(await operator.call("audit.tail"))
