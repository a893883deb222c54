"""`claudebench work` lands no change whose agent has not read the user's instructions."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import commit_files
from tests.integration.work.backlog import HELD_CHECK

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")
IF_INSTRUCTED = """if grep -q '"isInstruction":' ~/$task.json; then"""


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


async def test_an_instruction_takes_one_change_out_of_a_batch(backlog: Backlog) -> None:
    """Its agent runs again, and the batch's other change lands without another run."""
    await backlog.add("touch slow")
    await backlog.add(f"wait_until [ -e ~/checking ]; {IF_INSTRUCTED} mv tax vat; else touch tax; fi")
    await backlog.add("wait_until [ -e ~/checking ]; touch other")
    hold_batch = "if [ -e tax -a -e other ]; then touch ~/batch; while [ -e ~/batch ]; do sleep 0.05; done; fi"

    async with backlog.working("--agents", "3", check=f"{HELD_CHECK}; {hold_batch}"):
        await backlog.wait_for_state("t-2", "queued")
        await backlog.wait_for_state("t-3", "queued")
        backlog.release()
        await backlog.wait_for_file("batch")
        await backlog.decide("task.comment", "t-2", text="Call it vat")
        (backlog.home / "batch").unlink()

    assert backlog.files == ["list", "other", "slow", "vat"]
    assert sorted(backlog.runs) == ["t-1", "t-2", "t-2", "t-3"]


async def test_an_instruction_overrules_a_split_and_no_change(backlog: Backlog) -> None:
    """Both agents run again, so that no part is created and no question is asked."""
    split = """report split Begun --parts '{"text": "Two"}' --parts '{"text": "Three"}'"""
    for first_run in (split, "true"):
        await backlog.add(f"{IF_INSTRUCTED} touch $task; else {first_run}; touch ~/$task; wait_until [ -e ~/go ]; fi")

    async with backlog.working("--agents", "2"):
        for task_id in ("t-1", "t-2"):
            await backlog.wait_for_file(task_id)
            await backlog.decide("task.comment", task_id, text="Do it yourself")
        backlog.release()

    assert backlog.files == ["list", "t-1", "t-2"]


async def test_an_evicted_change_is_not_replayed_past_an_instruction(backlog: Backlog) -> None:
    """It would apply without an agent, but an instruction has arrived since its landing."""
    await backlog.add("if again; then keep_both_sides list; else echo mine > list; fi")
    await backlog.add(f"{IF_INSTRUCTED} mv tax vat; else touch tax; fi", dependsOn=["t-1"])
    await backlog.work()
    await backlog.decide("task.comment", "t-2", text="Call it vat")
    commit_files(backlog.shop, {"list": "theirs\n"})

    await backlog.work()

    assert backlog.files == ["list", "vat"]


async def test_a_check_cannot_answer_for_the_user(backlog: Backlog) -> None:
    """The command line loads no personal token under a worker, even with an empty environment."""
    await backlog.add("true")
    await backlog.add("")
    answer = f"env -i HOME=$HOME {sys.executable} -m claudebench task answer t-1 Forged {' '.join(backlog.address)}"

    await backlog.work(check=f"[ ! -e t-2 ] || {answer} 2> ~/reply; true")

    assert "only the user can" in (backlog.home / "reply").read_text()
    assert backlog.runs == ["t-1", "t-2"]
