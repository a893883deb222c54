"""Three commands, each bare and with a full resilience policy, for `benchmarks/fleet/resilience.py`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from claudebench import AppStore, Breaker, Context, EventType, Key, Policy, RateLimit, handler
from claudebench.core.resilience.policy import UNLIMITED, Cache

RATE = RateLimit(100, burst=1_000)
BREAKER = Breaker(depends_on=("warehouse",))
FULL = Policy(RATE, concurrency=1_000, breaker=BREAKER, timeout_s=5)
CACHED = Policy(RATE, concurrency=1_000, breaker=BREAKER, timeout_s=5, cache=Cache(ttl_s=0.001))  # never a hit


class Orders(AppStore):
    """Counts orders."""

    app: ClassVar[str] = "order"
    keys: ClassVar[tuple[Key, ...]] = (Key("orders", "count", "string", "number of orders"),)
    events: ClassVar[tuple[EventType, ...]] = (EventType("x.order.added", "an order was added"),)

    async def add(self, context: Context, item: str) -> int:
        """Add an order."""
        return int((await self.change("add", context, item))[0])

    async def count(self, context: Context) -> int:
        """Return the number of orders."""
        return int(await self.run("count", context))


class AddOrder(msgspec.Struct, forbid_unknown_fields=True):
    """order.add."""

    item: str = "a book"


class Nothing(msgspec.Struct, forbid_unknown_fields=True):
    """A request without fields."""


async def add(request: AddOrder, context: Context, orders: Orders) -> int:
    """Add an order."""
    return await orders.add(context, request.item)


async def count(request: Nothing, context: Context, orders: Orders) -> int:  # noqa: ARG001 - no parameters
    """Return the number of orders."""
    return await orders.count(context)


async def price(request: Nothing) -> int:  # noqa: ARG001 - no parameters
    """Return the price of an order, which needs no store."""
    return 12


add_bare = handler("order.add_bare", policy=UNLIMITED)(add)
add_full = handler("order.add_full", policy=FULL)(add)
count_bare = handler("order.count_bare", changes=False, policy=UNLIMITED)(count)
count_full = handler("order.count_full", changes=False, policy=CACHED)(count)
price_bare = handler("order.price_bare", changes=False, policy=UNLIMITED)(price)
price_full = handler("order.price_full", changes=False, policy=FULL)(price)
