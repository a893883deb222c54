"""The README describes the product, and its examples run."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

from tests.docs.newcomer import start_newcomer, write

from claudebench.cli.main import EPILOG, FIRST_HELP, app

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")
BACKLOG, SERVER = README.split("## Use the server")
FIRST_STEPS, STEERING = BACKLOG.split("### Steer")
LINES_MAX = 159
COLUMNS_MAX = 120
PICTURE_BYTES_MAX = 210_000
BLOCK = re.compile(r"^```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SCRIPT = {
    "Explain in README.md": [[write("README.md", "Type make test."), "Explained."]],
    "Add a licence": [[write("LICENSE", "MIT"), "Added."]],
}


def test_the_readme_fits_a_screen() -> None:
    """It is short, and has lines of ordinary length, and two small pictures."""
    lines = README.splitlines()
    sizes = [(ROOT / path).stat().st_size for path in re.findall(r"!\[.*\]\((.*)\)", README)]

    assert len(lines) <= LINES_MAX
    assert [line for line in lines if len(line) > COLUMNS_MAX] == []
    assert [size < PICTURE_BYTES_MAX for size in sizes] == [True, True]


def test_the_product_has_one_description() -> None:
    """The README, the help and the documentation begin with the package's description."""
    description = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["description"]

    for text in (README, app.help or "", (ROOT / "docs/index.md").read_text()):
        assert description in " ".join(" ".join(text.splitlines()[:4]).split())


async def test_the_first_five_minutes(tmp_path: Path) -> None:
    """The commands merge a task into the user's branch, and those in the table of next steps succeed."""
    commands = [line for line in "".join(BLOCK.findall(FIRST_STEPS)).splitlines() if line.startswith("claudebench ")]
    next_steps = re.findall(r"\| `(claudebench (?!open).*)` \|", FIRST_STEPS)
    files = f"{write('todo.md', '- Add a licence')}; {write('Makefile', 'test: ; echo 1 passed')}"
    repository = f"git init -q shop; cd shop; {files}; git add .; git commit -qm Begin"
    async with start_newcomer(tmp_path / "ada", SCRIPT) as ada:
        code, printed = await ada.type("\n".join((repository, *commands, *next_steps)), tmp_path / "ada")

    assert code == 0, printed
    assert (tmp_path / "ada/shop/README.md").read_text() == "Type make test.\n"
    for text in ("+Type make test.", "t-2   landed", "nothing to undo", "2 M tokens for each task"):
        assert text in printed


async def test_the_steering_commands(tmp_path: Path) -> None:
    """The table's commands correct, try, reject, merge and drop changes, choose a model, and start a background run."""
    commands = re.findall(r"`(claudebench [^`]*)`", STEERING)
    comment, try_, reject, merge, drop, _web, work, detach, _pull_requests = commands
    work += " --until-empty --check true"
    tasks = [f"claudebench task create '{text}'" for text in ("Fix the race", "Add a licence", "Explain in README.md")]
    repository = "git init -q shop; cd shop; git commit -q --allow-empty -m Begin"
    script = {**SCRIPT, "Fix the race": [[write("race", "fixed"), "Fixed."]]}
    script["Add a licence"] = [*SCRIPT["Add a licence"], [write("test_licence", "MIT"), "Tested."]]
    async with start_newcomer(tmp_path / "ada", script) as ada:
        decisions = (f"{try_} -- git cat-file -e HEAD:LICENSE", reject, work, f"{merge} --yes", f"{drop} --yes")
        lines = (repository, "claudebench init", *tasks, comment, work, *decisions, detach, "claudebench work --stop")
        code, printed = await ada.type("\n".join(lines), tmp_path / "ada")

    assert code == 0, printed
    assert sorted(path.name for path in (tmp_path / "ada/shop").glob("[!.]*")) == ["LICENSE", "test_licence"]


async def test_the_example_of_the_server(tmp_path: Path) -> None:
    """The commands switch a pattern, let a worker do a task, and show the task's events."""
    async with start_newcomer(tmp_path / "ada", {}) as ada:
        code, printed = await ada.type("".join(BLOCK.findall(SERVER)), tmp_path / "ada")

    assert code == 0, printed
    for text in ("centralized", "task.created", "task.claimed", "task.completed"):
        assert text in printed


def test_the_first_help_names_the_groups_of_the_server() -> None:
    """One line of the first help names commands that exist, and that it does not list otherwise."""
    (line,) = (line for line in EPILOG.splitlines() if line.startswith("The server:"))
    names = set(line.removeprefix("The server:").replace(",", " ").split())

    assert {"event", "fleet", "server"} <= names <= app.commands.keys() - FIRST_HELP
