"""A night in which the vendors of two real agents keep failing: `scripts/test -m "soak and clients" -s`."""

from __future__ import annotations

import asyncio
import json
import os
import random
import re
import time
from collections import Counter
from threading import Event
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell, tool
from tests.clients.failing_vendors import OUTAGES_MAX, SILENCE_MAX_S, VendorError, limit_retries, start_worker
from tests.clients.scripted_apis import SUMMARY, ScriptedApi
from tests.integration.repositories import git, scratch_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.clients.scripted_apis import Call, Json

    from claudebench.testing import Server

pytestmark = [pytest.mark.clients, pytest.mark.soak]
TASKS = 30
NIGHT_MAX_S = 3600
CONSTANTS = {
    SILENCE_MAX_S: 40.0,  # in place of ten minutes
    # Faults are so frequent here that a task can meet five by chance, and would then wait for the user.
    # `test_agent_failures.py` tests that question.
    OUTAGES_MAX: 1_000,
}
WORK_S = 8  # of each task
FAULTS = ("500", "503", "529", "reset", "silence")
FAULT_LENGTHS_S = (3, 10, 30, 60, 130)
HEALTHY_S = (15, 45)


class FlakyVendor(ScriptedApi):
    """A model that writes a file for its task and reports, except while its vendor has a `fault`."""

    def __init__(self, agent: str) -> None:
        super().__init__([])
        self.fault = ""
        self.has_login = True
        self.faults: list[tuple[str, int]] = []
        self.reported: dict[str, int] = {}  # by task: the number of prompts that the conversation had at its report
        self._agent = agent
        self._has_ended = Event()

    def next_step(self, request: Json, prompts: list[str], results: dict[str, str]) -> Call | str:
        """Return the step that follows from the conversation, so that any run can continue any task."""
        self._fail_if_due()
        task_ids = re.findall(r"Your task is (t-\d+)", "\n".join(prompts))
        if not request.get("tools") or not task_ids:
            return SUMMARY
        task_id = task_ids[0]
        if not any("42-written" in result for result in results.values()):
            self.reported.pop(task_id, None)
            return shell(self._agent, f"sleep {WORK_S}; echo {task_id} > {task_id}; echo $((6 * 7))-written")
        if self.reported.get(task_id) == len(prompts):
            return "done"
        self.reported[task_id] = len(prompts)
        return tool(self._agent, "finish_task", outcome="completed", commitMessage=f"Add the file {task_id}")

    def _fail_if_due(self) -> None:
        if not self.has_login:
            raise VendorError(401)
        if self.fault == "silence":  # this request is never answered
            self._has_ended.wait()
            raise ConnectionResetError
        if self.fault == "reset":
            raise ConnectionResetError
        if self.fault:
            raise VendorError(int(self.fault))

    async def fail_at_random(self, dice: random.Random) -> None:
        """Alternate between health and faults until this is cancelled. Each kind of fault gets its turn."""
        try:
            while True:
                for fault in dice.sample(FAULTS, len(FAULTS)):
                    await asyncio.sleep(dice.uniform(*HEALTHY_S))
                    length_s = dice.choice(FAULT_LENGTHS_S)
                    self.faults.append((fault, length_s))
                    self.fault = fault
                    await asyncio.sleep(length_s)
                    self.fault = ""
        finally:
            self._has_ended.set()


async def lose_logins(vendors: list[FlakyVendor], events: list[Json]) -> None:
    """Refuse all logins after a third of the tasks, until the worker has asked for each, and for a minute more."""

    def count(text: str) -> int:
        return sum(text in str(event.get("text")) for event in events)

    await eventually(lambda: sum(len(vendor.reported) for vendor in vendors) >= TASKS / 3, timeout_s=NIGHT_MAX_S)
    for vendor in vendors:
        vendor.has_login = False
    await eventually(lambda: count("type: claude auth login") and count("type: codex login"), timeout_s=NIGHT_MAX_S)
    await asyncio.sleep(60)
    for vendor in vendors:
        vendor.has_login = True


async def test_a_night_of_outages_fails_no_task(user: User, server: Server, request: pytest.FixtureRequest) -> None:
    """Each task lands in its first attempt, with the message of its report, and the run ends by itself."""
    if request.config.option.markexpr in {"soak", "clients"}:
        pytest.skip('it needs both markers: -m "soak and clients"')
    seed = int(os.environ.get("PYTEST_SEED") or random.randrange(10_000))
    print(f"PYTEST_SEED={seed}")  # noqa: T201 - repeats the faults
    scratch_repository(user.repository)
    limit_retries(user, 4)
    events: list[Json] = []
    began_s = time.monotonic()
    async with server.client(workspace=find_workspace(user.repository)) as client:
        for number in range(TASKS):
            await client.call("task.create", text=f"Write file {number}")
    with FlakyVendor("claude-code") as claude, FlakyVendor("codex") as codex:
        vendors = {"claude-code": claude, "codex": codex}
        weather = [vendor.fail_at_random(random.Random(f"{seed}{name}")) for name, vendor in vendors.items()]
        background = [*map(asyncio.create_task, weather), asyncio.create_task(lose_logins([claude, codex], events))]
        try:
            async with (
                asyncio.timeout(NIGHT_MAX_S),
                start_worker(user, vendors, CONSTANTS, "--agents=3", "--json") as worker,
            ):
                assert worker.stdout
                async for line in worker.stdout:
                    print(f"{time.monotonic() - began_s:4.0f} {line.decode()[:250].strip()}")  # noqa: T201
                    if line.startswith(b"{"):
                        events.append(json.loads(line))
                await worker.wait()
            were_logins_lost = background[-1].done()
        finally:
            for task in background:
                task.cancel()
            await asyncio.wait(background)
    async with server.client(workspace=find_workspace(user.repository)) as client:
        tasks = (await client.call("task.list", limit=TASKS))["tasks"]
        outputs = [(await client.call("task.output", id=task["id"]))["text"] for task in tasks]

    figures = {
        "seconds": round(time.monotonic() - began_s),
        "faults": {name: vendor.faults for name, vendor in vendors.items()},
        "runs": Counter(re.findall(r"(claude|codex) starts", "\n".join(outputs))),
        "attempts": sum(task["attempts"] for task in tasks),
        "events": Counter(event["event"] for event in events),
    }
    print(json.dumps(figures))  # noqa: T201 - the result of the run
    assert worker.returncode == 0
    assert were_logins_lost
    assert [(task["status"], task["attempts"]) for task in tasks] == [("completed", 1)] * TASKS
    subjects = git(user.repository, "log", "--format=%s", f"main..{LANDED}").splitlines()
    assert sorted(subjects) == sorted(f"Add the file {task['id']}" for task in tasks)
