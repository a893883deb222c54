"""Landed commits follow the style of the project's own commits."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import git

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_the_agent_writes_the_message(backlog: Backlog) -> None:
    """The agent sees the maintainers' subjects. Its report or its own commit has the message, also after a repair."""
    for subject in ("fix: round prices (#12)", "Squashed without a type", "docs: explain prices", "ci: test prices"):
        git(backlog.shop, "commit", "--allow-empty", "--signoff", "-m", subject)
    for _ in range(101):
        git(backlog.shop, "commit", "--allow-empty", "--author", "renovate[bot] <bot@example.com>", "-m", "Bump it")
    first = "touch a bad; report completed --commit-message 'feat: add a'"
    await backlog.add(f"if again; then rm bad; echo Repaired.; else {first}; fi")
    await backlog.add("touch b; git add b; git commit -qm 'feat: add b'")
    await backlog.add("touch c; echo 1 file changed")

    assert await backlog.work() == 0

    subjects = git(backlog.shop, "log", "--reverse", "--format=%s", f"main..{LANDED}").splitlines()
    assert subjects == ["feat: add a", "feat: add b", "Change the shop"]
    assert "Squashed" not in backlog.prompt("t-1")
    assert "feat: add a" in (await backlog.review("t-1")).out
    prompt = backlog.prompt("t-2")
    assert "- docs: explain prices\n- fix: round prices\n" in prompt
    assert "Signed-off-by: dev <" in prompt
    assert "Bump it" not in prompt
