"""The setups of managed services work as the how-to guides describe them: certificates, an ACL user, PgBouncer."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.cli.test_cli_doctor import doctor
from tests.integration.command_line import run_command
from tests.integration.core.store.test_store_requirements import USER
from tests.integration.stream_clients import open_subscribed
from tests.support.postgres import postgres
from tests.support.tables import for_each_row

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError
from claudebench.testing import eventually, serve
from claudebench.testing.store import LocalProcess, Store, free_port

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = [pytest.mark.fleet, pytest.mark.asyncio(loop_scope="module")]
GUIDE = Path(__file__).parents[2] / "docs/how-to/external-store.md"
OPTIONS = "ssl_ca_certs={0}/ca.crt&ssl_certfile={0}/node.crt&ssl_keyfile={0}/node.key"


class PgBouncer(LocalProcess):
    """A PgBouncer in session mode, with default settings otherwise."""

    target = 0

    def _prepare(self) -> list[str | Path]:
        (self._folder / "users").write_text('"postgres" ""\n')
        (self._folder / "pgbouncer.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={self.target}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            f"pool_mode = session\nauth_type = trust\nauth_file = {self._folder}/users\n"
        )
        program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")
        assert program, "install pgbouncer"
        return [program, *(["--user=nobody"] if os.getuid() == 0 else []), self._folder / "pgbouncer.ini"]


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with an authority `ca`, its certificate `node` for 127.0.0.1, and a self-signed `stranger`."""
    folder = tmp_path_factory.mktemp("keys")
    signed = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for name, options in {"ca": "-addext keyUsage=keyCertSign", "node": signed, "stranger": ""}.items():
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        command = f"openssl req -x509 {key} -out {name}.crt -subj /CN={name} {options}"
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return folder


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def store(tmp_path_factory: pytest.TempPathFactory, keys: Path) -> AsyncIterator[tuple[Store, str]]:
    """A Redis with a replica, and the URL of its documented user on a port that requires a client certificate."""
    folder = tmp_path_factory.mktemp("stores")
    port = free_port()
    config = (
        f"tls-port {port}\ntls-cert-file {keys}/node.crt\ntls-key-file {keys}/node.key\n"
        f"tls-ca-cert-file {keys}/ca.crt\nrepl-diskless-sync-delay 0\nuser app on >s3cret {USER}\n"
    )
    async with Store(folder / "primary", config=config, program="redis-server") as primary:
        follows = f"replicaof 127.0.0.1 {primary.port}\nmasterauth {primary.password}\n"
        async with Store(folder / "replica", config=follows, program="redis-server"):

            async def is_online() -> bool:
                return "state=online" in await primary.command("INFO", "replication")

            await eventually(is_online)
            yield primary, f"rediss://app:s3cret@127.0.0.1:{port}"


async def test_the_documented_user_with_a_certificate_is_enough(
    tmp_path: Path, store: tuple[Store, str], keys: Path
) -> None:
    """Changes, confirmations, streams, channels, `doctor` and `backup` work; no output has the password or key path."""
    url = f"{store[1]}?{OPTIONS.format(keys)}"
    environment = {"CLAUDEBENCH_REDIS_URL": url, "CLAUDEBENCH_CONFIRM_REPLICAS": "1"}
    async with (
        serve(tmp_path / "one", env=environment) as one,
        serve(tmp_path / "two", env=environment) as two,
        one.client(token=one.operator_token) as client,
        open_subscribed(two, "task.created") as stream,
    ):
        task = await client.call("task.create", text="over TLS")
        (event,) = await stream.events(1)
        halted = await client.call("agent.halt")
        health = await client.call("system.health")
        checked, found = await doctor(tmp_path, **environment)
        results = [
            await run_command(tmp_path, *command.split(), environment=environment)
            for command in ("data backup --json file", "config show --json")
        ]
    denied = {each[each.index("object") + 1] for each in await store[0].command("ACL", "LOG", 128)}
    printed = "".join(each.out + each.err for each in (checked, *results)) + one.log_path.read_text()

    assert (event["subject"], halted["unconfirmed"], health["status"]) == (task["id"], [], "healthy")
    assert "A failover loses no acknowledged change" in health["durability"]
    assert (found["store"]["level"], found["durability"]["message"]) == ("ok", health["durability"])
    assert [each.code for each in results] == [0, 0]
    assert f"ACL SETUSER claudebench on >PASSWORD {USER}\n" in GUIDE.read_text()
    assert denied <= {"client|unblock"}
    assert ("s3cret" in printed, "node.key" in printed) == (False, False)


@for_each_row(
    ("options", "message"),
    [
        ("", "its certificate is not trusted (self"),
        ("ssl_ca_certs={0}/ca.crt", "does it need a client certificate"),
        (OPTIONS.replace("node", "stranger"), "does it need a client certificate, or another one?"),
        ("ssl_ca_certs={0}/missing.crt", "ssl_ca_certs in --redis-url must be a readable PEM file"),
        (OPTIONS.replace("node.key", "missing.key"), "ssl_keyfile in --redis-url must be readable"),
        (OPTIONS.replace("node.key", "stranger.key"), "key values mismatch"),
        ("ssl_ca_certs={0}/ca.crt&ssl_keyfile={0}/node.key", "ssl_certfile and ssl_keyfile"),
    ],
)
async def test_a_wrong_certificate_is_explained(
    store: tuple[Store, str], keys: Path, options: str, message: str
) -> None:
    """The error names the option to correct, and neither the password nor a path."""
    with pytest.raises(ClaudeBenchError) as caught:
        await Connection(StoreAddress.from_url(f"{store[1]}?{options.format(keys)}")).open(3)

    assert message in caught.value.message
    assert ("s3cret" in caught.value.message, str(keys) in caught.value.message) == (False, False)


async def test_the_record_is_written_through_pgbouncer(tmp_path: Path) -> None:
    """In session mode the tables are created, and the record has a new task."""
    with postgres() as database:
        url = await database.create_database()
        bouncer = PgBouncer(database.folder.parent)  # which the user `nobody` can read
        bouncer.target = database.port
        pooled = url.replace(f":{database.port}/", f":{bouncer.port}/")
        async with bouncer, serve(tmp_path / "data", "--database-url", pooled) as server, server.client() as client:
            task = await client.call("task.create", text="pooled")
            listed = await eventually(lambda: client.call("task.list", archived=True, after=client.position))
            rows = await database.fetch("SELECT count(*) FROM tasks", url=url)

    assert ([each["id"] for each in listed["tasks"]], rows) == ([task["id"]], [(1,)])
