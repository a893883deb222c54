"""Schema versions: other versions are refused or migrated, and servers of two versions can share a store."""

from __future__ import annotations

import re
import shutil
import tarfile
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.renew import SAMPLES
from tests.compatibility.sample_data import unpack
from tests.integration.command_line import run_command
from tests.integration.core.tasks.test_tasks import redis
from tests.scripts.server_load import ServerLoad, snapshot, store_of
from tests.support.archives import unpack_files
from tests.support.stores import python_path

import claudebench
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.schema_version import SCHEMA_VERSION
from claudebench.errors import Unavailable
from claudebench.testing import RawClient, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

STORES = Path("tests/fixtures/stores")
TOO_NEW = f"schema version {SCHEMA_VERSION + 1}.*pip install --upgrade claudebench"
NEWER = (
    ("core/store/schema_version.py", f"SCHEMA_VERSION = {SCHEMA_VERSION}", f"SCHEMA_VERSION = {SCHEMA_VERSION + 1}"),
    ("core/store/schema_version.py", f":meta{SCHEMA_VERSION - 1}", f":meta{SCHEMA_VERSION}"),
    ("core/store/keys.py", rf'"meta",\s+"meta{SCHEMA_VERSION}"', f'"meta", "meta{SCHEMA_VERSION + 1}"'),
    ("core/store/keys.py", rf'"fence",\s+"meta{SCHEMA_VERSION - 1}"', f'"fence", "meta{SCHEMA_VERSION}"'),
)
on_redis = pytest.mark.needs("redis-server")


def install_newer_version(folder: Path) -> dict[str, str]:
    """Create a copy of the package with the next schema version and return the environment that runs it."""
    source = Path(claudebench.__file__).parent
    shutil.copytree(source, folder / "claudebench")  # with its compiled files
    for name, current, replacement in NEWER:
        file = folder / "claudebench" / name
        text, found = re.subn(current, replacement, file.read_text())
        assert found, f"{name} no longer says {current}"
        file.write_text(text)
    return python_path(folder)


async def refused(folder: Path, *options: str) -> str:
    """Start a server that must fail and return its error output."""
    result = await run_command(folder, "up", "--port", "0", *options)
    assert result.code == 1
    return result.err


@asynccontextmanager
async def connect(url: str) -> AsyncIterator[Connection]:
    """Connect to a store by its URL."""
    connection = Connection(StoreAddress.from_url(url))
    await connection.open()
    yield connection
    await connection.close()


async def contents(connection: Connection) -> dict[bytes, bytes]:
    """Return every key of a store with its serialised value."""
    return {key: await connection.command("DUMP", key) for key in await connection.command("KEYS", "*")}


@pytest.mark.valkey
@pytest.mark.parametrize(
    "files", [("appendonlydir", "engine.json", "record.db"), ("record.db",)], ids=["store", "record"]
)
async def test_data_of_a_development_version_is_refused(tmp_path: Path, files: tuple[str, ...]) -> None:
    """Data of an earlier development version is refused with one sentence and not changed."""
    with tarfile.open(STORES / "format-3.tar.xz") as archive:
        unpack_files(archive, tmp_path / "data", files)
    (tmp_path / "data").chmod(0o700)
    record = tmp_path / "data" / files[-1]
    before = record.read_bytes()

    error = await refused(tmp_path, "--data-dir", str(tmp_path / "data"))

    assert error.count("\n") == 1
    assert (
        "was written by an earlier development version and cannot be upgraded; start with an empty --data-dir" in error
    )
    assert record.read_bytes() == before


@pytest.mark.valkey
async def test_an_old_record_beside_a_current_store_is_refused(tmp_path: Path) -> None:
    """The sample is from commit 0b83299a. Its record and its snapshots are not changed."""
    data = unpack(SAMPLES / "development.tar.gz", tmp_path)
    files = [data / "record.db", data / "undo/snapshots.db", *(data / "undo/links").iterdir()]
    before = [file.read_bytes() for file in files]

    result = await run_command(tmp_path, "up", "--port", "0", "--data-dir", str(data))

    assert result.code
    assert "this record was written by an earlier development version" in result.err
    assert [file.read_bytes() for file in files] == before


async def test_interrupted_migration_is_repeated(tmp_path: Path) -> None:
    """A migration that was interrupted is completed at the next start."""
    async with serve(tmp_path / "data") as current:
        for workspace in ("default", "quiet"):
            async with current.client(workspace=workspace) as client:
                for at in range(3):
                    await client.call("task.create", text=f"task {at}")
    async with serve(tmp_path / "data", env=install_newer_version(tmp_path / "newer")) as newer:
        async with store_of(newer) as connection:
            await connection.command("HSET", "cb:{_}:meta", "schema", SCHEMA_VERSION, "next", SCHEMA_VERSION + 1)
            await connection.command(
                "RENAME", f"cb:{{quiet}}:meta{SCHEMA_VERSION + 1}", f"cb:{{quiet}}:meta{SCHEMA_VERSION}"
            )
        await newer.stop()
        await newer.start()
        async with store_of(newer) as connection:
            assert await connection.command("HMGET", "cb:{_}:meta", "schema", "next") == [
                b"%d" % (SCHEMA_VERSION + 1),
                None,
            ]
            assert await connection.command("TYPE", f"cb:{{quiet}}:meta{SCHEMA_VERSION}") == b"string"
        for workspace in ("default", "quiet"):
            async with newer.client(workspace=workspace) as client:
                assert (await client.call("task.create", text="next"))["id"] == "t-4"


@on_redis
@pytest.mark.parametrize(
    ("field", "version", "message"),
    [
        ("schema", SCHEMA_VERSION + 1, TOO_NEW),
        ("next", SCHEMA_VERSION + 1, TOO_NEW),
        ("schema", 6, "cannot be upgraded"),
    ],
    ids=["newer", "being migrated", "older"],
)
async def test_a_store_of_another_version_is_refused(tmp_path: Path, field: str, version: int, message: str) -> None:
    """A store that is too new or too old is refused with what to do, and not changed."""
    async with redis(tmp_path) as url:
        async with serve(tmp_path / "data", "--redis-url", url) as server, server.client() as client:
            await client.call("task.create", text="theirs")
        async with connect(url) as connection:
            await connection.command("HSET", "cb:{_}:meta", field, version)
            before = await contents(connection)
            error = await refused(tmp_path, "--data-dir", str(tmp_path / "data"), "--redis-url", url)
            assert await contents(connection) == before
    assert re.search(message, error)


@on_redis
async def test_two_servers_of_one_version_under_load(tmp_path: Path) -> None:
    """Clients that move between two servers under load lose no change and repeat none."""
    async with (
        redis(tmp_path) as url,
        serve(tmp_path / "one", "--redis-url", url) as one,
        serve(tmp_path / "two", "--redis-url", url) as two,
        ServerLoad(one) as first,
    ):
        async with ServerLoad(two, creators=2, workers=0) as second:
            await first.wait_for_progress()
            await first.change_server(two)
            await first.wait_for_progress()
            await first.change_server(one)
            await first.wait_for_progress()
        # A cancelled client's last request can still wait in this server, and add a task after the queue is empty.
        await two.stop()
        found = await first.finish()
        assert second.created <= {f"t-{n}" for n in found.tasks}


@on_redis
async def test_newer_server_replaces_an_older_one(tmp_path: Path) -> None:
    """Once a newer server has migrated the store, the older one refuses commands and nothing is lost."""
    async with (
        redis(tmp_path) as url,
        serve(tmp_path / "ours", "--redis-url", url) as older,
        ServerLoad(older) as load,
        older.client() as client,
    ):
        await load.wait_for_progress()
        async with serve(
            tmp_path / "theirs", "--redis-url", url, env=install_newer_version(tmp_path / "newer")
        ) as newer:
            await eventually(lambda: is_outdated(client))
            assert (await client.get("/health")).status == 503
            await load.change_server(newer)
            await load.wait_for_progress()
            found = await load.finish()
            error = await refused(tmp_path, "--data-dir", str(tmp_path / "ours"), "--redis-url", url)
        assert f"schema version {SCHEMA_VERSION + 1}" in error
        assert load.created <= {f"t-{n}" for n in found.tasks}
        assert not [line for line in older.log_path.read_text().splitlines() if "Traceback" in line]


@on_redis
async def test_workspace_is_migrated_at_its_first_change(tmp_path: Path) -> None:
    """A workspace with an older schema version is migrated at its first change."""
    async with redis(tmp_path) as url, serve(tmp_path / "data", "--redis-url", url) as server:
        async with server.client(workspace="late") as late:
            await late.call("task.create", text="first")
        async with store_of(server) as connection:
            await connection.command(
                "RENAME", f"cb:{{late}}:meta{SCHEMA_VERSION}", f"cb:{{late}}:meta{SCHEMA_VERSION - 1}"
            )
        async with server.client(workspace="late") as late:
            assert (await eventually(lambda: try_create(late)))["id"] == "t-2"
        await snapshot(server, "late")


async def try_create(client: RawClient) -> dict[str, Any] | None:
    """Create a task, or return None while the workspace is being migrated."""
    try:
        task: dict[str, Any] = await client.call("task.create", text="second")
    except Unavailable as error:
        if (error.data["reason"], error.outcome) != ("format", "not_done"):
            raise
        return None
    return task


async def is_outdated(client: RawClient, version: int = SCHEMA_VERSION + 1) -> bool:
    """Whether a server refuses commands because the store has this newer schema version."""
    try:
        await client.call("task.count")
    except Unavailable as error:
        return f"schema version {version}" in error.message
    return False
