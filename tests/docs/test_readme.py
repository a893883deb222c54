"""The README describes the product, and its examples run."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.docs.newcomer import start_newcomer, write

from claudebench.cli.main import app

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")
FIRST_STEPS, SERVER_SECTION = README.split("## The server underneath")
COLUMNS_MAX = 120
PICTURE_BYTES_MAX = 200_000
BLOCK = re.compile(r"^```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SCRIPT = {
    "Explain in README.md": [[write("README.md", "Type make test."), "Explained."]],
    "Add a licence": [[write("LICENSE", "MIT"), "Added."]],
}


def test_the_readme_fits_a_screen() -> None:
    """It has lines of ordinary length, and two small pictures."""
    lines = README.splitlines()
    sizes = [(ROOT / path).stat().st_size for path in re.findall(r"!\[.*\]\((.*)\)", README)]

    assert [line for line in lines if len(line) > COLUMNS_MAX] == []
    assert [size < PICTURE_BYTES_MAX for size in sizes] == [True, True]


def test_the_product_has_one_description() -> None:
    """The README, the help and the documentation begin with the package's description."""
    description = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["description"]

    for text in (README, app.help or "", (ROOT / "docs/index.md").read_text()):
        assert description in text.splitlines()[:3]


async def test_the_first_five_minutes(tmp_path: Path) -> None:
    """The commands merge a task into the user's branch, and those in the table of next steps succeed."""
    commands = [line for line in "".join(BLOCK.findall(FIRST_STEPS)).splitlines() if line.startswith("claudebench ")]
    next_steps = re.findall(r"\| `(claudebench (?!open).*)` \|", README)
    files = f"{write('todo.md', '- Add a licence')}; {write('Makefile', 'test: ; echo 1 passed')}"
    repository = f"git init -q shop; cd shop; {files}; git add .; git commit -qm Begin"
    async with start_newcomer(tmp_path / "ada", SCRIPT) as ada:
        code, printed = await ada.type("\n".join((repository, *commands, *next_steps)), tmp_path / "ada")

    assert code == 0, printed
    assert (tmp_path / "ada/shop/README.md").read_text() == "Type make test.\n"
    for text in ("+Type make test.", "t-2   landed", "nothing to undo", "2 M tokens for each task", "decision: deny"):
        assert text in printed


def test_the_handler_answers_over_http_and_mcp(tmp_path: Path) -> None:
    """Each of the example's two calls creates a task, and the log has both events."""
    _diagram, program, commands, *_ = BLOCK.findall(SERVER_SECTION)
    (tmp_path / "bugs.py").write_text(program)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        free_port = listener.getsockname()[1]
    environment = os.environ | {
        "HOME": str(tmp_path),
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    }

    printed = subprocess.check_output(
        ["sh", "-ec", commands.replace("7421", str(free_port))], cwd=tmp_path, env=environment, text=True
    )

    assert '{"task":"t-1"}' in printed
    assert re.findall(r"task\.created\s+(t-\d)", printed) == ["t-1", "t-2"], printed
