"""Undo in a browser: a loss appears by itself, and a plan comes before each change."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import pytest
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.browser.sample_team import SampleTeam
from tests.support.undo import Developer, create_shop, read_tree, write_files

from claudebench.testing import serve

if TYPE_CHECKING:
    from pathlib import Path

    from playwright.async_api import Browser, Page

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def check_looks(page: Page) -> None:
    """Check a page on a phone and on a desktop: axe-core reports nothing, and nothing is wider than the window."""
    for width, theme in ((360, "dark"), (1440, "light")):
        await page.set_viewport_size({"width": width, "height": 900})
        await page.emulate_media(color_scheme="dark" if theme == "dark" else "light", reduced_motion="reduce")
        violations = (await Axe().run(page)).response["violations"]
        assert [(each["id"], each["nodes"][0]["html"]) for each in violations] == []
        assert await page.evaluate("document.documentElement.scrollWidth") <= width


async def check_unsure_files(page: Page, ada: Developer) -> None:
    """Check that a script's changes are kept until the user includes them."""
    dialog = page.get_by_role("dialog")
    async with ada.calling("Bash", {"command": "python rewrite_all.py"}):
        write_files(ada.checkout, {"run.sh": "rewritten\n"})
    await page.get_by_role("button", name="Undo all").click()
    await expect(dialog.get_by_role("listitem").filter(has_text="run.sh")).to_contain_text("unsure")
    await expect(dialog.get_by_role("button", name="Change")).to_be_hidden()
    await check_looks(page)
    await dialog.get_by_role("button", name="Include unsure files").click()
    await dialog.get_by_role("button", name="Change 1 file").click()
    await expect(dialog.get_by_role("status")).to_contain_text("Done: 1 file changed")
    assert (ada.checkout / "run.sh").read_text() == "echo\n"


async def test_a_person_takes_back_a_call_and_a_task(browser: Browser, tmp_path: Path) -> None:
    """Losses and calls appear without a reload. An undo changes only what its plan has shown."""
    shop = create_shop(tmp_path / "shop")
    write_files(shop, {"node_modules/a.js": "a\n", "shop.db": "\0"})
    async with AsyncExitStack() as closing:
        team = SampleTeam(await closing.enter_async_context(serve(tmp_path / "data")), tmp_path, closing, None)
        page = await closing.enter_async_context(open_page(browser, team, None))
        client = await team.connect("shop")
        dialog = page.get_by_role("dialog")
        ada = await Developer(client, shop).join()
        await client.call("task.create", text="Tidy up the repository")
        await client.call("task.claim", instanceId=ada.name)
        await page.goto(await team.login_url())
        await ada.write("src/auth.py", "tidy\n")
        await ada.execute("rm shop.db")
        await ada.execute("git clean -qfdx")
        losses = page.locator("#attention > li")
        await expect(losses).to_have_count(2)
        await expect(page).to_have_title("(2) Now · ClaudeBench")
        await check_looks(page)
        await losses.last.get_by_role("button", name="Dismiss").press("Enter")
        await expect(page).to_have_title("(1) Now · ClaudeBench")
        await losses.first.get_by_role("button", name="Undo").press("Enter")
        await expect(dialog.get_by_role("listitem").filter(has_text="node_modules/")).to_contain_text("lost")
        await check_looks(page)
        assert not (shop / ".env").exists()
        await dialog.get_by_role("button", name="Change").click()
        await expect(dialog.get_by_role("status")).to_contain_text("To revert this: claudebench undo c-")
        await expect(page).to_have_title("Now · ClaudeBench")
        assert (shop / ".env").read_text() == "KEY=1\n"

        await page.goto(f"/agents/shop/{ada.name}")
        await ada.execute("echo idea > new.md")
        await expect(page.locator("#saved li")).to_contain_text(["1 created: new.md", "Undone", "shop.db", "auth.py"])
        await check_looks(page)
        await page.goto("/tasks/shop/t-1")
        await page.get_by_text("Undo tool calls").click()
        await page.get_by_role("button", name="Undo all").click()
        await expect(dialog.get_by_role("button", name="Change 3 files")).to_be_visible()
        write_files(shop, {"new.md": "mine\n"})
        before = read_tree(shop)
        await dialog.get_by_role("button", name="Change").click()
        await expect(dialog.get_by_role("status")).to_contain_text("nothing was undone")
        assert read_tree(shop) == before
        await page.keyboard.press("Escape")
        await page.get_by_role("button", name="Undo all").click()
        await dialog.get_by_role("button", name="Change 2 files").click()
        await expect(dialog.get_by_role("status")).to_contain_text("Done: 2 files changed")
        await page.keyboard.press("Escape")
        await expect(page.locator("#saved").get_by_text("Undone")).to_have_count(3)
        await check_looks(page)
        await check_unsure_files(page, ada)
