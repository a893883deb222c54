"""Servers that probe each other: one that died, one that is cut off, and one that was never reached."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command
from tests.support.observers import network

from claudebench.core.cluster.ping import PingConnection
from claudebench.core.cluster.servers import ServerInfo
from claudebench.core.domains.fleet.gossip import SubjectView, list_nodes
from claudebench.errors import InvalidParams
from claudebench.testing import RawClient, Server, eventually, faults, serve

if TYPE_CHECKING:
    from pathlib import Path

NAMES = {"a", "b", "c", "d"}


async def test_ping_names_the_server_to_everybody(shared: Server, asking: RawClient) -> None:
    """`/ping` needs no token and accepts any Host. Other servers request it over a connection that stays open."""
    (server,) = (await asking.call("fleet.get"))["servers"]
    found = await asking.get("/ping", {"Host": "node-7.example", "Authorization": "Bearer wrong"})
    assert (found.status, found.json, server["url"]) == (200, {"server": server["id"]}, shared.url)
    assert (await asking.post("/ping", b"{}")).status == 405

    connection = PingConnection(shared.url)
    assert await connection.ping() == server["id"]
    address = connection.local_address
    assert (await connection.ping(), connection.local_address) == (server["id"], address)
    connection.close()


async def test_all_servers_lose_one_that_died(store_socket: str) -> None:
    """Each server finds out that another one has died."""
    async with network(store_socket, NAMES) as running:
        observers = running.observers
        await eventually(lambda: all(each.reached == NAMES - {name} for name, each in observers.items()))
        await running.kill("d")
        await eventually(lambda: all(each.lost == {"d"} for each in observers.values()))


async def test_a_partition_degrades_the_health_until_it_is_healed(store_socket: str, tmp_path: Path) -> None:
    """A server whose address no longer answers still uses the store: `/health` names both, and so does `fleet show`."""
    async with AsyncExitStack() as stack:
        network = await stack.enter_async_context(faults.Link())
        options = ("--redis-url", f"unix://{store_socket}", "--workspace", "fleet")
        first = await stack.enter_async_context(serve(tmp_path / "a", *options))
        second = await stack.enter_async_context(serve(tmp_path / "b", *options, "--advertise", network.url))
        network.target = second.port
        client = await stack.enter_async_context(first.client())

        async def statuses() -> list[str]:
            return [each["status"] for each in (await client.call("fleet.get"))["servers"]]

        async def problem() -> str:
            return str((await client.call("system.health")).get("reasons", {}).get("partition", ""))

        await eventually(lambda: _equals(statuses(), ["reachable"] * 2))
        async with network.cut():
            text = await eventually(problem)
            assert first.url in text
            assert network.url in text
            shown = await run_command(tmp_path, "fleet", "show", "--url", first.url, "--workspace", "fleet")
            assert f"{network.url}" in shown.out
            assert " | " in shown.out

        await eventually(lambda: _equals(problem(), ""))
        events = (await client.call("event.list", types=["partition.*"]))["events"]
        assert [each["type"] for each in events] == ["partition.detected", "partition.healed"]


async def _equals(found: Any, expected: object) -> bool:
    return bool(await found == expected)


async def test_a_server_that_was_never_reached_is_not_lost(store_socket: str) -> None:
    """A wrong address is no partition: the server behind it stays unknown."""
    async with network(store_socket, ["a", "b"]) as running:
        running.sides = [{"a"}, {"b"}]
        first = running.observers["a"]
        await eventually(lambda: "b" in first.probes.others)
        await first.probes._probe(first.probes.others["b"])
        assert (first.reached, first.lost) == (set(), set())


async def test_an_address_of_several_servers_is_no_partition(store_socket: str) -> None:
    """A server is unknown, not lost, when another one answers at its address, such as that of a load balancer."""
    async with network(store_socket, ["e", "f"]) as running:
        first = running.observers["e"]
        await eventually(lambda: first.reached == {"f"})
        running.answered_by["f"] = "e"
        await eventually(lambda: first.reached == set())
        assert first.lost == set()


async def test_nobody_reports_in_the_name_of_a_server(asking: RawClient) -> None:
    """Only servers decide whether `/health` has a partition, so an instance cannot send their reports."""
    (server,) = (await asking.call("fleet.get"))["servers"]
    with pytest.raises(InvalidParams, match="is a server"):
        await asking.call("fleet.report", observer=server["id"], views=[])


async def test_a_false_incarnation_does_not_replace_the_views_of_servers(asking: RawClient) -> None:
    """A server has one incarnation. With a higher one, an instance could let all servers seem to be separate."""
    (server,) = (await asking.call("fleet.get"))["servers"]
    false = {"subject": server["id"], "status": "unreachable", "incarnation": 9}
    await asking.call("fleet.report", observer="liar", views=[false])
    (server,) = (await asking.call("fleet.get"))["servers"]
    assert (server["unreachableFrom"], server.get("incarnation", 1)) == (["liar"], 1)


def test_nodes_show_who_does_not_reach_them() -> None:
    """A subject is disputed if observers disagree, and views of an earlier incarnation do not count."""
    reports = {
        "w1": [SubjectView("s1", is_reached=True), SubjectView("w3", is_reached=False, incarnation=1)],
        "w2": [SubjectView("s1", is_reached=False), SubjectView("w3", is_reached=True, incarnation=2)],
    }
    nodes = {each.id: each for each in list_nodes(reports, {"s1": ServerInfo("s1", "http://s1")})}

    assert {name: each.status for name, each in nodes.items()} == {
        "s1": "disputed",
        "w1": "unknown",
        "w2": "unknown",
        "w3": "reachable",
    }
    assert (nodes["s1"].unreachable_from, nodes["s1"].url, nodes["w3"].incarnation) == (["w2"], "http://s1", 2)
