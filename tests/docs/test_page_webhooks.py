"""Tests the receiver of the page on webhooks."""

from __future__ import annotations

import re
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from tests.docs.test_page_live_events import lines_of

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from claudebench.testing import RawClient

PAGE = (Path(__file__).parents[2] / "docs" / "how-to" / "events.md").read_text(encoding="utf-8")


def free_port() -> int:
    with socket.socket() as found:
        found.bind(("127.0.0.1", 0))
        return int(found.getsockname()[1])


async def test_the_receiver_of_the_page_works(tmp_path: Path) -> None:
    """The receiver accepts signed requests, also during a rotation of the secret, and answers others with 401."""
    (text,) = re.findall(r"^In Python:\n\n```python\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    receiver = tmp_path / "receiver.py"
    receiver.write_text(text)
    port = free_port()
    async with (
        serve(tmp_path / "data", "--webhook-allowed-hosts", "127.0.0.1") as server,
        server.client(token=server.operator_token) as client,
    ):
        added = await client.call("webhook.add", url=f"http://127.0.0.1:{port}/", events=["task.created"])
        command = (f"WEBHOOK_SECRET={added['secret']}", f"PORT={port}", sys.executable, str(receiver))
        async with lines_of("env", *command) as output:
            await eventually(lambda: is_delivered(client, added["id"]))
            await client.call("webhook.rotate", id=added["id"])
            task = await client.call("task.create", text="one")
            await eventually(lambda: f"task.created {task['id']}" in output)
            await client.call("webhook.rotate", id=added["id"], keepSeconds=0)
            tested = await client.call("webhook.test", id=added["id"])

    assert (tested["delivered"], tested["status"]) == (False, 401)
    assert output.count(f"task.created {task['id']}") == 1
    assert "webhook.ping" in output


async def is_delivered(client: RawClient, id_: str) -> bool:
    """Return whether the receiver accepts a test event, which it does not while it starts."""
    return bool((await client.call("webhook.test", id=id_))["delivered"])


def test_the_limits_on_the_page() -> None:
    """The limits on the page are those of the code."""
    from claudebench.core.domains.webhooks import delivery, http_client, sender
    from claudebench.core.domains.webhooks.model import WebhookAddRequest, WebhookRotateRequest

    assert WebhookAddRequest(url="a", events=["*"]).retries == 8
    assert WebhookRotateRequest(id="wh-1").keep_seconds == 86_400
    assert (sender.SEND_TIMEOUT_S, http_client.CONNECT_TIMEOUT_S, delivery.RETRY_AFTER_MAX_S) == (15, 5, 300)
    assert (delivery.BACKOFF.initial_delay_s, delivery.BACKOFF.max_delay_s, delivery.REQUESTS_MAX) == (
        1,
        300,
        4,
    )
    assert delivery.REFRESH_INTERVAL_S * delivery.REFRESHES_PER_S == 128
    assert sum(delivery.BACKOFF.delay_s(attempts) for attempts in range(1, 9)) == 255
