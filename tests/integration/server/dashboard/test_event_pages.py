"""The pages of events and commands over HTTP."""

from __future__ import annotations

import re
from html import unescape
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.scripts.server_load import store_of
from tests.support.pages import read_page

from claudebench.core.store.keys import KEYS, prefix
from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROW = re.compile(r'<tr [^>]*id="event-([a-z]+)-([0-9-]+)".*?<td class="clip" title="([^"]*)"', re.DOTALL)
REFRESH = re.compile(r'data-refresh="([^"]*)"')


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server without events."""
    async with serve(tmp_path_factory.mktemp("events") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def browser(server: Server) -> AsyncIterator[RawClient]:
    """A browser of the same user, which can read."""
    async with server.client() as connected:
        yield connected


async def emit(server: Server, workspace: str, *texts: str, **params: Any) -> None:
    """Write custom events with a text."""
    async with server.client(workspace=workspace) as client:
        for text in texts:
            await client.call("event.emit", type="x.test.said", payload={"text": text}, **params)


def texts(html: str) -> list[str]:
    """Return the texts of the custom events on a page. The server can add others, such as `record.gap`."""
    payloads = [unescape(payload) for _, _, payload in ROW.findall(html)]
    return [payload.partition('"text":"')[2].removesuffix('"}') for payload in payloads if '"text":"' in payload]


async def test_an_open_page_gets_each_new_event_once(server: Server, browser: RawClient) -> None:
    """Each update of the page has the events of all workspaces after those of the last one, newest first."""
    await emit(server, "shop", "one")
    await emit(server, "site", "two", "three")
    first = await read_page(browser, "/events")
    assert texts(first) == ["three", "two", "one"]

    await emit(server, "site", "four")
    await emit(server, "shop", "five")
    second = await read_page(browser, unescape(REFRESH.findall(first)[0]))
    assert texts(second) == ["five", "four"]
    assert texts(await read_page(browser, unescape(REFRESH.findall(second)[0]))) == []


async def test_older_events_are_on_further_pages(server: Server, browser: RawClient) -> None:
    """The links to older events lead to all of them."""
    await emit(server, "long", *map(str, range(110)))

    found = []
    path = "/w/long/events"
    while path:
        html = await read_page(browser, path)
        found += [text for text in texts(html) if text not in found]
        path = next(iter(re.findall(r'id="older" data-keep><a class="btn" href="([^"]*)"', html)), "")
        path = unescape(path)
    assert found == [str(number) for number in reversed(range(110))]


@pytest.mark.parametrize("query", ["before=9999999999999999-0", "before=x", "after=shop:9999999999999999-0", "after=:"])
async def test_an_invalid_position_is_refused(browser: RawClient, query: str) -> None:
    """A position that no event can have is an error of the request."""
    assert "is not the position of an event" in unescape(await read_page(browser, f"/events?{query}", 400))


@pytest.mark.parametrize(("query", "found"), [
    ("q=by:ann", ["by <b>Ann</b>"]),
    ("q=subject:build-7+type:x", ["build"]),
    ("q=ANN+%3Cb%3E", ["by <b>Ann</b>"]),
    ("q=%22build%22", ["build"]),
    ("kind=tasks", []),
])  # fmt: skip
async def test_the_url_selects_events(server: Server, browser: RawClient, query: str, found: list[str]) -> None:
    """The page has the events that match the search, and shows their texts as text."""
    if not texts(await read_page(browser, "/w/search/events")):
        await emit(server, "search", "by <b>Ann</b>", instanceId="ann")
        await emit(server, "search", "build", subject="build-7")

    html = await read_page(browser, f"/w/search/events?{query}")
    assert texts(html) == found
    assert "<b>Ann" not in html


async def test_an_unknown_event_type_is_named(browser: RawClient) -> None:
    """A search for an event type that does not exist says so."""
    assert "No event type matches &#39;task.fail&#39;" in await read_page(browser, "/w/shop/events?q=type:task.fail")


async def test_a_page_names_events_that_it_has_missed(server: Server, browser: RawClient) -> None:
    """If the log was trimmed after the last update of a page, the next one links to the events that are missing."""
    await emit(server, "gap", "read")
    refresh = unescape(REFRESH.findall(await read_page(browser, "/w/gap/events"))[0])
    await emit(server, "gap", "missed", "kept")
    events = (await read_events(server, "gap"))["events"]
    async with server.client(workspace="gap") as client:
        assert (await client.call("event.wait"))["passed"]  # the SQL record has them
    async with store_of(server) as store:
        await store.command("XTRIM", prefix("gap") + KEYS["ev"].tail, "MAXLEN", 1)
        await store.command("HSET", prefix("gap") + KEYS["evmeta"].tail, "trimmed", events[1]["id"])

    html = await read_page(browser, refresh)
    assert texts(html) == ["kept"]
    assert "Events are missing" in html
    links = re.findall(r'href="([^"]*archived=1[^"]*)"', html + await read_page(browser, "/w/gap/events"))
    assert [texts(await read_page(browser, unescape(link))) for link in links] == [["missed", "read"]] * 2
    assert '"text": "missed"' in unescape(await read_page(browser, f"/events/gap/{events[1]['id']}"))


async def read_events(server: Server, workspace: str) -> Any:
    """Return the reply of `event.list`."""
    async with server.client(workspace=workspace) as client:
        return await client.call("event.list")


async def test_one_event_has_its_payload(server: Server, browser: RawClient) -> None:
    """The page of an event has its whole payload; one that does not exist is not found."""
    await emit(server, "single", "all of it")
    (event,) = (await read_events(server, "single"))["events"]

    assert '"text": "all of it"' in unescape(await read_page(browser, f"/events/single/{event['id']}"))
    await read_page(browser, "/events/single/1-1", 404)
    await read_page(browser, "/events/single/one", 400)


async def test_each_command_has_a_form(browser: RawClient) -> None:
    """Every command of the list has a page with a form; an unknown one names the nearest."""
    names = re.findall(r'id="command-([a-z_.]+)"', await read_page(browser, "/commands"))
    assert "task.create" in names

    for name in names[::30]:
        assert f'data-call="{name}"' in await read_page(browser, f"/commands/{name}")
    assert "did you mean task.create?" in await read_page(browser, "/commands/task.creat", 404)
