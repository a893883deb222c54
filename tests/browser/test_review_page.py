"""The page Review: it follows the work, and nothing in a change is markup. `test_pages.py` checks its accessibility."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.browser.test_attacks import FOUND, MARKUP
from tests.support.sample_changes import add_landed, record_outcome, sample_change

if TYPE_CHECKING:
    from playwright.async_api import Browser
    from tests.browser.sample_team import SampleTeam

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def test_work_appears_when_it_lands_and_leaves_when_it_is_merged(browser: Browser, backlog: SampleTeam) -> None:
    """The page changes without a reload, and what the user has opened stays open."""
    workspace = uuid4().hex
    client = await backlog.connect(workspace)
    commit = await add_landed(client, "First", sample_change())
    async with open_page(browser, backlog, None) as page:
        await page.goto(f"/w/{workspace}/tasks")
        await page.keyboard.type("gr")
        await page.get_by_text("Check output").click()
        await add_landed(client, "Second", sample_change())

        await expect(page.locator(".lede")).to_contain_text("2 landed")
        await expect(page.locator(".output").first).to_be_visible()
        await expect(page.locator(".output").last).to_be_hidden()
        await page.mouse.move(0, 0)
        await record_outcome(client, "t-1", "merged", mergedInto=commit)
        await expect(page.locator(".change h3")).to_contain_text(["Second"])
        await expect(page.locator(".change")).to_have_count(1)


async def test_nothing_in_a_change_is_markup_or_hidden(browser: Browser, backlog: SampleTeam) -> None:
    """Each text is shown as text, with its control characters, and a long line stays within a phone's window."""
    workspace = uuid4().hex
    text = f"{MARKUP}\u202e{'x' * 300}"
    change = sample_change(
        diff=f"diff --git a/{text} b/{text}\n{text}\n@@ {text}\n+{text}\n-{text}\n {text}",
        files=[{"path": text, "added": 1, "deleted": 1}],
        check={"state": "failed", "command": text, "output": text},
        warnings=[text],
        summary=text,
        agent=text[:100],
    )
    await add_landed(await backlog.connect(workspace), text, change)
    async with open_page(browser, backlog, None) as page:
        await page.set_viewport_size({"width": 320, "height": 700})
        for path in (f"/w/{workspace}/review", f"/tasks/{workspace}/t-1"):
            await page.goto(path)

            await expect(page.locator(".d-added")).to_have_text(f"+{MARKUP}\\u202e{'x' * 300}")
            assert await page.evaluate(FOUND) == 0
            assert await page.evaluate("document.documentElement.scrollWidth") <= 320
            assert await page.locator(".diff").evaluate("(diff) => diff.scrollWidth <= diff.clientWidth")
