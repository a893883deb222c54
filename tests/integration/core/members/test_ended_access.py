"""Access that a user has ended stays ended: on other servers, after a restart and after a restore."""

from __future__ import annotations

import asyncio
import os
import shlex
from typing import TYPE_CHECKING

from tests.integration.command_line import run_command
from tests.scripts.private_store import private_store

from claudebench.server.backup.access import write_tokens
from claudebench.testing import Server, serve

if TYPE_CHECKING:
    from pathlib import Path

Headers = dict[str, str]
HOST = {"Host": "localhost", "Origin": "http://localhost"}  # as behind a proxy: a cookie's name has no port
NO_RECORD = ("--database-url", "none")
LOCKED = {"CLAUDEBENCH_TOKEN": "a-token-of-at-least-sixteen"}  # so that a request without a credential is refused
SESSIONS_MAX = 50


def bearer(token: str) -> Headers:
    """Return the header for a token."""
    return {"Authorization": f"Bearer {token}"}


async def sign_in(server: Server, query: str = "") -> Headers:
    """Sign the owner in, and return the headers that the browser then sends."""
    async with server.client() as client:
        code = (await client.post(f"/session{query}", b"{}", bearer(server.operator_token))).json["loginCode"]
        page = await client.get(f"/login?code={code}", HOST)
    return HOST | {"Cookie": page.headers["set-cookie"].partition(";")[0]}


async def sign_out(server: Server, session: Headers) -> None:
    """Do what the button Sign out does."""
    async with server.client() as client:
        assert (await client.request("DELETE", "/session", b"", session)).status == 200


async def accepted(server: Server, **credentials: Headers) -> set[str]:
    """Return the names of the credentials with which the server does not refuse to read a task."""
    names = set()
    for name, headers in credentials.items():
        async with server.client() as client:
            if (await client.post("/task/get", b'{"id": "t-1"}', headers)).status in {200, 404}:
                names.add(name)
    return names


async def run_data(folder: Path, command: str, *options: object) -> str:
    """Run `data backup` or `data restore` with a file in the folder, and return the notes."""
    result = await run_command(folder, "data", command, folder / "a.backup", *options)
    assert result.code == 0, result.err
    return result.err


async def test_sign_out_ends_one_session_on_all_servers(tmp_path: Path) -> None:
    """Copies of the cookie and its open streams end everywhere. A server that starts later knows it too."""
    with private_store() as socket:
        options = (tmp_path / "data", "--redis-url", f"unix://{socket}")
        async with serve(*options, env=LOCKED) as first:
            sessions = {name: await sign_in(first) for name in ("early", "late", "kept")}
            await sign_out(first, sessions["early"])
            async with serve(*options, env=LOCKED) as second:
                assert await accepted(second, **sessions) == {"late", "kept"}
                reader, writer = await asyncio.open_connection("127.0.0.1", second.port)
                cookie = sessions["late"]["Cookie"]
                writer.write(f"GET /events HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}\r\n\r\n".encode())
                assert b" 200 " in await reader.readline()

                await sign_out(first, sessions["late"])

                assert await accepted(second, **sessions) == {"kept"}
                await asyncio.wait_for(reader.read(), 30)
                writer.close()


async def test_a_restore_revives_nothing(tmp_path: Path) -> None:
    """Only a member who is unchanged since the backup keeps access. The owner's current tokens stay."""
    data = tmp_path / "data"
    async with serve(data, *NO_RECORD, env=LOCKED) as server, server.client(token=server.operator_token) as owner:
        old = {"browser": await sign_in(server), "phone": await sign_in(server, "?phone")}
        for name in ("kept", "removed", "rotated", "reduced"):
            old[name] = bearer((await owner.call("member.add", name=name))["token"])
        await owner.call("task.create", text="running")
        await owner.call("system.register", id="w", roles=[])
        await owner.call("task.claim", instanceId="w")
        old["task"] = bearer((await owner.call("task.create_token", id="t-1", epoch=1))["token"])
        old["owner"] = bearer(server.operator_token)
        assert await accepted(server, **old) == set(old)
        await run_data(tmp_path, "backup", "--data-dir", data)
        await owner.call("member.remove", name="removed")
        await owner.call("member.rotate", name="rotated")
        await owner.call("member.remove", name="reduced")
        await owner.call("member.add", name="reduced", role="viewer")
        for _ in range(SESSIONS_MAX):
            await sign_in(server)
        assert await accepted(server, **old) == {"phone", "kept", "task", "owner"}

    notes = await run_data(tmp_path, "restore", "--data-dir", data, "--force", "--trust")

    assert "member add reduced --role viewer" in notes
    async with serve(data, *NO_RECORD, env=LOCKED) as server:
        assert await accepted(server, **old) == {"kept", "owner"}


async def test_a_restore_on_an_empty_machine_trusts_no_token(tmp_path: Path) -> None:
    """Nobody's token works, the owner's local agents still do, and the printed command adds a member again."""
    with private_store() as socket:
        store = ("--redis-url", f"unix://{socket}")
        async with serve(tmp_path / "old", *store) as server, server.client(token=server.operator_token) as owner:
            added = await owner.call("member.add", name="ada", workspaces=["default.", "shop-123abc."])
            old = {"owner": bearer(server.operator_token), "ada": bearer(added["token"])}
            await run_data(tmp_path, "backup", "--data-dir", server.data_dir, *store)
    with private_store() as socket:
        store = ("--redis-url", f"unix://{socket}")
        notes = await run_data(tmp_path, "restore", "--data-dir", tmp_path / "new", "--trust", *store)
        async with serve(tmp_path / "new", *store) as server:
            assert await accepted(server, local={}, **old) == {"local"}
            (line,) = (line for line in notes.splitlines() if "member add" in line)
            access = ("--url", server.url, "--token-file", server.data_dir / "token")
            result = await run_command(tmp_path, *shlex.split(line)[1:], *access)
            assert result.code == 0, result.err


def test_a_replaced_token_stays_replaced(tmp_path: Path) -> None:
    """A token from after the backup is kept. One that the backup had already replaced is not."""
    backup = tmp_path / "backup"
    backup.mkdir()
    for name in ("token", "hook-token"):
        (backup / name).write_text("restored")
        (tmp_path / name).write_text("current")
    os.utime(tmp_path / "hook-token", (0, 0))

    assert write_tokens(backup, tmp_path, "2020-01-01T00:00:00Z") == ["hook-token"]
    assert (backup / "token").read_text() == "current"
    assert (backup / "hook-token").read_text() not in {"current", "restored"}
