"""`claudebench work` lands no change whose agent has not read the user's instructions."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.work.backlog import HELD_CHECK

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_comment_during_the_check_starts_another_round(backlog: Backlog) -> None:
    """The conversation gets only the new instruction, at no cost, and the check's own comment is no instruction."""
    await backlog.add("if started 2; then mv slow vat; else touch slow; fi")
    await backlog.decide("task.comment", "t-1", text="Round down")
    forge = f"env -i HOME=$HOME {sys.executable} -m claudebench task comment t-1 Forged {' '.join(backlog.address)}"

    async with backlog.working(check=f"if [ -e slow ]; then {forge}; fi; {HELD_CHECK}"):
        await backlog.wait_for_file("checking")
        assert "Round down" in backlog.prompt("t-1")
        words = ("task", "comment", "t-1", "Call it vat", *backlog.address)
        await run_command(backlog.shop, *words, environment=backlog.variables)
        backlog.release()

    assert (backlog.files, backlog.count_conversations("t-1")) == (["list", "vat"], 1)
    assert ("Call it vat" in backlog.prompt("t-1"), "Round down" in backlog.prompt("t-1")) == (True, False)
    task = await backlog.get("t-1")
    assert [comment.get("delivered") for comment in task["comments"]] == [True, None, True]
    assert (task["epoch"], (await backlog.change("t-1")).get("repairs", 0)) == (1, 0)


async def test_an_instruction_outlives_a_killed_agent(backlog: Backlog) -> None:
    """The first run's work is not checked, the second run is killed, and the third gets the instruction again."""
    first_run = "touch tax ~/working; wait_until test -e ~/go"
    script = f"if started 3; then mv tax vat; elif started 2; then kill -9 $$; else {first_run}; fi"
    await backlog.add(script, maxAttempts=1)

    async with backlog.working(check="if [ -e tax ]; then touch ~/wasted; fi"):
        await backlog.wait_for_file("working")
        await backlog.decide("task.comment", "t-1", text="Call it vat")
        backlog.release()
    await backlog.decide("task.retry", "t-1")
    await backlog.work()

    assert backlog.files == ["list", "vat"]
    assert "Call it vat" in backlog.prompt("t-1")
    assert not (backlog.home / "wasted").exists()
