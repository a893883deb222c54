"""Tokens give an identity, and take it away again."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.stream_clients import open_sse, open_websocket
from websockets.exceptions import ConnectionClosed

from claudebench import AsyncClient
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.errors import Conflict, InvalidParams, NotFound, Unauthorized
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from tests.support.team import Team

    from claudebench.testing.client import RawClient
    from claudebench.testing.server import Server


async def _events(client: RawClient, *types: str) -> list[dict[str, Any]]:
    events: list[dict[str, Any]] = (await client.call("event.list", types=types))["events"]
    return events


async def test_events_name_the_person_and_the_machine(team: Team) -> None:
    """The token decides on them. The address is not in the events that everybody reads."""
    ada = await team.add("ada")
    await ada.agents.call("task.create", {"instanceId": "w1"}, text="a")

    (added,), (created,) = await _events(ada.person, "member.*"), await _events(ada.person, "task.created")

    assert (added["subject"], added["role"]) == (ada.name, "operator")
    assert (created["member"], created["machine"], created["actor"]) == (ada.name, "laptop", f"{ada.name}/w1")
    assert "127.0.0.1" not in str(created)


async def test_one_person_sees_no_names(client: RawClient) -> None:
    """A server without members needs no token, and its events have neither user nor machine."""
    await client.call("task.create", text="a")

    assert {"member", "machine"}.isdisjoint((await _events(client, "task.created"))[0])


async def test_the_store_has_no_token(team: Team) -> None:
    """No file of the server contains the secret of a member."""
    ada = await team.add("ada")
    await ada.person.call("task.create", text="a")

    files = b"".join(each.read_bytes() for each in team.server.data_dir.parent.rglob("*") if each.is_file())
    assert ada.name.encode() in files
    assert all(each.token.split("_")[2][:48].encode() not in files for each in (ada.person, ada.agents))


async def test_nobody_acts_as_the_instance_of_another(team: Team) -> None:
    """Equal names are different instances, and the full name of another's instance is refused in every field."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    for each in (ada.agents, bob.agents, team.agents):
        await each.call("system.register", id="w", roles=[])

    listed = (await team.agents.call("instance.list"))["instances"]
    assert {each["instanceId"] for each in listed} == {"w", f"{ada.name}/w", f"{bob.name}/w"}
    for each in (bob.person, bob.agents, team.agents):
        for metadata, method, params in (
            ({}, "instance.unregister", {"instanceId": f"{ada.name}/w"}),
            ({}, "system.register", {"id": f"{ada.name}/w", "roles": []}),
            ({"instanceId": f"{ada.name}/w"}, "task.create", {"text": "a"}),
        ):
            with pytest.raises(Unauthorized, match="is an instance of the member"):
                await each.call(method, metadata, **params)


async def test_nobody_ends_the_session_of_another(team: Team) -> None:
    """The id of a session is in the event log, and is of no use to others."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    victim = AgentSession(ada.agents)
    instance = await victim.instance()
    assert instance == f"{ada.name}/claude-1"

    for client in (bob.agents, team.agents):
        for session_id in (victim.session_id, f"{ada.name}/{victim.session_id}"):
            await AgentSession(client, session_id=session_id).hook("SessionEnd", reason="other")

    assert (await team.agents.call("session.get", id=instance))["session"]["state"] != "ended"


async def test_a_limited_member_stays_in_their_workspaces(team: Team) -> None:
    """Other workspaces are refused, and agents in other repositories are guarded in a workspace of the member."""
    ada = await team.add("ada", is_limited=True)
    await ada.agents.call("task.create", text="a")
    with pytest.raises(Unauthorized, match="not valid for bank"):
        await team.client(ada.agents.token, "bank").call("task.list")

    elsewhere = AgentSession(team.client(ada.agents.token, ""))
    elsewhere.headers["claudebench-workspace"] = "bank"
    await elsewhere.instance()

    assert await _events(team.client("", f"member-{ada.name}"), "hook.decided")


@pytest.mark.parametrize("command", ["member.remove", "member.rotate"])
async def test_a_former_token_loses_its_streams_and_waits(team: Team, command: str) -> None:
    """New requests, open streams and waiting calls all end."""
    ada = await team.add("ada")
    await ada.agents.call("system.register", id="w", roles=[])
    bearer = f"Bearer {ada.person.token}"
    async with (
        open_sse(team.server, f"/w/{team.workspace}/events?types=x.none", authorization=bearer) as events,
        open_websocket(team.server, additional_headers={"Authorization": bearer}) as socket,
    ):
        claim = asyncio.create_task(ada.agents.call("task.claim", instanceId="w", waitMs=25_000))
        await ada.person.call("task.count")
        changed = await team.operator.call(command, name=ada.name)

        with pytest.raises(Unauthorized, match="is not valid"):
            await team.client(ada.person.token).call("task.count")
        with pytest.raises((EOFError, OSError)):
            await events.next_block()
        with pytest.raises(ConnectionClosed):
            await socket.receive()
        with pytest.raises((EOFError, OSError, Unauthorized)):
            await claim
    if changed["token"]:
        assert (await team.client(changed["token"]).call("member.get_own"))["member"] == ada.name


async def test_a_replaced_token_file_takes_effect(server: Server) -> None:
    """The former operator token loses its stream, and the new one works without a restart."""
    async with open_sse(server, authorization=f"Bearer {server.operator_token}") as events:
        (server.data_dir / "token").write_text("n" * 43)
        with pytest.raises((EOFError, OSError)):
            await events.next_block()

    async with server.client(token="n" * 43) as operator:
        assert (await eventually(lambda: operator.call("member.get_own")))["role"] == "operator"


async def test_mistakes_change_nothing(team: Team) -> None:
    """A name that is taken, reserved or unknown, and a workspace that does not exist, are refused."""
    ada = await team.add("ada")
    for error, method, params in (
        (Conflict, "member.add", {"name": ada.name}),
        (InvalidParams, "member.add", {"name": "operator"}),
        (NotFound, "member.add", {"name": "eve", "workspaces": ["nowhere"]}),
        (NotFound, "member.remove", {"name": "eve"}),
    ):
        with pytest.raises(error):
            await team.operator.call(method, **params)

    assert (await ada.agents.call("member.get_own"))["role"] == "agent"


async def test_the_worker_of_a_removed_member_ends(team: Team) -> None:
    """It cancels its running task, which others get, and raises the reason instead of trying again."""
    ada = await team.add("ada")
    has_begun = asyncio.Event()
    await ada.agents.call("task.create", text="a")

    async def execute(_: object) -> None:
        has_begun.set()
        await asyncio.Event().wait()

    async with AsyncClient(team.server.url, workspace=team.workspace, token=ada.agents.token) as client:
        running = asyncio.create_task(TaskLoop(client, "w1", execute).run())
        await has_begun.wait()
        await team.operator.call("member.remove", name=ada.name)

        with pytest.raises(Unauthorized, match="revoked"):
            await running
