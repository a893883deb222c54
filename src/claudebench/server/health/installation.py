"""What `claudebench doctor` reports on the machine of the server."""

from __future__ import annotations

import asyncio
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from time import time
from typing import TYPE_CHECKING, Literal

import msgspec

from claudebench.base.settings import FIELDS, INTERNAL_NAMES, PREFIX, Settings

if TYPE_CHECKING:
    from collections.abc import Mapping

DOCTOR_TIMEOUT_S = 60.0  # the time limit of `claudebench doctor`
REPORT_WAIT_S = 3.0  # how long a caller waits for a new report
MIN_AGE_MS = 5_000  # a younger report is always reused


class InstallationCheck(msgspec.Struct, frozen=True):
    """The result of one check. `why` states why it matters; `fix` is the command that solves the problem."""

    level: Literal["ok", "warning", "error"]
    name: str
    message: str
    why: str
    fix: str


class InstallationReport(msgspec.Struct, frozen=True):
    """The results of one run of `claudebench doctor`, and when it ended (Unix milliseconds)."""

    checks: list[InstallationCheck]
    checked_ms: int = 0


class InstallationChecks:
    """Runs the checks in a process of its own, because they take most of a second of CPU time."""

    def __init__(self, settings: Settings) -> None:
        self._environment = {**os.environ, **_variables(settings)}
        self._update_task: asyncio.Task[None] | None = None
        self._report = InstallationReport(checks=[])

    async def check(self, max_age_ms: int) -> InstallationReport:
        """Return the last report, which is empty before the first one.

        If it is older than `max_age_ms` and 5 s, the checks run again. The call waits for them for at most 3 s.
        """
        is_old = time() * 1000 - self._report.checked_ms > max(max_age_ms, MIN_AGE_MS)
        if is_old and (not self._update_task or self._update_task.done()):
            self._update_task = asyncio.create_task(self._update(), name="installation checks")
        if self._update_task:
            await asyncio.wait([self._update_task], timeout=REPORT_WAIT_S)
        return self._report

    async def _update(self) -> None:
        """Replace the report, or keep it if the checks do not complete."""
        command = (sys.executable, "-m", "claudebench", "doctor", "--json")
        process = await asyncio.create_subprocess_exec(
            *command, cwd="/", env=self._environment, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL
        )
        try:
            with suppress(TimeoutError, msgspec.DecodeError):
                output, _ = await asyncio.wait_for(process.communicate(), DOCTOR_TIMEOUT_S)
                report = msgspec.json.decode(output, type=InstallationReport)
                self._report = InstallationReport(report.checks, int(time() * 1000))
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()


def _variables(settings: Settings) -> Mapping[str, str]:
    """Return the settings that differ from the defaults as environment variables, for another process."""
    defaults = Settings()
    values = ((name, getattr(settings, name)) for name in FIELDS.keys() - INTERNAL_NAMES)
    return {f"{PREFIX}{name.upper()}": str(value) for name, value in values if value != getattr(defaults, name)}
