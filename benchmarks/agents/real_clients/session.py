"""Runs one session of a client, times it as its model sees it, and checks that the work was done."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from benchmarks.agents.real_clients.arms import LIMIT
from benchmarks.agents.real_clients.cpu import read_cpu_ms
from benchmarks.agents.real_clients.workload import WARM_UP_CALLS, plan_session
from tests.clients.agents import shell
from tests.clients.scripted_apis import ScriptedApi

if TYPE_CHECKING:
    from benchmarks.agents.real_clients.arms import Arm
    from benchmarks.agents.real_clients.workload import PlannedCall
    from tests.clients.scripted_apis import Call, Json, Step

SESSION_WITHIN_S = 300
SETTLE_S = 1.1  # work that the server defers, such as the SQL record, belongs to the calls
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
        arrived_ms = _now_ms()
        step = super().next_step(request, [], results)
        self.requests.clear()  # the garbage collector would take ever longer
        if request.get("tools"):
            self.first_request = self.first_request or request
            self.arrived_ms.append(arrived_ms)
            self.answered_ms.append(_now_ms())
        return step


async def time_session(arm: Arm, client: str, round_number: int, calls: int) -> SessionTimes:
    """Run and check a session with `calls` shell calls."""
    name = f"{client}-r{round_number}"
    plan = plan_session(client, arm.repository, name, calls)
    readings: list[dict[str, float]] = []

    async def read_cpu() -> None:
        await asyncio.sleep(SETTLE_S if arm.server_pid else 0)
        readings.append(read_cpu_ms(arm.server_pid, process.pid))

    steps: list[Step] = [each.call for each in plan]
    steps.insert(WARM_UP_CALLS + calls, read_cpu)
    steps.insert(WARM_UP_CALLS, read_cpu)
    if arm.server_pid:
        steps.append(shell(client, FORBIDDEN))
    arm.tally.write_bytes(b"")
    saved_before = await _list_saved_calls(arm)
    with TimedModel(steps) as model:
        started_ms = _now_ms()
        process = await arm.start_client(client, model)
        await _wait_for_exit(arm, process)
        ended_ms = _now_ms()
    _check_calls(plan, model.results)
    _check_hooks(arm, plan, model.results, saved=len(await _list_saved_calls(arm) - saved_before))

    wall_ms = {"start": [model.arrived_ms[0] - started_ms], "end": [ended_ms - model.answered_ms[-1]]}
    for planned, sent_ms, returned_ms in zip(plan, model.answered_ms, model.arrived_ms[1:], strict=False):
        wall_ms.setdefault(planned.kind, []).append(round(returned_ms - sent_ms, 2))
    first, last = readings
    return SessionTimes(wall_ms, {part: (last[part] - first[part]) / calls for part in last})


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
        async with arm.start_preset(client, model, "--check", "") as work, asyncio.timeout(SESSION_WITHIN_S):
            output, _ = await work.process.communicate()
    if not model.results:
        raise InvalidSession(f"`claudebench work` has not run the agent: {output.decode()}")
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
    if len(results) < len(plan):
        raise InvalidSession(f"the client made {len(results)} of {len(plan)} calls")
    for planned, result in zip(plan, results, strict=False):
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
