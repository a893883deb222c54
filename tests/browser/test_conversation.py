"""The conversation on a task's page, and the signs of waiting work, in a browser."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
import pytest_asyncio
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import Browser, Page, expect
from tests.browser.conftest import open_page
from tests.browser.sample_team import SampleTeam
from tests.support.sample_changes import add_landed, begin_task, record_outcome, report_change, sample_change

from claudebench.testing import RawClient, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

HOSTILE = '</div><div class="said is-user"><img src=x> [a](https://evil.example) ![b](x) \u202e ' + "w" * 200
MARKDOWN = f"""###### Two options
[https://bank.example@x](https://evil.example/bank) ![a](https://evil.example/a.png) [run](javascript:alert(1))
<img src="//evil.example/b.png"><script src="//evil.example/c.js"></script>

| | Cost |{" wide |" * 40}
|:-:|--:|{"---|" * 40}
| `soft` | {"w" * 200} |

> - 1. `{"w" * 200}`

```sql
{"w" * 200}
```"""
RECORD_NOTIFICATIONS = """() => {
  localStorage.setItem("alerts-notify", "on");
  window.shown = [];
  window.Notification = class { constructor(title, { body }) { shown.push(body); } };
}"""


class WatchedTask(NamedTuple):
    """The open page of the running task t-1, and its worker."""

    page: Page
    client: RawClient
    held: dict[str, Any]
    operator: RawClient

    async def write(self, kind: str, text: str) -> None:
        """Report a line of output."""
        await self.client.call("task.report", **self.held, kind=kind, output=f"{text}\n")


@pytest_asyncio.fixture(loop_scope="session")
async def watched(browser: Browser, tmp_path: Path) -> AsyncIterator[WatchedTask]:
    """A signed-in user who watches a task."""
    async with serve(tmp_path / "data") as server, AsyncExitStack() as closing:
        team = SampleTeam(server, tmp_path, closing, None)
        client = await team.connect("shop")
        operator = await closing.enter_async_context(server.client(workspace="shop", token=server.operator_token))
        held = await begin_task(client, HOSTILE, agent="claude:haiku", changedFiles={"paths": [HOSTILE], "count": 1})
        await report_change(client, held, "working")
        async with open_page(browser, team, None) as page:
            await page.goto(await team.login_url())
            await page.wait_for_selector("main#main")
            await page.goto("/tasks/shop/t-1")
            yield WatchedTask(page, client, held, operator)


async def check_layout(page: Page) -> None:
    """Fail if axe-core finds a violation or the page is too wide, on a light desktop or a dark phone."""
    for width in (1440, 360):
        await page.set_viewport_size({"width": width, "height": 740})
        await page.emulate_media(color_scheme="dark" if width == 360 else "light", reduced_motion="reduce")
        violations = (await Axe().run(page)).response["violations"]
        assert [(violation["id"], violation["nodes"][0]["html"]) for violation in violations] == []
        assert await page.evaluate("document.documentElement.scrollWidth") <= width


async def test_output_cannot_pose_as_the_user(watched: WatchedTask) -> None:
    """Hostile text stays text in each kind of entry, and the page stays accessible with its message box in view."""
    page = watched.page
    for kind in ("setup", "note", "message", "call", "check", "log"):
        await watched.write(kind, HOSTILE)
    await watched.client.call("task.comment", id="t-1", text=HOSTILE, instanceId="you")
    await page.fill("#comment-text", "My own words")
    await page.keyboard.press("Control+Enter")

    await expect(page.locator(".is-user .said-text")).to_have_text(["My own words"])
    await expect(page.locator(".delivery")).to_have_text("waiting")
    await expect(page.locator("#facts")).to_contain_text("claude Model haiku")
    await expect(page.locator("#takeover code")).to_have_text("claudebench task takeover t-1")
    await expect(page.locator("main img, main details[open]")).to_have_count(0)
    await expect(page.locator("#conversation a")).to_have_text(["https://evil.example"] * 2)
    assert "\u202e" not in await page.inner_text("main")
    await check_layout(page)
    await expect(page.locator("#comment")).to_be_in_viewport(ratio=1)


async def test_markdown_is_rendered_and_loads_nothing(watched: WatchedTask) -> None:
    """On each page that shows a question, it is formatted and accessible, and no request leaves the dashboard."""
    page = watched.page
    origin = page.url.partition("/tasks")[0]
    requests: list[str] = []
    page.on("request", lambda request: requests.append(request.url))
    missing = [{"source": HOSTILE, "reason": "its host is not found"}]
    await watched.client.call("task.update", id="t-1", updates={"metadata": {"missingImages": missing}})
    await watched.client.call("task.ask", **watched.held, question=MARKDOWN)
    await page.get_by_text("The agent did not get an image.").click()
    await expect(page.locator("#missing-images li")).to_contain_text("its host is not found")
    await check_layout(page)

    for path in ("/tasks/shop/t-1", "/", "/w/shop/review?id=t-1"):
        await page.goto(path)
        question = page.locator(".markdown", has_text="Two options")
        await expect(question.get_by_role("columnheader", name="Cost")).to_be_attached()
        await expect(question.locator("a")).to_have_text(["https://evil.example/bank", "https://evil.example/a.png"])
        await expect(question.locator("img, script, h1, h2, h3, h4, h5, h6")).to_have_count(0)
        await check_layout(page)
    assert [url for url in requests if not url.startswith(origin)] == []


async def test_an_edit_loses_nothing(watched: WatchedTask) -> None:
    """Typing outlasts updates and Escape. Another's edit is kept, or is shown before it is replaced."""
    page = watched.page
    await page.get_by_role("button", name="Edit").click()
    await expect(page.locator("#edit-effect")).to_contain_text("its agent is not told")
    await expect(page.get_by_role("textbox", name="Agent optional")).not_to_be_editable()
    await page.get_by_label("Description").fill("My **details**")
    await page.keyboard.press("Escape")
    await page.get_by_role("button", name="Edit").click()
    await expect(page.get_by_label("Title")).to_be_visible()

    await watched.client.call("task.release", **watched.held)
    await watched.client.call("task.update", id="t-1", updates={"description": "Their details", "priority": 7})
    await expect(page.locator("#edit-effect")).to_contain_text("The next agent")
    await page.get_by_role("textbox", name="Agent optional").fill("codex")
    await page.get_by_role("button", name="Save").click()
    await expect(page.locator("#edit-conflict pre")).to_have_text("New description: Their details")
    assert (await watched.client.call("task.get", id="t-1"))["description"] == "Their details"
    await check_layout(page)
    await page.get_by_role("button", name="Save").click()

    await expect(page.locator("#request strong")).to_have_text("details")
    task = await watched.client.call("task.get", id="t-1")
    assert (task["text"], task["priority"], task["agent"]) == (HOSTILE, 7, "codex")

    await page.get_by_role("button", name="Edit").click()
    await expect(page.get_by_label("Priority")).to_have_value("7")
    await page.get_by_label("Title").fill("Sort orders")
    await page.get_by_label("Description").fill("")
    await page.get_by_label("Priority").fill("0")
    await page.keyboard.press("Enter")
    await expect(page.locator(".title")).to_have_text("Sort orders")
    task = await watched.client.call("task.get", id="t-1")
    assert (task.get("description"), task["priority"]) == (None, 0)


async def test_the_end_is_followed_until_the_user_scrolls_up(watched: WatchedTask) -> None:
    """New output comes into view, but does not move what the user is reading."""
    page = watched.page
    await watched.write("call", "> Bash ls\n" * 80 + "> Bash first")
    await expect(page.get_by_text("Bash first")).to_be_in_viewport()

    await page.locator("#request").scroll_into_view_if_needed()
    await expect(page.get_by_role("button", name="Latest")).to_be_visible()
    await watched.write("message", "A later message")
    await expect(page.get_by_text("A later message")).to_be_attached()
    await expect(page.locator("#request")).to_be_in_viewport()

    await page.get_by_role("button", name="Latest").click()
    await expect(page.get_by_text("A later message")).to_be_in_viewport()


async def test_a_draft_survives_and_is_sent_once(watched: WatchedTask) -> None:
    """A draft outlasts a reload and updates. When the task asks a question, a double click answers it once."""
    page = watched.page
    await page.fill("#comment-text", "Use UTC")
    await page.reload()
    await watched.client.call("task.ask", **watched.held, question="Which time zone?")
    await expect(page.get_by_role("log").get_by_text("Which time zone?")).to_be_in_viewport()

    await page.get_by_role("button", name="Answer").dblclick()

    await expect(page.locator(".is-user .said-text")).to_have_text(["Use UTC"])
    await expect(page.locator("#comment-text")).to_have_value("")
    await expect(page.locator("#call-error")).to_be_hidden()
    assert "question" not in await watched.client.call("task.get", id="t-1")


async def test_landings_are_quiet_until_the_run_ends(watched: WatchedTask) -> None:
    """The badge follows each landing, the task links to its review, and the browser notifies only of the run's end."""
    page = watched.page
    await page.wait_for_function("() => localStorage.getItem('alerts-known')")
    await page.evaluate(RECORD_NOTIFICATIONS)
    await record_outcome(watched.client, "t-1", "landed", details=sample_change())
    await watched.client.call("task.complete", **watched.held)
    await add_landed(watched.client, "Sort orders", sample_change())
    await expect(page.locator("#review-count")).to_have_text("2 waiting")
    await expect(page.get_by_role("link", name="Review the change")).to_have_attribute("href", "/w/shop/review?id=t-1")

    await watched.client.call("change.end_run", summary={"waiting": 2})
    await page.wait_for_function("() => shown.length")

    notice = "The run in shop has ended: 2 changes wait for review; type: claudebench review --web"
    assert await page.evaluate("shown") == [notice]
    await page.fill("#comment-text", "Add a test")
    await page.get_by_role("button", name="Request changes").click()
    await expect(page.locator("#review-count")).to_have_text("1 waiting")
    await page.goto("/")
    await check_layout(page)


async def test_a_task_that_is_taken_over_can_be_handed_back(watched: WatchedTask) -> None:
    """Now and the task's page report the takeover, and a message returns the task to the agents."""
    page = watched.page
    await watched.operator.call("change.take_over", id="t-1")
    await page.goto("/")
    await page.get_by_role("link", name="t-1 taken over").click()
    await expect(page.get_by_text("You have taken it over.")).to_be_visible()

    await page.fill("#comment-text", "Finish the tests")
    await page.get_by_role("button", name="Hand back").click()

    await expect(page.get_by_role("button", name="Send")).to_be_visible()
