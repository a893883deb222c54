"""The app that the tour's servers load. Its periods are an hour, so that they cannot end during a slow tour."""

from __future__ import annotations

import msgspec

from claudebench import Breaker, Context, Event, Policy, RateLimit, Unavailable, handler, on


class ShopRequest(msgspec.Struct, forbid_unknown_fields=True):
    """A request without parameters."""


@on("x.order.placed", group="shipping")
async def ship(event: Event, context: Context) -> None:
    await context.commands.task.create(f"Ship {event.subject}")


@handler("shop.quote", policy=Policy(rate=RateLimit(2, per_s=3600, key="command")))
async def quote(_request: ShopRequest) -> str:
    """Return the price of tea."""
    return "4 euros"


@handler("shop.pay", policy=Policy(breaker=Breaker(failures=2, open_s=3600)))
async def pay(_request: ShopRequest) -> str:
    """Fail, like a command whose external service is down."""
    raise Unavailable("the bank does not reply")
