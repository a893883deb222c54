"""The keyboard shortcuts: each one in the list of keys works, and people can switch them off."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from playwright.async_api import expect

if TYPE_CHECKING:
    from playwright.async_api import Page, Route

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
LISTED = ["g then n t r a s u e h", "j k", "Enter", "x", "d", "a then Enter", "/", "Ctrl K", ".", "?"]
"""The keys that the tests below press."""


async def test_the_list_names_the_keys_that_work(page: Page) -> None:
    """`?` opens the list, and Escape closes it and returns the focus."""
    button = page.get_by_role("button", name="Pause")
    await button.focus()
    await page.keyboard.press("?")

    assert [" ".join(each.split()) for each in await page.locator("#keys dt").all_inner_texts()] == LISTED

    await page.keyboard.press("Escape")
    await expect(button).to_be_focused()


async def test_g_and_a_letter_open_a_page(page: Page) -> None:
    """Each entry of the navigation has a letter."""
    titles = ("Tasks", "Review", "Agents", "Schedules", "Rules", "Events", "Health", "Now")
    for key, title in zip("trasuehn", titles, strict=True):
        await expect(page.locator(".conn")).to_have_attribute("data-state", "live")  # its scripts run
        await page.keyboard.press("g")
        await page.keyboard.press(key)
        await expect(page).to_have_title(re.compile(f"{title} · ClaudeBench$"))


async def test_a_question_is_answered_with_the_keyboard(page: Page) -> None:
    """`j` goes to the first question, `d` denies it, and `a` with Enter allows it once."""
    answers: list[str] = []

    async def answer(route: Route) -> None:
        answers.append(json.loads(route.request.post_data or "")["decision"])
        await route.fulfill(json={})

    await page.route("**/approval/answer", answer)
    question = page.locator(".ask").filter(has=page.locator("[data-key=d]")).first
    await expect(question).to_be_visible()
    for keys in (["d"], ["a", "Enter"]):
        await page.reload()
        await page.keyboard.press("j")
        await expect(question).to_be_focused()
        async with page.expect_response("**/approval/answer"):
            for key in keys:
                await page.keyboard.press(key)

    assert answers == ["deny", "allow"]


async def test_enter_opens_the_row(page: Page) -> None:
    """`j` and `k` move through the rows of all lists of a page."""
    await page.goto("/tasks")
    rows = page.locator("main tr[tabindex]")
    for key, row in (("j", 0), ("j", 1), ("k", 0)):
        await page.keyboard.press(key)
        await expect(rows.nth(row)).to_be_focused()
    await page.keyboard.press("Enter")

    await expect(page).to_have_url(re.compile(r"/tasks/\w+/t-\d+$"))


async def test_x_selects_a_task(page: Page) -> None:
    """Selected tasks can be released, retried or cancelled together."""
    await page.goto("/tasks")
    await page.keyboard.press("j")
    await page.keyboard.press("x")

    await expect(page.locator("main tr[tabindex] input[type=checkbox]").first).to_be_checked()


async def test_slash_searches_the_page(page: Page) -> None:
    """`/` focuses the search, and letters are text there."""
    await page.goto("/tasks")
    await page.keyboard.press("/")
    search = page.locator("main input[type=search]")
    await expect(search).to_be_focused()
    await page.keyboard.type("gt?")

    await expect(search).to_have_value("gt?")


async def test_the_palette_finds_tasks_agents_and_repositories(page: Page) -> None:
    """Ctrl K opens the palette. The server searches, and Enter opens the first match."""
    await page.keyboard.press("Control+k")
    await page.keyboard.type("claude")
    await expect(page.locator("#matches")).to_contain_text("claude-1")
    await page.locator("#palette input").fill("refunds table")
    await page.keyboard.press("Enter")

    await expect(page).to_have_url(re.compile(r"/tasks/payments/t-\d+$"))


async def test_a_dot_pauses_and_resumes_updates(page: Page) -> None:
    """The button shows the state."""
    button = page.locator("[data-do=pause]")
    for state in ("true", "false"):
        await page.keyboard.press(".")
        await expect(button).to_have_attribute("aria-pressed", state)


async def test_single_keys_can_be_switched_off(page: Page) -> None:
    """People who control the browser by voice press no key by accident. The choice is kept."""
    await page.keyboard.press("?")
    await page.get_by_label("Use keys without Ctrl").uncheck()
    await page.reload()
    await page.keyboard.press("?")
    await expect(page.locator("#keys")).to_be_hidden()
    await page.keyboard.press("Control+k")

    await expect(page.locator("#palette")).to_be_visible()
