"""Locks and the leader on etcd, while replies are lost, and while etcd or the store loses its data."""

from __future__ import annotations

import asyncio
import secrets
import shutil
import subprocess
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio

from claudebench.core.cluster.leadership import LEASE_MS, StoreElection
from claudebench.core.domains.coordination.etcd_locks import EtcdLocks
from claudebench.core.domains.coordination.locks import StoreLocks
from claudebench.core.etcd import client, documents
from claudebench.core.etcd.client import Etcd
from claudebench.core.etcd.documents import Documents
from claudebench.core.etcd.election import EtcdElection
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.lease import RoleLease, RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, LimitReached, SettingsError, Stale, Unavailable
from claudebench.testing import eventually, faults, serve
from claudebench.testing.engines import EtcdCluster, SentinelStore
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = [pytest.mark.fleet, pytest.mark.asyncio(loop_scope="module")]
HOUR_MS = 3_600_000


class EtcdWorkspace:
    """The locks and the election of one workspace, on a clock that the test sets."""

    def __init__(self, connection: Connection, etcd: Etcd, name: str) -> None:
        self.connection = connection
        self.name = name
        self.now_ms = 1_900_000_000_000
        self.documents = Documents(etcd, connection, lambda: str(self.now_ms))
        self.store_election = StoreElection(connection, self.documents.given_ms)
        self.locks, self.election = EtcdLocks(self.documents), EtcdElection(self.documents, self.store_election)

    def key(self, name: str) -> str:
        """Return a key of the store."""
        return prefix(self.name) + KEYS[name].tail.format(name="leader")

    def origin(self, actor: str, once: tuple[str, bytes] | None = None) -> Origin:
        """Return the origin of a call."""
        return Origin(self.name, actor, given_ms=str(self.now_ms), idempotency=once)

    async def acquire(self, actor: str, once: tuple[str, bytes] | None = None, lock: str = "deploy") -> int:
        """Return the term under which the actor holds a lock, or 0."""
        owner = (await self.locks.acquire(self.origin(actor, once), lock, None, HOUR_MS)).result
        return owner.term if owner.holder == actor else 0

    async def lead(self, server: str) -> RoleLease:
        """Elect a server after the lease of any other has ended."""
        self.now_ms += LEASE_MS
        leader = await self.election.take(self.name, server)
        assert leader.server == server
        return RoleLease("leader", server, leader.term, LEASE_MS, self.name)

    async def accepts(self, lease: RoleLease) -> bool:
        """Return whether the store accepts a write of this leader."""
        return await RoleLeases(self.connection, self.documents.given_ms).renew(lease)

    async def events(self) -> list[str]:
        """Return the types of all events."""
        return [fields[1].decode() for _, fields in await self.connection.command("XRANGE", self.key("ev"), "-", "+")]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def etcd(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[EtcdCluster]:
    async with EtcdCluster(tmp_path_factory.mktemp("etcd"), 1) as cluster:
        yield cluster


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def store(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Store]:
    async with Store(tmp_path_factory.mktemp("store")) as running:
        yield running


@asynccontextmanager
async def open_workspace(store: Store, url: str, name: str = "") -> AsyncIterator[EtcdWorkspace]:
    """Connect to a new workspace, or as another server to an existing one."""
    connection = Connection(StoreAddress.from_url(store.url()))
    await connection.open()
    try:
        with closing(Etcd(url)) as etcd:
            workspace = EtcdWorkspace(connection, etcd, name or secrets.token_hex(4))
            await connection.command("HSET", workspace.key("meta"), "test", 1)
            yield workspace
    finally:
        await connection.close()


async def test_a_lost_reply_is_unknown_and_the_change_is_applied_once(
    store: Store, etcd: EtcdCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The write goes to no other node; another server appends its event, and the repeated call gets its reply."""
    port = etcd.nodes[0].port
    async with (
        faults.Link(port) as link,
        open_workspace(store, f"etcd://127.0.0.1:{link.port},127.0.0.1:{port}") as one,
        open_workspace(store, etcd.url, one.name) as other,
    ):
        term = await one.acquire("ada")
        commit = one.documents.etcd.commit

        async def commit_without_reply(*arguments: Any) -> bool:
            async with link.cut("replies"):
                return await commit(*arguments)

        origin = one.origin("ada", ("key", b"release"))
        await one.acquire("ada", ("other", b""), "first")  # gets the lease of the replies
        with monkeypatch.context() as patch, pytest.raises(Unavailable) as raised:  # noqa: PT012
            patch.setattr(one.documents.etcd, "commit", commit_without_reply)
            await one.locks.release(origin, "deploy", term)
        assert raised.value.outcome == "unknown"
        assert "lock.released" not in await one.events()

        async def is_appended() -> bool:
            return "lock.released" in await one.events()

        relay = asyncio.create_task(other.documents.relay(lambda: asyncio.sleep(0)))
        await eventually(is_appended)
        relay.cancel()
        repeated = await one.locks.release(origin, "deploy", term)
        assert repeated.result == term
        assert repeated.position
        assert await one.events() == ["lock.acquired", "lock.acquired", "lock.released"]
        with pytest.raises(Conflict):
            await one.acquire("ada", ("key", b"acquire"))


async def test_a_silent_node_is_left_after_one_timeout(
    store: Store, etcd: EtcdCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The call that meets it succeeds on the next node, and later calls do not wait for it."""
    port = etcd.nodes[0].port
    async with (
        faults.Link(port) as link,
        open_workspace(store, f"etcd://127.0.0.1:{link.port},127.0.0.1:{port}") as workspace,
    ):
        term = await workspace.acquire("ada")
        async with link.cut():
            assert await workspace.acquire("ada") == term
            monkeypatch.setattr(client, "TIMEOUT_S", 3_600)
            assert await workspace.acquire("ada") == term


async def test_a_slow_call_does_not_shorten_the_lease_of_another(
    store: Store, etcd: EtcdCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lock that is taken while another call waits for etcd keeps its whole lease."""
    async with open_workspace(store, etcd.url) as slow, open_workspace(store, etcd.url, slow.name) as other:
        read = slow.documents.etcd.read
        ends_ms = []

        async def read_late(*ranges: Any) -> Any:
            await other.locks.acquire(Origin(other.name, "ada"), "deploy", None, HOUR_MS)
            ends_ms.append((await other.documents.read(other.name, "lock/deploy"))["untilMs"])
            monkeypatch.undo()
            return await read(*ranges)

        monkeypatch.setattr(slow.documents.etcd, "read", read_late)
        await slow.locks.acquire(Origin(slow.name, "bob"), "deploy", None, HOUR_MS)
        assert [(await other.documents.read(other.name, "lock/deploy"))["untilMs"]] == ends_ms


async def test_racing_servers_issue_each_term_once_and_in_the_order_of_the_log(store: Store, etcd: EtcdCluster) -> None:
    """Of the instances that want a free lock on two servers, one gets it, and each change has one event."""
    async with open_workspace(store, etcd.url) as one, open_workspace(store, etcd.url, one.name) as other:
        terms = []
        for _ in range(10):
            found = await asyncio.gather(one.acquire("ada"), other.acquire("bob"))
            assert found.count(0) == 1
            terms.append(max(found))
            await other.locks.release(other.origin("ada" if found[0] else "bob"), "deploy", None)
        assert terms == sorted(set(terms))
        assert await one.events() == ["lock.acquired", "lock.released"] * 10


async def test_the_store_refuses_the_former_leader(store: Store, etcd: EtcdCluster) -> None:
    """Its writes and a late installation of its term fail; a store that lost the new term gets it with a renewal."""
    async with open_workspace(store, etcd.url) as workspace:
        former = await workspace.lead("one")
        assert (await workspace.election.take(workspace.name, "two")).server == "one"
        present = await workspace.lead("two")
        assert not (await workspace.store_election.take(workspace.name, "one", former.term, workspace.now_ms)).server
        assert (await workspace.accepts(former), await workspace.accepts(present)) == (False, True)

        await store.command("HSET", workspace.key("role"), "owner", "one", "term", former.term)
        assert await workspace.lead("two") == present
        assert (await workspace.accepts(former), await workspace.accepts(present)) == (False, True)

        await workspace.election.release(present)
        assert await workspace.election.show(workspace.name) == ("", present.term, 0)
        assert (await workspace.election.take(workspace.name, "one")).term > present.term


async def test_terms_continue_when_the_engine_changes(store: Store, etcd: EtcdCluster) -> None:
    """Those of etcd begin above the high terms of a store, and the store continues above those of etcd."""
    high = 3 * 10**12
    async with open_workspace(store, etcd.url) as workspace:
        in_store = StoreLocks(workspace.connection)
        await store.command("HSET", workspace.key("meta"), "lockTerm", high)
        await store.command("HSET", workspace.key("role"), "term", 2 * high)
        first = (await in_store.acquire(workspace.origin("ada"), "deploy", None, HOUR_MS)).result.term
        second = await workspace.acquire("ada")
        lease = await workspace.lead("one")
        third = (await in_store.acquire(workspace.origin("ada"), "deploy", None, HOUR_MS)).result.term
        assert high < first < second < third
        assert lease.term > 2 * high

        await store.command("HSET", workspace.key("role"), "term", 3 * high)
        assert (await workspace.election.show(workspace.name)).term == 3 * high
        assert await workspace.accepts(replace(lease, term=(await workspace.lead("one")).term))
        assert (await workspace.election.show(workspace.name)).term > 3 * high

        await store.command("HSET", workspace.key("meta"), "roleFloor", 4 * high)
        assert (await workspace.lead("two")).term > 4 * high


@pytest.mark.parametrize("backup", ["old", "none"])
async def test_terms_do_not_go_down_with_a_restored_or_new_etcd(store: Store, tmp_path: Path, backup: str) -> None:
    """The holder and the leader in an old copy of etcd do not get their former terms back."""
    data = tmp_path / "etcd-0" / "data"
    async with EtcdCluster(tmp_path, 1) as etcd, open_workspace(store, etcd.url) as workspace:
        old_term = await workspace.acquire("ada")
        _ = await workspace.lead("one")
        await etcd.kill(0)
        shutil.copytree(data, tmp_path / "old", ignore=shutil.ignore_patterns("*.tmp"))
        await etcd.restart(0)
        await eventually(lambda: answers(workspace))
        await workspace.locks.release(workspace.origin("ada"), "deploy", None)
        term = await workspace.acquire("bob")
        lease = await workspace.lead("two")

        await etcd.kill(0)
        shutil.rmtree(data)
        if backup == "old":
            (tmp_path / "old").rename(data)
        await etcd.restart(0)
        await eventually(lambda: answers(workspace))

        if backup == "none":
            with pytest.raises(Unavailable, match="lease not found"):  # once, and as `not_done`
                await workspace.acquire("eve", lock="other")
        assert await workspace.acquire("eve", lock="other") > term
        with pytest.raises(Stale):
            await workspace.locks.acquire(workspace.origin("ada"), "deploy", old_term, HOUR_MS)
        assert await workspace.acquire("ada") > term
        assert (await workspace.lead("one")).term > lease.term
        assert not await workspace.accepts(lease)


async def answers(workspace: EtcdWorkspace) -> bool:
    """Return whether etcd answers."""
    try:
        return await workspace.documents.read(workspace.name, "missing") is None
    except Unavailable:
        return False


async def test_locks_and_replies_are_bounded(store: Store, etcd: EtcdCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A new lock above the limit is refused, and etcd deletes forgotten locks and replies by itself."""
    monkeypatch.setattr(documents, "DOCUMENTS_MAX", 1)
    async with open_workspace(store, f"{etcd.url}/bounded") as workspace:
        term = await workspace.acquire("ada", ("key", b""))
        with pytest.raises(LimitReached):
            await workspace.acquire("ada", lock="second")
        assert await workspace.acquire("ada") == term
        gateway = workspace.documents.etcd
        for found in await gateway.read(gateway.keys("documents/"), gateway.keys("replies/")):
            assert ["lease" in each for each in found["kvs"]] == [True]


async def test_a_lock_survives_a_failover_that_loses_writes(tmp_path: Path, etcd: EtcdCluster) -> None:
    """The new primary never saw the lock, and it still has its holder and its term."""
    async with (
        SentinelStore(tmp_path / "store") as store,
        serve(tmp_path / "a", "--redis-url", store.url, "--consensus", f"{etcd.url}/failover") as server,
        server.client() as api,
    ):
        await store.settle()
        await store.cut_replication()
        lock = {"name": "deploy", "leaseMs": HOUR_MS}
        term = (await api.call("lock.acquire", instanceId="ada", **lock))["term"]
        await store.kill_primary()
        await eventually(api.is_healthy)

        assert (await api.call("lock.acquire", instanceId="bob", **lock))["holder"] == "ada"
        assert (await api.call("lock.acquire", instanceId="ada", term=term, **lock))["term"] == term
        await api.call("lock.release", name="deploy", instanceId="ada")
        assert (await api.call("lock.acquire", instanceId="bob", **lock))["term"] > term
        events = (await api.call("event.list", types=["lock.*"]))["events"]
        assert [each["payload"]["holder"] for each in events] == ["ada", "ada", "bob"]


async def test_a_store_has_one_engine_and_an_etcd_one_store(tmp_path: Path, etcd: EtcdCluster) -> None:
    """A server with another engine does not start while others run, nor one that has only forgotten the option."""
    url = f"{etcd.url}/engines"

    async def refusal(*options: str) -> str:
        with pytest.raises(RuntimeError) as raised:
            async with serve(tmp_path / "refused", *options):
                pass
        (tmp_path / "refused.log").unlink()
        return str(raised.value)

    async with Store(tmp_path / "store") as store:
        shared = ("--redis-url", store.url())
        async with serve(tmp_path / "a", *shared):
            assert "this store use --consensus store" in await refusal(*shared, "--consensus", url)
        async with serve(tmp_path / "a", *shared, "--consensus", url):
            assert "this store use --consensus etcd" in await refusal(*shared, "--consensus", f"{url}-2")
        assert "but this one uses store" in await refusal(*shared)
        assert "used with another store" in await refusal("--consensus", url)
        async with serve(tmp_path / "a", *shared, "--consensus", "store"):
            pass


async def test_health_names_etcd_and_tasks_go_on_without_it(tmp_path: Path) -> None:
    """With client certificates; while etcd is down, a lock is refused as not done."""
    signed = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for name, options in {"ca": "-addext keyUsage=keyCertSign", "node": signed}.items():
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        command = f"openssl req -x509 {key} -out {name}.crt -subj /CN={name} {options}"
        await asyncio.to_thread(subprocess.run, command.split(), cwd=tmp_path, check=True, capture_output=True)
    ca, certificate, key = (f"{tmp_path}/{name}" for name in ("ca.crt", "node.crt", "node.key"))
    node = EtcdCluster(tmp_path, 1).nodes[0]
    node.arguments = [str(each).replace("client-urls=http", "client-urls=https") for each in node.arguments]
    node.arguments += [
        "--client-cert-auth",
        f"--trusted-ca-file={ca}",
        f"--cert-file={certificate}",
        f"--key-file={key}",
    ]
    url = f"etcds://127.0.0.1:{node.port}?ssl_ca_certs={ca}"
    async with (
        node,
        serve(tmp_path / "a", "--consensus", f"{url}&ssl_certfile={certificate}&ssl_keyfile={key}") as server,
        server.client() as api,
    ):

        async def reason() -> str:
            return str((await api.get("/health")).json.get("reasons", {}).get("etcd", ""))

        async def has_recovered() -> bool:
            return not await reason()

        with pytest.raises(Unavailable):
            await Etcd(url).reserve("no certificate")
        async with faults.kill(node):
            assert f"127.0.0.1:{node.port}" in await eventually(reason)
            with pytest.raises(Unavailable, match="etcd does not answer") as raised:
                await api.call("lock.acquire", name="deploy", instanceId="ada")
            assert raised.value.outcome == "not_done"
            await api.call("task.create", text="goes on")
        await eventually(has_recovered)
        assert (await api.call("lock.acquire", name="deploy", instanceId="ada"))["held"]


async def test_an_invalid_url_is_refused() -> None:
    """The error shows the form of the URL."""

    def check(url: str) -> None:
        with pytest.raises(SettingsError, match="etcd://HOST:PORT"):
            Etcd(url)

    urls = ("etcd", "http://a:1", "etcd://a", "etcd://a:1,b", "etcd://a:99999", "etcd://u:p@a:1", "etcd://a:1/b/c")
    for url in (*urls, "etcd://a:1?ssl_ca_certs=/a", "etcds://a:1?typo=1", "etcds://a:1?ssl_ca_certs=/missing"):
        check(url)
    assert Etcd("etcd://[::1]:2379,b:2379/team-2").prefix == "claudebench/team-2/"
