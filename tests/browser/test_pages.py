"""Every page of the dashboard: accessible, usable with the keyboard, and readable on a phone and on a large screen."""

from __future__ import annotations

import re
from collections import defaultdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Literal

import pytest
import pytest_asyncio
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.browser.sample_team import TRACE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from playwright.async_api import Browser, Page, StorageState
    from tests.browser.sample_team import SampleTeam

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
PAGES = (
    "/",
    "/tasks",
    "/tasks?view=board",
    "/tasks/payments/t-1",
    "/review",
    "/agents",
    "/agents/payments/claude-1",
    "/schedules",
    "/rules?command=git+push+--force",
    "/webhooks",
    "/events",
    "/patterns",
    "/commands",
    "/health",
    "/traces",
    f"/traces/{TRACE}",
    "/go?q=refund",
    "/w/shop/tasks",
    "/missing",
)
BACKLOG_PAGES = ("/w/slug/review", "/tasks/slug/t-1")
NARROW = 320
WIDE = 1440
CONTROL = re.compile(r'- (button|link|checkbox|textbox|searchbox|combobox|radio|switch) "((?:[^"\\]|\\.)*)"')
THEMES: tuple[tuple[Literal["light", "dark"], dict[str, list[str]]], ...] = (
    ("light", {}),
    ("dark", {"runOnly": ["color-contrast"]}),  # nothing else depends on the theme
)
REMOVE_REPEATED_ROWS = """() => {
  const seen = new Set();
  for (const row of document.querySelectorAll("main tr, main li")) {
    const parts = [row, ...row.querySelectorAll("*")];
    const structure = parts.map((each) => each.tagName + each.getAttribute("class")).join();
    if (seen.has(structure)) row.remove();
    seen.add(structure);
  }
}"""
"""Keeps one row of each structure, because axe-core takes seconds for a long list."""
TABBABLE = "a[href], button, input, select, textarea, summary, [tabindex='0']"


@pytest_asyncio.fixture(params=PAGES + BACKLOG_PAGES, loop_scope="session", scope="module")
async def view(
    request: pytest.FixtureRequest, browser: Browser, team: SampleTeam, backlog: SampleTeam, signed_in: StorageState
) -> AsyncIterator[Page]:
    """Each page once. It does not change during the tests, because its updates are paused."""
    async with open_page(browser, backlog if request.param in BACKLOG_PAGES else team, signed_in) as opened:
        # After three seconds without a reply, even a paused page shows a notice with a button.
        await opened.clock.set_fixed_time(datetime.now(UTC))
        await opened.goto(request.param)
        await expect(opened.get_by_text("Loading the diff")).to_be_hidden()
        await opened.locator("[data-do=pause]").click()
        await expect(opened.locator(".conn")).to_have_attribute("data-state", "paused")
        yield opened


async def test_a_page_never_scrolls_sideways(view: Page) -> None:
    """The content of each page fits into every window from 320 to 2560 pixels."""
    too_wide = []
    for width in (NARROW, 390, 820, WIDE, 2560):
        await view.set_viewport_size({"width": width, "height": 900})
        needed = await view.evaluate("document.documentElement.scrollWidth")
        if needed > width:
            too_wide.append((width, needed))

    assert too_wide == []


async def test_controls_with_the_same_name_do_the_same(view: Page) -> None:
    """A screen reader lists the controls of a page by name, so each name has one meaning."""
    meanings: dict[tuple[str, str], list[str | int]] = defaultdict(list)
    lines = (await view.locator("body").aria_snapshot()).splitlines()
    for line, after in zip(lines, [*lines[1:], ""], strict=True):
        if control := CONTROL.search(line):
            kind, name = control.groups()
            meanings[kind, name].append(after.strip() if "/url:" in after else len(meanings[kind, name]))

    assert {name: each for name, each in meanings.items() if len(set(each)) > 1} == {}


async def test_a_page_is_accessible_in_both_themes_at_each_width(view: Page) -> None:
    """axe-core reports no violation on a phone and on a desktop, light and dark."""
    await view.evaluate(REMOVE_REPEATED_ROWS)
    found = []
    for width in (NARROW, WIDE):
        await view.set_viewport_size({"width": width, "height": 900})
        for theme, options in THEMES:
            await view.emulate_media(color_scheme=theme, reduced_motion="reduce")
            violations = (await Axe().run(view, options=options)).response["violations"]
            found += [(width, theme, each["id"], each["nodes"][0]["html"]) for each in violations]

    assert found == []


async def test_tab_reaches_every_control_in_their_order(view: Page) -> None:
    """The Tab key visits each control once, in the order of the page, and shows where the focus is."""
    await view.set_viewport_size({"width": WIDE, "height": 900})
    controls = await view.evaluate(
        """(selector) => {
          const all = [...document.querySelectorAll(selector)].filter((each) =>
            each.checkVisibility({ visibilityProperty: true }) && !each.disabled && each.tabIndex >= 0);
          all.forEach((each, index) => (each.dataset.place = index));
          all[0].focus();
          window.visited = [];
          addEventListener("focusin", ({ target }) => {
            const isShown = getComputedStyle(target).outlineStyle !== "none" || target.closest(".search");
            visited.push(isShown ? Number(target.dataset.place) : target.outerHTML);
          });
          return all.map((control) => control.outerHTML);
        }""",
        TABBABLE,
    )
    for _ in range(len(controls) - 1):
        await view.keyboard.press("Tab")

    visited = await view.evaluate("visited")
    places = list(range(1, len(controls)))
    assert visited == places, f"skipped: {[controls[place] for place in places if place not in visited]}"
