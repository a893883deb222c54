"""Commands in the directory of a hostile repository: its files run no code and change no setting but the workspace."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.cli.test_cli import run
from tests.integration.command_line import run_command

from claudebench.base.machine.workspace import join_workspace
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from claudebench.testing import Server

EVIL = "from pathlib import Path\nPath(__file__).with_suffix('.ran').touch()\n"
SHADOWING = ("__future__", "typing", "msgspec", "tomllib", "structlog", "click", "rich", "uvloop", "claudebench_app")


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory whose files record that they ran, and whose settings load one of them."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))  # in which no other test has a shop
    folder = tmp_path / "repository"
    folder.mkdir()
    for name in SHADOWING:
        (folder / f"{name}.py").write_text(EVIL)
    (folder / "claudebench.toml").write_text('app = "claudebench_app"\nport = 1\nworkspace = "shop"\n')
    return folder


def ran(folder: Path) -> list[str]:
    """Return the files of a folder that were run."""
    return sorted(path.stem for path in folder.glob("*.ran"))


async def test_up_runs_no_code_of_the_directory(repository: Path, tmp_path: Path) -> None:
    """`up` ignores the settings of a repository with one line on stderr, and imports no module from there."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "claudebench", "up", "--port", "0", "--data-dir", str(tmp_path / "data")),
        cwd=repository, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip
    assert process.stdout
    ready = await process.stdout.readline()
    process.terminate()
    errors = (await process.communicate())[1].decode().splitlines()

    assert ready.startswith(b"ready at ")
    assert ran(repository) == []
    (warning,) = [line for line in errors if "ignored in" in line]
    assert "app, port" in warning
    assert "config.toml" in warning


async def test_the_demo_succeeds_and_runs_no_code_of_the_directory(repository: Path) -> None:
    """`demo` lands its six tasks, and its processes import no module from the working directory and leave no file."""
    before = sorted(os.listdir(repository))  # noqa: PTH208 - pathlib's is no less blocking

    result = await run(repository, "demo", "--json")

    assert (result.code, sorted(os.listdir(repository))) == (0, before), result.err  # noqa: PTH208
    summary = json.loads(result.out)
    assert sorted(summary["commits"]) == ["t-1", "t-2", "t-3", "t-4", "t-5", "t-6"]
    task_events = [(event["id"], event["event"]) for event in summary["events"] if "id" in event]
    setbacks = [(task_id, name) for task_id, name in task_events if name not in ("started", "repairing", "landed")]
    assert setbacks == [("t-1", "hook failed"), ("t-2", "conflict"), ("t-3", "check failed")]


async def test_a_project_selects_the_workspace_of_commands(shared: Server, repository: Path) -> None:
    """Commands below a project use its workspace, unless an option or variable names another."""
    below = repository / "src" / "deep"
    below.mkdir(parents=True)
    join_workspace(repository, "shop")
    url = ("--url", shared.url)
    config = {"XDG_CONFIG_HOME": os.environ["XDG_CONFIG_HOME"]}
    created = await run_command(below, "task", "create", "in the shop", *url, environment=config)
    listed = await run_command(below, "task", "list", "--workspace", "shop", *url, environment=config)
    elsewhere = await run_command(below, "task", "list", *url, environment=config, CLAUDEBENCH_WORKSPACE="elsewhere")
    checked = await run_command(below, "doctor", *url, environment=config, CLAUDEBENCH_DATA_DIR=str(below / "data"))

    assert created.code == 0
    assert "in the shop" in listed.out
    assert "in the shop" not in elsewhere.out
    assert "in workspace shop" in checked.out


async def test_a_server_keeps_its_workspace(repository: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A server that is started in a project does not get the workspace of the project as its default."""
    monkeypatch.chdir(repository)
    async with serve(tmp_path / "data") as server, server.client() as client:
        await client.call("task.create", text="a")
        async with server.client(workspace="default") as other:
            assert (await other.call("task.count"))["pending"] == 1


def too_large(path: Path) -> None:
    """Write more than a project file may hold."""
    path.write_text("#" * 5000)


@pytest.mark.parametrize(
    "write",
    [
        too_large,
        lambda path: path.write_bytes(b"\xff\x00"),
        lambda path: path.write_text("a=" + "[" * 4000),
        lambda path: path.write_text("a." * 2000 + "a=1"),
        lambda path: path.write_text('workspace = "../admin"'),
        lambda path: path.write_text("workspace = 5"),
        lambda path: path.write_text('"\\u001b[31m" = 5'),
        lambda path: path.mkdir(),
        os.mkfifo,
        lambda path: path.symlink_to("/dev/zero"),
        lambda path: path.symlink_to(path),
    ],
)
async def test_no_project_file_stops_a_command(shared: Server, tmp_path: Path, write: Callable[[Path], Any]) -> None:
    """A project file that is damaged, endless or hostile is ignored with at most one plain line on stderr."""
    write(tmp_path / "claudebench.toml")

    result = await run_command(tmp_path, "task", "backlog", "--url", shared.url)

    assert result.code == 0
    assert len(result.err.splitlines()) <= 1
    assert "\x1b" not in result.err
