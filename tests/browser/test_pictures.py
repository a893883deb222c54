"""Takes the pictures of the documentation.

`scripts/test -m browser tests/browser/test_pictures.py --take-pictures --basetemp /tmp/src` replaces them. They show
the directories of the repositories, which are below that of `--basetemp`.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from playwright.async_api import expect
from tests.support.sample_changes import begin_task, report_change

if TYPE_CHECKING:
    from playwright.async_api import Page
    from tests.browser.sample_team import SampleTeam

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
FOLDER = Path(__file__).parents[2] / "docs" / "images"
PICTURES = {
    "dashboard-now": ("/", 1280, 800),
    "dashboard-task": ("/tasks/blog/t-1", 1280, 800),
    "dashboard-review": ("/w/slug/review", 1280, 900),
    "dashboard-phone": ("/", 390, 700),
}
SIZE_MAX = 200_000
CONVERSATION = (
    ("setup", "Installed 42 packages"),
    ("note", "claude:sonnet starts working"),
    ("message", "I will first look at how the index page lists the posts."),
    ("call", "> Grep def list_posts\n> Read blog/views.py"),
    ("message", "`list_posts` already sorts by date, so the feed can use it."),
    ("call", "> Write blog/feed.py\n> Write tests/test_feed.py\n> Bash pytest -q tests/test_feed.py"),
)


async def add_conversation(team: SampleTeam) -> None:
    """Add a running task with an agent's output, in the workspace `blog`."""
    client = await team.connect("blog")
    files = {"paths": ["blog/feed.py", "tests/test_feed.py"], "count": 2}
    held = await begin_task(client, "Add an Atom feed", agent="claude:sonnet", changedFiles=files)
    await report_change(client, held, "working")
    for kind, text in CONVERSATION:
        await client.call("task.report", **held, kind=kind, output=f"{text}\n")


@pytest.mark.parametrize("name", PICTURES)
async def test_the_picture_shows_the_page(
    page: Page, backlog: SampleTeam, name: str, request: pytest.FixtureRequest
) -> None:
    """Each picture in the documentation shows a page of today, and is small."""
    path, width, height = PICTURES[name]
    await page.set_viewport_size({"width": width, "height": height})
    if name == "dashboard-review":
        await page.goto(await backlog.login_url())
        await page.wait_for_selector("main#main")
        await page.goto(backlog.server.url + path)
        await page.locator(".ln.deleted").last.click(position={"x": 20, "y": 8})
        await page.keyboard.type("Keep this test: an empty text must still give an empty slug.")
        await expect(page.locator("#approve")).to_be_enabled()
        await page.mouse.move(0, 0)
        await page.evaluate("scrollTo(0, 0)")
    elif name == "dashboard-task":
        await add_conversation(backlog)
        await page.goto(await backlog.login_url())
        await page.wait_for_selector("main#main")
        await page.goto(backlog.server.url + path)
        await page.get_by_label("Message to claude").fill("Leave drafts out of the feed.")
        await page.keyboard.press("Control+Enter")
        await expect(page.locator(".delivery")).to_be_visible()
    else:
        await page.goto(path)
    await expect(page.locator(".conn")).to_have_attribute("data-state", "live")
    picture = await page.screenshot()

    assert len(picture) < SIZE_MAX
    if request.config.getoption("take_pictures", default=False):
        (FOLDER / f"{name}.png").write_bytes(picture)
