"""Runs the examples of the page about commands of your own."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from mcp import Client, StdioServerParameters

from claudebench import ClaudeBenchError
from claudebench.testing import serve

ROOT = Path(__file__).parents[2]
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PAGE = "docs/how-to/own-handlers.md"


def blocks(path: str, holds: str) -> dict[str, str]:
    """Return the blocks of a document that hold a text, the first of each language."""
    found = BLOCK.findall((ROOT / path).read_text(encoding="utf-8"))
    return {language: text for language, text in reversed(found) if holds in text}


def run_shell(line: str, folder: Path, environment: dict[str, str]) -> str:
    return subprocess.check_output(["sh", "-c", line], cwd=folder, env=environment, text=True)


async def test_the_first_command_is_served_wherever_the_page_calls_it(tmp_path: Path) -> None:
    """The command line, curl, `claudebench mcp`, the program that `init` installs and `/mcp` all return its reply."""
    (tmp_path / "standup.py").write_text(blocks(PAGE, "team.standup")["python"])
    _, start, *calls = blocks(PAGE, "team.standup")["sh"].splitlines()
    tool_call = blocks(PAGE, "tools/call")["sh"].strip()
    expected = {"doing": {"write the docs": "w"}}
    assert start == "claudebench up --detach --app standup.py"

    async with serve(tmp_path / "data", "--app", str(tmp_path / "standup.py")) as server, server.client() as client:
        await client.call("system.register", instanceId="w", roles=[])
        await client.call("task.create", text="write the docs")
        await client.call("task.claim", instanceId="w")
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "CLAUDEBENCH_DATA_DIR": str(server.data_dir),
        }

        async def run(line: str) -> str:
            return await asyncio.to_thread(run_shell, line.replace("localhost:7420", server.url), tmp_path, environment)

        assert [json.loads(await run(line)) for line in calls] == [expected, expected]
        reply = json.loads(await run(f"{tool_call} --url {server.url}"))
        assert reply["result"]["structuredContent"] == expected

        await run("claudebench init --agent claude-code --no-check")
        entry = json.loads((tmp_path / ".claude.json").read_text())["mcpServers"]["claudebench"]
        installed = StdioServerParameters(command=entry["command"], args=entry["args"], env=environment, cwd=tmp_path)
        for target in (installed, f"{server.url}/mcp"):
            async with Client(target) as agent:
                tools = {tool.name: tool.description for tool in (await agent.list_tools()).tools}
                assert tools["standup"] == "Show who works on what."
                assert (await agent.call_tool("standup", {})).structured_content == expected


async def test_a_missing_transport_is_named(tmp_path: Path) -> None:
    """The error for a command without the caller's transport names that transport, and suggests no command."""
    program = blocks(PAGE, "team.standup")["python"]
    (tmp_path / "standup.py").write_text(program.replace('"jsonrpc", ', ""))

    async with serve(tmp_path / "data", "--app", str(tmp_path / "standup.py")) as server, server.client() as client:
        with pytest.raises(ClaudeBenchError, match="is not served over jsonrpc") as refusal:
            await client.call("team.standup")

    assert "nearest" not in refusal.value.data


async def test_the_app_of_the_how_to_runs(tmp_path: Path) -> None:
    """Handler, store and script on the how-to page form a working app."""
    program = blocks(PAGE, "class Notes")["python"]
    package = tmp_path / "notes"
    (package / "scripts").mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "scripts" / "add.lua").write_text(blocks(PAGE, "-- add:")["lua"])
    (package / "handlers.py").write_text(
        "import msgspec\nfrom claudebench import *\n\n"
        "class Add(msgspec.Struct, forbid_unknown_fields=True):\n    text: str\n\n"
        f"class Added(msgspec.Struct):\n    number: int\n\n{program}"
    )

    app = str(package / "handlers.py")
    async with serve(tmp_path / "data", "--app", app) as server, server.client() as client:
        assert await client.call("notes.add", text="hello") == {"number": 1}
        assert (await client.call("event.list"))["events"][0]["type"] == "x.notes.added"
