"""What a program reports becomes the commit message and the note, and decides whether its work lands."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files
from tests.support.git import git

from claudebench.work.commit_message import without_task_trailer
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

MESSAGE = "Accept units\n\nA timeout such as 5m raised an error."
REPORT = f"report completed --commit-message '{MESSAGE}'"


def read_message(backlog: Backlog) -> str:
    """Return the newest landed commit message, without our trailer."""
    return without_task_trailer(git(backlog.shop, "log", "-1", "--format=%B", LANDED))


@pytest.mark.parametrize("first", [REPORT, f"echo '{MESSAGE}'"], ids=["reported", "printed"])
async def test_a_correction_keeps_the_message(backlog: Backlog, first: str) -> None:
    """Neither a remark nor a commit that describes only the correction replaces it. The remark becomes the note."""
    correction = "echo UNITS > units; git commit -qam 'Rename it'; echo 'I renamed it, as you asked.'"
    await backlog.add(f"if rejected; then {correction}; else echo U > units; {first}; fi")
    await backlog.work()
    await backlog.reject("t-1")

    await backlog.work()

    assert read_message(backlog) == MESSAGE
    assert (await backlog.change("t-1"))["details"]["note"] == "I renamed it, as you asked."


async def test_a_revision_does_not_keep_the_rejected_note(backlog: Backlog) -> None:
    """The note was about work that the revision has replaced."""
    await backlog.add(
        f"if rejected; then touch tests; report completed; else touch units; {REPORT} --note Untested; fi"
    )
    await backlog.work()
    await backlog.reject("t-1")

    await backlog.work()

    assert "note" not in (await backlog.change("t-1"))["details"]


async def test_a_repair_adds_to_the_note(backlog: Backlog) -> None:
    """The reviewer has not seen the first note, so the second does not replace it. Neither is in the commit."""
    repair = "rm bad; report completed --note 'One test is slow'"
    await backlog.add(f"if again; then {repair}; else touch bad units; {REPORT} --note 'Not tried on Windows'; fi")

    await backlog.work()

    assert read_message(backlog) == MESSAGE
    assert (await backlog.change("t-1"))["details"]["note"] == "Not tried on Windows\n\nOne test is slow"


async def test_partial_work_waits_and_can_be_continued(backlog: Backlog) -> None:
    """It uses no attempt and does not land. Once it is completed, review no longer shows what was left."""
    partial = f"touch half; report partial 'The migration is left' --note Untested --commit-message '{MESSAGE}'"
    await backlog.add(f"if [ -e half ]; then touch rest; report completed; else {partial}; fi")
    await backlog.work()
    waiting = await backlog.get("t-1")
    assert (waiting["question"]["kind"], waiting["attempts"], backlog.landed) == ("partial", 0, [])

    await backlog.decide("task.answer", "t-1", text="Write it")
    await backlog.work()

    assert (backlog.files, read_message(backlog)) == (["half", "list", "rest"], MESSAGE)
    assert "note" not in (await backlog.change("t-1"))["details"]


async def test_changes_do_not_land_as_no_change(backlog: Backlog) -> None:
    """Nobody has stated that the files in the worktree are finished work, so the user decides."""
    await backlog.add("touch scratch; report no_change It exists")
    await backlog.add("report no_change It exists")

    await backlog.work()

    questions = [(await backlog.get(task_id))["question"] for task_id in ("t-1", "t-2")]
    assert [question["kind"] for question in questions] == ["partial", "no change"]
    assert all(question["text"].endswith("It exists") for question in questions)
    assert not backlog.landed


async def test_a_program_that_fails_after_a_report_has_failed(backlog: Backlog) -> None:
    """A script can verify the work of its agent, so its exit code still counts."""
    await backlog.add("touch units; report completed; exit 3", maxAttempts=1)

    await backlog.work()

    assert ((await backlog.get("t-1"))["status"], backlog.landed) == ("failed", [])


async def test_a_dropped_change_leaves_no_message_or_note(backlog: Backlog) -> None:
    """They describe work that the new attempt does not have."""
    await backlog.add(f"if [ -e ~/go ]; then touch other; else touch units; {REPORT} --note Risky; fi")
    await backlog.work()
    await backlog.review("drop", "t-1", "--yes")
    backlog.release()
    await backlog.decide("task.retry", "t-1")

    await backlog.work()

    assert read_message(backlog) == "Change the shop"
    assert "note" not in (await backlog.change("t-1"))["details"]


async def test_review_warns_of_a_skipped_hook_but_not_of_a_note(backlog: Backlog) -> None:
    """The summary and the merge both name the hook, and only the hook gets the mark of a warning."""
    commit_files(backlog.shop, {".husky/pre-commit": "false"})  # husky is not installed
    await backlog.add(f"touch units; {REPORT} --note Routine")
    await backlog.work()

    skipped = "the pre-commit hook (husky) was skipped"
    assert skipped in (await backlog.review()).out
    assert {f"t-1 ! {skipped}", "t-1 note: Routine"} <= set((await backlog.review("merge", "--yes")).err.splitlines())


async def test_review_shows_that_a_waiting_change_was_refused(backlog: Backlog) -> None:
    """The agent's own report need not mention the failed check."""
    await backlog.add("if again; then report partial 'Almost done'; else touch bad; fi")
    await backlog.work()

    assert "its last revision was refused by" in (await backlog.review()).out
