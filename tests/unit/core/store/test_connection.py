"""The connection to the store, tested with a fake store on a real socket."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any

import hiredis
import pytest
from tests.support.tables import for_each_row

from claudebench.core.domains.tasks.store import GET
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.script import LuaScript
from claudebench.errors import (
    ClaudeBenchError,
    Conflict,
    Internal,
    LimitReached,
    SettingsError,
    Stale,
    TimedOut,
    Unavailable,
)
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

# Without functions, which `tests/scripts/core/test_lua_functions.py` tests on a real store.
CLAIM, CREATE = (LuaScript("claudebench.core.domains.tasks", name) for name in ("claim", "create"))
INFO = b"redis_version:7.2.4\r\nvalkey_version:9.1.2\r\n"
HUGE = "x" * 2**20


def bulk(text: bytes) -> bytes:
    """Encode a bulk string."""
    return b"$%d\r\n%s\r\n" % (len(text), text)


class FakeStore:
    """A store that completes the handshake by itself, and leaves all other replies to the test."""

    def __init__(self) -> None:
        """Create a store; `start` opens its socket."""
        self.handshakes: list[list[bytes]] = []
        self.commands: asyncio.Queue[list[bytes]] = asyncio.Queue()
        self.received: list[list[bytes]] = []
        self.writers: list[asyncio.StreamWriter] = []
        self.connections = 0
        self.info = INFO
        self.load_errors: list[bytes] = []
        self.reads = asyncio.Event()
        self.reads.set()
        self.scripts: dict[str, str] = {}
        self._server: asyncio.Server

    async def start(self) -> StoreAddress:
        """Listen on a free port."""
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        return StoreAddress(port=self._server.sockets[0].getsockname()[1])

    async def stop(self) -> None:
        """Close the port and all connections."""
        self._server.close()
        self.disconnect()
        self.reads.set()
        await self._server.wait_closed()

    def disconnect(self) -> None:
        """Abort all connections."""
        for writer in self.writers:
            writer.transport.abort()
        self.writers.clear()

    def send(self, data: bytes) -> None:
        """Send bytes, which can be part of a reply."""
        self.writers[-1].write(data)

    async def receive(self) -> list[bytes]:
        """Return the next command after the handshake."""
        async with asyncio.timeout(60):
            return await self.commands.get()

    async def send_and_close(self, data: bytes) -> None:
        """Send bytes and close the connection."""
        writer = self.writers.pop()
        writer.write(data)
        await writer.drain()
        writer.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.writers.append(writer)
        parser = hiredis.Reader()
        try:
            while await self.reads.wait() and (data := await reader.read(65536)):
                parser.feed(data)
                while (words := parser.gets()) is not False:
                    self._take(words, writer)
        except ConnectionError:
            pass
        finally:
            writer.close()

    def _take(self, words: list[bytes], writer: asyncio.StreamWriter) -> None:
        match words:
            case [b"INFO", b"server", b"replication"]:
                writer.write(bulk(self.info))
            case [b"SCRIPT", b"LOAD", _] if self.load_errors:
                writer.write(self.load_errors.pop(0))
            case [b"SCRIPT", b"LOAD", text]:
                writer.write(bulk(self.scripts.get(text.decode(), "").encode()))
            case [b"AUTH", *_] | [b"SELECT", _]:
                writer.write(b"+OK\r\n")
            case _:
                self.received.append(words)
                self.commands.put_nowait(words)
                return
        self.handshakes.append(words)


@asynccontextmanager
async def fake(*scripts: LuaScript, **options: Any) -> AsyncIterator[tuple[FakeStore, Connection]]:
    """Run a fake store and a connection to it."""
    store = FakeStore()
    store.scripts = {text.text: text.sha for script in scripts for text in script.texts}
    connection = Connection(await store.start(), scripts, **options)
    try:
        await connection.open()
        yield store, connection
    finally:
        await connection.close()
        await store.stop()


async def time_out(connection: Connection, reply: asyncio.Future[Any]) -> None:
    """Assert that a call times out as `unknown`. Only this call has a short limit, since others must not reach it."""
    protocol = connection._protocol
    assert protocol
    usual_ns = protocol._timeout_ns
    protocol._timeout_ns = 100_000_000
    assert await outcome(reply) == (TimedOut, "unknown")
    protocol._timeout_ns = usual_ns


async def works(store: FakeStore, connection: Connection) -> None:
    """Assert that a call succeeds, after a reconnect if necessary."""
    await eventually(lambda: store.writers and connection.is_up)
    reply = connection.command("GET", "sound")
    while (await store.receive())[-1] != b"sound":
        pass
    store.send(b"+whole\r\n")
    assert await reply == b"whole"


async def outcome(reply: asyncio.Future[Any]) -> tuple[type[ClaudeBenchError], str]:
    """Return the error type and the outcome of a failed call."""
    with pytest.raises(ClaudeBenchError) as error:
        async with asyncio.timeout(60):
            await reply
    return type(error.value), error.value.outcome


REPLIES = {"simple": b"+OK\r\n", "bulk": bulk(b"hello"), "array": b"*2\r\n:1\r\n$2\r\nab\r\n", "error": b"-ERR no\r\n"}


@pytest.mark.parametrize("kind", REPLIES)
async def test_a_socket_cut_at_every_byte_of_a_reply(kind: str) -> None:
    """The call with the incomplete reply is `unknown`; the calls before and after it succeed."""
    reply = REPLIES[kind]
    async with fake() as (store, connection):
        for at in range(len(reply)):
            first = connection.command("GET", "first")
            second = connection.command("GET", "second")
            await store.receive()
            await store.receive()
            await store.send_and_close(bulk(b"first") + reply[:at])

            assert await first == b"first"
            assert await outcome(second) == (Unavailable, "unknown")
            await eventually(lambda: store.writers and connection.is_up)
        await works(store, connection)


async def test_a_reply_in_single_bytes() -> None:
    """Replies can arrive byte by byte."""
    async with fake() as (store, connection):
        replies = [connection.command("GET", at) for at in range(4)]
        for _ in replies:
            await store.receive()
        for byte in b"".join((b"$-1\r\n", bulk(b"\r\n$3\r\n"), b"*0\r\n", b":7\r\n")):
            store.send(bytes([byte]))
            await store.writers[-1].drain()

        assert [await reply for reply in replies] == [None, b"\r\n$3\r\n", [], 7]


async def test_a_cancelled_call_keeps_its_slot() -> None:
    """The other calls receive their own replies."""
    async with fake() as (store, connection):
        replies = [connection.command("GET", at) for at in range(10)]
        replies[0].cancel()
        for _ in replies[:5]:
            await store.receive()
        for at in (2, 3, 7):
            replies[at].cancel()
        for at in range(10):
            store.send(bulk(b"%d" % at))

        for at in (1, 4, 5, 6, 8, 9):
            assert await replies[at] == b"%d" % at
        assert all(replies[at].cancelled() for at in (0, 2, 3, 7))


async def test_calls_of_one_turn_are_written_at_once() -> None:
    """They reach the store in order."""
    async with fake() as (store, connection):
        replies = [connection.command("GET", at) for at in range(1000)]
        received = [(await store.receive())[1] for _ in replies]
        store.send(b"".join(bulk(word) for word in received))

        assert [await reply for reply in replies] == [b"%d" % at for at in range(1000)]


async def test_a_silent_store() -> None:
    """A call that times out is `unknown`; further calls fail at once as `not_done` until the store replies."""
    async with fake(timeout_s=60, silence_max_s=60) as (store, connection):
        await time_out(connection, connection.command("GET", "slow"))

        with pytest.raises(Unavailable) as error:
            connection.command("GET", "refused")
        assert (error.value.outcome, error.value.data["reason"]) == ("not_done", "store")
        assert error.value.data["retryAfterMs"]
        assert not connection.is_up

        store.send(b"+late\r\n")
        await works(store, connection)
        assert store.connections == 1
        assert [b"GET", b"refused"] not in store.received


async def test_an_idle_connection_has_no_timer_until_the_next_call() -> None:
    """The first call after an idle time can time out, and that time does not count as silence of the store."""
    async with fake(timeout_s=60, silence_max_s=60) as (_, connection):
        protocol = connection._protocol
        assert protocol
        connection.idle.is_idle = True
        await eventually(lambda: protocol._timeout_handle is None)
        connection.running_clock._ticked_s -= 3_600
        connection.running_clock._clock = partial(float, monotonic())

        reply = connection.command("GET", "slow")

        assert not connection.is_silent(0)
        connection.running_clock._clock = monotonic
        await time_out(connection, reply)


async def test_a_silence_of_the_store_is_known_afterwards() -> None:
    """So a call that ends by its timeout just after the store is back is no failure of its command."""
    async with fake() as (store, connection):
        started_s = monotonic()
        for is_late in (False, True):
            reply = connection.command("PING")
            await store.receive()
            if is_late:
                await eventually(partial(connection.was_silent, 0))
            store.send(b"+PONG\r\n")
            await reply
            assert connection.was_silent(monotonic() - started_s) is is_late
        assert not connection.was_silent(0)


async def test_the_time_of_a_call_begins_when_it_is_sent() -> None:
    """A call of a busy process waits for it, and not for the store."""
    async with fake(timeout_s=2) as (store, connection):
        reply = connection.command("PING")
        sleep(2.5)  # noqa: ASYNC251 - nothing else runs in this process
        await store.receive()
        store.send(b"+PONG\r\n")
        assert await reply == b"PONG"


async def test_a_late_reply_is_dropped() -> None:
    """The next call does not receive the reply of a call that timed out."""
    async with fake(timeout_s=60, silence_max_s=60) as (store, connection):
        await time_out(connection, connection.command("GET", "slow"))
        store.send(b"+slow\r\n")
        await eventually(lambda: connection.is_up)
        next_ = connection.command("GET", "next")
        store.send(b"+next\r\n")

        assert await next_ == b"next"


async def test_the_socket_of_a_silent_store_is_replaced() -> None:
    """After `silence_max_s` there is a new connection."""
    async with fake(timeout_s=60, silence_max_s=0.3) as (store, connection):
        await time_out(connection, connection.command("GET", "slow"))
        await eventually(lambda: store.connections > 1)
        await works(store, connection)


async def test_unsent_calls_are_not_done() -> None:
    """Calls that wait for a full socket are `not_done` if it is closed, and never reach the store."""
    async with fake() as (store, connection):
        store.reads.clear()
        protocol = connection._protocol
        assert protocol
        calls: list[asyncio.Future[Any]] = []
        while protocol._writable:
            calls.append(connection.command("SET", len(calls), HUGE))
            await asyncio.sleep(0)
        calls += [connection.command("SET", len(calls) + at, "small") for at in range(5)]
        await asyncio.sleep(0)
        store.disconnect()
        store.reads.set()

        outcomes = [(await outcome(call))[1] for call in calls]

        assert outcomes == sorted(outcomes, reverse=True)
        assert outcomes[-5:] == ["not_done"] * 5
        assert outcomes[0] == "unknown"
        held_back = {b"%d" % at for at, each in enumerate(outcomes) if each == "not_done"}
        await works(store, connection)
        assert not held_back.intersection(words[1] for words in store.received if words[0] == b"SET")


async def test_calls_wait_for_a_full_socket() -> None:
    """They are sent in order as soon as it has space."""
    async with fake() as (store, connection):
        store.reads.clear()
        calls = [connection.command("SET", at, HUGE) for at in range(8)]
        await asyncio.sleep(0)
        calls += [connection.command("SET", 8 + at, "small") for at in range(100)]
        store.reads.set()
        for at in range(len(calls)):
            assert (await store.receive())[1] == b"%d" % at
            store.send(b"+OK\r\n")

        assert [await call for call in calls] == [b"OK"] * len(calls)


async def test_a_call_without_a_connection_is_not_done() -> None:
    """It fails at once, with the time after which to retry."""
    async with fake() as (store, connection):
        await store.stop()
        await eventually(lambda: not connection.is_up)

        with pytest.raises(Unavailable) as error:
            connection.command("GET", "x")
        assert (error.value.outcome, error.value.data["reason"]) == ("not_done", "store")
        assert error.value.data["retryAfterMs"]


async def test_the_number_of_waiting_calls_is_limited() -> None:
    """A call above the limit is `not_done` and never sent."""
    async with fake(calls_max=3) as (store, connection):
        replies = [connection.command("GET", at) for at in range(3)]
        with pytest.raises(Unavailable) as error:
            connection.command("GET", "too many")
        assert (error.value.outcome, error.value.data["reason"]) == ("not_done", "backlog")
        for at in range(3):
            await store.receive()
            store.send(bulk(b"%d" % at))

        assert [await reply for reply in replies] == [b"0", b"1", b"2"]
        await works(store, connection)
        assert len(store.received) == 4


@for_each_row(
    ("reply", "kind", "expected"),
    [
        ("LOADING Redis is loading the dataset in memory", Unavailable, "not_done"),
        ("BUSY Redis is busy running a script", Unavailable, "not_done"),
        ("MOVED 3999 127.0.0.1:6381", Unavailable, "not_done"),
        ("ASK 3999 127.0.0.1:6381", Unavailable, "not_done"),
        ("CLUSTERDOWN The cluster is down", Unavailable, "not_done"),
        ("MASTERDOWN Link with MASTER is down", Unavailable, "not_done"),
        ("TRYAGAIN Multiple keys request during rehashing of slot", Unavailable, "not_done"),
        ("NOREPLICAS Not enough good replicas to write.", Unavailable, "not_done"),
        ("OOM command not allowed when used memory > 'maxmemory'.", LimitReached, "not_done"),
        ("ERR user_script:7: attempt to index a nil value", Internal, "unknown"),
    ],
)
async def test_errors_of_the_store(reply: str, kind: type[ClaudeBenchError], expected: str) -> None:
    """An error inside a script is `unknown`; after any other error, nothing was changed."""
    async with fake(GET) as (store, connection):
        call = connection.run(GET, "w", 1)
        await store.receive()
        store.send(f"-{reply}\r\n".encode())

        assert await outcome(call) == (kind, expected)
        await works(store, connection)


async def test_a_primary_that_became_a_replica_is_left() -> None:
    """After READONLY, the call is `not_done`, and all sockets of the address connect again."""
    async with fake(GET) as (store, connection):
        other = Connection(connection.address)
        await other.open()
        call = connection.run(GET, "w", 1)
        await store.receive()
        store.writers[0].write(b"-READONLY You can't write against a read only replica.\r\n")

        assert await outcome(call) == (Unavailable, "not_done")
        await eventually(lambda: (connection.generation, other.generation) == (2, 2))
        await other.close()


async def test_errors_of_a_script() -> None:
    """A list that starts with a negative code is an error with a message and fields."""
    async with fake(GET) as (store, connection):
        stale = connection.run(GET, "w", 1)
        conflict = connection.run(GET, "w", 2)
        plain = connection.run(GET, "w", 3)
        for _ in range(3):
            await store.receive()
        store.send(b"*4\r\n:-32012\r\n$5\r\nstale\r\n$7\r\ncurrent\r\n:3\r\n")
        store.send(b"*2\r\n:-32011\r\n$2\r\nno\r\n")
        store.send(b"*2\r\n:32011\r\n$2\r\nno\r\n")

        with pytest.raises(Stale, match="stale") as error:
            await stale
        assert (error.value.outcome, error.value.data) == ("not_done", {"current": 3})
        with pytest.raises(Conflict):
            await conflict
        assert await plain == [32011, b"no"]


async def test_an_unknown_script_is_sent_and_runs_once() -> None:
    """After NOSCRIPT the text of the script is sent, and the caller receives the reply."""
    async with fake(CLAIM, GET) as (store, connection):
        claim = connection.run(CLAIM, "w", "", "me", "", 1, "", "", "")
        get = connection.run(GET, "w", 1)
        after = connection.command("GET", "x")
        assert (await store.receive())[:3] == [b"EVALSHA", CLAIM.sha.encode(), b"1"]
        await store.receive()
        await store.receive()
        store.send(b"-NOSCRIPT No matching script.\r\n" + b"*1\r\n+got\r\n" + b"+x\r\n")

        assert await get == [b"got"]
        assert await after == b"x"
        sent = await store.receive()
        assert sent == [b"EVAL", CLAIM.text.encode(), b"1", b"cb:{w}:", b"", b"me", b"", b"1", b"", b"", b""]
        store.send(b"*1\r\n+\r\n")
        assert await claim == [b""]
        assert [words[0] for words in store.received] == [b"EVALSHA", b"EVAL", b"GET", b"EVAL"]


def has_generation(connection: Connection, generation: int) -> bool:
    return connection.is_up and connection.generation == generation


async def test_only_the_first_call_sends_the_text() -> None:
    """On each connection, the first call of a script sends its text and all others its hash."""
    async with fake(CLAIM, GET) as (store, connection):
        for generation in (1, 2):
            await eventually(partial(has_generation, connection, generation))
            calls = [connection.run(GET, "w", number) for number in (1, 2)]
            assert (await store.receive())[:3] == [b"EVAL", GET.text.encode(), b"1"]
            assert (await store.receive())[:3] == [b"EVALSHA", GET.sha.encode(), b"1"]
            store.send(b"*1\r\n+got\r\n" * 2)
            assert await asyncio.gather(*calls) == [[b"got"]] * 2
            store.disconnect()


async def test_a_cut_after_noscript_is_unknown() -> None:
    """The second call may have run."""
    async with fake(CLAIM) as (store, connection):
        claim = connection.run(CLAIM, "w", "", "me", "", 1, "", "", "")
        await store.receive()
        store.send(b"-NOSCRIPT No matching script.\r\n")
        await store.receive()
        store.disconnect()

        assert await outcome(claim) == (Unavailable, "unknown")


async def test_calls_are_not_repeated() -> None:
    """A call without a reply is not sent again after a reconnect."""
    async with fake(CREATE) as (store, connection):
        reply = connection.run(CREATE, "w", "", "", "", "", 10, 0)
        await store.receive()
        store.disconnect()
        assert await outcome(reply) == (Unavailable, "unknown")
        await works(store, connection)

        assert [words[0] for words in store.received] == [b"EVALSHA", b"GET"]


async def test_the_handshake() -> None:
    """Every connection authenticates, selects the database and loads one script before the first call."""
    store = FakeStore()
    store.scripts = {CREATE.text: CREATE.sha}
    found = await store.start()
    address = StoreAddress(port=found.port, username="me", password="secret", database=3)
    connection = Connection(address, (CREATE, GET))
    await connection.open()
    await works(store, connection)
    handshake = [[b"AUTH", b"me", b"secret"], [b"SELECT", b"3"], [b"INFO", b"server", b"replication"]]
    load = [[b"SCRIPT", b"LOAD", CREATE.text.encode()]]
    assert store.handshakes == handshake + load

    store.disconnect()
    await eventually(lambda: store.connections == 2 and connection.is_up)
    assert store.handshakes == (handshake + load) * 2
    await connection.close()
    await store.stop()


async def test_open_waits_for_a_store_that_is_loading() -> None:
    """The handshake is repeated after LOADING."""
    store = FakeStore()
    store.scripts = {GET.text: GET.sha}
    store.load_errors = [b"-LOADING Redis is loading the dataset in memory\r\n"] * 3
    connection = Connection(await store.start(), (GET,))

    await connection.open()

    assert store.connections == 4
    await connection.close()
    await store.stop()


async def test_a_wrong_script_hash_is_an_error() -> None:
    """The connection does not open if the store returns another hash."""
    store = FakeStore()
    store.scripts = {GET.text: "0" * 40}
    connection = Connection(await store.start(), (GET,))

    with pytest.raises(Unavailable, match="script hash"):
        await connection.open(timeout_s=3)
    await store.stop()


async def test_an_old_store_is_rejected() -> None:
    """A store older than 7.0 is a settings error, without further attempts."""
    store = FakeStore()
    store.info = b"redis_version:6.2.14\r\n"
    connection = Connection(await store.start())

    with pytest.raises(SettingsError, match=r"6\.2\.14"):
        await connection.open()
    await connection.close()
    await store.stop()


async def test_no_store() -> None:
    """`open` fails after its time-out, and the message has the address."""
    store = FakeStore()
    address = await store.start()
    await store.stop()

    with pytest.raises(Unavailable, match=str(address.port)):
        await Connection(address).open(timeout_s=0.2)


@pytest.mark.parametrize("noise", [b"+unasked\r\n", b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\x00\xff\r\n"])
async def test_invalid_replies_close_the_connection(noise: bytes) -> None:
    """A new connection replaces it."""
    async with fake() as (store, connection):
        reply = connection.command("GET", "x")
        await store.receive()
        store.send(b"+x\r\n" + noise)
        assert await reply == b"x"
        await eventually(lambda: store.connections == 2)
        await works(store, connection)


async def test_a_connection_that_is_closed_stays_closed() -> None:
    """Waiting calls are `unknown`, and there is no reconnect."""
    async with fake() as (store, connection):
        reply = connection.command("GET", "x")
        await store.receive()
        await connection.close()

        assert await outcome(reply) == (Unavailable, "unknown")
        assert not connection.is_up
        with pytest.raises(Unavailable):
            connection.command("GET", "y")
        assert store.connections == 1


async def test_the_number_of_arguments_is_checked() -> None:
    """A wrong number is a TypeError, and nothing is sent."""
    async with fake(GET) as (store, connection):
        for arguments in ((), (1, 2)):
            with pytest.raises(TypeError, match=r"tasks\.get takes n"):
                connection.run(GET, "w", *arguments)
        await works(store, connection)
        assert len(store.received) == 1


@pytest.mark.parametrize(
    ("url", "address"),
    [
        ("redis://h", StoreAddress(host="h")),
        ("redis://u%40:p%2F@h:1/2", StoreAddress(host="h", port=1, username="u@", password="p/", database=2)),
        ("redis://:p@[::1]:7/", StoreAddress(host="::1", port=7, password="p")),
        ("rediss://h:1", StoreAddress(host="h", port=1, tls=True)),
        ("rediss://h?ssl_certfile=/a+b.pem", StoreAddress(host="h", tls=True, ssl_certfile="/a+b.pem")),
        (
            "redis+sentinel://:p@a,[::1]:2/main/3?sentinel_password=s",
            StoreAddress(
                host="a", port=26379, password="p", database=3,
                kind="sentinel", seeds=(("a", 26379), ("::1", 2)), service="main", sentinel_password="s",
            ),
        ),
        ("redis+cluster://a:1,b", StoreAddress(host="a", port=1, kind="cluster", seeds=(("a", 1), ("b", 6379)))),
        ("unix:///run/my%20store.sock", StoreAddress(socket="/run/my store.sock")),
    ],
)  # fmt: skip
def test_valid_urls(url: str, address: StoreAddress) -> None:
    """The text of an address does not contain the password."""
    assert StoreAddress.from_url(url) == address
    assert not address.password or address.password not in str(address)


URLS = (
    "http://h", "localhost:6379", "redis://h/seven", "foo", "redis:h", "redis:", "redis://h/-1", "redis://h:99999",
    "redis://h:p", "unix://", "unix://host/run/x.sock", "secret", "user:secret@h:6379", "redis://:se/cret@h",
    "redis://a,b", "redis+sentinel://a:1,b:2", "redis+cluster://a:1/2", "redis+ring://a", "redis+cluster://a:1,b:x",
)  # fmt: skip


@for_each_row("url", URLS)
def test_invalid_urls(url: str) -> None:
    """The error shows the valid forms, but not the URL, which may contain a password."""
    with pytest.raises(SettingsError, match=r"redis://127\.0\.0\.1:6379/0, .*rediss://.* unix:///") as caught:
        StoreAddress.from_url(url)
    assert "secret" not in caught.value.message


@for_each_row("url", ("rediss://h?ssl_cert=a", "redis://h?ssl_certfile=a", "redis://h?sentinel_password=secret"))
def test_an_option_that_does_not_apply_is_refused(url: str) -> None:
    """An option in the URL is never ignored."""
    with pytest.raises(SettingsError, match="rediss takes ssl_ca_certs") as caught:
        StoreAddress.from_url(url)
    assert "secret" not in caught.value.message


def test_a_user_without_a_password() -> None:
    """The password of a user can be empty."""
    assert StoreAddress.from_url("redis://u@h").handshake_commands() == [("AUTH", "u", "")]
