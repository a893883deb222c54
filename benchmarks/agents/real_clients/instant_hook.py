"""The limit: one hook before each tool call, on the transport that ClaudeBench uses, which answers at once."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import sys
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from tests.integration.repositories import write_files

from claudebench.agents.adapters.codex.settings import HOOK_INPUTS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

REPLY = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}"
PLUGIN = """
async function send(...call) {
  const response = await fetch("URL", { method: "POST", body: JSON.stringify(call) })
  await response.json()
}
export default {
  id: "instant",
  server: async () => ({ "tool.execute.before": send }),
  setup: async (ctx) => void (await ctx.tool.hook("execute.before", (call) => send(call.input))),
}
"""


@asynccontextmanager
async def serve_instant_hook(home: Path, tally: Path) -> AsyncIterator[None]:
    """Add the hook to the settings of all clients, and serve it. Each call adds one byte to `tally`."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            while length := re.search(rb"(?i)content-length: (\d+)", await reader.readuntil(b"\r\n\r\n")):
                await reader.readexactly(int(length[1]))
                writer.write(REPLY)
                tally_file.write(b"\n")

    with tally.open("ab", buffering=0) as tally_file:
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            _write_settings(home, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/", tally)
            yield


def _write_settings(home: Path, url: str, tally: Path) -> None:
    line = f"echo >> {shlex.quote(str(tally))}; echo '{{}}'"  # the client's shell starts no program for it
    mcp_hook = {"type": "mcp_tool", "server": "instant", "tool": "hook", "input": HOOK_INPUTS["PreToolUse"]}
    gemini = json.loads((home / ".gemini/settings.json").read_text())
    gemini["hooks"] = {"BeforeTool": [{"hooks": [{"type": "command", "command": line}]}]}
    settings = {
        ".claude/settings.json": {"hooks": {"PreToolUse": [{"hooks": [{"type": "http", "url": url}]}]}},
        ".codex/hooks.json": {"hooks": {"PreToolUse": [{"hooks": [mcp_hook]}]}},
        ".copilot/hooks/instant.json": {"version": 1, "hooks": {"PreToolUse": [{"type": "command", "bash": line}]}},
        ".gemini/settings.json": gemini,
    }
    write_files(home, {name: json.dumps(content) for name, content in settings.items()})
    write_files(home, {".config/opencode/plugins/instant.js": PLUGIN.replace("URL", url)})
    arguments = ["-I", "-S", str(Path(__file__).with_name("instant_mcp.py")), str(tally)]
    with (home / ".codex/config.toml").open("a") as config:
        config.write("[mcp_servers.instant]\nrequired = true\n")
        config.write(f"command = {json.dumps(sys.executable)}\nargs = {json.dumps(arguments)}\n")
