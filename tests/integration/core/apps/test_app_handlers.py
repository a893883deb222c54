"""Commands of an app in a running server: transports, store, log and API description."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.support.processes import started_with
from tests.support.stores import python_path

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError, Conflict, InvalidParams, LimitReached
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.asyncio(loop_scope="module")

APPS = Path(__file__).parents[3] / "fixtures" / "apps"
SOURCE = Path(__file__).parents[4] / "src"


def paths(*more: Path) -> dict[str, str]:
    """Return an environment in which the apps can be imported."""
    return python_path(*more, APPS, SOURCE)


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with the `shelf` app."""
    data = tmp_path_factory.mktemp("own") / "data"
    async with serve(data, "--app", "shelf.handlers", env=paths()) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client in a workspace of its own."""
    async with server.client(workspace=uuid4().hex) as connected:
        yield connected


async def events(client: RawClient) -> list[dict[str, Any]]:
    """Return the events of the client's workspace."""
    found: list[dict[str, Any]] = (await client.call("event.list"))["events"]
    return found


async def test_a_handler_changes_its_own_state(client: RawClient) -> None:
    """A command of an app changes its state and writes its event; the reply has the event's position."""
    answer = await client.call("shelf.put", {"instanceId": "reader-1", "correlationId": "c-1"}, title="Emma")
    position = client.position

    (event,) = await events(client)
    assert answer == {"books": 1}
    assert (event["type"], event["subject"], event["payload"]) == ("x.shelf.put", "Emma", {"books": 1})
    assert (event["actor"], event["correlationId"]) == ("reader-1", "c-1")
    assert event["id"] == position
    assert await client.call("x.shelf.titles") == {"titles": ["Emma"]}


async def test_workspaces_are_separate(server: Server, client: RawClient) -> None:
    """Data of an app in one workspace is invisible in another."""
    await client.call("shelf.put", title="Persuasion")

    async with server.client(workspace=uuid4().hex) as other:
        assert await other.call("x.shelf.titles") == {"titles": []}


async def test_an_app_writes_only_its_own_keys(server: Server, client: RawClient) -> None:
    """An app writes only below `x:<app>:`; all other keys of its workspace are those of the server."""
    await client.call("shelf.put", {"idempotencyKey": "k"}, title="Emma")
    workspace = client.path.split("/")[2]

    store = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")))
    await store.open()
    found = {key.decode().partition("}:")[2] for key in await store.command("KEYS", f"cb:{{{workspace}}}:*")}
    await store.close()

    of_server = {"ev", "idem", "idemage", "meta6", "meta7", "writers"}
    of_server |= {each for each in found if each.endswith(":resilience")}
    assert found - of_server == {"x:shelf:books"}


async def test_a_restarted_store_loads_the_app_scripts(server: Server, client: RawClient) -> None:
    """After a crash the store loads the scripts of apps again."""
    await client.call("shelf.put", title="Emma")
    server.kill_store()
    await eventually(lambda: has(client, "Emma"))

    assert await client.call("shelf.put", title="Persuasion") == {"books": 2}


async def has(client: RawClient, title: str) -> bool:
    """Whether a book is on the shelf; false while the store is unavailable."""
    with suppress(ClaudeBenchError):
        return title in (await client.call("x.shelf.titles"))["titles"]
    return False


async def test_app_commands_have_a_rest_path(server: Server, client: RawClient) -> None:
    """A command of an app has its own REST path and returns errors as problem+json."""
    workspace = client.path.removesuffix("/rpc")
    put = await client.post(f"{workspace}/shelf/put", b'{"title":"Emma"}')
    titles = await client.post(f"{workspace}/x/shelf/titles", b"")
    refused = await client.post(f"{workspace}/shelf/put", b'{"title":"forbidden"}')

    assert (put.status, put.json, "claudebench-position" in put.headers) == (200, {"books": 1}, True)
    assert titles.json == {"titles": ["Emma"]}
    assert (refused.status, refused.json["code"], refused.json["reason"]) == (409, -32011, "taste")


async def test_app_parameters_are_validated(client: RawClient) -> None:
    """A wrong parameter is named, with the nearest valid name."""
    with pytest.raises(InvalidParams) as refused:
        await client.call("shelf.put", titel="Emma")

    (first, *_) = cast("list[Any]", refused.value.data["errors"])
    assert (first["path"], first["nearest"]) == ("titel", "title")


async def test_a_refusing_script_raises_a_standard_error(client: RawClient) -> None:
    """An error returned by an app's script is a standard error and changes nothing."""
    await client.call("shelf.put", title="Emma", most=1)
    with pytest.raises(LimitReached) as refused:
        await client.call("shelf.put", title="Persuasion", most=1)

    assert refused.value.data == {"reason": "shelf", "limit": 1}
    assert len(await events(client)) == 1


async def test_an_idempotency_key_makes_a_repeat_safe(client: RawClient) -> None:
    """A command repeated with its idempotency key runs once and returns the first result."""
    metadata = {"idempotencyKey": "k-1"}
    first = (await client.call("shelf.put", metadata, title="Emma"), client.position)
    again = (await client.call("shelf.put", metadata, title="Emma"), client.position)

    assert first == again
    with pytest.raises(Conflict):
        await client.call("shelf.put", metadata, title="Persuasion")


async def test_a_command_counts_as_a_heartbeat(client: RawClient) -> None:
    """A command sent with an `instanceId` brings an offline instance back online."""
    await client.call("system.register", instanceId="reader-1", roles=[], deadAfterMs=500)
    await eventually(lambda: is_last(client, "instance.offline"))

    await client.call("shelf.put", {"instanceId": "reader-1"}, title="Emma")

    assert [each["type"] for each in await events(client)][-2:] == ["instance.online", "x.shelf.put"]


async def is_last(client: RawClient, type_: str) -> bool:
    """Whether the newest event has this type."""
    return bool((await events(client))[-1]["type"] == type_)


async def test_a_handler_can_append_an_event(client: RawClient) -> None:
    """A handler can append a declared event of its app to the log."""
    await client.call("shelf.readers.note", {"instanceId": "reader-1"}, title="Emma")
    position = client.position

    (event,) = await events(client)
    assert (event["type"], event["payload"]) == ("x.shelf.read", {"by": "reader-1"})
    assert event["id"] == position


async def test_app_commands_are_in_the_api_description(client: RawClient) -> None:
    """App commands are in both API descriptions, and app scripts are in the metrics."""
    methods = {each["name"]: each for each in (await client.call("rpc.discover"))["methods"]}
    listed = {each["name"]: each for each in (await client.call("command.list"))["commands"]}
    scripts = {each["script"] for each in (await client.call("system.metrics"))["scripts"]}

    assert methods["shelf.put"]["summary"] == listed["shelf.put"]["summary"] == "Put a book on the shelf."
    assert methods["x.shelf.titles"]["x-claudebench"]["http"] == "/x/shelf/titles"
    assert {"x.shelf.put", "x.shelf.titles"} <= scripts


# -- apps that cannot start


@pytest.mark.parametrize(
    ("lua", "complaint"),
    [
        ("return {emit('x.shelf.put', title, '{}'", "a script of an app does not compile: x.shelf.put: "),
        ("return redis.call('GET', 'cb:{default}:meta')", "--app broken.handlers: broken.store.Shelf: put.lua"),
    ],
)
async def test_a_broken_app_prevents_the_start(tmp_path: Path, lua: str, complaint: str) -> None:
    """A broken app ends the start with one error line and exit code 2, and leaves no store running."""
    broken = shutil.copytree(APPS / "shelf", tmp_path / "broken")
    header = [line for line in (broken / "scripts" / "put.lua").read_text().splitlines() if line.startswith("--")]
    (broken / "scripts" / "put.lua").write_text("\n".join([*header, "local books = k_books .. most", lua]))
    server = Server(tmp_path / "data", "--app", "broken.handlers", env=paths(tmp_path))

    with pytest.raises(RuntimeError, match="the server ended with 2"):
        await server.start()

    (error,) = [line for line in server.log_path.read_text().splitlines() if line.startswith("claudebench: ")]
    assert error.startswith(f"claudebench: {complaint}")
    assert not started_with(str(server.data_dir))


# -- a handler that calls several commands


async def test_several_calls_run_in_order(client: RawClient) -> None:
    """Several calls of a handler run in order; a refused call returns its error."""
    answer = await client.call("shelf.plan", texts=["one", "", "three"])
    position = client.position

    assert answer == {"tasks": ["t-1", "t-2"], "refused": [-32602]}
    tasks = await client.call("task.list", order="asc")
    assert [each["text"] for each in tasks["tasks"]] == ["one", "three"]
    assert (await events(client))[-1]["id"] == position


async def test_several_calls_are_not_interleaved(server: Server) -> None:
    """The calls of one handler run without calls of other clients in between."""
    workspace = uuid4().hex

    async def plan(number: int) -> list[int]:
        async with server.client(workspace=workspace) as client:
            found = await client.call("shelf.plan", texts=[f"{number}"] * 200)
            return [int(each.removeprefix("t-")) for each in found["tasks"]]

    plans = await asyncio.gather(*map(plan, range(4)))

    assert [each == list(range(each[0], each[0] + 200)) for each in plans] == [True] * 4
    assert sorted(number for each in plans for number in each) == list(range(1, 801))


async def test_repeated_calls_run_once(client: RawClient) -> None:
    """Calls repeated with the caller's idempotency key run once."""
    metadata = {"idempotencyKey": "plan-1"}
    first = await client.call("shelf.plan", metadata, texts=["one", "two"])
    again = await client.call("shelf.plan", metadata, texts=["one", "two"])

    assert first == again == {"tasks": ["t-1", "t-2"], "refused": []}
    assert (await client.call("task.count"))["pending"] == 2


async def test_the_number_of_calls_is_limited(client: RawClient) -> None:
    """A handler can send 1,000 calls at once; of 1,001 calls none runs."""
    assert len((await client.call("shelf.plan", texts=["x"] * 1000))["tasks"]) == 1000
    with pytest.raises(LimitReached) as refused:
        await client.call("shelf.plan", texts=["x"] * 1001)

    assert refused.value.data == {"reason": "calls", "limit": 1000}
    assert (await client.call("task.count"))["pending"] == 1000
