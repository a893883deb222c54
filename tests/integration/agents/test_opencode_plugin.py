"""The plugin for OpenCode throws an error for a denied call, and for one that nothing has checked."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import pytest
from tests.support.stream_server import stream_server

from claudebench.agents.adapters.opencode.settings import add
from claudebench.agents.setup.server_link import ServerLink

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("node"),
]
CALL = """
const { default: plugin } = await import(process.argv[2])
const hooks = await plugin.server({ directory: process.cwd() })
const call = { tool: process.argv[4], sessionID: "s-1", callID: "c-1" }
await hooks["tool.execute.before"](call, { args: { command: process.argv[3] } }).then(
  () => console.log("allowed"), (error) => console.log(error.message))
process.exit()
"""


async def call_bash(
    folder: Path, port: int, command: str, *, tool: str = "bash", runtime: str | Path = "node", **variables: str
) -> str:
    """Return `allowed`, or the error with which the plugin stops a call. `tool` can be another one than bash."""
    plugin = folder / "plugin.mjs"
    plugin.write_text(add("", ServerLink(f"http://127.0.0.1:{port}")))
    script = folder / "call.mjs"
    script.write_text(CALL)
    process = await asyncio.create_subprocess_exec(
        *(runtime, script, plugin, command, tool), env=os.environ | variables, stdout=asyncio.subprocess.PIPE
    )
    return (await process.communicate())[0].decode().strip()


async def test_the_server_decides(shared: Server, tmp_path: Path) -> None:
    """A dangerous call is stopped with the reason, and an ordinary one runs."""
    assert await call_bash(tmp_path, shared.port, "ls") == "allowed"
    assert "home" in await call_bash(tmp_path, shared.port, "rm -rf ~")


async def test_only_reading_is_allowed_while_the_server_is_away(tmp_path: Path) -> None:
    """Without a server, tools that only read can run, and others are stopped."""
    assert await call_bash(tmp_path, 9, "", tool="read") == "allowed"
    assert "claudebench up --detach" in await call_bash(tmp_path, 9, "ls")


@pytest.mark.parametrize("body", [b"<html>", b"[]", b"null", b"5", b'{"ok":true}', b'"text"'])
async def test_another_program_on_the_port_allows_nothing(tmp_path: Path, body: bytes) -> None:
    """A call is stopped if the reply comes from a program that is no ClaudeBench server."""

    async def send(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        await writer.drain()
        writer.close()

    async with stream_server(send) as port:
        error = await call_bash(tmp_path, port, "ls")

    assert "claudebench up --detach" in error
