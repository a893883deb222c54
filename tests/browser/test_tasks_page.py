"""The pages of tasks in a browser: search, selection, the form for new tasks, and one task."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from playwright.async_api import expect
from tests.browser.conftest import open_page
from tests.browser.sample_team import SampleTeam

from claudebench.testing import faults, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from playwright.async_api import Browser, Page, Response, Route

    from claudebench.testing import RawClient

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
GO_ON_SELECTING = """() => {
  setInterval(() => document.dispatchEvent(new Event("selectionchange")), 500);
  return String(getSelection());
}"""
TREMBLE = """() => setInterval(() => {
  document.querySelector("main a").dispatchEvent(new PointerEvent("pointermove", { bubbles: true }));
}, 100)"""
DOUBLE_CLICK_AFTER_UPDATE = """() => document.addEventListener("refreshed", () => {
  const options = { bubbles: true, cancelable: true };
  const click = (target, detail) => target.dispatchEvent(new MouseEvent("click", { ...options, detail }));
  const release = [...document.querySelectorAll("main button")].find((b) => b.textContent === "Return to queue");
  if (!release) return;
  click(release, 1);
  click(document.querySelector("dialog[open]"), 2);
})"""


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def team(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SampleTeam]:
    """A server without agents, which the tests change."""
    folder = tmp_path_factory.mktemp("tasks")
    async with serve(folder / "data") as server, AsyncExitStack() as closing:
        yield SampleTeam(server, folder, closing, clock=None)


@pytest_asyncio.fixture(loop_scope="session")
async def shop(team: SampleTeam) -> AsyncIterator[RawClient]:
    """A client in the repository `shop`, with an agent that can take tasks, and none of an earlier test."""
    async with team.server.client(workspace="shop") as client:
        for task in (await client.call("task.list", status="pending"))["tasks"]:
            await client.call("task.cancel", id=task["id"])
        await client.call("system.register", instanceId="claude-1", roles=[], capacity=9)
        yield client


@pytest_asyncio.fixture(loop_scope="session")
async def page(browser: Browser, team: SampleTeam, shop: RawClient) -> AsyncIterator[Page]:
    """A page that is signed in as the operator."""
    async with open_page(browser, team, None) as opened:
        await opened.goto(await team.login_url())
        await opened.wait_for_selector("main#main")
        yield opened


@asynccontextmanager
async def hold(page: Page, url: str) -> AsyncIterator[list[Route]]:
    """Hold the requests to a URL until the block has ended."""
    held: list[Route] = []
    has_ended = asyncio.Event()

    async def wait(route: Route) -> None:
        held.append(route)
        await has_ended.wait()
        await route.continue_()

    await page.route(url, wait)
    yield held
    has_ended.set()


async def test_a_search_is_in_the_url(page: Page, shop: RawClient) -> None:
    """The list follows the search field and the server; a reload and Back restore it."""
    await shop.call("task.create", text="Sort the orders")
    await page.goto("/tasks")
    await page.get_by_role("searchbox", name="Search tasks").fill("login")
    await expect(page.get_by_text("No open task matches")).to_be_visible()

    await shop.call("task.create", text="Fix the login")
    await page.get_by_role("link", name="Fix the login").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("t-2")
    await page.go_back()

    await expect(page.get_by_role("searchbox", name="Search tasks")).to_have_value("login")
    await expect(page.get_by_role("link", name="Fix the login")).to_be_visible()
    await expect(page.get_by_role("link", name="Sort the orders")).to_be_hidden()


async def test_selected_tasks_are_retried_by_keyboard(page: Page, shop: RawClient) -> None:
    """`x` selects a row. A command runs only for those selected tasks whose state permits it."""
    failed = [(await shop.call("task.create", text=f"Flaky {n}", maxAttempts=1, priority=90))["id"] for n in range(2)]
    for each in failed:
        await shop.call("task.update", id=each, updates={"status": "failed"})
    await page.goto("/tasks?q=flaky")
    for _ in failed:
        await page.keyboard.press("j")
        await page.keyboard.press("x")
    await expect(page.get_by_role("region", name="Selected tasks")).to_contain_text("2 selected")
    await page.get_by_role("button", name="Retry").press("Enter")

    await expect(page.get_by_role("region", name="Selected tasks")).to_be_hidden()
    assert [(await shop.call("task.get", id=each))["status"] for each in failed] == ["pending", "pending"]


async def test_a_selected_task_stays_selected_while_agents_work(page: Page, shop: RawClient) -> None:
    """Its row moves to another group with the selection and the focus."""
    task = (await shop.call("task.create", text="Send the parcels", priority=100))["id"]
    await page.goto("/tasks?q=parcels")
    await page.keyboard.press("j")
    await page.keyboard.press("x")
    await shop.call("task.claim", instanceId="claude-1")

    await expect(page.locator("#group-in_progress tr:focus input")).to_be_checked()
    await shop.call("task.complete", instanceId="claude-1", id=task)


async def test_back_selects_the_same_tasks(page: Page, shop: RawClient) -> None:
    """A task that has come before them meanwhile is not selected."""
    tasks = [(await shop.call("task.create", text=f"Pack {name}"))["id"] for name in ("books", "shoes")]
    await page.goto("/tasks?q=pack")
    await page.get_by_label(f"Select {tasks[0]}").check()
    await page.get_by_role("link", name="Pack books").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text(tasks[0])
    await shop.call("task.create", text="Pack glasses", priority=100)
    await page.go_back()

    await expect(page.get_by_role("row", name="Pack glasses")).to_be_visible()
    selected = await page.locator("main td input:checked").evaluate_all("(boxes) => boxes.map((box) => box.dataset.id)")
    assert selected == tasks[:1]


async def test_a_double_click_retries_a_selected_task_once(page: Page, shop: RawClient) -> None:
    """The button does nothing while the commands run."""
    task = (await shop.call("task.create", text="Print the labels", maxAttempts=1))["id"]
    await shop.call("task.update", id=task, updates={"status": "failed"})
    await page.goto("/tasks?q=labels")
    await page.get_by_label(f"Select {task}").check()
    async with hold(page, "**/task/retry") as requests:
        await page.get_by_role("button", name="Retry").dblclick()

    await expect(page.get_by_role("region", name="Selected tasks")).to_be_hidden()
    assert len(requests) == 1


async def test_a_page_is_updated_under_a_trembling_hand(page: Page, shop: RawClient) -> None:
    """A pointer that moves on a link for ever delays updates only for a while."""
    await page.goto("/tasks?q=invitations")
    await page.evaluate(TREMBLE)
    await shop.call("task.create", text="Write the invitations")

    await expect(page.get_by_role("link", name="Write the invitations")).to_be_visible()


async def test_a_new_task_appears_in_the_list(page: Page, shop: RawClient) -> None:
    """The form creates a task in the chosen repository, with a text that is shown as it is."""
    await page.goto("/tasks")
    await page.get_by_role("button", name="New task").click()
    await page.get_by_label("What to do").fill("<img src=x onerror=alert(1)>")
    await page.get_by_label("Labels").fill("ui, later")
    await page.get_by_role("button", name="Create task").click()

    await page.get_by_role("link", name="<img src=x onerror=alert(1)>").click()
    await expect(page.get_by_role("complementary", name="Properties")).to_contain_text("later")
    task = (await shop.call("task.list", limit=1))["tasks"][0]
    assert (task["labels"], task["priority"]) == (["ui", "later"], 50)


async def test_a_task_follows_its_agent(page: Page, shop: RawClient) -> None:
    """The page of a task shows each change at once, and keeps the note that somebody writes meanwhile."""
    task = (await shop.call("task.create", text="Move the invoices", priority=100))["id"]
    await page.goto(f"/tasks/shop/{task}")
    await page.get_by_label("Message to").fill("The mail goes out too early.")
    await shop.call("task.claim", instanceId="claude-1")
    await expect(page.get_by_role("main")).to_contain_text("claude-1 has worked on it")
    await page.get_by_role("button", name="Send").click()
    await expect(page.get_by_role("main")).to_contain_text("commented")
    await expect(page.get_by_label("Message to")).to_have_value("")
    await page.get_by_role("button", name="Return to queue", exact=True).click()
    await page.get_by_role("dialog").get_by_role("button", name="Return to queue").click()
    await page.get_by_text("State diagram").click()

    await expect(page.get_by_role("img", name="Pending. Claimed 1 times, returned 1 times.")).to_be_visible()
    assert (await shop.call("task.get", id=task))["comments"][0]["text"] == "The mail goes out too early."


@pytest_asyncio.fixture(loop_scope="session")
async def task(page: Page, shop: RawClient) -> AsyncIterator[str]:
    """A task whose page is open, with the pointer and the focus on "Cancel task"."""
    created: str = (await shop.call("task.create", text="Send the reminders", priority=100))["id"]
    await page.goto(f"/tasks/shop/{created}")
    await page.get_by_role("button", name="Cancel task").hover()
    await page.get_by_role("button", name="Cancel task").focus()
    yield created
    await shop.call("task.cancel", id=created)


@asynccontextmanager
async def update(page: Page, shop: RawClient, task: str) -> AsyncIterator[None]:
    """Assign the task, and run the block after the page has received its new version, with "Return to queue"."""

    async def has_release(response: Response) -> bool:
        return response.url == page.url and ">Return to queue</button>" in await response.text()

    async with page.expect_response(has_release):
        await shop.call("task.assign", taskId=task, instanceId="claude-1")
    yield
    await expect(page.locator("main button", has_text="Return to queue")).to_be_visible()


async def test_a_click_reaches_the_button_on_which_it_began(page: Page, shop: RawClient, task: str) -> None:
    """An update waits until the mouse button is released, because it could put another button there."""
    await page.mouse.down()
    async with update(page, shop, task):
        await page.mouse.up()

    await expect(page.get_by_role("dialog")).to_contain_text(f"Cancel {task}?")


async def test_the_focus_stays_on_its_button(page: Page, shop: RawClient, task: str) -> None:
    """A key runs the command that had the focus before the update."""
    async with update(page, shop, task):
        pass
    await page.keyboard.press("Enter")

    await expect(page.get_by_role("dialog")).to_contain_text(f"Cancel {task}?")


async def test_selected_text_can_be_copied(page: Page, shop: RawClient, task: str) -> None:
    """An update waits while a user selects text that it would replace."""
    await page.locator(".note > span").last.click(click_count=3)
    selected = await page.evaluate(GO_ON_SELECTING)
    async with update(page, shop, task):
        assert await page.evaluate("String(getSelection())") == selected != ""
        await page.get_by_role("heading", name=task).click()


async def test_a_button_that_asks_first_can_be_clicked_at_once(page: Page, shop: RawClient, task: str) -> None:
    """Its dialog prevents accidents, and stays open after a double-click."""
    await page.evaluate(DOUBLE_CLICK_AFTER_UPDATE)
    async with update(page, shop, task):
        pass

    await expect(page.get_by_role("dialog")).to_contain_text(f"Return {task} to the queue? claude-1")


async def test_a_running_command_leaves_its_form_to_the_person(page: Page, shop: RawClient, task: str) -> None:
    """Until the server has answered, updates do not enable the button again. What is typed meanwhile stays."""
    note = page.get_by_label("Message to")
    button = page.get_by_role("button", name="Send")
    await note.fill("Use the new template.")
    async with hold(page, "**/task/comment"):
        await button.click()
        await note.fill("And the new logo.")
        async with update(page, shop, task):
            pass
        await expect(button).to_be_disabled()

    await expect(page.get_by_role("main")).to_contain_text("Use the new template.")
    await expect(button).to_be_enabled()
    await expect(note).to_have_value("And the new logo.")


async def test_a_confirmation_for_a_task_that_has_ended(page: Page, shop: RawClient) -> None:
    """The error appears where the button was."""
    task = (await shop.call("task.create", text="Count the parcels"))["id"]
    await page.goto(f"/tasks/shop/{task}")
    button = page.get_by_role("button", name="Cancel task")
    place = await button.bounding_box()
    await button.click()
    await shop.call("task.update", id=task, updates={"status": "completed"})
    await expect(page.locator(".note", has_text="Completed")).to_be_attached()
    await page.get_by_role("dialog").get_by_role("button", name="Cancel task").click()

    await expect(page.get_by_role("alert")).to_contain_text("already completed")
    error = await page.get_by_role("alert").bounding_box()
    assert place
    assert error
    assert error["y"] > place["y"]


async def test_a_command_fails_without_a_connection(page: Page, team: SampleTeam, task: str) -> None:
    """A user confirms it after the server has ended. Its button works again when the page is current."""
    button = page.get_by_role("button", name="Cancel task")
    await button.click()
    async with faults.kill(team.server):
        await expect(page.locator(".conn")).to_contain_text("No connection")
        await page.get_by_role("dialog").get_by_role("button", name="Cancel task").click()
        await expect(page.get_by_text("The server did not answer.")).to_be_visible()
        await expect(button).to_be_disabled()

    await button.click()
    await expect(page.get_by_role("dialog")).to_contain_text(f"Cancel {task}?")
