"""What the commands print about tasks that are not finished."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command

from claudebench.cli.client import connect
from claudebench.cli.task_listing import describe_changes

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_run_names_the_tasks_that_it_leaves(backlog: Backlog, shared: Server) -> None:
    """A task that a failed one blocks is named, and a retry names the command of that run."""
    await backlog.add("exit 1", maxAttempts=1)
    await backlog.add("true", dependsOn=["t-1"])
    type_ = partial(run_command, backlog.shop, environment=backlog.variables)

    run = await type_("work", "--until-empty", "--check", "", *backlog.address, *backlog.program)
    retried = await type_("task", "retry", "t-1", "--token-file", str(shared.data_dir / "token"), *backlog.address)

    assert "not finished: t-2; to see why: claudebench task why t-2" in run.err
    assert retried.out == "t-1 is back in the queue.\n"
    assert "No worker is alive. To continue, type: claudebench work --until-empty --url" in retried.err


async def test_a_task_that_is_sent_back_is_not_completed(backlog: Backlog, shared: Server) -> None:
    """This holds even if the rejection arrives between reading the task and reading its change."""
    await backlog.add("touch new")
    await backlog.work()
    client = await asyncio.to_thread(connect, shared.url, backlog.address[-1])
    task = await asyncio.to_thread(client.task.get, "t-1")
    await backlog.review("reject", "t-1", "Once more")

    labels = await asyncio.to_thread(describe_changes, client, [task])

    assert (task.status, labels) == ("pending", {"t-1": "sent back"})
