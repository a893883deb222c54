"""A budget covers a Codex that polls a running command, although it runs no hook for that."""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.clients.scripted_apis import ScriptedApi
from tests.clients.test_budget_notices import list_reasons
from tests.clients.test_budget_of_agents import TOKENS
from tests.clients.test_confined_agents import OPTIONS
from tests.clients.test_presets import read_until
from tests.integration.repositories import scratch_repository

from claudebench.agents.domains.usage.uncounted import POLLING, describe_reason
from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = [pytest.mark.clients, pytest.mark.both_releases]
ALLOWED = 4  # requests
POLLS = 40
LONG_COMMAND = ("exec_command", {"cmd": "sleep 100", "tty": True, "yield_time_ms": 300})


@pytest.fixture(autouse=True)
async def _budget(user: User) -> None:
    """Allow a few requests today."""
    await user.claudebench("budget", "set", "--day", str(ALLOWED * TOKENS))


async def add_polls(api: ScriptedApi) -> None:
    """Make the model poll the command that it has started."""
    (command,) = re.findall(r"session ID (\d+)", api.results[0])
    api.steps += [("write_stdin", {"session_id": int(command), "chars": "x", "yield_time_ms": 700})] * POLLS


async def test_a_polling_session_is_reported(user: User, server: Server) -> None:
    """The notice appears during the turn, and disappears with its end."""
    async with server.client() as client, user.start("codex", LONG_COMMAND) as session:
        session.api.steps.append(partial(add_polls, session.api))

        assert await eventually(partial(list_reasons, client), timeout_s=60) == [describe_reason(POLLING)]

        session.api.steps.clear()
        await session.process.wait()
        assert await list_reasons(client) == []


async def test_work_stops_a_polling_agent(user: User, server: Server) -> None:
    """The process in the sandbox is stopped without a denied call."""
    async with server.client(workspace=find_workspace(scratch_repository(user.repository))) as client:
        await client.call("task.create", text="Wait for the build", maxAttempts=1)

    with ScriptedApi([LONG_COMMAND]) as api:
        api.steps.append(partial(add_polls, api))
        async with user.start_preset("codex", api, *OPTIONS) as worker:
            await read_until(worker, "this run: ")

    print(f"requests: {len(api.model_names)} made, {ALLOWED} allowed")  # noqa: T201
    assert ALLOWED <= len(api.model_names) < POLLS
