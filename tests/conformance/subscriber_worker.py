"""A process with subscribers, for tests that stop, kill and resume it.

    python -m tests.conformance.subscriber_worker SOCKET WORKSPACE NAME GROUPS

Its handlers record in the store what they start and finish. The handler of `x.test.slow` waits until a test releases
it; that of `x.test.counted` has an effect that is written with the partition lease.
"""

from __future__ import annotations

import asyncio
import signal
import sys
from functools import partial
from typing import TYPE_CHECKING

from tests.integration.consumer_worker import ENTER
from tests.integration.subscriber_process import SubscriberProcess

from claudebench.core.delivery.subscription import Subscription
from claudebench.core.store.keys import prefix
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.core.delivery.subscription import Delivery
    from claudebench.core.log.event import Event

BEGUN = "begun"
HANDLED = "handled"
RESUMED = "resumed"
SLOW = "x.test.slow"
COUNTED = "x.test.counted"


def history_of(workspace: str, what: str, group: str) -> str:
    """Return the key of a list that the handlers write."""
    return f"{prefix(workspace)}test:{what}:{group}"


async def work(socket: str, workspace: str, name: str, groups: int) -> None:
    """Run the subscribers until SIGTERM."""

    async def handle(group: str, event: Event, delivery: Delivery) -> None:
        command = process.connection.command
        await command("RPUSH", history_of(workspace, BEGUN, group), event.subject)
        if event.type == SLOW:
            key = history_of(workspace, RESUMED, group)
            await eventually(lambda: command("SISMEMBER", key, event.subject), timeout_s=120)
        if event.type == COUNTED and delivery.lease:
            await process.connection.run(ENTER, workspace, *delivery.lease.arguments, event.subject)
        await command("RPUSH", history_of(workspace, HANDLED, group), event.subject)

    subscriptions = [
        Subscription(f"g{at}", ("x.test.*",), partial(handle, f"g{at}"), timeout_s=120) for at in range(groups)
    ]
    process = SubscriberProcess(socket, name, subscriptions, (ENTER,))
    process.known.append(workspace)
    await process.start()
    terminated = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminated.set)
    await terminated.wait()
    await process.stop()


if __name__ == "__main__":
    asyncio.run(work(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4])))
