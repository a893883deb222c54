"""The commands and the program of the page about fleets, as printed."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command

from claudebench.server.app import CATALOGUE

if TYPE_CHECKING:
    from claudebench.testing import Server

PAGE = (Path(__file__).parents[2] / "docs" / "how-to" / "fleet.md").read_text()
COMMAND = re.compile(r"^(?:.*\| `)?claudebench ((?!up|drill|init|stop|open).*?)(?:` \|)?$", re.MULTILINE)
MESH_SECTION = re.compile(r"## Run in a service mesh.*?\n(?=## )", re.DOTALL)  # tests/fleet runs its commands
pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_the_commands_of_the_page_run(shared: Server, tmp_path: Path) -> None:
    """Each printed command succeeds, in the order of the page."""
    variables = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": uuid4().hex}
    await run_command(tmp_path, "task", "create", "so that the workspace exists", environment=variables)
    commands = [shlex.split(command) for command in COMMAND.findall(MESH_SECTION.sub("", PAGE))]
    assert len(commands) == 5
    for words in commands:
        result = await run_command(tmp_path, *words, environment=variables)
        assert result.code == 0, (words, result)


async def test_sites_copy_their_values(shared: Server, tmp_path: Path) -> None:
    """The printed program copies in both directions, also repeatedly. Both sites end with the merged value."""
    (program,) = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    (tmp_path / "share.py").write_text(program)
    sites = [uuid4().hex, uuid4().hex]

    async def copy(source: str, target: str) -> None:
        urls = [f"{shared.url}/w/{site}" for site in (source, target)]
        process = await asyncio.create_subprocess_exec(
            sys.executable, "share.py", "prices", *urls, cwd=tmp_path, env=os.environ | {"HOME": str(tmp_path)}
        )
        assert await process.wait() == 0

    async with shared.client(workspace=sites[0]) as lyon, shared.client(workspace=sites[1]) as oslo:
        for client, site in ((lyon, "lyon"), (oslo, "oslo")):
            await client.call("state.sync", key="prices", data={site: 1}, expectedVersion=0, site=site)
        await copy(*sites)
        siblings = (await oslo.call("state.get", key="prices"))["siblings"]
        assert {each["site"]: each["data"] for each in siblings} == {"lyon": {"lyon": 1}, "oslo": {"oslo": 1}}
        await oslo.call("state.sync", key="prices", merge="union")
        await copy(*sites)
        await copy(*reversed(sites))
        values = [(await client.call("state.get", key="prices"))["data"] for client in (lyon, oslo)]
        assert values == [{"lyon": 1, "oslo": 1}] * 2


async def test_the_events_of_the_page_exist() -> None:
    """Each event in the table of repairs is declared."""
    rows = [line.rpartition(" | ")[2] for line in PAGE.splitlines() if re.search(r"\| `\w+\.\w+`", line)]
    events = {name for row in rows for name in re.findall(r"`(\w+\.\w+)`", row)}
    assert len(events) >= 10
    assert events <= CATALOGUE.types.keys()
