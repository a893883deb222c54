"""`claudebench work` as the executor of the dashboard's decisions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.integration.repositories import git
from tests.integration.work.backlog import HELD_CHECK

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog


async def test_a_merge_survives_a_kill(backlog: Backlog) -> None:
    """A busy worker begins a requested merge. After SIGKILL, the next one finishes it, although it has no task."""
    for script in ("", "wait_until landed t-1; touch slow", "wait_until false"):
        await backlog.add(script)
    check = f"[ -e t-1 ] || {HELD_CHECK}"  # only the merge of t-2 without t-1 is slow
    async with backlog.working(check=check) as worker:
        await backlog.wait_for_state("t-2", "landed")
        await backlog.request_merge("t-2")
        await backlog.wait_for_file("checking")
        worker.kill()
    backlog.release()
    for task in (await backlog.client.call("task.list"))["tasks"]:
        if task["status"] != "completed":
            await backlog.client.call("task.cancel", id=task["id"])
    await backlog.work(check=check)

    assert backlog.texts("merge") == ["merged t-2 into main"]
    assert git(backlog.shop, "ls-files").split() == ["list", "slow"]
    assert backlog.landed == ["t-2", "t-1"]
