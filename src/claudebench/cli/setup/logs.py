"""`claudebench logs`: prints the log of the server on this machine."""

from __future__ import annotations

import json as jsonlib
import os
import time
from collections import deque
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

import click

from claudebench.agents.programs.server_start import LOG_FILE, REMEMBERED, ServerStarter
from claudebench.cli import output
from claudebench.cli.parsing.options import data_dir_option, example, json_option
from claudebench.cli.setup.background import POLL_S
from claudebench.errors import NotFound
from claudebench.settings import load

if TYPE_CHECKING:
    from collections.abc import Generator
    from typing import BinaryIO


@click.command(epilog=example("claudebench logs --follow"))
@click.option("--lines", "-n", type=click.IntRange(min=0), default=50, show_default=True, help="How many of the last.")
@click.option("--follow", "-f", is_flag=True, help="Also print new lines, until Ctrl-C.")
@data_dir_option
@json_option
def logs(lines: int, follow: bool, data_dir: str | None, json: bool) -> None:
    """Print the last lines of the log of the server on this machine. With --json, one object for each line."""
    folder = load(data_dir=data_dir).data_dir
    path = Path(ServerStarter(folder).read(REMEMBERED).get("options", {}).get("log_file") or folder / LOG_FILE)
    if not path.exists():
        raise NotFound(f"there is no log at {path}; a server in the foreground writes it to its terminal")
    last: deque[bytes] = deque(maxlen=lines)
    with suppress(FileNotFoundError), Path(f"{path}.1").open("rb") as former:
        last.extend(former)
    with path.open("rb") as file:
        last.extend(file)
        for line in chain(last, _follow(file, path) if follow else ()):
            _print_line(line.decode(errors="replace").rstrip(), json=json)


def _follow(file: BinaryIO, path: Path) -> Generator[bytes]:
    """Yield new lines without end, also after the server has renamed the full file."""
    while True:
        with file:
            while not path.exists() or os.path.samestat(os.fstat(file.fileno()), path.stat()):
                yield from file
                time.sleep(POLL_S)
            yield from file
        file = path.open("rb")


def _print_line(line: str, *, json: bool) -> None:
    fields = {"event": line}  # such as an error of the start
    with suppress(ValueError):
        fields = jsonlib.loads(line) if line.startswith("{") else fields
    if json:
        output.print_json(fields)
        return
    first = [str(fields.pop(name)) for name in ("timestamp", "level", "event") if name in fields]
    output.print_text(" ".join([*first, *(f"{name}={value}" for name, value in fields.items())]))
