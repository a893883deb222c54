"""The page `/` shows where undo does not work."""

from __future__ import annotations

import os
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import pytest
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.browser.sample_team import SampleTeam
from tests.browser.test_undo_dialog import check_looks
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import Developer, add_too_many_photos, create_shop, run_shell, wait_for_gaps, write_files

from claudebench.testing import serve

if TYPE_CHECKING:
    from pathlib import Path

    from playwright.async_api import Browser

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def test_gaps_come_and_go_without_a_reload(browser: Browser, tmp_path: Path) -> None:
    """An unprotected checkout and a lost file are counted, and a left-out folder is not. Nothing offers an undo."""
    lab = create_shop(tmp_path / "lab")
    write_files(lab, {".gitignore": "data/\n", "data/set.bin": "", "rows.csv": ""})
    for name in ("data/set.bin", "rows.csv"):
        os.truncate(lab / name, 1_200_000_000)
    add_too_many_photos(lab)
    async with AsyncExitStack() as closing:
        env = {**PATIENT_SNAPSHOTS, "CLAUDEBENCH_UNDO_MAX_MB": "16"}
        team = SampleTeam(await closing.enter_async_context(serve(tmp_path / "data", env=env)), tmp_path, closing, None)
        page = await closing.enter_async_context(open_page(browser, team, None))
        client = await team.connect("lab")
        await page.goto(await team.login_url())
        ada = await Developer(client, lab).join()
        await ada.hook("SessionStart", source="startup")
        await wait_for_gaps(client, "Undo does not protect lab", "Undo leaves out lab/data/")
        await ada.execute("echo id > rows.csv")

        rows = page.locator("#attention > li")
        await expect(rows).to_contain_text(["rows.csv (1.2 GB)", "Undo does not protect lab"])
        await expect(page).to_have_title("(2) Now · ClaudeBench")
        await expect(page.locator("#left-out")).to_contain_text("lab/data/")
        await expect(rows.get_by_role("button", name="Undo")).to_have_count(0)
        await check_looks(page)

        await run_shell(lab, "rm docs/*.jpg")
        await ada.execute("touch new")
        await expect(rows).to_have_count(1)
