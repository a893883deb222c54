"""Check the projection of a running server against its store, row by row."""

from __future__ import annotations

import sqlite3
from typing import TYPE_CHECKING, Any

from tests.scripts.server_load import snapshot

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.support.postgres import Postgres

    from claudebench.testing import RawClient, Server


OURS = "workspace = 'default'"


async def run_steps(client: RawClient, command: str) -> list[dict[str, Any]]:
    """Call a paged command until its end; return the replies."""
    steps = [await client.call(command)]
    while cursor := steps[-1].get("nextCursor"):
        steps.append(await client.call(command, cursor=cursor))
    return steps


async def differences(server: Server, workspace: str = "") -> list[dict[str, Any]]:
    """Return the differences between the projection and the store."""
    async with server.client(token=server.operator_token, workspace=workspace) as client:
        return [each for step in await run_steps(client, "record.verify") for each in step["differences"]]


async def rows(server: Server, statement: str, postgres: Postgres | None = None) -> list[tuple[Any, ...]]:
    """Return the result of a query on the database of the projection."""
    if postgres:
        options = dict(zip(server.options, server.options[1:], strict=False))
        return await postgres.fetch(statement, url=options["--database-url"])
    with sqlite3.connect(server.data_dir / "record.db") as connection:
        return list(connection.execute(statement))


async def is_caught_up(server: Server) -> bool:
    """Whether the whole log is projected."""
    async with server.client() as client:
        status = await client.call("record.status")
    return bool(status["position"] == status["logEnd"])


async def check_record(server: Server, postgres: Postgres | None = None) -> None:
    """Wait until the whole log is projected, then check that every event is there once.

    Raises:
        AssertionError: events are missing or differ.
    """
    await eventually(lambda: is_caught_up(server))
    assert await differences(server) == []
    log = (await snapshot(server)).events
    await eventually(lambda: is_caught_up(server))
    kept = await rows(
        server, f"SELECT ms, seq, type, subject FROM events WHERE {OURS} AND NOT lost ORDER BY ms, seq", postgres
    )
    found = [(f"{ms}-{seq}", type_, subject) for ms, seq, type_, subject in kept]
    assert found[: len(log)] == [(each.position, each.type, each.subject) for each in log]
    history = await rows(server, f"SELECT ms, seq FROM task_history WHERE {OURS} ORDER BY ms, seq", postgres)
    assert history == [(ms, seq) for ms, seq, type_, _ in kept if type_.startswith("task.")]
    decided = await rows(server, f"SELECT ms, seq FROM hook_decisions WHERE {OURS} ORDER BY ms, seq", postgres)
    assert decided == [(ms, seq) for ms, seq, type_, _ in kept if type_ == "hook.decided"]
