"""Traces in an OpenTelemetry collector."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.webhook_receiver import receiver
from tests.support.collector import Collector

from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

pytestmark = pytest.mark.asyncio(loop_scope="module")
APP = Path(__file__).parents[3] / "fixtures" / "apps" / "traced.py"
ALLOW = ("--webhook-allowed-hosts", "127.0.0.1")
TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
SPAN_ID = "b7ad6b7169203331"


@pytest.fixture(scope="module")
def collector() -> Iterator[Collector]:
    """A collector that works."""
    with Collector() as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory, collector: Collector) -> AsyncIterator[Server]:
    """A server with an app that uses OpenTelemetry."""
    variables = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": collector.url,
        "OTEL_SERVICE_NAME": "the server",
        "OTEL_BSP_SCHEDULE_DELAY": "100",  # of the app's spans
    }
    data = tmp_path_factory.mktemp("traced") / "data"
    async with serve(data, "--app", str(APP), *ALLOW, env=variables) as running:
        yield running


async def test_a_collector_receives_the_way_from_a_request_to_its_webhook(server: Server, collector: Collector) -> None:
    """The spans continue the trace of the client, and have the attributes of the semantic conventions."""
    async with receiver() as to, server.client(token=server.operator_token) as client:
        await client.call("webhook.add", url=to.url, events=["x.said.*"])
        await client.call("event.emit", _sampled("01"), type="x.said.a", subject="a")
        await eventually(lambda: collector.find(f"127.0.0.1:{to.port}"))

    path = collector.path(f"127.0.0.1:{to.port}")
    assert [span.name for span in path] == [
        "POST /rpc",
        "event.emit",
        "log.append",
        "webhook.wh-1",
        f"127.0.0.1:{to.port}",
    ]
    assert {(span.service, span.trace_id) for span in path} == {("the server", TRACE_ID)}
    assert path[0].parent == SPAN_ID
    request, _, script, subscriber, webhook = (span.attributes for span in path)
    assert (request["http.request.method"], request["url.path"]) == ("POST", "/rpc")
    assert (script["db.system.name"], script["db.stored_procedure.name"]) == ("redis", "log.append")
    assert subscriber["messaging.consumer.group.name"] == "webhook.wh-1"
    assert webhook["http.response.status_code"] == 204


async def test_spans_of_an_app_are_below_those_of_the_server(server: Server, collector: Collector) -> None:
    """Handlers, subscribers and hooks in threads use OpenTelemetry without any setup."""
    async with server.client() as client:
        await client.call("traced.work")
        await client.call("event.emit", type="x.traced.a", subject="a")
        await client.call("hook.pre_tool", sessionId="s", tool="Bash", params={"command": "true"})
        names = {
            "traced.work": "work of the handler",
            "traced": "work of the subscriber",
            "hook.pre_tool": "work of the hook",
        }
        await eventually(lambda: all(collector.find(name) for pair in names.items() for name in pair))

    assert {collector.path(name)[-2].name: name for name in names.values()} == names


async def test_a_trace_that_its_client_does_not_sample_is_not_exported(server: Server, collector: Collector) -> None:
    """Nor are the deliveries of its events, which receive the same flag."""
    async with receiver() as to, server.client(token=server.operator_token) as client:
        await client.call("webhook.add", url=to.url, events=["x.quiet.*"])
        await client.call("event.emit", _sampled("00"), type="x.quiet.a", subject="a")
        await eventually(lambda: to.requests)
        await client.call("webhook.list")  # begins a later trace, which is exported
        await eventually(lambda: collector.find("webhook.list"))

    assert to.requests[0].headers["traceparent"].endswith("-00")
    assert not [span for span in collector.spans if "quiet" in str(span) or span.name == f"127.0.0.1:{to.port}"]


def _sampled(flags: str) -> dict[str, str]:
    return {"traceparent": f"00-{TRACE_ID}-{SPAN_ID}-{flags}"}
