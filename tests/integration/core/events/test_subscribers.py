"""Subscribers of an app in running servers: order, kills, dead letters, timeouts and effects that happen once."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.core.apps.test_app_handlers import paths
from tests.scripts.private_store import private_store
from tests.scripts.server_load import store_of
from tests.support.stores import python_path

from claudebench.core.log.retention import TRIM
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, InvalidParams, NotFound, Unauthorized
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")
APP = ("--app", "diary.handlers")
_numbers = itertools.count(1)


class Diary:
    """The diary app in one workspace."""

    def __init__(self, server: Server, client: RawClient, operator: RawClient) -> None:
        self.server = server
        self.client = client
        self.operator = operator

    async def emit(self, *subjects: str, kind: str = "turned", **payload: Any) -> list[str]:
        """Emit one event for each subject and return their ids."""
        events = [
            await self.client.call("event.emit", type=f"x.page.{kind}", subject=each, payload=payload)
            for each in subjects
        ]
        return [each["id"] for each in events]

    async def read(self) -> dict[str, Any]:
        """Return the content of the diary."""
        found: dict[str, Any] = await self.client.call("diary.read")
        return found

    async def attempts(self, subject: str) -> int:
        """Return how often the diary received an event of a subject."""
        return sum(line.endswith(f" {subject}") for line in (await self.read())["lines"])

    async def sums(self) -> dict[str, int]:
        """Return how often each subject was counted."""
        found: dict[str, int] = (await self.read())["sums"]
        return found

    async def dead_letters(self) -> list[dict[str, Any]]:
        """Return the dead letters."""
        found: list[dict[str, Any]] = (await self.client.call("event.dead.list"))["deadLetters"]
        return found


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server that runs the diary app."""
    data = tmp_path_factory.mktemp("diary") / "data"
    async with serve(data, *APP, env=paths()) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def diary(server: Server) -> AsyncIterator[Diary]:
    """The diary in its own workspace."""
    workspace = f"d{next(_numbers)}"
    token = server.operator_token
    async with (
        server.client(workspace=workspace) as client,
        server.client(workspace=workspace, token=token) as operator,
    ):
        yield Diary(server, client, operator)


async def test_subscriber_receives_matching_events(diary: Diary) -> None:
    """A subscriber receives only matching events, even in a workspace created after the start."""
    (id_,) = await diary.emit("one")
    await diary.client.call("event.emit", type="x.else.said", subject="two")

    await eventually(lambda: diary.attempts("one"))
    assert (await diary.read())["lines"] == [f"{id_} one"]
    await eventually(lambda: is_counted(diary, {"one": 1}))


async def is_counted(diary: Diary, sums: dict[str, int]) -> bool:
    """Whether the counts match exactly."""
    return await diary.sums() == sums


async def test_failed_event_becomes_a_dead_letter(diary: Diary) -> None:
    """An event that fails every attempt becomes a dead letter with its error, and later events are delivered."""
    await diary.client.call("diary.fault", subject="bad")
    (bad,) = await diary.emit("bad", secret="hunter22")
    await diary.emit("good")

    (dead_letter,) = await eventually(diary.dead_letters)
    assert (dead_letter["id"], dead_letter["attempts"], dead_letter["event"]["subject"]) == (bad, 3, "bad")
    assert dead_letter["error"] == "RuntimeError: no: token=***"
    assert await diary.attempts("bad") == 3
    await eventually(lambda: diary.attempts("good"))
    (event,) = (await diary.client.call("event.list", types=["event.dead"]))["events"]
    assert event["payload"]["id"] == bad


async def test_retried_dead_letter_is_delivered_once(diary: Diary) -> None:
    """Each retry of a dead letter delivers it once; a failed retry makes it a dead letter again."""
    await diary.client.call("diary.fault", subject="bad")
    (bad,) = await diary.emit("bad")
    await eventually(diary.dead_letters)
    assert await diary.operator.call("event.dead.retry", group="diary", id=bad) == {"count": 1}
    await eventually(lambda: is_attempted(diary, 6))
    await eventually(diary.dead_letters)
    await diary.client.call("diary.fault", subject="bad", on=False)
    assert await diary.operator.call("event.dead.retry", group="diary", all=True) == {"count": 1}
    await eventually(lambda: is_attempted(diary, 7))

    with pytest.raises(NotFound):
        await diary.operator.call("event.dead.retry", group="diary", id=bad)
    (lag,) = (await diary.client.call("event.lag", group="diary"))["groups"]
    await eventually(lambda: has_no_pending_retries(diary))
    assert lag["deadLetters"] == 0


async def is_attempted(diary: Diary, times: int, subject: str = "bad") -> bool:
    """Whether the diary received a subject this many times."""
    return await diary.attempts(subject) == times


async def has_no_pending_retries(diary: Diary) -> bool:
    """Whether no dead letter and no retry is pending."""
    (lag,) = (await diary.client.call("event.lag", group="diary"))["groups"]
    return (lag["deadLetters"], lag["retrying"]) == (0, 0)


async def test_dead_letters_need_the_operator_token(diary: Diary) -> None:
    """Retrying and dropping dead letters needs the operator token."""
    await diary.client.call("diary.fault", subject="bad")
    (bad,) = await diary.emit("bad")
    await eventually(diary.dead_letters)
    for verb in ("retry", "drop"):
        with pytest.raises(Unauthorized):
            await diary.client.call(f"event.dead.{verb}", group="diary", id=bad)

    assert await diary.operator.call("event.dead.drop", group="diary", id=bad) == {"count": 1}
    assert await diary.dead_letters() == []


async def test_hanging_handlers_delay_no_command(diary: Diary, tmp_path: Path) -> None:
    """While handlers hang, commands are answered; the handlers time out and their events become dead letters."""
    subjects = [f"hang{n}" for n in range(20)]
    for each in subjects:
        await diary.client.call("diary.fault", subject=each)
    await diary.emit(*subjects)
    await diary.emit("blocks", kind="slow", until=str(tmp_path / "end"))
    for number in range(50):
        await diary.client.call("task.create", text=f"is answered {number}")
    (tmp_path / "end").touch()

    dead_letters = await eventually(lambda: dead_letters_if(diary, 1))
    assert dead_letters[0]["error"].startswith("TimeoutError")


async def dead_letters_if(diary: Diary, count: int) -> list[dict[str, Any]]:
    """Return the dead letters once there are this many."""
    found = await diary.dead_letters()
    return found if len(found) >= count else []


async def test_metrics_per_consumer_group(diary: Diary) -> None:
    """The metrics count handled, failed and abandoned events by consumer group."""
    await diary.emit("one")
    await eventually(lambda: diary.attempts("one"))
    figures = (await diary.client.get("/metrics")).body.decode()
    for name in ("handled_total", "failed_total", "timed_out_total", "dead_letters_total", "behind_seconds"):
        assert f'claudebench_subscriber_{name}{{group="diary"}}' in figures
    assert 'claudebench_component_workspaces{component="events",strategy="hybrid"}' in figures
    assert 'claudebench_delivery_seconds_count{strategy="hybrid"}' in figures


async def test_killed_servers_count_each_event_once(tmp_path: Path) -> None:
    """With one of two servers killed repeatedly, each event is counted once and each partition is in order."""
    env = {**paths(), "PYTEST_DIARY_WORK_S": "0.005"}
    with private_store() as socket:
        options = (*APP, "--redis-url", f"unix://{socket}")
        async with AsyncExitStack() as stack:
            one = await stack.enter_async_context(serve(tmp_path / "one", *options, env=env))
            two = await stack.enter_async_context(serve(tmp_path / "two", *options, env=env))
            client = await stack.enter_async_context(one.client(workspace="kills"))
            diary = Diary(one, client, client)
            emitted: list[str] = []
            for _ in range(2):
                emitted += await diary.emit(*(f"s{n % 40}" for n in range(80)))
                await two.kill()
                emitted += await diary.emit(*(f"s{n % 40}" for n in range(20)))
                await two.start()

            async def all_counted() -> bool:
                return sum((await diary.sums()).values()) >= len(emitted)

            await eventually(all_counted)
            found = await diary.read()
            assert sum(found["sums"].values()) == len(emitted)
            orders = [order for order in found["orders"] if order]
            assert sorted(each for order in orders for each in order) == sorted(emitted)
            for order in orders:
                assert order == [each for each in emitted if each in set(order)]
            await eventually(lambda: all_received(diary, set(emitted)))


async def all_received(diary: Diary, emitted: set[str]) -> bool:
    """Whether the diary received every event at least once."""
    return {line.split(" ")[0] for line in (await diary.read())["lines"]} >= emitted


async def test_effect_before_a_failure_happens_once(diary: Diary) -> None:
    """A handler that fails after its effect is retried, but the effect happens once."""
    await diary.emit("late", "late", "other")

    await eventually(lambda: has_failed(diary, "counter", 12))
    await eventually(lambda: is_counted(diary, {"late": 2, "other": 1}))
    assert await diary.dead_letters() == []


async def has_failed(diary: Diary, group: str, attempts: int) -> bool:
    """Whether this many attempts of a subscriber failed."""
    figures = (await diary.client.get("/metrics")).body.decode()
    return f'claudebench_subscriber_failed_total{{group="{group}"}} {attempts}\n' in figures


@asynccontextmanager
async def open_diary(server: Server) -> AsyncIterator[Diary]:
    """A diary in the workspace `w`, with the operator token."""
    async with server.client(workspace="w", token=server.operator_token) as client:
        yield Diary(server, client, client)


async def test_retry_survives_a_server_kill(tmp_path: Path) -> None:
    """A pending retry is delivered after the server was killed and restarted."""
    async with serve(tmp_path / "data", *APP, env=paths()) as server:
        async with open_diary(server) as diary:
            await diary.client.call("diary.fault", subject="hang")
            (hangs,) = await diary.emit("hang")
            await eventually(diary.dead_letters)
            await diary.client.call("event.dead.retry", group="diary", id=hangs)
            await eventually(lambda: is_attempted(diary, 4, "hang"))
        await server.kill()
        await server.start()
        async with open_diary(server) as diary:
            await diary.client.call("diary.fault", subject="hang", on=False)
            await eventually(lambda: has_no_pending_retries(diary))
            assert await diary.attempts("hang") > 4


async def test_effect_before_a_kill_happens_once(tmp_path: Path) -> None:
    """An effect happens once even if the process dies directly after it."""
    async with serve(tmp_path / "data", *APP, env=paths()) as server:
        async with open_diary(server) as diary:
            with suppress(OSError, EOFError):  # the server may die before it replies
                await diary.emit("die")
            await asyncio.wait_for(server.process.wait(), 30)
        await server.start()
        async with open_diary(server) as diary:
            await diary.emit("after")
            await eventually(lambda: is_counted(diary, {"die": 1, "after": 1}))


async def test_unused_consumer_group_can_be_dropped(tmp_path: Path) -> None:
    """A consumer group can be dropped only when no server uses it; then the log can be trimmed."""
    async with serve(tmp_path / "data", *APP, env=paths()) as server:
        async with open_diary(server) as diary:
            await diary.client.call("diary.fault", subject="bad")
            await diary.emit("bad", "good")
            await eventually(diary.dead_letters)
            await eventually(lambda: is_counted(diary, {"bad": 1, "good": 1}))
            with pytest.raises(Conflict, match=r"served by .*; stop the server that serves it, or take the subscriber"):
                await diary.operator.call("event.group.drop", group="diary")
            assert len(await diary.dead_letters()) == 1
        server.options = tuple(each for each in server.options if each not in APP)
        await server.stop()
        await server.start()
        async with open_diary(server) as diary:
            await check_refused_drops(diary, server)
            await trim(server)  # removes what all groups have handled
            await diary.emit("later")
            assert await trim(server) == 0
            dropped = {"group": "diary", "partitions": 16, "deadLetters": 1, "retrying": 0}
            for _ in range(2):
                metadata = {"idempotencyKey": "drop-1"}
                assert await diary.operator.call("event.group.drop", metadata, group="diary") == dropped
            for group in ("counter", "threaded"):
                await diary.operator.call("event.group.drop", group=group)
            assert await diary.dead_letters() == []
            events = (await diary.client.call("event.list", types=["event.group_dropped"]))["events"]
            assert [each["subject"] for each in events] == ["diary", "counter", "threaded"]
            assert (events[0]["payload"], events[0]["role"]) == (dropped, "operator")
            await eventually(lambda: trim(server))


async def check_refused_drops(diary: Diary, server: Server) -> None:
    """Check that drops of reserved, unknown and invalid groups are refused and write no event."""
    hook = await diary.operator.call("webhook.add", url="https://93.184.215.14/", events=["x.hook.*"])
    for group, message in (
        ("record", "--database-url none"),
        (f"webhook.{hook['id']}", "claudebench event webhook remove wh-1"),
    ):
        with pytest.raises(Conflict, match=message):
            await diary.operator.call("event.group.drop", group=group)
    for group, nearest in (("dairy", "diary"), ("webhook.wh-2", "webhook.wh-1")):
        with pytest.raises(NotFound) as caught:
            await diary.operator.call("event.group.drop", group=group)
        assert caught.value.data["nearest"] == nearest
    for group in ("", "Diary", "a b", "x" * 65):
        with pytest.raises(InvalidParams):
            await diary.operator.call("event.group.drop", group=group)
    async with server.client(workspace="w") as client:
        with pytest.raises(Unauthorized):
            await client.call("event.group.drop", group="diary")
    await diary.operator.call("webhook.remove", id=hook["id"])
    groups = (await diary.client.call("event.lag"))["groups"]
    assert [each["group"] for each in groups] == ["counter", "diary", "record", "threaded"]
    assert (await diary.client.call("event.list", types=["event.group_dropped"]))["events"] == []


async def trim(server: Server) -> int:
    """Trim the log as far as possible and return the number of removed events."""
    async with store_of(server) as connection:
        gone, _ = await connection.change(TRIM, Origin("w"), 10**13, 0)
        return int(gone)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("@on('task.craeted')\nasync def f(event): ...", "did you mean 'task.created'"),
        ("@on('task.*', group='No')\nasync def f(event): ...", "is not valid: use 1 to 64 characters"),
        ("@on('task.*', retries=-1)\nasync def f(event): ...", "retries must be from 0 to 100"),
        ("@on('task.*', backoff=(2, 1))\nasync def f(event): ...", "0 < initial <= maximum"),
        ("@on('task.*', timeout_s=0)\nasync def f(event): ...", "timeout_s must be above 0"),
        ("@on('Task')\nasync def f(event): ...", "a pattern is"),
        ("@on('task.*', group='record')\nasync def f(event): ...", "'record' is reserved"),
        ("@on('task.*', group='webhook.wh-1')\nasync def f(event): ...", "'webhook.wh-1' is reserved"),
        (
            "@on('task.*', group='a')\nasync def f(event): ...\n@on('hook.*', group='a')\nasync def g(event): ...",
            "two subscribers",
        ),
        ("@on('task.*')\nasync def f(event, other: int): ...", "the parameter other has the type"),
        ("@on('task.*')\ndef f(event, context: Context): ...", "only an async function"),
    ],
)
async def test_invalid_subscriber_stops_the_start(tmp_path: Path, text: str, message: str) -> None:
    """An invalid subscriber stops the start with an error that names its app and the problem."""
    (tmp_path / "wrong.py").write_text(f"from claudebench import Context, on\n{text}\n")
    with pytest.raises(RuntimeError) as refused:
        async with serve(tmp_path / "data", "--app", "wrong", env=paths(tmp_path)):
            pass

    output = " ".join(str(refused.value).split())
    assert message in output
    assert "--app wrong" in output


STUBBORN = """
import asyncio
from claudebench import Event, on

@on("x.stubborn.said", group="stubborn")
async def stay(event: Event) -> None:
    while True:
        try:
            await asyncio.sleep(3600)
        except asyncio.CancelledError:
            pass
"""


async def test_server_stops_despite_a_stuck_handler(tmp_path: Path) -> None:
    """A handler that ignores its cancellation does not keep the server from stopping with exit code 0."""
    (tmp_path / "stubborn.py").write_text(STUBBORN)
    options = ("--app", "stubborn")
    async with serve(tmp_path / "data", *options, env=python_path(tmp_path), fresh=True) as server:
        async with server.client(workspace="w") as client:
            await client.call("event.emit", type="x.stubborn.said", subject="s", payload={})

            async def is_busy() -> bool:
                groups = (await client.call("event.lag"))["groups"]
                return any(
                    each["behind"] and any("holder" in part for part in each["partitions"])
                    for each in groups
                    if each["group"] == "stubborn"
                )

            await eventually(is_busy)
        assert await server.stop() == 0
        assert "did not return" in server.log_path.read_text()
