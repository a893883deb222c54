"""A Hypothesis state machine that runs each step on the real ledger and on its model, and compares them."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from typing import TYPE_CHECKING, Any, ClassVar

from hypothesis import HealthCheck, settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test
from sqlalchemy import create_engine
from tests.model.ledger_model import LedgerModel, TaskModel
from tests.model.ledger_steps import DEAD_AFTER_MS, ROLES, TASKS_MAX, TYPES, WORKERS, LedgerStep, steps
from tests.model.real_ledger import RealLedger, to_json
from tests.scripts import invariants

from claudebench.core.domains.tasks import history
from claudebench.core.domains.tasks.projection import TaskProjection
from claudebench.core.domains.tasks.stored_task import read_task
from claudebench.core.domains.tasks.tables import TASKS
from claudebench.core.record.tables import METADATA
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError, Conflict, LimitReached, NotFound, Stale, Unauthorized
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from tests.scripts.invariants import Snapshot

BEGINNING_MS = 1_800_000_000_000
TICK_MS = 1_900
EXPECTED_ERRORS = (Conflict, LimitReached, NotFound, Stale, Unauthorized)
_numbers = itertools.count(1)


class LedgerMachine(RuleBasedStateMachine):
    """Three workers, at most eight tasks and one clock, on the real ledger and on its model."""

    connection: ClassVar[Connection]
    loop: ClassVar[asyncio.AbstractEventLoop]

    def __init__(self) -> None:
        super().__init__()
        self.model = LedgerModel(BEGINNING_MS)
        self.real = RealLedger(self.connection, f"m{next(_numbers)}")
        self.keyed_steps: dict[str, LedgerStep] = {}
        self.position = ""
        self.events: list[Any] = []
        self.once_completed: set[str] = set()

    @initialize()
    def begin(self) -> None:
        """Register all workers and create a few tasks."""
        self.wait(self.real.begin())
        for worker in WORKERS:
            spec = {"roles": ROLES[worker], "types": TYPES.get(worker, ()), "capacity": 3, "boot": "1"}
            spec["dead_after_ms"] = DEAD_AFTER_MS[worker]
            self.change(LedgerStep("register", {"instance": worker, **spec}, worker))
        for priority, depends_on in ((50, ()), (100, ()), (50, (1,)), (50, ()), (0, (2, 3))):
            args = {"text": "a", "priority": priority, "requires": (), "depends_on": depends_on, "attempts": 2}
            self.change(LedgerStep("create", args))
        self.compare()

    @rule(step=steps())
    def run_step(self, step: LedgerStep) -> None:
        """Run one step on both ledgers and compare their state."""
        self.apply(step)
        self.compare()

    def apply(self, step: LedgerStep) -> None:
        """Run one step on both ledgers."""
        self.model.events = []
        self.events = []
        match step.name:
            case "pass_time":
                self.pass_time(**step.args)
            case "jump":
                self.model.now_ms += step.args["ms"]
                self.expire_instances()
            case "repeat":
                if step.args["key"] in self.keyed_steps:
                    self.change(self.keyed_steps[step.args["key"]])
            case "heartbeat":
                self.heartbeat(step.args["instance"])
            case "count" | "walk":
                self.query(step)
            case "get":
                self.query(step.resolve(self.model))
            case "create" if self.model.seq >= TASKS_MAX:
                pass
            case _:
                self.change(step.resolve(self.model))

    def change(self, step: LedgerStep) -> None:
        """Run a change on both ledgers and compare result, error and position."""
        if step.key:
            self.keyed_steps[step.key] = step
        expected = self.expected(step)
        answer = self.actual(step)
        if isinstance(expected, type) or isinstance(answer, ClaudeBenchError):
            assert type(answer) is expected, f"{step} is answered {answer!r}, expected {expected}"
            assert answer.outcome == "not_done"
            return
        (actual_result, position), (expected_result, event) = answer, expected
        assert actual_result == to_json(expected_result), (
            f"{step} is answered\n{actual_result}, expected\n{expected_result}"
        )
        self.events.append((step, position, event))

    def expected(self, step: LedgerStep) -> Any:
        """Return the model's result of a change, or the type of its error."""
        try:
            return self.model.change(step)
        except EXPECTED_ERRORS as error:
            return type(error)

    def actual(self, step: LedgerStep) -> Any:
        """Return the real ledger's result and position, or its error."""
        try:
            return self.wait(self.real.change(self.model.now_ms, step))
        except EXPECTED_ERRORS as error:
            return error

    def query(self, step: LedgerStep) -> None:
        """Run a query on both ledgers and compare the results."""
        try:
            answer = self.wait(getattr(self.real, step.name)(**step.args))
        except NotFound:
            assert step.args["n"] not in self.model.tasks
            return
        assert answer == to_json(getattr(self.model, step.name)(**step.args)), str(step)

    def heartbeat(self, instance: str) -> None:
        """Send a heartbeat of an instance."""
        expected = self.model.heartbeat(instance)
        assert self.wait(self.real.heartbeat(self.model.now_ms, instance)) == expected

    def pass_time(self, ms: int, living: tuple[str, ...]) -> None:
        """Let time pass, with regular sweeps and heartbeats of the living instances."""
        end_ms = self.model.now_ms + ms
        while self.model.now_ms < end_ms:
            self.model.now_ms = min(self.model.now_ms + TICK_MS, end_ms)
            for instance in living:
                self.heartbeat(instance)
            self.sweep()
        self.expire_instances()

    def sweep(self) -> None:
        """Run one sweep."""
        self.model.sweep()
        self.wait(self.real.sweep(self.model.now_ms))

    def expire_instances(self) -> None:
        """Delete instances that were OFFLINE for a day, as the key expiry of the store does on its own clock."""
        gone = self.model.expired_instances()
        for instance in gone:
            del self.model.instances[instance]
            self.wait(self.real.forget(f"inst:{instance}"))
        if gone:
            self.sweep()

    def compare(self) -> None:
        """Compare everything that is stored with the model, and check the invariants."""
        found: Snapshot = self.wait(self.real.read(self.position))
        self.once_completed |= set(found.subjects("task.completed"))
        wrong = invariants.problems_now(found, self.once_completed)
        assert not wrong, "\n".join(wrong)
        stored = [read_task(n, found.stored[n]) for n in sorted(found.tasks)]
        assert to_json(stored) == [self.model.view(task) for task in self.model.tasks.values()]
        for n, row in found.tasks.items():
            assert stored_internal_fields(row) == internal_fields(self.model.tasks[n]), f"t-{n}"
            assert pending_dependencies(found, n) == (self.model.tasks[n].waits, self.model.tasks[n].stuck), f"t-{n}"
        self.compare_instances(found)
        self.compare_events(found)
        assert found.done == self.model.done

    def compare_instances(self, found: Snapshot) -> None:
        """Compare the instances with those of the model."""
        alive = found.indexes.get("alive", {})
        offline = found.indexes.get("offline", {})
        stored = {
            name: (int(record["incarnation"]), record["bootId"], alive.get(name, 0), offline.get(name, 0))
            for name, record in found.instances.items()
        }
        assert stored == {
            name: (each.incarnation, each.boot, each.deadline_ms, each.offline_ms)
            for name, each in self.model.instances.items()
        }

    def compare_events(self, found: Snapshot) -> None:
        """Compare the new events with those of the model, and the position of each reply with its event."""
        logged = Counter((each.type, each.subject, state_of(each)) for each in found.events)
        assert logged == Counter((type_, subject, state) for type_, subject, state in self.model.events)
        at = {each.position: (each.type, each.subject) for each in found.events}
        for step, position, event in self.events:
            assert not event or at[position] == event, f"{step} is at {position}, {at.get(position)}"
        if found.events:
            self.position = found.events[-1].position

    def wait(self, answer: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine."""
        return self.loop.run_until_complete(answer)

    def compare_record(self) -> None:
        """Project the whole log in batches of different sizes, and compare the rows with the store and the model."""
        entries = self.wait(self.real.log())
        projection = TaskProjection(self.connection)
        chunk = self.wait(projection.read_chunk(self.real.workspace, ""))
        with create_engine("sqlite://").begin() as record:
            METADATA.create_all(record, [TASKS])
            sizes = itertools.cycle((1, 5, 40))
            while batch := entries[: (size := next(sizes))]:
                projection.apply(record, self.real.workspace, batch)
                entries = entries[size:]
            assert projection.compare(record, self.real.workspace, chunk) == ([], False)
            for n, task in self.model.tasks.items():
                archived = to_json(history.get(record, self.real.workspace, n))
                assert without_times(archived) == without_times(self.model.view(task))

    def teardown(self) -> None:
        """Check the SQL record of the example, and empty the store."""
        try:
            if self.position:
                self.compare_record()
        finally:
            self.wait(self.real.empty())


def without_times(task: dict[str, Any]) -> dict[str, Any]:
    """Return a task without the times that change without an event, or that the record does not have."""
    times = {"updatedAt", "leaseUntil", "runAt", "startedAt"}
    return {name: value for name, value in task.items() if name not in times}


def internal_fields(task: TaskModel) -> tuple[Any, ...]:
    """Return the fields of a task that no reply contains."""
    return (task.deny, task.was_released, task.ready_ms if task.is_ready else 0)


def stored_internal_fields(row: Any) -> tuple[Any, ...]:
    """Return the same fields of a stored task."""
    ready = row.status == "pending" and not row.owner and not row.waiting and not row.options.run_at_ms
    return (row.deny, row.was_released, row.ready_ms if ready else 0)


def pending_dependencies(found: Snapshot, n: int) -> tuple[set[int], ...]:
    """Return the dependencies that a task waits for, and those that block it."""
    return tuple(
        {each for each in found.deps[n] if str(n) in found.sets.get(f"{how}:{each}", ())} for how in ("waits", "stuck")
    )


def state_of(event: invariants.Event) -> Any:
    """Return the state of the task in an event."""
    payload = event.payload
    if event.type == "task.blocked":
        return (payload["dependencyId"], payload["dependencyStatus"])
    if not event.type.startswith("task.") or event.type in invariants.STATELESS:
        return None
    return tuple(payload[name] for name in ("status", "assignedTo", "epoch", "attempts"))


def run(socket: str, examples: int, length: int, **more: Any) -> None:
    """Run the state machine on the store at a socket, which it empties after each example."""
    with asyncio.Runner() as runner:
        opened = Connection(StoreAddress(socket=socket), SCRIPTS)
        runner.run(opened.open())
        machine = type("Machine", (LedgerMachine,), {"connection": opened, "loop": runner.get_loop()})
        bounds = settings(
            max_examples=examples,
            stateful_step_count=length,
            database=None,
            report_multiple_bugs=False,
            suppress_health_check=list(HealthCheck),
            **more,
        )
        try:
            run_state_machine_as_test(machine, settings=bounds)
        finally:
            runner.run(opened.close())
