"""Prevents changes of an agent's settings from removing the hooks of running sessions."""

from __future__ import annotations

import asyncio
import os
import time
from typing import TYPE_CHECKING

from claudebench.agents.adapters.claude_code import settings_check
from claudebench.core.threads import ThreadedFunction, ThreadsBusy

if TYPE_CHECKING:
    from pathlib import Path

REMOVAL_PERMIT = "hooks-removal"
PERMIT_S = 60
CHECK_TIMEOUT_S = 2.0


def permit_hook_removal(data_dir: Path) -> None:
    """Let running sessions accept settings without the hooks of the server, for the next 60 seconds.

    Call it before you remove the hooks from the settings of an agent. The permit is a file in the data directory, which
    the guard protects from agents.
    """
    (data_dir / REMOVAL_PERMIT).touch(mode=0o600)


class HookSettingsChecker:
    """Finds settings that would remove the hooks of a session."""

    def __init__(self, data_dir: Path) -> None:
        self._permit_file = data_dir / REMOVAL_PERMIT  # written by `permit_hook_removal`
        self._threaded_check = ThreadedFunction(self._find_problem, "config")

    async def find_problem(self, files: list[str], server: str, cwd: str | None) -> str | None:
        """Return why the settings in force would remove the hooks, or None.

        Args:
            files: the settings files of the session.
            server: host and port that the session uses for this server.
            cwd: the working directory of the session.
        """
        try:
            async with asyncio.timeout(CHECK_TIMEOUT_S):
                problem: str | None = await self._threaded_check.call(files, server, cwd)
                return problem
        except (TimeoutError, ThreadsBusy):
            return "the settings files cannot be read"

    def _find_problem(self, files: list[str], server: str, cwd: str | None) -> str | None:
        """Check the settings files, unless `cwd` is not a directory here or removal is permitted. Blocks."""
        if not cwd or not os.path.isdir(cwd) or self._is_permitted():  # noqa: PTH112 - a path from a request
            return None
        return settings_check.find_problem(files, server)

    def _is_permitted(self) -> bool:
        """Return whether `permit_hook_removal` was called within the last `PERMIT_S` seconds."""
        try:
            return abs(time.time() - self._permit_file.lstat().st_mtime) < PERMIT_S
        except OSError:
            return False
