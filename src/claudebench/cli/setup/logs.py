"""`claudebench logs`: prints the log of the server on this machine, or of a background run."""

from __future__ import annotations

import json as jsonlib
import os
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from claudebench.agents.programs.server_start import LOG_FILE, REMEMBERED, ServerStarter
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.parsing.options import data_dir_option, example, json_option
from claudebench.cli.setup.background import POLL_S
from claudebench.errors import NotFound
from claudebench.work.background_runs import find_run_folder

if TYPE_CHECKING:
    from collections.abc import Generator
    from typing import BinaryIO


@click.command(epilog=example("claudebench logs --follow"))
@click.option("--lines", "-n", type=click.IntRange(min=0), default=50, show_default=True, help="Number of lines.")
@click.option("--follow", "-f", is_flag=True, help="Also print new lines, until Ctrl-C.")
@click.option("--work", is_flag=True, help="Print the log of this repository's background run instead.")
@data_dir_option
@json_option
def logs(lines: int, follow: bool, work: bool, data_dir: str | None, json: bool) -> None:
    """Print the last lines of the local server's log. With --json, print one object per line."""
    folder = load(data_dir=data_dir).data_dir
    path = _find_run_log(folder) if work else _find_server_log(folder)
    last_lines: deque[bytes] = deque(maxlen=lines)
    # Read the previous, rotated log first, in case the current one has too few lines.
    with suppress(FileNotFoundError), Path(f"{path}.1").open("rb") as rotated_file:
        last_lines.extend(rotated_file)
    with path.open("rb") as file:
        last_lines.extend(file)
        for line in last_lines:
            _print_line(line, json=json)
        if follow:
            for line in _follow(file, path):
                _print_line(line, json=json)


def _find_server_log(data_dir: Path) -> Path:
    saved_options = ServerStarter(data_dir).read(REMEMBERED).get("options", {})
    path = Path(saved_options.get("log_file") or data_dir / LOG_FILE)
    if not path.exists():
        raise NotFound(f"there is no log at {path}; a server in the foreground writes it to its terminal")
    return path


def _find_run_log(data_dir: Path) -> Path:
    path = find_run_folder(data_dir).log
    if not path.exists():
        raise NotFound("this repository has had no background run; to start one, type: claudebench work --detach")
    return path


def _follow(file: BinaryIO, path: Path) -> Generator[bytes]:
    """Yield new lines forever. When the log is rotated, finish the old file and continue with the new one."""
    while True:
        with file:
            while not path.exists() or os.path.samestat(os.fstat(file.fileno()), path.stat()):
                yield from file
                time.sleep(POLL_S)
            yield from file
        file = path.open("rb")


def _print_line(raw_line: bytes, *, json: bool) -> None:
    """Print one JSON line of the log, as JSON or as `TIME LEVEL EVENT key=value ...`."""
    line = raw_line.decode(errors="replace").rstrip()
    fields = {"event": line}  # for a line that is not JSON, such as a startup error
    if line.startswith("{"):
        with suppress(ValueError):
            fields = jsonlib.loads(line)
    if json:
        output.print_json(fields)
        return
    words = [str(fields.pop(name)) for name in ("timestamp", "level", "event") if name in fields]
    words += [f"{name}={value}" for name, value in fields.items()]
    output.print_text(" ".join(words))
