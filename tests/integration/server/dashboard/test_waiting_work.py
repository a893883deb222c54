"""Changes that wait for the user: on the dashboard, in the terminal, and in the notice at the end of a run."""

from __future__ import annotations

import asyncio
import os
import re
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support.pages import read_page
from tests.support.sample_changes import add_landed, begin_task, record_outcome, report_change, sample_change

from claudebench.client.async_client import AsyncClient
from claudebench.client.worker.job import FailTask, Job
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.testing import Server, eventually, serve
from claudebench.work.review.run_end import RunEndReporter

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server whose desktop writes each notification to the file `shown`, beside its data directory."""
    folder = tmp_path_factory.mktemp("waiting")
    for name in ("notify-send", "osascript"):
        (folder / name).write_text(f'#!/bin/sh\necho "$@" >> {folder}/shown\n')
        (folder / name).chmod(0o755)
    (folder / "shown").touch()
    variables = {"CLAUDEBENCH_NOTIFY": "on", "PATH": f"{folder}:{os.environ['PATH']}"}
    async with serve(folder / "data", env=variables) as running:
        yield running


async def test_waiting_changes_are_one_entry_and_a_badge(server: Server, tmp_path: Path) -> None:
    """Now, the badge and `claudebench status` count the same changes, and leave out rejected and merged ones."""
    async with server.client(workspace="shop", token=server.operator_token) as shop, server.client() as browser:
        for number in range(7):
            await add_landed(shop, f"Change {number}", sample_change())
        for task_id, state in (("t-1", "set_aside"), ("t-2", "probably_merged"), ("t-3", "merged")):
            await record_outcome(shop, task_id, state)
        await shop.call("change.reject", id="t-4", reason="Add a test")
        now = await read_page(browser, "/w/shop/")
        other_page = await read_page(browser, "/w/shop/tasks")
    status = await run_command(tmp_path, "status", "--data-dir", str(server.data_dir))

    assert now.count('<li class="ask"') == 1
    for text in ("5 changes wait for review.", "3 landed", "1 probably merged", "1 set aside"):
        assert text in now
    assert 'id="review-count">5<' in other_page
    assert "5 changes wait for review in shop; type there: claudebench review --web" in status.out


async def test_now_shows_the_merge_queue(server: Server) -> None:
    """A change is in the column of its status, and in none after its task has failed."""
    steps = (
        ("working", "", "Working"),
        ("queued", "", "Waits for its check"),
        ("checking", "", "Checking"),
        ("check_failed", "it fails", "Repairing"),
        ("working", "is being repaired by its agent", "Repairing"),
    )
    async with server.client(workspace="queue") as client, server.client() as browser:
        held = await begin_task(client, "Sort orders")
        for state, reason, column in steps:
            await report_change(client, held, state, reason=reason)
            assert re.findall(r'<h3>([\w ]+) <span class="n">1<', await read_page(browser, "/w/queue/")) == [column]
        await client.call("task.fail", **held, error="no")

        assert "Merge queue" not in await read_page(browser, "/w/queue/")


async def test_a_task_for_a_missing_agent_needs_the_user(server: Server) -> None:
    """Now and the end of a run name it, until a worker has that agent."""
    lines: list[str] = []
    async with AsyncClient(server.url, workspace="agents") as client, server.client() as browser:
        await client.call("system.register", instanceId="worker-1", roles=[], agents=["claude"])
        await client.call("task.create", text="One", agent="claude:opus")
        await client.call("task.create", text="Two", agent="codex")
        await RunEndReporter(client, lambda event: lines.append(event.text)).finish(is_stopped=True)
        assert lines[1:] == ["t-2 needs codex, which no running worker has; type: claudebench work --agent codex"]
        assert "1 task is waiting for a missing agent" in await read_page(browser, "/w/agents/")

        await client.call("system.register", instanceId="worker-2", roles=[], agents=["codex"])
        assert "Nothing needs you" in await read_page(browser, "/w/agents/")


async def test_a_drained_backlog_causes_one_notice(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """A staying worker reports once for each backlog. Its own end, and a worker that shared the work, add nothing."""
    monkeypatch.setattr("claudebench.work.review.run_end.POLL_S", 0.01)
    monkeypatch.setattr("claudebench.work.review.run_end.EXPECTING_POLL_S", 0.01)
    lines: list[str] = []

    async def fail(job: Job) -> None:
        run_end.record_attempt(job)
        raise FailTask

    async with AsyncClient(server.url, workspace="night") as client:
        run_end = RunEndReporter(client, lambda event: lines.append(event.text))
        loop = TaskLoop(client, "worker-1", fail, concurrency=1)
        for text in ("One", "Two"):
            await client.call("task.create", text=text)
        async with run_end.watching(loop):
            running = asyncio.create_task(loop.run())
            await eventually(lambda: lines)
            await client.call("task.create", text="Three")
            await eventually(lambda: len(lines) > 1)
            loop.stop(0)
            await running
        await run_end.finish(is_stopped=False)
        of_other_worker = await client.call("change.end_run", summary={}, idleMs=600_000)

    assert lines[0] == "the run has ended: 2 tasks failed; type: claudebench review --web"
    assert len(lines) == 2
    assert not of_other_worker["notified"]
    await eventually(lambda: (server.data_dir.parent / "shown").read_text().count("The run in night has ended") == 2)
