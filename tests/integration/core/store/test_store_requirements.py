"""What an external store lacks is named with its remedy, and each setup states what it can lose."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.cli.test_cli_doctor import doctor
from tests.integration.command_line import run_command
from tests.integration.stream_clients import open_sse
from tests.support.tables import for_each_row

from claudebench.base.settings import load
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.requirements import describe_loss, find_eviction
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.testing import eventually, serve
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")
USAGE = 2
USER = "~cb:* &cb:* +@all -@dangerous +info"
"""The rules of docs/how-to/external-store.md, which forbid CONFIG."""


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def store(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Store]:
    """A store with a limit on its memory, and without an append-only file."""
    async with Store(tmp_path_factory.mktemp("store"), config="appendonly no\nmaxmemory 1gb\n") as running:
        yield running


async def prepare(store: Store, rules: str = "", policy: str = "noeviction") -> str:
    """Set the eviction policy, and return the URL of a user with the documented rules and further ones."""
    await store.command("CONFIG", "SET", "maxmemory-policy", policy)
    await store.command("ACL", "SETUSER", "app", "reset", "on", ">s3cret", *f"{USER} {rules}".split())
    return f"redis://app:s3cret@127.0.0.1:{store.port}"


async def test_a_store_that_lacks_something_is_refused(tmp_path: Path, store: Store) -> None:
    """The start writes nothing and ends with one line that names each flaw and its remedy, as `doctor` does."""
    url = await prepare(store, "resetchannels -wait", "allkeys-lru")
    environment = {"CLAUDEBENCH_REDIS_URL": url, "CLAUDEBENCH_CONFIRM_REPLICAS": "1"}
    await store.command("FLUSHALL")
    started = await run_command(tmp_path, "up", "--port", "0", "--data-dir", "d", environment=environment)
    _, found = await doctor(tmp_path, **environment)

    assert (started.code, started.out, started.err.count("\n"), await store.command("DBSIZE")) == (USAGE, "", 1, 0)
    assert found["store"]["level"] == "error"
    for problem, fix in (("allkeys-lru", "noeviction"), ("refuses PUBLISH", "&cb:*"), ("refuses WAIT", "+wait")):
        assert (problem in started.err, fix in started.err) == (True, True)
        assert (problem in found["store"]["message"], fix in found["store"]["fix"]) == (True, True)
    assert (found["durability"]["level"], "appendonly" in found["durability"]["fix"]) == ("warning", True)


async def test_a_running_server_reports_what_its_store_lacks_or_loses(tmp_path: Path, store: Store) -> None:
    """Lesser flaws are warnings. A later eviction degrades the health, and a halt does not depend on channels."""
    options = "--redis-url", await prepare(store, "-client|id")
    async with (
        serve(tmp_path / "one", *options) as one,
        serve(tmp_path / "two", *options) as two,
        one.client(token=one.operator_token) as client,
    ):
        await eventually(lambda: has(store.command("HGETALL", prefix(NO_WORKSPACE) + KEYS["servers"].tail), two.url))
        before = await client.call("system.health")
        async with open_sse(two, "/w/other/events"), open_sse(two, "/events?types=task.created") as stream:
            await client.call("task.create", text="streamed without CLIENT ID")
            await stream.next_event()
        await store.command("ACL", "SETUSER", "app", "-publish")
        halted = await client.call("agent.halt")
        await client.call("agent.resume")
        await store.command("CONFIG", "SET", "maxmemory-policy", "volatile-lru", "appendonly", "yes")
        await eventually(lambda: has(client.call("system.health"), "volatile-lru"))
        after = await client.call("system.health")
    await store.command("CONFIG", "SET", "appendonly", "no")

    assert (before["status"], after["status"]) == ("healthy", "degraded")
    assert before["durability"] == one.ready_info["durability"] != after["durability"]
    assert all(each in one.log_path.read_text() for each in ("refuses CLIENT ID", "without an append-only file"))
    assert (len(halted["halts"]), halted["unconfirmed"]) == (1, [two.url])


async def has(reply: Awaitable[object], text: str) -> bool:
    """Whether a reply contains a text."""
    return text in str(await reply)


async def test_a_policy_evicts_only_with_a_limit() -> None:
    """One primary that can evict is a flaw, also if it hides its limit. Without a limit, no policy evicts."""
    safe = {"maxmemory_policy": "allkeys-lru", "maxmemory": "0"}

    assert not find_eviction([safe])
    assert "volatile-ttl" in find_eviction([safe, {"maxmemory_policy": "volatile-ttl"}])


@for_each_row(
    ("scheme", "replicas", "confirming", "text"),
    [
        ("redis", [0], 0, "external: a power loss"),
        ("redis", [0], 0, "The store has no replica"),
        ("redis", [1], 0, "can lose changes, unless --confirm-replicas is 1"),
        ("redis+sentinel", [2], 1, "Even a planned failover can lose changes, unless --confirm-replicas is 2"),
        ("rediss+sentinel", [2], 2, "Sentinel: "),
        ("redis+sentinel", [2], 2, "A failover loses no acknowledged change"),
        ("redis+sentinel", [1], 2, "fewer replicas are connected than --confirm-replicas 2"),
        ("redis+cluster", [1, 0, 1], 0, "A shard has no replica"),
        ("redis+cluster", [1, 2, 1], 1, "can lose changes"),
        ("redis+cluster", [1, 1, 1], 1, "loses no acknowledged change"),
    ],
)
async def test_a_set_up_states_what_it_can_lose(scheme: str, replicas: list[int], confirming: int, text: str) -> None:
    """A failover is called safe only if all replicas of every primary confirm."""
    infos = [{"aof_enabled": "1", **{f"slave{n}": "state=online" for n in range(each)}} for each in replicas]

    assert text in describe_loss(load(redis_url=f"{scheme}://store", confirm_replicas=confirming), infos)


async def test_etcd_protects_only_its_decisions() -> None:
    """With etcd, the text still states what the store can lose."""
    text = describe_loss(load(consensus="etcd://127.0.0.1:2379"), [])

    assert (
        text
        == "everysec: a power loss can destroy the last 2 s of changes; locks, votes and shared state are safe in etcd"
    )


async def test_doctor_reports_missing_replicas(tmp_path: Path) -> None:
    """A store on which no change succeeds is an error with a fix."""
    async with Store(tmp_path) as alone:
        _, found = await doctor(tmp_path, CLAUDEBENCH_REDIS_URL=alone.url(), CLAUDEBENCH_CONFIRM_REPLICAS="1")

    assert (found["durability"]["level"], "missing replica" in found["durability"]["fix"]) == ("error", True)
