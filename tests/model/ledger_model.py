"""A model of the ledger in plain Python: what `docs/explanation/ledger.md` promises of every command.

It has no index: every query looks at all tasks. An error is raised before anything changes. `events` has the events of
the present command, each with the state of its task.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import Conflict, LimitReached, NotFound, Stale, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from tests.model.ledger_steps import LedgerStep

Json = dict[str, Any]
ExpectedEvent = tuple[str, str, Any]
SWEEP_EVERY_MS = 50
ABSENCE_MS = 2_000
GRACE_MS = 5_000
DENIED_MS = 30_000
DENIED_MAX = 8
UNOWNED_LEASE_MS = 900_000
MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
TYPED_RETRY_DELAY_MS = 1_000
KEY_MS = DAY_MS = 86_400_000
NOTHING: Any = object()
LOST_MAX = 10
RELEASES_MAX = 20
LATE_MS = 10_000
UNCONFIRMED_MS = 600_000


@dataclass
class TaskModel:
    """A task with all its fields."""

    n: int
    text: str
    priority: int
    requires: tuple[str, ...]
    depends_on: tuple[int, ...]
    max_attempts: int
    created_ms: int
    updated_ms: int
    ready_ms: int
    queued_ms: int
    status: str = "pending"
    owner: str = ""
    epoch: int = 0
    attempts: int = 0
    lease_ms: int = 0
    finished_ms: int = 0
    was_released: bool = False
    dead: bool = False
    lost: int = 0
    releases: int = 0
    deny: list[str] = field(default_factory=list)
    waits: set[int] = field(default_factory=set)
    stuck: set[int] = field(default_factory=set)
    metadata: Json = field(default_factory=dict)
    result: Any = NOTHING
    error: Any = NOTHING
    comments: list[Json] = field(default_factory=list)
    type: str = ""
    timeout_ms: int = 0
    retry_delay_ms: int = 0
    retry_delay_max_ms: int = 0
    labels: tuple[str, ...] = ()
    parent: int = 0
    run_at_ms: int = 0
    is_fixed: bool = False
    limit_ms: int = 0

    @property
    def is_held(self) -> bool:
        """Whether it is reserved or in progress, with or without an owner."""
        return self.status == "in_progress" or (self.status == "pending" and self.owner != "")

    @property
    def is_ready(self) -> bool:
        """Whether it can be claimed."""
        return self.status == "pending" and not (self.owner or self.waits or self.stuck or self.run_at_ms)

    @property
    def urgency(self) -> tuple[int, int]:
        """The sort key of the queue: a minute of waiting is worth a point of priority."""
        return (self.queued_ms - self.priority * MINUTE_MS, self.n)


@dataclass
class InstanceModel:
    """An instance; without a deadline it is OFFLINE."""

    roles: tuple[str, ...]
    capacity: int
    dead_after_ms: int
    beating_ms: int
    boot: str
    deadline_ms: int
    incarnation: int = 1
    offline_ms: int = 0
    types: tuple[str, ...] = ()

    def covers(self, task: TaskModel) -> bool:
        """Whether it has the type and the roles of a task."""
        has_type = task.type in self.types if task.type else not self.types
        return has_type and set(task.requires) <= set(self.roles)


class LedgerModel:
    """The state of a workspace, and the effect of each command at the time `now_ms`."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self.seq = 0
        self.tasks: dict[int, TaskModel] = {}
        self.instances: dict[str, InstanceModel] = {}
        self.done: set[int] = set()
        self.keys: dict[str, tuple[str, Any, int]] = {}
        self.last_taken: dict[str, int] = {}
        self.last_given_back: dict[str, int] = {}
        self.swept_ms: int | None = None
        self.last_gap_ms = 0
        self.grace_from_ms = 0
        self.events: list[ExpectedEvent] = []

    # Commands. Each returns its result, and the type and subject of its event, if any.

    def change(self, step: LedgerStep) -> Any:
        """Run a command: count it as a heartbeat, sweep, and return the stored result if the key is known."""
        if step.name == "register":
            self.record_heartbeat(step.actor, revive=False)
        elif step.name != "unregister":
            self.record_heartbeat(step.actor)
        self.sweep()
        if (stored := self.keys.get(step.key)) and stored[2] > self.now_ms:
            if stored[0] != repr(step):
                raise Conflict
            return stored[1]
        reply, event = getattr(self, step.name)(**step.args)
        is_empty_claim = step.name == "claim" and not reply["claimed"]
        if step.key and not is_empty_claim:
            self.keys[step.key] = (repr(step), (reply, None), self.now_ms + KEY_MS)
        return reply, event

    def create(
        self,
        *,
        text: str,
        priority: int,
        requires: Iterable[str],
        depends_on: tuple[int, ...],
        attempts: int,
        delay: int = 0,
        run_in: int = 0,
        **options: Any,
    ) -> Any:
        """Create a task. `run_in` is the time until its `runAt`."""
        for n in depends_on:
            if n not in self.tasks and n not in self.done:
                raise NotFound
        if options.get("parent", 1) not in self.tasks and "parent" in options:
            raise NotFound
        self.seq += 1
        task = TaskModel(
            self.seq, text, priority, tuple(requires), depends_on, attempts, *(self.now_ms,) * 4, **options
        )
        if delay or run_in > 0:
            task.run_at_ms = self.now_ms + delay + run_in
            task.is_fixed = run_in > 0
        for n in depends_on:
            if n not in self.done:
                (task.stuck if self.tasks[n].status in {"failed", "cancelled"} else task.waits).add(n)
        self.tasks[task.n] = task
        return self._reply_created(task, "task.created")

    def assign(self, n: int, instance: str) -> Any:
        """Reserve a free task for an instance."""
        task = self._task(n)
        to = self._instance(instance)
        if not task.is_ready or not to.deadline_ms or not to.covers(task):
            raise Conflict
        self._below_capacity(instance)
        task.owner, task.epoch = instance, task.epoch + 1
        self._add_event(task, "task.assigned")
        reply = {"taskId": f"t-{n}", "instanceId": instance, "assignedAt": iso(self.now_ms), "epoch": task.epoch}
        return reply, ("task.assigned", f"t-{n}")

    def claim(self, worker: str, claims_max: int, lease: int | None) -> Any:
        """Claim the most urgent tasks that the worker may have, its reserved ones included."""
        self._instance(worker)
        taken: list[TaskModel] = []
        while len(taken) < claims_max and (task := self._next_task(worker)):
            self._start(task, worker, self.now_ms + lease if lease else 0)
            taken.append(task)
        if not taken:
            return {"claimed": False, "tasks": []}, None
        tasks = [self.view(task) for task in taken]
        deadline_ms = min(self.instances[worker].deadline_ms, taken[0].lease_ms or self.instances[worker].deadline_ms)
        reply = {
            "claimed": True,
            "tasks": tasks,
            "deadline": iso(deadline_ms),
            "taskId": tasks[0]["id"],
            "task": tasks[0],
        }
        return reply, ("task.claimed", tasks[-1]["id"])

    def next_task(self, n: int, worker: str) -> Any:
        """Return the task that a session works on, or start the task `n`, or for 0 the most urgent one."""
        self._instance(worker)
        current = [task for task in self.held(worker) if task.status == "in_progress"]
        task = self._task(n) if n else current[0] if current else self._next_untried(worker)
        if not task:
            return None, None
        if task in current:
            return self.view(task), None
        if n:
            self._check_start(task, worker)
        self._start(task, worker, 0)
        self.last_taken[worker] = task.n
        return self.view(task), ("task.claimed", f"t-{task.n}")

    def finish_task(self, n: int, worker: str, outcome: str) -> Any:
        """End the task `n` of a session, or for 0 the one that it works on. A repeated call changes nothing."""
        current = [task.n for task in self.held(worker) if task.status == "in_progress"]
        if not n and (len(current) > 1 or not (current or worker in self.last_taken)):
            raise Conflict
        task = self._task(n or (current or [self.last_taken[worker]])[0])
        if task.n not in current:
            return self._repeat_finish(task, worker, outcome), None
        if outcome == "given_back":
            self.last_given_back[worker] = task.n
            self._deny(task)
            self.events.append(("task.commented", f"t-{task.n}", None))
            task.comments.append({"text": "ok", "by": worker, "at": iso(self.now_ms)})
            return task.n, (self._give_back(task), f"t-{task.n}")
        if outcome == "completed":
            self._complete(task, {"summary": "ok"})
        else:
            self._fail(task, "ok", dead=False)
        return task.n, (f"task.{task.status}", f"t-{task.n}")

    def _repeat_finish(self, task: TaskModel, worker: str, outcome: str) -> int:
        gave_back = self.last_given_back.get(worker) == task.n
        is_repeated = task.owner == worker and task.status == outcome
        if (outcome == "given_back" and gave_back) or is_repeated:
            return task.n
        was_taken = self.last_taken.get(worker) == task.n and not gave_back and task.owner != worker
        raise Stale if was_taken and not task.finished_ms else Conflict

    def renew(self, n: int, worker: str, epoch: int | None, lease: int) -> Any:
        """Extend the lease of a task in progress."""
        task = self._task(n)
        self._check_owner(task, worker, epoch)
        if task.status != "in_progress":
            raise Conflict
        task.lease_ms = self.now_ms + lease
        task.updated_ms = self.now_ms
        return self.view(task), None

    def complete(self, n: int, worker: str, epoch: int | None, result: Any = NOTHING) -> Any:
        """Complete a task. Repeating the call as its owner returns the same result."""
        task = self._task(n)
        if repeated := self._repeated(task, worker, epoch, "completed"):
            return repeated
        self._check_owner(task, worker, epoch)
        self._complete(task, result)
        return self._finished(task), ("task.completed", f"t-{n}")

    def fail(self, n: int, worker: str, epoch: int | None, *, retryable: bool) -> Any:
        """Fail a task, or release it for another worker if it is retryable and has attempts left."""
        task = self._task(n)
        if repeated := self._repeated(task, worker, epoch, "failed"):
            return repeated
        self._check_owner(task, worker, epoch)
        if retryable and self._free_for_retry(task):
            return self._finished(task), ("task.released", f"t-{n}")
        self._fail(task, "it broke", dead=retryable)
        return self._finished(task), ("task.failed", f"t-{n}")

    def release(self, n: int, worker: str, epoch: int | None, delay: int = 0) -> Any:
        """Release a task; the attempt does not count."""
        task = self._task(n)
        self._check_owner(task, worker, epoch)
        task.run_at_ms = self.now_ms + delay if delay else 0
        event = self._give_back(task)
        return self.view(task), (event, f"t-{n}")

    def unassign(self, n: int, *, denied: bool) -> Any:
        """Take a task from its owner."""
        task = self._task(n)
        if not task.is_held or not task.owner:
            raise Conflict
        if denied:
            self._deny(task)
        self._free(task, refund_attempt=True)
        return self.view(task), ("task.released", f"t-{n}")

    def update(
        self, n: int, worker: str, epoch: int | None, *, operator: bool, status: str | None = None, **values: Any
    ) -> Any:
        """Change fields, and at most once the status."""
        task = self._task(n)
        if epoch is not None and epoch != task.epoch:
            raise Stale
        moves = status is not None and status != task.status
        if moves or (status not in {None, "pending"} and worker not in {"", task.owner}):
            self._check_status_change(task, status, worker, epoch, operator=operator)
        last = ""
        if self._set(task, values):
            self._add_event(task, last := "task.updated")
        if moves:
            last = self._change_status(task, str(status), worker)
        return self.view(task), (last, f"t-{n}") if last else None

    def retry(self, n: int, *, operator: bool) -> Any:
        """Reopen a finished task."""
        task = self._task(n)
        self._check_reopen(task, operator=operator)
        self._reopen(task)
        return self.view(task), ("task.reopened", f"t-{n}")

    def cancel(self, n: int) -> Any:
        """End an unfinished task as cancelled. Repeating the call changes nothing."""
        task = self._task(n)
        if task.status == "cancelled":
            return self.view(task), None
        if task.finished_ms:
            raise Conflict
        self._fail(task, "cancelled", dead=False, status="cancelled")
        return self.view(task), ("task.cancelled", f"t-{n}")

    def delete(self, n: int) -> Any:
        """Delete a task that is not held."""
        task = self._task(n)
        if task.is_held:
            raise Conflict
        del self.tasks[n]
        self.events.append(("task.deleted", f"t-{n}", None))
        if n not in self.done:
            self._block(n, "gone")
        return {"id": f"t-{n}", "deleted": True}, ("task.deleted", f"t-{n}")

    def register(
        self,
        *,
        instance: str,
        roles: Iterable[str],
        capacity: int,
        dead_after_ms: int | None,
        boot: str,
        types: tuple[str, ...] = (),
    ) -> Any:
        """Register an instance; a new boot id ends the former incarnation and releases its tasks."""
        known = self.instances.get(instance)
        timeout_ms = dead_after_ms or 600_000
        beating_ms = dead_after_ms or 5_000
        now_boot = boot or (known.boot if known else str(self.now_ms))
        registered = InstanceModel(tuple(roles), capacity, timeout_ms, beating_ms, now_boot, self.now_ms + timeout_ms)
        registered.types = types
        returned: list[int] = []
        if known:
            another = known.boot != now_boot
            registered.incarnation = known.incarnation + (another or not known.deadline_ms)
            if another:
                returned = self._expire(instance)
        if not boot:
            self._limit_unconfirmed(instance, timeout_ms)
        self.instances[instance] = registered
        self.events.append(("instance.registered", instance, None))
        reply = {
            "registered": True,
            "incarnation": registered.incarnation,
            "bootId": now_boot,
            "released": [f"t-{n}" for n in returned],
            "held": self._held_view(instance),
        }
        return reply, ("instance.registered", instance)

    def unregister(self, instance: str) -> Any:
        """Unregister an instance and release its tasks; their attempts do not count."""
        self._instance(instance)
        held = self.held(instance)
        for task in held:
            self._give_back(task)
        del self.instances[instance]
        self.events.append(("instance.unregistered", instance, None))
        reply = {"unregistered": True, "released": [f"t-{task.n}" for task in held if task.status == "pending"]}
        return reply, ("instance.unregistered", instance)

    def heartbeat(self, instance: str) -> Json:
        """Record a heartbeat and return the held tasks."""
        self.record_heartbeat(instance)
        if instance not in self.instances:
            return {"alive": False, "held": []}
        found = self.instances[instance]
        found.dead_after_ms = found.beating_ms
        found.deadline_ms = self.now_ms + found.beating_ms
        return {"alive": True, "held": self._held_view(instance), "incarnation": found.incarnation}

    # Queries.

    def view(self, task: TaskModel) -> Json:
        """Return a task as a reply contains it."""
        seen: Json = {
            "id": f"t-{task.n}", "text": task.text, "status": task.status, "priority": task.priority,
            "epoch": task.epoch, "attempts": task.attempts, "maxAttempts": task.max_attempts,
            "requires": list(task.requires), "metadata": task.metadata, "createdAt": iso(task.created_ms),
            "updatedAt": iso(task.updated_ms), "dependsOn": [f"t-{n}" for n in task.depends_on],
        }  # fmt: skip
        optional = {
            "startedAt": task.status == "in_progress" and iso(task.ready_ms),
            "assignedTo": task.owner, "waitsFor": len(task.waits | task.stuck), "blocked": bool(task.stuck),
            "leaseUntil": task.lease_ms and iso(task.lease_ms), "deadLetter": task.dead,
            "lost": task.lost, "releases": task.releases,
            "completedAt": task.finished_ms and iso(task.finished_ms), "type": task.type,
            "runAt": task.run_at_ms and iso(task.run_at_ms), "timeoutMs": task.timeout_ms,
            "retryDelayMs": task.retry_delay_ms, "retryDelayMaxMs": task.retry_delay_max_ms,
            "labels": list(task.labels), "parentId": task.parent and f"t-{task.parent}",
        }  # fmt: skip
        seen |= {name: value for name, value in optional.items() if value}
        outputs = {"result": task.result, "error": task.error}
        return seen | {name: value for name, value in outputs.items() if value is not NOTHING}

    def get(self, n: int) -> Json:
        """Return one task."""
        task = self._task(n)
        children = [f"t-{each.n}" for each in self.tasks.values() if each.parent == n]
        needed_by = [f"t-{each.n}" for each in self.tasks.values() if n in each.waits | each.stuck]
        more = {"comments": task.comments, "children": children, "neededBy": needed_by}
        return self._view_with_dependencies(task) | {name: value for name, value in more.items() if value}

    def count(self) -> Json:
        """Count the tasks of each status."""
        names = {"pending": "pending", "inProgress": "in_progress"} | {
            each: each for each in ("completed", "failed", "cancelled")
        }
        counts = {name: sum(task.status == status for task in self.tasks.values()) for name, status in names.items()}
        return counts | {"deadLetters": sum(task.dead for task in self.tasks.values())}

    def walk(self, params: Json) -> list[Json]:
        """Return the tasks that match the filters, in order."""
        return [self._view_with_dependencies(task) for task in self._listed(params)]

    def _view_with_dependencies(self, task: TaskModel) -> Json:
        open_ = [f"t-{n}" for n in task.depends_on if n in task.waits | task.stuck]
        return self.view(task) | ({"openDependencies": open_} if open_ else {})

    def _listed(self, params: Json) -> Iterator[TaskModel]:
        order: dict[str, Callable[[TaskModel], Any]] = {
            "createdAt": lambda task: task.n,
            "updatedAt": lambda task: (task.updated_ms, str(task.n)),
            "priority": lambda task: (task.priority, -task.n),
        }
        found = sorted(self.tasks.values(), key=order[params["orderBy"]], reverse=params["order"] == "desc")
        for task in found:
            has = {"status": task.status, "assignedTo": task.owner, "priority": task.priority, "type": task.type}
            fits = all(params.get(name) in {None, value} for name, value in has.items())
            fits &= params.get("label") in {None, *task.labels} and params.get("parentId") in {None, f"t-{task.parent}"}
            if fits and task.priority >= params.get("priorityMin", 0):
                yield task

    def held(self, instance: str) -> list[TaskModel]:
        """Return the tasks of an instance, most urgent first."""
        mine = (task for task in self.tasks.values() if task.is_held and task.owner == instance)
        return sorted(mine, key=lambda task: task.urgency)

    def state(self, instance: str) -> str:
        """Return the state of an instance."""
        found = self.instances[instance]
        if not found.deadline_ms:
            return "OFFLINE"
        silent_ms = self.now_ms - (found.deadline_ms - found.dead_after_ms)
        return "SUSPECT" if silent_ms > 2 * found.dead_after_ms / 5 else "ACTIVE"

    def expired_instances(self) -> list[str]:
        """Return the instances that were OFFLINE for a day."""
        return [
            name for name, each in self.instances.items() if each.offline_ms and self.now_ms - each.offline_ms >= DAY_MS
        ]

    # Time.

    def record_heartbeat(self, actor: str, *, revive: bool = True) -> None:
        """Record a heartbeat; an OFFLINE instance comes back as a new incarnation."""
        found = self.instances.get(actor)
        if found and (found.deadline_ms or revive):
            if not found.deadline_ms:
                found.incarnation += 1
                self.events.append(("instance.online", actor, None))
            found.deadline_ms = self.now_ms + found.dead_after_ms
            found.offline_ms = 0

    def sweep(self) -> None:
        """Release the tasks of dead instances and expired leases, with a grace period after a pause of the store."""
        silent_ms = self.now_ms - (self.now_ms - SWEEP_EVERY_MS if self.swept_ms is None else self.swept_ms)
        if 0 <= silent_ms < SWEEP_EVERY_MS:
            return
        is_unusual = silent_ms > max(ABSENCE_MS, 2 * self.last_gap_ms)
        self.last_gap_ms = silent_ms if self.swept_ms is not None else 0
        if is_unusual or silent_ms < 0:
            self.grace_from_ms = self.now_ms
            self._shift_deadlines(silent_ms)
        self.swept_ms = self.now_ms
        for instance, found in self.instances.items():
            grace_ms = min(GRACE_MS, found.dead_after_ms)
            if found.deadline_ms and max(found.deadline_ms, self.grace_from_ms + grace_ms) <= self.now_ms:
                found.deadline_ms, found.offline_ms = 0, self.now_ms
                self.events.append(("instance.offline", instance, None))
                for task in self.held(instance):
                    self._lose(task)
        if self.grace_from_ms + GRACE_MS <= self.now_ms:
            self._end_attempts()
        self._end_delays()

    def _end_attempts(self) -> None:
        """Release the tasks whose time limit or lease has ended."""
        for task in list(self.tasks.values()):
            if task.limit_ms and task.limit_ms <= self.now_ms:
                self._exceed_limit(task)
            elif task.lease_ms and task.lease_ms <= self.now_ms:
                self._lose(task)

    def _end_delays(self) -> None:
        for task in self.tasks.values():
            if task.run_at_ms and task.run_at_ms <= self.now_ms:
                task.run_at_ms, task.is_fixed, task.ready_ms = 0, False, self.now_ms
                task.queued_ms = task.queued_ms if task.was_released else self.now_ms
                self._add_event(task, "task.delay_ended")

    def _shift_deadlines(self, gap_ms: int) -> None:
        """Do not count a pause as silence. After the clock was set back, leases keep the time that they had left."""
        for each in self.instances.values():
            if each.deadline_ms:
                each.deadline_ms = min(each.deadline_ms + max(gap_ms, 0), self.now_ms + each.dead_after_ms)
        for task in self.tasks.values():
            if task.lease_ms and gap_ms < 0:
                task.lease_ms, task.updated_ms = task.lease_ms + gap_ms, self.now_ms
            if task.limit_ms:
                task.limit_ms, task.updated_ms = task.limit_ms + gap_ms, self.now_ms
            if task.run_at_ms and not task.is_fixed and gap_ms < 0:
                task.run_at_ms, task.updated_ms = task.run_at_ms + gap_ms, self.now_ms
            if task.is_ready and task.queued_ms > self.now_ms and gap_ms < -MINUTE_MS:
                task.queued_ms = task.updated_ms = self.now_ms

    # Helpers.

    def _task(self, n: int) -> TaskModel:
        if n not in self.tasks:
            raise NotFound
        return self.tasks[n]

    def _instance(self, instance: str) -> InstanceModel:
        if instance not in self.instances:
            raise NotFound
        return self.instances[instance]

    def _below_capacity(self, instance: str) -> None:
        if len(self.held(instance)) >= self.instances[instance].capacity:
            raise LimitReached

    def _check_owner(self, task: TaskModel, worker: str, epoch: int | None) -> None:
        """Raise unless the caller is the owner; a caller without a name passes if the task was never released."""
        named = bool(worker) or epoch is not None
        if epoch is not None and epoch != task.epoch:
            raise Stale
        if task.status in {"completed", "failed", "cancelled"} or (
            not task.is_held and not (named and task.was_released)
        ):
            raise Conflict
        if not task.is_held or (task.owner and worker not in {"", task.owner}):
            raise Stale
        if task.owner and task.was_released and not named:
            raise Stale

    def _repeated(self, task: TaskModel, worker: str, epoch: int | None, status: str) -> Any:
        named = bool(worker) or epoch is not None
        if task.status == status and named and worker in {"", task.owner} and epoch in {None, task.epoch}:
            return self._finished(task), None
        return None

    def _next_task(self, worker: str) -> TaskModel | None:
        """Return the most urgent task for a worker; a task that it failed before is left out for 30 s."""
        instance = self.instances[worker]
        full = len(self.held(worker)) >= self.instances[worker].capacity
        own = [task for task in self.held(worker) if task.status == "pending"]
        free = [task for task in self.tasks.values() if task.is_ready and instance.covers(task) and not full]
        allowed = [task for task in free if not self._is_denied(task, worker)]
        return min(own + allowed, key=lambda task: task.urgency, default=None)

    def _next_untried(self, worker: str) -> TaskModel | None:
        """Return the next task. One that the worker failed or gave back comes after all others that need no role."""
        task = self._next_task(worker)
        if not task or task.owner or worker not in task.deny:
            return task
        plain = (each for each in self.tasks.values() if each.is_ready and not each.requires and not each.type)
        free = (each for each in plain if worker not in each.deny)
        return min(free, key=lambda each: each.urgency, default=task)

    def _is_denied(self, task: TaskModel, worker: str) -> bool:
        return worker in task.deny and abs(self.now_ms - task.ready_ms) < DENIED_MS

    def _start(self, task: TaskModel, worker: str, lease_ms: int) -> None:
        if task.owner != worker or not worker:
            task.owner, task.epoch = worker, task.epoch + 1
        task.status, task.attempts, task.lease_ms = "in_progress", task.attempts + 1, lease_ms
        task.ready_ms = self.now_ms
        task.limit_ms = self.now_ms + task.timeout_ms + LATE_MS if task.timeout_ms else 0
        self._add_event(task, "task.claimed")

    def _complete(self, task: TaskModel, result: Any) -> None:
        task.status, task.finished_ms, task.lease_ms, task.result = "completed", self.now_ms, 0, result
        task.error = NOTHING
        task.run_at_ms = 0
        task.limit_ms = 0
        self.done.add(task.n)
        self._add_event(task, "task.completed")
        for each in self.tasks.values():
            if task.n in each.waits | each.stuck:
                each.waits.discard(task.n)
                each.stuck.discard(task.n)
                each.updated_ms = self.now_ms
                if each.is_ready:
                    each.ready_ms = each.queued_ms = self.now_ms
                self._add_event(each, "task.unblocked" if each.is_ready else "task.dependency_updated")

    def _fail(self, task: TaskModel, error: Any, *, dead: bool, status: str = "failed") -> None:
        task.status, task.finished_ms, task.lease_ms, task.dead, task.error = status, self.now_ms, 0, dead, error
        task.run_at_ms = task.limit_ms = 0
        self._add_event(task, f"task.{status}")
        self._block(task.n, status)

    def _block(self, n: int, reason: str) -> None:
        for each in self.tasks.values():
            if n in each.waits:
                each.waits.discard(n)
                each.stuck.add(n)
                each.updated_ms = self.now_ms
                self.events.append(("task.blocked", f"t-{each.n}", (f"t-{n}", reason)))

    def _lose(self, task: TaskModel) -> None:
        """Release a task whose worker is gone; the tenth time it becomes a dead letter."""
        task.lost += task.status == "in_progress"
        self._free_or_fail(task, f"the task lost its worker {task.lost} times" if task.lost >= LOST_MAX else "")

    def _give_back(self, task: TaskModel) -> str:
        """Release a task for its worker; the twentieth time it becomes a dead letter."""
        task.releases += 1
        error = f"workers released the task {task.releases} times"
        return self._free_or_fail(task, error if task.releases >= RELEASES_MAX else "")

    def _free_or_fail(self, task: TaskModel, error: str) -> str:
        if error:
            task.attempts -= task.status == "in_progress"
            self._fail(task, error, dead=True)
            return "task.failed"
        self._free(task, refund_attempt=True)
        return "task.released"

    def _free_for_retry(self, task: TaskModel) -> bool:
        """Release a task for another attempt, if one is left."""
        if task.attempts >= task.max_attempts:
            return False
        if first_delay_ms := task.retry_delay_ms or (TYPED_RETRY_DELAY_MS if task.type else 0):
            delay_ms = first_delay_ms * 2 ** max(task.attempts - 1, 0)
            task.run_at_ms = self.now_ms + min(delay_ms, task.retry_delay_max_ms or HOUR_MS)
        else:
            self._deny(task)
        self._free(task)
        return True

    def _exceed_limit(self, task: TaskModel) -> None:
        if not self._free_for_retry(task):
            error = f"the attempt exceeded its time limit of {task.timeout_ms / 1000:g} s"
            self._fail(task, error, dead=True)

    def _free(self, task: TaskModel, *, refund_attempt: bool = False) -> None:
        """Release a task with a new epoch."""
        if task.status == "in_progress" and refund_attempt:
            task.attempts -= 1
        task.status, task.owner, task.epoch, task.lease_ms = "pending", "", task.epoch + 1, 0
        task.limit_ms = 0
        task.was_released, task.ready_ms, task.queued_ms = True, self.now_ms, min(task.queued_ms, self.now_ms)
        self._add_event(task, "task.released")

    def _limit_unconfirmed(self, instance: str, timeout_ms: int) -> None:
        """Give the tasks of a process that may be gone a lease."""
        for task in self.held(instance):
            if task.status == "in_progress" and not task.lease_ms:
                task.lease_ms, task.updated_ms = self.now_ms + max(UNCONFIRMED_MS, timeout_ms), self.now_ms

    def _held_view(self, instance: str) -> list[Json]:
        return [
            {"id": f"t-{task.n}", "epoch": task.epoch} | ({"leaseUntil": iso(task.lease_ms)} if task.lease_ms else {})
            for task in self.held(instance)
        ]

    def _deny(self, task: TaskModel) -> None:
        if task.owner:
            task.deny = [*(each for each in task.deny if each != task.owner), task.owner][-DENIED_MAX:]

    def _expire(self, instance: str) -> list[int]:
        held = self.held(instance)
        for task in held:
            self._lose(task)
        return [task.n for task in held if task.status == "pending"]

    def _check_status_change(
        self, task: TaskModel, status: str | None, worker: str, epoch: int | None, *, operator: bool
    ) -> None:
        if status == "in_progress":
            self._check_start(task, worker)
        elif status == "pending":
            self._check_reopen(task, operator=operator)
        elif task.status != "pending":
            self._check_owner(task, worker, epoch)
        elif status:
            self._check_end_of_pending(task, worker, epoch, status)

    def _check_end_of_pending(self, task: TaskModel, worker: str, epoch: int | None, status: str) -> None:
        """Raise unless the task is free and the caller has no name, or it is reserved for the caller."""
        if task.owner and not worker and epoch is None:
            raise Conflict
        if worker and worker != task.owner:
            raise Stale if task.was_released else Conflict
        if task.owner:
            self._check_owner(task, worker, epoch)
        elif status == "completed" and (task.waits or task.stuck):
            raise Conflict

    def _check_start(self, task: TaskModel, worker: str) -> None:
        is_open = task.status == "pending" and not (task.waits or task.stuck or task.run_at_ms)
        if not is_open or task.owner not in {"", worker}:
            raise Conflict
        if worker and not task.owner:
            instance = self._instance(worker)
            if self._is_denied(task, worker) or not instance.covers(task):
                raise Conflict
            self._below_capacity(worker)

    def _check_reopen(self, task: TaskModel, *, operator: bool) -> None:
        if task.status not in {"completed", "failed", "cancelled"}:
            raise Conflict
        if task.dead and not operator:
            raise Unauthorized

    def _change_status(self, task: TaskModel, status: str, worker: str) -> str:
        if status == "in_progress":
            self._start(task, worker, 0 if worker else self.now_ms + UNOWNED_LEASE_MS)
            return "task.claimed"
        if status == "completed":
            self._complete(task, NOTHING)
            return "task.completed"
        if status == "failed":
            self._fail(task, "failed", dead=False)
            return "task.failed"
        self._reopen(task)
        return "task.reopened"

    def _reopen(self, task: TaskModel) -> None:
        task.status, task.owner, task.epoch, task.attempts = "pending", "", task.epoch + 1, 0
        task.finished_ms, task.dead, task.deny, task.ready_ms = 0, False, [], self.now_ms
        task.was_released, task.lost, task.releases, task.queued_ms = True, 0, 0, self.now_ms
        task.result = task.error = NOTHING
        self.done.discard(task.n)
        self._add_event(task, "task.reopened")
        for each in self.tasks.values():
            if task.n in each.stuck:
                each.stuck.discard(task.n)
                each.waits.add(task.n)
                self._add_event(each, "task.dependency_updated")

    def _set(self, task: TaskModel, values: Json) -> bool:
        before = (task.text, task.priority, task.metadata, task.labels)
        task.text, task.priority = values.get("text", task.text), values.get("priority", task.priority)
        task.metadata, task.labels = task.metadata | values.get("metadata", {}), values.get("labels", task.labels)
        return before != (task.text, task.priority, task.metadata, task.labels)

    def _finished(self, task: TaskModel) -> Json:
        ended = {"completedAt": iso(task.finished_ms)} if task.finished_ms else {}
        return {"id": f"t-{task.n}", "status": task.status, **ended}

    def _add_event(self, task: TaskModel, type_: str) -> None:
        task.updated_ms = self.now_ms
        self.events.append((type_, f"t-{task.n}", (task.status, task.owner, task.epoch, task.attempts)))

    def _reply_created(self, task: TaskModel, type_: str) -> Any:
        self._add_event(task, type_)
        return self.view(task), (type_, f"t-{task.n}")
