"""A lock on the server that this process holds by renewing a lease."""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
from contextlib import asynccontextmanager, suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, NoReturn

from claudebench.errors import ClaudeBenchError, Conflict, Stale

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from claudebench.client.async_client import AsyncClient

WAIT_MAX_S = 30.0  # the longest time that one call blocks
RENEW_MIN_S = 1.0  # the shortest timeout of a renewal
RELEASE_WITHIN_S = 5.0
ADVISORY_LEASE_S = 6.0  # how long a crashed holder blocks the others


class LeasedLock:
    """A named lock that all clients of a workspace share.

    Once it is acquired, `term` is its fencing token, and the lease lasts at least until `until_s` (monotonic clock).
    """

    def __init__(self, client: AsyncClient, name: str, lease_s: float) -> None:
        self.name = name
        self.term = 0
        self.until_s = 0.0
        self._client = client
        self._lease_ms = int(lease_s * 1000)
        self._holder = f"{socket.gethostname()[:64]}-{os.getpid()}-{secrets.token_hex(3)}"

    async def acquire(self, wait_s: float, on_wait: Callable[[str], None] = lambda _: None) -> None:
        """Wait up to `wait_s` seconds for the lock, then raise Conflict. If it is taken, `on_wait` gets one message."""
        deadline_s = monotonic() + wait_s
        has_reported = False
        state = await self._acquire_or_renew()
        while not state["held"]:
            holder = state.get("holder", "another program")  # a lock that was just released belongs to the next in line
            left_s = deadline_s - monotonic()
            if left_s <= 0:
                raise Conflict(f"{holder} has the lock {self.name}; try again later, or set a longer --wait")
            if not has_reported:
                on_wait(f"waiting for the lock {self.name}, which {holder} has")
                has_reported = True
            await self._call("acquire", leaseMs=self._lease_ms, timeoutMs=int(min(left_s, WAIT_MAX_S) * 1000))
            state = await self._acquire_or_renew()  # a blocking call does not reveal when its lease began
        self.term = state["term"]

    async def keep(self) -> NoReturn:
        """Renew the lease until that fails, then raise Stale."""
        third_of_lease_s = self._lease_ms / 3000
        while True:
            await asyncio.sleep(third_of_lease_s)
            left_s = self.until_s - third_of_lease_s - monotonic()  # the last third is for stopping the work
            try:
                await self._acquire_or_renew(term=self.term, timeout_s=max(left_s, RENEW_MIN_S))
            except Stale as error:
                self.until_s = 0.0
                raise Stale(f"the lock {self.name} was lost, and the program was stopped: {error.message}") from None
            except ClaudeBenchError as error:
                raise Stale(
                    f"the lock {self.name} could not be renewed, and the program was stopped: {error.message}"
                ) from None

    async def release(self) -> None:
        """Release the lock before its lease ends."""
        await self._call("release", term=self.term, timeout_s=RELEASE_WITHIN_S)

    async def _acquire_or_renew(self, **options: Any) -> dict[str, Any]:
        """Request the lock without waiting, and return its state. This sets `until_s`, valid only if `held`.

        For a renewal, `options` are the lock's current `term` and the call's `timeout_s`.
        """
        sent_s = monotonic()
        state: dict[str, Any] = await self._call("acquire", leaseMs=self._lease_ms, **options)
        self.until_s = sent_s + self._lease_ms / 1000
        return state

    async def _call(self, action: str, **options: Any) -> Any:
        """Call `lock.ACTION` for this lock and holder. `options` are further request fields, or `timeout_s`."""
        return await self._client.call(f"lock.{action}", name=self.name, instanceId=self._holder, **options)


@asynccontextmanager
async def hold_advisory_lock(client: AsyncClient, name: str, wait_s: float) -> AsyncIterator[None]:
    """Hold a lock that only avoids wasted work. The block also runs if the server fails, or the lock is lost.

    Raises:
        Conflict: another holder still has the lock after `wait_s` seconds.
    """
    lock = LeasedLock(client, name, ADVISORY_LEASE_S)

    async def renew() -> None:
        with suppress(ClaudeBenchError):
            await lock.keep()

    try:
        await lock.acquire(wait_s)
    except ClaudeBenchError as error:
        if isinstance(error, Conflict):
            raise
    renewals = asyncio.create_task(renew())
    try:
        yield
    finally:
        renewals.cancel()
        with suppress(ClaudeBenchError):
            await lock.release()
