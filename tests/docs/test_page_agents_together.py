"""The page about several agents in one repository, typed as printed."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from tests.integration.command_line import run_command
from tests.support.colleagues import Colleague
from tests.support.git import create_repository, git

from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from claudebench.testing import Server

PAGE = (Path(__file__).parents[2] / "docs/how-to/agents-together.md").read_text(encoding="utf-8")
COMMANDS = "".join(re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)).splitlines()
QUESTION = re.findall(r"```text\nq-1: .*?\n(.*?)```", PAGE, re.DOTALL)[0]
TABLES = re.findall(r"```text\n(?!q-1)(.*?)```", PAGE, re.DOTALL)
DIFFERS = re.compile(r"\d+ (s|min)|.*\[\.\.\.\]")


async def test_the_commands_of_the_page_work(server: Server, tmp_path: Path) -> None:
    """With two agents in a repository, each command succeeds, and the tables are as shown."""
    shop = create_repository(tmp_path / "shop")
    settings = {"CLAUDEBENCH_DATA_DIR": str(server.data_dir), "CLAUDEBENCH_URL": server.url}
    printed = ""
    async with server.client(workspace=find_workspace(shop)) as client:
        first = Colleague(client, shop)
        second = Colleague(client, shop, "codex")
        for line in COMMANDS:
            program, *arguments = shlex.split(line)
            if program == "git":
                git(shop, *arguments)
                continue
            if line == "claudebench agent lease list":
                await first.join()
                await second.join()
                await first.use("next_task")
                await first.edit("src/auth.py")
                await second.shell("git switch footer")
            result = await run_command(shop, *arguments, environment=settings)
            assert result.code == 0, f"{line}: {result.err}"
            printed += result.out

        told = (await first.shell("ls")).text

    for table in TABLES:
        header, *rows = [re.split(" {2,}", line) for line in table.splitlines()]
        assert "\t".join(header) in printed
        cells = {cell for row in rows for cell in row if not DIFFERS.fullmatch(cell)}
        assert [cell for cell in cells if cell not in printed] == []
    assert QUESTION in printed
    assert "Keep the old URL" in told
    assert "Leave the images to me" in told
