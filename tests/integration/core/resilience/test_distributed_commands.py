"""All commands while the store decides about them (strategy `distributed`)."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

from tests.scripts.server_load import store_of
from tests.support.numbers import restart_numbers

from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import ClaudeBenchError
from claudebench.server.app import COMMAND_DOCS

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

AFFECTS_ALL_WORKSPACES = {"delivery.pause", "delivery.resume", "agent.halt", "agent.resume", "agent.list_halts"}
AFFECTS_ALL_WORKSPACES |= {"member.add", "member.rotate", "member.remove", "budget.set", "budget.raise"}
SWITCHES = {"pattern.switch", "pattern.get"}


async def outcomes(client: RawClient) -> list[str]:
    """Run the examples of all commands in one workspace; return the fields of each reply, or its error."""
    found = []
    for command, docs in COMMAND_DOCS.items():
        if command in AFFECTS_ALL_WORKSPACES | SWITCHES:
            continue
        for example in docs.examples:
            for name, params in (*example.given, (command, example.params)):
                try:
                    reply = await client.call(name, {"instanceId": example.instance}, **params)
                except ClaudeBenchError as error:
                    found.append(f"{name}: {error.code} {error}")
                else:
                    found.append(f"{name}: {sorted(reply) if isinstance(reply, dict) else type(reply)}")
    return found


async def test_commands_reply_as_with_the_default_strategy(shared: Server) -> None:
    """Every command has the same outcome with the strategies hybrid and distributed."""
    name = uuid4().hex
    async with shared.client(workspace=uuid4().hex) as hybrid, shared.client(workspace=name) as distributed:
        hybrid.token = distributed.token = shared.operator_token
        await distributed.call("pattern.switch", component="resilience", to="distributed")

        replies = await outcomes(distributed)
        restart_numbers(shared)
        expected = await outcomes(hybrid)

    assert replies == expected

    async with store_of(shared) as connection:  # which has counted calls
        assert await connection.command("EXISTS", prefix(name) + KEYS["limits"].tail)
