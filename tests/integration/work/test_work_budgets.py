"""At a budget, `claudebench work` ends the program of an agent, and the task continues when the user allows more."""

from __future__ import annotations

import asyncio
import sys
from time import time
from typing import TYPE_CHECKING, Any

from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command
from tests.integration.work.backlog import Backlog

from claudebench.testing import eventually, serve
from claudebench.testing.server import isolated_environment

if TYPE_CHECKING:
    from pathlib import Path

ENDLESS = 'if [ -e "begun-$CLAUDEBENCH_TASK" ]; then exit; fi; touch "begun-$CLAUDEBENCH_TASK" ~/working; sleep 600'


async def start_agent(backlog: Backlog, task: str) -> AgentSession:
    """Create a task, and return the session of its agent, whose first run does not end by itself."""
    await backlog.add(ENDLESS)
    await eventually((backlog.home / "working").exists)
    (backlog.home / "working").unlink()
    session = await AgentSession(backlog.client).join()
    session.headers["claudebench-task"] = task
    await session.hook("SessionStart", source="startup")
    return session


async def spend(session: AgentSession, tokens: int) -> Any:
    """Call a tool after the only request of a session, which has cost 1 cent for 100 tokens."""
    request = {"id": session.session_id, "atMs": int(time() * 1000), "model": "m", "output": tokens}
    return await session.run("ls", claudebench_usage={"requests": [{**request, "microdollars": 100 * tokens}]})


async def exhaust(session: AgentSession) -> None:
    """Use up the budget of a task, and call tools until one is denied: a slow store lets calls pass."""
    await eventually(lambda: spend(session, 2_000))


async def test_each_budget_stops_the_program_and_keeps_its_work(tmp_path: Path) -> None:
    """The budgets of a task and of the run cost no attempt, and an agent that has finished still lands."""
    async with serve(tmp_path / "data") as server, server.client(workspace="w", token=server.operator_token) as client:
        backlog = Backlog(tmp_path, server, client)
        await client.call("budget.set", task="2k")
        words = ("work", "--budget", "0.5usd", "--check", "", *backlog.address, *backlog.program)
        worker = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "claudebench", *words),
            cwd=backlog.shop,
            stdout=asyncio.subprocess.PIPE,
            env=isolated_environment(tmp_path) | backlog.variables,
        )

        async def read_until(text: str) -> None:
            assert worker.stdout
            while text not in (line := (await worker.stdout.readline()).decode()):
                assert line, f"the worker has ended without printing {text!r}"

        async def question() -> Any:
            return (await backlog.get("t-1")).get("question")

        async def pauses() -> Any:
            return (await client.call("problem.list"))["pauses"]

        try:
            await exhaust(await start_agent(backlog, "t-1"))
            await read_until("to continue, type: claudebench budget raise t-1")
            await eventually(question)
            review = await run_command(backlog.shop, "review", *backlog.address, environment=backlog.variables)
            assert "1 over budget · 2 k tokens, about $0.20" in review.out
            await client.call("budget.raise", id="t-1")
            await read_until("t-1   landed")

            finished = await start_agent(backlog, "t-2")
            await finished.use("finish_task", outcome="completed", summary="It works")
            await exhaust(finished)
            await read_until("t-2   landed")

            await spend(await start_agent(backlog, "t-3"), 1_000)
            await read_until("to allow another $0.50, type: claudebench resume")
            (pause,) = await eventually(pauses)
            await client.call("instance.set_pause", instanceId=pause["instanceId"])  # as `claudebench resume` does
            await read_until("t-3   landed")
            worker.terminate()
            await read_until("this run: 5 k tokens, about $0.50")
        finally:
            if worker.returncode is None:
                worker.kill()
            await worker.wait()

        assert backlog.runs == ["t-1", "t-1", "t-2", "t-3", "t-3"]
        assert [each["attempts"] for each in (await client.call("task.list"))["tasks"]] == [1, 1, 1]
