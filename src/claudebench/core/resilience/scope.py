"""The arguments of each strategy: the connections of the process, and one workspace."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from claudebench.base.timeouts import DEFAULT_TIMEOUTS, Timeouts

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.resilience.leased_quota import LeasedQuota
    from claudebench.core.resilience.local import LocalStrategy
    from claudebench.core.resilience.strategy import Quota
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.pubsub import PubSub


@dataclass(frozen=True, slots=True)
class ResilienceDependencies:
    """The connections of a process. `process` is its unique name. Tests set the time of scripts with `given_ms`."""

    connection: Connection
    pubsub: PubSub
    process: str
    given_ms: Callable[[], str] = str
    timeouts: Timeouts = DEFAULT_TIMEOUTS


@dataclass(frozen=True, slots=True)
class ResilienceScope:
    """One workspace. `local` decides in memory when the store is unavailable.

    `quotas` are the calls that this process can admit by itself. They outlast the strategy, which stops without calls.
    """

    workspace: str
    local: LocalStrategy
    quotas: dict[Quota, LeasedQuota] = field(default_factory=dict)
