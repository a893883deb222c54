"""`work --detach`: moves a run into the background once it has started.

The command forks at once. The new process is the run. It has no parent but `init`, so nothing takes it for a part of
the caller. Until it has started, it stays in the caller's process group, where its questions, its errors and Ctrl-C
work as usual. Then it leaves the terminal, and writes to its log. The original process only waits for that report.
"""

from __future__ import annotations

import io
import json as jsonlib
import logging
import os
import signal
import sys
import time
from contextlib import suppress
from logging.handlers import RotatingFileHandler
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import click
import msgspec
from msgspec.structs import replace

from claudebench.base.machine.build import running_build
from claudebench.base.machine.repository import find_repository
from claudebench.base.machine.workspace import as_exact
from claudebench.base.secrets.redaction import mask_text
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.browser import open_browser
from claudebench.cli.client import TerminalClient
from claudebench.cli.output import errors
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.worker.outcome import log as worker_log
from claudebench.core.store.datadir import DataDir
from claudebench.core.telemetry.timestamps import now
from claudebench.errors import ClaudeBenchError
from claudebench.work.background_runs import (
    LOG_COMMAND,
    STOP_COMMAND,
    BackgroundRun,
    BackgroundState,
    find_run_folder,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.async_client import AsyncClient

LOG_BYTES_MAX = 5_000_000  # of the log, and of its one predecessor
DETAIL_CHARS_MAX = 300
BROWSER_FAILS_WITHIN_S = 2.0  # some browsers' commands return only when the browser is closed
STANDARD_STREAMS = (0, 1, 2)
POLL_S = 0.01


class StartReport(msgspec.Struct):
    """What the run reports to the waiting command. Without a `pid`, it has not started, and has printed why."""

    code: int = 0
    pid: int = 0
    page_url: str = ""
    is_opened: bool = False
    login_url: str = ""


class RunLog(io.TextIOBase):
    """A stream that appends each line to a bounded log, as `claudebench logs` reads it."""

    def __init__(self, path: Path) -> None:
        self._file = RotatingFileHandler(path, maxBytes=LOG_BYTES_MAX, backupCount=1, encoding="utf-8")
        self._unfinished = ""
        logging.raiseExceptions = False  # a full disk would be reported on stderr, which is this log

    def write(self, text: str) -> int:
        *lines, self._unfinished = (self._unfinished + text).split("\n")
        for line in lines:
            entry = jsonlib.dumps({"timestamp": now(), "event": mask_text(line)})
            self._file.handle(logging.makeLogRecord({"msg": entry}))
        return len(text)

    def close(self) -> None:
        self._file.close()
        super().close()


class DetachedRun:
    """The run's own side of `work --detach`. It is the worker's `RunObserver`."""

    def __init__(self, report_pipe: int, *, is_for_agent: bool, json: bool) -> None:
        self.display = WorkerDisplay(json=json, is_live=False)
        self._report_pipe = report_pipe
        self._caller_files = [number for number in _list_inherited_files() if number not in STANDARD_STREAMS]
        # A sign-in link makes its reader the operator, so only a person at a terminal may get one.
        self._shows_login = not is_for_agent and not json and sys.stdin.isatty() and sys.stdout.isatty()
        self._opens_browser = is_for_agent or self._shows_login
        self._end_state = BackgroundState.STOPPED  # unless the worker ends by itself
        self._last_pauses: Sequence[str] = ()

    def execute(self, work: Callable[[DetachedRun], int]) -> int:
        """Lock the repository, call `work`, and record how it has ended."""
        try:
            self._begin()
        except BaseException as error:
            self._report(StartReport(_exit_code(error)))
            raise
        code = errors.FAILED
        try:
            code = work(self)
        except BaseException as error:
            code = _exit_code(error)
            if self._run.state is not BackgroundState.STARTING:
                self._record(BackgroundState.FAILED, _describe_error(error))
            raise
        else:
            if self._run.state is not BackgroundState.STARTING:
                self._record(self._end_state, " · ".join(self._last_pauses))
        finally:
            if self._run.state is BackgroundState.STARTING:  # the caller sees the reason
                self._report(StartReport(code))
                self._folder.forget()
        return code

    def _begin(self) -> None:
        data_dir = load().data_dir
        self._folder = find_run_folder(data_dir)
        DataDir(data_dir).create()
        self._lock = self._folder.lock()  # it stays open until the process exits
        repository = find_repository(Path.cwd())
        assert repository
        self._run = BackgroundRun(repository.path, os.getpid(), running_build(), since=time.time())
        self._folder.write(self._run)

    def on_start(self, client: AsyncClient) -> None:
        """Leave the terminal, and let the waiting command return."""
        log = RunLog(self._folder.log)
        self._run = replace(self._run, url=client.url, workspace=client.workspace, command=self._folder.read_command())
        self._leave_terminal(log)
        self._record(BackgroundState.RUNNING)
        Thread(target=self._report_start, args=(client,)).start()

    def on_drained(self, pauses: Sequence[str]) -> None:
        """Note that nothing more can run. The record follows after the worker's cleanup."""
        self._end_state = BackgroundState.DRAINED
        self._last_pauses = pauses

    def _record(self, state: BackgroundState, detail: str = "") -> None:
        detail = output.format_cell(mask_text(detail))[:DETAIL_CHARS_MAX]
        self._run = replace(self._run, state=state, detail=detail, since=time.time())
        self._folder.write(self._run)

    def _leave_terminal(self, log: RunLog) -> None:
        with suppress(OSError):
            sys.stdout.flush()
        os.setsid()
        os.environ.pop("GPG_TTY", None)  # gpg would wait for a passphrase there
        # Only this process writes to the log. A browser's command can print the sign-in link, and agents read the log.
        with Path(os.devnull).open("r+b") as nothing:
            for number in (*STANDARD_STREAMS, *self._caller_files):  # the caller may wait until they are closed
                os.dup2(nothing.fileno(), number)
        self.display.use_text()
        sys.stdout = log
        sys.stderr = log
        worker_log.addHandler(logging.StreamHandler(log))
        output.print_note(f"started in the background: claudebench {' '.join(sys.argv[1:])}")

    def _report_start(self, client: AsyncClient) -> None:
        page = f"/w/{as_exact(client.workspace)}/review" if client.workspace else "/review"
        report = StartReport(pid=os.getpid(), page_url=client.url + page)
        try:
            if self._opens_browser:
                with suppress(ClaudeBenchError):  # the report then names `claudebench open`
                    code = TerminalClient(**client.options()).request_login(is_phone=False)["loginCode"]
                    login_url = f"{client.url}/login?{urlencode({'code': code, 'next': page}, safe='/')}"
                    report.is_opened = _open_in_browser(login_url)
                    report.login_url = login_url if self._shows_login else ""
        finally:
            self._report(report)

    def _report(self, report: StartReport) -> None:
        with suppress(BrokenPipeError):  # the caller was killed, and the run continues
            os.write(self._report_pipe, msgspec.json.encode(report))
        if report.pid:  # after a failure, the caller must wait until this process has printed it and exited
            os.close(self._report_pipe)


def run_detached(work: Callable[[DetachedRun], int], *, is_for_agent: bool, json: bool) -> int:
    """Call `work` in a new process. Both processes return from here, each with its own exit code."""
    reader, writer = os.pipe()
    if child := os.fork():
        os.close(writer)
        os.waitpid(child, 0)
        return _wait_for_start(reader, json=json)
    os.close(reader)
    parent = os.getpid()
    if os.fork():
        os._exit(0)
    while os.getppid() == parent:
        time.sleep(POLL_S)
    return DetachedRun(writer, is_for_agent=is_for_agent, json=json).execute(work)


def _wait_for_start(reader: int, *, json: bool) -> int:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C also reaches the run, which decides what it means
    with os.fdopen(reader, "rb") as pipe:
        reply = pipe.read()
    if not reply:
        raise ClaudeBenchError("the run was killed while it was starting")
    report = msgspec.json.decode(reply, type=StartReport)
    if report.pid and json:
        output.print_json({"event": "detached", "pid": report.pid, "url": report.page_url})
    elif report.pid:
        output.print_text(_describe_start(report))
    return report.code


def _describe_start(report: StartReport) -> str:
    review = f"{report.page_url} (to sign in: claudebench open)"
    if report.is_opened:
        review = f"{report.page_url} (opened in the browser)"
    elif report.login_url:
        review = f"{report.login_url} (valid for a minute; later: claudebench open)"
    return (
        f"the run continues in the background, as process {report.pid}\n"
        f"  review  {review}\n"
        f"  watch   claudebench, or {LOG_COMMAND} --follow\n"
        f"  stop    {STOP_COMMAND}"
    )


def _open_in_browser(url: str) -> bool:
    results: list[bool] = []
    opening = Thread(target=lambda: results.append(open_browser(url)), daemon=True)
    opening.start()
    opening.join(BROWSER_FAILS_WITHIN_S)
    return opening.is_alive() or any(results)


def _list_inherited_files() -> list[int]:
    inherited = []
    for path in Path("/dev/fd").iterdir():
        with suppress(OSError):  # the listing's own descriptor is closed again
            if os.get_inheritable(int(path.name)):
                inherited.append(int(path.name))
    return inherited


def _exit_code(error: BaseException) -> int:
    if isinstance(error, KeyboardInterrupt | click.Abort):
        return 128 + signal.SIGINT
    return errors.exit_code(error) if isinstance(error, ClaudeBenchError) else errors.FAILED


def _describe_error(error: BaseException) -> str:
    return errors.format_error(error) if isinstance(error, ClaudeBenchError) else repr(error)
