"""A workspace on a real store, whose clock the test sets."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import msgspec
from tests.scripts import invariants

from claudebench.core.domains.instances import model as instance_model
from claudebench.core.domains.instances.instances import InstanceStore
from claudebench.core.domains.tasks import model as task_model
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.work.domains.backlog.suspensions import SuspensionStore

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.store.connection import Connection

BEGINNING_MS = 1_800_000_000_000
STEP_MS = 1_000
CALLS_AT_ONCE = 100
SECOND = 1_000
MINUTE = 60_000
HOUR = 3_600_000


def task_number(task: task_model.Task | str) -> int:
    return int((task if isinstance(task, str) else task.id)[2:])


class Ledger:
    """The scripts of one workspace, called at the time `now_ms`, which only the test changes."""

    def __init__(
        self, connection: Connection, workspace: str, queue_max: int = 100_000, priority_aging: int = 0
    ) -> None:
        self.connection = connection
        self.workspace = workspace
        self.now_ms = BEGINNING_MS
        self.tasks = TaskStore(connection, queue_max, priority_aging=priority_aging)
        self.suspensions = SuspensionStore(connection)
        self.instances = InstanceStore(connection)

    async def begin(self) -> None:
        """Mark the workspace as one whose clock tests may set."""
        await self.connection.command("HSET", f"{prefix(self.workspace)}{KEYS['meta'].tail}", "test", 1)

    def origin(self, actor: str = "") -> Origin:
        """Return the origin of a change at this moment."""
        return Origin(self.workspace, actor, b"", str(self.now_ms))

    async def register(
        self,
        instance: str,
        *,
        roles: Iterable[str] = (),
        types: Iterable[str] = (),
        capacity: int = 10,
        dead_after_ms: int | None = 5000,
        boot: str = "1",
    ) -> instance_model.RegisterResult:
        """Register an instance."""
        doc = instance_model.InstanceSpec(list(roles), capacity, dead_after_ms, types=list(types))
        change = await self.instances.register(self.origin(instance), doc, boot)
        registered: instance_model.RegisterResult = change.result
        return registered

    async def unregister(self, instance: str) -> list[str]:
        """Unregister an instance and return its released tasks."""
        change = await self.instances.unregister(self.origin(instance), instance)
        returned: list[str] = change.result.released
        return returned

    async def heartbeat(self, instance: str) -> instance_model.HeartbeatResult:
        """Send one heartbeat."""
        return await self.instances.heartbeat(self.origin(instance))

    async def sweep(self) -> None:
        """Run one sweep."""
        await self.instances.sweep(self.origin())

    async def advance(self, ms: int, living: Iterable[str] = ()) -> None:
        """Let `ms` pass, with a sweep and a heartbeat of each living instance every second."""
        end_ms = self.now_ms + ms
        alive = list(living)
        calls: list[asyncio.Future[Any]] = []  # they share round trips, and the store runs them in order
        while self.now_ms < end_ms:
            self.now_ms = min(self.now_ms + STEP_MS, end_ms)
            calls += [asyncio.ensure_future(self.instances.heartbeat(self.origin(each))) for each in alive]
            calls.append(asyncio.ensure_future(self.instances.sweep(self.origin())))
            if len(calls) >= CALLS_AT_ONCE or self.now_ms == end_ms:
                await asyncio.gather(*calls)
                calls.clear()

    async def create(
        self,
        text: str = "a task",
        *,
        priority: int = 50,
        requires: Iterable[str] = (),
        max_attempts: int = 3,
        depends_on: Iterable[int] = (),
        **fields: Any,
    ) -> int:
        """Add a task and return its number. `fields` are further fields of the request."""
        request = task_model.TaskCreateRequest(
            text=text,
            priority=priority,
            requires=list(requires),
            max_attempts=max_attempts,
            depends_on=[f"t-{n}" for n in depends_on],
            **fields,
        )
        return task_number((await self.tasks.create(self.origin(), task_to_create(request))).result)

    async def claim(self, worker: str, claims_max: int = 1, lease_ms: int | None = None) -> list[task_model.Task]:
        """Claim tasks as `worker`."""
        claimed: task_model.TaskClaimResult = (await self.tasks.claim(self.origin(worker), claims_max, lease_ms)).result
        return claimed.tasks

    async def hold_tasks(self, worker: str, count: int) -> None:
        """Register a worker that holds this many tasks."""
        await self.register(worker, capacity=count)
        for _ in range(count):
            await self.create()
        while await self.claim(worker, 10):
            pass

    async def claimed(self, worker: str, lease_ms: int | None = None) -> task_model.Task:
        """Claim as `worker` and require exactly one task."""
        (task,) = await self.claim(worker, 1, lease_ms)
        return task

    async def assign(self, n: int, instance: str) -> int:
        """Reserve a task and return its epoch."""
        assigned: task_model.TaskAssignResult = (await self.tasks.assign(self.origin(), n, instance)).result
        return assigned.epoch

    async def complete(self, n: int, worker: str = "", epoch: int | str = "", result: Any = None) -> str:
        """Complete a task and return the position of its event."""
        text = b"" if result is None else json.dumps(result).encode()
        return (await self.tasks.complete(self.origin(worker), n, (worker, str(epoch)), text)).position

    async def fail(self, n: int, worker: str = "", epoch: int | str = "", *, retryable: bool = False) -> str:
        """Fail a task and return its new status."""
        fence = (worker, str(epoch))
        change = await self.tasks.fail(self.origin(worker), n, fence, "it broke", retryable=retryable)
        status: str = change.result.status
        return status

    async def release(self, n: int, worker: str = "", epoch: int | str = "", delay_ms: int = 0) -> task_model.Task:
        """Release a task."""
        change = await self.tasks.release(self.origin(worker), n, (worker, str(epoch)), delay_ms)
        task: task_model.Task = change.result
        return task

    async def cancel(self, n: int, reason: str = "cancelled") -> task_model.Task:
        """Cancel a task."""
        task: task_model.Task = (await self.tasks.cancel(self.origin(), n, reason)).result
        return task

    async def renew(self, n: int, worker: str = "", epoch: int | str = "", lease_ms: int = 60_000) -> task_model.Task:
        """Renew a task's lease."""
        fence = (worker, str(epoch))
        task: task_model.Task = (await self.tasks.renew(self.origin(worker), n, fence, lease_ms)).result
        return task

    async def unassign(self, n: int, *, denied: bool = False) -> task_model.Task:
        """Take a task from its owner."""
        task: task_model.Task = (await self.tasks.unassign(self.origin(), n, denied=denied)).result
        return task

    async def update(
        self, n: int, *, worker: str = "", epoch: int | str = "", operator: bool = False, **updates: Any
    ) -> task_model.Task:
        """Change fields of a task, or its status."""
        params = msgspec.json.decode(json.dumps(updates), type=task_model.TaskUpdates)
        change = await self.tasks.update(self.origin(worker), n, params, (worker, str(epoch)), is_person=operator)
        task: task_model.Task = change.result
        return task

    async def retry(self, n: int, *, operator: bool = True) -> task_model.Task:
        """Retry a finished task."""
        task: task_model.Task = (await self.tasks.retry(self.origin(), n, is_person=operator)).result
        return task

    async def list(self, **params: Any) -> task_model.TaskPage:
        """Return a page of tasks."""
        request = msgspec.json.decode(json.dumps(params), type=task_model.TaskListRequest)
        return await self.tasks.list(self.workspace, request)

    async def total(self) -> int:
        """Return the number of tasks."""
        return len((await self.read()).tasks)

    async def retire(self, *, retain_days: int = 7, finished_max: int = 200_000) -> int:
        """Run one retention step and return how many tasks it deleted."""
        tasks = TaskStore(self.connection, retain_days=retain_days, finished_max=finished_max)
        return await tasks.retire(self.workspace, str(self.now_ms))

    async def delete(self, n: int) -> None:
        """Delete a task."""
        await self.tasks.delete(self.origin(), n)

    async def get(self, n: int) -> task_model.Task:
        """Return a task."""
        return await self.tasks.get(self.workspace, n)

    async def state(self, instance: str) -> str:
        """Return the state of an instance in the list, '' when it is not listed."""
        listed = await self.instances.list(self.workspace, str(self.now_ms), 1000)
        return next((each.state for each in listed if each.instance_id == instance), "")

    async def read(self) -> invariants.Snapshot:
        """Read the whole workspace."""
        return await invariants.read(self.connection, self.workspace)

    async def check(self) -> invariants.Snapshot:
        """Read the whole workspace and check its invariants."""
        return await invariants.check(self.connection, self.workspace)
