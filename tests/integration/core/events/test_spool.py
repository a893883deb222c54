"""The spool keeps hook decisions while the store is unavailable and records each of them once."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession

from claudebench.base.identity import OPERATOR
from claudebench.base.settings import load
from claudebench.core.log.spool import SPOOL_SIZE, Spool
from claudebench.core.log.stream import APPEND_ONCE, EventLog
from claudebench.core.rpc.context import Caller
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.origin import Origin
from claudebench.errors import Unavailable
from claudebench.server.app import CATALOGUE, SCRIPTS, App
from claudebench.testing import RawClient, Server, eventually, serve
from claudebench.testing.server import wait_until_healthy

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

HOME = Origin("spooled")


@pytest.fixture
async def connection(server: Server) -> AsyncIterator[Connection]:
    """A connection to the server's store with short timeouts."""
    opened = Connection(
        StoreAddress(socket=str(server.data_dir / "store.sock")), SCRIPTS, timeout_s=0.3, silence_max_s=0.6
    )
    await opened.open()
    yield opened
    await opened.close()


@pytest.fixture
async def log(connection: Connection) -> EventLog:
    return EventLog(connection, CATALOGUE)


@pytest.fixture
async def spool(log: EventLog) -> AsyncIterator[Spool]:
    """A spool that replays its events."""
    spool = Spool(log, size=500)
    replaying = asyncio.create_task(spool.replay())
    yield spool
    replaying.cancel()


def send(spool: Spool, number: int) -> asyncio.Future[bool]:
    """Send a decision with a unique number."""
    return spool.send(HOME, "hook.decided", "s-1", b'{"n":%d}' % number)


async def recorded(server: Server) -> Counter[int]:
    """Return how often each decision is in the log."""
    found: Counter[int] = Counter()
    after = ""
    more = True
    async with server.client(workspace=HOME.workspace) as client:
        while more:
            page = await client.call("event.list", after=after, limit=1000)
            found.update(event["payload"]["n"] for event in page["events"])
            after = page["nextAfter"]
            more = page["hasMore"]
    return found


async def test_decisions_during_a_pause_are_recorded_once(server: Server, connection: Connection, spool: Spool) -> None:
    """Decisions sent during a store pause are recorded once, even if connections time out."""
    written = [send(spool, number) for number in range(50)]
    assert all(await asyncio.gather(*written))
    server.pause_store()
    sent = [send(spool, number) for number in range(50, 150)]
    generation = connection.generation
    assert not any(await asyncio.gather(*sent))
    await eventually(lambda: connection._protocol is None)
    sent += [send(spool, number) for number in range(150, 200)]
    server.resume_store()
    await eventually(lambda: spool.waiting == 0)

    await wait_until_healthy(server)
    assert connection.generation > generation
    assert await recorded(server) == Counter(range(200))


@pytest.fixture
async def patient(server: Server) -> AsyncIterator[Connection]:
    """A connection on which no call times out."""
    opened = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")), SCRIPTS, timeout_s=3600)
    await opened.open()
    yield opened
    await opened.close()


async def test_only_the_silence_of_the_store_ends_a_wait(server: Server, patient: Connection) -> None:
    """A blocked server waits for its event. A paused store ends the first wait, and later events do not wait."""
    spool = Spool(EventLog(patient, CATALOGUE))
    first = send(spool, 0)
    time.sleep(1.2)  # noqa: ASYNC251 - one turn of the event loop that is longer than the store may be silent
    assert await first

    server.pause_store()
    assert not await send(spool, 1)
    assert send(spool, 2).result() is False
    with pytest.raises(TimeoutError):
        async with patient.timeout_when_away(3600):
            await patient.command("PING")

    server.resume_store()
    await eventually(lambda: spool.waiting == 0)
    assert await send(spool, 3)
    await wait_until_healthy(server)
    assert await recorded(server) == Counter(range(4))


async def test_decisions_during_store_kills_are_recorded_once(server: Server, spool: Spool) -> None:
    """Decisions sent while the store is killed repeatedly are recorded once."""
    number = 0
    for _ in range(3):
        sent = []
        for burst in range(10):
            sent += [send(spool, number + at) for at in range(10)]
            number += 10
            if burst == 5:
                server.kill_store()
            await asyncio.sleep(0)
        await asyncio.gather(*sent)
        await eventually(lambda: spool.waiting == 0)
        await wait_until_healthy(server)

    assert await recorded(server) == Counter(range(number))
    assert spool.dropped == 0


async def test_write_with_a_lost_reply_is_not_repeated(log: EventLog, server: Server) -> None:
    """An event that was written but not confirmed is not written again."""
    event = (HOME, "hook.decided", "s-1", b'{"n":1}')
    (first,) = await log.append_once(*event, ("w.1", 1), ("", 0))
    (second,) = await log.append_once(*event, ("w.2", 2), ("w.1", 1))
    (third,) = await log.append_once(*event, ("w.3", 3), ("w.2", 2))

    assert (bool(first), second, third) == (True, b"", b"")
    assert await recorded(server) == Counter([1])


async def test_lost_write_is_repeated(log: EventLog, server: Server) -> None:
    """An event that did not reach the store is written by the next attempt, even after later events."""
    event = (HOME, "hook.decided", "s-1", b'{"n":1}')
    await log.append_once(HOME, "hook.decided", "s-1", b'{"n":0}', ("w.1", 1), ("", 0))
    (written,) = await log.append_once(*event, ("w.2", 3), ("w.1", 2))

    assert written
    assert await recorded(server) == Counter([0, 1])


async def test_a_full_spool_drops_and_counts(log: EventLog, server: Server) -> None:
    """A full spool drops new events, counts them and never reports them as recorded."""
    spool = Spool(log, size=5)
    server.pause_store()
    sent = [send(spool, number) for number in range(20)]
    assert spool.is_full
    assert not any(await asyncio.gather(*sent))

    assert (spool.waiting, spool.dropped) == (5, 15)


async def test_dropped_decisions_are_reported(log: EventLog, connection: Connection, server: Server) -> None:
    """After an outage, each workspace gets an event with the number, period and kinds of its dropped decisions."""
    times = iter(range(1_000, 2_000))
    spool = Spool(log, size=5, clock=lambda: float(next(times)))
    server.pause_store()
    sent = [spool.send(HOME, "hook.decided", "s-1", b'{"n":%d}' % number, "ask") for number in range(6)]
    await eventually(lambda: connection._protocol is None)
    kinds = ["deny"] * 7 + ["ask"] * 2
    lost = [spool.send(HOME, "hook.decided", "s-1", b"{}", kind) for kind in kinds]
    lost.append(spool.send(Origin("elsewhere"), "hook.decided", "s-1", b"{}", "deny"))
    assert not any(await asyncio.gather(*sent, *lost))
    server.resume_store()
    replaying = asyncio.create_task(spool.replay())
    await eventually(lambda: spool.waiting == 0)
    await wait_until_healthy(server)
    replaying.cancel()

    assert spool.dropped == 11
    found = await events(server, HOME.workspace)
    numbers = {payload["n"] for _, payload in found[:-1]}
    assert len(numbers) == len(found) - 1
    assert len(numbers) >= 5, "the one whose outcome was unknown may be there"
    assert found[-1:] == [
        (
            "hook.decisions_dropped",
            {
                "count": 10,
                "unknown": 1,
                "firstAt": "1970-01-01T00:16:40.000Z",
                "lastAt": "1970-01-01T00:16:49.000Z",
                "decisions": {"deny": 7, "ask": 3},
            },
        ),
    ]
    ((type_, payload),) = await events(server, "elsewhere")
    assert (type_, payload["decisions"]) == ("hook.decisions_dropped", {"deny": 1})


async def events(server: Server, workspace: str) -> list[tuple[str, Any]]:
    """Return the type and payload of each event in a workspace."""
    async with server.client(workspace=workspace) as client:
        page = await client.call("event.list", after="")
    return [(event["type"], event["payload"]) for event in page["events"]]


async def test_immediate_store_error_keeps_the_event(log: EventLog, monkeypatch: pytest.MonkeyPatch) -> None:
    """An event stays in the spool if the store fails at once."""

    def unavailable(*_: Any, **__: Any) -> Any:
        raise Unavailable

    spool = Spool(log)
    monkeypatch.setattr(log.connection, "run", unavailable)

    assert await send(spool, 1) is False
    assert spool.waiting == 1


def test_replay_script_is_loaded() -> None:
    """The replay script is one of the scripts that every connection loads."""
    assert APPEND_ONCE in SCRIPTS


async def calls(client: RawClient, tool: str, params: dict[str, Any], times: int) -> list[dict[str, Any]]:
    """Send many different tool calls to the guard in batches."""
    answers: list[dict[str, Any]] = []
    for start in range(0, times, 50):
        batch = [
            {
                "jsonrpc": "2.0",
                "id": at,
                "method": "hook.pre_tool",
                "params": {"tool": tool, "params": {**params, "n": at}},
            }
            for at in range(start, min(start + 50, times))
        ]
        answers += [reply["result"] for reply in await client.rpc(batch)]
    return answers


async def test_full_spool_denies_dangerous_tools(tmp_path: Path) -> None:
    """While the spool is full, shells and writing tools are denied and other tools are allowed."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        server.pause_store()
        await eventually(lambda: is_store_unavailable(client))
        await calls(client, "Read", {"file_path": "/srv/a"}, SPOOL_SIZE + 100)

        (shell,) = await calls(client, "Bash", {"command": "ls"}, 1)
        (denied,) = await calls(client, "Bash", {"command": "rm -rf /"}, 1)
        (other,) = await calls(client, "Read", {"file_path": "/srv/a"}, 1)
        assert (shell["decision"], shell["ruleId"]) == ("deny", "unrecorded")
        assert (denied["decision"], denied["ruleId"]) == ("deny", "delete-whole")
        assert (other["decision"], other["recorded"]) == ("allow", False)
        assert "Repeat the call" in shell["reason"]

        server.resume_store()
        await eventually(lambda: is_allowed(client))


async def is_store_unavailable(client: RawClient) -> bool:
    """Whether the server reports its store as unavailable."""
    return (await client.get("/health")).status == 503


async def is_allowed(client: RawClient) -> bool:
    """Whether a shell command is allowed and recorded."""
    (shell,) = await calls(client, "Bash", {"command": "ls"}, 1)
    return bool(shell["allow"] and shell["recorded"])


async def test_a_slow_store_does_not_hold_a_denial(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A denial is returned although the store is not away and has not stored its event, so no hook times out."""
    app = App(load(data_dir=tmp_path / "data", database_url="none"))
    monkeypatch.setattr(Spool, "send", lambda *_: asyncio.get_running_loop().create_future())
    await app.start()
    try:
        async with asyncio.timeout(20):
            call = b'{"tool": "Bash", "params": {"command": "rm -rf /"}}'
            decided = (await app.dispatcher.dispatch("hook.pre_tool", call, Caller("slow", OPERATOR))).result
    finally:
        await app.stop()

    assert (decided.decision, decided.recorded) == ("deny", False)


async def test_an_allowed_call_is_recorded_although_its_server_dies(server: Server) -> None:
    """An agent need not wait for the store, but its call's event has left the server when the reply arrives."""
    async with server.client() as client:
        agent = await AgentSession(client).join()
        assert await agent.run("ls last") == {}
        await server.kill()

    await server.start()

    async with server.client() as client:
        events = (await client.call("event.list", types=["hook.decided"]))["events"]
    assert [event["payload"]["command"] for event in events] == ["ls last"]


async def test_only_a_single_call_is_flushed(server: Server, patient: Connection) -> None:
    """An event behind another call does not count as safe, because the store may discard it with the socket."""
    spool = Spool(EventLog(patient, CATALOGUE))
    assert await send(spool, 0)
    assert patient._protocol
    await asyncio.gather(*patient._protocol._loads.values())
    server.pause_store()
    earlier = patient.command("PING")
    queued = send(spool, 1)
    assert not spool.flush_if_alone(HOME.workspace)
    server.resume_store()
    await asyncio.gather(earlier, queued)
    await eventually(lambda: spool.waiting == 0)

    alone = send(spool, 2)

    assert spool.flush_if_alone(HOME.workspace)
    await alone
