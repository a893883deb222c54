"""The two failures of the assessment's table that need no dead process: an open circuit and a full queue."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.bench.drill.fleet import OUTAGES, PATIENCE_S
from claudebench.bench.drill.recovery import RecoveryRow
from claudebench.bench.drill.run import DrillFailed
from claudebench.bench.drill.unreliable_app import PAID
from claudebench.bench.seed import StorePipeline, fill_store, task_create_commands
from claudebench.core.domains.tasks.model import QUEUE_MAX
from claudebench.core.resilience.policy import Breaker
from claudebench.errors import LimitReached
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from claudebench.bench.drill.fleet import DrillFleet
    from claudebench.testing.client import RawClient

CIRCUIT = "Circuit opens"
FULL_QUEUE = "Queue full"
FULL_WORKSPACE = "full"
RETRY_S = 0.2


async def measure_circuit(fleet: DrillFleet) -> RecoveryRow:
    """Let a service fail on one server, and measure how soon another one refuses calls, and admits them again."""
    failing = fleet.servers[0].process.client()
    other = fleet.servers[1].process.client()
    refused = 0
    async with asyncio.timeout(PATIENCE_S), failing, other:
        for _ in range(Breaker().failures):
            await _pay(failing, is_service_down=True)
        failed_s = monotonic()
        while await _pay(other, is_service_down=True) != "circuit":
            pass
        refused_s = monotonic()
        while await _pay(other, is_service_down=False) != "paid":
            refused += 1
            await asyncio.sleep(RETRY_S)
        admitted_s = monotonic()
        payments = len((await other.commands.event.list(types=[PAID])).events)
    wrong_payments = abs(payments - 1)  # only the last call may have paid
    return _row(CIRCUIT, refused, wrong_payments, refused_s - failed_s, admitted_s - failed_s)


async def _pay(client: RawClient, *, is_service_down: bool) -> str:
    """Call `drill.pay`, which fails if `is_service_down`. Return `paid`, or the error's reason, such as `circuit`."""
    try:
        return str(await client.call("drill.pay", is_service_down=is_service_down))
    except OUTAGES as error:
        return str(error.data.get("reason", ""))


async def measure_full_queue(fleet: DrillFleet) -> RecoveryRow:
    """Fill a queue, and time the refusal of one more task. Then claim a task, and time the next creation."""
    await asyncio.to_thread(_fill_queue, fleet)
    async with fleet.servers[0].process.client(workspace=FULL_WORKSPACE, timeout_s=PATIENCE_S) as client:
        await client.commands.system.register(instance_id="helper", roles=[])
        began_s = monotonic()
        try:
            await client.commands.task.create("one too many")
        except LimitReached:
            refused_s = monotonic()
        else:
            raise DrillFailed(f"a queue with {QUEUE_MAX:,} tasks accepted another one")
        await client.commands.task.claim("helper")
        taken_s = monotonic()
        await client.commands.task.create("the next one")
        created_s = monotonic()
        counts = await client.commands.task.count()
    lost = QUEUE_MAX + 1 - counts.pending - counts.in_progress
    return _row(FULL_QUEUE, QUEUE_MAX, lost, refused_s - began_s, created_s - taken_s)


def _fill_queue(fleet: DrillFleet) -> None:
    store = fleet.store.process
    assert isinstance(store, Store)
    with StorePipeline(store.socket_path, store.password) as pipeline:
        fill_store(pipeline, task_create_commands(FULL_WORKSPACE, QUEUE_MAX))


def _row(title: str, disturbed: int, lost: int, noticed_s: float, recovered_s: float) -> RecoveryRow:
    return RecoveryRow(
        title,
        faults=1,
        disturbed=disturbed,
        lost=lost,
        noticed=_median_and_max(noticed_s),
        reassigned=None,
        recovered=_median_and_max(recovered_s),
    )


def _median_and_max(seconds: float) -> tuple[float, float]:
    """Return the median and maximum of a single measurement."""
    return (round(seconds, 3), round(seconds, 3))
