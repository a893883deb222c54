"""Finds, describes and stops the background runs of this machine.

Each repository has a folder in `DATA_DIR/runs`. The run's process holds the `lock` there until it exits, and is the
only writer of `run.json` and `log`. A run whose lock is free, and whose record names no end, was killed.
The command line of its latest `claudebench work`, also of one in the foreground, is saved beside `projects.toml`.
"""

from __future__ import annotations

import hashlib
import os
import shlex
import signal
import time
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import IO, TYPE_CHECKING

import msgspec

from claudebench.base.machine.file_locks import has_open, try_to_lock
from claudebench.base.machine.project import projects_file
from claudebench.base.machine.repository import find_repository
from claudebench.base.settings import load
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import SettingsError, TimedOut
from claudebench.work.model import WORK_COMMAND

if TYPE_CHECKING:
    from collections.abc import Callable

RUNS = "runs"
STOP_COMMAND = "claudebench work --stop"
DETACH_COMMAND = f"{WORK_COMMAND} --detach"
LOG_COMMAND = "claudebench logs --work"
STOP_WITHIN_S = 90.0  # running tasks get 30 s, and their programs 10 s more
ENDED_SHOWN_S = 7 * 86_400
POLL_S = 0.05


class BackgroundState(StrEnum):
    """What a background run is doing, or why it has ended."""

    STARTING = "starting"
    RUNNING = "running"
    STOPPED = "stopped"
    DRAINED = "drained"
    FAILED = "failed"
    KILLED = "killed"
    REBOOTED = "rebooted"


END_REASONS = {
    BackgroundState.STOPPED: "a signal stopped it",
    BackgroundState.DRAINED: "nothing more could run",
    BackgroundState.FAILED: "it failed",
    BackgroundState.KILLED: "its process was killed",
    BackgroundState.REBOOTED: "the machine was restarted",
}


class BackgroundRun(msgspec.Struct, frozen=True, rename="camel"):
    """The record of a repository's latest background run.

    Args:
        since: the Unix time at which it entered its state. For a killed run, that of its last log line.
        detail: its error, or the pauses with which it has ended.
        command: the command line that starts it again.
    """

    repository: str
    pid: int
    build: str
    since: float
    state: BackgroundState = BackgroundState.STARTING
    url: str = ""
    workspace: str = ""
    detail: str = ""
    command: str = ""

    @property
    def has_ended(self) -> bool:
        """Whether its process is gone, or about to exit."""
        return self.state in END_REASONS

    @property
    def end_reason(self) -> str:
        """Why it has ended, as a clause."""
        return ": ".join(filter(None, (END_REASONS[self.state], self.detail)))

    @property
    def was_cut_short(self) -> bool:
        """Whether it has ended although nobody has stopped it, and work may be left."""
        is_finished = self.state is BackgroundState.DRAINED and not self.detail
        return self.has_ended and not is_finished and self.state is not BackgroundState.STOPPED

    def describe(self) -> str:
        """Return its line in `claudebench status`."""
        subject = f"the background run in {self.repository}"
        if self.has_ended:
            last_seen = time.strftime("%A at %H:%M", time.localtime(self.since))
            return (
                f"{subject} has ended, because {self.end_reason} · it was last active on {last_seen} · "
                f"to read its log there: {LOG_COMMAND} · to start it again there: {self.command or DETACH_COMMAND}"
            )
        age = format_duration(max(0, time.time() - self.since) * 1000)
        return f"{subject} has been {self.state} for {age} · process {self.pid} · to stop it there: {STOP_COMMAND}"


class RunFolder:
    """The files of one repository's background run."""

    def __init__(self, path: Path) -> None:
        self.log = path / "log"
        self._lock = path / "lock"
        self._record = path / "run.json"
        self._command = projects_file().with_name("work-commands") / path.name

    def lock(self) -> IO[bytes]:
        """Return the locked file. Raise `SettingsError` if another run holds it."""
        self._lock.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        file = self._lock.open("ab")
        while not try_to_lock(file):  # `_is_locked` of another process also holds it for a moment
            if self._is_locked():
                file.close()
                raise SettingsError(f"this repository already has a background run; to stop it, type: {STOP_COMMAND}")
            time.sleep(POLL_S)
        return file

    def write(self, run: BackgroundRun) -> None:
        """Replace the record in one step. The caller holds the lock."""
        partial = self._record.with_suffix(".new")
        partial.write_bytes(msgspec.json.encode(run))
        partial.replace(self._record)

    def forget(self) -> None:
        """Delete the record, and keep the log. The caller holds the lock."""
        self._record.unlink(missing_ok=True)

    def record_start(self, command: str) -> None:
        """Remember the command line of a run that starts. The end of the previous run is then no longer news."""
        self._command.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._command.write_bytes(os.fsencode(command))
        run = self.read()
        if run and run.has_ended:
            with suppress(SettingsError), self.lock():  # the next run may have begun
                self.forget()

    def read_command(self) -> str:
        """Return the command line of the latest run, or ''."""
        with suppress(OSError):
            return self._command.read_text(errors="replace")
        return ""

    def read(self) -> BackgroundRun | None:
        """Return the latest run, if there is one."""
        run = self._read_record()
        if not run or run.has_ended or self._is_locked():
            return run
        if run != self._read_record():  # it has just ended, or another one has begun
            return self.read()
        import psutil  # noqa: PLC0415 - slow to import

        state = BackgroundState.REBOOTED if run.since < psutil.boot_time() else BackgroundState.KILLED
        last_active = run.since
        with suppress(FileNotFoundError):
            last_active = max(last_active, self.log.stat().st_mtime)
        return msgspec.structs.replace(run, state=state, since=last_active)

    def is_recent(self) -> bool:
        """Return whether the run is alive, or was so recently that its end is news."""
        with suppress(FileNotFoundError):
            return self._is_locked() or time.time() - self.log.stat().st_mtime < ENDED_SHOWN_S
        return False

    def stop(self, announce: Callable[[str], None]) -> bool:
        """Stop the run as Ctrl-C would, wait for its exit, and delete its record. Return whether it was alive."""
        run = self.read()
        is_alive = bool(run and not run.has_ended)
        if run and is_alive:
            announce(f"stopping the background run in {run.repository}; running tasks have 30 s to end")
            self._terminate(run)
        with suppress(SettingsError), self.lock():  # the next run may have begun
            self.forget()
        return is_alive

    def _terminate(self, run: BackgroundRun) -> None:
        if has_open(run.pid, self._lock):
            with suppress(ProcessLookupError):
                os.kill(run.pid, signal.SIGTERM)
        elif self._is_locked():
            raise SettingsError(f"the background run in {run.repository} is in a container; stop it there")
        deadline = time.monotonic() + STOP_WITHIN_S
        while self._is_locked() and has_open(run.pid, self._lock):
            if time.monotonic() > deadline:
                raise TimedOut(f"the run has not stopped after {STOP_WITHIN_S:.0f} s; end it with: kill -9 {run.pid}")
            time.sleep(POLL_S)

    def _read_record(self) -> BackgroundRun | None:
        with suppress(OSError, msgspec.DecodeError):
            return msgspec.json.decode(self._record.read_bytes(), type=BackgroundRun)
        return None

    def _is_locked(self) -> bool:
        with suppress(FileNotFoundError), self._lock.open("rb") as file:
            return not try_to_lock(file, shared=True)
        return False


def find_run_folder(data_dir: Path) -> RunFolder:
    """Return the folder for the working directory's repository. All its worktrees share one."""
    repository = find_repository(Path.cwd())
    if not repository or not repository.git_directory:
        raise SettingsError(f"a background run belongs to a Git repository, and {Path.cwd()} is not in one")
    digest = hashlib.sha256(os.fsencode(os.path.realpath(repository.git_directory))).hexdigest()[:16]
    return RunFolder(data_dir.resolve() / RUNS / digest)


def recall_work_command(advice: str = WORK_COMMAND) -> str:
    """Return the command that last started work in this repository, if it has all the words of `advice`.

    Otherwise return `advice`. Options such as `--pull-requests` decide where work goes, so advice must not drop them.
    """
    with suppress(SettingsError, OSError, ValueError):
        command = find_run_folder(load().data_dir).read_command()
        if set(shlex.split(advice)) <= set(shlex.split(command)):
            return command
    return advice


def describe_lost_run() -> str:
    """Return the line on this repository's background run if it has ended unexpectedly, or else ''."""
    with suppress(SettingsError, OSError):
        folder = find_run_folder(load().data_dir)
        run = folder.read()
        if run and run.was_cut_short and folder.is_recent():
            return run.describe()
    return ""


def list_runs(data_dir: Path) -> list[BackgroundRun]:
    """Return the runs that are alive, and those that have ended in the last week."""
    runs = (folder.read() for folder in _list_folders(data_dir) if folder.is_recent())
    return sorted(filter(None, runs), key=lambda run: run.repository)


def stop_runs(data_dir: Path, announce: Callable[[str], None], *, url: str = "") -> None:
    """Stop all runs, or those that work for the server at `url`."""
    for folder in _list_folders(data_dir):
        run = folder.read()
        if run and not run.has_ended and url in {"", run.url}:
            folder.stop(announce)


def _list_folders(data_dir: Path) -> list[RunFolder]:
    return [RunFolder(path) for path in (data_dir.resolve() / RUNS).glob("*")]
