"""Runs the tour's command lines in a scratch folder, and shows them with their output."""

from __future__ import annotations

import shlex
import site
import subprocess
import sys
from contextlib import closing, contextmanager
from itertools import zip_longest
from textwrap import wrap
from time import monotonic, sleep
from typing import TYPE_CHECKING, TypeVar

import psutil

from claudebench.bench.demo import STEP_WITHIN_S, WIDTH, DemoFailed
from claudebench.bench.scratch_project import CLAUDEBENCH
from claudebench.bench.tour.scratch_folder import scratch_folder
from claudebench.testing.server import isolated_environment

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

T = TypeVar("T")
POLL_S = 0.05
INDENT = "  "
LOG_END_CHARS = 2_000
# These variables name the user's folders, their trace collector, and the session of an agent that runs the tour.
USER_VARIABLE_PREFIXES = ("XDG_", "GIT_", "OTEL_", "CLAUDE_")
# Both names mean this installation, whatever is on PATH. With `exec`, the program keeps the shell's process id.
SHELL_FUNCTIONS = f"""\
claudebench() {{ exec {shlex.join(CLAUDEBENCH)} "$@"; }}
python() {{ exec {shlex.quote(sys.executable)} "$@"; }}
"""


@contextmanager
def open_terminal(show: Callable[[str], None]) -> Iterator[TourTerminal]:
    """Provide a terminal in a new folder. At the end of the block, its processes and its folder are gone."""
    with scratch_folder() as folder, closing(TourTerminal(folder, show)) as terminal:
        yield terminal


class TourTerminal:
    """A shell whose home and working directory is `folder`, without the user's settings."""

    def __init__(self, folder: Path, show: Callable[[str], None]) -> None:
        """Prepare the environment. `show` receives each piece of output and displays it."""
        self.folder = folder
        self.show = show
        inherited = isolated_environment(folder)
        self.environment = {
            **{name: value for name, value in inherited.items() if not name.startswith(USER_VARIABLE_PREFIXES)},
            "HOME": str(folder),
            "TMPDIR": str(folder),
            "PYTHONUSERBASE": site.getuserbase(),  # `pip install --user` installs below the real home directory
        }
        self._logs: dict[subprocess.Popen[bytes], Path] = {}  # of the background processes that must not fail

    def run(self, line: str, *, exit_code: int = 0, is_shown: bool = True) -> str:
        """Show a command line, run it, and show and return its output. It must exit with `exit_code`."""
        if is_shown:
            self.show(f"$ {line}")
        process = self._launch(line, subprocess.PIPE)
        try:
            printed, _ = process.communicate(timeout=STEP_WITHIN_S)
        except subprocess.TimeoutExpired:
            raise DemoFailed(f"`{line}` has not ended within {STEP_WITHIN_S:.0f} s") from None
        text = printed.decode(errors="replace")
        if is_shown and text:
            self.show("\n".join(_format_output(text)))
        if process.returncode != exit_code:
            raise DemoFailed(f"`{line}` exited with {process.returncode} instead of {exit_code}")
        return text

    def start(self, line: str, *, is_shown: bool = True) -> subprocess.Popen[bytes]:
        """Start a command line in the background. `read_log` returns its output."""
        if is_shown:
            self.show(f"$ {line} &")
        log_path = self.folder / f"background-{monotonic()}.log"
        with log_path.open("wb") as log:
            process = self._launch(line, log.fileno())
        self._logs[process] = log_path
        return process

    def read_log(self, process: subprocess.Popen[bytes]) -> str:
        return self._logs[process].read_text(errors="replace")

    def kill(self, process: subprocess.Popen[bytes]) -> None:
        """Kill a background process, show the command for that, and wait until its children have ended too."""
        del self._logs[process]
        children = psutil.Process(process.pid).children(recursive=True)
        self.run(f"kill -9 {process.pid}")
        process.wait()
        self.wait_for("the end of the killed process's children", lambda: not any(map(_is_alive, children)))

    def export(self, name: str, value: str) -> None:
        """Set a variable for all further commands, and show the command for that."""
        self.show(f"$ export {name}={shlex.quote(value)}")
        self.environment[name] = value

    def wait_for(self, description: str, condition: Callable[[], T | None]) -> T:
        """Call `condition` until its result is true, and return it. A failed background process ends the wait."""
        deadline_s = monotonic() + STEP_WITHIN_S
        while not (result := condition()):
            for process in self._logs:
                if process.poll():
                    log_end = self.read_log(process)[-LOG_END_CHARS:]
                    raise DemoFailed(f"a process failed while the tour waited for {description}: {log_end}")
            if monotonic() > deadline_s:
                raise DemoFailed(f"waited {STEP_WITHIN_S:.0f} s for {description}")
            sleep(POLL_S)
        return result

    def close(self) -> None:
        """Kill the background processes. The scratch folder's helper kills all others."""
        for process in self._logs:
            process.kill()
            process.wait()

    def _launch(self, line: str, output: int) -> subprocess.Popen[bytes]:
        # In a session of its own, it gets no Ctrl-C, so it cannot fail before the tour has noticed the interruption.
        return subprocess.Popen(  # noqa: S603
            ("/bin/sh", "-c", SHELL_FUNCTIONS + line),
            cwd=self.folder, env=self.environment, start_new_session=True,
            stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT,
        )  # fmt: skip


def _is_alive(process: psutil.Process) -> bool:
    try:
        return bool(process.is_running() and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def _format_output(text: str) -> list[str]:
    """Return a command's output as indented lines. Tables get aligned columns, and long lines are wrapped."""
    rows = [line.split("\t") for line in text.splitlines()]
    # The last cell of a row needs no padding, so it does not widen its column.
    columns = zip_longest(*(row[:-1] for row in rows), fillvalue="")
    widths = [max(map(len, column)) for column in columns]
    lines = []
    for *cells, last_cell in rows:
        padded = [cell.ljust(width) for cell, width in zip(cells, widths, strict=False)]
        line = "  ".join([*padded, last_cell])
        lines += wrap(line, WIDTH, initial_indent=INDENT, subsequent_indent=INDENT * 3, break_on_hyphens=False)
    return lines
