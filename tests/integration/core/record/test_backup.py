"""Backup and restore of a running or stopped server, and the refusal of damaged backups."""

from __future__ import annotations

import asyncio
import gzip
import io
import json
import os
import random
import re
import shlex
import sqlite3
import stat
import sys
import tarfile
from contextlib import closing, suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psutil
import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.scripts.private_store import private_store
from tests.scripts.server_load import ServerLoad, snapshot, store_of
from tests.support.archives import unpack_files
from tests.support.processes import working_in
from tests.support.sample_changes import SERIES, add_landed, add_pull_request, sample_change
from tests.support.stores import engine_folder, python_path
from tests.support.tables import for_each_row

from claudebench.base.settings import load
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.schema_version import SCHEMA_VERSION
from claudebench.errors import ClaudeBenchError, InvalidBackup, SettingsError
from claudebench.server.backup.record_copy import check_sqlite, restore_rows
from claudebench.server.backup.restore import restore
from claudebench.server.backup.take import create_backup, open_connection
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from tests.support.postgres import Postgres

    from claudebench.testing import RawClient

ENDS_WITHIN_S = 240


async def start_command(*args: object) -> asyncio.subprocess.Process:
    """Start a command in its own process."""
    pipe = asyncio.subprocess.PIPE
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", "claudebench", *map(str, args), stdout=pipe, stderr=pipe
    )


async def cli(*args: object) -> tuple[int, str, str]:
    """Run a command and return its exit code, output and errors."""
    result = await run_command(Path.cwd(), *args)
    return result.code, result.out, result.err


async def take_backup(server: Server, file: Path, *args: object) -> dict[str, Any]:
    """Back up a server and return the summary."""
    code, out, errors = await cli("data", "backup", file, "--data-dir", server.data_dir, "--json", *args)
    assert code == 0, errors
    summary: dict[str, Any] = json.loads(out)
    return summary


async def restore_backup(file: Path, data_dir: Path, *args: object) -> dict[str, Any]:
    """Restore a backup with the command line and return the summary."""
    code, out, errors = await cli("data", "restore", file, "--data-dir", data_dir, "--json", *args)
    assert code == 0, errors
    summary: dict[str, Any] = json.loads(out)
    return summary


def ignore_progress(_done: int, _of: int | None) -> None:
    """Ignore the progress of a restore."""


async def texts(client: RawClient) -> set[str]:
    """Return the texts of all tasks."""
    return {task["text"] for task in (await client.call("task.list", limit=1000))["tasks"]}


def file_names(folder: Path) -> list[str]:
    """Return the names of the files in a folder."""
    return sorted(path.name for path in folder.iterdir())


@pytest.mark.valkey
async def test_a_backup_under_load_has_every_acknowledged_task(server: Server, tmp_path: Path) -> None:
    """A backup taken under load restores every task that was acknowledged before it."""
    async with ServerLoad(server) as fleet:
        await fleet.wait_for_progress()
        created = set(fleet.created)
        completed = set(fleet.completed)
        summary = await take_backup(server, tmp_path / "b")
        await fleet.wait_for_progress(20)
        await fleet.finish()
    assert summary["store"]["kind"] == "rdb"
    assert not list(server.data_dir.glob("*.rdb"))

    await restore_backup(tmp_path / "b", tmp_path / "other")
    async with serve(tmp_path / "other") as other:
        found = await snapshot(other)
        assert other.operator_token != server.operator_token
        assert (other.data_dir / "hook-token").read_text() != (server.data_dir / "hook-token").read_text()
    assert created <= {f"t-{n}" for n in found.tasks}
    assert completed <= {f"t-{n}" for n, row in found.tasks.items() if row.status == "completed"}


@pytest.mark.valkey
async def test_a_stopped_server_is_backed_up_too(server: Server, client: RawClient, tmp_path: Path) -> None:
    """The data directory of a stopped server can be backed up; the file is readable by its owner only."""
    await client.call("task.create", text="kept")
    await server.stop()
    code, _, errors = await cli("data", "backup", tmp_path / "b", "--data-dir", server.data_dir)
    assert (code, "as safe as a private key" in errors) == (0, True)
    assert stat.S_IMODE((tmp_path / "b").stat().st_mode) == 0o600

    await restore_backup(tmp_path / "b", tmp_path / "other")
    for data_dir in (tmp_path / "other", server.data_dir):
        async with serve(data_dir) as running, running.client() as connected:
            assert await texts(connected) == {"kept"}
    assert not [name for name in file_names(tmp_path) if "backup" in name or "restoring" in name]


async def read_changes(client: RawClient) -> list[Any]:
    """Return the changes t-1 to t-3 with their diffs, their series with its open changes, and the pull requests."""
    changes = [await client.call("change.get", id=task_id, diff=True) for task_id in ("t-1", "t-2", "t-3")]
    return [*changes, await client.call("change.list", series=SERIES), await client.call("pull_request.list")]


async def test_changes_survive_a_restore_and_a_restart(server: Server, client: RawClient, tmp_path: Path) -> None:
    """Records, diffs and the series are unchanged, and rejected or dropped revisions are still refused."""
    for text in ("landed", "rejected", "dropped"):
        await add_landed(client, text, sample_change())
    async with server.client(token=server.operator_token) as user:
        await add_pull_request(user)
        rejected = await user.call("change.reject", id="t-2", reason="Rename it")
        dropped = await user.call("change.drop", id="t-3")
    before = await read_changes(client)
    revisions = [{"id": change["id"], "revision": 1} for change in before[:3]]
    await take_backup(server, tmp_path / "b")
    await server.stop()

    await restore_backup(tmp_path / "b", tmp_path / "other")
    for data_dir in (tmp_path / "other", server.data_dir):
        async with serve(data_dir) as running, running.client() as connected:
            assert await read_changes(connected) == before
            term = (await connected.call("change.begin_rebuild", series=SERIES))["term"]
            reply = await connected.call("change.confirm", series=SERIES, term=term, revisions=revisions)
            assert reply["refused"] == [rejected["id"], dropped["id"]]


async def test_backups_can_run_at_the_same_time(server: Server, tmp_path: Path) -> None:
    """Backups of one server that run at the same time wait for each other's snapshot."""
    summaries = await asyncio.gather(*(take_backup(server, tmp_path / f"b{number}") for number in range(3)))
    assert all("store.rdb" in str(summary["parts"]) for summary in summaries)


async def test_a_failed_snapshot_is_reported(server: Server, client: RawClient, tmp_path: Path) -> None:
    """If the store cannot write its snapshot, the backup fails and names the log of the store."""
    await client.call("task.create", text="a")
    async with store_of(server) as connection:
        await connection.command("CONFIG", "SET", "rdb-key-save-delay", 10_000_000)
        backup = await start_command("data", "backup", tmp_path / "b", "--data-dir", server.data_dir)
        (snapshot,) = await eventually(psutil.Process(server.store_pid).children)
        snapshot.kill()
        _, errors = await backup.communicate()
    assert "could not write its snapshot" in errors.decode()


async def test_a_killed_backup_leaves_no_copies(server: Server, tmp_path: Path) -> None:
    """The next backup deletes the copies of one that was killed, but not those of one that runs."""
    server.pause_store()
    killed, running = [
        await start_command("data", "backup", tmp_path / name, "--data-dir", server.data_dir) for name in "kr"
    ]
    await eventually(lambda: len(list(tmp_path.glob(".claudebench-backup-*/record.db"))) == 2)
    killed.kill()
    await killed.wait()
    server.resume_store()
    await take_backup(server, tmp_path / "b")
    assert await running.wait() == 0
    assert not [name for name in file_names(tmp_path) if name.startswith(".")]


@pytest.mark.parametrize("into", ["another store", "an embedded store"])
@pytest.mark.valkey
async def test_an_external_store_is_copied_by_its_keys(tmp_path: Path, into: str) -> None:
    """A backup of an external store can be restored into another external store or an embedded one."""
    with private_store() as socket, private_store() as empty:
        options = ("--redis-url", f"unix://{socket}")
        async with serve(tmp_path / "data", *options) as server, ServerLoad(server) as fleet:
            await fleet.wait_for_progress()
            created = set(fleet.created)
            summary = await take_backup(server, tmp_path / "b", *options)
            assert summary["store"]["kind"] == "keys"
            code, _, errors = await cli("data", "restore", tmp_path / "b", "--data-dir", tmp_path / "no", *options)
            assert (code, "is in use" in errors) == (1, True)
        target_options = ("--redis-url", f"unix://{empty}") if into == "another store" else ()
        await restore_backup(tmp_path / "b", tmp_path / "other", *target_options)
        async with serve(tmp_path / "other", *target_options) as other:
            found = await snapshot(other)
            async with store_of(other) as connection:
                assert await connection.command("DBSIZE") >= summary["store"]["keys"]
    assert created <= {f"t-{n}" for n in found.tasks}


async def test_a_backup_warns_about_missing_parts(server: Server, client: RawClient, tmp_path: Path) -> None:
    """A backup without the record or the audit key prints a warning; a complete one does not."""
    await client.call("task.create", text="kept")
    assert (await take_backup(server, tmp_path / "whole"))["warnings"] == []
    await server.stop()
    (server.data_dir / "audit.key").rename(tmp_path / "audit.key")
    for path in server.data_dir.glob("record.db*"):
        path.unlink()

    code, out, errors = await cli("data", "backup", tmp_path / "b", "--data-dir", server.data_dir, "--json")
    warnings = json.loads(out)["warnings"]
    assert (code, [each[:21] for each in warnings]) == (0, ["the backup has NO REC", "the backup has NO AUD"])
    assert errors.count("warning: ") == 2
    _, _, errors = await cli(
        "data", "backup", tmp_path / "none", "--data-dir", server.data_dir, "--database-url", "none"
    )
    assert ("NO RECORD" in errors, "the audit key" in errors) == (False, False)


async def test_a_damaged_record_is_not_backed_up(server: Server, tmp_path: Path) -> None:
    """A damaged record database ends the backup with one error line, and no file is written."""
    await server.stop()
    for path in server.data_dir.glob("record.db*"):
        path.unlink()
    (server.data_dir / "record.db").write_bytes(random.Random(1).randbytes(50_000))

    code, _, errors = await cli("data", "backup", tmp_path / "b", "--data-dir", server.data_dir)
    assert (code, errors.count("\n"), "no backup was written: file is not a database" in errors) == (1, 1, True)
    away = ("--database-url", "postgresql://u@127.0.0.1:1/db")
    code, _, errors = await cli("data", "backup", tmp_path / "b", "--data-dir", server.data_dir, *away)
    assert (code, "is not known" in errors) == (1, False)
    assert not (tmp_path / "b").exists()


# -- an external store and an external database


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def external_backup(tmp_path_factory: pytest.TempPathFactory, postgresql: Postgres) -> bytes:
    """A backup of a small server with an external store and an external database."""
    folder = tmp_path_factory.mktemp("yours")
    with private_store() as socket:
        options = ("--redis-url", f"unix://{socket}", "--database-url", await postgresql.create_database())
        async with serve(folder / "data", *options) as server, server.client(token=server.operator_token) as client:
            await client.call("task.create", text="kept")
            await client.call("audit.tail", after=client.position)
            assert (await take_backup(server, folder / "b", *options))["warnings"] == []
            forgotten = await take_backup(server, folder / "forgotten", *options[:2])
            assert "the server's --database-url" in forgotten["warnings"][0]
    return (folder / "b").read_bytes()


async def count_keys(socket: str) -> int:
    """Return the number of keys in a store."""
    async with open_connection(StoreAddress(socket=socket)) as connection:
        return int(await connection.command("DBSIZE"))


@pytest.mark.parametrize("how", ["filled", "away"])
@pytest.mark.valkey
async def test_a_failed_database_restore_leaves_the_store_empty(
    external_backup: bytes, postgresql: Postgres, tmp_path: Path, how: str
) -> None:
    """If the database is unreachable or not empty, the store stays empty and can be restored later."""
    (tmp_path / "b").write_bytes(external_backup)
    with private_store() as socket:
        into = {"redis_url": f"unix://{socket}", "data_dir": tmp_path / "data"}
        wrong = "postgresql://u@127.0.0.1:1/none"
        if how == "filled":
            wrong = await postgresql.create_database()
            await restore_rows(wrong, unpack(external_backup, tmp_path / "rows") / "record.jsonl")
        with pytest.raises(ClaudeBenchError, match=r"not empty|refused|failed") as refused:
            await restore(tmp_path / "b", load(**into, database_url=wrong), ignore_progress)
        assert (await count_keys(socket), "dropdb" in refused.value.message) == (0, how == "filled")

        right = await postgresql.create_database()
        await restore(tmp_path / "b", load(**into, database_url=right), ignore_progress)
        options = ("--redis-url", f"unix://{socket}", "--database-url", right)
        async with serve(tmp_path / "data", *options) as server, server.client() as client:
            assert await texts(client) == {"kept"}


@pytest.mark.valkey
async def test_a_restore_prints_the_start_command(external_backup: bytes, postgresql: Postgres, tmp_path: Path) -> None:
    """A restore prints the command that starts the server with the restored data, without the password."""
    (tmp_path / "b").write_bytes(external_backup)
    with private_store() as socket:
        url = (await postgresql.create_database()).replace("postgres@", "postgres:hunter2@")
        options = ("--redis-url", f"unix://{socket}", "--database-url", url)
        code, _, errors = await cli("data", "restore", tmp_path / "b", "--data-dir", tmp_path / "data", *options)
    shown = shlex.join(("--data-dir", str(tmp_path / "data"), *options)).replace("hunter2", "***")
    command = f"start the server with: claudebench up {shown}".replace("'", "")
    assert (code, errors.strip().replace("'", "").splitlines()[-1]) == (0, command)


def unpack(backup: bytes, folder: Path) -> Path:
    """Unpack the parts of a backup into a folder."""
    with tarfile.open(fileobj=io.BytesIO(backup), mode="r:gz") as tar:
        unpack_files(tar, folder)
    return folder


@pytest.mark.valkey
async def test_a_failed_store_restore_leaves_the_database_empty(
    external_backup: bytes, postgresql: Postgres, tmp_path: Path
) -> None:
    """If the store refuses a key, all restored keys, rows and files are removed again."""
    (tmp_path / "b").write_bytes(external_backup)
    (tmp_path / "bad").write_bytes(rebuild(external_backup, damaged_keys))
    with private_store() as socket:
        url = await postgresql.create_database()
        settings = load(redis_url=f"unix://{socket}", data_dir=tmp_path / "data", database_url=url)
        with pytest.raises(InvalidBackup, match="the store cannot restore"):
            await restore(tmp_path / "bad", settings, ignore_progress)
        assert (await count_keys(socket), file_names(tmp_path)) == (0, ["b", "bad"])
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("claudebench.server.backup.restore._exchange", fail_to_exchange)
            with pytest.raises(LookupError):
                await restore(tmp_path / "b", settings, ignore_progress)
        assert (await count_keys(socket), await postgresql.fetch("SELECT subject FROM events", url=url)) == (0, [])

        await restore(tmp_path / "b", settings, ignore_progress)
        assert await count_keys(socket) > 0


def fail_to_exchange(*_arguments: object) -> str:
    """Fail where the restored data directory replaces the old one."""
    raise LookupError


def damaged_keys(parts: dict[str, bytes]) -> dict[str, bytes]:
    """Return the parts with the last key of the store damaged."""
    keys = parts["store.keys"]
    return with_part(parts, "store.keys", keys[:-1] + bytes([keys[-1] ^ 0xFF]))  # a fixed byte could be the right one


def with_part(parts: dict[str, bytes], name: str, content: bytes) -> dict[str, bytes]:
    """Return the parts with other content in one of them and a matching manifest."""
    named = [each for each in json.loads(parts["manifest.json"])["parts"] if each["name"] != name]
    part = {"name": name, "bytes": len(content), "sha256": sha256(content).hexdigest()}
    return with_manifest(parts, parts=[*named, part]) | {name: content}


# -- refused backups


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def good(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """A complete backup of a small server on Valkey."""
    folder = tmp_path_factory.mktemp("good")
    async with serve(folder / "data", env=python_path(engine_folder("valkey"))) as server, server.client() as client:
        for number in range(50):
            await client.call("task.create", text=f"task {number}")
        await take_backup(server, folder / "b")
    return (folder / "b").read_bytes()


def rebuild(good: bytes, change: Any) -> bytes:
    """Return a backup with changed parts."""
    with tarfile.open(fileobj=io.BytesIO(good), mode="r:gz") as tar:
        parts = {entry.name: tar.extractfile(entry).read() for entry in tar}  # type: ignore[union-attr]
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as tar:
        for name, content in change(parts).items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return out.getvalue()


def with_manifest(entries: dict[str, bytes], **changes: Any) -> dict[str, bytes]:
    """Return the parts with a changed manifest."""
    return {**entries, "manifest.json": json.dumps(json.loads(entries["manifest.json"]) | changes).encode()}


def with_escaping_part(parts: dict[str, bytes]) -> dict[str, bytes]:
    """Return the parts and one whose path is outside the folder."""
    named = json.loads(parts["manifest.json"])["parts"]
    return with_manifest(parts, parts=[*named, {"name": "../../evil", "bytes": 1, "sha256": "0"}]) | {
        "../../evil": b"x"
    }


def with_entry(good: bytes, name: str = "token", **header: Any) -> bytes:
    """Return a backup with one more entry at its end."""
    out = io.BytesIO(gzip.decompress(good))
    with tarfile.open(fileobj=out, mode="a", format=tarfile.GNU_FORMAT) as tar:
        entry = tarfile.TarInfo(name)
        for field, value in header.items():
            setattr(entry, field, value)
        tar.addfile(entry)
    return gzip.compress(out.getvalue())


def with_size(size: int, parts: dict[str, bytes], name: str = "token") -> dict[str, bytes]:
    """Return the parts with another size of one of them in the manifest."""
    listed = json.loads(parts["manifest.json"])["parts"]
    return with_manifest(parts, parts=[{**each, "bytes": size} if each["name"] == name else each for each in listed])


def with_zeros(size: int, parts: dict[str, bytes]) -> dict[str, bytes]:
    """Return the parts with a store of zeros, which packs to almost nothing."""
    return with_part(parts, "store.rdb", bytes(size))


def with_sql(statement: str, parts: dict[str, bytes]) -> dict[str, bytes]:
    """Return the parts with a record in which a statement was run."""
    connection = sqlite3.connect(":memory:")
    connection.deserialize(parts["record.db"])
    connection.executescript(statement)
    return with_part(parts, "record.db", connection.serialize())


DAMAGED_BACKUPS: dict[str, tuple[Any, str]] = {
    "empty": (lambda _: b"", "is not a complete backup"),
    "text": (lambda _: b"hello", "is not a complete backup"),
    "cut": (lambda good: good[: len(good) // 2], "is not a complete backup"),
    "cut at the end": (lambda good: good[:-9], "is not a complete backup"),
    "newer": (lambda good: rebuild(good, lambda parts: with_manifest(parts, format=99)), "format 99"),
    "newer store": (
        lambda good: rebuild(
            good,
            lambda parts: with_manifest(parts, store={**json.loads(parts["manifest.json"])["store"], "format": 99}),
        ),
        "format 99",
    ),
    "no manifest": (
        lambda good: rebuild(good, lambda parts: {name: parts[name] for name in parts if name != "manifest.json"}),
        "does not begin with a manifest",
    ),
    "another token": (
        lambda good: rebuild(good, lambda parts: parts | {"token": b"x" * len(parts["token"])}),
        "its checksum differs",
    ),
    "a part too few": (
        lambda good: rebuild(good, lambda parts: {name: parts[name] for name in parts if name != "token"}),
        "token is missing",
    ),
    "a part too many": (
        lambda good: rebuild(good, lambda parts: parts | {"more": b"x"}),
        "'more', which is not in its manifest",
    ),
    "a part elsewhere": (lambda good: rebuild(good, with_escaping_part), "unknown part"),
    "no format": (lambda good: rebuild(good, lambda parts: with_manifest(parts, format=-1)), "no format -1"),
    "a part too long": (
        lambda good: rebuild(good, lambda parts: parts | {"token": parts["token"] + bytes(2**24)}),
        "is damaged: its size differs",
    ),
    "an empty token": (lambda good: rebuild(good, lambda parts: with_part(parts, "token", b"")), "token in this"),
    "an empty hook token": (
        lambda good: rebuild(good, lambda parts: with_part(parts, "hook-token", b"")),
        "hook-token",
    ),
    "a bad key": (
        lambda good: rebuild(good, lambda parts: with_part(parts, "audit.key", b"z")),
        "damaged: audit.key, line",
    ),
    "an empty record": (lambda good: rebuild(good, lambda parts: with_part(parts, "record.db", b"")), "it is empty"),
    "a link": (lambda good: with_entry(good, type=tarfile.SYMTYPE, linkname="/etc/passwd"), "not a regular file"),
    "a hard link": (lambda good: with_entry(good, type=tarfile.LNKTYPE, linkname="token"), "not a regular file"),
    "a device": (lambda good: with_entry(good, type=tarfile.CHRTYPE, devmajor=1), "not a regular file"),
    "a pipe": (lambda good: with_entry(good, type=tarfile.FIFOTYPE), "not a regular file"),
    "a folder": (lambda good: with_entry(good, type=tarfile.DIRTYPE), "not a regular file"),
    "a long name": (lambda good: with_entry(good, "x" * 5_000), "not a regular file"),
    "a sparse file": (lambda good: with_entry(good, type=tarfile.GNUTYPE_SPARSE), "not a regular file"),
    "a part twice": (lambda good: with_entry(good, "token"), "which is not in its manifest"),
    "an absolute path": (lambda good: with_entry(good, "/tmp/x"), "which is not in its manifest"),
    "a listed rules file": (
        lambda good: rebuild(good, lambda parts: with_part(parts, "rules.toml", b"")),
        "unknown part: 'rules.toml'",
    ),
    "a listed configuration": (
        lambda good: rebuild(good, lambda parts: with_part(parts, "store.conf", b"loadmodule x")),
        "unknown part: 'store.conf'",
    ),
    "a part listed twice": (
        lambda good: rebuild(
            good, lambda parts: with_manifest(parts, parts=json.loads(parts["manifest.json"])["parts"] * 2)
        ),
        "lists a part twice",
    ),
    "a negative size": (lambda good: rebuild(good, partial(with_size, -1)), "cannot have -1 bytes"),
    "a huge token": (lambda good: rebuild(good, partial(with_size, 2**30)), "token cannot have"),
    "a huge store": (lambda good: rebuild(good, partial(with_size, 2**39, name="store.rdb")), "would unpack to"),
    "a huge manifest": (lambda good: rebuild(good, lambda parts: with_manifest(parts, x="x" * 2**17)), "a manifest"),
    "a deep manifest": (
        lambda good: rebuild(good, lambda parts: parts | {"manifest.json": b"[" * 60_000}),
        "the manifest of",
    ),
    "a manifest of another type": (
        lambda good: rebuild(good, lambda parts: parts | {"manifest.json": b'{"format": 1, "parts": 7}'}),
        "the manifest of",
    ),
    "data after the end": (lambda good: good + gzip.compress(bytes(2**20)), "has data after its end"),
    "a zip bomb": (lambda good: rebuild(good, partial(with_zeros, 2**27)), "would unpack to"),
    "a record with a trigger": (
        lambda good: rebuild(good, partial(with_sql, "CREATE TRIGGER t DELETE ON tasks BEGIN DELETE FROM events; END")),
        "contains 't'",
    ),
    "a record with a view": (
        lambda good: rebuild(good, partial(with_sql, "CREATE VIEW v AS SELECT 1")),
        "contains 'v'",
    ),
    "a record with a changed view": (
        lambda good: rebuild(good, partial(with_sql, "DROP VIEW task_history; CREATE VIEW task_history AS SELECT 1")),
        "contains 'task_history'",
    ),
    "a newer record": (
        lambda good: rebuild(good, partial(with_sql, "UPDATE record_version SET version_num = '9999'")),
        "has revision 9999",
    ),
    "no store": (
        lambda good: rebuild(
            good,
            lambda parts: with_manifest(
                {name: parts[name] for name in parts if name != "store.rdb"},
                parts=[each for each in json.loads(parts["manifest.json"])["parts"] if each["name"] != "store.rdb"],
            ),
        ),
        "the copy of the store ('rdb') is missing",
    ),
}


@for_each_row("defect", DAMAGED_BACKUPS)
@pytest.mark.valkey
async def test_a_damaged_backup_is_refused(good: bytes, tmp_path: Path, defect: str) -> None:
    """A damaged backup is refused with its defect, and no file is left behind."""
    damage, message = DAMAGED_BACKUPS[defect]
    (tmp_path / "b").write_bytes(damage(good))

    with pytest.raises(InvalidBackup, match=re.escape(message)):
        await restore(tmp_path / "b", load(data_dir=tmp_path / "data"), ignore_progress)

    assert file_names(tmp_path) == ["b"]


@pytest.mark.parametrize(("name", "content"), [("store.rdb", b"x" * 2000), ("engine.json", b"{")])
@pytest.mark.valkey
async def test_a_store_that_no_engine_can_load_is_refused(
    good: bytes, tmp_path: Path, name: str, content: bytes
) -> None:
    """Store data that no engine can load is refused, without naming the temporary folder."""
    (tmp_path / "b").write_bytes(rebuild(good, lambda parts: with_part(parts, name, content)))

    with pytest.raises(InvalidBackup, match="cannot load the store") as refused:
        await restore(tmp_path / "b", load(data_dir=tmp_path / "data"), ignore_progress)
    assert ("restoring" in refused.value.message, file_names(tmp_path)) == (False, ["b"])


@pytest.mark.valkey
async def test_an_engine_with_a_known_hole_is_refused(good: bytes, tmp_path: Path) -> None:
    """A backup is not loaded by an engine with a known vulnerability, unless the operator trusts the file."""
    (tmp_path / "b").write_bytes(good)
    settings = load(data_dir=tmp_path / "data")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("claudebench.core.store.engine.SAFE_VERSIONS", {"valkey": ((99, 0, 0),), "redis": ((99, 0, 0),)})
        with pytest.raises(InvalidBackup, match="--trust"):
            await restore(tmp_path / "b", settings, ignore_progress)
        assert file_names(tmp_path) == ["b"]
        await restore(tmp_path / "b", settings, ignore_progress, trust=True)
    assert (tmp_path / "data" / "token").exists()


def test_a_record_of_a_development_version_is_not_restored(tmp_path: Path) -> None:
    """No server could start from it."""
    with closing(sqlite3.connect(tmp_path / "record.db")) as connection:
        connection.execute("CREATE TABLE record_version AS SELECT '0008' AS version_num")

    with pytest.raises(InvalidBackup, match="earlier development version"):
        check_sqlite(tmp_path / "record.db")


@pytest.mark.valkey
async def test_data_of_an_older_development_version_is_refused(server: Server, tmp_path: Path) -> None:
    """A data directory that no server can start from is not backed up, and an older backup of it is not restored."""
    async with store_of(server) as connection:
        await connection.command("HSET", "cb:{_}:meta", "schema", 3)
        code, _, errors = await cli("data", "backup", tmp_path / "old", "--data-dir", server.data_dir)
        assert (code, "earlier development version" in errors) == (1, True)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("claudebench.server.backup.take.read_schema_version", pretend_current_version)
            await create_backup(load(data_dir=server.data_dir), tmp_path / "old", ignore_progress)

    with pytest.raises(InvalidBackup, match="earlier development version"):
        await restore(tmp_path / "old", load(data_dir=tmp_path / "other"), ignore_progress)
    assert not (tmp_path / "other").exists()


async def pretend_current_version(_connection: object) -> int:
    """Return the current schema version, as an earlier `backup` did for any store."""
    return SCHEMA_VERSION


@pytest.mark.parametrize("force", [False, True])
async def test_a_backup_follows_no_link(server: Server, tmp_path: Path, *, force: bool) -> None:
    """A symbolic link in place of the backup is refused, or replaced with `--force`; its target is not changed."""
    (tmp_path / "victim").write_text("unchanged")
    for name in ("b", "b.partial"):
        (tmp_path / name).symlink_to(tmp_path / "victim")
    code, _, errors = await cli("data", "backup", tmp_path / "b", "--data-dir", server.data_dir, *["--force"] * force)

    assert (tmp_path / "victim").read_text() == "unchanged"
    assert (code, "already exists" in errors) == ((0, False) if force else (2, True))
    assert (tmp_path / "b").is_symlink() != force
    assert not [name for name in file_names(tmp_path) if name.startswith(".b")]


async def test_a_device_is_not_replaced(server: Server, tmp_path: Path) -> None:
    """A backup to something other than a file is refused, also with `--force`."""
    os.mkfifo(tmp_path / "pipe")
    code, _, errors = await cli("data", "backup", tmp_path / "pipe", "--data-dir", server.data_dir, "--force")
    assert (code, "not a regular file" in errors, "pipe" in file_names(tmp_path)) == (2, True, True)


@pytest.mark.valkey
@pytest.mark.parametrize("command", ["restore", "stop"])
async def test_the_store_of_a_killed_server_is_stopped(good: bytes, tmp_path: Path, command: str) -> None:
    """The store outlives a killed server, but not `stop` or a restore into its directory."""
    (tmp_path / "b").write_bytes(good)
    words = ("data", "restore", tmp_path / "b", "--force") if command == "restore" else ("stop",)
    async with serve(tmp_path / "killed") as server:
        store = psutil.Process(server.store_pid)
        await server.kill()
        code, _, errors = await cli(*words, "--data-dir", server.data_dir)

        assert code == 0, errors
        await eventually(lambda: not store.is_running() or store.status() == psutil.STATUS_ZOMBIE)


@pytest.mark.valkey
async def test_a_store_that_does_not_reply_prevents_a_restore(good: bytes, tmp_path: Path) -> None:
    """The directory stays, because the old store would delete the socket of the new one at its end."""
    (tmp_path / "b").write_bytes(good)
    async with serve(tmp_path / "killed") as server:
        store = psutil.Process(server.store_pid)
        await server.kill()
        store.suspend()
        try:
            code, _, errors = await cli("data", "restore", tmp_path / "b", "--force", "--data-dir", server.data_dir)
        finally:
            store.kill()

    assert (code, f"kill -9 {store.pid}" in errors) == (1, True), errors
    assert not any(".re" in name for name in file_names(tmp_path))


@pytest.mark.valkey
async def test_a_restore_elsewhere_names_its_directory_for_other_commands(good: bytes, tmp_path: Path) -> None:
    """After a restore into another directory, the output has the variable with which commands reach it."""
    (tmp_path / "b").write_bytes(good)
    _, _, errors = await cli("data", "restore", tmp_path / "b", "--data-dir", tmp_path / "new")
    assert f"export CLAUDEBENCH_DATA_DIR={tmp_path / 'new'}" in errors


async def test_a_pipe_is_not_restored(tmp_path: Path) -> None:
    """A restore from something other than a file is refused instead of waiting for it."""
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(SettingsError, match="not a regular file"):
        await restore(tmp_path / "pipe", load(data_dir=tmp_path / "data"), ignore_progress)


@pytest.mark.valkey
async def test_a_flipped_bit_is_found(good: bytes, tmp_path: Path) -> None:
    """A backup with one flipped bit is refused, unless its unpacked content is unchanged."""
    source = random.Random(7)
    for _ in range(20):
        at = source.randrange(len(good))
        flipped = good[:at] + bytes([good[at] ^ 1 << source.randrange(8)]) + good[at + 1 :]
        (tmp_path / "b").write_bytes(flipped)
        try:
            await restore(tmp_path / "b", load(data_dir=tmp_path / f"data-{at}"), ignore_progress)
        except InvalidBackup:
            assert not (tmp_path / f"data-{at}").exists()
        else:
            assert gzip.decompress(flipped) == gzip.decompress(good), f"a wrong bit at {at} passed"


@pytest.mark.valkey
async def test_existing_data_is_not_overwritten(server: Server, client: RawClient, tmp_path: Path) -> None:
    """A restore refuses a data directory in use or with data; `--force` moves the data aside."""
    await client.call("task.create", text="then")
    await take_backup(server, tmp_path / "b")
    assert (await cli("data", "backup", tmp_path / "b", "--data-dir", server.data_dir))[0] == 2
    await client.call("task.create", text="now")

    code, _, errors = await cli("data", "restore", tmp_path / "b", "--data-dir", server.data_dir, "--force")
    assert (code, "stop it first" in errors) == (1, True)
    await server.stop()
    code, _, errors = await cli("data", "restore", tmp_path / "b", "--data-dir", server.data_dir)
    assert (code, "move it aside with --force" in errors) == (2, True)
    summary = await restore_backup(tmp_path / "b", server.data_dir, "--force")

    async with serve(server.data_dir) as running, running.client() as connected:
        assert await texts(connected) == {"then"}
    aside = tmp_path / summary["movedTo"]
    async with serve(aside) as running, running.client() as connected:
        assert await texts(connected) == {"then", "now"}


RESTORE_STAGES = (
    ".data.restoring-*",
    ".data.restoring-*/token",
    ".data.restoring-*/appendonlydir",
    ".data.restoring-*/store.sock",
    ".data.restoring-*/engine.json",
    "data.replaced-*",
)


def has_reached(process: asyncio.subprocess.Process, folder: Path, name: str) -> bool:
    """Whether a process has ended or created a file with this name."""
    return process.returncode is not None or any(folder.glob(name))


@pytest.mark.valkey
async def test_a_restore_does_not_disturb_another(good: bytes, tmp_path: Path) -> None:
    """A restore that starts while another one unpacks the same backup leaves its files alone."""
    (tmp_path / "b").write_bytes(good)
    run = partial(restore, tmp_path / "b", load(data_dir=tmp_path / "data"), force=True, trust=True)
    finished: list[str] = []

    def restore_meanwhile(_done: int, _of: int | None) -> None:
        if not finished:
            finished.append(asyncio.run(run(ignore_progress)).data_dir)

    assert (await run(restore_meanwhile)).moved_to
    assert finished == [str(tmp_path / "data")]


@pytest.mark.valkey
async def test_a_killed_restore_leaves_old_or_new_data(good: bytes, server: Server, tmp_path: Path) -> None:
    """A killed restore leaves the old data or the new, and the next restore removes its leftovers."""
    await server.stop()
    (tmp_path / "b").write_bytes(good)
    cut_short = 0
    for reached in RESTORE_STAGES:
        process = await start_command("data", "restore", tmp_path / "b", "--data-dir", server.data_dir, "--force")
        await eventually(partial(has_reached, process, tmp_path, reached))
        with suppress(ProcessLookupError):
            process.kill()
        cut_short += await process.wait() != 0
        async with serve(server.data_dir) as running, running.client() as connected:
            assert len(await texts(connected)) in {0, 50}
    assert cut_short >= 3
    await restore_backup(tmp_path / "b", server.data_dir, "--force")

    async with serve(server.data_dir) as running, running.client() as connected:
        assert len(await texts(connected)) == 50
    assert not [name for name in file_names(tmp_path) if name.startswith(".")]
    assert not working_in(tmp_path)
