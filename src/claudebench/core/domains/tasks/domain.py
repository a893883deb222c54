"""The parts of the tasks domain."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from claudebench.core.cluster.leadership import Leadership
from claudebench.core.domain import Domain
from claudebench.core.domains.tasks import (
    events,
    examples,
    history,
    importing,
    lost_tasks,
    output,
    projection,
    schedulers,
    stalled_queues,
    store,
    tasks,
)
from claudebench.core.domains.tasks.projection import TaskProjection
from claudebench.core.domains.tasks.schedulers import Reservations, Schedulers
from claudebench.core.domains.tasks.store import TaskRetention, TaskStore
from claudebench.core.domains.tasks.waiting_claims import WaitingClaims
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Pattern
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.store.pubsub import PubSub
from claudebench.core.store.workspaces import Workspaces

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    tasks = TaskStore(
        server.connection, retain_days=server.settings.retain_days, priority_aging=server.settings.priority_aging
    )
    waiting = WaitingClaims(tasks, server[PubSub], server.given_ms)
    placements = Reservations(server.connection, server[Leadership], waiting, server.given_ms)
    return (
        tasks,
        waiting,
        Schedulers(placements, server[ComponentStore], server.process, server[Switchover].resume),
        lost_tasks.OpenLosses(server.connection),
        output.ReportStore(server.connection),
        output.OutputStore(server.connection, server[EventLog]),
        stalled_queues.StalledQueues(server.connection, server.given_ms),
    )


DOMAIN = Domain(
    name="tasks",
    pattern=Pattern.CENTRALIZED,
    modules=(
        tasks,
        output,
        history,
        importing,
        lost_tasks,
        events,
        examples,
        projection,
        schedulers,
        stalled_queues,
        store,
    ),
    services=_services,
    projection=TaskProjection,
    background=lambda server: {
        "retention": TaskRetention(server[TaskStore], server[Workspaces], server.given_ms).run,
        "waiting claims": server[WaitingClaims].run,
        "schedulers": server[Schedulers].run,
        "priority aging": partial(store.apply_aging, server[TaskStore], server[Workspaces]),
    },
)
