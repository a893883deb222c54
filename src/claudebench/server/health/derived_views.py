"""The copies of the data in the store, each with the lag that it must not exceed.

Only the store is always current. A copy lags behind while a process is slow, paused or disconnected.
`/metrics` has the lag of each view, and `system.health` reports those that exceed their bound.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, NamedTuple, Protocol

from claudebench.agents.domains.activity.activity import ActivityReader
from claudebench.core.cluster.halts import Halts
from claudebench.core.cluster.servers import Servers
from claudebench.core.delivery.subscription import RESERVED_GROUP_PREFIX as WEBHOOK
from claudebench.core.domains.fleet.probes import ServerProbes
from claudebench.core.domains.resilience.limits import LimitOverrides
from claudebench.core.feed.tailer import Tailer
from claudebench.core.log.cursors import AUDIT
from claudebench.core.record.projector import HEALTHY_LAG_MAX_MS, PROJECTOR_GROUP
from claudebench.core.resilience.resilience_service import ResilienceService

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.delivery.subscriber_service import SubscriberService
    from claudebench.core.domain import Services
    from claudebench.server.health.backlog import BacklogMonitor
    from claudebench.server.record import ServerRecord

RECORD_BOUND_S = HEALTHY_LAG_MAX_MS / 1000
OVERLOADED = "This server or the store is overloaded, or the connection between them is interrupted."

PolledService = Halts | LimitOverrides | Servers
"""Services that read the store at an interval. `read_at_s` is when their last successful read began."""


class ViewOwner(Protocol):
    """The parts of a running `App` that keep copies."""

    services: Services
    record: ServerRecord
    subscriber_service: SubscriberService
    backlog: BacklogMonitor


class DerivedView(NamedTuple):
    """A copy of data in the store. `lag_s` returns the age of the oldest change that it may not contain, in seconds.

    `advise` returns what to do if the view is late.
    """

    name: str
    content: str
    bound_s: float
    lag_s: Callable[[ViewOwner], float]
    advise: Callable[[ViewOwner], str] = lambda _: OVERLOADED


def _poll_lag_s(service: type[PolledService]) -> Callable[[ViewOwner], float]:
    """Return a function that measures how outdated a service's last read of the store is."""
    return lambda app: app.services.connection.idle.lag_s(app.services[service].read_at_s)


class SlowGroup(NamedTuple):
    """A consumer group that has not handled all events."""

    lag_s: float
    workspace: str
    name: str


def _slowest_group(app: ViewOwner, is_wanted: Callable[[str, str], bool]) -> SlowGroup:
    """Return the slowest of the consumer groups for which `is_wanted(workspace, group)` is true."""
    wanted = (
        SlowGroup(state.behind_ms / 1000, workspace, state.group)
        for workspace, backlog in app.backlog.measured.items()
        for state in backlog.groups
        if is_wanted(workspace, state.group)
    )
    return max(wanted, default=SlowGroup(lag_s=0.0, workspace="", name=""))


def _slowest_served(app: ViewOwner, *, webhooks: bool) -> SlowGroup:
    """Return the slowest of the groups that this server serves. It serves none while deliveries are paused."""
    served_groups = {
        (workspace, subscription.group)
        for workspace, served in app.subscriber_service.workspaces.items()
        for subscription in served.subscriptions
        if subscription.group.startswith(WEBHOOK) == webhooks
    }
    return _slowest_group(app, lambda workspace, group: (workspace, group) in served_groups)


def _consumer_view(name: str, content: str, bound_s: float, *, webhooks: bool) -> DerivedView:
    """Return the view whose lag is the lag of the slowest webhook, or of the slowest app subscriber."""

    def advise(app: ViewOwner) -> str:
        group = _slowest_served(app, webhooks=webhooks)
        return f"To see why, run `claudebench event lag --workspace {group.workspace} --group {group.name}`."

    return DerivedView(name, content, bound_s, lambda app: _slowest_served(app, webhooks=webhooks).lag_s, advise)


def _circuits_lag_s(app: ViewOwner) -> float:
    """Return the longest time for which a workspace's local copy of its circuit states has been outdated."""
    copies = (active.strategy.circuits for active in app.services[ResilienceService].workspaces.values())
    outdated_s = [copy.outdated_since_s for copy in copies if copy.outdated_since_s]
    return monotonic() - min(outdated_s) if outdated_s else 0.0


def _gossip_lag_s(app: ViewOwner) -> float:
    probes = app.services[ServerProbes]
    return monotonic() - probes.read_at_s if probes.others else 0.0


RECORD_VIEWS = (
    DerivedView(
        "record",
        "tasks and events in SQL",
        RECORD_BOUND_S,
        lambda app: _slowest_group(app, lambda _, group: group == PROJECTOR_GROUP).lag_s,
    ),
    DerivedView(
        "audit", "the audit", RECORD_BOUND_S, lambda app: _slowest_group(app, lambda _, group: group == AUDIT).lag_s
    ),
)
"""Only servers with a database have them."""
VIEWS = (
    _consumer_view("subscribers", "subscribers of apps", 60, webhooks=False),
    _consumer_view("webhooks", "webhooks", 300, webhooks=True),
    DerivedView("feed", "event streams and cached results", 5, lambda app: app.services[Tailer].lag_s),
    DerivedView("activity", "the activity of agents", 60, lambda app: app.services[ActivityReader].lag_s),
    DerivedView("backlog", "numbers of tasks and agents", 60, lambda app: monotonic() - app.backlog.read_at_s),
    DerivedView("circuits", "circuits", 5, _circuits_lag_s),
    DerivedView("halts", "halts of agents", 5, _poll_lag_s(Halts)),
    DerivedView("limits", "rate limits of the operator", 5, _poll_lag_s(LimitOverrides)),
    DerivedView("servers", "the list of servers", 5, _poll_lag_s(Servers)),
    DerivedView("gossip", "partitions between servers", 5, _gossip_lag_s),
)


class ViewLag(NamedTuple):
    """The measured lag of a view. `advice` is what to do if the view is late."""

    view: DerivedView
    lag_s: float
    advice: str

    @property
    def is_late(self) -> bool:
        return self.lag_s > self.view.bound_s


def measure_views(app: ViewOwner) -> list[ViewLag]:
    """Return the lag of each view on this server."""
    views = (*RECORD_VIEWS, *VIEWS) if app.record.projector else VIEWS
    return [ViewLag(view, view.lag_s(app), view.advise(app)) for view in views]


def find_late_views(app: ViewOwner) -> str:
    """Return which views exceed their bound, and what to do; or ''. The record has a check of its own."""
    late = [lag for lag in measure_views(app) if lag.is_late and lag.view not in RECORD_VIEWS]
    if not (late and app.services.connection.is_up):
        return ""
    texts = (f"{lag.view.content} ({lag.lag_s:.0f} s, up to {lag.view.bound_s:g} s is normal)" for lag in late)
    return f"This server is late with {', '.join(texts)}. {late[0].advice}"
