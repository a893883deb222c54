"""A worker runs each task with the chosen agent and model. A script stands in for the agents."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.async_client import AsyncClient
from claudebench.work.presets.unattended import AgentProgram
from claudebench.work.runner.worker import WorkerPlan, run_worker

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

SCRIPT = """
case $1 in
    --model=limited) echo '{"type": "result", "is_error": true, "result": "limit", "api_error_status": 429}';;
    --model=wrong) echo '{"type": "result", "is_error": true, "result": "No such model.", "api_error_status": 404}';;
    --model=silent) echo '{"type": "result", "result": "It is done."}';;
    *) echo "$1"; "$PYTHON" -m claudebench task finish completed "It has 3 callers." > /dev/null;;
esac
"""


@pytest.fixture(autouse=True)
def _without_guard(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHON", sys.executable)
    monkeypatch.setattr(AgentProgram, "require_guard", lambda *_: None)
    monkeypatch.setattr("claudebench.work.runner.worker.show_log", lambda: None)
    monkeypatch.setattr("claudebench.work.runner.worker.log.setLevel", lambda _: None)
    monkeypatch.setattr("claudebench.client.worker.task_loop.WAIT_UNTIL_EMPTY_MS", 20)


async def work(server: Server, client: RawClient, models: list[str], choices: list[str]) -> Any:
    """Create a task for each choice, run Claude with these models until it ends unsuccessfully, and list the tasks."""
    for number, choice in enumerate(choices):
        await client.call("task.create", text=f"task {number}", agent=choice)
    claude = AgentProgram("claude-code", "claude", ["sh", "-c", SCRIPT, "claude"])
    plan = WorkerPlan(programs=[claude.with_model(model) for model in models], until_empty=True)
    worker_client = AsyncClient(server.url, workspace=client.path.split("/")[2])
    assert not await run_worker(worker_client, plan, WorkerDisplay(json=True))
    return (await client.call("task.list", order="asc"))["tasks"]


async def test_a_task_overrides_the_model(
    shared: Server, asking: RawClient, capsys: pytest.CaptureFixture[str]
) -> None:
    """Only the task that names a model gets it. The run ends, and names the task whose agent it lacks."""
    _, *tasks = await work(shared, asking, ["haiku"], ["codex", "claude:opus", "claude", ""])

    assert [task["result"]["output"] for task in tasks] == ["--model=opus", "--model=haiku", "--model=haiku"]
    assert tasks[0]["metadata"]["agent"] == "claude:opus"
    assert "t-1 needs codex" in capsys.readouterr().out


@pytest.mark.parametrize("models", [["haiku"], ["limited", "haiku"]])
async def test_a_limited_model_is_not_replaced(models: list[str], shared: Server, asking: RawClient) -> None:
    """The task that meets a usage limit is released once, the next is not claimed, and other tasks pass both."""
    first, second, other = await work(shared, asking, models, ["claude:limited", "claude:limited", "claude"])

    assert (first["status"], first["attempts"], first["epoch"]) == ("pending", 0, 2)
    assert second["epoch"] == 0
    assert other["result"]["output"] == "--model=haiku"


async def test_a_tasks_wrong_model_fails_only_that_task(shared: Server, asking: RawClient) -> None:
    """Each such task fails once with the agent's message, and even many of them pause nothing."""
    *wrong, other = await work(shared, asking, [""], [*["claude:wrong"] * 6, ""])

    assert {(task["status"], task["attempts"]) for task in wrong} == {("failed", 1)}
    assert "No such model." in str(wrong[0]["error"])
    assert other["status"] == "completed"


async def test_a_runs_wrong_model_costs_no_attempt(shared: Server, asking: RawClient) -> None:
    """The run ends after the first refusal, and all tasks are still pending."""
    tasks = await work(shared, asking, ["wrong"], ["", "claude"])

    assert {(task["status"], task["attempts"]) for task in tasks} == {("pending", 0)}


async def test_only_a_report_completes_the_task_of_an_agent(shared: Server, asking: RawClient) -> None:
    """Without a worktree too, the reported summary is the result, and exit code 0 alone leads to a question."""
    reported, silent, _ = await work(shared, asking, [""], ["claude", "claude:silent", "codex"])

    assert reported["result"]["summary"] == "It has 3 callers."
    assert silent["question"]["kind"] == "no report"
    assert silent["question"]["text"].endswith("It is done.")
