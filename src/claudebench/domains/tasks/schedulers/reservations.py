"""Calls the scripts that reserve tasks for workers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.core.cluster.leadership import Leadership
    from claudebench.core.store.connection import Connection
    from claudebench.domains.tasks.waiting_claims import WaitingClaims

PLACE = LuaScript("claudebench.domains.tasks", "place")
WITHDRAW = LuaScript("claudebench.domains.tasks", "withdraw")
SCRIPTS = (PLACE, WITHDRAW)


@dataclass(frozen=True, slots=True)
class Reservations:
    """The tasks that the leader reserved for workers, in all workspaces."""

    connection: Connection
    leadership: Leadership
    waiting: WaitingClaims
    given_ms: Callable[[], str] = str

    def listen(self, workspace: str, listener: Callable[[str], object] | None) -> None:
        """Call `listener` with each message about ready tasks and idle workers, until this is called with None."""
        self.waiting.listen(workspace, listener)

    async def place(self, workspace: str, asking: Iterable[str]) -> bool:
        """Reserve all tasks for which a worker has room. Return False if another server leads the workspace.

        The workers in `asking` found no task, and also get those that other workers ignore.

        Raises:
            Stale: another server has become the leader.
            ClaudeBenchError: the store did not reply.
        """
        names = " ".join(asking)
        while lease := await self.leadership.lead(workspace):
            arguments = (*self._origin(workspace), lease.owner, lease.term, names)
            if not await self.connection.run(PLACE, workspace, *arguments):
                return True
        return False

    async def withdraw(self, workspace: str) -> None:
        """Return all reserved tasks to their queues, if the strategy in force has no leader."""
        while await self.connection.run(WITHDRAW, workspace, *self._origin(workspace)):
            pass

    def _origin(self, workspace: str) -> tuple[str | bytes, ...]:
        return Origin(workspace, given_ms=self.given_ms()).script_arguments
