"""What the run's log, review's list and a merge state about a change, so that the user cannot miss it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.integration.repositories import commit_files, git

from claudebench.cli.output.errors import CONFLICT
from claudebench.work.model import RoundState

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog


async def test_a_merge_with_a_warning_asks_first(backlog: Backlog) -> None:
    """That holds even if review has printed the diff. The line that reports the landing has the warning too."""
    commit_files(backlog.shop, {"tests/test_a.py": "def test_a(): ...\n"})
    await backlog.add("sed -i '1i @pytest.mark.skip' tests/test_a.py")
    await backlog.work()
    await backlog.review("--diff")
    before = git(backlog.shop, "rev-parse", "main")

    merge = await backlog.review("merge")

    assert (merge.code, git(backlog.shop, "rev-parse", "main")) == (CONFLICT, before)
    for text in (merge.err, *backlog.texts("landed")):
        assert "! Tests are skipped" in text


async def test_new_files_are_named(backlog: Backlog) -> None:
    """The list is bounded, begins at the root, and omits the files that existed before."""
    await backlog.add("echo more >> list; mkdir app; touch app/1 app/2 app/3 app/4 app/5 out.txt")
    await backlog.work()

    [landing] = backlog.texts("landed")
    for text in (landing, (await backlog.review()).out, (await backlog.review("merge", "--yes")).err):
        assert "new files: out.txt, app/1, app/2, app/3, app/4 and 1 more" in text


async def test_a_question_or_an_error_is_no_note(backlog: Backlog) -> None:
    """Review shows each once, and a question only until it is answered."""
    await backlog.add("touch a; report question 'Which colour?'")
    await backlog.add("touch b; report failed 'There is no access'", maxAttempts=1)
    await backlog.work()
    await backlog.decide("task.answer", "t-1", text="Blue")

    listed = (await backlog.review()).out

    assert (listed.count("Which colour?"), listed.count("There is no access")) == (0, 1)


async def test_the_reason_of_a_rejection_stays_during_the_revision(backlog: Backlog) -> None:
    """The change leaves the state `rejected` as soon as an agent begins."""
    await backlog.add("touch a; if rejected; then touch b ~/begun; wait_until test -e ~/go; fi")
    await backlog.work()
    await backlog.review("reject", "t-1", "Add b too")
    async with backlog.working():
        await backlog.wait_for_file("begun")
        listed = (await backlog.review()).out
        backlog.release()

    assert "your reason: Add b too" in listed


def test_every_agent_of_a_change_is_an_author() -> None:
    """That holds across worktrees, and until the work is dropped."""
    first = RoundState()
    first.begin_run("claude", "", has_preset=True)
    revision = RoundState()
    revision.inherit(first)
    revision.begin_run("codex", "", has_preset=True)
    assert str(revision.author) == "claude and codex"

    revision.forget_description()
    assert str(revision.author) == "codex"
