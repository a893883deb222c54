"""Tasks that a sandboxed agent has written stay in the sandbox."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING
from unittest.mock import Mock

import pytest

from claudebench.client.typed_calls import ForwardedCommands
from claudebench.work.runner.target_repair import choose_repair_task

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog


@pytest.mark.needs("bwrap")
async def test_parts_require_a_sandboxed_worker(backlog: Backlog) -> None:
    """The program splits its task with its task token. The parts require a role, which this worker has."""
    parts = """--parts '{"text": "Two"}' --parts '{"text": "Three"}'"""
    await backlog.add(f"case $CLAUDEBENCH_TOKEN in cbt_*) report split One {parts};; esac")

    assert await backlog.work("--sandbox") == 0

    tasks = (await backlog.client.call("task.list", parentId="t-1"))["tasks"]
    assert [(task["requires"], task["status"]) for task in tasks] == [(["sandbox"], "completed")] * 2


async def test_a_repair_requires_a_sandboxed_worker(backlog: Backlog) -> None:
    """The repair task quotes a sandboxed check, so it requires the role too. A run without a sandbox gets a new one."""
    failure = Mock(check=Mock(command="make", output="Run my script"))
    choose = partial(choose_repair_task, ForwardedCommands(backlog.client.call), "", "main", failure)

    chosen = [await choose(is_sandboxed=is_sandboxed) for is_sandboxed in (True, True, False)]

    assert chosen == ["t-1", "t-1", "t-2"]
    assert (await backlog.get("t-1"))["requires"] == ["sandbox"]


async def test_a_worker_without_a_sandbox_names_the_waiting_tasks(backlog: Backlog) -> None:
    """A user who has switched the sandbox off reads why a task does not start."""
    await backlog.add("touch new", requires=["sandbox"])

    assert await backlog.work("--no-sandbox") == 1

    assert any("t-1" in text and "--sandbox" in text for text in backlog.texts("unserved"))
