"""Unit tests of the lags of derived views."""

from __future__ import annotations

from time import monotonic
from types import SimpleNamespace
from typing import Any

import pytest
from tests.unit.server.health.test_backlog import backlog, monitor

from claudebench.agents.domains.activity.activity import ActivityReader
from claudebench.core.cluster.halts import Halts
from claudebench.core.cluster.servers import Servers
from claudebench.core.domains.fleet.probes import ServerProbes
from claudebench.core.domains.resilience.limits import LimitOverrides
from claudebench.core.feed.tailer import Tailer
from claudebench.core.log.cursors import AUDIT, GroupState
from claudebench.core.record.projector import PROJECTOR_GROUP
from claudebench.core.resilience.resilience_service import ResilienceService
from claudebench.core.store.idle import IdleState
from claudebench.server.health.derived_views import find_late_views, measure_views


class StandInServices(dict[type, Any]):
    """The services of a server that is healthy."""

    def __init__(self) -> None:
        current: Any = SimpleNamespace(read_at_s=monotonic(), lag_s=0.0, others={}, workspaces={})
        kinds = (Halts, LimitOverrides, Servers, ServerProbes, Tailer, ActivityReader, ResilienceService)
        super().__init__(dict.fromkeys(kinds, current))
        self.connection = SimpleNamespace(is_up=True, idle=IdleState())


@pytest.fixture
def app() -> Any:
    """A server whose log has consumer groups that are two minutes late. It serves one of them."""
    groups = [GroupState(name, 120_000, 0, has_gap=False) for name in (PROJECTOR_GROUP, AUDIT, "diary", "webhook.wh-1")]
    served = SimpleNamespace(subscriptions=[SimpleNamespace(group="diary")])
    measured = backlog(0)._replace(groups=groups)
    return SimpleNamespace(
        services=StandInServices(),
        backlog=monitor(shop=measured, other=measured),
        subscriber_service=SimpleNamespace(workspaces={"shop": served}),
        record=SimpleNamespace(projector=None),
    )


def late(app: Any) -> list[str]:
    """Return the names of the views that exceed their bound."""
    return [each.view.name for each in measure_views(app) if each.is_late]


def test_a_view_is_late_above_its_bound(app: Any) -> None:
    """A consumer group counts only where it is served, and the record and the audit only with a database."""
    assert late(app) == ["subscribers"]
    assert "subscribers of apps (120 s, up to 60 s is normal)" in find_late_views(app)
    assert "`claudebench event lag --workspace shop --group diary`" in find_late_views(app)

    app.subscriber_service.workspaces.clear()
    assert late(app) == []
    assert find_late_views(app) == ""

    app.record.projector = SimpleNamespace()
    assert late(app) == ["record", "audit"]


def test_copies_in_memory_become_old(app: Any) -> None:
    """A copy that a server reads again and again is late if the reads fail. The store itself has another check."""
    app.subscriber_service.workspaces.clear()
    app.services[Halts] = SimpleNamespace(read_at_s=monotonic() - 6)
    assert late(app) == ["halts"]
    assert "halts of agents (6 s" in find_late_views(app)

    app.services.connection.is_up = False
    assert find_late_views(app) == ""
