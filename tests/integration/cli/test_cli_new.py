"""`claudebench command new` creates a working app and overwrites nothing."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command

from claudebench.testing import serve

if TYPE_CHECKING:
    from subprocess import CompletedProcess

    from tests.integration.command_line import CommandResult

SOURCE = Path(__file__).parents[3] / "src"


def run_python(*args: str, cwd: Path) -> CompletedProcess[str]:
    """Run Python with the source folder on its path."""
    environment = {**os.environ, "PYTHONPATH": str(SOURCE)}
    return subprocess.run(
        [sys.executable, *args], cwd=cwd, env=environment, capture_output=True, text=True, timeout=120, check=False
    )


def new(*args: str, cwd: Path) -> CommandResult:
    """Run `claudebench command new`."""
    return asyncio.run(run_command(cwd, "command", "new", *args))


async def test_a_new_app_works_unchanged(tmp_path: Path) -> None:
    """A new app passes its own test, and a server that loads it serves its commands."""
    created = await run_command(tmp_path, "command", "new", "notes", "--directory", "apps", "--json")
    output = json.loads(created.out)
    folder = tmp_path / output["directory"]
    written = sorted(str(path.relative_to(tmp_path)) for path in folder.rglob("*") if path.is_file())
    tested = run_python("-m", "pytest", "-q", "-p", "no:cacheprovider", cwd=folder)

    assert (folder, written) == (tmp_path / "apps" / "notes", sorted(output["files"]))
    assert tested.returncode == 0, tested.stdout
    assert "2 passed" in tested.stdout

    app = str(tmp_path / output["app"])
    async with serve(tmp_path / "data", "--app", app) as server, server.client() as client:
        added = await client.post("/notes/add", b'{"text":"hello"}')
        listed = await client.post("/notes/list", b"{}")
    assert (added.status, added.json, listed.json) == (200, {"number": 1}, {"entries": ["hello"]})


def test_a_created_directory_is_reported(tmp_path: Path) -> None:
    """`--directory` creates a missing folder and reports it."""
    first, second = (new(name, "--directory", "some/where", cwd=tmp_path).out.splitlines() for name in ("one", "two"))

    assert first[:2] == ["created the directory some/where", "some/where/one/README.md"]
    assert second[0] == "some/where/two/README.md"


def test_an_existing_folder_is_not_overwritten(tmp_path: Path) -> None:
    """An existing folder is left unchanged, even if it is empty."""
    (tmp_path / "notes").mkdir()
    refused = new("notes", cwd=tmp_path)

    assert (refused.code, refused.out) == (5, "")
    assert refused.err == "claudebench: notes exists already; nothing was written\n"
    assert list(tmp_path.rglob("*")) == [tmp_path / "notes"]


@pytest.mark.parametrize(
    ("name", "complaint"),
    [
        ("Notes", "is not a package name"),
        ("../notes", "is not a package name"),
        ("class", "is not a package name"),
        ("a" * 41, "is not a package name"),
        ("task", "is reserved; choose another one, such as my_task"),
        ("hooks", "is reserved"),
        ("json", "is reserved"),
        ("tests", "is reserved"),
        ("msgspec", "a module named 'msgspec' is already installed"),
    ],
)
def test_an_unusable_name_is_refused(tmp_path: Path, name: str, complaint: str) -> None:
    """A name that cannot be a package or is reserved is a usage error, and no file is written."""
    refused = new(name, cwd=tmp_path)

    assert refused.code == 2
    assert complaint in refused.err
    assert not list(tmp_path.rglob("*"))
