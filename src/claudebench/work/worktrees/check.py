"""Runs the check or the setup. Both can run code that an agent wrote."""

from __future__ import annotations

import asyncio
import errno
import socket
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.client.records.change import CheckResult
from claudebench.work.model import CHECK_BYTES_MAX, keep_last_words
from claudebench.work.programs.process import run_program
from claudebench.work.worktrees.check_summary import SummarySearch, shows_tests
from claudebench.work.worktrees.failure_lines import FailureLines
from claudebench.work.worktrees.failure_logs import LOG_BYTES_MAX, mark_missing_start
from claudebench.work.worktrees.plain_output import PlainOutput

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from claudebench.work.programs.sandbox.bubblewrap import Confinement
    from claudebench.work.worktrees.failure_logs import FailureLogs

NOT_FOUND = 127  # the shell's exit code for an unknown command
NOT_FOUND_HINT = (
    "a command was not found. A worktree has none of the ignored files of your checkout, such as .venv or "
    "node_modules; create them with --setup"
)


class SetupFailed(Exception):
    """The setup failed in a worktree that has no change. `output` is the end of what it printed."""

    def __init__(self, command: str, output: str, *, timed_out: bool = False, log_id: str = "") -> None:
        super().__init__(f"the setup `{command}` failed")
        self.command = command
        self.output = output
        self.timed_out = timed_out
        self.log_id = log_id

    @property
    def result(self) -> CheckResult:
        """The failure as the result of a check."""
        return CheckResult("failed", self.command, output=self.output, timed_out=self.timed_out, log_id=self.log_id)


class CheckAborted(Exception):
    """The check was ended early, because nobody needs its result. It has neither passed nor failed."""


async def run_shell(
    command: str,
    environment: Mapping[str, str],
    timeout_s: float,
    lock: int,
    on_output: Callable[[bytes], None],
    *,
    logs: FailureLogs,
    confinement: Confinement | None = None,
) -> CheckResult:
    """Run a command in the directory `PWD`, without the variables of ClaudeBench. All its processes end with it.

    `lock` is a lock's file descriptor, which stays open until all these processes have ended.
    With `confinement`, it runs in a sandbox. After a failure, `logs` gets the whole output.
    """
    plain = PlainOutput(LOG_BYTES_MAX)
    summary = SummarySearch()
    failures = FailureLines()
    began_s = monotonic()

    def add(output: bytes) -> None:
        """Forward output, and keep its end, as plain text, for the result."""
        lines = plain.add(output)
        summary.add(lines)
        failures.add(lines)
        on_output(output)

    env = without_own_variables(environment)
    timed_out = False
    try:
        async with asyncio.timeout(timeout_s):
            code = await run_program(
                ("/bin/sh", "-c", command),
                stdin=b"",
                on_output=add,
                cwd=Path(env["PWD"]),
                env=env,
                kept_open=(lock,),
                confinement=confinement,
            )
    except TimeoutError:
        code = 1
        timed_out = True
        add(f"\n[ClaudeBench: the time limit of {timeout_s:g} s was exceeded]\n".encode())
    if code == NOT_FOUND:
        add(f"[ClaudeBench: {NOT_FOUND_HINT}]\n".encode())
    if code and confinement:
        for obstacle in (*confinement.gate.refusals, *confinement.watch.reached):
            add(f"[ClaudeBench: {obstacle}]\n".encode())
    summary.add(plain.finish())
    output = keep_last_words(plain.tail[-CHECK_BYTES_MAX:].decode(errors="replace"), CHECK_BYTES_MAX).strip()
    has_tests = summary.has_found or shows_tests(output)
    seconds = round(monotonic() - began_s, 1)
    if not code:
        return CheckResult("passed", command, seconds, output, has_tests=has_tests)
    output = failures.put_above(output, CHECK_BYTES_MAX)
    log_id = logs.save(mark_missing_start(bytes(plain.tail)))
    return CheckResult("failed", command, seconds, output, timed_out, has_tests=has_tests, log_id=log_id)


def without_own_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return an environment without ClaudeBench's variables, which can hold the user's token."""
    return {name: value for name, value in environment.items() if not name.upper().startswith("CLAUDEBENCH_")}


def reserve_port(preferred: int) -> socket.socket:
    """Reserve a free TCP port, if possible the preferred one, until the returned socket is closed.

    The socket binds the UDP port with the same number. That excludes other worktrees, and leaves the TCP port usable.
    """
    reservation = socket.socket(type=socket.SOCK_DGRAM)
    while True:
        try:
            with socket.socket() as probe:
                probe.bind(("127.0.0.1", preferred))
                reservation.bind(probe.getsockname())
                return reservation
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            preferred = 0  # let the system choose
