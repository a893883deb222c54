"""Holds back the reply to a change until replicas of the store have it (`--confirm-replicas`).

`WAIT` blocks its socket, so it runs on a second socket to the same primary. It covers only the writes of that socket,
so a marker is written there first. The marker is written after the changes whose replies are waiting, and replicas
apply writes in order. One `WAIT` is in flight, and confirms all replies that had arrived when it was sent.

A refusal waits too, because its reason may be a change that is not confirmed yet.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.resp import RETRY_AFTER_MS
from claudebench.errors import ClaudeBenchError, Unavailable

if TYPE_CHECKING:
    from claudebench.core.store.resp import RespProtocol
    from claudebench.errors import Outcome

WAIT_MS: Final = 2_000  # a reply can wait for two of these, and most commands time out after 5 s
_MARK: Final = "#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], 1)"  # a plain SET fails if the memory is full


class Confirmations:
    """A queue of one socket's replies that wait until enough replicas have the change.

    `lacks_replicas` is true while too few replicas confirm: from a failed `WAIT` until the next successful one.
    """

    def __init__(self, socket: RespProtocol, replicas: int, *, lacks_replicas: bool) -> None:
        self.lacks_replicas = lacks_replicas
        self._socket = socket
        self._replicas = replicas
        self._waiting: list[tuple[asyncio.Future[Any], asyncio.Future[Any]]] = []
        self._workspaces: set[str] = set()
        self._task: asyncio.Task[None] | None = None
        if lacks_replicas:
            self._start()

    def error(self, outcome: Outcome) -> Unavailable:
        """Return the error for a change that replicas did not confirm."""
        effect = "the change may be lost in a failover" if outcome == "unknown" else "nothing was changed"
        return Unavailable(
            f"fewer replicas of the store confirm than --confirm-replicas asks for ({self._replicas}); {effect}",
            outcome=outcome,
            retryAfterMs=RETRY_AFTER_MS,
            reason="replicas",
        )

    def hold(self, reply: asyncio.Future[Any], workspace: str) -> asyncio.Future[Any]:
        """Return a future that has the result of `reply` once it is confirmed, or else fails with `Unavailable`."""
        held = self._socket.loop.create_future()
        reply.add_done_callback(partial(self._on_reply, held, workspace))
        return held

    def _on_reply(self, held: asyncio.Future[Any], workspace: str, reply: asyncio.Future[Any]) -> None:
        """Queue a reply that has arrived for the next `WAIT`. `held` is the future that the caller waits for."""
        error = reply.exception()
        if isinstance(error, ClaudeBenchError) and (isinstance(error, Unavailable) or error.outcome == "unknown"):
            self._settle(reply, held, is_confirmed=True)  # there is nothing to confirm
            return
        self._waiting.append((reply, held))
        self._workspaces.add(workspace)
        self._start()

    def _start(self) -> None:
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._confirm_all(), name="confirmations")

    async def _confirm_all(self) -> None:
        """Confirm the waiting replies in batches. While too few replicas confirm, poll until they are back."""
        while self._waiting or (self.lacks_replicas and not self._socket.closed.done()):
            waiting = self._waiting
            workspaces = self._workspaces
            self._waiting = []
            self._workspaces = set()
            is_confirmed = await self._wait(workspaces)
            for reply, held in waiting:
                self._settle(reply, held, is_confirmed=is_confirmed)

    async def _wait(self, workspaces: set[str]) -> bool:
        """Write a marker, and return whether enough replicas received it, and thus all earlier writes, in time."""
        socket = self._socket
        if socket.closed.done():
            return False
        # One marker would do, but in a Cluster the slot of a workspace can be moving.
        marks = [socket.send(("EVAL", _MARK, 1, prefix(workspace) + KEYS["marker"].tail)) for workspace in workspaces]
        *marked, count = await asyncio.gather(
            *marks, socket.send(("WAIT", self._replicas, WAIT_MS)), return_exceptions=True
        )
        if not isinstance(count, int):
            socket.abort()  # the store is silent or no longer the primary; the next connection finds out which
            return False
        self.lacks_replicas = count < self._replicas
        return not self.lacks_replicas and b"OK" in marked

    def _settle(self, reply: asyncio.Future[Any], held: asyncio.Future[Any], *, is_confirmed: bool) -> None:
        """Pass the store's reply on to the caller's future `held`, or fail that if replicas did not confirm."""
        error = reply.exception()
        if held.done():
            return
        if not is_confirmed:
            held.set_exception(self.error("not_done" if getattr(error, "outcome", "") == "not_done" else "unknown"))
        elif error:
            held.set_exception(error)
        else:
            held.set_result(reply.result())
