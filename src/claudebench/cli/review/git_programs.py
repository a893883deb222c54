"""Runs the user's pager and editor, chosen and started as git does it."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import sys
from typing import TYPE_CHECKING

from claudebench.base.machine.git import run_git
from claudebench.cli import output
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path

PAGER_DEFAULTS = {"LESS": "FRX", "LV": "-c"}  # keep colours, and do not page a single screen
CANNOT_RUN = (126, 127)  # the shell's exit codes


def find_pager() -> str:
    """Return the shell command with which `git diff` would page, or ''."""
    if not sys.stdout.isatty():
        return ""
    for_diff = _read_git("config", "--type=bool-or-str", "pager.diff")
    if for_diff == "false":
        return ""
    override = () if for_diff in {"", "true"} else ("-c", f"core.pager={for_diff}")
    pager = _read_git(*override, "var", "GIT_PAGER")
    return "" if pager == "cat" else pager


def wants_colour(*, is_paged: bool) -> bool:
    """Return whether `git diff` would use colours on a terminal."""
    if is_paged and _read_git("config", "--type=bool", "color.pager") == "false":
        return False
    return _read_git("config", "--get-colorbool", "color.diff", "true") != "false"


def page(pager: str, text: str) -> bool:
    """Show a text in a pager until the user leaves it. Return False if the pager cannot be started."""
    columns = str(shutil.get_terminal_size().columns)  # a pager within a pipeline cannot find out the width
    environment = {**PAGER_DEFAULTS, "COLUMNS": columns, **os.environ}
    code = _run_in_foreground(pager, text.encode(sys.stdout.encoding, errors="replace"), environment)
    return code not in CANNOT_RUN


def edit(file: Path) -> None:
    """Open a file in git's editor and wait. Raise `SettingsError` if there is no editor, or if it fails."""
    editor = _read_git("var", "GIT_EDITOR")
    if not editor:
        raise SettingsError("there is no editor; set the variable EDITOR")
    output.print_note("waiting for your editor to close the file")
    if code := _run_in_foreground(f"{editor} {shlex.quote(str(file))}", None, dict(os.environ)):
        raise SettingsError(f"the editor `{editor}` ended with exit code {code}, so nothing was sent")


def _run_in_foreground(command: str, stdin: bytes | None, environment: dict[str, str]) -> int:
    # Ctrl-C belongs to the program: in less, it ends a search. Both we and the shell must outlast it.
    previous = signal.signal(signal.SIGINT, lambda *_: None)
    shell = ["/bin/sh", "-c", f"trap : INT; {command}"]
    try:
        return subprocess.run(shell, input=stdin, env=environment, check=False).returncode  # noqa: S603
    finally:
        signal.signal(signal.SIGINT, previous)


def _read_git(*arguments: str) -> str:
    """Return git's output, or '' if it fails. It gets all the user's variables, which choose the programs."""
    try:
        process = run_git(".", *arguments, env=os.environ)
    except OSError:
        return ""
    return os.fsdecode(process.stdout).strip()
