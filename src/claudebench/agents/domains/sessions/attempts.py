"""Ends a worker's agent session when its attempt ends, if no server can watch its process.

Such a session runs in a sandbox or on another machine. Its worker usually ends it, but can be killed with it. The store
has these sessions, so a server that starts also ends those of an earlier server.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.core.background import every
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from claudebench.agents.domains.sessions.liveness import KnownSessions
    from claudebench.agents.domains.sessions.store import SessionStore
    from claudebench.core.store.workspaces import Workspaces

CHECK_EVERY_S = 1.0


@dataclass(frozen=True, slots=True)
class AttemptSessions:
    """Watches the attempts for which sessions were started."""

    store: SessionStore
    known: KnownSessions

    async def run(self, workspaces: Workspaces) -> None:
        """End the sessions of ended attempts, until cancelled."""

        async def check() -> None:
            for workspace in workspaces.active():  # these include all that have instances
                with suppress(ClaudeBenchError):  # the next round tries again
                    await self._end_sessions(workspace)

        await every(CHECK_EVERY_S, check, self.store.connection.idle.sleep)

    async def _end_sessions(self, workspace: str) -> None:
        for instance in await self.store.list_outlived(workspace):
            if await self.store.close_outlived(workspace, instance):
                self.known.end(workspace, instance)
