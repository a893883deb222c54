"""Tasks that a sandboxed agent has written stay in the sandbox."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.sandbox import needs_sandbox

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog


@needs_sandbox
async def test_parts_require_a_sandboxed_worker(backlog: Backlog) -> None:
    """The program splits its task with its task token. The parts require a role, which this worker has."""
    parts = """--parts '{"text": "Two"}' --parts '{"text": "Three"}'"""
    await backlog.add(f"case $CLAUDEBENCH_TOKEN in cbt_*) report split One {parts};; esac")

    assert await backlog.work("--sandbox") == 0

    tasks = (await backlog.client.call("task.list", parentId="t-1"))["tasks"]
    assert [(task["requires"], task["status"]) for task in tasks] == [(["sandbox"], "completed")] * 2
