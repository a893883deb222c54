"""A command that is declared once, and served over HTTP and as an MCP tool for coding agents.

Try it:         python examples/mcp_tool.py
On your server: claudebench stop; claudebench up --detach --app examples/mcp_tool.py
"""

import msgspec

from claudebench import Context, handler


class StandupRequest(msgspec.Struct, forbid_unknown_fields=True):
    limit: int = 100


class Standup(msgspec.Struct):
    doing: dict[str, str]


@handler("team.standup", changes=False, transports=frozenset({"http", "jsonrpc", "mcp"}))
async def standup(request: StandupRequest, context: Context) -> Standup:
    """Show who works on what."""
    page = await context.commands.task.list(status="in_progress", limit=request.limit)
    return Standup({task.text: task.assigned_to or "nobody" for task in page.tasks})


if __name__ == "__main__":  # a demonstration on a temporary server
    import asyncio
    import json
    from pathlib import Path
    from tempfile import TemporaryDirectory

    from claudebench.testing import serve

    async def demonstrate(data_dir: Path) -> None:
        async with serve(data_dir, "--app", __file__) as server, server.client() as client:
            await client.call("system.register", instanceId="ada", roles=[])
            await client.call("task.create", text="Write the docs")
            await client.call("task.claim", instanceId="ada")

            reply = await client.post("/team/standup", b"{}")
            print("POST /team/standup:", reply.body.decode())

            call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "standup"}}
            reply = await client.post("/mcp", json.dumps(call).encode())
            print("MCP tool standup:", reply.json["result"]["content"][0]["text"])

    with TemporaryDirectory() as folder:
        asyncio.run(demonstrate(Path(folder, "data")))
