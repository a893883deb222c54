"""The official Python SDK as the client, over HTTP and over stdio, with and without a handshake."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from claudebench.agents.programs import mcp_stdio

if TYPE_CHECKING:
    from claudebench.testing import Server


@pytest.mark.parametrize("mode", ["legacy", "auto"])
@pytest.mark.parametrize("transport", ["http", "stdio"])
async def test_the_official_client_uses_the_tools(shared: Server, tmp_path: Path, transport: str, mode: str) -> None:
    """The client finds the tools and the instructions, calls a tool, and reads its errors."""
    from mcp import Client, StdioServerParameters  # takes seconds, so other test processes must not import it
    from mcp.types import TextContent

    program = ["-I", "-S", str(Path(mcp_stdio.__file__)), "--agent", "sdk", "--url", shared.url]
    stdio = StdioServerParameters(command=sys.executable, args=program, env={"HOME": str(tmp_path)})
    async with Client(f"{shared.url}/mcp" if transport == "http" else stdio, mode=mode) as client:
        tools = {tool.name for tool in (await client.list_tools()).tools}
        listed = await client.call_tool("list_tasks", {})
        refused = await client.call_tool("finish_task", {"outcome": "finished"})

        assert client.protocol_version == ("2025-11-25" if mode == "legacy" else "2026-07-28")
        assert "next_task" in (client.instructions or "")
    assert tools == {"add_tasks", "answer_task", "finish_task", "list_tasks", "next_task", "comment_task"}
    assert (listed.is_error, refused.is_error) == (False, True)
    assert listed.structured_content
    assert isinstance(refused.content[0], TextContent)
    assert "must be one of completed, " in refused.content[0].text
