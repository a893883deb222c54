"""The calls of one quota that a server can admit without the store.

These calls are 5 % of the limit. One half is the free share, a token bucket of this server. The other half is how many
leased calls the server can hold. So n servers admit at most n times 5 % more calls than the limit.

Limits below `BURST_MIN` calls are not leased, since 5 % are less than two calls. Nor are limits that take more than
`REFILL_MAX_S` to refill: after a minute without calls, the server forgets that its free share was used.
"""

from __future__ import annotations

from collections import deque
from math import ceil
from typing import TYPE_CHECKING

from claudebench.core.resilience.local import TOLERANCE_S

if TYPE_CHECKING:
    import asyncio

    from claudebench.core.resilience.strategy import Quota

OWN_SHARE = 0.05  # the part of a limit that one server can admit without the store
BURST_MIN = 40
REFILL_MAX_S = 120.0
TURN_S = 0.1  # servers take turns of about this length with a used-up quota


def can_be_leased(quota: Quota) -> bool:
    """Return whether servers can admit a part of the calls by themselves."""
    return quota.burst >= BURST_MIN and quota.burst * quota.interval_s <= REFILL_MAX_S


class LeasedQuota:
    """The state of one quota on this server. All times are seconds of one clock."""

    __slots__ = (
        "calls", "free_interval_s", "free_span_s", "full_at_s", "held_max", "next_at_s", "next_calls", "quota",
        "request", "turn_calls", "waiters",
    )  # fmt: skip

    def __init__(self, quota: Quota) -> None:
        self.quota = quota
        local_calls = int(quota.burst * OWN_SHARE)
        free_calls = ceil(local_calls / 2)
        self.free_interval_s = quota.interval_s / OWN_SHARE
        self.free_span_s = free_calls * self.free_interval_s + TOLERANCE_S
        self.full_at_s = 0.0  # when the free share is complete again
        self.held_max = local_calls - free_calls  # the most leased calls that this server may hold
        self.turn_calls = min(self.held_max, int(TURN_S / quota.interval_s))
        self.calls = 0  # leased and not used yet
        self.next_calls = 0  # leased for the next turn, which begins at `next_at_s`
        self.next_at_s = 0.0  # the store has no other calls before this time
        self.waiters: deque[asyncio.Future[bool]] = deque()
        self.request: asyncio.Task[None] | None = None  # the running request to the store for more calls

    def take_free(self, now_s: float) -> bool:
        """Take a call of the free share, or return False if it is used up."""
        # A token bucket (GCRA): each call delays the time at which the bucket is full again by one interval.
        full_at_s = max(self.full_at_s, now_s) + self.free_interval_s
        if full_at_s - now_s > self.free_span_s:
            return False
        self.full_at_s = full_at_s
        return True

    def take_spare(self) -> bool:
        """Take a leased call, or return False if so few are left that `take` may have to lease more."""
        if self.calls <= self.held_max // 2:
            return False
        self.calls -= 1
        return True

    def has_call(self, now_s: float) -> bool:
        """Return whether a call can be taken now. If the next turn has begun, first make its calls available."""
        if self.next_calls and now_s >= self.next_at_s:
            self.calls += self.next_calls
            self.next_calls = 0
        has_free = max(self.full_at_s, now_s) + self.free_interval_s - now_s <= self.free_span_s
        return has_free or self.calls > 0

    def take(self, now_s: float) -> bool:
        """Take a call after `has_call`. Return whether to lease further ones now, before the last ones are used."""
        if self.take_free(now_s):
            return False
        self.calls -= 1
        is_running_low = self.calls < self.held_max // 2
        return is_running_low and now_s >= self.next_at_s and self.request is None

    def wanted(self) -> tuple[int, int]:
        """Return how many calls to request from the store: for use now, and for later if the quota is used up.

        Servers share a used-up quota in turns: each reserves the calls that refill during about `TURN_S` seconds. The
        second number is the size of that reservation.
        """
        # `self.calls` counts the calls that this server has leased but not used yet.
        room = self.held_max - self.calls
        # Not all waiting calls at once, so that servers that start together get equal shares.
        wanted_now = room + min(len(self.waiters), self.held_max)
        return wanted_now, min(room, self.turn_calls)

    def add(self, calls: int, wait_s: float, now_s: float) -> None:
        """Add leased calls that can be used after `wait_s`. Wake the waiting calls that are now admitted or refused."""
        if wait_s:
            self.next_calls = calls
            self.next_at_s = now_s + wait_s
            self.wake(len(self.waiters))
        else:
            self.calls += calls
            self.wake(self.calls)

    def wake(self, count: int, *, is_leased: bool = True) -> None:
        """Wake up to `count` waiting calls, oldest first. `is_leased` is False if the store did not reply."""
        while count > 0 and self.waiters:
            waiter = self.waiters.popleft()
            if not waiter.done():  # its caller may have gone
                waiter.set_result(is_leased)
                count -= 1

    def wait_s(self, now_s: float) -> float:
        """Return the time until the next call, or 0 if it is unknown without the store."""
        free_s = max(self.full_at_s, now_s) + self.free_interval_s - now_s - self.free_span_s
        return max(0.0, min(free_s, self.next_at_s - now_s))

    def is_used(self, now_s: float) -> bool:
        """Return whether this state must be kept, because recent calls still count or a lease request is running."""
        return self.full_at_s > now_s or self.next_at_s > now_s or self.request is not None
