"""A landing branch of an earlier development version is refused, and left as it is."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import git

from claudebench.work.merge_queue.refs import SEEN_REF
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")

OLD_MESSAGE = "Do it\n\nTask: t-9\nTask-Created: 2026-12-26T02:00:00.000Z\nTask-Mark: 0badcafe"
REFUSAL = f"{LANDED} has commits of an earlier development version"


def land_by_hand(backlog: Backlog, message: str) -> None:
    git(backlog.shop, "switch", "--force-create", LANDED)
    (backlog.shop / "old").write_text("old\n")
    git(backlog.shop, "add", "old")
    git(backlog.shop, "commit", "--message", message)
    git(backlog.shop, "switch", "main")


async def test_work_changes_no_ref(backlog: Backlog) -> None:
    """No task starts, although the target has moved. Work continues once the user has merged the branch."""
    land_by_hand(backlog, OLD_MESSAGE)
    git(backlog.shop, "commit", "--allow-empty", "--message", "Move the target")
    refs = git(backlog.shop, "for-each-ref")
    await backlog.add("touch new")

    assert await backlog.work()

    assert sum(REFUSAL in str(event) for event in backlog.events) == 1
    assert git(backlog.shop, "for-each-ref") == refs
    assert (await backlog.client.call("task.get", id="t-1"))["attempts"] == 0

    git(backlog.shop, "merge", "--no-edit", LANDED)
    assert await backlog.work() == 0
    assert git(backlog.shop, "ls-tree", "--name-only", LANDED).split() == ["list", "new", "old"]


async def test_the_remote_is_not_changed(backlog: Backlog) -> None:
    """The error names the ref that would bring the branch back after a rename."""
    land_by_hand(backlog, OLD_MESSAGE)
    git(backlog.shop, "commit", "--allow-empty", "--message", "Move the target")
    host = backlog.add_remote()
    refs = git(host, "for-each-ref")
    await backlog.add("touch new")

    assert await backlog.work()

    assert any(REFUSAL in str(event) and SEEN_REF in str(event) for event in backlog.events)
    assert git(host, "for-each-ref") == refs
    assert git(backlog.shop, "rev-parse", LANDED) == git(host, "rev-parse", LANDED)

    for repository in (host, backlog.shop):
        git(repository, "branch", "--move", LANDED, "old-work")
    git(backlog.shop, "update-ref", "-d", SEEN_REF)
    assert await backlog.work() == 0


async def test_review_changes_no_ref(backlog: Backlog) -> None:
    """Each command fails with the same error."""
    await backlog.work()  # saves the project
    land_by_hand(backlog, OLD_MESSAGE)
    git(backlog.shop, "commit", "--allow-empty", "--message", "Move the target")
    refs = git(backlog.shop, "for-each-ref")

    for words in ([], ["merge", "--yes"], ["drop", "t-9", "--yes"], ["reject", "t-9", "No."]):
        result = await backlog.review(*words)

        assert (bool(result.code), result.err.count(REFUSAL)) == (True, 1), words
        assert git(backlog.shop, "for-each-ref") == refs


async def test_an_agent_cannot_cause_the_refusal(backlog: Backlog) -> None:
    """A commit with our trailer is read, whatever other trailers it has."""
    land_by_hand(backlog, f"Do it\n\nTask-Mark: 0badcafe\nTask: t-9 ({'f' * 12}.1)")
    await backlog.add("touch new")

    assert await backlog.work() == 0
