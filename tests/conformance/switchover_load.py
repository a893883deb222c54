"""Strategy switchovers under load, during which the coordinator is killed at each step."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.conformance.subscriber_worker import COUNTED
from tests.integration import consumer_worker, switchover_worker
from tests.support.process_forks import FORKS

from claudebench.core.patterns.label import Pattern
from claudebench.core.patterns.state import BEGIN, COMPLETE, SWITCH, ParticipantState, SwitchoverPhase
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.conformance.delivery_processes import DeliveryProcesses

KEYS = 40
WRITE_EVERY_S = 0.01
BACKLOG_MAX = 200  # on a busy machine, the handlers can be slower than the writer
WITHIN_S = 30.0
LEASE_MS = 2_000
STEPS = tuple(f"{when} {script.name}" for script in (BEGIN, SWITCH, COMPLETE) for when in ("before", "after"))
PATTERNS = (Pattern.CENTRALIZED, Pattern.DISTRIBUTED, Pattern.HYBRID)


@dataclass(slots=True)
class EventWriter:
    """Writes events until it is stopped."""

    processes: DeliveryProcesses
    written: list[str] = field(default_factory=list)
    task: asyncio.Task[None] | None = None
    is_over: bool = False

    def start(self) -> None:
        """Start writing."""
        self.task = asyncio.create_task(self._write())

    async def stop(self) -> None:
        """Stop writing, and wait until all events are handled."""
        assert self.task
        self.is_over = True
        await self.task
        await eventually(self._is_counted, timeout_s=WITHIN_S)

    async def effects(self) -> list[tuple[int, str, str]]:
        """Return partition, position and subject of each effect, in the order in which they happened."""
        key = consumer_worker.history_of(self.processes.workspace, "all")
        lines = await self.processes.observer.connection.command("LRANGE", key, 0, -1)
        return [(int(at), position, subject) for at, position, subject, *_ in (each.decode().split() for each in lines)]

    async def _is_counted(self) -> bool:
        return len({position for _, position, _ in await self.effects()}) >= len(self.written)

    async def _is_backlog_short(self) -> bool:
        key = consumer_worker.history_of(self.processes.workspace, "all")
        handled: int = await self.processes.observer.connection.command("LLEN", key)
        return len(self.written) - handled < BACKLOG_MAX

    async def _write(self) -> None:
        while not self.is_over:
            await eventually(self._is_backlog_short)
            subject = f"k{len(self.written) % KEYS}"
            self.written.append(await self.processes.observer.emit(self.processes.workspace, subject, COUNTED))
            await asyncio.sleep(WRITE_EVERY_S)


async def switch_with_killed_leader(processes: DeliveryProcesses, target: Pattern, step: str) -> bool:
    """Kill the coordinator of a switchover at a step; return whether another process completed it."""
    arguments = (processes.socket, processes.workspace, target.value, step, LEASE_MS)
    leader = FORKS.Process(target=switchover_worker.run_coordinator, args=arguments, daemon=True)
    leader.start()
    halted = switchover_worker.key_of(processes.workspace, "halted")
    await eventually(lambda: processes.observer.connection.command("LLEN", halted), timeout_s=WITHIN_S)
    leader.kill()
    await asyncio.to_thread(leader.join)
    await processes.observer.connection.command("DEL", halted)
    desired = await eventually(lambda: steady_state(processes), timeout_s=WITHIN_S)
    return bool(desired.strategy == target)


async def steady_state(processes: DeliveryProcesses) -> object:
    """Return the desired state once no switchover runs and every participant has reached it."""
    view = await processes.observer.components.show(processes.workspace, "events")
    is_led = view.leader and view.leader_left_ms
    return (
        view.desired
        if view.desired.phase is SwitchoverPhase.STEADY
        and not is_led
        and not view.participants_not_in(ParticipantState.RUNNING)
        else None
    )


async def run_rounds(processes: DeliveryProcesses, count: int) -> Counter[tuple[str, bool]]:
    """Switch through the three strategies `count` times, each time with a killed coordinator; return the results."""
    load = EventWriter(processes)
    steps = itertools.cycle(STEPS)
    results = Counter[tuple[str, bool]]()
    load.start()
    for _ in range(count):
        for target in PATTERNS:
            step = next(steps)
            is_completed = await switch_with_killed_leader(processes, target, step)
            if not is_completed:
                await processes.observer.switch(processes.workspace, target.value)
            results[step, is_completed] += 1
    await load.stop()
    check_effects(await load.effects(), load.written)
    return results


def check_effects(effects_seen: list[tuple[int, str, str]], written: list[str]) -> None:
    """Check that each event had its effect once, and in the order of its partition."""
    counted = Counter(position for _, position, _ in effects_seen)
    assert set(counted) == set(written), "nothing is lost, nothing is invented"
    assert set(counted.values()) == {1}, "nothing is doubled"
    ranks = {position: rank for rank, position in enumerate(written)}
    for partition in range(16):
        order = [ranks[position] for at, position, _ in effects_seen if at == partition]
        assert order == sorted(order), f"partition {partition} is in order"
