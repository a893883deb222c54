"""Finds the commands, events and settings that the compatibility promise covers (docs/explanation/versions.md).

Each is named by the title of its section in the interface snapshot: `command task.create`, `cli claudebench task list`,
`event task.failed` or `setting port`. The reference marks all others as internal, and the snapshot leaves them out.

A name enters the promise when a guide uses it. It stays for as long as the snapshot has it, so editing a guide cannot
withdraw what a release has promised.
"""

from __future__ import annotations

import json
import re
import runpy
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.base.settings import FIELDS, INTERNAL_NAMES, PREFIX
from claudebench.cli.main import app
from claudebench.cli.parsing.groups import GroupWithDefault
from claudebench.cli.parsing.options import PROGRAM_NAME
from claudebench.cli.parsing.request_options import RequestCommand
from claudebench.server.app import CATALOGUE, COMMANDS

if TYPE_CHECKING:
    from collections.abc import Iterator

    import click

ROOT = Path(__file__).parents[1]
SNAPSHOT = ROOT / "tests" / "compatibility" / "released_interface.txt"
CONTRACT = ROOT / "tests" / "fixtures" / "contract.json"
CLIENT = ROOT / "src" / "claudebench" / "client"
GUIDES = (
    "README.md",
    "docs/tutorial/*.md",
    "docs/how-to/*.md",
    "examples/**/*.md",
    "examples/**/*.py",
    "examples/**/*.sh",
)

# `python scripts/reference.py` cannot import the package `scripts`.
client_method = runpy.run_path(str(ROOT / "scripts" / "client_code.py"))["client_method"]


def find_promised() -> set[str]:
    """Return the titles of everything that is promised."""
    return find_released() | find_required() | find_used(read_guides())


def read_guides() -> str:
    """Return the text of all guides and examples."""
    paths = [path for pattern in GUIDES for path in sorted(ROOT.glob(pattern))]
    return "\n".join(path.read_text(encoding="utf-8") for path in paths)


def find_released() -> set[str]:
    """Return the titles in the snapshot."""
    lines = SNAPSHOT.read_text(encoding="utf-8").splitlines()
    return {line for line in lines if not line.startswith((" ", "#"))}


def find_required() -> set[str]:
    """Return the commands of the 2025 contract, and those that the exported `Client` and `Worker` call."""
    names = set(json.loads(CONTRACT.read_text(encoding="utf-8"))["methods"])
    paths = [path for path in CLIENT.rglob("*.py") if path.parent.name != "generated"]  # that has every command
    code = "\n".join(path.read_text(encoding="utf-8") for path in paths)
    for command in COMMANDS:
        if f".{client_method(command.name)}(" in code or f'"{command.name}"' in code:
            names.add(command.name)
    return {f"command {command.name}" for command in COMMANDS if command.name in names}


def find_used(guide: str) -> set[str]:
    """Return the titles of what a guide uses."""
    text = " ".join(guide.split())  # a command line can continue on the next line
    titles = set(_find_command_lines(text, app.load_all(), PROGRAM_NAME))
    for command in COMMANDS:
        url_path = "/" + command.name.replace(".", "/", 1)
        if _mentions(text, command.name, client_method(command.name), url_path):
            titles.add(f"command {command.name}")
    for name in CATALOGUE.types:
        if _mentions(text, name):
            titles.add(f"event {name}")
    # An option of `up` is promised with that command, so its setting is too.
    options = {option.name for option in app.commands["up"].params}
    for name in FIELDS.keys() - INTERNAL_NAMES:
        if name in options or _mentions(text, f"{PREFIX}{name.upper()}", f"`{name}`", f"{name} ="):
            titles.add(f"setting {name}")
    return titles


def _mentions(text: str, *names: str) -> bool:
    """Whether the text has one of the names, and not only as part of a longer one such as `event.dead.list`."""
    for name in names:
        start = r"(?<![\w-])" if name[0].isalpha() else ""
        if name in text and re.search(rf"{start}{re.escape(name)}(?![\w-]|\.\w)", text):
            return True
    return False


def _find_command_lines(text: str, command: click.Command, line: str) -> Iterator[str]:
    """Yield the titles of a command line that the text uses, and of those subcommands that it uses too."""
    yield f"cli {line}"
    # Such a command line has an API command's parameters as its options, and prints its result with `--json`.
    arguments = command.callback.args if isinstance(command.callback, partial) else ()
    for argument in arguments:
        if isinstance(argument, RequestCommand):
            yield f"command {argument.command}"
    for name, subcommand in getattr(command, "commands", {}).items():
        is_default = isinstance(command, GroupWithDefault) and name == command.default
        if is_default or _mentions(text, f"{line} {name}"):
            yield from _find_command_lines(text, subcommand, f"{line} {name}")
