"""The webhook subscriptions of a process: unchanged ones stay the same object, and the store is read rarely."""

from __future__ import annotations

import itertools
import json
from typing import TYPE_CHECKING

import msgspec
import pytest

from claudebench.core.delivery.subscription import Delivery
from claudebench.core.domains.webhooks import delivery
from claudebench.core.domains.webhooks.allowed_hosts import AllowedHosts
from claudebench.core.domains.webhooks.delivery import WebhookSubscriptions
from claudebench.core.domains.webhooks.model import WebhookSpec
from claudebench.core.domains.webhooks.response import WebhookResponse
from claudebench.core.domains.webhooks.sender import WebhookSender
from claudebench.core.domains.webhooks.webhooks import LIST, WebhookStore
from claudebench.core.log.event import Event
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.origin import Origin
from claudebench.core.store.workspaces import Workspaces
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.domains.webhooks.model import StoredWebhook
    from claudebench.core.domains.webhooks.sender import WebhookMessage

_numbers = itertools.count(1)


class WebhookProcess:
    """The webhook subscriptions of a process in its own workspace, with a clock that the test controls."""

    def __init__(self, connection: Connection) -> None:
        self.store = WebhookStore(connection)
        self.workspace = f"k{next(_numbers)}"
        self.now_s = 1000.0
        self.webhooks = WebhookSubscriptions(self.store, WebhookSender(AllowedHosts()), Workspaces(connection))

    async def add(self) -> str:
        """Add a webhook and return its id."""
        doc = WebhookSpec("https://a.example/", ["task.*"], "", 3, "nonce")
        return (await self.store.add(Origin(self.workspace), doc, "whsec_a", "https://a.example")).result[0]

    async def advance(self, seconds: float = 1.0) -> list[str]:
        """Move the clock forward and return the consumer groups of the subscriptions."""
        self.now_s += seconds
        return [each.group for each in await self.webhooks.subscriptions(self.workspace)]


@pytest.fixture
async def process(store_socket: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[WebhookProcess]:
    """A process without webhooks."""
    connection = Connection(StoreAddress(socket=store_socket), SCRIPTS)
    await connection.open()
    process = WebhookProcess(connection)
    monkeypatch.setattr(delivery, "monotonic", lambda: process.now_s)
    yield process
    await connection.close()


async def test_unchanged_webhook_keeps_its_subscription(process: WebhookProcess) -> None:
    """A webhook keeps its subscription object while its secret or other webhooks change."""
    assert await process.advance() == []
    one = await process.add()
    two = await process.add()
    assert await process.advance() == [f"webhook.{one}", f"webhook.{two}"]
    (first, _) = await process.webhooks.subscriptions(process.workspace)
    await process.store.rotate(Origin(process.workspace), one, "whsec_b", 0)
    await process.store.disable(Origin(process.workspace), two, "gone")
    assert await process.advance() == [f"webhook.{one}"]
    (same,) = await process.webhooks.subscriptions(process.workspace)
    assert same is first
    assert (same.retries, same.patterns, same.registers) == (3, ("task.*",), False)
    await process.store.remove(Origin(process.workspace), one)
    assert await process.advance() == []


async def test_store_reads_are_limited(process: WebhookProcess) -> None:
    """The store is read at most every half second for one workspace and 256 times a second in total."""
    await process.advance()
    before = LIST.latency.count
    for _ in range(10):
        await process.advance(0.04)
    assert LIST.latency.count == before
    await process.advance(0.2)
    assert LIST.latency.count == before + 1

    many = [f"{process.workspace}-{n}" for n in range(1024)]
    for name in many:
        await process.webhooks.subscriptions(name)
    before = LIST.latency.count
    for _ in range(40):
        process.now_s += 0.25
        for name in many:
            await process.webhooks.subscriptions(name)
    assert 1024 <= LIST.latency.count - before <= 10 * 256 + 1024


async def test_patterns_leave_out_the_output_of_tasks(process: WebhookProcess, monkeypatch: pytest.MonkeyPatch) -> None:
    """A webhook for `task.*` gets no output and no progress of running tasks, which can be very many events."""
    sent: list[bytes] = []

    async def send(_sender: WebhookSender, _webhook: StoredWebhook, message: WebhookMessage) -> WebhookResponse:
        sent.append(message.body)
        return WebhookResponse(200)

    monkeypatch.setattr(WebhookSender, "send", send)
    await process.add()
    process.now_s += 1
    (subscription,) = await process.webhooks.subscriptions(process.workspace)
    delivery = Delivery(process.workspace, subscription.group, 1, None, Origin(process.workspace))
    for type_ in ("task.output", "task.progressed", "task.completed"):
        event = Event(id="1-0", type=type_, subject="t-1", payload=msgspec.Raw(b"{}"), time="")
        await subscription.handler(event, delivery)
    assert [json.loads(body)["type"] for body in sent] == ["task.completed"]
