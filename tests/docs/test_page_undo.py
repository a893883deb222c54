"""The page about undo, typed as printed."""

from __future__ import annotations

import re
import shlex
import tomllib
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.support.git import create_repository, git
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import LINES, Developer, run_shell, write_files

from claudebench.base.machine.workspace import find_workspace
from claudebench.base.settings import Settings
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import Server

PAGE = (Path(__file__).parents[2] / "docs/how-to/undo.md").read_text(encoding="utf-8")
COMMANDS = "".join(re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)).splitlines()
TABLE, PLAN, *_ = re.findall(r"```text\n(.*?)```", PAGE, re.DOTALL)


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server whose calls wait long for their snapshots."""
    async with serve(tmp_path / "data", env=PATIENT_SNAPSHOTS) as running:
        yield running


async def test_the_commands_of_the_page_work(server: Server, tmp_path: Path) -> None:
    """After the accident of the page, each command succeeds, and the list and the plan are as shown."""
    shop = create_repository(tmp_path / "shop")
    write_files(shop, {"src/app.py": LINES, "src/auth.py": LINES})
    git(shop, "add", ".")
    git(shop, "commit", "--quiet", "--message=shop")
    write_files(shop, {".env": "KEY=1\n", "node_modules/a.js": "", **{f"docs/{n}.md": "text" for n in range(18)}})
    async with server.client(workspace=find_workspace(shop)) as client:
        await client.call("task.create", text="Tidy up")
        claude = await Developer(client, shop).join()
        await claude.use("next_task")
        await claude.execute("git clean -fdx")
        await claude.execute("sed -i.old 3d src/*.py && rm src/*.old")  # the form that macOS also has
        await claude.use("finish_task", outcome="completed", summary="Tidy")
        await run_shell(shop, "tail -n +5 src/app.py > new && mv new src/app.py")
        codex = await Developer(client, shop, "codex").join()
        await codex.execute("echo more >> src/auth.py")
        await codex.hook("Stop")

    results = [await run_command(shop, *shlex.split(line)[1:], CLAUDEBENCH_URL=server.url) for line in COMMANDS]

    listed, planned = results[:2]
    assert [each.code for each in results] == [0] * len(COMMANDS)
    cells = [cell for line in TABLE.splitlines() for cell in re.split(" {2,}", line)]
    assert [cell for cell in cells if cell not in listed.out and not re.match(r"\d min|sed", cell)] == []
    assert (planned.out + planned.err).startswith(PLAN.partition("Change 20 files?")[0])
    assert "20 files" in planned.err
    assert (shop / "docs/17.md").exists()


def test_the_settings_of_the_page_are_the_defaults() -> None:
    """The block of settings has the real names and defaults."""
    shown = tomllib.loads(re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)[0])

    assert shown == {name: getattr(Settings(), name) for name in shown}
