"""Locks, votes and shared state are linearizable across failovers, on both engines. `pytest -rP` prints the figures."""

from __future__ import annotations

from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.fleet.histories import MODELS, Histories
from tests.support.consensus import BOTH_ENGINES

from claudebench.testing import eventually, serve
from claudebench.testing.engines import EtcdCluster, SentinelStore
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.fleet
BROKEN_COMPARE = Path(__file__).parents[1] / "fixtures/apps/broken_compare.py"


@asynccontextmanager
async def record(folder: Path, *options: str) -> AsyncIterator[Histories]:
    """Record calls to two servers."""
    async with serve(folder / "a", *options) as first, serve(folder / "b", *options) as second:
        histories = Histories([first, second])
        async with histories.recording():
            yield histories
    print(histories)  # noqa: T201 - the figures


async def lose_writes(store: SentinelStore, histories: Histories) -> None:
    """Kill the primary after changes that its replica has not received, and let it return as a replica."""
    await store.cut_replication()
    await histories.change_new_keys()
    await store.restart(await store.kill_primary())
    await store.restore_replication()
    await histories.progress()


async def test_the_store_is_linearizable_if_all_replicas_confirm(tmp_path: Path) -> None:
    """No call sees a change that is lost with a killed primary, or an old state during a planned failover."""
    async with (
        SentinelStore(tmp_path) as store,
        record(tmp_path, "--redis-url", store.url, "--confirm-replicas", "1") as histories,
    ):
        await lose_writes(store, histories)
        await store.settle()
        await store.fail_over()
        await store.settle()

    assert histories.ended["unknown"]
    assert not histories.violations()


async def test_etcd_is_linearizable_although_the_store_loses_writes(tmp_path: Path) -> None:
    """Neither a failover of the store without confirmation nor the death of the leader of etcd reverts a change."""
    async with (
        SentinelStore(tmp_path) as store,
        EtcdCluster(tmp_path) as etcd,
        record(tmp_path, "--redis-url", store.url, "--consensus", etcd.url) as histories,
    ):
        await lose_writes(store, histories)
        async with histories.servers[0].client() as client:

            async def is_loss_reported() -> bool:
                return bool((await client.call("event.list", types=["store.rolled_back"]))["events"])

            await eventually(is_loss_reported)
        await etcd.kill(await etcd.leader())

    assert not histories.violations()


async def test_a_store_without_confirmation_is_found_out(tmp_path: Path) -> None:
    """The check finds the locks, votes and values that a failover has lost."""
    async with SentinelStore(tmp_path) as store, record(tmp_path, "--redis-url", store.url) as histories:
        await lose_writes(store, histories)

    assert histories.violations() == set(MODELS)


@BOTH_ENGINES
async def test_a_broken_compare_and_set_is_found(tmp_path: Path, consensus: str) -> None:
    """The check finds two writes that have replaced the same version."""
    options = ("--consensus", consensus or "store", "--app", str(BROKEN_COMPARE))
    async with Store(tmp_path / "store") as store, record(tmp_path, "--redis-url", store.url(), *options) as histories:
        await eventually(histories.has_replaced_a_version_twice)

    assert "value" in histories.violations()
