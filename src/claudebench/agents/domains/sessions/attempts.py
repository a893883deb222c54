"""Ends the sessions of a task token when its attempt ends, because the server cannot watch a sandbox's processes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.core.rpc.task_scope import read_attempt
from claudebench.core.store.origin import Origin
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.base.identity import Identity
    from claudebench.core.rpc.context import CommandRunner

CHECK_EVERY_S = 1.0
SESSIONS_MAX = 500  # of one attempt, with subagents; a workspace has room for 10,000 instances


class AttemptSessions:
    """The sessions and subagents that each task token has registered with this server."""

    def __init__(self, end_session: Callable[[Origin, str, str], Awaitable[object]]) -> None:
        self._end_session = end_session
        self._instances: dict[Identity, set[str]] = {}
        self._has_any = asyncio.Event()

    def is_full(self, who: Identity) -> bool:
        """Return whether a caller may register no further session."""
        return len(self._instances.get(_without_address(who), ())) >= SESSIONS_MAX

    def add(self, who: Identity, instance: str) -> None:
        """Watch a session or a subagent."""
        self._instances.setdefault(_without_address(who), set()).add(instance)
        self._has_any.set()

    async def run(self, runner: CommandRunner) -> None:
        """End the sessions of ended attempts, until cancelled. Without such sessions, the store is not called."""
        while await self._has_any.wait():
            await asyncio.sleep(CHECK_EVERY_S)
            for who in list(self._instances):
                with suppress(ClaudeBenchError):  # the next round tries again
                    if await read_attempt(runner, who) == "ended":
                        await self._end_all(who)
            if not self._instances:
                self._has_any.clear()

    async def _end_all(self, who: Identity) -> None:
        instances = self._instances[who]
        while instances:
            instance = min(instances)
            await self._end_session(Origin(who.workspaces[0]), instance, "attempt ended")
            instances.remove(instance)
        del self._instances[who]


def _without_address(who: Identity) -> Identity:
    """Return the identity in a token. Its holder can choose among millions of loopback addresses."""
    return replace(who, address="")
