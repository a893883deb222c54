"""The parts of the session_tasks domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.session_tasks import events, examples, hooks, messages, store, tools
from claudebench.domains.session_tasks.store import SessionTaskStore

DOMAIN = Domain(
    name="session_tasks",
    pattern=Pattern.CENTRALIZED,
    modules=(hooks, tools, messages, events, examples, store),
    services=lambda server: (SessionTaskStore(server.connection, server.settings.priority_aging),),
)
