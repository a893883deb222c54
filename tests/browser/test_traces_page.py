"""The page of a trace in a browser."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from playwright.async_api import expect
from tests.browser.sample_team import TRACE

if TYPE_CHECKING:
    from playwright.async_api import Page

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def test_an_open_page_keeps_a_trace_that_the_server_forgets(page: Page) -> None:
    """A user who studies a slow request does not lose its steps when newer requests displace them."""
    await page.goto(f"/traces/{TRACE}")
    await expect(page.locator(f"#trace-{TRACE}[data-keep]")).to_be_attached()
    body = await (await page.request.get(f"/traces/{TRACE}", headers={"accept": "text/html"})).text()
    forgotten = body.replace("<title>", "<title>Forgotten ").replace("<tr id=", "<tr hidden id=")
    await page.route(f"**/traces/{TRACE}", lambda route: route.fulfill(body=forgotten, content_type="text/html"))
    await expect(page).to_have_title(re.compile("^Forgotten"))

    await expect(page.get_by_role("row", name="backlog.comment")).to_be_visible()
