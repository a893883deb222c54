"""The app of the drill: a subscriber, and a command that needs an unreliable service."""

from __future__ import annotations

import msgspec

from claudebench import Context, Event, handler, on
from claudebench.errors import Unavailable

PAID = "x.drill.paid"


class Payment(msgspec.Struct, forbid_unknown_fields=True):
    """The request of `drill.pay`."""

    is_service_down: bool


@handler("drill.pay", right="work")
async def pay(request: Payment, context: Context) -> str:
    """Record a payment unless the service is down. The command has the ordinary circuit breaker."""
    if request.is_service_down:
        raise Unavailable("the payment service does not reply")
    await context.commands.event.emit(PAID, subject="payment")
    return "paid"


@on("schedule.triggered")
async def notice(event: Event) -> None:
    """Do nothing. With centralized delivery, a workspace with a subscriber always has a leader."""
