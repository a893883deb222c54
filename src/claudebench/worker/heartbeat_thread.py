"""Heartbeats while the event loop is blocked."""

from __future__ import annotations

from contextlib import suppress
from threading import Event, Thread
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.client.client import Client
from claudebench.errors import ClaudeBenchError
from claudebench.worker.outcome import log

if TYPE_CHECKING:
    from claudebench.client.async_client import AsyncClient

CHECK_S = 0.5
HEARTBEAT_TIMEOUT_S = 1.0
BLOCKED_S = 2.7  # a heartbeat of the event loop takes at most 2.5 s with its pause


class HeartbeatThread:
    """A thread that sends heartbeats when the event loop has sent none for a while.

    So a function that blocks the event loop does not lose its tasks, unless it also keeps the interpreter lock.
    """

    def __init__(self, client: AsyncClient, instance_id: str) -> None:
        """Create the thread without starting it."""
        self._client = Client(**client.options())
        self._instance_id = instance_id
        self._stopped = Event()
        self._last = monotonic()

    def start(self) -> None:
        """Start the thread."""
        Thread(target=self._run, name="claudebench heartbeats", daemon=True).start()

    def stop(self) -> None:
        """End the thread."""
        self._stopped.set()

    def postpone(self) -> None:
        """Report that the event loop runs."""
        self._last = monotonic()

    def _run(self) -> None:
        warned_for = 0.0
        checked = monotonic()
        while not self._stopped.wait(CHECK_S):
            last, paused_s, checked = self._last, monotonic() - checked, monotonic()
            if paused_s > BLOCKED_S:  # the whole process or computer was suspended
                self.postpone()
            if monotonic() - self._last < BLOCKED_S:
                continue
            if warned_for != last:
                log.warning("a function blocks the event loop; declare it with `def` instead of `async def`")
                warned_for = last
            with suppress(ClaudeBenchError):
                self._client.call("system.heartbeat", timeout_s=HEARTBEAT_TIMEOUT_S, instanceId=self._instance_id)
        self._client.close()
