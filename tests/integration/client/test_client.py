"""The Python client: finding the server, typed methods, repeated calls, errors and events."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import asynccontextmanager
from itertools import islice
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.support import other_user
from tests.support.stream_server import stream_server

from claudebench import AsyncClient, Client, EventsLost, InvalidParams, NotFound
from claudebench.client.async_connection import CONNECTIONS_MAX, AsyncConnection
from claudebench.errors import ClaudeBenchError, SettingsError, TimedOut, Unauthorized, Unavailable
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path

    from claudebench.testing import Server


@pytest.fixture
def blocking(shared: Server) -> Iterator[Client]:
    """A blocking client of the shared server, in a new workspace."""
    with Client(shared.url, workspace=uuid4().hex) as client:
        yield client


@pytest.fixture
async def client(shared: Server) -> AsyncIterator[AsyncClient]:
    """An asyncio client of the shared server, in a new workspace."""
    async with AsyncClient(shared.url, workspace=uuid4().hex) as connected:
        yield connected


class LossyProxy:
    """Forwards requests to a server, and loses every other reply, and always the first one to a batch."""

    def __init__(self, port: int) -> None:
        self._port = port
        self.lost = 0
        self._is_lossy = True
        self._repeated: set[bytes] = set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forward the requests of one connection."""
        upstream, requests = await asyncio.open_connection("127.0.0.1", self._port)
        try:
            while request := await reader.read(65_536):
                requests.write(request)
                reply = await upstream.read(65_536)
                self._is_lossy = not self._is_lossy
                if not self._is_lossy or (request.endswith(b"]") and request not in self._repeated):
                    self._repeated.add(request)
                    self.lost += 1
                    return
                writer.write(reply)
        finally:
            writer.transport.abort()
            requests.transport.abort()


@asynccontextmanager
async def lossy_proxy(server: Server) -> AsyncIterator[tuple[str, LossyProxy]]:
    """Run a proxy that loses every other reply. Yield its URL."""
    proxy = LossyProxy(server.port)
    async with stream_server(proxy.serve) as port:
        yield f"http://127.0.0.1:{port}", proxy


def test_typed_methods(blocking: Client) -> None:
    """A typed method takes snake_case parameters and returns a struct."""
    task = blocking.task.create("resize", priority=70, max_attempts=5, metadata={"maxWidth": 1})
    changed = blocking.task.update(task.id, priority=10, metadata={"b": 2})

    assert (task.id, task.priority, task.max_attempts, task.assigned_to) == ("t-1", 70, 5, None)
    assert (changed.priority, changed.text, changed.metadata) == (10, "resize", {"maxWidth": 1, "b": 2})
    assert [each.id for each in blocking.task.list(status="pending").tasks] == ["t-1"]


async def test_typed_methods_of_the_asyncio_client(client: AsyncClient) -> None:
    """The methods of both clients have the same names."""
    await client.system.register("w1", ["images"])
    task = await client.task.create("resize", requires=["images"])
    (claimed,) = (await client.task.claim("w1")).tasks
    finished = await client.task.complete(task.id, epoch=claimed.epoch, result={"width": 2})

    assert (claimed.id, finished.status) == (task.id, "completed")
    assert (await client.task.get(task.id)).result == {"width": 2}


def test_errors_have_their_class(blocking: Client) -> None:
    """An error of the server is raised as the class of its code, with its data."""
    with pytest.raises(NotFound, match="no such task") as missing:
        blocking.task.get("t-99")
    with pytest.raises(InvalidParams) as invalid:
        blocking.call("task.create", test="resize")

    assert missing.value.outcome == "not_done"
    assert invalid.value.data["errors"]


async def test_a_batch_returns_errors_as_results(client: AsyncClient) -> None:
    """A failed call of a batch does not affect the others."""
    first, second = await client.batch([("task.create", {"text": "a"}), ("task.get", {"id": "t-99"})])

    assert not isinstance(first, ClaudeBenchError)
    assert first["id"] == "t-1"
    assert isinstance(second, NotFound)


async def test_a_client_opens_a_limited_number_of_connections(client: AsyncClient) -> None:
    """Any number of calls can start together; they share at most 100 connections."""
    await asyncio.gather(*(client.task.count() for _ in range(3 * CONNECTIONS_MAX)))

    assert len(client._find_pool().idle) <= CONNECTIONS_MAX


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of calls in each request that an asyncio client sends."""
    sizes = []
    send = AsyncConnection.send

    def count(connection: AsyncConnection, line: bytes, body: bytes) -> None:
        sizes.append(body.count(b'"jsonrpc"'))
        send(connection, line, body)

    monkeypatch.setattr(AsyncConnection, "send", count)
    return sizes


async def test_calls_that_are_made_together_share_a_request(client: AsyncClient, sent: list[int]) -> None:
    """Quick changes share a request, each with its own result, error and trace; a call that waits delays none."""
    trace_id = uuid4().hex
    await client.system.register("w1", [])
    waiting = asyncio.create_task(client.task.claim("w1", wait_ms=60_000))
    calls = [client.call("task.create", text=text, requires=["gpu"]) for text in ("a", "b", "", "c")]
    calls.append(client.call("task.cancel", {"traceparent": f"00-{trace_id}-{'1' * 16}-01"}, id="t-99"))
    first, second, invalid, third, missing = await asyncio.gather(*calls, return_exceptions=True)

    assert sorted(sent) == [1, 1, 1, 4]
    assert [each["text"] for each in (first, second, third) if isinstance(each, dict)] == ["a", "b", "c"]
    assert isinstance(invalid, InvalidParams)
    assert isinstance(missing, NotFound)
    assert missing.trace_id == trace_id
    assert waiting.cancel()


async def test_a_call_that_is_alone_is_sent_at_once(client: AsyncClient, sent: list[int]) -> None:
    """A call does not wait for others, not even for a turn of the event loop."""
    await client.task.create("opens the connection")
    creating = asyncio.create_task(client.task.create("alone"))
    await asyncio.sleep(0)

    assert sent == [1, 1]
    await creating


async def test_calls_that_do_not_fit_together_are_sent_alone(client: AsyncClient) -> None:
    """Calls succeed although they have too many values or bytes for one request, or a neighbour is not valid JSON."""
    many = [client.task.create(str(number), metadata={"values": [0] * 3_000}) for number in range(5)]
    large = [client.task.create(str(number), metadata={"text": "x" * 60_000}) for number in range(20)]
    await asyncio.gather(*many, *large)
    replies = await asyncio.gather(*map(client.task.create, ("a", "\ud800", "b")), return_exceptions=True)

    assert [isinstance(each, InvalidParams) for each in replies] == [False, True, False]
    assert (await client.task.count()).pending == 27


async def test_a_shared_request_ends_for_each_call_by_itself(sent: list[int]) -> None:
    """Cancellation and time limit end one call alone, and the connection is closed when no call waits for it."""
    closed: list[bytes] = []

    async def ignore(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        closed.append(await reader.read())
        writer.close()

    async with stream_server(ignore) as port:
        url = f"http://127.0.0.1:{port}"
        # A shared request has the deadline of its first call. A later call could use the rest of its time for a retry.
        client = AsyncClient(url, workspace="", token="", retries=False)
        first, second, third = (asyncio.create_task(client.task.create(text)) for text in "abc")
        hurried = asyncio.gather(*(client.task.create(text, timeout_s=2) for text in "de"), return_exceptions=True)
        await eventually(lambda: sorted(sent) == [1, 2, 2])
        second.cancel()
        errors = await hurried

        assert [type(each) for each in errors] == [TimedOut, TimedOut]
        assert errors[0] is not errors[1]
        assert third.cancel()
        assert first.cancel()
        await eventually(lambda: len(closed) == 3, 10)


async def test_event_loops_in_threads_share_a_client(client: AsyncClient) -> None:
    """A connection is used only in the event loop that opened it."""

    def count_twice(between: Callable[[], None]) -> None:
        with asyncio.Runner() as other:
            for _ in range(2):
                other.run(client.task.count(timeout_s=5))
                between()
            client.close()

    task = await client.task.create("a")
    waiting = asyncio.create_task(client.task.wait(task.id))
    loop = asyncio.get_running_loop()

    async def finish() -> None:
        await client.task.cancel(task.id)
        await waiting

    def finish_here() -> None:
        asyncio.run_coroutine_threadsafe(finish(), loop).result()

    await asyncio.to_thread(count_twice, finish_here)


async def test_lost_replies_create_no_task_twice(shared: Server) -> None:
    """If connections break between request and reply, each task is created once and each call returns its task."""
    texts = [str(number) for number in range(40)]
    async with lossy_proxy(shared) as (url, proxy), AsyncClient(url, workspace=uuid4().hex) as client:
        created = await asyncio.gather(*(client.task.create(text) for text in texts))
        await client.batch([("task.create", {"text": text}) for text in ("x", "y")])
        tasks = (await client.task.list()).tasks

    assert proxy.lost >= 20
    assert [task.text for task in created] == texts
    assert Counter(task.text for task in tasks) == Counter([*texts, "x", "y"])


async def test_lost_claims_leave_no_task_behind(shared: Server) -> None:
    """If the reply to a claim is lost, the repeated claim returns the same task."""
    async with lossy_proxy(shared) as (url, _), AsyncClient(url, workspace=uuid4().hex) as client:
        await client.system.register("w1", [])
        created = [(await client.task.create(text)).id for text in "abcdef"]
        claimed = [(await client.task.claim("w1", wait_ms=5_000)).task_id for _ in created]

    assert claimed == created


async def test_the_blocking_client_repeats_lost_calls(shared: Server) -> None:
    """The blocking client repeats a call with the same idempotency key, also when several threads use it."""

    def create(url: str) -> tuple[set[str], int]:
        with Client(url, workspace=uuid4().hex) as client, ThreadPoolExecutor(4) as threads:
            created = {task.id for task in threads.map(client.task.create, "abcdefghijkl")}
            return created, client.task.count().pending

    async with lossy_proxy(shared) as (url, proxy):
        created, pending = await asyncio.to_thread(create, url)

    assert (len(created), pending) == (12, 12)
    assert proxy.lost >= 6


async def test_a_call_without_a_key_is_not_repeated(shared: Server) -> None:
    """With an empty idempotency key, a lost reply is an error with an unknown outcome, and the call ran once."""
    async with lossy_proxy(shared) as (url, _), AsyncClient(url, workspace=uuid4().hex) as client:
        with pytest.raises(Unavailable) as lost:
            await client.task.create("once", idempotency_key="")
        count = await client.task.count()

    assert (lost.value.outcome, count.pending) == ("unknown", 1)


async def test_calls_wait_for_a_restarting_server(server: Server) -> None:
    """A call during a restart of the server is repeated until the server is back."""
    async with server.client() as probe:
        assert await probe.is_healthy()
    async with AsyncClient(server.url) as client:
        await client.task.create("before")
        await server.stop()
        during = asyncio.create_task(client.task.create("during"))
        await server.start()
        task = await during

    assert (task.id, task.text) == ("t-2", "during")


def test_a_forked_process_has_its_own_connections_and_keys(blocking: Client) -> None:
    """A forked process can use the client of its parent at the same time."""
    blocking.task.create("parent")
    pid = os.fork()
    if not pid:
        try:
            blocking.task.create("child")
        finally:
            os._exit(0)
    blocking.task.create("parent")
    os.waitpid(pid, 0)

    assert Counter(task.text for task in blocking.task.list().tasks) == {"parent": 2, "child": 1}


async def test_no_client_reads_the_operator_token_by_itself(blocking: Client, shared: Server) -> None:
    """A command of the operator is refused, also on the machine of the server, unless the program passes the token."""
    with pytest.raises(Unauthorized):
        blocking.audit.tail()
    async with AsyncClient(shared.url) as client:
        with pytest.raises(Unauthorized):
            await client.audit.tail()
    with Client(shared.url, token_file=shared.data_dir / "token") as operator:
        operator.audit.tail()


async def test_events_survive_lost_connections(server: Server) -> None:
    """The event stream of both clients has each event once, in order, also when the server restarts."""
    async with AsyncClient(server.url) as client:
        first = await client.event.emit("x.count.start")
        stream = client.events("x.count.*", after=first.id)
        received = []
        for number in range(4):
            if number == 2:
                await server.stop()
                await server.start()
            await client.event.emit("x.count.next", payload={"number": number})
            received.append((await anext(stream)).payload["number"])
        await stream.aclose()

    def read_again() -> list[int]:
        with Client(server.url) as blocking:
            return [event.payload["number"] for event in islice(blocking.events("x.count.next", after=first.id), 4)]

    assert received == [0, 1, 2, 3]
    assert await asyncio.to_thread(read_again) == received


def test_a_gap_in_the_event_stream_is_an_error(blocking: Client) -> None:
    """If the log ends before the requested position, the iterator raises an error, or reports it and continues."""
    last = blocking.event.emit("x.a").id
    future = f"{int(last.partition('-')[0]) + 10_000_000}-0"
    with pytest.raises(EventsLost) as lost:
        next(blocking.events(after=future))
    gaps: list[EventsLost] = []
    events = blocking.events("x.*", after=future, on_gap=gaps.append)
    with ThreadPoolExecutor(1) as thread:
        following = thread.submit(next, events)
        while not wait([following], timeout=0.05).done:
            blocking.event.emit("x.b")
        assert following.result().type == "x.b"

    assert gaps
    assert lost.value.data["after"] == last


@other_user.needs_root
async def test_another_user_gets_no_token() -> None:
    """Neither client sends its token to a server that another user runs on this machine."""
    with other_user.run_server() as (port, process):
        url = f"http://127.0.0.1:{port}"
        with pytest.raises(SettingsError, match="another user"), Client(url, token="secret-token-1234") as client:
            client.task.count()
        async with AsyncClient(url, token="secret-token-1234") as client:
            with pytest.raises(SettingsError, match="another user"):
                await client.task.count()
        process.kill()
        assert process.stdout
        received = process.stdout.read()

    assert "GET /health?live" in received
    assert "secret-token" not in received


def test_the_client_finds_the_server(shared: Server, tmp_path: Path) -> None:
    """Without arguments, a client uses the running server of the user and the workspace of the repository."""
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").touch()
    script = (
        "from claudebench import Client; client = Client(); client.task.count(); print(client.url, client.workspace)"
    )
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CLAUDEBENCH_")}
    environment["CLAUDEBENCH_DATA_DIR"] = str(shared.data_dir)
    done = subprocess.run(
        [sys.executable, "-c", script], cwd=tmp_path, env=environment, capture_output=True, text=True, check=True
    )
    url, workspace = done.stdout.split()

    assert url == shared.url
    assert workspace.startswith(tmp_path.name.replace("_", "-")[:20])


def test_importing_the_client_does_not_import_the_server() -> None:
    """The client needs neither the server nor its dependencies."""
    script = "from claudebench import AsyncClient, Client; import sys; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    loaded = done.stdout.split()
    unwanted = (
        "claudebench.server",
        "claudebench.core",
        "claudebench.agents",
        "claudebench.work",
        "uvloop",
        "click",
        "sqlalchemy",
    )

    assert [name for name in loaded if name.startswith(unwanted)] == []


@pytest.mark.parametrize(("host", "advice"), [("127.0.0.1", "up --detach"), ("host.invalid", "runs on host.invalid")])
async def test_only_a_local_server_can_be_started(host: str, advice: str) -> None:
    """The error for an unreachable server advises starting one only if the URL names this machine."""
    async with AsyncClient(f"http://{host}:1", workspace="", retries=False) as client:
        with pytest.raises(Unavailable, match=advice):
            await client.task.count()
