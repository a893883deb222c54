"""The page Review over HTTP."""

from __future__ import annotations

import re
from html import unescape
from typing import TYPE_CHECKING
from uuid import uuid4

import msgspec
import pytest
import pytest_asyncio
from tests.support.pages import read_page
from tests.support.sample_changes import (
    PASSED,
    SEPARATOR_DIFF,
    SLUG_DIFF,
    add_backlog,
    add_landed,
    begin_task,
    pause_worker,
    record_outcome,
    report_change,
    sample_change,
)

from claudebench.client.generated.types import Task
from claudebench.client.records import old_sentences
from claudebench.server.dashboard.pages.review.diff_view import LINES_MAX
from claudebench.work.review.items import read_item

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
CARD = re.compile(r'id="review-\w+-(t-\d+)"')


class Reviewer:
    """Reads the pages of a new workspace."""

    def __init__(self, client: RawClient, browser: RawClient, workspace: str) -> None:
        """Keep a client of the workspace, and one without a workspace."""
        self.client = client
        self.browser = browser
        self.workspace = workspace

    async def review(self, query: str = "") -> str:
        """Return the HTML of the page Review."""
        return await read_page(self.browser, f"/w/{self.workspace}/review{query}")

    async def count_needs(self) -> int:
        """Return the number of changes under Needs you."""
        html = await read_page(self.browser, f"/w/{self.workspace}/")
        return sum(map(int, re.findall(r'/review\?id=[\w-]+">(\d+) ', html)))

    async def change(self, id_: str) -> str:
        """Return the text of the page with a change open."""
        return text_of(await self.review(f"?id={id_}"))


def text_of(html: str) -> str:
    """Return the text of the main part of a page."""
    return " ".join(unescape(re.sub(r"<[^>]*>", "", html.partition("<main")[2].partition("</main>")[0])).split())


@pytest_asyncio.fixture(loop_scope="session")
async def reviewer(shared: Server) -> AsyncIterator[Reviewer]:
    """A user who looks at a new workspace."""
    workspace = uuid4().hex
    async with shared.client(workspace=workspace) as client, shared.client() as browser:
        yield Reviewer(client, browser, workspace)


async def test_the_page_groups_the_tasks_and_opens_the_first_change(reviewer: Reviewer) -> None:
    """Each task is in one group, and opens with what a decision needs. The page itself has no diff."""
    await add_backlog(reviewer.client)
    await pause_worker(reviewer.client)
    html = await reviewer.review()
    text = text_of(html)

    assert CARD.findall(html) == [f"t-{n}" for n in range(1, 8)]
    parts = (
        "2 landed", "1 warning", "1 asks you", "1 failed", "1 changed nothing", "1 blocked", "not signed in",
        "fails on main", "Tests are removed", "Added is_slug", "48 passed",
    )  # fmt: skip
    assert sorted(parts, key=text.index) == list(parts)
    assert "def is_slug" not in text
    assert "by default, or as an option?" in await reviewer.change("t-3")
    failed = await reviewer.change("t-4")
    for part in ("still fails after 3 rounds", "Retry", "1 failed, 48 passed", "slug.worktrees/t-4"):
        assert part in failed


async def test_only_the_merged_commit_leaves_the_page(reviewer: Reviewer) -> None:
    """A task that lands again after it was merged and rejected waits for review again."""
    client = reviewer.client
    commit = await add_landed(client, "Add is_slug", sample_change())
    await record_outcome(client, "t-1", "merged", mergedInto=commit)
    assert "Nothing waits for review" in await reviewer.review()
    assert "Merged into" in await reviewer.change("t-1")

    await client.call("task.retry", id="t-1")
    await record_outcome(client, "t-1", "landed", revision=2)

    assert CARD.findall(await reviewer.review()) == ["t-1"]
    assert "revision 2" in await reviewer.change("t-1")


async def test_a_change_that_has_left_the_series_needs_the_user(reviewer: Reviewer) -> None:
    """It is under Needs you until it is settled. An evicted change needs only its agent."""
    for number, state in enumerate(["probably_merged", "set_aside", "evicted"], 1):
        await add_landed(reviewer.client, f"Task {number}", sample_change())
        await record_outcome(reviewer.client, f"t-{number}", state, reason="has a conflict in a")
    await record_outcome(reviewer.client, "a" * 12, "set_aside", title="By hand")

    text = await reviewer.change("t-2")
    for part in ("1 probably merged", "2 set aside", "1 sent back", "Retry t-2", "It has a conflict in a", "By hand"):
        assert part in text
    assert await reviewer.count_needs() == 3

    await record_outcome(reviewer.client, "t-1", "merged", mergedInto="b" * 40)
    await reviewer.client.call("task.retry", id="t-2")
    assert await reviewer.count_needs() == 1


async def test_a_batch_and_a_second_try_are_shown(reviewer: Reviewer) -> None:
    """The page states the size of the batch, and has the first try's output."""
    check = PASSED | {"batch": ["t-1", "t-2", "t-3"], "flakyOutput": "port in use"}
    await add_landed(reviewer.client, "Add is_slug", sample_change(check=check))

    text = await reviewer.change("t-1")
    for part in ("Landed in a batch of 3", "passed at the second try", "port in use"):
        assert part in text


async def test_the_queued_change_of_a_cancelled_task_is_not_listed(reviewer: Reviewer) -> None:
    """The record outlasts its worker, and means nothing then."""
    await report_change(reviewer.client, await begin_task(reviewer.client, "Add a"), "queued")
    await reviewer.client.call("task.cancel", id="t-1")

    assert "Nothing waits for review" in await reviewer.review()


async def test_malformed_metadata_breaks_no_page(reviewer: Reviewer) -> None:
    """A task is shown although its worktree and its error have an unexpected form."""
    held = await begin_task(reviewer.client, "Odd", worktree=[1])
    await reviewer.client.call("task.fail", **held, error=[{}])

    assert CARD.findall(await reviewer.review()) == ["t-1"]
    await reviewer.change("t-1")


async def test_a_diff_is_shown_only_for_the_digest_that_was_requested(reviewer: Reviewer) -> None:
    """After a rebuild has changed a revision's patch, it is neither served nor compared under its old digest."""
    await add_landed(reviewer.client, "Add is_slug", sample_change())
    digest = (await reviewer.client.call("change.get", id="t-1"))["digest"]
    await record_outcome(reviewer.client, "t-1", "landed", details=sample_change(diff=SEPARATOR_DIFF))
    shown = f"?id=t-1&revision=1&digest={digest}"

    assert "This change was updated" in await reviewer.review(shown)
    await read_page(reviewer.browser, f"/w/{reviewer.workspace}/review/diff{shown}", status=404)
    await record_outcome(reviewer.client, "t-1", "landed", revision=2, details=sample_change())
    assert "so this is the whole change" in await reviewer.review(
        f"/diff?id=t-1&revision=2&since=1&since_digest={digest}"
    )


async def test_a_diff_with_too_many_lines_is_cut_and_names_the_missing_files(reviewer: Reviewer) -> None:
    """Short lines fit into the store, but not into a browser."""
    padding = f"diff --git a/x b/x\n@@ -0,0 +1,{LINES_MAX} @@\n" + "+\n" * LINES_MAX
    await add_landed(reviewer.client, "Hide a change", sample_change(diff=padding + SLUG_DIFF))
    html = await reviewer.review("/diff?id=t-1")

    assert html.count('class="ln ') < LINES_MAX
    for part in ("This diff is cut", "no diff for 2 files", "src/slug.py", "The diff is cut here"):
        assert part in html


async def test_the_work_of_a_session_is_shown_for_a_day(reviewer: Reviewer) -> None:
    """No merge ends its review, so it leaves by age."""
    held = await begin_task(reviewer.client, "Edit a")
    await reviewer.client.call("task.complete", **held, result={"files": ["a"]})
    task = msgspec.convert(await reviewer.client.call("task.get", id="t-1"), Task)
    assert read_item(task).is_listed

    task.completed_at = "2020-01-01T00:00:00Z"
    assert not read_item(task).is_listed


async def test_the_commit_message_is_verbatim(reviewer: Reviewer) -> None:
    """A record that has only a summary does not show it as the message."""
    await add_landed(reviewer.client, "Add it", sample_change(summary="Done.", message="Add it\n\nDone."))
    await add_landed(reviewer.client, "Fix it", sample_change(summary="Fixed."))

    assert '<dt>Commit message</dt><dd class="lines">Add it\n\nDone.</dd>' in await reviewer.review("?id=t-1")
    assert '<dt>Summary</dt><dd class="lines">Fixed.</dd>' in await reviewer.review("?id=t-2")


async def test_a_rejection_may_have_any_text(reviewer: Reviewer, shared: Server) -> None:
    """It is shown as the user's reason, even if it equals one of our own sentences."""
    async with shared.client(workspace=reviewer.workspace, token=shared.operator_token) as user:
        for number, reason in enumerate([old_sentences.TAKEOVER_REASON, old_sentences.ONLY_LINE_COMMENTS], 1):
            await add_landed(user, reason, sample_change())
            record = await user.call("change.reject", id=f"t-{number}", reason=reason)

            assert not record.get("isTakenOver")
            assert f"You requested {reason}" in await reviewer.change(f"t-{number}")
            await user.call("task.cancel", id=f"t-{number}")
