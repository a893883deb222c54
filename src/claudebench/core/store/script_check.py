"""A check that runs in the same call as the first script of a command, so that it needs no round trip of its own."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from claudebench.core.store.resp import Argument
    from claudebench.core.store.script import LuaScript


@dataclass(slots=True, eq=False)
class ScriptCheck:
    """A script that runs before the first script that `task` calls in `workspace`, as part of the same call.

    If the check returns an error, which has the field `refused`, the call returns this error without running the other
    script, and further calls of the task raise it. `is_sequential` is False if the task called a second script before
    it had the `reply` to the first one.
    """

    script: LuaScript
    workspace: str
    arguments: tuple[Argument, ...]
    task: asyncio.Task[Any] | None
    reply: asyncio.Future[Any] | None = None
    is_sequential: bool = True

    @property
    def refusal(self) -> ClaudeBenchError | None:
        """The error of the check."""
        if self.reply is None or not self.reply.done() or self.reply.cancelled():
            return None
        error = self.reply.exception()
        return error if isinstance(error, ClaudeBenchError) and "refused" in error.data else None

    def is_due(self, workspace: str) -> bool:
        """Return whether the check must run with the script that is being called: the task's first in this workspace.

        If the task's first script is still waiting for its reply, this also sets `is_sequential` to False.

        Raises:
            ClaudeBenchError: the check has returned this error.
        """
        if workspace != self.workspace or asyncio.current_task() is not self.task:
            return False
        if refusal := self.refusal:
            raise refusal
        if self.reply is not None:
            self.is_sequential = self.is_sequential and self.reply.done()
        return self.reply is None


SCRIPT_CHECK: ContextVar[ScriptCheck | None] = ContextVar("SCRIPT_CHECK", default=None)
