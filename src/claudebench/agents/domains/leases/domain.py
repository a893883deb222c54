"""The parts of the leases domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.domains.leases import leases, store
from claudebench.agents.domains.leases.leases import PathLeases, RepositoryWorkspaces
from claudebench.agents.domains.leases.store import LeaseStore
from claudebench.agents.repository.checkouts import CheckoutFinder
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.lookup import Lookup
from claudebench.core.store.workspaces import Workspaces

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    leases = LeaseStore(server.connection, server.given_ms)
    repositories = RepositoryWorkspaces(server[Lookup])
    return leases, PathLeases(leases, server[CheckoutFinder], repositories, server[Workspaces])


DOMAIN = Domain(name="leases", pattern=Pattern.CENTRALIZED, modules=(leases, store), services=_services)
