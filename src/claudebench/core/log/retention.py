"""Trims the event log: events that every consumer group has handled and that are too old or too many."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from claudebench.core.background import housekeep
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import Rotation
from claudebench.core.telemetry.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.workspaces import Workspaces

TRIM = LuaScript(__package__, "trim", is_routine=True)
SCRIPTS = (TRIM,)

DAY_MS = 86_400_000
EVENTS_MAX = 500_000
_log_gap = ThrottledLog.to_log("warning")


@dataclass(slots=True)
class LogTrimmer:
    """Trims the logs of one server. `given_ms` injects the time in tests and returns '' in production."""

    connection: Connection
    workspaces: Workspaces
    retain_days: int
    given_ms: Callable[[], str] = str
    events_max: int = EVENTS_MAX
    workspaces_with_gaps: set[str] = field(default_factory=set)

    async def run(self) -> None:
        await housekeep(Rotation(self.workspaces), self.trim, self.connection.idle.sleep)

    async def trim(self, workspace: str) -> int:
        """Trim one batch of events and return its size. Also record whether a consumer group has missed events."""
        origin = Origin(workspace, given_ms=self.given_ms())
        trimmed, gaps = await self.connection.run(
            TRIM, workspace, *origin.script_arguments, self.retain_days * DAY_MS, self.events_max
        )
        self._update_gaps(workspace, gaps)
        return int(trimmed)

    def problem(self) -> str:
        """Return a message for the operator if a consumer group has missed events, or ''."""
        if not self.workspaces_with_gaps:
            return ""
        name = min(self.workspaces_with_gaps)
        return (
            f"A subscriber in workspace {name} missed events, because the log was full and they were deleted. Run "
            f"`claudebench event lag --workspace {name}` to see which."
        )

    def _update_gaps(self, workspace: str, gaps: int) -> None:
        """Record for `problem` whether a workspace has unresolved gaps, and log a warning when it first has any."""
        if not gaps:
            self.workspaces_with_gaps.discard(workspace)
        elif workspace not in self.workspaces_with_gaps:
            self.workspaces_with_gaps.add(workspace)
            command = f"claudebench event lag --workspace {workspace}"
            _log_gap("events were trimmed before a consumer group had read them", see=command)
