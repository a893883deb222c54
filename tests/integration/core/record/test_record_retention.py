"""The SQL record of a running server is bounded in age and size, and can still be verified."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration import short_record
from tests.integration.core.record.test_audit import cli
from tests.integration.core.tasks.test_retention import backdate, finished, is_gone
from tests.integration.record_checks import differences, rows
from tests.scripts.server_load import store_of
from tests.support.postgres import DATABASE_KINDS

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.postgres import Postgres

    from claudebench.testing import RawClient, Server

SHORT = {"PYTEST_PLANTED": short_record.__name__}
MB = 2**20


async def call_tools(client: RawClient, count: int) -> None:
    for number in range(count):
        await client.call("hook.pre_tool", tool="Read", params={"file_path": f"/srv/{number}"})


async def is_log_trimmed(server: Server, workspace: str) -> bool:
    async with store_of(server) as connection:
        return bool(await connection.command("XLEN", f"cb:{{{workspace}}}:ev") == short_record.EVENTS_IN_LOG)


@pytest.mark.parametrize("kind", DATABASE_KINDS)
async def test_old_rows_are_deleted(tmp_path: Path, request: pytest.FixtureRequest, kind: str) -> None:
    """Old rows leave every table, what the store has stays, and the record and the audit still verify."""
    postgres: Postgres | None = request.getfixturevalue("postgresql") if kind == "postgresql" else None
    options = ("--database-url", await postgres.create_database()) if postgres else ()
    env = {**SHORT, "CLAUDEBENCH_RECORD_DAYS": "1"}
    async with serve(tmp_path / "data", *options, env=env) as server, server.client() as client:
        await client.call("task.create", text="still open")
        gone, _in_store, newest = [await finished(client) for _ in range(3)]
        await client.call("system.register", instanceId="left", roles=[], bootId="a")
        await client.call("instance.unregister", instanceId="left")
        await backdate(server, [gone, newest], 8)
        await eventually(lambda: is_gone(client, newest))
        await call_tools(client, 40)

        async def is_short() -> bool:
            tables = ("events", "hook_decisions", "audit", "instances")
            query = f"SELECT {', '.join(f'(SELECT count(*) FROM {table})' for table in tables)}"
            return await rows(server, query, postgres) == [(10, 10, 11, 0)]

        await eventually(is_short)
        assert await rows(server, "SELECT n FROM tasks ORDER BY n", postgres) == [(1,), (3,), (4,)]
        assert await differences(server) == []
        assert (await cli(server, "data", "audit", "verify"))[0] == 0
        export = tmp_path / "export"
        key = server.data_dir / "audit.key"
        await cli(server, "data", "audit", "export", "--out", export, "--format", "csv")
        assert (await cli(server, "data", "audit", "verify", "--file", export, "--key", key))[0] == 0


async def test_the_file_stays_below_its_limit(tmp_path: Path) -> None:
    """A record that outgrows its size loses the oldest rows of all workspaces, and keeps the newer ones."""
    env = {**SHORT, "CLAUDEBENCH_RECORD_DAYS": "36500", "CLAUDEBENCH_RECORD_MAX_MB": "1"}
    async with serve(tmp_path / "data", env=env) as server, server.client() as client:
        async with server.client(workspace="earlier") as earlier:
            await call_tools(earlier, 30)
        # The record keeps what the log still has, and deletes nothing more once the file is small enough.
        await eventually(lambda: is_log_trimmed(server, "earlier"))
        for number in range(200):
            await client.call("event.emit", type="x.filler", payload={"number": number, "text": "x" * 10_000})
        await client.call("task.get", id=await finished(client), archived=True, after=client.position)

        async def is_small() -> bool:
            [(size,)] = await rows(server, "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")
            return bool(size <= MB)

        async def count_events(workspace: str) -> int:
            return int(dict(await rows(server, "SELECT workspace, count(*) FROM events GROUP BY workspace"))[workspace])

        async def is_earlier_expired() -> bool:
            return await count_events("earlier") == short_record.EVENTS_IN_LOG

        await eventually(is_small)
        await eventually(is_earlier_expired)  # workspaces expire one after another
        assert short_record.EVENTS_IN_LOG < await count_events("default") < 200
        code, out, _ = await cli(server, "data", "audit", "verify", "--json")
        assert (code, len(json.loads(out)["chains"])) == (0, 2)
