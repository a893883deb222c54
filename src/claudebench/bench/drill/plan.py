"""What fails in a drill, and when."""

from __future__ import annotations

import random
import sys
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
import tomli
from msgspec import Meta

from claudebench.core.patterns.label import Pattern
from claudebench.errors import SettingsError
from claudebench.testing.faults import Direction

if TYPE_CHECKING:
    from pathlib import Path

Target = Literal["worker", "server", "leader", "store", "etcd"]
STORES = {
    "single": "a store",
    "sentinel": "a store with a replica and three Sentinels",
    "cluster": "a Cluster of three shards with a replica each",
}
EFFECTS = {
    "kill": "killed",
    "pause": "paused",
    "cut": "cut off",
    "partition": "not reached by the other servers",
    "delay": "slow network",
    "full-disk": "disk full",
    "failover": "planned failover",
    "move": "slot moved",
}
LANDING_KILLS: tuple[Target, ...] = ("worker", "worker", "worker", "server", "store")
SCHEDULED_TEXT = "on time"
TASK_S = 0.3
LONG_TASK_S = 3.0  # a long task is still running when the worker that lost it comes back
LONG_EVERY = 10  # one task in this many is long
MEAN_TASK_S = TASK_S + (LONG_TASK_S - TASK_S) / LONG_EVERY
WORKER_CONCURRENCY = 2
UTILISATION = 0.6  # so that the workers that are left can take over the tasks of the others
LANDED_PER_S = 2.0
FAULT_EVERY_S = 2.0
BEYOND_LEASE_S = 7.0  # a worker is offline after 5 s
FULL_DISK_S = 1.5
PARTITION_S = 8.0
RECOVERED_WITHIN_S = 12.0
FIRST_FAULT_S = 3.0  # all workers are busy by then
KILLED_WORKERS = 6
KILLED_EVERY_S = 0.5


class Fault(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A fault that begins `at_s` seconds after the first task and lasts for `for_s` seconds.

    A killed process is restarted after `for_s`. A cut separates a worker from its server, or a server from the store
    and the other servers; `direction` selects the traffic that is dropped. During a partition, all servers reach the
    store, but the others cannot reach this one. In a replicated store the primary fails, and in etcd the leader.
    """

    at_s: Annotated[float, Meta(ge=0, le=3600)]
    kind: Literal["kill", "pause", "cut", "partition", "delay", "full-disk", "failover", "move"]
    target: Target
    for_s: Annotated[float, Meta(ge=0, le=600)] = 0.0
    direction: Direction = "both"

    def __post_init__(self) -> None:
        if self.kind == "full-disk" and self.target != "store":
            raise ValueError('Only the store can have a full disk: use target = "store"')
        if self.kind in ("failover", "move") and self.target != "store":
            raise ValueError(f'Only the store can have a {self.kind}: use target = "store"')
        if self.kind in ("cut", "delay") and self.target in ("store", "etcd"):
            raise ValueError(f'The store has no connection to {self.kind}: use target = "server"')
        if self.kind == "partition" and self.target not in ("server", "leader"):
            raise ValueError('A partition is between servers: use target = "server"')
        if self.kind not in ("kill", "failover", "move") and not self.for_s:
            raise ValueError(f"A fault of kind {self.kind} needs a duration: set for_s")


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The size of the fleet, its work and the faults. Tasks are created at a constant rate.

    With `landing`, the workers are `claudebench work`. Its speed depends on git, so all tasks are created at once, and
    a second of `at_s` stands for two completed tasks.
    """

    servers: Annotated[int, Meta(ge=1, le=9)] = 3
    workers: Annotated[int, Meta(ge=2, le=200)] = 12
    tasks: Annotated[int, Meta(ge=10, le=100_000)] = 700
    scheduler: Pattern = Pattern.DISTRIBUTED
    landing: bool = False
    store: Literal["single", "sentinel", "cluster"] = "single"
    consensus: Literal["store", "etcd"] = "store"
    faults: Annotated[list[Fault], Meta(max_length=1000)] = []

    @property
    def tasks_per_s(self) -> float:
        """The rate at which tasks are created."""
        return LANDED_PER_S if self.landing else self.workers * WORKER_CONCURRENCY / MEAN_TASK_S * UTILISATION

    @property
    def duration_s(self) -> float:
        """The time in which tasks are created."""
        return self.tasks / self.tasks_per_s

    @property
    def engines(self) -> str:
        """A description of the store, and of etcd if it is used."""
        return STORES[self.store] + (", three nodes of etcd" if self.consensus == "etcd" else "")

    def missing_option(self, fault: Fault) -> str:
        """Return the option without which the fault is impossible, or ''."""
        if fault.target == "etcd" and self.consensus != "etcd":
            return "--consensus etcd"
        if fault.kind == "move" and self.store != "cluster":
            return "--store cluster"
        if self.store == "single":
            return "--store sentinel or cluster" if fault.kind == "failover" else ""
        # Servers learn the addresses of the nodes from the engine, so no link can be put between them.
        return "--store single" if fault.kind in ("cut", "delay") and fault.target != "worker" else ""


LANDING_PLAN = Plan(servers=1, workers=4, tasks=200, landing=True)


def load_plan(path: Path) -> Plan:
    """Read a plan from a TOML file.

    Raises:
        SettingsError: the file is no plan.
    """
    try:
        plan = msgspec.convert(tomli.loads(path.read_text(encoding="utf-8")), Plan)
    except (tomli.TOMLDecodeError, UnicodeDecodeError, msgspec.ValidationError) as error:
        raise SettingsError(f"{path} is not a plan for a drill: {error}") from None
    if not plan.faults:
        raise SettingsError(f"{path} has no faults; add a [[faults]] table with at_s, kind and target")
    return plan


def random_faults(plan: Plan, seed: int) -> list[Fault]:
    """Return a fault every two seconds while tasks are created. Equal seeds give equal faults.

    Each kind occurs, in random order, before one occurs again.
    """
    chance = random.Random(seed)  # noqa: S311 - repeatable on purpose
    faults: list[Fault] = []
    while len(faults) < max(plan.duration_s / FAULT_EVERY_S, 1):
        kinds = (
            [Fault(at_s=0, kind="kill", target=target) for target in LANDING_KILLS]
            if plan.landing
            else all_faults(chance)
        )
        kinds += [
            Fault(at_s=0, kind="failover", target="store"),
            Fault(at_s=0, kind="move", target="store", for_s=1.0),
            Fault(at_s=0, kind="kill", target="etcd", for_s=4.0),
        ]
        kinds = [fault for fault in kinds if not plan.missing_option(fault)]
        chance.shuffle(kinds)
        faults += kinds
    count = max(int(plan.duration_s / FAULT_EVERY_S), 1)
    return [
        msgspec.structs.replace(fault, at_s=number * FAULT_EVERY_S) for number, fault in enumerate(faults[:count], 1)
    ]


def separate_faults() -> Plan:
    """Return a plan with one kind of fault at a time, to measure the recovery from each. Six workers are killed."""
    kinds = all_faults(random.Random(0))  # noqa: S311
    faults = [
        msgspec.structs.replace(fault, at_s=FIRST_FAULT_S + number * RECOVERED_WITHIN_S, direction="both")
        for number, fault in enumerate(kinds)
    ]
    faults += [Fault(FIRST_FAULT_S + number * KILLED_EVERY_S, "kill", "worker") for number in range(1, KILLED_WORKERS)]
    plan = Plan(faults=faults)
    return msgspec.structs.replace(plan, tasks=int(len(kinds) * RECOVERED_WITHIN_S * plan.tasks_per_s))


def all_faults(chance: random.Random) -> list[Fault]:
    """Return the standard faults of a fleet, all at time 0. `chance` decides which direction of a link is cut."""
    one_way: list[Direction] = ["requests", "replies"]
    faults = [
        Fault(at_s=0, kind="kill", target="worker"),
        Fault(at_s=0, kind="pause", target="worker", for_s=BEYOND_LEASE_S),
        Fault(at_s=0, kind="cut", target="worker", for_s=BEYOND_LEASE_S, direction=chance.choice(one_way)),
        Fault(at_s=0, kind="kill", target="server"),
        Fault(at_s=0, kind="pause", target="server", for_s=BEYOND_LEASE_S),
        Fault(at_s=0, kind="cut", target="server", for_s=BEYOND_LEASE_S, direction=chance.choice(one_way)),
        Fault(at_s=0, kind="partition", target="server", for_s=PARTITION_S),
        Fault(at_s=0, kind="kill", target="leader"),
        Fault(at_s=0, kind="kill", target="store"),
    ]
    return (
        [*faults, Fault(at_s=0, kind="full-disk", target="store", for_s=FULL_DISK_S)]
        if sys.platform == "linux"
        else faults
    )
