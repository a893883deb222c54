"""`review -i`, `review --web` and the pager, on a real pseudo-terminal."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import git, scratch_repository
from tests.support.terminal import Terminal, open_terminal

from claudebench.cli.review import display, git_programs
from claudebench.cli.review.comments import RejectionDraft
from claudebench.client.records.change import CheckResult, CodeChange, LineComment
from claudebench.work.review.diff.parser import parse_diff
from claudebench.work.review.items import ReviewItem
from claudebench.work.review.overview import ReviewOverview
from claudebench.work.review.status import ChangeStatus
from claudebench.work.worktrees.hooks.discovery import CommitHook

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

QUESTION = "[q]uit [?]:"
# The first run writes a comment below the last line, and then fails.
EDITOR = """sh -c '[ -e ~/edited ] || { touch ~/edited; echo "Use 3" >> "$0"; exit 1; }'"""


def review(backlog: Backlog, *words: str, **variables: str) -> AbstractAsyncContextManager[Terminal]:
    command = (sys.executable, "-m", "claudebench", "review", *words, *backlog.address)
    environment = {"PATH": os.environ["PATH"], **backlog.variables, **variables}
    return open_terminal(command, environment, backlog.shop, columns=100, rows=30)


async def answer(terminal: Terminal, line: str, next_question: str = QUESTION) -> str:
    """Type a line, and return what is printed up to the next question."""
    await terminal.press(f"{line}\n")
    await terminal.shows(next_question)
    return terminal.text


@pytest.mark.asyncio(loop_scope="session")
async def test_a_morning_in_the_terminal(backlog: Backlog) -> None:
    """The user comments, drops, reads a revision and merges. No decision applies to a revision that was not shown."""
    await backlog.add("if rejected; then printf '1\\n3\\n'; else printf '1\\n2\\n'; fi > a")
    await backlog.add(r"printf '\033[2J' > b")
    await backlog.work()
    async with review(backlog, "-i", GIT_PAGER="tee -a ~/paged", GIT_EDITOR=EDITOR) as terminal:
        await terminal.shows(QUESTION)
        assert "b - go to the previous change" in await answer(terminal, "?")
        assert "your unsent text is kept" in await answer(terminal, "c")
        assert "a:2: Use 3" in await answer(terminal, "c", "[Y/n]")
        assert "(2/2) t-2" in await answer(terminal, "y")
        [comment] = (await backlog.change("t-1"))["reviewComments"]
        assert comment == {"path": "a", "line": 2, "code": "2", "text": "Use 3"}

        assert "(1/2) t-1" in await answer(terminal, "b")
        await backlog.work()
        await answer(terminal, "r", "Enter cancels")
        assert "p shows the change as it is now" in await answer(terminal, "Too late")
        assert "\n 1\n-2\n+3\n" in await answer(terminal, "p")
        assert "\n+1\n+3\n" in await answer(terminal, "w")
        await answer(terminal, "a")
        await answer(terminal, "d", "Drop t-2?")
        await answer(terminal, "y", "Merge t-1 into main?")
        await answer(terminal, "y", "into main as 1 commit")
        assert await terminal.process.wait() == 0

    assert git(backlog.shop, "ls-files").split() == ["a", "list"]
    paged = (backlog.home / "paged").read_text()
    assert "diff --git a/b b/b" in paged
    assert r"+\x1b[2J" in paged


@pytest.mark.asyncio(loop_scope="session")
async def test_the_browser_decides(backlog: Backlog) -> None:
    """`--web` prints a link if there is no browser, merges on request, and ends without an error at Ctrl-C."""
    await backlog.add("touch a")
    await backlog.work()
    async with review(backlog, "--web", "1", TERM="") as terminal:  # with TERM, a text browser could open
        await terminal.shows("/review%3Fid%3Dt-1")
        digest = (await backlog.change("t-1"))["digest"]
        await backlog.decide("change.approve", "t-1", digest=digest)
        server = backlog._server
        async with server.client(workspace=backlog.address[-1], token=server.operator_token) as user:
            await user.call("change.request_merge", changes=[{"id": "t-1", "digest": digest}])
        await terminal.shows("merged t-1 into main")
        terminal.type("\x03")
        assert await terminal.process.wait() == 0
    assert (backlog.shop / "a").exists()


def test_the_pager_is_chosen_as_in_git(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each setting overrides the ones before it, and a pipe gets no pager."""
    shop = scratch_repository(tmp_path / "shop")
    monkeypatch.chdir(shop)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.delenv("GIT_PAGER", raising=False)
    monkeypatch.setenv("PAGER", "most")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert git_programs.find_pager() == "most"
    for name, value, pager in [("core.pager", "a | b", "a | b"), ("pager.diff", "no", ""), ("pager.diff", "c", "c")]:
        git(shop, "config", name, value)
        assert git_programs.find_pager() == pager
    monkeypatch.setenv("GIT_PAGER", "delta")
    assert git_programs.find_pager() == "delta"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: False)
    assert git_programs.find_pager() == ""


def test_a_pager_may_quit_early(monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> None:
    """Neither that nor Ctrl-C in the pager is an error. Only a missing pager is reported."""
    monkeypatch.delenv("LESS", raising=False)
    assert git_programs.page("kill -INT $PPID $$; echo $LESS", "line\n" * 100_000)
    assert capfd.readouterr().out == "FRX\n"
    assert not git_programs.page("/missing", "line\n")


def test_a_trimmed_draft(tmp_path: Path) -> None:
    """Comments keep their places if quoted lines are deleted, and may themselves start with `>` or `#`."""
    draft = RejectionDraft(tmp_path / "draft.txt")
    draft.prepare(parse_diff("diff --git a/a b/a\n@@ -5,2 +5,2 @@\n same\rforged\n-old\n+new"))
    assert not draft.has_text
    draft.file.write_text("Nearly\n> ===== a\nRename it\n>    6 -old\n> 0 is needed\n\n# why?\n")
    assert draft.read().reason == "Nearly"
    assert draft.read().comments == [
        LineComment(path="a", line=0, text="Rename it"),
        LineComment(path="a", line=6, side="old", code="old", text="> 0 is needed\n\n# why?"),
    ]


def test_the_summary_has_the_decisions(capsys: pytest.CaptureFixture[str]) -> None:
    """It shows approvals, waiting merges and failed ones, and both ways to review."""
    waiting = ReviewItem(
        id="t-1", status=ChangeStatus.MERGE_REQUESTED, is_mergeable=True, approved_by="ada", merge_requested_by="ada"
    )
    failed = ReviewItem(
        id="t-2", status=ChangeStatus.MERGE_FAILED, is_mergeable=True, merge_problem="It fails.\n  | 1 error"
    )
    display.print_summary(ReviewOverview(tasks=[waiting, failed]), "")
    summary = capsys.readouterr().out
    for text in (
        "1 of them approved",
        "t-1    merge requested",
        "It fails.",
        "1 error",
        "review --web\n",
        "review -i\n",
    ):
        assert text in summary


def test_a_hook_is_not_called_the_check(capsys: pytest.CaptureFixture[str]) -> None:
    """A failed hook is named."""
    check = CheckResult("failed", CommitHook("pre-commit", "husky", "false").title)
    display.print_change(ReviewItem(id="t-1", change=CodeChange(check=check)), None)
    assert "The pre-commit hook (husky) failed" in capsys.readouterr().out
