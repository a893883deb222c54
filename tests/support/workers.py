"""The option `--workers`, which runs test files in forks of pytest after it has collected them.

With pytest-xdist, each worker collects all tests again, which takes a tenth of the processor time of the whole suite.
`scripts/test` still uses it on macOS, whose system libraries do not work after a fork, and to measure coverage.
"""

from __future__ import annotations

import os
import signal
import sys
import traceback
from contextlib import suppress
from multiprocessing.connection import Pipe, wait
from typing import TYPE_CHECKING, cast

import pytest

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

LAST_FOLDERS = ("scripts", "unit")  # their files are short, so all workers end at nearly the same time


class Worker:
    """Runs each file whose number it receives, and sends the reports. `None` asks for the next number."""

    def __init__(self, session: pytest.Session, files: list[list[pytest.Item]], parent: Connection) -> None:
        self._session = session
        self._files = files
        self._parent = parent

    def start(self, inherited: list[Connection]) -> int:
        """Fork and return the pid. `multiprocessing` would change what tests of process pools see."""
        if pid := os.fork():
            self._parent.close()
            return pid
        try:
            for connection in inherited:
                connection.close()
            self._run()
            os._exit(0)  # the files of the run belong to the parent
        except BaseException:  # noqa: BLE001 - the fork must never return
            traceback.print_exc()
        finally:
            os._exit(1)

    def _run(self) -> None:
        """Run files until the parent sends `None`, then end the fixtures of the session."""
        self._separate()
        self._session.config.pluginmanager.register(self)
        self._parent.send(None)
        while (number := self._parent.recv()) is not None:
            items = self._files[number]
            # With the session as the next item, pytest ends all fixtures except those of the session.
            for item, following in zip(items, [*items[1:], self._session], strict=True):
                item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
            self._parent.send(None)
        self._session._setupstate.teardown_exact(None)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Send a report to the parent."""
        config = self._session.config
        self._parent.send(config.hook.pytest_report_to_serializable(config=config, report=report))

    def _separate(self) -> None:
        """Get an own session (see `tests/conftest.py`), temporary folder and captured output, and print nothing."""
        os.setsid()
        config = self._session.config
        folders = config._tmp_path_factory  # type: ignore[attr-defined]
        folders._basetemp = folders.mktemp(f"worker-{os.getpid()}", numbered=False)
        capture = config.pluginmanager.getplugin("capturemanager")
        capture.stop_global_capturing()
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        capture.start_global_capturing()
        capture.suspend_global_capture()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Give the files to the workers. The run fails if one of them ends early."""
    config = session.config
    if not config.option.workers or config.option.collectonly or session.testsfailed:
        return None
    files = _files_in_order(session)
    config._tmp_path_factory.getbasetemp()  # type: ignore[attr-defined]
    workers: dict[Connection, int] = {}
    sys.stdout.flush()
    try:
        for _ in range(config.option.workers):
            ours, theirs = Pipe()
            workers[ours] = Worker(session, files, theirs).start([*workers, ours])
        _serve(session, files, workers)
    finally:
        for pid in workers.values():
            os.kill(pid, signal.SIGKILL)
    return True


def _files_in_order(session: pytest.Session) -> list[list[pytest.Item]]:
    """Return the tests of each file. Large files come first, since most of them take longer."""
    paths = sorted({item.path for item in session.items})
    paths.sort(key=lambda path: (any(name in path.parts for name in LAST_FOLDERS), -path.stat().st_size))
    files: dict[object, list[pytest.Item]] = {path: [] for path in paths}
    for item in session.items:
        files[item.path].append(item)
    return list(files.values())


def _serve(session: pytest.Session, files: list[list[pytest.Item]], workers: dict[Connection, int]) -> None:
    """Answer the workers, and remove each that has ended."""
    config = session.config
    numbers = iter(range(len(files)))
    running: dict[Connection, int | None] = dict.fromkeys(workers)
    while running:
        for connection in cast("list[Connection]", wait(running)):
            with suppress(EOFError):
                if data := connection.recv():
                    report = config.hook.pytest_report_from_serializable(config=config, data=data)
                    config.hook.pytest_runtest_logreport(report=report)
                else:
                    running[connection] = None if session.shouldfail else next(numbers, None)
                    connection.send(running[connection])
                continue
            connection.close()
            number = running.pop(connection)
            code = os.waitstatus_to_exitcode(os.waitpid(workers.pop(connection), 0)[1])
            if code or number is not None:
                place = "outside a file" if number is None else f"in {files[number][0].path}"
                pytest.exit(f"a worker ended with {code} {place}", pytest.ExitCode.TESTS_FAILED)
