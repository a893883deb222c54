"""Webhooks of running servers: signatures, retries, order, dead letters and secrecy."""

from __future__ import annotations

import base64
import itertools
import re
import sqlite3
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.webhook_receiver import ReceivedRequest, WebhookReceiver, is_signed, receiver
from tests.scripts.private_store import private_store
from tests.support.tables import for_each_row

from claudebench.errors import Conflict, InvalidParams, LimitReached, NotFound, Unauthorized
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")
ALLOW = ("--webhook-allowed-hosts", "127.0.0.1")
BROKEN = "500 Internal Server Error"
_numbers = itertools.count(1)


class WebhookWorkspace:
    """A workspace with a client, an operator and a webhook receiver."""

    def __init__(self, server: Server, client: RawClient, operator: RawClient, to: WebhookReceiver) -> None:
        self.server = server
        self.client = client
        self.operator = operator
        self.receiver = to

    async def add(self, *events: str, **options: Any) -> dict[str, Any]:
        """Add a webhook for the receiver."""
        given = {"url": self.receiver.url, "events": list(events) or ["x.hook.*"], **options}
        found: dict[str, Any] = await self.operator.call("webhook.add", **given)
        return found

    async def emit(self, *subjects: str, **payload: Any) -> list[str]:
        """Emit one event for each subject and return their ids."""
        events = [
            await self.client.call("event.emit", type="x.hook.said", subject=each, payload=payload) for each in subjects
        ]
        return [each["id"] for each in events]

    async def received(self, count: int = 1) -> list[ReceivedRequest]:
        """Wait for this many requests and return all of them."""
        await eventually(lambda: len(self.receiver.requests) >= count)
        return self.receiver.requests

    async def dead_letters(self) -> list[dict[str, Any]]:
        """Return the dead letters."""
        found: list[dict[str, Any]] = (await self.client.call("event.dead.list"))["deadLetters"]
        return found

    async def events(self, *types: str) -> list[dict[str, Any]]:
        """Return the events of the given types."""
        found: list[dict[str, Any]] = (await self.client.call("event.list", types=list(types), limit=1000))["events"]
        return found


@asynccontextmanager
async def open_workspace(server: Server, to: WebhookReceiver, workspace: str) -> AsyncIterator[WebhookWorkspace]:
    """Connect to a workspace as a client and as the operator."""
    async with (
        server.client(workspace=workspace) as client,
        server.client(workspace=workspace, token=server.operator_token) as operator,
    ):
        yield WebhookWorkspace(server, client, operator, to)


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server that may send webhooks to this machine."""
    async with serve(tmp_path_factory.mktemp("hooks") / "data", *ALLOW) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def hooks(server: Server) -> AsyncIterator[WebhookWorkspace]:
    """A new workspace with a receiver."""
    async with receiver() as to, open_workspace(server, to, f"h{next(_numbers)}") as workspace:
        yield workspace


async def test_an_event_is_posted_and_signed(hooks: WebhookWorkspace) -> None:
    """An event after the creation of a webhook is sent as event.list shows it, with a valid signature."""
    await hooks.emit("before")
    added = await hooks.add(description="all that is said")
    (id_,) = await hooks.emit("one", colour="blue")

    (request,) = await hooks.received()
    (event,) = (await hooks.client.call("event.list", types=["x.hook.said"], subject="one"))["events"]
    assert request.line == "POST /hooks/path-s3cr3t?sig=query-s3cr3t HTTP/1.1"
    assert request.headers["content-type"] == "application/json"
    assert request.headers["host"] == f"127.0.0.1:{hooks.receiver.port}"
    assert request.json == {
        "type": "x.hook.said",
        "timestamp": event["time"],
        "workspace": hooks.client.path.split("/")[2],
        "data": event,
    }
    assert request.id.endswith(id_)
    assert "." not in request.id
    assert is_signed(request, added["secret"])
    assert not is_signed(request, "whsec_" + base64.b64encode(bytes(32)).decode())
    assert len(base64.b64decode(added["secret"].removeprefix("whsec_"))) == 32


async def test_a_webhook_continues_the_trace_of_its_event(hooks: WebhookWorkspace) -> None:
    """The receiver gets the trace of the request that caused the event, and the webhook is a span of it."""
    await hooks.add()
    await hooks.emit("one")

    (request,) = await hooks.received()
    (event,) = (await hooks.client.call("event.list", types=["x.hook.said"]))["events"]
    _, trace_id, span_id, _ = request.headers["traceparent"].split("-")
    assert event["traceparent"].split("-")[1] == trace_id
    spans = {span["id"]: span for span in (await hooks.client.call("trace.get", id=trace_id))["spans"]}
    delivery = spans[spans[span_id]["parent"]]
    assert (spans[span_id]["kind"], delivery["kind"]) == ("webhook", "subscriber")
    assert event["traceparent"].split("-")[2] == delivery["parent"]


async def test_only_matching_events_are_sent(hooks: WebhookWorkspace) -> None:
    """A webhook receives only the event types that match its patterns."""
    await hooks.add("task.created", "x.hook.*")
    task = await hooks.client.call("task.create", text="write")
    await hooks.client.call("task.delete", id=task["id"])
    await hooks.emit("last")

    await eventually(lambda: hooks.receiver.of_type("x.hook.said"))
    await eventually(lambda: hooks.receiver.of_type("task.created"))
    assert not hooks.receiver.of_type("task.deleted")


async def test_failed_request_is_retried(hooks: WebhookWorkspace) -> None:
    """A retry has the same id and body with a new signature, and delays later events of its subject."""
    added = await hooks.add(retries=3)
    hooks.receiver.answer = lambda _: BROKEN if len(hooks.receiver.requests) < 3 else "200 OK"
    await hooks.emit("one", "one", "one")

    requests = await hooks.received(5)
    assert len({each.id for each in requests}) == 3
    assert [each.id for each in requests[:3]] == [requests[0].id] * 3
    assert [each.body for each in requests[:3]] == [requests[0].body] * 3
    assert requests[2].headers["webhook-timestamp"] > requests[0].headers["webhook-timestamp"]
    assert all(is_signed(each, added["secret"]) for each in requests)
    ids = [each.json["data"]["id"] for each in requests[2:]]
    assert ids == sorted(ids)
    assert await hooks.dead_letters() == []


async def test_rejected_event_becomes_a_dead_letter(hooks: WebhookWorkspace) -> None:
    """An event that is rejected at every attempt becomes a dead letter and keeps its id when retried."""
    added = await hooks.add(retries=1)
    hooks.receiver.answer = lambda got: (
        f"{BROKEN}\n\nno: token=hunter22 {got.line}" if got.subject == "bad" else "200 OK"
    )
    (bad, _) = await hooks.emit("bad", "good")

    (dead_letter,) = await eventually(hooks.dead_letters)
    assert (dead_letter["group"], dead_letter["id"], dead_letter["attempts"]) == (f"webhook.{added['id']}", bad, 2)
    assert dead_letter["error"].startswith(
        f"WebhookRejected: 127.0.0.1:{hooks.receiver.port} returned 500: no: token=***"
    )
    await eventually(lambda: "good" in hooks.receiver.subjects())
    shown = await hooks.client.call("webhook.get", id=added["id"])
    assert (shown["deadLetters"], shown["retrying"], shown["state"]) == (1, 0, "enabled")

    hooks.receiver.answer = lambda _: "200 OK"
    await hooks.operator.call("event.dead.retry", group=dead_letter["group"], id=bad)
    await eventually(lambda: hooks.receiver.subjects().count("bad") == 3)
    assert len({each.id for each in hooks.receiver.requests if each.subject == "bad"}) == 1
    assert await hooks.dead_letters() == []


async def test_status_410_disables_a_webhook(hooks: WebhookWorkspace) -> None:
    """A webhook whose receiver returns 410 is disabled and receives no more events."""
    added = await hooks.add()
    hooks.receiver.answer = lambda _: "410 Gone"
    await hooks.emit("one")
    (disabled,) = await eventually(lambda: hooks.events("webhook.disabled"))
    await hooks.emit("one", "two", "three")

    assert disabled["payload"] == {"id": added["id"], "reason": "the receiver returned 410 Gone"}
    (shown,) = (await hooks.client.call("webhook.list"))["webhooks"]
    assert (shown["state"], shown["disabledReason"]) == ("disabled", "the receiver returned 410 Gone")
    await eventually(lambda: has_ended(hooks))
    assert hooks.receiver.subjects() == ["one"]
    with pytest.raises(NotFound):
        await hooks.client.call("event.lag", group=f"webhook.{added['id']}")


async def has_ended(hooks: WebhookWorkspace) -> bool:
    """Wait until the next event reaches a new webhook, which shows that the disabled one has no consumer."""
    other = hooks.receiver.url.replace("path-s3cr3t", "other")
    await hooks.operator.call("webhook.add", url=other, events=["x.hook.said"])
    before = len(hooks.receiver.requests)
    await hooks.emit("after")
    hooks.receiver.answer = lambda _: "200 OK"
    await eventually(lambda: len(hooks.receiver.requests) > before)
    hooks.receiver.requests[:] = [each for each in hooks.receiver.requests if each.subject != "after"]
    return True


@pytest.mark.parametrize("status", ["429 Too Many Requests", "503 Service Unavailable"])
async def test_retry_after_is_respected(hooks: WebhookWorkspace, status: str) -> None:
    """The next attempt waits for the time in the `Retry-After` header."""
    await hooks.add(retries=2)
    hooks.receiver.answer = lambda _: f"{status}\nRetry-After: 3" if len(hooks.receiver.requests) == 1 else "200 OK"
    await hooks.emit("one")

    one, two = await hooks.received(2)
    apart_s = int(two.headers["webhook-timestamp"]) - int(one.headers["webhook-timestamp"])
    assert 3 <= apart_s < 10
    assert one.id == two.id


@pytest.mark.parametrize(("strategy", "attempts"), [("centralized", 2), ("distributed", 1)])
async def test_every_strategy_delivers_webhooks(hooks: WebhookWorkspace, strategy: str, attempts: int) -> None:
    """Webhooks work with every delivery strategy; the distributed one makes a single attempt."""
    await hooks.add(retries=1)
    await hooks.operator.call("pattern.switch", component="events", to=strategy)
    hooks.receiver.answer = lambda got: BROKEN if got.subject == "bad" else "200 OK"
    await hooks.emit("bad", *(f"s{n}" for n in range(8)))

    (dead_letter,) = await eventually(hooks.dead_letters)
    assert dead_letter["attempts"] == attempts
    await eventually(lambda: len(set(hooks.receiver.subjects())) == 9)


async def test_a_redirect_is_not_followed(hooks: WebhookWorkspace) -> None:
    """A redirect counts as a failed attempt and is not followed."""
    async with receiver() as other:
        await hooks.add(retries=0)
        hooks.receiver.answer = lambda _: f"302 Found\nLocation: {other.url}"
        await hooks.emit("one")

        (dead_letter,) = await eventually(hooks.dead_letters)
        assert "returned 302" in dead_letter["error"]
        assert other.connections == 0


async def test_slow_receiver_delays_no_other(hooks: WebhookWorkspace) -> None:
    """A receiver that does not respond delays neither commands nor other webhooks."""
    async with receiver() as fast:
        await hooks.add()
        await hooks.operator.call("webhook.add", url=fast.url, events=["x.hook.*"])
        hooks.receiver.may_respond.clear()
        subjects = [f"s{n}" for n in range(40)]
        await hooks.emit(*subjects)
        await eventually(lambda: set(fast.subjects()) == set(subjects))
        assert len(hooks.receiver.requests) <= 4, "more concurrent requests than allowed"


async def test_rotation_signs_with_both_secrets(hooks: WebhookWorkspace) -> None:
    """After a rotation both secrets sign for the stated time; with 0 seconds only the new one does."""
    first = await hooks.add()
    second = await hooks.operator.call("webhook.rotate", id=first["id"])
    await hooks.emit("one")
    (one,) = await hooks.received()
    (shown,) = (await hooks.client.call("webhook.list"))["webhooks"]
    third = await hooks.operator.call("webhook.rotate", id=first["id"], keepSeconds=0)
    await hooks.emit("two")
    two = (await hooks.received(2))[-1]

    assert is_signed(one, first["secret"])
    assert is_signed(one, second["secret"])
    assert one.headers["webhook-signature"].startswith("v1,")
    assert len(one.headers["webhook-signature"].split(" ")) == 2
    assert shown["formerSecretUntil"] == second["formerSecretUntil"]
    assert is_signed(two, third["secret"])
    assert not is_signed(two, second["secret"])


async def test_removed_webhook_receives_nothing(hooks: WebhookWorkspace) -> None:
    """A removed webhook receives no events, loses its dead letters, and its id is not reused."""
    first = await hooks.add(retries=0)
    hooks.receiver.answer = lambda _: BROKEN
    await hooks.emit("one")
    await eventually(hooks.dead_letters)
    assert await hooks.operator.call("webhook.remove", id=first["id"]) == {"id": first["id"], "removed": True}
    await hooks.emit("two")
    second = await hooks.add()
    await hooks.emit("three")

    await eventually(lambda: "three" in hooks.receiver.subjects())
    assert "two" not in hooks.receiver.subjects()
    assert second["id"] != first["id"]
    assert await hooks.dead_letters() == []
    assert [each["id"] for each in (await hooks.client.call("webhook.list"))["webhooks"]] == [second["id"]]
    for verb in ("remove", "rotate", "test"):
        with pytest.raises(NotFound):
            await hooks.operator.call(f"webhook.{verb}", id=first["id"])


async def test_webhook_test_returns_the_result(hooks: WebhookWorkspace) -> None:
    """webhook.test sends one signed ping and returns the status, the duration and the error."""
    added = await hooks.add()
    delivered = await hooks.operator.call("webhook.test", id=added["id"])
    hooks.receiver.answer = lambda got: f"403 Forbidden\n\nnot {added['secret']} at {got.line.split()[1]}"
    refused = await hooks.operator.call("webhook.test", id=added["id"])

    assert (delivered["delivered"], delivered["status"]) == (True, 204)
    assert 0 <= delivered["tookMs"] < 15_000
    assert (refused["delivered"], refused["status"]) == (False, 403)
    assert refused["error"] == f"127.0.0.1:{hooks.receiver.port} returned 403: not whsec_*** at /***"
    assert [each.json["type"] for each in hooks.receiver.requests] == ["webhook.ping"] * 2
    assert all(is_signed(each, added["secret"]) for each in hooks.receiver.requests)


async def test_changes_need_the_operator_token(hooks: WebhookWorkspace) -> None:
    """Changing webhooks needs the operator token; without it the path and query of a URL are hidden."""
    added = await hooks.add()
    calls = [("add", {"url": hooks.receiver.url, "events": ["*"]})]
    calls += [(verb, {"id": added["id"]}) for verb in ("remove", "rotate", "test")]
    for verb, params in calls:
        with pytest.raises(Unauthorized):
            await hooks.client.call(f"webhook.{verb}", **params)

    (masked,) = (await hooks.client.call("webhook.list"))["webhooks"]
    (full,) = (await hooks.operator.call("webhook.list"))["webhooks"]
    assert masked["url"] == f"http://127.0.0.1:{hooks.receiver.port}/***"
    assert full["url"] == hooks.receiver.url
    assert (await hooks.client.call("webhook.get", id=added["id"]))["url"] == masked["url"]


@for_each_row(
    ("given", "path"),
    [
        ({"url": "http://127.0.0.2/"}, "url"),
        ({"url": "ftp://127.0.0.1/"}, "url"),
        ({"url": "http://me:pw@127.0.0.1/"}, "url"),
        ({"url": ""}, "url"),
        ({"url": "https://" + "a" * 2048}, "url"),
        ({"events": []}, "events"),
        ({"events": ["task.craeted"]}, "events[0]"),
        ({"events": ["*", "Task"]}, "events[1]"),
        ({"events": ["*"] * 51}, "events"),
        ({"description": "d" * 201}, "description"),
        ({"retries": 101}, "retries"),
        ({"retries": -1}, "retries"),
        ({"secret": "whsec_mine"}, "secret"),
    ],
)
async def test_invalid_webhook_is_refused(hooks: WebhookWorkspace, given: dict[str, Any], path: str) -> None:
    """Invalid parameters are refused by name, and no webhook is created."""
    with pytest.raises(InvalidParams) as refused:
        await hooks.add(**given)

    errors: Any = refused.value.data["errors"]
    assert [each["path"] for each in errors] == [path]
    assert (await hooks.client.call("webhook.list"))["webhooks"] == []
    assert await hooks.events("webhook.*") == []


async def test_at_most_sixteen_webhooks(hooks: WebhookWorkspace) -> None:
    """A seventeenth webhook is refused and creates neither a consumer group nor an event."""
    for _ in range(16):
        await hooks.add()
    with pytest.raises(LimitReached) as refused:
        await hooks.add()

    assert refused.value.data["reason"] == "webhooks"
    assert len(await hooks.events("webhook.added")) == 16
    groups = (await hooks.client.call("event.lag"))["groups"]
    assert len([each for each in groups if each["group"].startswith("webhook.")]) == 16


async def test_repeated_add_creates_one_webhook(hooks: WebhookWorkspace) -> None:
    """A repeated add with the same idempotency key creates one webhook and returns the same secret."""
    metadata = {"idempotencyKey": "add-1"}
    params = {"url": hooks.receiver.url, "events": ["x.hook.*"]}
    one, two = [await hooks.operator.call("webhook.add", metadata, **params) for _ in range(2)]
    with pytest.raises(Conflict):
        await hooks.operator.call("webhook.add", metadata, url=hooks.receiver.url, events=["*"])
    await hooks.emit("one")

    assert one == two
    (got,) = await hooks.received()
    assert is_signed(got, one["secret"])


async def test_secrets_and_paths_are_hidden(tmp_path: Path) -> None:
    """No event, reply, metric, log line or record contains the secret or the path of a webhook."""
    async with serve(tmp_path / "data", *ALLOW) as server, receiver() as to, open_workspace(server, to, "w") as hooks:
        secrets = []
        added = await hooks.add(retries=0)
        secrets.append(added["secret"])
        secrets.append((await hooks.operator.call("webhook.rotate", id=added["id"]))["secret"])
        to.answer = lambda got: f"{BROKEN}\n\n{secrets} {got.line}"
        await hooks.emit("one")
        await eventually(hooks.dead_letters)
        to.answer = lambda _: "410 Gone"
        await hooks.emit("two")
        await eventually(lambda: hooks.events("webhook.disabled"))
        answers = [
            await hooks.client.call(name, **params)
            for name, params in (
                ("webhook.list", {}),
                ("webhook.get", {"id": added["id"]}),
                ("event.list", {"limit": 1000}),
                ("event.dead.list", {}),
                ("event.lag", {}),
                ("system.metrics", {}),
            )
        ]
        answers.append(await hooks.operator.call("webhook.list"))
        answers.append((await hooks.client.get("/metrics")).body)
        await hooks.operator.call("webhook.remove", id=added["id"])
        await hooks.client.call("event.emit", type="x.hook.last", subject="last")
        record = tmp_path / "data" / "record.db"
        await eventually(lambda: b"x.hook.last" in dump(record))
        answers.append(dump(record))
    output = " ".join(map(str, answers))

    assert "claudebench_webhook_dead_letters_total 1" in output
    for text in (output.replace(hooks.receiver.url, ""), server.log_path.read_text()):
        assert not [each for each in (*secrets, "path-s3cr3t", "query-s3cr3t") if each in text]
        assert not re.search(r"whsec_\w", text)


def dump(record: Path) -> bytes:
    """Return every row of a record database."""
    with sqlite3.connect(f"file:{record}?mode=ro", uri=True) as database:
        text = "\n".join(database.iterdump())
    database.close()
    return text.encode()


# -- several servers


async def test_every_server_delivers_webhooks(tmp_path: Path) -> None:
    """A webhook that was added or removed at one server takes effect on the others."""
    with private_store() as socket:
        options = (*ALLOW, "--redis-url", f"unix://{socket}")
        async with AsyncExitStack() as stack:
            to = await stack.enter_async_context(receiver())
            one = await stack.enter_async_context(serve(tmp_path / "one", *options))
            two = await stack.enter_async_context(serve(tmp_path / "two", *options))
            at_one = await stack.enter_async_context(open_workspace(one, to, "default"))
            at_two = await stack.enter_async_context(open_workspace(two, to, "default"))
            await at_two.emit("known")
            added = await at_one.add()
            await eventually(lambda: has_holders(at_two, added["id"], 2))
            await one.stop()
            await at_two.emit("one")
            await at_two.received()
            await at_two.operator.call("webhook.remove", id=added["id"])
            await at_two.emit("two")
            again = await at_two.add()
            await at_two.emit("three")
            await eventually(lambda: "three" in to.subjects())

    assert to.subjects() == ["one", "three"]
    assert is_signed(to.requests[0], added["secret"])
    assert is_signed(to.requests[-1], again["secret"])


async def has_holders(hooks: WebhookWorkspace, id_: str, count: int) -> bool:
    """Whether this many servers hold partitions of a webhook's consumer group."""
    (lag,) = (await hooks.client.call("event.lag", group=f"webhook.{id_}"))["groups"]
    return len({each.get("holder") for each in lag["partitions"]} - {None, ""}) == count


async def test_killed_server_leaves_no_event_unsent(tmp_path: Path) -> None:
    """After a kill, unanswered events are sent again under the same ids, and no event is missing."""
    with private_store() as socket:
        options = (*ALLOW, "--redis-url", f"unix://{socket}")
        async with AsyncExitStack() as stack:
            to = await stack.enter_async_context(receiver())
            one = await stack.enter_async_context(serve(tmp_path / "one", *options))
            two = await stack.enter_async_context(serve(tmp_path / "two", *options))
            at_one = await stack.enter_async_context(open_workspace(one, to, "default"))
            at_two = await stack.enter_async_context(open_workspace(two, to, "default"))
            await at_two.emit("known")
            added = await at_one.add()
            await eventually(lambda: has_holders(at_two, added["id"], 2))
            to.may_respond.clear()
            ids = await at_two.emit(*(f"s{n}" for n in range(24)))
            await at_two.received(8)
            await one.kill()
            to.may_respond.set()
            await eventually(lambda: {each.json["data"]["id"] for each in to.requests} == set(ids))
            await eventually(lambda: has_received_all(at_two, added["id"]))

    by_event: dict[str, set[str]] = {}
    for each in to.requests:
        by_event.setdefault(each.json["data"]["id"], set()).add(each.id)
    assert {len(each) for each in by_event.values()} == {1}
    assert len(to.requests) > len(ids), "what was under way came again"
    assert all(is_signed(each, added["secret"]) for each in to.requests)


async def has_received_all(hooks: WebhookWorkspace, id_: str) -> bool:
    """Whether a webhook has received every event."""
    return bool((await hooks.client.call("webhook.get", id=id_))["behind"] == 0)


IMPORTS_APP = '''
import sys
import msgspec
from claudebench import handler

class Request(msgspec.Struct): ...

class Modules(msgspec.Struct):
    names: list[str]

@handler("imports.list", changes=False)
async def list_modules(request: Request) -> Modules:
    """List the modules that the server has imported."""
    return Modules(list(sys.modules))
'''


async def test_the_http_library_is_imported_on_first_use(tmp_path: Path) -> None:
    """A server starts without httpcore2, and imports it to send its first message."""
    app = tmp_path / "imports_app.py"
    app.write_text(IMPORTS_APP)
    async with (
        serve(tmp_path / "data", *ALLOW, "--app", str(app), fresh=True) as server,
        receiver() as to,
        open_workspace(server, to, "default") as hooks,
    ):
        assert "httpcore2" not in (await hooks.client.call("imports.list"))["names"]
        await hooks.add()
        await hooks.emit("first")
        await hooks.received()
        assert "httpcore2" in (await hooks.client.call("imports.list"))["names"]
