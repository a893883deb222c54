"""What `claudebench work` reports for the page of a running task."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_run_reports_its_files_and_rounds(backlog: Backlog) -> None:
    """Files that a shell writes appear while it runs, a 2 MB setup log leaves room, and one notice ends the run."""
    backlog.constants["claudebench.work.runner.changed_files.POLL_S"] = 0.05
    await backlog.add("if again; then rm bad; echo fixed; else touch * bad new; wait_until test -e ~/go; fi")

    async def has_files() -> bool:
        return bool((await backlog.get("t-1"))["metadata"].get("changedFiles") == {"paths": ["bad", "new"], "count": 2})

    async with backlog.working("--setup", "yes $(printf %0999d 0) | head -n 2000"):
        await eventually(has_files, 60)
        backlog.release()

    parts = (await backlog.client.call("task.output", id="t-1", parts=True))["parts"]
    kinds = ("setback", "check", "log")
    texts = {kind: "".join(part["text"] for part in parts if part["kind"] == kind) for kind in kinds}
    assert parts[0]["kind"] == "setup"
    assert "check failed" in texts["setback"]
    assert "bad is there" in texts["check"]
    assert texts["log"] == "fixed\n"
    (notice,) = (await backlog.client.call("event.list", types=["change.run_ended"]))["events"]
    assert {name: count for name, count in notice["payload"]["summary"].items() if count} == {"waiting": 1}
