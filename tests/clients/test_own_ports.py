"""Real agents have their own ports in the sandbox, and learn what it refuses."""

from __future__ import annotations

import json
import socket
import sys
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, report, shell
from tests.clients.scripted_apis import ScriptedApi
from tests.integration.repositories import scratch_repository

if TYPE_CHECKING:
    from tests.clients.agents import User

pytestmark = [pytest.mark.clients, pytest.mark.needs("bwrap")]
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2]))).recv(1)"


@pytest.mark.parametrize("agent", AGENTS)
async def test_an_agent_learns_of_a_refusal(agent: str, user: User) -> None:
    """The model reads that the sandbox has refused a host and a port, and the user gets the command for each."""
    scratch_repository(user.repository, {"connect.py": CONNECT})
    await user.claudebench("task", "create", "Load the prices")
    with socket.create_server(("127.0.0.1", 0)) as database:
        port = database.getsockname()[1]
        targets = (f"localhost {port}", "10.9.8.7 8080")
        calls = [shell(agent, f"{sys.executable} -S connect.py {target}") for target in targets]
        with ScriptedApi([*calls, shell(agent, "touch prices"), *report(agent, commitMessage="Load prices")]) as api:
            async with user.start_preset(agent, api, "--sandbox", "--check", "true") as worker:
                output, _ = await worker.process.communicate()
    for entry in (f"localhost:{port}", "10.9.8.7:8080"):
        assert f"The sandbox refused {entry}" in json.dumps(api.requests)
        assert output.decode().count(f"claudebench sandbox allow {entry}") == 1
