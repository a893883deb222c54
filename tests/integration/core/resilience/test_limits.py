"""Rate limits, loop detection and circuits, as callers and the operator see them."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.cli.test_cli import run
from tests.integration.command_line import run_command

from claudebench import AsyncClient, Client
from claudebench.client import calls
from claudebench.core.domains.resilience.limits import SCRIPTS, LimitOverrides, parse_rate
from claudebench.core.domains.tasks.model import QUEUE_MAX
from claudebench.core.resilience.local import rate_limited
from claudebench.core.resilience.policy import Breaker, Policy, RateLimit
from claudebench.core.resilience.resilience_service import ResilienceService
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import Conflict, InvalidParams, NotFound, RateLimited, TimedOut, Unauthorized, Unavailable
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path


@pytest.fixture
async def operator(shared: Server) -> AsyncIterator[RawClient]:
    """An operator in a workspace of its own."""
    async with shared.client(workspace=uuid4().hex, token=shared.operator_token) as connected:
        yield connected


def workspace_of(client: RawClient) -> str:
    """Return the workspace of a client."""
    return client.path.split("/")[2]


async def limits_of(client: RawClient, command: str) -> dict[str, Any]:
    """Return the limits of a command."""
    page = await client.call("limit.list", command=command)
    assert page["enabled"]
    (limits,) = page["commands"]
    return dict(limits)


async def test_operator_sets_the_limit_of_a_command(operator: RawClient) -> None:
    """A limit applies at once, the refusal has the usual headers, and the list shows who was refused."""
    await operator.call("limit.set", command="task.count", rate="2/h", burst=1)
    path = operator.path.replace("/rpc", "/task/count")
    first, second = [await operator.post(path, b"{}") for _ in range(2)]

    assert (first.status, second.status) == (200, 429)
    assert second.json["reason"] == "rate"
    metrics = (await operator.get("/metrics")).body.decode()
    assert 'claudebench_command_refused_total{command="task.count",pattern="centralized",reason="rate"} 1\n' in metrics
    assert 0 < int(second.headers["retry-after"]) <= 1800
    assert second.headers["ratelimit-policy"] == '"task.count";q=1;w=1800'
    assert second.headers["ratelimit"] == f'"task.count";r=0;t={second.headers["retry-after"]}'
    shown = await limits_of(operator, "task.count")
    assert shown == {
        "command": "task.count",
        "limits": [{"rate": "2/h", "burst": 1, "key": "caller"}],
        "source": "operator",
        "refused": {"127.0.0.1": 1},
    }
    first_listed = (await operator.call("limit.list"))["commands"][0]
    assert first_listed == shown, "the commands that refused most calls come first"

    await operator.call("limit.set", command="task.count", rate="off")
    assert [(await operator.post(path, b"{}")).status for _ in range(3)] == [200] * 3
    await operator.call("limit.set", command="task.count", rate="default")
    assert (await limits_of(operator, "task.count"))["source"] == "default"


async def test_callers_can_share_a_limit(shared: Server, operator: RawClient) -> None:
    """The operator can limit a whole workspace, such as that of one team, and not only each caller in it."""
    limits = await operator.call("limit.set", command="task.count", rate="2/h", shared=True)
    assert limits["limits"] == [{"rate": "2/h", "burst": 2, "key": "command"}]
    path = operator.path.replace("/rpc", "/task/count")
    headers = [{"ClaudeBench-Instance": f"w-{number}"} for number in range(10)]
    statuses = [(await operator.post(path, b"{}", each)).status for each in headers]
    # Each caller made one call. The server counts anew when it starts the strategy of a new workspace.
    assert 2 <= statuses.count(200) <= 4
    assert statuses.count(200) + statuses.count(429) == 10
    async with shared.client(workspace=uuid4().hex) as other_team:
        await other_team.call("task.count")


async def test_changed_limit_forgets_earlier_calls(operator: RawClient) -> None:
    """A caller that has used up a strict limit can call again as soon as the operator has raised it."""
    await operator.call("limit.set", command="task.count", rate="1/h")
    await operator.call("task.count")
    with pytest.raises(RateLimited):
        await operator.call("task.count")
    await operator.call("limit.set", command="task.count", rate="1/s")

    await operator.call("task.count")


async def test_limit_commands_refuse_invalid_requests(operator: RawClient, asking: RawClient) -> None:
    """The error names the nearest command, the form of a rate, or the operator token."""
    with pytest.raises(NotFound) as refusal:
        await operator.call("limit.set", command="task.creat", rate="off")
    assert refusal.value.data["nearest"] == "task.create"
    with pytest.raises(InvalidParams, match=r"a rate such as 50/s"):
        await operator.call("limit.set", command="task.create", rate="50")
    with pytest.raises(InvalidParams, match="burst"):
        await operator.call("limit.set", command="task.create", rate="off", burst=5)
    with pytest.raises(Unauthorized):
        await asking.call("limit.set", command="task.create", rate="off")


@pytest.mark.parametrize("text", ["50/s", "100/m", "1000/h", "5/10s", "3/90m"])
def test_rates_are_shown_as_they_were_typed(text: str) -> None:
    """A rate is shown in the form in which it is set."""
    assert RateLimit(*parse_rate(text)).rate == text


async def test_limits_reach_all_servers_and_survive_a_restart(store_socket: str) -> None:
    """Servers that run, and those that start later, read the limits from the store."""
    connection = Connection(StoreAddress(socket=store_socket), SCRIPTS)
    await connection.open()
    services = [ResilienceService(), ResilienceService(), ResilienceService(has_limits=False)]
    for each in services:
        each.make_enforcer("task.create", Policy(), changes=True)
    one, other, unlimited = [LimitOverrides(connection, each) for each in services]
    await other.refresh()
    await one.set("shop", "task.create", "5/m", 7)
    following = asyncio.create_task(other.follow())
    try:
        await eventually(lambda: services[1].enforcers["task.create"].demands.overrides)
    finally:
        following.cancel()
    await unlimited.refresh()

    assert services[1].enforcers["task.create"].demands.overrides == {"shop": (RateLimit(5, 60, 7),)}
    assert services[2].enforcers["task.create"].demands.overrides == {}, "this server runs with --limits off"
    await one.set("shop", "task.create", "default")
    await other.refresh()
    assert services[1].enforcers["task.create"].demands.overrides == {}
    await connection.close()


async def test_a_late_reply_does_not_bring_back_former_limits(store_socket: str) -> None:
    """A limit applies as soon as `limit.set` returns, also if the limits are being read at this moment."""
    released = asyncio.Event()

    class SlowConnection(Connection):
        """Delivers the first reply late."""

        async def run(self, *args: Any, **options: Any) -> Any:  # type: ignore[override]
            is_first = not hasattr(self, "was_used")
            self.was_used = True
            reply = await super().run(*args, **options)
            if is_first:
                await released.wait()
            return reply

    connection = SlowConnection(StoreAddress(socket=store_socket), SCRIPTS)
    await connection.open()
    service = ResilienceService()
    service.make_enforcer("task.create", Policy(), changes=True)
    limits = LimitOverrides(connection, service)
    reading = asyncio.create_task(limits.refresh())
    await asyncio.sleep(0)  # the first read is sent
    await limits.set("late", "task.create", "5/m")
    setting = asyncio.create_task(limits.refresh())
    await asyncio.wait([setting], timeout=0.2)
    released.set()
    await asyncio.gather(reading, setting)

    assert "late" in service.enforcers["task.create"].demands.overrides
    await connection.close()


async def test_agent_in_a_loop_is_refused(asking: RawClient) -> None:
    """The 31st equal task is refused, also in a batch or from the tool `add_tasks`, unless it is a function call.

    Tasks that differ in any field are not equal.
    """
    call = {"jsonrpc": "2.0", "method": "task.create", "params": {"text": "again", "labels": ["ci"]}}
    batch = [{**call, "id": number} for number in range(31)]
    replies = (await asking.post(asking.path, json.dumps(batch).encode())).json
    assert ["error" in each for each in replies] == [False] * 30 + [True]
    assert replies[30]["error"]["code"] == RateLimited.code
    assert "in a loop" in replies[30]["error"]["message"]
    with pytest.raises(RateLimited):
        await asking.call("task.create", text="again", labels=["ci"])

    typed = [{**call, "id": number, "params": {"text": "resize", "type": "image.resize"}} for number in range(40)]
    assert all("result" in each for each in (await asking.post(asking.path, json.dumps(typed).encode())).json)

    files = [{**call, "id": number, "params": {"text": "review", "metadata": {"file": number}}} for number in range(40)]
    assert all("result" in each for each in (await asking.post(asking.path, json.dumps(files).encode())).json)

    session = await AgentSession(asking, "one").join()
    await session.use("add_tasks", tasks=[{"text": "again"}] * 30)
    with pytest.raises(RateLimited, match="in a loop"):
        await session.use("add_tasks", tasks=[{"text": "new"}, {"text": "again"}])


async def test_agent_that_changes_the_title_is_refused(shared: Server, asking: RawClient, tmp_path: Path) -> None:
    """After 500 different tasks, `task create` fails in the shell of that agent, and still works for a user."""
    call = {"jsonrpc": "2.0", "method": "task.create", "metadata": {"sessionId": "looping"}}
    await asking.rpc([{**call, "id": number, "params": {"text": f"step {number}"}} for number in range(500)])
    person = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace_of(asking)}

    refused, created = [
        await run(tmp_path, "task", "create", "more", environment=person | {"CLAUDE_CODE_SESSION_ID": session})
        for session in ("looping", "")
    ]

    assert "in a loop" in refused.err
    assert created.out == "t-501\n"


async def test_producer_meets_no_default_limit(asking: RawClient) -> None:
    """Each command that programs repeat admits 100,000 calls at once, and the queue has room for twice as many."""
    call = {"jsonrpc": "2.0", "method": "task.create"}
    for first in (0, 1_000):
        await asking.rpc(
            [{**call, "id": number, "params": {"text": f"file {first + number}"}} for number in range(1_000)]
        )

    assert (await asking.call("task.count"))["pending"] == 2_000
    assert QUEUE_MAX >= 200_000
    for command in (
        "task.create", "task.get", "task.wait", "task.claim", "task.complete", "event.emit", "system.quorum.vote",
        "fleet.report", "system.batch.process", "state.sync",
    ):  # fmt: skip
        assert all(each["burst"] >= 100_000 for each in (await limits_of(asking, command))["limits"]), command


async def test_flooding_caller_does_not_starve_another(shared: Server, asking: RawClient) -> None:
    """A small batch that arrives after eight large ones ends long before them, and no call is refused."""
    call = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "resize", "type": "resize"}}
    async with AsyncExitStack() as stack:
        flood = [await stack.enter_async_context(shared.client(workspace=workspace_of(asking))) for _ in range(8)]
        await asyncio.gather(*(each.call("task.count") for each in (*flood, asking)))  # connects
        for each in flood:
            each.timeout_s = 240  # each batch ends only with all 4,000 calls
        large = json.dumps([call] * 500).encode()
        *floods, small = await asyncio.gather(*(each.rpc(large) for each in flood), asking.rpc([call] * 40))

    assert {reply["error"]["message"] for replies in floods for reply in replies if "error" in reply} == set()
    assert int(small[-1]["result"]["id"].removeprefix("t-")) < 2_000
    assert (await asking.call("task.count"))["pending"] == 4_040


async def test_server_without_limits(tmp_path: Path) -> None:
    """With `--limits off`, no loop is detected, the list shows it, and a limit that would have no effect is refused."""
    async with (
        serve(tmp_path / "data", "--limits", "off") as server,
        server.client(token=server.operator_token) as client,
    ):
        for _ in range(31):
            await client.call("task.create", text="again")
        assert not (await client.call("limit.list"))["enabled"]
        with pytest.raises(Conflict, match="--limits off"):
            await client.call("limit.set", command="task.create", rate="1/m")


async def test_client_waits_when_it_is_refused(
    shared: Server, operator: RawClient, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Python client repeats a refused call when its time has come, and logs once why its calls take longer."""
    monkeypatch.setattr(calls, "_next_log_s", 0.0)
    await operator.call("limit.set", command="task.create", rate="10/s", burst=1)
    client = AsyncClient(shared.url, workspace=workspace_of(operator), token="")
    async with client:
        tasks = await asyncio.gather(*(client.call("task.create", text=str(number)) for number in range(3)))

    assert {each["id"] for each in tasks} == {"t-1", "t-2", "t-3"}
    (logged,) = [each for each in caplog.messages if "the client waits" in each]
    assert logged.startswith("too many calls of task.create by 127.0.0.1 (10/s, 1 at once); retry after ")


def test_refused_calls_wait_no_longer_each_time() -> None:
    """Callers that share a limit get equal shares: a call that was refused often does not lose against new ones."""
    attempts = calls.Attempts(timeout_s=60)
    delays = [attempts.next_delay_s(rate_limited("task.create", 0.01), was_reached=True) for _ in range(50)]
    assert all(0.01 <= each <= 0.01 + calls.LIMIT_SPREAD_S for each in delays)


async def test_client_repeats_the_refused_calls_of_a_batch(shared: Server, operator: RawClient) -> None:
    """A batch above the burst of a limit creates each task once. Other errors remain, and keep their places."""
    await operator.call("limit.set", command="task.create", rate="20/s", burst=5)
    texts = [str(number) for number in range(12)]
    requests: list[tuple[str, dict[str, Any]]] = [("task.create", {"text": text}) for text in texts]
    requests.insert(3, ("task.get", {"id": "t-99"}))
    arguments: dict[str, Any] = {"workspace": workspace_of(operator), "token": ""}
    with Client(shared.url, **arguments) as blocking:
        results = await asyncio.to_thread(blocking.batch, requests)
    async with AsyncClient(shared.url, **arguments) as client:
        more = await client.batch(requests)

    each: list[Any]
    for each in (results, more):
        assert isinstance(each.pop(3), NotFound)
        assert [task["text"] for task in each] == texts
    assert (await operator.call("task.count"))["pending"] == 24


async def test_operator_opens_and_closes_a_circuit(operator: RawClient) -> None:
    """An open circuit refuses calls. The list shows its cause, and always the connection to the store."""
    store = {"circuit": "store", "state": "closed"}
    assert (await operator.call("circuit.list"))["circuits"] == [store]
    opened = await operator.call("circuit.trip", circuit="task.create", forMs=60_000)
    (listed, last) = (await operator.call("circuit.list"))["circuits"]

    assert last == store
    assert 0 < listed.pop("probeInMs") <= opened.pop("probeInMs") == 60_000
    assert listed == opened == {"circuit": "task.create", "state": "open", "cause": "the operator opened it"}

    async def is_refused() -> bool:
        try:
            await operator.call("task.create", text="late")
        except Unavailable as error:
            return error.data["circuit"] == "task.create"
        return False

    await operator.call("limit.set", command="task.create", rate="off")
    assert await is_refused(), "the first call of a workspace, whose circuits are not loaded yet"
    gauge = 'claudebench_circuits_not_closed{circuit="task.create",state="open"'

    async def is_shown() -> bool:
        return gauge in (await operator.get("/metrics")).body.decode()

    await eventually(is_shown)  # the server loads the circuits of a workspace after its first call
    await operator.call("circuit.reset", circuit="task.create")
    assert (await operator.call("circuit.list"))["circuits"] == [store]

    async def is_admitted() -> bool:
        return not await is_refused()

    await eventually(is_admitted)


async def test_open_circuit_does_not_keep_a_session_from_its_task(operator: RawClient) -> None:
    """The agent of a worker learns its task at the start, at most without the comments."""
    session = AgentSession(operator)
    session.headers = {"claudebench-task": (await operator.call("task.create", text="late"))["id"]}
    await operator.call("circuit.trip", circuit="task.get")

    async def is_refused() -> bool:
        try:
            await operator.call("task.get", id="t-1")
        except Unavailable:
            return True
        return False

    await eventually(is_refused)
    assert "t-1" in json.dumps(await session.hook("SessionStart", source="startup"))


async def test_waiting_for_a_position_that_does_not_exist_opens_no_circuit(operator: RawClient) -> None:
    """One caller with a wrong position, or many after the store lost events, do not stop the command for all."""
    for params in ({}, {"archived": True}):
        for _ in range(Breaker().failures):
            with pytest.raises(TimedOut):
                await operator.call("task.get", id="t-1", after="1900000000000-0", timeoutMs=0, **params)
    assert (await operator.call("circuit.list"))["circuits"] == [{"circuit": "store", "state": "closed"}]


async def test_circuit_commands_name_the_problem(operator: RawClient) -> None:
    """An unknown circuit, one that does not exist on purpose, and the one of the store have errors of their own."""
    with pytest.raises(NotFound) as refusal:
        await operator.call("circuit.trip", circuit="task.creat")
    assert refusal.value.data["nearest"] == "task.create"
    with pytest.raises(NotFound, match="would do harm"):
        await operator.call("circuit.trip", circuit="hook.pre_tool")
    with pytest.raises(Conflict, match="connection to the store"):
        await operator.call("circuit.reset", circuit="store")


async def test_command_line_shows_limits_and_circuits(shared: Server, tmp_path: Path) -> None:
    """Each command prints a table, and `--json` the reply."""
    settings = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": uuid4().hex}
    token = ("--token-file", shared.data_dir / "token")

    async def lines(*args: object) -> list[str]:
        result = await run_command(tmp_path, *args, environment=settings)
        assert (result.code, result.err) == (0, "")
        return result.out.splitlines()

    assert (await lines("server", "limit", "set", "task.create", "50/s", "--burst", 500, *token))[1].startswith(
        "task.create\t50/s\t500\teach caller\toperator\t0"
    )
    assert (await lines("server", "limit", "list"))[1].startswith("task.create\t50/s")
    assert (await lines("server", "circuit", "trip", "task.create", "--for", "10m", *token))[1:] == [
        "task.create\topen\t0\tin 600 s\tthe operator opened it"
    ]
    assert "store\tclosed\t0\t\t" in await lines("server", "circuit", "list")
    assert (
        json.loads((await lines("server", "circuit", "reset", "task.create", "--json", *token))[0])["state"] == "closed"
    )
    too_long = await run_command(
        tmp_path, "server", "circuit", "trip", "task.create", "--for", "48h", *token, environment=settings
    )
    assert (too_long.code, too_long.err) == (2, "claudebench: --for must be at most 24 h, not 48h\n")
    unknown = await run_command(tmp_path, "server", "limit", "set", "task.creat", "off", *token, environment=settings)
    assert (unknown.code, unknown.err.count("\n")) == (4, 1)
    assert "did you mean task.create?" in unknown.err


async def test_command_line_waits_for_a_rate_limit(shared: Server, operator: RawClient, tmp_path: Path) -> None:
    """A loop in a shell creates all its tasks, and prints why it takes longer."""
    await operator.call("limit.set", command="task.create", rate="2/s", burst=1)
    settings = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace_of(operator)}
    results = await asyncio.gather(
        *(run_command(tmp_path, "task", "create", text, environment=settings) for text in ("a", "b", "c"))
    )

    assert [each.code for each in results] == [0, 0, 0]
    assert any("too many calls of task.create" in each.err for each in results)
    assert (await operator.call("task.count"))["pending"] == 3
