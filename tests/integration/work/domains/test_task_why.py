"""`task.why` as a user uses it. `tests/scripts/work/test_lua_explain.py` tests each reason."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server


async def test_agent_sessions_take_tasks_only_when_asked(shared: Server, asking: RawClient, tmp_path: Path) -> None:
    """If only agent sessions can take a task, the command says what to write to them."""
    await asking.call("task.create", text="Fix the login")
    session = await AgentSession(asking).join()

    shown = await run_command(
        *(tmp_path, "task", "why", "t-1"),
        CLAUDEBENCH_URL=shared.url,
        CLAUDEBENCH_WORKSPACE=asking.path.split("/")[2],
    )

    assert shown.out == (
        f"t-1 is pending. {session.name} can take it, but an agent session takes a task when you write to it: "
        '"take the next task".\n'
    )
    assert shown.err == "Try: claudebench work\n"


async def test_paused_deliveries_explain_a_free_task(server: Server, client: RawClient) -> None:
    """If nothing else keeps a task from a worker, paused deliveries are the reason."""
    async with server.client(token=server.operator_token) as operator:
        await operator.call("delivery.pause")
    await client.call("system.register", instanceId="w", roles=[])
    await client.call("task.create", text="Fix the login")

    found = await client.call("task.why", id="t-1")

    assert (found["reason"], found["nextStep"]) == ("paused", "claudebench event delivery resume")
    assert "because deliveries are paused" in found["explanation"]
