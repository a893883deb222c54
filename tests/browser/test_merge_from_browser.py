"""A merge from the browser, with the real `claudebench review --web`: nothing unseen is merged, and nothing twice."""

from __future__ import annotations

import asyncio
import os
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.integration.repositories import git
from tests.integration.work.backlog import Backlog
from tests.integration.work.merge_queue.landing_shop import write_script

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from playwright.async_api import Browser, Page
    from tests.browser.sample_team import SampleTeam

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
# Git runs this while it writes a file into the user's checkout.
HELD_FILTER = "if [ -e .git/index.lock ]; then touch ~/writing; until [ -e ~/go ]; do sleep 0.05; done; fi; cat"


@asynccontextmanager
async def _run_review(work: Backlog) -> AsyncIterator[tuple[Process, str]]:
    """Yield `review --web` and its login link, and kill it after the block."""
    command = (sys.executable, "-m", "claudebench", "review", "--web", *work.address)
    environment = {"PATH": os.environ["PATH"], **work.variables}
    process = await asyncio.create_subprocess_exec(*command, cwd=work.shop, env=environment, stdout=PIPE)
    assert process.stdout
    try:
        line = ""
        while "/login?" not in line:
            line = (await process.stdout.readuntil()).decode()
        yield process, line.strip()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def _approve_old_revision(page: Page, work: Backlog) -> None:
    """Let the second revision of t-1 land while the page receives no updates, and click Approve."""
    await expect(page.locator(".ln.added")).to_have_text("wrong")
    await page.route("**/review?*revision=*", lambda route: route.abort())
    await work.reject("t-1")
    await work.work()
    await page.locator("#approve").click()
    await expect(page.get_by_text("has changed since you read it")).to_be_visible()
    await page.unroute_all()


async def test_a_message_is_edited_in_the_browser(browser: Browser, backlog: SampleTeam, tmp_path: Path) -> None:
    """The page shows the note and a hook's refusal, and the corrected message is merged after a new approval."""
    work = Backlog(tmp_path, backlog.server, await backlog.connect(uuid4().hex))
    await work.add("touch a; report completed --commit-message 'Add a' --note '<b>Not measured</b>'")
    await work.work()
    write_script(work.shop / ".git/hooks/commit-msg", "grep -q '^feat: ' $1 || { echo 'name the type'; exit 1; }")

    async with open_page(browser, backlog, None) as page, _run_review(work) as (_, login_url):
        await page.goto(login_url)
        await expect(page.locator("h2.title")).to_have_text("Add a")
        await expect(page.locator("#agent-note dd")).to_have_text("<b>Not measured</b>")
        await page.get_by_text("Edit the message").click()
        await expect(page.get_by_label("Commit message")).to_have_value("Add a")
        await page.get_by_label("Commit message").fill("Add the letter")
        await page.get_by_role("button", name="Save the message").press("Enter")
        await expect(page.get_by_text("name the type")).to_be_visible()
        await expect(page.get_by_label("Commit message")).to_have_value("Add the letter")
        await page.get_by_label("Commit message").fill("feat: add the letter")
        await page.get_by_role("button", name="Save the message").press("Enter")
        await page.locator("#show-latest").click()
        await expect(page.locator("h2.title")).to_have_text("feat: add the letter")
        await page.locator("#approve").click()
        await page.get_by_role("button", name="Merge 1 approved").first.press("Enter")
        await expect(page.locator(".lede")).to_have_text("Merged 1 change into main.")
    assert git(work.shop, "log", "-1", "--format=%s", "main") == "feat: add the letter"


async def test_only_what_was_read_is_merged_once(browser: Browser, backlog: SampleTeam, tmp_path: Path) -> None:
    """That holds for an old page, double clicks, `kill -9` while git writes the checkout, and two later executors."""
    work = Backlog(tmp_path, backlog.server, await backlog.connect(uuid4().hex))
    await work.add("if rejected; then echo right; else echo wrong; fi > a")
    await work.add("echo unread > b")
    await work.work()
    (work.shop / ".git/info").mkdir(exist_ok=True)
    (work.shop / ".git/info/attributes").write_text("a filter=held\n")
    old_target = git(work.shop, "rev-parse", "main")

    async with open_page(browser, backlog, None) as page:
        async with _run_review(work) as (_, login_url):
            await page.goto(login_url)
            await _approve_old_revision(page, work)
            await page.reload()
            await expect(page.locator(".ln.added")).to_have_text("right")
            await page.locator("#approve").dblclick(delay=100)
            await expect(page.locator(".ln.added")).to_have_text("unread")
            git(work.shop, "config", "filter.held.smudge", HELD_FILTER)
            await page.get_by_role("button", name="Merge 1 approved").dblclick()
            await work.wait_for_file("writing")
        async with _run_review(work), _run_review(work):
            work.release()
            await expect(page.locator(".lede")).to_have_text("Merged 1 change into main.")

    assert git(work.shop, "rev-parse", "main^") == old_target
    assert git(work.shop, "show", "main:a") == "right"
    assert not git(work.shop, "status", "--porcelain")
    assert "approvedBy" not in await work.change("t-2")
    assert not (await work.client.call("event.list", types=["change.merge_failed"]))["events"]
