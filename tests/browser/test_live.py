"""Open pages follow the server, and say so when they cannot."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from playwright.async_api import expect

from claudebench.testing import Server, eventually, faults, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from playwright.async_api import Browser, BrowserContext, Locator, Page

    from claudebench.testing import RawClient

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
TOKEN = "a-token-of-at-least-sixteen"
RECORD_NOTIFICATIONS = """() => {
  localStorage.setItem("alerts-notify", "on");
  window.Notification = class { constructor(_, { body }) { window.record(body); } };
}"""
CLICK_FIRST_BUTTON_AFTER_UPDATE = """() => {
  const find = () => document.querySelector(".ask button[data-call]");
  const before = find(), { left, top } = before.getBoundingClientRect();
  document.addEventListener("refreshed", () => {
    if (find() === before) return;
    const click = new MouseEvent("click", { bubbles: true, cancelable: true, detail: 1 });
    document.elementFromPoint(left + 5, top + 5).dispatchEvent(click);
    document.documentElement.dataset.clicked = click.defaultPrevented;
  });
}"""
RECORD_STATES = """() => {
  window.states = [];
  document.addEventListener("refreshed", () => states.push(document.querySelector(".conn").dataset.state));
}"""
TABS = 7  # browsers open six connections to a server


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server that the tests stop and start."""
    async with serve(tmp_path_factory.mktemp("live") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="session")
async def context(browser: Browser, server: Server) -> AsyncIterator[BrowserContext]:
    """A browser window without tabs. An error in a script fails the test."""
    errors: list[str] = []
    async with open_context(browser, server) as opened:
        opened.on("weberror", lambda error: errors.append(str(error.error)))
        yield opened
    assert not errors


@pytest_asyncio.fixture(loop_scope="session")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client of the server."""
    async with server.client() as connected:
        yield connected


@asynccontextmanager
async def open_context(browser: Browser, server: Server) -> AsyncIterator[BrowserContext]:
    opened = await browser.new_context(base_url=server.url)
    try:
        yield opened
    finally:
        await opened.close()


async def open_page(context: BrowserContext, path: str = "/") -> Page:
    page = await context.new_page()
    await page.goto(path)
    await expect(connection(page)).to_contain_text("Live")
    return page


def connection(page: Page) -> Locator:
    return page.locator(".conn")


def record_requests(page: Page) -> list[str]:
    """Return the URLs that the page requests from now on."""
    urls: list[str] = []
    page.on("request", lambda request: urls.append(request.url))
    return urls


async def add_failed_task(client: RawClient) -> int:
    """Create a task that needs a user, and return how many there are."""
    task = await client.call("task.create", text="upgrade the payment SDK")
    await client.call("system.register", instanceId="tester", roles=[])
    await client.call("task.assign", taskId=task["id"], instanceId="tester")
    await client.call("task.fail", instanceId="tester", id=task["id"], error="it does not build")
    return len((await client.call("task.list", status="failed"))["tasks"])


async def test_a_page_survives_the_end_of_its_server(context: BrowserContext, server: Server) -> None:
    """While the server is down, the page says since when it is old; afterwards it is complete without a reload."""
    page = await open_page(context)

    async with faults.kill(server):
        await expect(connection(page)).to_contain_text("No connection")
        await expect(page.get_by_role("alert")).to_contain_text("The server does not answer. This page shows")
        await expect(page).to_have_title("(?) Now · ClaudeBench")
    await expect(connection(page)).to_contain_text("Live")
    async with server.client() as client:
        await expect(page).to_have_title(f"({await add_failed_task(client)}) Now · ClaudeBench")
    await expect(page.get_by_role("alert")).to_have_count(0)


async def test_an_update_is_not_shown_after_the_end_of_its_server(
    context: BrowserContext, server: Server, client: RawClient
) -> None:
    """A page that waits until the mouse button is released would be old, and look current."""
    page = await open_page(context)
    await page.evaluate(RECORD_STATES)
    await page.get_by_role("link", name="Tasks").hover()
    await page.mouse.down()
    async with page.expect_response(page.url):
        await client.call("event.emit", type="x.deployed", subject="shop")

    async with faults.kill(server):
        await expect(connection(page)).to_contain_text("No connection")
        await page.mouse.move(0, 0)
        await page.mouse.up()
    await expect(connection(page)).to_contain_text("Live")

    assert "lost" not in await page.evaluate("states")


async def test_a_page_is_loaded_again_after_an_upgrade(context: BrowserContext, client: RawClient) -> None:
    """The scripts of the older server do not stay, also where tasks can be selected."""
    await client.call("task.create", text="write the manual")
    page = await open_page(context, "/tasks")
    await page.evaluate("() => void (document.querySelector('link[rel=stylesheet]').href += '?old')")
    await client.call("event.emit", type="x.deployed", subject="shop")

    await expect(page.locator("link[href$='?old']")).to_have_count(0)


async def test_a_page_states_that_the_store_does_not_reply(context: BrowserContext, server: Server) -> None:
    """A server without its store is not shown as live. A page that is opened meanwhile loads when the store is back."""
    page = await open_page(context)
    late = await context.new_page()

    async with faults.pause(server.store_pid):
        await expect(connection(page)).to_contain_text("No store")
        await late.goto("/tasks")
        await expect(late.get_by_text("This page reloads by itself.")).to_be_visible()

    await expect(connection(page)).to_contain_text("Live")
    await expect(late.get_by_role("searchbox", name="Search tasks")).to_be_visible()


async def test_every_tab_follows_the_server(context: BrowserContext, client: RawClient) -> None:
    """All tabs of a browser share one connection, so more than six can be open."""
    pages = [await open_page(context) for _ in range(TABS)]

    count = await add_failed_task(client)

    for page in pages:
        await expect(page).to_have_title(f"({count}) Now · ClaudeBench")


async def test_a_browser_without_shared_workers_follows_the_server(context: BrowserContext, client: RawClient) -> None:
    """Chrome on Android has none; there, each visible tab opens a stream."""
    await context.add_init_script("delete window.SharedWorker")
    page = await open_page(context)

    count = await add_failed_task(client)

    await expect(page).to_have_title(f"({count}) Now · ClaudeBench")


async def test_a_hidden_tab_counts_what_needs_a_person(context: BrowserContext, client: RawClient) -> None:
    """A hidden tab requests no pages, but its title has the current count."""
    page = await context.new_page()
    await page.add_init_script("Object.defineProperty(document, 'hidden', { get: () => true })")
    await page.goto("/tasks")
    await expect(connection(page)).to_contain_text("Live")
    requests = record_requests(page)

    count = await add_failed_task(client)

    await expect(page).to_have_title(f"({count}) Tasks · ClaudeBench")
    assert requests == []


async def test_a_paused_page_counts_new_events(context: BrowserContext, client: RawClient) -> None:
    """A paused page does not change and requests nothing. It says how many events it does not show."""
    page = await open_page(context)
    title = await page.title()
    await page.get_by_role("button", name="Pause updates").click()
    requests = record_requests(page)

    for _ in range(3):
        await client.call("event.emit", type="x.deployed", subject="shop")
    await expect(connection(page)).to_contain_text("Paused 3 new")
    count = await add_failed_task(client)

    assert (requests, await page.title()) == ([], title)
    await page.get_by_role("button", name="Pause updates").click()
    await expect(page).to_have_title(f"({count}) Now · ClaudeBench")


async def test_a_page_without_access_states_how_to_sign_in(browser: Browser, tmp_path: Path) -> None:
    """When its session has ended, an open page keeps its content, marked as old, and names `claudebench open`."""
    async with (
        serve(tmp_path / "data", env={"CLAUDEBENCH_TOKEN": TOKEN}) as server,
        server.client(token=TOKEN) as client,
        open_context(browser, server) as context,
    ):
        code = (await client.post("/session", b"{}")).json["loginCode"]
        page = await open_page(context, f"/login?code={code}")

        await context.clear_cookies()
        await client.call("task.create", text="write the docs")

        await expect(connection(page)).to_contain_text("Signed out")
        await expect(page.get_by_role("alert")).to_contain_text("claudebench open")


async def test_a_phone_signs_in_and_follows_a_link(browser: Browser, tmp_path: Path) -> None:
    """The code in the fragment signs a phone in, and the link in a notice on another site then opens the dashboard."""
    async with (
        serve(tmp_path / "data", env={"CLAUDEBENCH_TOKEN": TOKEN}) as server,
        server.client(token=server.operator_token) as client,
        open_context(browser, server) as context,
    ):
        code = (await client.post("/session?phone", b"{}")).json["loginCode"]
        page = await context.new_page()
        await page.goto(f"/login#{code}", wait_until="commit")
        await expect(connection(page)).to_contain_text("Live")

        await page.goto(f"data:text/html,<a href='{server.url}/'>Open ClaudeBench</a>")
        await page.get_by_role("link").click()

        await expect(connection(page)).to_contain_text("Live")


async def test_a_new_need_is_reported_once(context: BrowserContext, client: RawClient) -> None:
    """With notifications switched on, one tab of all reports something new that needs a user."""
    shown: list[str] = []
    await context.expose_function("record", shown.append)
    pages = [await open_page(context) for _ in range(2)]
    for page in pages:
        await page.evaluate(RECORD_NOTIFICATIONS)

    count = await add_failed_task(client)
    await eventually(lambda: shown)

    for page in pages:
        await expect(page).to_have_title(f"({count}) Now · ClaudeBench")
    assert [text.split(" failed: ")[1] for text in shown] == ["upgrade the payment SDK"]


async def test_items_keep_their_places_under_the_pointer(
    context: BrowserContext, server: Server, client: RawClient
) -> None:
    """A question that somebody else answers stays without buttons until the pointer leaves the list."""
    question = await client.call(
        "approval.request", tool="Bash", params={"command": "make deploy"}, reason="asks first"
    )
    page = await open_page(context)
    item = page.locator(".ask", has_text="make deploy")
    await item.hover()

    async with server.client(token=server.operator_token) as operator:
        await operator.call("approval.answer", id=question["id"], decision="deny")

    await expect(item).to_contain_text("No longer waits")
    await expect(item.get_by_role("button")).to_have_count(0)
    await page.mouse.move(0, 0)
    await expect(item).to_have_count(0)


async def test_a_question_that_takes_the_place_of_another_ignores_its_click(
    context: BrowserContext, server: Server, client: RawClient
) -> None:
    """A finger that is on its way to a button must not allow the command that an update puts there."""
    questions = [
        await client.call("approval.request", tool="Bash", params={"command": command}, reason="asks first")
        for command in ("make first", "make second")
    ]
    page = await open_page(context)
    await expect(page.locator(".ask", has_text="make second")).to_be_visible()
    requests = record_requests(page)
    await page.evaluate(CLICK_FIRST_BUTTON_AFTER_UPDATE)

    async with server.client(token=server.operator_token) as operator:
        await operator.call("approval.answer", id=questions[0]["id"], decision="deny")
        await expect(page.locator("html[data-clicked]")).to_have_count(1)
        assert [url for url in requests if url.endswith("/approval/answer")] == []
        await operator.call("approval.answer", id=questions[1]["id"], decision="deny")


async def test_a_login_link_names_its_page(browser: Browser, tmp_path: Path) -> None:
    """The link of `review --web` continues to the review page, and no link continues to another site."""
    async with serve(tmp_path / "data") as server, server.client() as client, open_context(browser, server) as context:
        page = await context.new_page()
        for target, path in [("/review%3Fid%3Dt-1", "/review?id=t-1"), ("//x.example", "//x.example"), ("@x", "/")]:
            code = (await client.post("/session", b"{}")).json["loginCode"]
            await page.goto(f"/login?code={code}&next={target}", wait_until="commit")
            await expect(page).to_have_url(server.url + path)
