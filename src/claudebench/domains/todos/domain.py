"""The parts of the todos domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.todos import examples, handlers, model, store
from claudebench.domains.todos.store import TodoStore

DOMAIN = Domain(
    name="todos",
    pattern=Pattern.CENTRALIZED,
    modules=(handlers, examples, model, store),
    services=lambda server: (TodoStore(server.connection),),
)
