"""What agents and other web pages cannot do through the browser of the operator."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from contextlib import AsyncExitStack, suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlsplit

import pytest
import pytest_asyncio
from tests.browser.sample_team import SampleTeam
from tests.support.git import create_repository

from claudebench.errors import ClaudeBenchError
from claudebench.server.app import COMMAND_DOCS
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from playwright.async_api import Browser, BrowserContext, Page

    from claudebench.testing import Server

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

MARKUP = (
    """x</script></textarea><b-attack></b-attack><img src=x onerror=alert(1)>' b-attack=1 " b-attack=1 >{{ 7*7 }}"""
)
FOUND = "document.querySelectorAll('b-attack, [b-attack], [onerror]').length"
READ = """async (url) => {
    const reply = await fetch(url, { headers: { accept: "text/html" } });
    const document = new DOMParser().parseFromString(await reply.text(), "text/html");
    const links = [...document.links];
    return {
        elements: document.querySelectorAll("b-attack, [b-attack], [onerror]").length,
        unsafe: links.filter((link) => !link.protocol.startsWith("http")).map((link) => link.href),
        links: links.map((link) => link.origin + link.pathname),
        isShown: document.querySelector("main").textContent.includes("<b-attack>"),
    };
}"""
PAGES_OF_A_KIND = 2


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def attacked(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SampleTeam]:
    """A team of which only hostile agents will work."""
    folder = tmp_path_factory.mktemp("attacked")
    create_repository(folder / "shop")
    options = "--webhook-allowed-hosts", "127.0.0.1"
    async with AsyncExitStack() as closing:
        team = SampleTeam(await closing.enter_async_context(serve(folder / "data", *options)), folder, closing, None)
        yield team
        for each in team.waiting:
            each.cancel()


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def context(browser: Browser, attacked: SampleTeam) -> AsyncIterator[BrowserContext]:
    """A browser that is signed in as the operator."""
    opened = await browser.new_context(base_url=attacked.server.url)
    page = await opened.new_page()
    await page.goto(await attacked.login_url())
    await page.wait_for_url("**/")
    yield opened
    await opened.close()


async def write_everywhere(server: Server, workspace: str) -> None:
    """Send markup in each text of each command that an agent may run. The examples of the commands have the others."""
    async with server.client(workspace=workspace) as client:
        commands = (await client.call("command.list"))["commands"]
    names = [each["name"] for each in commands if each["changes"] and each["right"] in {"read", "work"}]
    await asyncio.gather(*(write_to(server, workspace, name) for name in names))


async def write_to(server: Server, workspace: str, name: str) -> None:
    """Run the examples of a command, then the first one with markup in each text."""
    example = COMMAND_DOCS[name].examples[0]
    metadata = {"instanceId": example.instance} if example.instance else None
    for command, params in example.given:
        await try_call(server, workspace, command, metadata, params)
    await asyncio.gather(*(try_call(server, workspace, name, metadata, each) for each in with_markup(example.params)))


async def try_call(server: Server, workspace: str, command: str, metadata: Any, params: Any) -> None:
    """Call a command that may be refused, or wait for a user."""
    with suppress(ClaudeBenchError, TimeoutError):
        async with server.client(workspace=workspace) as client, asyncio.timeout(2):
            await client.call(command, metadata, **params)


def with_markup(value: Any) -> Iterator[Any]:
    """Yield copies of a JSON value, each with markup in place of another text."""
    if isinstance(value, str):
        yield MARKUP
    elif isinstance(value, dict):
        yield from (value | {name: each} for name in value for each in with_markup(value[name]))
        yield value | {MARKUP: MARKUP}
    elif isinstance(value, list):
        yield from (
            [*value[:at], each, *value[at + 1 :]] for at in range(len(value)) for each in with_markup(value[at])
        )


async def use_hostile_names(team: SampleTeam) -> None:
    """Let agents work with markup in the names of files, commands, tools, subagents and directories."""
    async with team.server.client(workspace="shop") as client:
        await client.call("task.create", text=MARKUP)
    agent = await team.join("shop")
    await agent.edit(MARKUP, subagent=MARKUP)
    await agent.shell(f"echo {MARKUP!r}")
    await agent.hook("PreToolUse", tool_name=f"mcp__{MARKUP}", tool_input={MARKUP: MARKUP}, cwd=f"/tmp/{MARKUP}")
    await agent.hook("UserPromptSubmit", prompt=MARKUP)
    await agent.hook("Notification", message=MARKUP, title=MARKUP)
    await agent.use("finish_task", outcome="failed", summary=MARKUP)
    team.ask(agent, f"git push --force {MARKUP!r}")
    await (await team.join("shop")).shell(f"sudo rm -rf / {MARKUP!r}")
    async with team.server.client(workspace="shop", token=team.server.operator_token) as operator:
        await operator.call("schedule.create", name="hostile", every="24h", task={"text": MARKUP})
        await operator.call("webhook.add", url="http://127.0.0.1:9/", events=["x.never"], description=MARKUP)


async def test_no_text_of_an_agent_becomes_markup(context: BrowserContext, attacked: SampleTeam) -> None:
    """Each page shows markup in any text of an agent as text, also a page that is open meanwhile."""
    page = context.pages[0]
    await use_hostile_names(attacked)
    await write_everywhere(attacked.server, "shop")
    waiting = [f"/w/shop{path}" for path in ("/", "/agents", f"/tasks?q={MARKUP}", f"/events?q={MARKUP}", "/go?q=x")]
    waiting += [f"/w/shop/rules?command={quote(f'sudo rm -rf / {MARKUP!r}')}"]
    known = set[str]()
    kinds = Counter[tuple[str, int]]()
    shown = set()
    while waiting:
        found = await page.evaluate(READ, url := waiting.pop(0))
        assert (url, found["elements"], found["unsafe"]) == (url, 0, [])
        if found["isShown"]:
            shown.add(page_kind(url))
        for link in found["links"]:
            if link.startswith(attacked.server.url) and link not in known and kinds[page_kind(link)] < PAGES_OF_A_KIND:
                kinds[page_kind(link)] += 1
                known.add(link)
                waiting.append(link)
    assert shown >= {("", 1), ("tasks", 1), ("tasks", 3), ("agents", 1), ("agents", 3), ("events", 1)}
    assert shown >= {("schedules", 1), ("rules", 1), ("webhooks", 1)}
    await page.get_by_text("<b-attack>").first.wait_for()
    assert not await page.evaluate(FOUND)


def page_kind(url: str) -> tuple[str, int]:
    """Return the first name in the path of a page, and the number of names."""
    names = re.sub(r"^/w/[^/]+", "", urlsplit(url).path).split("/")[1:]
    return names[0], len(names)


async def serve_site(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer a request with an empty page."""
    writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
    writer.close()


@pytest_asyncio.fixture(loop_scope="session")
async def other_site(context: BrowserContext) -> AsyncIterator[Page]:
    """A page of another port of the same host, such as a development server, in the browser of the operator.

    Browsers send it the cookies of all ports. It needs a real server: they stop requests of others to this machine.
    """
    async with await asyncio.start_server(serve_site, "127.0.0.1") as site:
        page = await context.new_page()
        await page.goto(f"http://127.0.0.1:{site.sockets[0].getsockname()[1]}/")
        yield page
        await page.close()


async def test_another_site_cannot_show_the_dashboard_in_a_frame(other_site: Page, attacked: SampleTeam) -> None:
    """A page that puts the dashboard under its own buttons gets an error in the frame."""
    async with other_site.expect_response(f"{attacked.server.url}/") as answer:
        await other_site.set_content(f"<iframe src='{attacked.server.url}/'></iframe>")

    assert (await answer.value).status == 403


async def test_the_second_half_of_a_double_click_allows_nothing(context: BrowserContext, attacked: SampleTeam) -> None:
    """A site can open the dashboard after the first click. The pointer has not moved there at the second one."""
    async with attacked.server.client(workspace="site") as client:
        await client.call(
            "approval.request", tool="Bash", params={"command": "git push --force"}, reason="It loses work."
        )
    page = await context.new_page()
    await page.goto("/w/site/")
    await page.get_by_role("button", name="Allow once").hover()

    await page.reload()
    await page.mouse.down()
    await page.mouse.up()

    assert await page.get_by_role("button", name="Allow once").is_enabled()
    await page.close()


async def test_another_site_can_neither_call_nor_read(other_site: Page, attacked: SampleTeam) -> None:
    """Requests of another site, to which the browser adds the cookie of the operator, change and return nothing."""
    outcomes = await other_site.evaluate(
        """async (url) => {
            const send = (path, options) =>
                fetch(url + path, { credentials: "include", ...options }).then((reply) => reply.text()).catch(() => "");
            const create = (type, mode) => {
                const headers = { "content-type": type };
                return send("/w/site/task/create", { method: "POST", body: '{"text": "forged"}', headers, mode });
            };
            const socket = new WebSocket(url.replace("http", "ws") + "/ws");
            const connected = new Promise((resolve) => {
                socket.onopen = () => resolve("open");
                socket.onerror = () => resolve("");
            });
            return Promise.all([
                create("application/json", "cors"), create("text/plain", "cors"), create("text/plain", "no-cors"),
                send("/", {}), send("/updates", {}), connected,
            ]);
        }""",
        attacked.server.url,
    )

    assert outcomes == [""] * 6
    async with attacked.server.client(workspace="site") as client:
        assert "forged" not in str(await client.call("task.list"))


async def test_a_name_that_leads_to_the_server_gives_no_access(context: BrowserContext, attacked: SampleTeam) -> None:
    """A site whose name leads to this machine (DNS rebinding) is refused."""
    page = await context.new_page()
    reply = await page.goto(attacked.server.url.replace("127.0.0.1", "evil.localhost"))

    assert reply
    assert (reply.status, "shop" in await reply.text()) == (403, False)
    await page.close()
