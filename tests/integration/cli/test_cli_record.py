"""`claudebench data record`: status, verify and rebuild on a running server."""

from __future__ import annotations

import json
import sqlite3
from typing import TYPE_CHECKING

from tests.integration.command_line import run_command
from tests.integration.record_checks import is_caught_up

from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server


async def test_verify_and_rebuild(server: Server, client: RawClient, tmp_path: Path) -> None:
    """`record verify` reports a changed row and suggests `data record rebuild`, which repairs it."""
    for at in range(3):
        await client.call("task.create", text=f"task {at}")
    await eventually(lambda: is_caught_up(server))
    options = ("--url", server.url, "--token-file", str(server.data_dir / "token"))
    status = await run_command(tmp_path, "data", "record", "status", *options, "--json")
    assert (status.code, json.loads(status.out)["behindMs"]) == (0, 0)
    sound = await run_command(tmp_path, "data", "record", "verify", *options, "--json")
    assert (sound.code, json.loads(sound.out)["differences"]) == (0, [])

    with sqlite3.connect(server.data_dir / "record.db") as connection:
        connection.execute("UPDATE tasks SET text = 'other' WHERE n = 2")
    changed = await run_command(tmp_path, "data", "record", "verify", *options)
    assert changed.code == 1
    assert "t-2" in changed.out
    assert "data record rebuild" in changed.err
    assert (await run_command(tmp_path, "data", "record", "rebuild", *options)).code == 0
    assert (await run_command(tmp_path, "data", "record", "verify", *options)).code == 0


async def test_verify_finds_the_operator_token(server: Server, tmp_path: Path) -> None:
    """`record verify` finds the operator token of a server of the same user; a wrong one fails and names the file."""
    (tmp_path / "wrong").write_text("not-the-operator-token")

    verified = await run_command(tmp_path, "data", "record", "verify", "--url", server.url)
    refused = await run_command(
        tmp_path, "data", "record", "verify", "--url", server.url, "--token-file", str(tmp_path / "wrong")
    )
    assert verified.code == 0
    assert refused.code == 1
    assert "token" in refused.err


async def test_an_unsupported_database_url_is_refused(tmp_path: Path) -> None:
    """A database URL of another kind than PostgreSQL is a usage error."""
    refused = await run_command(
        tmp_path, "up", "--data-dir", str(tmp_path / "d"), "--database-url", "mysql://h/db", "--port", "0"
    )
    assert refused.code == 2
    assert "postgresql://" in refused.err


async def test_verify_checks_all_workspaces(server: Server, tmp_path: Path) -> None:
    """Both checks find deleted rows of any workspace, unless `--workspace` names another."""
    for workspace in ("default", "other"):
        async with server.client(workspace=workspace) as client:
            task = await client.call("task.create", text="a task")
            await client.call("task.get", id=task["id"], archived=True, after=client.position)
    options = ("--url", server.url, "--token-file", str(server.data_dir / "token"))
    for group in ("record", "audit"):
        assert (await run_command(tmp_path, "data", group, "verify", *options)).code == 0
    with sqlite3.connect(server.data_dir / "record.db") as connection:
        connection.execute("DELETE FROM tasks WHERE workspace = 'other'")
        connection.execute("DELETE FROM audit WHERE workspace = 'other' AND seq = 1")
    for group in ("record", "audit"):
        result = await run_command(tmp_path, "data", group, "verify", *options)
        assert (result.code, "other" in result.out) == (1, True)
        assert (await run_command(tmp_path, "data", group, "verify", *options, "--workspace", "default")).code == 0
