"""Tests the configuration and the request on the page about MCP clients."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.testing import Server

PAGE = (Path(__file__).parents[2] / "docs/how-to/manual-setup.md").read_text(encoding="utf-8")


def run(command: list[str], folder: Path, text: str = "") -> str:
    """Run a program and return its output."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {"PATH": path, "HOME": str(folder)}
    return subprocess.run(command, input=text, capture_output=True, env=environment, text=True, check=True).stdout


async def test_the_configured_program_has_the_listed_tools(shared: Server, tmp_path: Path) -> None:
    """The program in the configuration lists exactly the tools that the page explains."""
    settings = json.loads(re.findall(r"```json\n(.*?)```", PAGE, re.DOTALL)[0])["mcpServers"]["claudebench"]
    request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/list"})
    reply = json.loads(run([settings["command"], *settings["args"], "--url", shared.url], tmp_path, request + "\n"))

    assert {tool["name"] for tool in reply["result"]["tools"]} == set(re.findall(r"^\| `(\w+)`", PAGE, re.MULTILINE))


async def test_the_request_over_http_works(shared: Server, tmp_path: Path) -> None:
    """The session that the headers name can use the tools."""
    (line,) = re.findall(r"```sh\n(curl .*?)```", PAGE, re.DOTALL)
    command = shlex.split(line.replace("\\\n", "").replace("http://127.0.0.1:7420", shared.url))
    result = json.loads(run(command, tmp_path))["result"]

    assert "isError" not in result
