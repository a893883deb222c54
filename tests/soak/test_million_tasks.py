"""Test of claims from a ledger with a million tasks. Run it with `pytest -m soak tests/soak -s`."""

from __future__ import annotations

import json
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.bench.load import summarise_samples
from claudebench.bench.seed import StorePipeline, fill_store, task_create_command
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from claudebench.core.store.resp import Argument
    from claudebench.testing import RawClient, Server

TASKS = 1_000_000
CLAIMS = 2000
AT_ONCE = 10

pytestmark = pytest.mark.soak


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server without ageing, with which the order would depend on the time that the creation takes."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_PRIORITY_AGING": "0"}) as running:
        yield running


def _priority(n: int) -> int:
    return n * 7919 % 101


def _needs_gpu(n: int) -> bool:
    return n % 10 == 0


def _tasks() -> Iterator[tuple[Argument, ...]]:
    return (task_create_command("default", n, _priority(n), "gpu" if _needs_gpu(n) else "") for n in range(1, TASKS))


def _urgent_first() -> list[str]:
    """Return the ids of the most urgent tasks that require no role."""
    numbers = sorted((-_priority(n), n + 1) for n in range(TASKS) if not _needs_gpu(n))
    return [f"t-{n}" for _, n in numbers[:CLAIMS]]


async def _claim_all(client: RawClient, samples: list[int]) -> list[dict[str, Any]]:
    held: list[dict[str, Any]] = []
    while len(held) < CLAIMS:
        started = perf_counter_ns()
        claimed = await client.call("task.claim", instanceId="claimer", maxTasks=AT_ONCE)
        samples.append(perf_counter_ns() - started)
        held += claimed["tasks"]
        for task in claimed["tasks"]:
            await client.call("task.complete", id=task["id"], instanceId="claimer", epoch=task["epoch"])
    return held


async def test_claims_from_a_million_tasks(server: Server, client: RawClient) -> None:
    """From a million tasks, a worker claims the most urgent ones once each, and none that requires another role."""
    async with server.client() as first:  # the server would close an idle connection while the store is filled
        await first.call("task.create", text="first", priority=0, requires=["gpu"])  # gives the workspace its setting
    with StorePipeline(json.loads((server.data_dir / "lock").read_text())["store"]["socket"]) as direct:
        assert fill_store(direct, _tasks()) == list(range(2, TASKS + 1))
        memory = direct.used_memory()
    await client.call(
        "system.register", instanceId="claimer", roles=["worker"], capacity=AT_ONCE, deadAfterMs=3_600_000
    )
    samples: list[int] = []

    held = await _claim_all(client, samples)

    assert [task["id"] for task in held] == _urgent_first()
    assert {task["epoch"] for task in held} == {1}
    counts = await client.call("task.count")
    assert (counts["completed"], counts["inProgress"], counts["pending"]) == (CLAIMS, 0, TASKS - CLAIMS)
    print(f"\nclaims of {AT_ONCE} from {TASKS:,}: {summarise_samples(samples, 1.0)}; {memory / TASKS:.0f} bytes a task")  # noqa: T201
