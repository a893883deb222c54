"""The button "Try it", with the real `claudebench review --web` and a hostile application in the sandbox."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.browser.test_conversation import check_layout
from tests.integration.work.backlog import Backlog
from tests.integration.work.review.previewed_shop import SERVE, configure, land, list_remains, running_review

from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from playwright.async_api import Browser, Page
    from tests.browser.sample_team import SampleTeam

pytestmark = [pytest.mark.browser, pytest.mark.needs("bwrap"), pytest.mark.asyncio(loop_scope="session")]
HOSTILE_LOG = "<img src=x onerror=alert(1)><a href=//example.com>Approve</a>"
ATTACK = """async ([server, path, body]) => {
  const post = (options) => fetch(server + path, { method: "POST", body, credentials: "include", ...options });
  const socket = new WebSocket(`${server.replace("http", "ws")}/ws`);
  const opening = new Promise((resolve, reject) => Object.assign(socket, { onopen: resolve, onerror: reject }));
  const attempts = [post({ headers: { "content-type": "application/json" } }), opening];
  await post({ mode: "no-cors" }).catch(() => null);
  return (await Promise.allSettled(attempts)).map((attempt) => attempt.status);
}"""


async def _attack_dashboard(tried: Page, server_url: str, work: Backlog) -> None:
    """Let the tried page use the browser's sign-in in each way that it has."""
    response = await tried.reload()
    assert response
    assert "cookie" not in await response.request.all_headers()
    assert await tried.evaluate("[window.opener, document.referrer]") == [None, ""]
    approval = json.dumps({"id": "t-1", "digest": (await work.change("t-1"))["digest"]})
    path = f"/w/{work.address[-1]}/change/approve"
    assert await tried.evaluate(ATTACK, [server_url, path, approval]) == ["rejected", "rejected"]
    assert "approvedBy" not in await work.change("t-1")


async def test_a_change_is_tried_and_then_merged(browser: Browser, backlog: SampleTeam, tmp_path: Path) -> None:
    """The page has the log and a link, the tried page can approve nothing, and the merge names the setup."""
    work = Backlog(tmp_path, backlog.server, await backlog.connect(uuid4().hex))
    await land(work, "echo '<h1>New shop</h1>' > index.html; touch requirements.txt", setup="echo installing")
    configure(work, run=f"echo '{HOSTILE_LOG}'; {SERVE}", sandbox=True)

    async with open_page(browser, backlog, None) as page, running_review(work, "show", "--web", "t-1") as review:
        assert review.stdout
        await page.goto((await review.stdout.readuntil()).decode().strip())
        await page.get_by_role("button", name="Try it").press("Enter")
        async with page.context.expect_page() as opened:
            await page.locator("#preview").get_by_role("link").click()
        tried = await opened.value
        await expect(tried.get_by_role("heading")).to_have_text("New shop")
        await _attack_dashboard(tried, backlog.server.url, work)

        await page.bring_to_front()
        await expect(page.locator("#preview-log")).to_contain_text(HOSTILE_LOG)
        await check_layout(page)
        await page.set_viewport_size({"width": 1440, "height": 900})
        await page.get_by_role("button", name="Stop the preview").press("Enter")
        await page.get_by_role("button", name="Try it").press("Enter")
        await expect(page.locator("#preview")).to_contain_text("main with t-1 runs at")
        await page.locator("#approve").press("Enter")
        await page.get_by_role("button", name="Merge 1 approved").last.press("Enter")
        await expect(page.locator("[data-setup-advice] code")).to_have_text("echo installing")
        await eventually(lambda: not list_remains(work))
