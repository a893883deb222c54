"""What a user's program receives when its change comes back."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import git

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

SECRET = "ghp_" + "a1B2c3" * 6
LONG_CHECK = f"if [ -e bad ]; then echo first {SECRET[:9]}''{SECRET[9:]}; seq 9000; exit 1; fi"
READ_LOG = """grep -o '/[^"]*failure-1.log' ~/$task.json | head -1 | xargs cat"""


async def test_the_whole_log_is_a_file_for_one_run(backlog: Backlog) -> None:
    """It has no secret, and it is in no commit, even if the program adds all files."""
    repair = f"{READ_LOG} > ~/log; git add -A; git ls-files > ~/added; git add -f .; echo more >> bad"
    await backlog.add(f"if again; then {repair}; else touch bad; fi")

    assert await backlog.work(check=LONG_CHECK) == 1

    [failure] = backlog.received("t-1")["feedback"]["failures"]
    assert (backlog.home / "log").read_text().splitlines() == ["first ***", *map(str, range(1, 9001))]
    assert "first" not in failure["output"]
    assert not Path(failure["logFile"]).parent.exists()
    assert (backlog.home / "added").read_text().split() == ["bad", "list"]
    branch = (await backlog.get("t-1"))["metadata"]["worktree"]["branch"]
    assert git(backlog.shop, "ls-tree", "-r", "--name-only", branch).split() == ["bad", "list"]


@pytest.mark.needs("bwrap")
async def test_the_log_can_be_read_in_the_sandbox(backlog: Backlog) -> None:
    """The path in the feedback is valid there."""
    repair = """grep -o '/[^"]*failure-1.log' /tmp/task | head -1 | xargs head -1 > seen; rm bad"""
    backlog.program = ("--", "sh", "-c", f"cat > /tmp/task; if [ -e bad ]; then {repair}; else touch bad; fi")
    await backlog.add("")

    assert await backlog.work("--sandbox", check=LONG_CHECK) == 0

    assert (backlog.read("seen"), sorted(backlog.files)) == ("first ***", ["list", "seen"])


async def test_a_link_does_not_redirect_the_log(backlog: Backlog) -> None:
    """The program then gets only the excerpt."""
    (backlog.home / "outside").mkdir()
    await backlog.add(
        "if again; then ls -A ~/outside > seen; rm bad .cl*; else ln -s ~/outside .claudebench-logs; touch bad; fi"
    )

    assert await backlog.work() == 0

    assert "logFile" not in backlog.received("t-1")["feedback"]["failures"][0]
    assert backlog.read("seen") == ""


async def test_a_rejection_is_feedback_too(backlog: Backlog) -> None:
    """It has the same keys as a failed check, with the user's words and their line comments."""
    await backlog.add("echo one >> prices")
    await backlog.work()
    comment = {"path": "prices", "line": 7, "startLine": 3, "text": "Delete these"}
    await backlog.decide("change.reject", "t-1", reason="Too long", comments=[comment])

    await backlog.work()

    feedback = backlog.received("t-1")["feedback"]
    assert (feedback["kind"], feedback["comments"], feedback["failures"]) == ("rejected", [comment], [])
    assert feedback["request"].endswith("Too long")
