"""Each real agent's failure is recognised by its fields, and costs the task no attempt."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.clients.agents import AGENTS, Session, shell, tool
from tests.clients.failing_vendors import (
    OUTAGE_PAUSE_FIRST_S,
    SILENCE_MAX_S,
    VendorError,
    limit_retries,
    start_worker,
    too_long,
)
from tests.clients.oauth_server import NEW_ACCESS, NEW_REFRESH
from tests.clients.scripted_apis import ScriptedApi
from tests.clients.test_presets import read_until
from tests.integration.repositories import scratch_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.clients.agents import User
    from tests.clients.scripted_apis import Call, Json, Step

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.clients
SHORT_PAUSES = {OUTAGE_PAUSE_FIRST_S: 1.0}
SILENCE_S = 20.0  # longer than Codex needs to start on a busy machine
CLOSED_PORT = "http://127.0.0.1:9"
OUTAGE = "is paused until its vendor answers again"
LOGIN_COMMANDS = {
    "claude-code": "claude auth login",
    "codex": "codex login",
    "gemini": "gemini (then /auth)",
    "opencode": "opencode auth login",
    "opencode2": "opencode2 auth login",
    "copilot": "copilot login",
}


class LimitedContextApi(ScriptedApi):
    """After the output `HUGE`, refuses each request until a new conversation begins, so that no summary helps."""

    def __init__(self, agent: str, *steps: Step) -> None:
        super().__init__(steps)
        self._agent = agent
        self._has_overflowed = False

    def next_step(self, request: Json, prompts: list[str], results: dict[str, str]) -> Call | str:
        """Return the next step, unless the request is too long."""
        text = json.dumps(request)
        self._has_overflowed |= "HUGE" in text
        is_new_conversation = "My last steps were" in text and "HUGE" not in text
        if self._has_overflowed and not is_new_conversation:
            raise too_long(self._agent)
        return super().next_step(request, prompts, results)


class ResettingApi(ScriptedApi):
    """While it `is_down`, drops the connection of each request that has a tool result."""

    is_down = True

    def next_step(self, request: Json, prompts: list[str], results: dict[str, str]) -> Call | str:
        """Return the next step, unless the connection is dropped."""
        if self.is_down and results:
            raise ConnectionResetError
        return super().next_step(request, prompts, results)


@pytest_asyncio.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server on which a call waits for its approval."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_DIALOG_AFTER": "0"}) as running:
        yield running


@pytest_asyncio.fixture
async def client(user: User, server: Server) -> AsyncIterator[RawClient]:
    """A client of a workspace with one task, which has one attempt."""
    scratch_repository(user.repository)
    limit_retries(user, 2)
    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as connected:
        await connected.call("task.create", text="Fix the login", maxAttempts=1)
        yield connected


def finishing_steps(agent: str) -> list[Step]:
    return [shell(agent, "touch second.py"), tool(agent, "finish_task", outcome="completed", summary="It works")]


async def wait_for_landing(worker: asyncio.subprocess.Process, client: RawClient) -> tuple[str, Any]:
    """Return the rest of the worker's output, and the files that the task has changed."""
    output = (await worker.communicate())[0].decode()
    task = await client.call("task.get", id="t-1")
    assert (worker.returncode, task["status"], task["attempts"]) == (0, "completed", 1), output
    return output, task["result"]["files"]


@pytest.mark.parametrize("status", [503, 401])
@pytest.mark.parametrize("agent", AGENTS)
async def test_a_refusal_pauses_the_agent(agent: str, status: int, user: User, client: RawClient) -> None:
    """The line names the cause, and the conversation continues by itself when the vendor answers again."""
    with ScriptedApi([shell(agent, "touch first.py; echo $((6 * 7))-written"), VendorError(status)]) as api:
        async with start_worker(user, {agent: api}, SHORT_PAUSES) as worker:
            paused = await read_until(Session(worker, api), "is paused")
            api.steps = finishing_steps(agent)
            output, files = await wait_for_landing(worker, client)

    assert (OUTAGE if status == 503 else f"To log in, type: {LOGIN_COMMANDS[agent]}") in paused
    assert f"{agent.removesuffix('-code')} continues" in output
    assert files == ["first.py", "second.py"]
    assert "42-written" in json.dumps(api.request)


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_dropped_connection_pauses_the_agent(agent: str, user: User, client: RawClient) -> None:
    """The task keeps its attempt and its conversation, although the failure has no HTTP status."""
    with ResettingApi([shell(agent, "touch first.py"), *finishing_steps(agent)]) as api:
        async with start_worker(user, {agent: api}, SHORT_PAUSES) as worker:
            paused = await read_until(Session(worker, api), "is paused")
            api.is_down = False
            output, files = await wait_for_landing(worker, client)

    assert OUTAGE in paused
    assert "begins a new one" not in output
    assert files == ["first.py", "second.py"]


@pytest.mark.needs("bwrap")
async def test_a_new_login_reaches_the_sandbox(user: User, client: RawClient) -> None:
    """The login file disappears during a run, and the run continues when it is back."""
    agent = "claude-code"
    tokens = {"accessToken": NEW_ACCESS, "refreshToken": NEW_REFRESH, "expiresAt": 4e12, "scopes": ["user:inference"]}
    login = json.dumps({"claudeAiOauth": tokens})
    login_file = user.home / ".claude/.credentials.json"
    login_file.write_text(login)

    async def log_out() -> None:
        login_file.unlink()

    with ScriptedApi([shell(agent, "touch first.py"), log_out, VendorError(401)]) as api:
        async with start_worker(user, {agent: api}, SHORT_PAUSES, "--sandbox", ANTHROPIC_API_KEY="") as worker:
            session = Session(worker, api)
            assert LOGIN_COMMANDS[agent] in await read_until(session, "is paused")
            api.steps = finishing_steps(agent)
            await read_until(session, "started")
            await read_until(session, "released")  # a trial without the file
            login_file.write_text(login)
            _, files = await wait_for_landing(worker, client)

    assert files == ["first.py", "second.py"]


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_refused_connection_pauses_the_agent(agent: str, user: User, client: RawClient) -> None:
    """The task returns to the queue with its attempt. Codex never gives up, so its silence is the sign."""

    async def is_waiting() -> bool:
        return OUTAGE in (await client.call("task.why", id="t-1"))["explanation"]

    constants = {OUTAGE_PAUSE_FIRST_S: 200.0} | ({SILENCE_MAX_S: SILENCE_S} if agent == "codex" else {})
    with ScriptedApi([]) as api:
        api.url = CLOSED_PORT
        async with start_worker(user, {agent: api}, constants) as worker:
            assert OUTAGE in await read_until(Session(worker, api), "is paused")
            await eventually(is_waiting)

    assert (await client.call("task.get", id="t-1"))["attempts"] == 0


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_conversation_that_is_too_long_is_replaced(agent: str, user: User, client: RawClient) -> None:
    """The new one works in the same worktree, and reads what the first one has done."""
    overflow = shell(agent, "touch first.py; echo huge | tr a-z A-Z")
    with LimitedContextApi(agent, overflow, *finishing_steps(agent)) as api:
        async with start_worker(user, {agent: api}, {}) as worker:
            output, files = await wait_for_landing(worker, client)

    assert "begins a new one" in output
    assert files == ["first.py", "second.py"]
    assert "touch first.py" in json.dumps(api.request)
    assert "Work on this task has begun here" in json.dumps(api.request)


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_silent_model_is_an_outage_and_a_long_call_is_none(
    agent: str, user: User, client: RawClient, tmp_path: Path
) -> None:
    """The agent is stopped only while it waits for its model, and then continues."""
    is_back = asyncio.Event()
    trigger = tmp_path / "client-has-started"

    async def begin_counting_silence() -> None:
        trigger.touch()

    long_call = shell(agent, f"sleep {SILENCE_S + 5:.0f}; touch first.py")
    long_call[1].update({"codex": {"yield_time_ms": 30_000}}.get(agent, {}))
    constants = SHORT_PAUSES | {SILENCE_MAX_S: SILENCE_S}
    with ScriptedApi([begin_counting_silence, long_call, is_back.wait]) as api:
        async with start_worker(user, {agent: api}, constants, PYTEST_SILENCE_TRIGGER=str(trigger)) as worker:
            try:
                paused = await read_until(Session(worker, api), "is paused")
                api.steps = finishing_steps(agent)
                _, files = await wait_for_landing(worker, client)
            finally:
                is_back.set()
                await asyncio.sleep(0)  # the server's thread waits for that coroutine

    assert f"{OUTAGE}: no answer for" in paused
    assert files == ["first.py", "second.py"]


async def test_codex_may_wait_for_an_approval(user: User, client: RawClient) -> None:
    """It prints nothing about that call, and still is not stopped."""

    async def find_old_questions() -> list[Json]:
        questions = (await client.call("approval.list"))["questions"]
        return [question for question in questions if question["ageMs"] > (SILENCE_S + 5) * 1000]

    with ScriptedApi([shell("codex", "npm publish"), *finishing_steps("codex")]) as api:
        async with start_worker(user, {"codex": api}, {SILENCE_MAX_S: SILENCE_S}) as worker:
            (question,) = await eventually(find_old_questions, timeout_s=120)
            await client.call("approval.answer", id=question["id"], decision="deny")
            output, _ = await wait_for_landing(worker, client)

    assert "is paused" not in output
