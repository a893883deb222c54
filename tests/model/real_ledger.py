"""The real ledger, with the same methods as its model."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import msgspec
from tests.scripts import invariants

from claudebench.agents.domains.sessions.task_store import Handover, SessionTaskStore
from claudebench.core.domains.instances import model as instance_model
from claudebench.core.domains.instances.instances import InstanceStore
from claudebench.core.domains.tasks import model as task_model
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.record.rows import LogEntry, parse_entry
from claudebench.core.rpc.context import Change
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin

if TYPE_CHECKING:
    from tests.model.ledger_steps import LedgerStep

    from claudebench.agents.domains.sessions.tool_model import Outcome
    from claudebench.core.store.connection import Connection


class RealLedger:
    """One workspace of a real store, whose clock the test sets."""

    def __init__(self, connection: Connection, workspace: str) -> None:
        self.connection = connection
        self.workspace = workspace
        self.tasks = TaskStore(connection, priority_aging=1)
        self.instances = InstanceStore(connection)
        self.sessions = SessionTaskStore(connection, priority_aging=1)

    async def begin(self) -> None:
        """Mark the workspace as one whose clock tests may set."""
        await self.connection.command("HSET", self._key("meta"), "test", 1)

    def _key(self, name: str) -> str:
        return f"{prefix(self.workspace)}{KEYS[name].tail}"

    async def forget(self, tail: str) -> None:
        """Delete a key."""
        await self.connection.command("DEL", f"{prefix(self.workspace)}{tail}")

    async def empty(self) -> None:
        """Empty the store."""
        await self.connection.command("FLUSHDB")

    async def change(self, now_ms: int, step: LedgerStep) -> tuple[Any, str]:
        """Run a change and return its result and position."""
        idempotency = (step.key, repr(step).encode()) if step.key else None
        origin = Origin(self.workspace, step.actor, b"", str(now_ms), idempotency)
        change = await getattr(self, f"_{step.name}")(origin, **step.args)
        return to_json(change.result), change.position

    async def heartbeat(self, now_ms: int, instance: str) -> Any:
        """Send one heartbeat."""
        return to_json(await self.instances.heartbeat(Origin(self.workspace, instance, b"", str(now_ms))))

    async def sweep(self, now_ms: int) -> None:
        """Run one sweep."""
        await self.instances.sweep(Origin(self.workspace, "", b"", str(now_ms)))

    async def get(self, n: int) -> Any:
        """Return one task."""
        return to_json(await self.tasks.get(self.workspace, n))

    async def count(self) -> Any:
        """Count the tasks of each status."""
        return to_json(await self.tasks.counts(self.workspace))

    async def walk(self, params: dict[str, Any]) -> Any:
        """Return all pages of a list, and check the total of each page."""
        pages: list[task_model.TaskPage] = []
        while not pages or pages[-1].has_more:
            after = {"cursor": pages[-1].next_cursor} if pages else {}
            request = msgspec.convert(params | after, task_model.TaskListRequest)
            pages.append(await self.tasks.list(self.workspace, request))
        found = [task for page in pages for task in page.tasks]
        for page in pages:
            assert len(page.tasks) <= params["limit"]
            assert page.total_count == len(found) if page.total_count_exact else page.total_count <= len(found)
        return to_json(found)

    async def states(self, now_ms: int) -> dict[str, str]:
        """Return the state of each listed instance."""
        return {each.instance_id: each.state for each in await self.instances.list(self.workspace, str(now_ms), 1000)}

    async def read(self, after: str) -> invariants.Snapshot:
        """Read the workspace, with the events after a position."""
        return await invariants.read(self.connection, self.workspace, after)

    async def log(self) -> list[LogEntry]:
        """Return all events."""
        return [parse_entry(*each) for each in await self.connection.command("XRANGE", self._key("ev"), "-", "+")]

    def _create(
        self,
        origin: Origin,
        *,
        text: str,
        priority: int,
        requires: tuple[str, ...],
        depends_on: tuple[int, ...],
        attempts: int,
        delay: int = 0,
        run_in: int = 0,
        parent: int = 0,
        labels: tuple[str, ...] = (),
        **options: Any,
    ) -> Any:
        request = task_model.TaskCreateRequest(
            text=text,
            priority=priority,
            requires=list(requires),
            max_attempts=attempts,
            depends_on=[f"t-{n}" for n in depends_on],
            delay_ms=delay,
            run_at=datetime.fromtimestamp((int(origin.given_ms) + run_in) / 1000, UTC) if run_in else None,
            parent_id=f"t-{parent}" if parent else None,
            labels=list(labels),
            **options,
        )
        return self.tasks.create(origin, task_to_create(request))

    def _assign(self, origin: Origin, n: int, instance: str) -> Any:
        return self.tasks.assign(origin, n, instance)

    def _claim(self, origin: Origin, worker: str, claims_max: int, lease: int | None) -> Any:
        assert worker == origin.actor
        return self.tasks.claim(origin, claims_max, lease)

    async def _next_task(self, origin: Origin, n: int, worker: str) -> Any:
        assert worker == origin.actor
        position, found = await self.sessions.take(origin, n or None, keep_going=None)
        return Change(position, found.task if isinstance(found, Handover) else None)

    def _finish_task(self, origin: Origin, n: int, worker: str, outcome: Outcome) -> Any:
        assert worker == origin.actor
        return self.sessions.finish(origin, n or None, outcome, "ok")

    def _renew(self, origin: Origin, n: int, worker: str, epoch: int | None, lease: int) -> Any:
        return self.tasks.renew(origin, n, fence(worker, epoch), lease)

    def _complete(self, origin: Origin, n: int, worker: str, epoch: int | None, **fields: Any) -> Any:
        result = json.dumps(fields["result"]).encode() if fields else b""
        return self.tasks.complete(origin, n, fence(worker, epoch), result)

    def _fail(self, origin: Origin, n: int, worker: str, epoch: int | None, *, retryable: bool) -> Any:
        return self.tasks.fail(origin, n, fence(worker, epoch), "it broke", retryable=retryable)

    def _release(self, origin: Origin, n: int, worker: str, epoch: int | None, delay: int) -> Any:
        return self.tasks.release(origin, n, fence(worker, epoch), delay)

    def _unassign(self, origin: Origin, n: int, *, denied: bool) -> Any:
        return self.tasks.unassign(origin, n, denied=denied)

    def _update(self, origin: Origin, n: int, worker: str, epoch: int | None, *, operator: bool, **updates: Any) -> Any:
        params = msgspec.json.decode(json.dumps(updates), type=task_model.TaskUpdates)
        return self.tasks.update(origin, n, params, fence(worker, epoch), is_person=operator)

    def _retry(self, origin: Origin, n: int, *, operator: bool) -> Any:
        return self.tasks.retry(origin, n, is_person=operator)

    def _cancel(self, origin: Origin, n: int) -> Any:
        return self.tasks.cancel(origin, n, "cancelled")

    def _delete(self, origin: Origin, n: int) -> Any:
        return self.tasks.delete(origin, n)

    def _register(
        self,
        origin: Origin,
        *,
        instance: str,
        roles: tuple[str, ...],
        capacity: int,
        dead_after_ms: int | None,
        boot: str,
        types: tuple[str, ...] = (),
    ) -> Any:
        assert instance == origin.actor
        spec = instance_model.InstanceSpec(list(roles), capacity, dead_after_ms, types=list(types))
        return self.instances.register(origin, spec, boot)

    def _unregister(self, origin: Origin, instance: str) -> Any:
        return self.instances.unregister(origin, instance)


def fence(worker: str, epoch: int | None) -> tuple[str, str]:
    """Return worker and epoch as the scripts expect them."""
    return worker, "" if epoch is None else str(epoch)


def to_json(result: Any) -> Any:
    """Return a result as a caller reads it."""
    return msgspec.json.decode(msgspec.json.encode(result))
