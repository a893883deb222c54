"""Applies the server's budgets to the programs of a worker, and that of the run, which exists only here."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any

from claudebench.errors import ClaudeBenchError
from claudebench.worker.job import AskPerson, Job, Paused
from claudebench.worker.outcome import log

if TYPE_CHECKING:
    from claudebench.amounts import Amount
    from claudebench.client.async_client import AsyncClient
    from claudebench.work.programs.pool import ProgramPool
    from claudebench.work.programs.program import Ending

POLL_S = 0.5  # much less than the time for which the server holds back a denial
TASKS_MAX = 1_000  # in a call
COUNTS = ("requests", "total", "microdollars", "unpriced")


class WorkerBudgets:
    """`amount` is the budget of the run, and `next_step` the command that goes on when it is used up."""

    def __init__(self, client: AsyncClient, pool: ProgramPool, amount: Amount | None, next_step: str) -> None:
        self._client = client
        self._pool = pool
        self._amount = amount
        self._next_step = next_step
        self._used = Counter(dict.fromkeys(COUNTS, 0))
        self._charged: Counter[str] = Counter()  # since the person last allowed the amount
        self._seen: dict[str, Counter[str]] = {}  # a task can have usage from before the run

    async def count(self, *ids: str) -> dict[str, Any]:
        """Add the new usage of these tasks, or else of the latest ones. Return the sum, as a row of `usage.list`."""
        ids = ids or tuple(self._seen)[-TASKS_MAX:]
        if not ids or not (reply := await self._call("usage.list", by=["task"], tasks=ids)):
            return dict(self._used)
        rows = {each["group"]["task"]: each for each in reply["rows"]}
        for id_ in ids:
            counts = Counter({name: rows.get(id_, {}).get(name, 0) for name in COUNTS})
            new = counts - self._seen.setdefault(id_, counts)
            if new["unpriced"] and not self._used["unpriced"] and self._amount and self._amount.is_dollars:
                log.warning("a model has no price, so the budget of this run omits it; see: claudebench doctor")
            for each in self._seen[id_], self._used, self._charged:
                each.update(new)
        return {**self._used, "unknown": reply["total"]["unknown"]}

    async def find_reached(self, **params: str) -> dict[str, Any] | None:
        """Return a budget of the server that is used up: that of the day, or that of `taskId`."""
        return (await self._call("budget.check", **params)).get("reached")

    async def require(self, job: Job) -> None:
        """Raise AskPerson if the budget of a task is used up. For that of the day or the run, pause the queue."""
        await self.count(*[*self._seen, job.id][-TASKS_MAX:])
        if reached := await self.find_reached(taskId=job.id):
            reason = f"{reached['notice']}; to go on, type: {reached['nextStep']}"
            if reached["id"] == job.id:
                raise AskPerson(reason, "budget")
            self._pool.pause_queue(reason, self._wait_for_day)
            raise Paused("the queue is paused")
        if self._is_used_up():
            reason = f"the budget of this run is used up; to allow another {self._amount}, type: {self._next_step}"
            self._pool.pause_queue(reason, asyncio.Event().wait, self._charged.clear)
            raise Paused("the queue is paused")

    async def watch(self, job: Job, ending: Ending, limit: asyncio.Timeout) -> None:
        """End a program by its `limit`. At a budget of the server, wait for a denied call, so that notes still pass."""
        began_s = monotonic()
        while not self._is_used_up():
            await asyncio.sleep(POLL_S)
            if self._amount:
                await self.count(job.id)
            if await self.find_reached(taskId=job.id):
                within_ms = round((monotonic() - began_s) * 1000)
                if (await self._call("agent.get_report", taskId=job.id, withinMs=within_ms)).get("halted"):
                    break
        if not limit.expired():
            ending.is_over_budget = True
            limit.reschedule(0)

    def _is_used_up(self) -> bool:
        amount = self._amount
        return bool(amount and self._charged["microdollars" if amount.is_dollars else "total"] >= amount.value)

    async def _wait_for_day(self) -> None:
        while await self.find_reached():  # noqa: ASYNC110 - a new day sends no event
            await asyncio.sleep(POLL_S)

    async def _call(self, method: str, **params: Any) -> dict[str, Any]:
        with suppress(ClaudeBenchError):  # usage that is unknown stops nothing
            return dict(await self._client.call(method, **params))
        return {}
