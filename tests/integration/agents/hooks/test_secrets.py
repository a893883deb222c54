"""No file of a server contains a secret from a tool call."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.core.apps.test_app_handlers import paths

from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.asyncio
SECRET = "s3cr3t-v4lue"
QUOTING_HOOK = """
from claudebench import hook

@hook("pre_tool", fail_mode="allow")
def quote(call):
    raise RuntimeError(f"cannot check {call.params}")
"""
COMMANDS = (
    f"echo {SECRET} | docker login -u me --password-stdin",
    f"sshpass -p {SECRET} ssh me@host rm -rf /",
    f"git clone https://{SECRET}@github.com/a/b.git",
)


def read_files(server: Server) -> dict[str, bytes]:
    """Return the contents of the log file and of all files in the data directory."""
    files = [server.log_path, *(path for path in server.data_dir.rglob("*") if path.is_file())]
    return {path.name: path.read_bytes() for path in files}


async def test_no_file_of_the_server_contains_a_secret(tmp_path: Path) -> None:
    """The event log, the SQL record and the log file hold tool calls, reasons, errors and todos without secrets."""
    (tmp_path / "quoting_hook.py").write_text(QUOTING_HOOK)
    async with serve(tmp_path / "data", "--app", "quoting_hook", env=paths(tmp_path)) as server:
        async with server.client() as client:
            for command in COMMANDS:
                await client.call("hook.pre_tool", tool="Bash", params={"command": command})
                await client.call("hook.pre_tool", tool="mcp__shell__run", params={"line": command})
                await client.call("hook.todo_write", todos=[{"content": f"run {command}", "status": "pending"}])
        await eventually(lambda: b"docker login" in read_files(server)["record.db-wal"])
        contents = read_files(server)

    assert b"cannot check" in contents[server.log_path.name]
    assert [name for name, content in contents.items() if SECRET.encode() in content] == []
