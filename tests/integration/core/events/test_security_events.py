"""Security events for refused requests: they are counted, limited in number, and never delay a reply."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.core.log.spool import Spool
from claudebench.core.log.stream import EventLog
from claudebench.core.rpc.security_events import CALLERS_MAX, OTHERS, SecurityEventRecorder
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import Unauthorized
from claudebench.server.app import CATALOGUE, SCRIPTS
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

WRONG = {"Authorization": "Bearer not-the-token"}
HEALTH = b'{"jsonrpc":"2.0","id":1,"method":"system.health"}'


async def denials(server: Server, workspace: str = "") -> list[dict[str, Any]]:
    """Return the payload of every `security.access_denied` event, oldest first."""
    async with server.client(workspace=workspace) as client:
        return [
            each["payload"] for each in (await client.call("event.list", types=["security.access_denied"]))["events"]
        ]


def total(found: list[dict[str, Any]]) -> int:
    """Return the number of refusals that events stand for."""
    return sum(each["count"] for each in found)


class FakeTimers:
    """Replaces `call_later` of an event loop with a clock that the test controls."""

    def __init__(self) -> None:
        self.now = 0.0
        self.due: list[tuple[float, Callable[[], None]]] = []

    def call_later(self, seconds: float, run: Callable[[], None]) -> None:
        """Schedule a call."""
        self.due.append((self.now + seconds, run))

    def advance(self, seconds: float) -> None:
        """Move the clock forward and run the calls that are due."""
        self.now += seconds
        while due := [each for each in self.due if each[0] <= self.now]:
            self.due = [each for each in self.due if each[0] > self.now]
            for _, run in due:
                run()


@pytest.fixture
async def log(server: Server) -> AsyncIterator[EventLog]:
    """An event log on its own connection."""
    connection = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")), SCRIPTS)
    await connection.open()
    yield EventLog(connection, CATALOGUE)
    await connection.close()


async def test_foreign_hosts_origins_and_tokens_are_recorded(server: Server, client: RawClient) -> None:
    """Each kind of refusal is recorded in the server's own workspace, and repetitions are counted."""
    await client.post("/w/elsewhere/rpc", HEALTH, {"Host": "evil.example"})
    await client.post("/rpc", HEALTH, {"Origin": "http://evil.example"})
    await client.post("/rpc", HEALTH, WRONG)
    await client.post("/task/list", b"{}", WRONG)
    await client.get("/metrics", WRONG)

    found = await eventually(lambda: denials_if(server, 5))
    kinds: dict[str, int] = {}
    for each in found:
        for kind, count in each["kinds"].items():
            kinds[kind] = kinds.get(kind, 0) + count
    assert kinds == {"host": 1, "origin": 1, "token": 3}
    assert found[0] == {
        "caller": "127.0.0.1",
        "outcome": "refused",
        "count": 1,
        "kinds": {"host": 1},
        "code": -32600,
        "message": "the Host header 'evil.example' is not allowed; if it names this server, start it with "
        "CLAUDEBENCH_ALLOWED_HOSTS=evil.example, or allowed_hosts in config.toml",
        "path": "/w/elsewhere/rpc",
    }
    assert await denials(server, "elsewhere") == []


async def denials_if(server: Server, count: int) -> list[dict[str, Any]] | None:
    """Return the events once they stand for this many refusals."""
    found = await denials(server)
    return found if total(found) == count else None


async def test_repeated_refusals_share_events(server: Server, client: RawClient) -> None:
    """A thousand refusals of one caller are recorded in a few events."""
    for _ in range(1000):
        assert (await client.post("/rpc", HEALTH, WRONG)).json["error"]["code"] == -32002

    found = await eventually(lambda: denials_if(server, 1000))
    assert len(found) <= 6


async def test_a_refusal_needs_no_store(server: Server, client: RawClient) -> None:
    """While the store is unavailable, refusals return as usual and are recorded afterwards."""
    server.pause_store()
    answers = [await client.post("/rpc", HEALTH, WRONG) for _ in range(3)]
    server.resume_store()

    assert {each.json["error"]["code"] for each in answers} == {-32002}
    assert await eventually(lambda: denials_if(server, 3))


async def test_stopping_server_records_pending_refusals(tmp_path: Path) -> None:
    """A stopping server records the refusals that it has only counted so far."""
    async with serve(tmp_path / "data") as server:
        async with server.client() as client:
            for _ in range(50):
                await client.post("/rpc", HEALTH, WRONG)
        await server.stop()
        await server.start()
        assert total(await denials(server)) == 50


async def test_events_of_one_caller_back_off(log: EventLog, server: Server) -> None:
    """Events of one caller are written after 0, 1, 3, 7, 15, ... seconds; a quiet caller is forgotten."""
    timers = FakeTimers()
    recorder = SecurityEventRecorder(Spool(log), "watched", timers.call_later)
    times = []
    count = 0
    for tenth in range(200):
        recorder.record_denied_request(Unauthorized("no"), "token", "10.0.0.1", "/rpc")
        if (events := await event_count(server, log)) > count:
            times.append(tenth / 10)
            count = events
        timers.advance(0.1)

    assert [round(each) for each in times] == [0, 1, 3, 7, 15]
    timers.advance(1000)
    timers.advance(1000)
    assert not timers.due
    assert total(await denials(server, "watched")) == 200


async def event_count(server: Server, log: EventLog) -> int:
    """Return the number of events in the workspace `watched` once all sent events are written."""
    await log.connection.command("PING")
    return (await log.position("watched"))[1]


async def test_callers_beyond_the_limit_are_grouped(log: EventLog, server: Server) -> None:
    """Callers beyond the limit share one entry, and every refusal is counted."""
    timers = FakeTimers()
    recorder = SecurityEventRecorder(Spool(log), "watched", timers.call_later)
    for number in range(2000):
        recorder.record_denied_request(Unauthorized("no"), "token", f"10.0.{number // 250}.{number % 250}", "/rpc")
    assert len(timers.due) == CALLERS_MAX + 1
    timers.advance(1)
    await log.connection.command("PING")

    found = await denials(server, "watched")
    assert total(found) == 2000
    assert len(found) == CALLERS_MAX + 2
    assert sum(each["count"] for each in found if each["caller"] == OTHERS) == 2000 - CALLERS_MAX


async def test_refusals_leave_the_spool_to_decisions(log: EventLog, server: Server) -> None:
    """While hook decisions wait in the spool, refusals are only counted."""
    timers = FakeTimers()
    spool = Spool(log)
    spool._in_flight = 5_000
    recorder = SecurityEventRecorder(spool, "watched", timers.call_later)
    for _ in range(3):
        recorder.record_denied_request(Unauthorized("no"), "token", "10.0.0.1", "/rpc")
    timers.advance(1)
    assert await event_count(server, log) == 0

    spool._in_flight = 0
    timers.advance(2)
    await asyncio.sleep(0)
    await log.connection.command("PING")
    assert [each["count"] for each in await denials(server, "watched")] == [3]
