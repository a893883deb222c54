"""The pages of agents in a browser: they follow what happens, and act on agents."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from playwright.async_api import expect

from claudebench.testing import eventually

if TYPE_CHECKING:
    from playwright.async_api import Page
    from tests.browser.sample_team import SampleTeam

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def test_a_note_reaches_the_agent(page: Page, team: SampleTeam) -> None:
    """An agent that starts appears by itself, and reads the note that a user writes while its page changes."""
    await page.goto("/agents")
    agent = await team.join("shop", "codex")
    await page.locator(f"#agent-shop-{agent.name}").get_by_role("link").click()
    await page.get_by_role("textbox", name="Message to").fill("Use the staging server")
    await agent.edit("src/staging.py")
    await expect(page.get_by_role("heading", name="Files held")).to_be_visible()
    await page.get_by_role("button", name="Send", exact=True).click()
    await expect(page.get_by_role("textbox", name="Message to")).to_have_value("")

    assert "Use the staging server" in (await agent.shell("ls")).text
    await expect(page.get_by_role("listitem").filter(has_text="Use the staging server")).to_be_visible()
    await agent.end()


async def test_a_halt_of_one_repository(page: Page, team: SampleTeam) -> None:
    """The agents of the repository can run nothing until somebody resumes them."""
    agent = await team.join("site")
    await page.goto("/agents")
    await page.get_by_role("button", name="Halt the agents of site").click()
    await page.get_by_role("dialog").get_by_role("button", name=re.compile("^Halt")).click()
    await expect(page.get_by_role("rowgroup").filter(has_text="Halted for")).to_contain_text("site")

    assert (await agent.shell("ls")).decision == "deny"
    await page.get_by_role("button", name="Resume the agents of site").press("Enter")

    async def is_allowed() -> bool:
        return (await agent.shell("ls")).decision == "allow"

    await eventually(is_allowed)
    await agent.end()


async def test_a_released_file_is_free(page: Page, team: SampleTeam) -> None:
    """Another agent can change a file as soon as a human has released it, also if the list has grown meanwhile."""
    holder = await team.join("payments")
    other = await team.join("payments", "gemini")
    await holder.edit("src/ledger.py")
    assert (await other.edit("src/ledger.py")).decision == "deny"
    await page.goto(f"/agents/payments/{holder.name}")
    await page.get_by_role("button", name="Release src/ledger.py").focus()
    await holder.edit("src/accounts.py")  # comes before the other one
    await expect(page.get_by_role("button", name="Release src/accounts.py")).to_be_visible()
    await page.keyboard.press("Enter")
    await page.get_by_role("dialog").get_by_role("button", name=re.compile("^Release")).press("Enter")

    async def can_edit() -> bool:
        return (await other.edit("src/ledger.py")).decision == "allow"

    await eventually(can_edit)
    await holder.end()
    await other.end()
