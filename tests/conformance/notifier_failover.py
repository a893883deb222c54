"""Kills the notifier of the centralised strategy repeatedly while events are written."""

from __future__ import annotations

from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING

from tests.conformance.switchover_load import WITHIN_S, EventWriter, check_effects

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.conformance.delivery_processes import DeliveryProcesses


@dataclass(slots=True)
class NotifierKiller:
    """Kills the notifier and starts it again."""

    processes: DeliveryProcesses
    recovery_s: list[float] = field(default_factory=list)

    async def run(self, times: int) -> None:
        """Kill the notifier `times` times; check that each event had its effect once and in the order of the log."""
        names = ["one", "two", "three"]
        for name in names:
            await self.processes.spawn(name)
        load = EventWriter(self.processes)
        load.start()
        for _ in range(times):
            await self._kill(load, names)
        await load.stop()
        entered = await load.effects()
        check_effects(entered, load.written)
        positions = [position for _, position, _ in entered]
        assert positions == load.written, "the order of the whole log is kept"

    async def _kill(self, load: EventWriter, names: list[str]) -> None:
        """Kill the notifier, measure the time until a later event is handled, and start it again."""
        owner = await eventually(self._owner, timeout_s=WITHIN_S)
        at = names.index(owner)
        workers = self.processes.workers[-len(names) :]
        worker = workers[at]
        worker.kill()
        await worker.wait()
        killed_s = monotonic()
        written = len(load.written)

        async def has_recovered() -> bool:
            return len(await load.effects()) > written

        await eventually(has_recovered, timeout_s=WITHIN_S)
        self.recovery_s.append(monotonic() - killed_s)
        self.processes.workers.remove(worker)
        await self.processes.spawn(owner)
        names.append(names.pop(at))

    async def _owner(self) -> str:
        lags = await self.processes.observer.cursors.lag(self.processes.workspace, "g0")
        holders = {each.holder for each in lags if each.lease_ms}
        return holders.pop() if len(holders) == 1 else ""
