"""Tests the commands of CONTRIBUTING.md."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.stores import python_path

from claudebench.testing import serve

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "CONTRIBUTING.md").read_text(encoding="utf-8")
SHELL = re.compile(r"^```sh\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def follow_page(root: Path) -> str:
    """Run the commands of the page in a copy of the sources, and return the command line of the new command."""
    section = PAGE.partition("## Add a domain\n")[2].partition("\n## ")[0]
    files, call = SHELL.findall(section)
    shutil.copytree(ROOT / "src", root / "src")  # with its compiled files
    subprocess.run(["/bin/sh", "-e", "-c", files], cwd=root, check=True)
    app = root / "src" / "claudebench" / "server" / "app.py"
    tasks = '        "core.domains.tasks",\n'
    app.write_text(app.read_text().replace(tasks, tasks + tasks.replace("tasks", "greetings")))
    return str(call)


async def test_add_a_domain(tmp_path: Path) -> None:
    """The domain that the page describes works."""
    line = follow_page(tmp_path).split()
    async with serve(tmp_path / "data", env=python_path(tmp_path / "src"), fresh=True) as server:
        command = (sys.executable, "-m", *line, "--url", server.url)
        called = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
        assert json.loads((await called.communicate())[0]) == {"text": "Hello, Ada"}
