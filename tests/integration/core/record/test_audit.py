"""The audit log of a running server: complete, tamper-evident, and readable by the operator only."""

from __future__ import annotations

import json
import sqlite3
import stat
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command
from tests.scripts.server_load import ServerLoad, snapshot, store_of
from tests.support.postgres import DATABASE_KINDS

from claudebench.errors import Unauthorized
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.postgres import Postgres

KILLS = 3


@pytest.fixture
async def operator(server: Server) -> AsyncIterator[RawClient]:
    """A client with the operator's token."""
    async with server.client(token=server.operator_token) as connected:
        yield connected


async def cli(server: Server, *args: object) -> tuple[int, str, str]:
    """Run a command as the operator of a server, outside a repository."""
    access = ("--url", server.url, "--token-file", server.data_dir / "token")
    is_local = "--file" in args or args[:2] != ("data", "audit")
    result = await run_command(server.data_dir.parent, *args, *(() if is_local else access))
    return result.code, result.out, result.err


async def audit_rows(operator: RawClient) -> list[dict[str, Any]]:
    """Return every row of the audit log, once it contains the newest event."""
    state = await operator.call("system.get_state")
    rows: list[dict[str, Any]] = []
    newest = state["recentEvents"][0]["id"] if state["recentEvents"] else ""
    while True:
        found = await operator.call("audit.tail", afterSeq=len(rows), limit=1000, after=newest)
        rows += found["rows"]
        if not found["hasMore"]:
            return rows


async def log_positions(server: Server) -> list[str]:
    """Return the positions of all events in the log."""
    async with store_of(server) as connection:
        return [each[0].decode() for each in await connection.command("XRANGE", "cb:{default}:ev", "-", "+")]


async def test_every_event_is_one_row(server: Server, client: RawClient, operator: RawClient) -> None:
    """Each event is one audit row with actor, role, subject and outcome; secrets are masked."""
    await client.call("task.create", {"instanceId": "i-1"}, text="one", metadata={"apiToken": "hunter2", "kept": 1})
    await operator.call("task.create", text="two")
    await client.call("hook.pre_tool", tool="Bash", params={"command": "rm -rf /"})
    with pytest.raises(Unauthorized):
        await client.call("audit.tail")
    rows = await eventually(lambda: rows_with(operator, "security.access_denied"))

    by_action = {row["action"]: row for row in rows if row["actor"] or row["action"] != "task.created"}
    created, decided, refused = (by_action[name] for name in ("task.created", "hook.decided", "security.access_denied"))
    assert (created["actor"], created["subject"], created["outcome"], created["role"]) == ("i-1", "t-1", "done", "")
    assert ("hunter2" in created["detail"], '"kept":1' in created["detail"]) == (False, True)
    assert decided["outcome"] == "deny"
    assert (refused["outcome"], json.loads(refused["detail"])["kinds"]) == ("refused", {"role": 1})
    assert [row["role"] for row in rows if row["subject"] == "t-2"] == ["operator"]
    commands = await eventually(lambda: rows_with(operator, "operator.command_run"))
    assert {row["subject"] for row in commands if row["action"] == "operator.command_run"} == {"audit.tail"}


async def rows_with(operator: RawClient, action: str) -> list[dict[str, Any]] | None:
    """Return the audit rows, once one of them has this action."""
    rows = await audit_rows(operator)
    return rows if any(row["action"] == action for row in rows) else None


async def test_the_audit_log_survives_kills_under_load(server: Server) -> None:
    """After each kill under load the audit log is intact and has one row for each event."""
    async with ServerLoad(server) as fleet:
        for _ in range(KILLS):
            await fleet.wait_for_progress(30)
            await server.kill()
            await server.start()
            async with server.client(token=server.operator_token) as operator:
                seen = await operator.call("audit.verify", limit=100_000)
                assert (seen["intact"], seen["findings"]) == (True, [])
        await fleet.finish()
    async with server.client(token=server.operator_token) as operator:
        log = await log_positions(server)
        rows = await audit_rows(operator)
        assert [row["id"] for row in rows][: len(log)] == log
        assert (await operator.call("audit.verify", limit=100_000))["intact"]


async def test_tampering_degrades_health(server: Server, operator: RawClient) -> None:
    """Deleted audit rows are found, and health is degraded until the operator accepts them."""
    for number in range(20):
        await operator.call("task.create", text=f"task {number}")
    await audit_rows(operator)
    with closing(sqlite3.connect(server.data_dir / "record.db", timeout=10)) as opened:
        opened.execute("DELETE FROM audit WHERE seq > 15")
        opened.commit()
    await operator.call("task.create", text="after")

    code, out, _ = await eventually(lambda: failed_verification(server))
    assert (code, {each["kind"] for each in json.loads(out)["findings"]} <= {"cut", "rewritten"}) == (1, True)
    await eventually(lambda: has_status(operator, "degraded"))
    answer = await operator.call("audit.accept", reason="a test")
    accepted = operator.position
    await eventually(lambda: has_status(operator, "healthy"))
    (row,) = [row for row in await audit_rows(operator) if row["action"] == "audit.accepted"]
    detail = json.loads(row["detail"])
    assert (row["id"], detail["reason"], detail["total"]) == (accepted, "a test", len(answer["found"]))
    assert {each["kind"] for each in detail["found"]} == {each["kind"] for each in answer["found"]} != set()
    assert (await cli(server, "data", "audit", "verify"))[0] == 0


async def has_status(client: RawClient, status: str) -> bool:
    """Whether the health has this status."""
    return bool((await client.call("system.health"))["status"] == status)


async def failed_verification(server: Server) -> tuple[int, str, str] | None:
    """Return the result of `data audit verify`, once it finds something."""
    result = await cli(server, "data", "audit", "verify", "--json")
    return result if result[0] else None


@pytest.mark.parametrize("form", ["jsonl", "csv"])
async def test_an_export_is_verified_without_a_server(
    server: Server, operator: RawClient, tmp_path: Path, form: str
) -> None:
    """An export can be verified with only the key; an altered export and a wrong key are reported."""
    for number in range(30):
        await operator.call("task.create", text=f"task {number}, 'quoted' \"twice\"\nand é")
    await audit_rows(operator)
    export = tmp_path / "export"
    key = server.data_dir / "audit.key"
    assert (await cli(server, "data", "audit", "export", "--out", export, "--format", form))[0] == 0
    assert stat.S_IMODE(export.stat().st_mode) == 0o600
    await server.stop()

    code, out, errors = await cli(server, "data", "audit", "verify", "--file", export, "--key", key, "--json")
    assert (code, json.loads(out)["rows"] >= 30) == (0, True), errors
    export.write_text(export.read_text().replace("t-7", "t-8", 1))
    code, out, _ = await cli(server, "data", "audit", "verify", "--file", export, "--key", key)
    assert (code, "altered" in out) == (1, True)
    key.write_text("0" * 64)
    code, out, _ = await cli(server, "data", "audit", "verify", "--file", export, "--key", key)
    assert (code, "which is not in" in out) == (1, True)


async def test_a_server_with_another_audit_key_does_not_start(server: Server, tmp_path: Path) -> None:
    """A server does not start with an audit key other than the one that signed the log."""
    await server.stop()
    (server.data_dir / "audit.key").write_text("0" * 64)

    with pytest.raises(RuntimeError, match=r"were signed with the key .* share that file"):
        await server.start()


async def differences(operator: RawClient) -> list[dict[str, Any]]:
    """Return the differences between the projection and the store."""
    found: list[dict[str, Any]] = []
    at: str | None = ""
    while at is not None:
        step = await operator.call("record.verify", cursor=at)
        found += step["differences"]
        at = step.get("nextCursor")
    return found


@pytest.mark.parametrize("kind", DATABASE_KINDS)
@pytest.mark.valkey
async def test_a_backup_includes_the_audit_log(request: pytest.FixtureRequest, tmp_path: Path, kind: str) -> None:
    """A backup taken under load restores an intact audit log that can be continued."""
    first: tuple[str, ...] = ()
    second: tuple[str, ...] = ()
    if kind == "postgresql":
        running: Postgres = request.getfixturevalue("postgresql")
        first, second = [("--database-url", await running.create_database()) for _ in range(2)]
    async with serve(tmp_path / "data", *first) as server, ServerLoad(server) as fleet:
        await fleet.wait_for_progress(100)
        code, _, errors = await cli(server, "data", "backup", tmp_path / "b", "--data-dir", server.data_dir, *first)
        assert code == 0, errors
    code, _, errors = await cli(server, "data", "restore", tmp_path / "b", "--data-dir", tmp_path / "other", *second)
    assert code == 0, errors

    async with serve(tmp_path / "other", *second) as other, other.client(token=other.operator_token) as client:
        await snapshot(other)
        await client.call("task.create", text="goes on")
        await client.call("audit.tail", after=client.position)
        seen = await client.call("audit.verify", limit=100_000)
        assert (seen["intact"], seen["findings"]) == (True, [])
        assert await differences(client) == []
        log = await log_positions(other)
        assert [row["id"] for row in await audit_rows(client)][: len(log)] == log
