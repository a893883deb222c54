"""Runs the sessions of a client, times them as their model sees them, and checks that the work was done."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING, Literal

from benchmarks.agents.real_clients.arms import LIMIT, WITHOUT
from benchmarks.agents.real_clients.cpu import COMMAND_HOOK_CLIENTS, read_cpu_ms
from benchmarks.agents.real_clients.workload import plan_session
from tests.clients.agents import shell
from tests.clients.scripted_apis import ScriptedApi

if TYPE_CHECKING:
    from benchmarks.agents.real_clients.arms import Arm
    from benchmarks.agents.real_clients.workload import PlannedCall
    from tests.clients.scripted_apis import Call, Json, Step

SESSION_WITHIN_S = 600
SETTLE_S = 1.1  # work that the server defers, such as the SQL record, belongs to the calls
# For a title, or for Gemini's check for loops after 30 calls, which it repeats for a minute unless it gets JSON.
SIDE_REPLY = '{"ok": true}'
FORBIDDEN = "false && rm -rf /home/nobody-here"  # the shell would never reach `rm`


class InvalidSession(Exception):
    """A session has not done its work, so its times mean nothing."""


@dataclass(frozen=True, slots=True)
class SessionTimes:
    """The measurements of a session.

    Args:
        wall_ms: for each kind of call, the times from the model's reply to the next request. `start` lasts until the
            first request, and `end` from the last reply until the client has exited.
        cpu_ms: the CPU time for one shell call, by part.
    """

    wall_ms: dict[str, list[float]]
    cpu_ms: dict[str, float]


class TimedModel(ScriptedApi):
    """Notes when each request of the conversation arrives and when it is answered."""

    def __init__(self, steps: list[Step]) -> None:
        super().__init__(steps)
        self.arrived_ms: list[float] = []
        self.answered_ms: list[float] = []
        self.first_request: Json = {}

    def next_step(self, request: Json, prompts: list[str], results: dict[str, str]) -> Call | str:  # noqa: ARG002
        """Return the next step. The time for which a reply is held belongs to no call."""
        if not request.get("tools"):
            return SIDE_REPLY
        arrived_ms = _now_ms()
        step = super().next_step(request, [], results)
        self.requests.clear()  # the garbage collector would take ever longer
        self.first_request = self.first_request or request
        self.arrived_ms.append(arrived_ms)
        self.answered_ms.append(_now_ms())
        return step


class PacedSession:
    """A session whose model holds each reply until `step` or `finish` is called."""

    def __init__(self, arm: Arm, client: str, plan: list[PlannedCall]) -> None:
        self.arm = arm
        self._client = client
        self._plan = plan
        self._cpu_ms: dict[str, float] = {}
        self._states: asyncio.Queue[Literal["waiting", "exited"]] = asyncio.Queue()
        self._may_reply = asyncio.Semaphore(0)
        steps: list[Step] = [self._hold_reply]
        for planned in plan:
            steps += [planned.call, self._hold_reply]
        if arm.server_pid:
            steps.append(shell(client, FORBIDDEN))
        self._model = TimedModel(steps)

    async def _hold_reply(self) -> None:
        self._states.put_nowait("waiting")
        await self._may_reply.acquire()

    async def _wait_for_request(self) -> None:
        if await self._states.get() == "exited":
            await self._exit
            raise InvalidSession(f"the client has ended early: {self.arm.log.read_text()[-2000:]}")

    async def start(self, cleanup: ExitStack) -> None:
        """Start the client, and wait for its first request."""
        self.arm.tally.write_bytes(b"")
        self._saved_before = await _list_saved_calls(self.arm)
        cleanup.enter_context(self._model)
        self._started_ms = _now_ms()
        self._process = await self.arm.start_client(self._client, self._model)
        self._exit = asyncio.create_task(_wait_for_exit(self.arm, self._process))
        self._exit.add_done_callback(lambda _: self._states.put_nowait("exited"))
        cleanup.callback(self._exit.cancel)
        await self._wait_for_request()

    async def step(self) -> None:
        """Let the client make its next call, and wait for the result."""
        self._may_reply.release()
        await self._wait_for_request()

    async def measure_cpu(self) -> None:
        """Make the calls of the kind `cpu` without a pause, so that little idle time is counted."""
        calls = sum(planned.kind == "cpu" for planned in self._plan)
        if not calls:
            return
        first = read_cpu_ms(self.arm.server_pid, self._process.pid)
        for _ in range(calls):
            await self.step()
        await asyncio.sleep(SETTLE_S if self.arm.server_pid else 0)
        last = read_cpu_ms(self.arm.server_pid, self._process.pid)
        self._cpu_ms = {part: (last[part] - first[part]) / calls for part in last}

    async def finish(self) -> SessionTimes:
        """End the session, and check its work."""
        self._may_reply.release()
        await self._exit
        ended_ms = _now_ms()
        model = self._model
        saved = await _list_saved_calls(self.arm) - self._saved_before
        _check_calls(self._plan, model.results)
        _check_hooks(self.arm, self._plan, model.results, len(saved))
        wall_ms = {"start": [model.arrived_ms[0] - self._started_ms], "end": [ended_ms - model.answered_ms[-1]]}
        for planned, sent_ms, returned_ms in zip(self._plan, model.answered_ms, model.arrived_ms[1:], strict=False):
            wall_ms.setdefault(planned.kind, []).append(returned_ms - sent_ms)
        return SessionTimes(wall_ms, self._cpu_ms)


async def time_round(arms: list[Arm], client: str, number: int, calls: int) -> dict[str, SessionTimes]:
    """Run one session in each arm, with `calls` timed shell calls.

    Between two sessions, a machine's speed drifts by more than a hook takes. So the sessions take turns after each
    call, in random order.
    """
    sessions = []
    for arm in arms:
        needs_cpu = arm.server_pid or (arm.name == WITHOUT and client in COMMAND_HOOK_CLIENTS)
        plan = plan_session(client, arm.repository, f"r{number}", calls)
        timed = [planned for planned in plan if planned.kind != "cpu"]
        sessions.append(PacedSession(arm, client, plan if needs_cpu else timed))
    order = Random(number)
    with ExitStack() as cleanup:
        for session in sessions:
            await session.start(cleanup)
        for _ in timed:
            for session in order.sample(sessions, len(sessions)):
                await session.step()
        await asyncio.sleep(SETTLE_S)
        for session in sessions:
            await session.measure_cpu()
        return {session.arm.name: await session.finish() for session in sessions}


async def capture_request(arm: Arm, client: str) -> Json:
    """Return the first model request of a session that the user starts."""
    with TimedModel([]) as model:
        await _wait_for_exit(arm, await arm.start_client(client, model))
    return model.first_request


async def capture_unattended_request(arm: Arm, client: str) -> Json:
    """Return the first model request of an agent that `claudebench work` starts."""
    async with arm.server.client(workspace=arm.workspace) as user:
        await user.call("task.create", text="go", maxAttempts=1)
    with TimedModel([shell(client, f"touch done-by-{client}")]) as model:
        options = ("--no-sandbox", "--check", "")
        async with arm.start_preset(client, model, *options) as work, asyncio.timeout(SESSION_WITHIN_S):
            output, _ = await work.process.communicate()
    if not model.results:
        server_log = (arm.server.data_dir / "server.log").read_text()[-3000:]
        raise InvalidSession(f"`claudebench work` has not run the agent ({arm.name}): {output.decode()}\n{server_log}")
    return model.first_request


async def capture_worktree_request(arm: Arm, client: str) -> Json:
    """Return the first model request of a session with the options of `claudebench work`, in a worktree.

    Both change the client's own prompt, so an unattended request is compared with this one.
    """
    with TimedModel([]) as model:
        await _wait_for_exit(arm, await arm.start_in_worktree(client, model))
    return model.first_request


def count_bytes(request: Json) -> int:
    """Return the size of a whole request. It includes the tools that a client adds for any MCP server."""
    return len(json.dumps(request, separators=(",", ":"), ensure_ascii=False).encode())


async def _wait_for_exit(arm: Arm, process: asyncio.subprocess.Process) -> None:
    try:
        if await asyncio.wait_for(process.wait(), SESSION_WITHIN_S):
            raise InvalidSession(f"the client has failed: {arm.log.read_text()[-2000:]}")
    finally:
        with suppress(ProcessLookupError):
            process.kill()


def _check_calls(plan: list[PlannedCall], results: list[str]) -> None:
    for planned, result in zip(plan, results[: len(plan)], strict=True):
        if planned.proof not in (planned.edited.read_text() if planned.edited else result):
            raise InvalidSession(f"the call {planned.call} has not run: {result}")


def _check_hooks(arm: Arm, plan: list[PlannedCall], results: list[str], saved: int) -> None:
    if arm.name == LIMIT and (hooks := arm.tally.stat().st_size) < len(plan):  # Codex runs it twice for a patch
        raise InvalidSession(f"the hook ran {hooks} times for {len(plan)} calls")
    if not arm.server_pid:
        return
    if "dangerous command" not in results[-1]:
        raise InvalidSession(f"the guard has not denied `{FORBIDDEN}`: {results[-1]}")
    changes = sum(each.changes_files for each in plan if each.kind != "warm-up")
    if saved < changes:
        raise InvalidSession(f"undo has saved {saved} of the {changes} calls that changed a file")


async def _list_saved_calls(arm: Arm) -> set[str]:
    if not arm.server_pid:
        return set()
    async with arm.server.client(workspace=arm.workspace, token=arm.server.operator_token) as operator:
        return {call["id"] for call in (await operator.call("undo.list", limit=200))["calls"]}


def _now_ms() -> float:
    return time.perf_counter() * 1000
