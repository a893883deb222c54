"""The live log, and the forms that call commands."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from playwright.async_api import expect

if TYPE_CHECKING:
    from playwright.async_api import Locator, Page
    from tests.browser.sample_team import SampleTeam

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def emit(team: SampleTeam, *subjects: str) -> None:
    """Write custom events."""
    async with team.server.client(workspace="shop") as client:  # the server closes connections that are idle for long
        for subject in subjects:
            await client.call("event.emit", type="x.test.said", subject=subject)


def rows(page: Page) -> Locator:
    """Return the rows of the custom events, newest first."""
    return page.locator("#event-rows tr", has_text="x.test.said")


async def test_new_events_wait_while_somebody_reads(team: SampleTeam, page: Page) -> None:
    """New events appear on top. While a payload is open, they wait behind a button with their number."""
    await page.goto("/events?q=type:x")
    await emit(team, "first")
    await expect(rows(page).first).to_contain_text("first")

    await page.get_by_role("link", name="x.test.said").first.click()
    await expect(page.get_by_label("Payload of")).to_have_text("{}")
    await emit(team, "second", "third")
    button = page.get_by_role("button", name="Show 2 new events")
    await expect(button).to_be_visible()
    await expect(rows(page).first).to_contain_text("first")

    await button.click()
    await expect(rows(page).first).to_contain_text("third")
    await expect(rows(page)).to_have_count(3)


async def test_a_paused_log_counts_and_continues(team: SampleTeam, page: Page) -> None:
    """A paused log states how many events there are since, and shows each once when it continues."""
    await page.goto("/w/shop/events?q=pause-")
    await expect(page.locator(".conn")).to_contain_text("Live")
    await page.keyboard.press(".")
    await emit(team, "pause-1", "pause-2", "pause-3")
    await expect(page.locator(".conn")).to_contain_text("Paused 3 new")
    await expect(rows(page)).to_have_count(0)

    await page.keyboard.press(".")
    await expect(rows(page)).to_have_count(3)
    await expect(rows(page).first).to_contain_text("pause-3")


async def test_no_event_is_lost_between_updates(team: SampleTeam, page: Page) -> None:
    """If there are more new events than a page shows, somebody who reads keeps the table, and the others are older."""
    await emit(team, "burst-0")
    await page.goto("/w/shop/events?q=burst-")
    await page.get_by_role("link", name="x.test.said").click()
    await expect(page.get_by_label("Payload of")).to_have_text("{}")
    await page.keyboard.press(".")  # an update during the burst would offer a hundred events that are not the newest
    await expect(page.locator(".conn")).to_contain_text("Paused")
    await emit(team, *(f"burst-{number}" for number in range(1, 121)))
    await page.keyboard.press(".")

    await page.get_by_role("button", name="Show 100 or more new events").click()
    await expect(rows(page)).to_have_count(100)
    await expect(rows(page).first).to_contain_text("burst-120")
    await page.get_by_role("link", name="Older events").click()
    await expect(rows(page)).to_have_count(21)
    await expect(rows(page).first).to_contain_text("burst-20")


async def test_a_search_replaces_the_log(team: SampleTeam, page: Page) -> None:
    """What somebody types selects events at once, and stays in the URL."""
    await emit(team, "needle")
    await page.goto("/events")
    await page.keyboard.press("/")
    await page.keyboard.type("needle")
    await expect(page.locator("#event-rows tr")).to_have_count(1)
    await expect(page).to_have_url("/events?q=needle")

    await emit(team, "hay", "needle")
    await expect(page.locator("#event-rows tr")).to_have_count(2)


async def test_long_names_leave_an_event_readable_on_a_phone(team: SampleTeam, page: Page) -> None:
    """Its type is shown in full, and its row has a few lines."""
    type_ = "x.change.revision_recorded"
    async with team.server.client(workspace="shop") as client:
        worker = {"instanceId": "work-anns-macbook-pro-48213"}
        await client.call("event.emit", worker, type=type_, subject="claudebench/landed")
    await page.set_viewport_size({"width": 390, "height": 800})
    await page.goto(f"/events?q=type:{type_}")

    link = page.get_by_role("link", name=type_)
    await expect(link).to_be_in_viewport()
    assert await link.evaluate("(link) => link.scrollWidth <= link.clientWidth")
    assert await link.evaluate("(link) => link.closest('tr').offsetHeight") < 130


async def test_a_form_calls_its_command(team: SampleTeam, page: Page) -> None:
    """A form calls the real command in the chosen repository, shows the reply, and the same call for a terminal."""
    await page.goto("/commands")
    await page.get_by_label("Search commands").fill("emit")
    await page.get_by_role("link", name="event.emit").click()
    await page.get_by_role("combobox", name="Repository").select_option("shop")
    await page.get_by_role("textbox", name=re.compile("^type")).fill("x.test.form")
    await expect(
        page.get_by_text('command call event.emit --workspace shop \'{"type":"x.test.form"}\'')
    ).to_be_visible()
    await page.get_by_role("button", name="Run event.emit").click()
    await expect(page.get_by_role("region", name="Reply")).to_contain_text('"id"')

    async with team.server.client(workspace="shop") as client:
        assert (await client.call("event.list", types=["x.test.form"]))["events"]


async def test_a_halt_of_one_workspace_names_it(page: Page) -> None:
    """`agent.halt` has a parameter `workspace`, which must reach the command: without it, all agents are halted."""
    await page.goto("/commands/agent.halt")
    await page.get_by_role("textbox", name=re.compile("^workspace")).fill("shop")
    await expect(page.get_by_text('agent.halt \'{"workspace":"shop"}\'')).to_be_visible()


async def test_typed_parameters_survive_an_update(page: Page) -> None:
    """This includes a parameter `id`, whose field hides the id of its form from scripts."""
    await page.goto("/commands/task.get")
    field = page.get_by_role("textbox", name=re.compile("^id"))
    await field.fill("t-7")
    await page.evaluate(
        """() => new Promise((done) => {
          document.addEventListener("refreshed", done, { once: true });
          dispatchEvent(new PopStateEvent("popstate"));
        })"""
    )

    await expect(field).to_have_value("t-7")
