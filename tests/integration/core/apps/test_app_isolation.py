"""Faulty handlers of an app return an error to their caller and do not affect other clients."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.core.apps.test_app_handlers import paths

from claudebench.errors import Conflict, Internal, InvalidParams, TimedOut
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with the `hostile` app."""
    data = tmp_path_factory.mktemp("hostile") / "data"
    async with serve(data, "--app", "hostile_app", env=paths()) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client; after each test the server still runs and its store replies match their requests."""
    async with server.client() as connected:
        yield connected
        assert await connected.call("hostile.pid") == {"word": str(server.process.pid)}
        assert await connected.call("hostile.runs", word="plain") == {"word": "[]"}
        assert await connected.is_healthy()


async def fails(client: RawClient, name: str, word: str = "") -> Internal:
    """Return the internal error of a call, which shows only a reference to the server log."""
    with pytest.raises(Internal) as found:
        await client.call(f"hostile.{name}", word=word)
    error = found.value
    assert (error.message, set(error.data)) == (
        f"Internal server error; search the server log for {error.data['reference']}",
        {"reference"},
    )
    return error


async def test_an_exception_is_logged_and_not_shown(server: Server, client: RawClient) -> None:
    """An exception in a handler returns -32603 with a reference; only the server log has the details."""
    error = await fails(client, "raises", "of-mine")
    answer = await client.post("/hostile/raises", b'{"word":"of-mine"}')

    logged = server.log_path.read_text()
    line = next(line for line in logged.splitlines() if str(error.data["reference"]) in line)
    assert "secret of-mine" in line
    assert answer.status == 500
    assert b"secret" not in answer.body
    assert b"Traceback" not in answer.body


@pytest.mark.parametrize("name", ["exits", "interrupts", "cancels", "recurses", "times_out"])
async def test_a_handler_cannot_end_the_server(client: RawClient, name: str) -> None:
    """A handler that exits, interrupts or recurses endlessly returns an error to its caller."""
    await fails(client, name)


async def test_a_failing_call_does_not_affect_its_batch(client: RawClient) -> None:
    """A failing handler does not affect the other calls of its batch."""
    calls = [("raises", ""), ("pid", "x"), ("exits", ""), ("answers", "object"), ("pid", "y")]
    batch = [
        {"jsonrpc": "2.0", "id": at, "method": f"hostile.{name}", "params": {"word": word}}
        for at, (name, word) in enumerate(calls)
    ]

    replies = await client.rpc(batch)

    assert ["result" in reply for reply in replies] == [False, True, False, False, True]


HARMFUL_CALLS = [
    *(("cancels_task", word) for word in ("at once", "later", "callback", "returns")),
    *(("throws", word) for word in ("generator", "group", "base")),
    *(("refuses", word) for word in ("object", "surrogate", "long")),
]


@pytest.mark.parametrize(("name", "word"), HARMFUL_CALLS)
async def test_a_harmful_call_does_not_affect_its_batch(
    server: Server, client: RawClient, name: str, word: str
) -> None:
    """A handler that cancels its task or raises a `BaseException` fails only its own call."""
    methods = [("task.create", {"text": "x"}), (f"hostile.{name}", {"word": word}), ("task.create", {"text": "y"})]
    batch = [{"jsonrpc": "2.0", "id": at, "method": each, "params": given} for at, (each, given) in enumerate(methods)]

    first, failed, last = await client.rpc(batch)

    assert ["result" in reply for reply in (first, last)] == [True, True]
    assert (failed["id"], failed["error"]["code"]) == (1, Internal.code)
    assert failed["error"]["data"]["reference"] in server.log_path.read_text()


@pytest.mark.parametrize(("name", "word"), [*HARMFUL_CALLS, ("refuses", "endless")])
async def test_a_failure_over_rest_has_a_code_and_a_reference(
    server: Server, client: RawClient, name: str, word: str
) -> None:
    """Over REST a failed call returns a problem with a code and a reference to the server log."""
    answer = await client.post(f"/hostile/{name}", json.dumps({"word": word}).encode())

    assert (answer.status, answer.json["code"]) == (500, Internal.code)
    assert answer.json["reference"] in server.log_path.read_text()


async def test_a_handler_times_out(client: RawClient) -> None:
    """A handler is cancelled at the time-out of its policy, and the outcome is unknown."""
    with pytest.raises(TimedOut) as found:
        await client.call("hostile.waits")

    assert found.value.outcome == "unknown"
    assert "hostile.waits was cancelled after 0.2 s" in found.value.message


async def test_a_waiting_handler_does_not_block_others(server: Server, client: RawClient) -> None:
    """While a handler waits, other clients are served."""
    async with server.client() as other:
        waiting = asyncio.create_task(other.call("hostile.waits"))
        await client.call("system.health")

        assert not waiting.done()
        with pytest.raises(TimedOut):
            await waiting


async def test_a_handler_that_blocks_the_event_loop_is_logged(server: Server, client: RawClient) -> None:
    """A handler that blocks the event loop still returns its result, and the log names it."""
    assert await client.call("hostile.blocks", word="x") == {"word": "x"}

    assert await eventually(lambda: "hostile.blocks" in blocked_loop_lines(server))


def blocked_loop_lines(server: Server) -> str:
    """Return the log lines about handlers that blocked the event loop."""
    lines = server.log_path.read_text().splitlines()
    return "\n".join(line for line in lines if "blocked the event loop" in line)


async def test_a_result_after_cancellation_is_returned(client: RawClient) -> None:
    """A handler that ignores its cancellation and returns a result is answered with it."""
    assert await client.call("hostile.stays", word="x") == {"word": "x"}


async def test_a_handler_that_catches_every_cancellation_ends(server: Server, client: RawClient) -> None:
    """The caller receives an answer, and the log names the handler."""
    with pytest.raises(TimedOut):
        await client.call("hostile.never_ends")
    assert "an app handler ignored its cancellation" in server.log_path.read_text()


@pytest.mark.parametrize("word", ["object", "set", "wrong", "type", "none", "long", "surrogate"])
async def test_an_invalid_result_is_an_error(client: RawClient, word: str) -> None:
    """A result that is not JSON, has the wrong type or exceeds 1 MiB is an internal error."""
    await fails(client, "answers", word)


async def test_an_undeclared_event_is_refused(client: RawClient) -> None:
    """A handler cannot write an event that its app does not declare, nor a built-in event."""
    await fails(client, "emits", "x.hostile.undeclared")
    with pytest.raises(InvalidParams):
        await client.call("hostile.emits", word="task.completed")


@pytest.mark.parametrize("word", ["nothing", "refuses", "half", "fails", "wrongtype", "plan", "query"])
async def test_a_faulty_script_is_an_error(client: RawClient, word: str) -> None:
    """A script that returns no position, an unknown error or a failure is an internal error."""
    await fails(client, "runs", word)


async def test_a_writing_script_cannot_run_as_a_query(client: RawClient) -> None:
    """A script that writes cannot run as a query."""
    await fails(client, "reads", "plain")


@pytest.mark.parametrize("word", ["dict", "none", "surrogate", "object"])
async def test_an_invalid_script_argument_is_refused_before_sending(client: RawClient, word: str) -> None:
    """An invalid script argument fails before it is sent, so later replies match their requests."""
    await fails(client, "packs", word)


async def test_a_failed_call_frees_its_idempotency_key(client: RawClient) -> None:
    """The idempotency key of a failed call can be used again."""
    for _ in range(2):
        with pytest.raises(Internal):
            await client.call("hostile.runs", {"idempotencyKey": "k"}, word="fails")
    with pytest.raises((Conflict, Internal)):
        await client.call("hostile.runs", {"idempotencyKey": "k"}, word="wrongtype")
