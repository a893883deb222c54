"""`claudebench bench recovery`: measures recovery times, and compares them with the claims of the 2025 assessment.

The workers of a fleet do tasks while one of its processes fails at a time. The event log shows when each failure was
noticed and overcome. After that, a circuit opens, and a queue becomes full.
"""

from __future__ import annotations

import asyncio
import random
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.bench.drill.circuit_and_queue import CIRCUIT, FULL_QUEUE, measure_circuit, measure_full_queue
from claudebench.bench.drill.fleet import DrillFleet
from claudebench.bench.drill.plan import Plan, separate_faults
from claudebench.bench.drill.recovery import TITLES, RecoveryRow, format_times
from claudebench.bench.drill.run import FLEET_ERRORS, Drill, DrillFailed, DrillProgress
from claudebench.bench.machine import Machine, describe_machine

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

SEED = 1
WORKER_KILLED = TITLES["kill", "worker"]


class ClaimedRecovery(NamedTuple):
    """A row of the assessment's table "Failure Recovery Times".

    `title` names the matching `RecoveryRow`. `detection`, `recovery` and `loss` are the claims. The last three fields
    describe what we measure for each claim.
    """

    failure: str
    title: str
    detection: str
    recovery: str
    loss: str
    detected_when: str
    recovered_when: str
    harm: str = "tasks lost"


CLAIMS = (
    ClaimedRecovery(
        "Instance failure",
        WORKER_KILLED,
        "5-10 s",
        "10-30 s",
        "none",
        "a killed worker is declared dead",
        "others have its tasks",
    ),
    ClaimedRecovery(
        "Network partition",
        TITLES["partition", "server"],
        "1-5 s",
        "30-60 s",
        "possible",
        "it is reported",
        "it is reported as healed, after the network works again",
    ),
    ClaimedRecovery(
        "Circuit breaker open",
        CIRCUIT,
        "immediate",
        "30 s",
        "none",
        "another server refuses calls",
        "calls are admitted again",
        "refused calls took effect",
    ),
    ClaimedRecovery(
        "Queue overflow",
        FULL_QUEUE,
        "immediate",
        "by hand",
        "none",
        "a new task is refused",
        "a task is accepted, after a worker has taken one",
    ),
)


class RecoveryReport(msgspec.Struct, rename="camel"):
    """The recovery from each kind of failure, and the promises that were broken meanwhile."""

    measured_at: datetime
    machine: Machine
    tasks: int
    rows: list[RecoveryRow]
    failures: list[str]

    def compare(self) -> Iterator[tuple[str, str, str, str]]:
        """Yield three table rows for each failure: its detection, its recovery and its loss.

        The columns are the failure's name (in its first row only), the claim, the measurement and an explanation.
        A failure that did not happen has `-` as its measurements.
        """
        by_title = {row.title: row for row in self.rows}
        for claim in CLAIMS:
            detection = "-"
            recovery = "-"
            loss = "-"
            if row := by_title.get(claim.title):
                detection = format_times(row.noticed)
                recovery = format_times(row.reassigned if claim.title == WORKER_KILLED else row.recovered)
                loss = f"{row.lost} of {row.disturbed:,}"
            yield claim.failure, claim.detection, detection, f"until {claim.detected_when}"
            yield "", claim.recovery, recovery, f"until {claim.recovered_when}"
            yield "", claim.loss, loss, claim.harm


async def measure_recovery(report: Callable[[str], None], completed: Callable[[int, int], None]) -> RecoveryReport:
    """Inject each kind of fault and measure the recovery, which takes three minutes.

    `report` receives progress messages. `completed` receives the number of completed tasks and the total.

    Raises:
        DrillFailed: the fleet did not work any more.
    """
    measured_at = datetime.now(UTC)
    machine = describe_machine()
    plan = separate_faults()
    progress = DrillProgress(report, lambda tasks: completed(tasks, plan.tasks))
    drill = await Drill(plan, SEED, progress).run()
    report("A service fails until its circuit opens, and a queue is filled to its limit.")
    try:
        with tempfile.TemporaryDirectory(prefix="claudebench-recovery-") as folder:
            async with DrillFleet(Plan(workers=2), Path(folder), random.Random(SEED)) as fleet:  # noqa: S311 - repeatable
                limits = await asyncio.gather(measure_circuit(fleet), measure_full_queue(fleet))
    except FLEET_ERRORS as error:
        raise DrillFailed(f"the circuit and the queue could not be measured: {error!r}") from error
    return RecoveryReport(measured_at, machine, plan.tasks, [*drill.recovery_rows, *limits], drill.failures)
