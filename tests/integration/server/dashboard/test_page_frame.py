"""What all pages of the dashboard share: navigation, the choice of a repository, search and errors."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.support.pages import read_page

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
LINK = re.compile(r'<a href="([^"]+)"')


@pytest_asyncio.fixture(loop_scope="session")
async def browser(shared: Server) -> AsyncIterator[RawClient]:
    """A browser of the same user, which can read."""
    async with shared.client() as connected:
        yield connected


async def test_links_of_a_repository_stay_in_it(browser: RawClient) -> None:
    """The navigation of `/w/NAME/` leads to pages of the same repository, and marks the open one."""
    page = await read_page(browser, "/w/frame-links/tasks")
    navigation = page[page.index("<nav") : page.index("</nav>")]

    assert all(link.startswith("/w/frame-links/") for link in LINK.findall(navigation))
    assert re.findall(r'href="([^"]+)"[^>]* aria-current="page"', navigation) == ["/w/frame-links/tasks"]


async def test_patterns_has_figures_before_any_benchmark(browser: RawClient) -> None:
    """The shipped measurements name their machine, and the page is under the entry Server."""
    page = await read_page(browser, "/patterns")

    assert "p50, p95, p99" in page
    assert re.search(r"Machine: .+ cores", page)
    assert re.findall(r'href="([^"]+)"[^>]* aria-current="page"', page) == ["/health"]


async def test_a_missing_page_has_a_way_back(browser: RawClient) -> None:
    """An unknown path is an error page with the navigation, and its text is escaped."""
    page = await read_page(browser, "/<b>missing", status=404)

    assert "There is no page at /&lt;b&gt;missing." in page
    assert '<a class="btn" href="/">Go to Now</a>' in page


async def test_one_search_finds_pages_tasks_and_repositories(shared: Server, browser: RawClient) -> None:
    """The text can be a part of a name, or the id of a task."""
    async with shared.client(workspace="frame-search") as client:
        for text in ("Fix the login", "Migrate the refunds"):
            await client.call("task.create", text=text)
    root = "/w/frame-search"
    expected = {
        "REFUNDS": [f"{root}/tasks/frame-search/t-2"],
        "t-1": [f"{root}/tasks/frame-search/t-1"],
        "t-99": [],
        "pattern": [f"{root}/patterns"],
        "frame-search": [f"{root}/"],
    }

    pages = {text: await read_page(browser, f"{root}/go?q={text}") for text in expected}

    assert {
        text: LINK.findall(page[page.index('id="found"') : page.index("</main>")]) for text, page in pages.items()
    } == expected
