"""Fixtures: Chromium, and a team of agents to look at. The tests need Playwright: `scripts/test -m browser`."""

from __future__ import annotations

import shutil
from contextlib import AsyncExitStack, asynccontextmanager
from importlib.util import find_spec
from typing import TYPE_CHECKING

import pytest_asyncio
from tests.browser.sample_team import SampleTeam, sample_team
from tests.support.sample_changes import add_backlog

from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    import pytest
    from playwright.async_api import Browser, Page, StorageState

collect_ignore_glob = [] if find_spec("playwright") else ["test_*.py"]
WITHIN_MS = 20_000
OPTIONS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option that replaces the pictures of the documentation."""
    parser.addoption("--take-pictures", action="store_true", help="replace the pictures in docs/images")


@pytest_asyncio.fixture(loop_scope="session", scope="session")
async def browser() -> AsyncIterator[Browser]:
    """The installed Chromium."""
    from playwright.async_api import async_playwright, expect

    expect.set_options(timeout=WITHIN_MS)
    async with async_playwright() as playwright:
        launched = await playwright.chromium.launch(executable_path=shutil.which("chromium"), args=OPTIONS)
        yield launched
        await launched.close()


@pytest_asyncio.fixture(loop_scope="session", scope="session")
async def team(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SampleTeam]:
    """Agents in three repositories. Tests that change them use a team of their own."""
    async with sample_team(tmp_path_factory.mktemp("team")) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="session", scope="session")
async def backlog(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SampleTeam]:
    """A server without agents, on which the work of a night waits for review in the workspace `slug`."""
    folder = tmp_path_factory.mktemp("backlog")
    async with AsyncExitStack() as closing:
        running = SampleTeam(await closing.enter_async_context(serve(folder / "data")), folder, closing, None)
        await add_backlog(await running.connect("slug"))
        yield running


@pytest_asyncio.fixture(loop_scope="session", scope="session")
async def signed_in(browser: Browser, team: SampleTeam) -> StorageState:
    """What a browser stores after the operator has signed in."""
    context = await browser.new_context()
    opened = await context.new_page()
    await opened.goto(await team.login_url())
    await opened.wait_for_selector("main#main")
    stored = await context.storage_state()
    await context.close()
    return stored


@pytest_asyncio.fixture(loop_scope="session")
async def page(browser: Browser, team: SampleTeam, signed_in: StorageState) -> AsyncIterator[Page]:
    """A page that is signed in as the operator. An error in its scripts fails the test."""
    async with open_page(browser, team, signed_in) as opened:
        await opened.goto("/")
        yield opened


@asynccontextmanager
async def open_page(browser: Browser, team: SampleTeam, signed_in: StorageState | None) -> AsyncIterator[Page]:
    """Open an empty page, and close it after the block. An error in its scripts fails the test."""
    context = await browser.new_context(
        viewport={"width": 1440, "height": 900}, base_url=team.server.url, storage_state=signed_in
    )
    opened = await context.new_page()
    errors: list[str] = []
    opened.on("pageerror", lambda error: errors.append(str(error)))
    yield opened
    await context.close()
    assert not errors
