"""A team behind nginx with TLS, set up as `docs/how-to/access.md` says."""

from __future__ import annotations

import asyncio
import json
import ssl
from typing import TYPE_CHECKING

import pytest
from tests.support.colleague import Colleague, DocumentedProxy
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from claudebench import AsyncClient
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.fleet
ORIGIN = "https://git.example/team/shop.git"


async def test_a_colleague_joins_works_and_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands, hooks, a question, a WebSocket and events pass the proxy, and strangers do not."""
    async with serve(tmp_path / "data") as server, DocumentedProxy(tmp_path / "nginx", server) as nginx:
        owner = Colleague(tmp_path / "owner", ORIGIN, server.data_dir)
        alice = Colleague(tmp_path / "alice", ORIGIN)
        await owner.read("init", "--agent", "claude-code", "--no-check")
        added = await owner.read("member", "add", "alice", "--public-url", nginx.url)
        assert "--ca-file" in (await alice.join(added["command"])).err
        assert (await alice.join(added["command"], "--ca-file", nginx.certificate)).code == 0

        await alice.read("task", "create", "Fix the login")
        assert "Fix the login" in (await owner.run("task", "list")).out
        assert "deny" not in await owner.judge("ls")
        await alice.send("SessionStart", source="startup")
        assert '"ask"' in await alice.judge("npm publish")
        call = {"tool_name": "Bash", "tool_input": {"command": "npm publish"}}
        held = asyncio.create_task(alice.send("PermissionRequest", **call))

        async def find_questions() -> list[dict[str, str]]:
            return list((await alice.read("approval", "list"))["questions"])

        (question,) = await eventually(find_questions)
        await alice.read("approval", "deny", question["id"], "not today")
        assert "not today" in await held
        assert "alice/claude" in str(await owner.read("command", "call", "session.list"))
        assert (await alice.run("open", "--print")).out.startswith(f"{nginx.url}/login")

        workspace = (await alice.read("config", "workspace"))["workspace"]
        monkeypatch.setenv("SSL_CERT_FILE", str(nginx.certificate))
        async with AsyncClient(nginx.url, workspace=workspace, token=added["agentToken"]) as client:
            events = client.events("task.created", after="0-0")
            assert "t-1" in str(await anext(events))
            await events.aclose()
        url = f"{nginx.url.replace('https', 'wss')}/w/{workspace}/ws"
        tls = ssl.create_default_context()
        monkeypatch.undo()
        with pytest.raises(InvalidStatus, match="401"):
            await connect(url, ssl=tls, proxy=None)
        bearer = {"Authorization": f"Bearer {added['token']}"}
        async with connect(url, ssl=tls, additional_headers=bearer, proxy=None) as socket:
            await socket.recv()  # the welcome
            await socket.send(json.dumps({"jsonrpc": "2.0", "id": 1, "method": "task.get", "params": {"id": "t-1"}}))
            assert "Fix the login" in str(await socket.recv())

            await owner.read("member", "remove", "alice")
            with pytest.raises(ConnectionClosed):
                await socket.recv()
        assert "claudebench uninstall" in await alice.judge("ls")
