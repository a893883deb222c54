"""The pages of agents over HTTP."""

from __future__ import annotations

import json
import re
from html import unescape
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.support.colleagues import Colleague
from tests.support.git import create_repository
from tests.support.pages import read_page

from claudebench.errors import NotFound
from claudebench.testing import RawClient, eventually

if TYPE_CHECKING:
    from pathlib import Path

ROW = re.compile(r'<tr [^>]*id="agent-[0-9a-f]+-([a-z0-9.-]+)"')


async def read(client: RawClient, path: str, status: int = 200) -> str:
    """Return a page of agents in the workspace of the client."""
    workspace = client.path.split("/")[2]
    return await read_page(client, f"/w/{workspace}/agents{path.format(workspace)}", status)


def text_of(html: str) -> str:
    """Return the text of a page with single spaces."""
    return " ".join(unescape(re.sub("<[^>]*>", " ", html)).split())


async def test_the_tree_finds_agents_by_their_files(asking: RawClient, tmp_path: Path) -> None:
    """Subagents are below their session, programs are listed too, and a search also looks at their files."""
    shop = create_repository(tmp_path / "shop")
    ada = await Colleague(asking, shop).join()
    bob = await Colleague(asking, shop, "codex").join()
    await ada.edit("cart.py", subagent="s-1")
    await bob.edit("cart.py")
    await asking.call("system.register", instanceId="resizer", roles=[])
    await asking.call("task.create", text="Resize the images")
    (task,) = (await asking.call("task.claim", instanceId="resizer"))["tasks"]
    holder = {"id": task["id"], "instanceId": "resizer", "epoch": task["epoch"]}
    await asking.call("task.report", **holder, progress=0.5, message="12 of 24")

    async def shows_conflict() -> bool:
        return "Waits for cart.py" in text_of(await read(asking, ""))

    await eventually(shows_conflict)
    assert ROW.findall(await read(asking, "")) == ["claude-1", "claude-1.1", "codex-1", "resizer"]
    assert ROW.findall(await read(asking, "?q=CART.PY")) == ["claude-1", "codex-1"]
    assert ROW.findall(await read(asking, "?q=12+of+24")) == ["resizer"]
    assert "No agent matches" in text_of(await read(asking, "?q=nothing"))


async def test_one_agent_shows_its_work(asking: RawClient, tmp_path: Path) -> None:
    """The page of an agent has its task, its files, its calls with the reason of a denial, and its results."""
    shop = create_repository(tmp_path / "shop")
    ada = await Colleague(asking, shop).join()
    bob = await Colleague(asking, shop).join()
    await asking.call("task.create", text="Sort orders")
    await asking.call("task.create", text="Fix the login")
    await ada.use("next_task", id="t-1")
    await ada.use("finish_task", outcome="completed", summary="Newest first")
    await ada.use("next_task", id="t-2")
    await ada.edit("login.py")
    await bob.edit("login.py")

    page = text_of(await read(asking, f"/{{}}/{ada.name}"))
    other = text_of(await read(asking, f"/{{}}/{bob.name}"))

    for expected in ("t-2 Fix the login", "Files held 1 ", "Edit login.py", "t-1 completed: Newest first"):
        assert expected in page
    assert "Denied Edit login.py" in other
    assert "There is no agent claude-9" in text_of(await read(asking, "/{}/claude-9", 404))


async def test_an_agent_without_hooks_is_not_guarded(asking: RawClient) -> None:
    """The page states that nobody checks its tool calls, and how to change that."""
    request = {"jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {}}
    headers = {"claudebench-agent": "gemini", "claudebench-session": uuid4().hex}
    await asking.post(asking.path.replace("/rpc", "/mcp"), json.dumps(request).encode(), headers)

    async def is_shown() -> bool:
        return "gemini-1" in ROW.findall(await read(asking, ""))

    await eventually(is_shown)
    assert "Not guarded" in text_of(await read(asking, ""))
    assert "claudebench doctor" in text_of(await read(asking, "/{}/gemini-1"))


async def test_an_agent_reads_the_note_of_a_person(asking: RawClient, tmp_path: Path) -> None:
    """A note is returned by the next hook of the agent, and is a comment on its task."""
    ada = await Colleague(asking, tmp_path).join()
    await asking.call("task.create", text="Fix the login")
    await ada.use("next_task")

    await asking.call("session.send_message", to=ada.name, text="Keep the cookie name", instanceId="ann")

    assert "ann, on t-1: Keep the cookie name" in (await ada.shell("ls")).text
    assert "ann: Keep the cookie name" in text_of(await read(asking, f"/{{}}/{ada.name}"))
    with pytest.raises(NotFound):
        await asking.call("session.send_message", to="claude-9", text="Hello")
