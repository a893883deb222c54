"""The parts of the changes domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.changes import changes, examples, store, takeovers

DOMAIN = Domain(
    name="changes",
    pattern=Pattern.CENTRALIZED,
    modules=(changes, examples, store, takeovers),
    services=lambda server: (store.ChangeStore(server.connection), takeovers.TakeoverStore(server.connection)),
)
