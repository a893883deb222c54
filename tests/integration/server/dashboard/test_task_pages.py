"""The pages of tasks over HTTP."""

from __future__ import annotations

import re
from html import unescape
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.support.colleagues import Colleague
from tests.support.pages import read_page
from tests.support.sample_changes import begin_task

from claudebench.server.dashboard.conversation import ENTRIES_SHOWN
from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROW = re.compile(r'<tr [^>]*id="task-([a-z0-9-]+)-t-(\d+)"')


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with tasks of two repositories: pending, in progress, completed, failed and cancelled ones."""
    async with serve(tmp_path_factory.mktemp("tasks") / "data") as running:
        async with running.client(workspace="shop") as shop, running.client(workspace="site") as site:
            await shop.call("system.register", instanceId="w", roles=[], capacity=9)
            for text, labels in (("Fix 100% of the LOGIN", ["a b"]), ("Sort orders", []), ("Write docs", [])):
                await shop.call("task.create", text=text, labels=labels, maxAttempts=1)
            await shop.call("task.create", text="Publish", dependsOn=["t-3"], priority=99)
            await shop.call("task.claim", instanceId="w", maxTasks=2)
            await shop.call("task.fail", id="t-1", instanceId="w", error={"message": "2 tests <failed>"})
            await site.call("task.create", text="New footer", priority=70)
            await site.call("task.update", id="t-1", updates={"status": "completed"})
            await site.call("task.create", text="New logo", priority=70)
            await site.call("task.create", text="Old banner")
            await site.call("task.cancel", id="t-3", reason="not wanted")
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def browser(server: Server) -> AsyncIterator[RawClient]:
    """A browser of the same user, which can read."""
    async with server.client() as connected:
        yield connected


@pytest.mark.parametrize(("query", "found"), [
    ("", ["shop-1", "shop-2", "shop-4", "site-2", "shop-3"]),
    ("?sort=oldest&q=state:pending", ["shop-3", "shop-4", "site-2"]),
    ("?q=repo:site+state:completed", ["site-1"]),
    ("?q=100%25+of+the+login", ["shop-1"]),
    ("?q=label:%22a+b%22", ["shop-1"]),
    ("?q=agent:w+state:in_progress", ["shop-2"]),
    ("?q=state:blocked", ["shop-4"]),
    ("?q=state:reserved", []),
    ("?q=state:failed", ["shop-1"]),
    ("?q=state:cancelled", ["site-3"]),
    ("?q=nothing", []),
])  # fmt: skip
async def test_the_url_selects_tasks(browser: RawClient, query: str, found: list[str]) -> None:
    """The list has the tasks that the URL selects: failed ones first, then those in progress, then the most urgent."""
    assert ["-".join(each) for each in ROW.findall(await read_page(browser, f"/tasks{query}"))] == found


async def test_a_failed_task_shows_why_and_where(browser: RawClient) -> None:
    """The page of a task states its error as text, its attempts, and what waits for it."""
    failed = await read_page(browser, "/tasks/shop/t-1")
    needed = await read_page(browser, "/tasks/shop/t-3")

    assert "2 tests &lt;failed&gt;" in failed
    assert "<b>Somebody</b> created the task" in failed
    assert 'aria-label="Failed. Claimed 1 times, returned 0 times."' in failed
    assert '<a href="/tasks/shop/t-4">t-4</a>' in needed


@pytest.mark.parametrize("path", ["/tasks/shop/t-99", "/tasks/no}shop/t-1", "/tasks/shop/t-1/more"])
async def test_an_unknown_task_is_not_found(browser: RawClient, path: str) -> None:
    """The page of a task that does not exist says so, and has a way back."""
    assert 'href="/' in unescape(await read_page(browser, path, 404))


async def test_who_only_reads_cannot_change_tasks(browser: RawClient) -> None:
    """Without a sign-in, every control that changes a task is disabled."""
    for path in ("/tasks", "/tasks/shop/t-1", "/tasks/shop/t-2"):
        page = await read_page(browser, path)
        controls = re.findall(
            r"<button[^>]*data-call[^>]*>|<button[^>]*new-task[^>]*>|<input type=.checkbox.[^>]*data-id[^>]*>", page
        )
        assert controls
        assert all("disabled" in each for each in controls)


async def test_a_cancelled_task_is_not_shown_as_failed(browser: RawClient) -> None:
    """Its page names the reason, and has neither the word nor the sign of a failure."""
    page = (await read_page(browser, "/tasks/site/t-3")).partition("<main")[2]

    assert "cancelled the task" in page
    assert "not wanted" in page
    assert not re.search("Failed|#i-failed", page.partition("</main>")[0])


async def test_a_conversation_is_masked_and_limited(tmp_path: Path) -> None:
    """A secret that is split between two reports is masked, and early entries appear only on request."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        held = await begin_task(client, "Sort orders", changedFiles="of a wrong type")
        for text in (
            "The first words\n",
            *["more\n"] * ENTRIES_SHOWN,
            "Use ghp_0123456789abcdefgh",
            "ijklmnopqrstuvwxyz\n",
        ):
            await client.call("task.report", **held, kind="message", output=text)
        await client.call("task.output", id="t-1")  # waits for the SQL record
        latest = await read_page(client, "/tasks/default/t-1")
        whole = await read_page(client, "/tasks/default/t-1?all=1")

    assert "Show 2 earlier" in latest
    assert "The first words" not in latest
    assert "The first words" in whole
    assert "ijklmnop" not in whole


async def test_the_pages_name_the_command_until_a_worker_runs(tmp_path: Path) -> None:
    """An agent's session does not count as a worker, because it takes no task by itself."""
    paths = ("/", "/tasks", "/tasks/default/t-1")
    async with serve(tmp_path / "data") as server, server.client() as client:
        await client.call("task.create", text="Sort orders")
        await Colleague(client, tmp_path, "claude-code").join()
        before = [await read_page(client, path) for path in paths]
        await client.call("system.register", instanceId="w", roles=[])
        after = [await read_page(client, path) for path in paths]

    assert all("claudebench work --detach" in re.sub("<[^>]*>", "", page) for page in before)
    assert not any("No worker runs" in page for page in after)
