"""The parts of the sessions domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.domains.sessions import (
    checked_work,
    instructions,
    reports,
    sessions,
    store,
    task_store,
    todos,
    tools,
    turns,
    waking,
)
from claudebench.agents.domains.sessions.directory import SessionDirectory
from claudebench.agents.domains.sessions.processes import host_id
from claudebench.agents.domains.sessions.store import SessionStore
from claudebench.agents.repository.checkouts import CheckoutFinder
from claudebench.agents.undo.snapshots import Snapshots
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.workspaces import Workspaces

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    session_store = SessionStore(server.connection, server.given_ms)
    checkouts = CheckoutFinder(host_id())
    directory = SessionDirectory(session_store, server.settings.workspace, checkouts, server[Snapshots].end)
    return (
        session_store,
        checkouts,
        directory,
        checked_work.WorkInspector(server.connection, checkouts, directory.calls),
        task_store.SessionTaskStore(server.connection, server.settings.priority_aging),
        reports.RunReports(server.connection),
        instructions.InstructionStore(server.connection),
        todos.TodoStore(server.connection, checkouts, server.settings),
        waking.WakeStore(server.connection),
    )


DOMAIN = Domain(
    name="sessions",
    pattern=Pattern.CENTRALIZED,
    modules=(sessions, turns, waking, tools, reports, instructions, todos, store, task_store, checked_work),
    services=_services,
    background=lambda server: {
        "sessions": server[SessionDirectory].run,
        "sessions of attempts": lambda: server[SessionDirectory].attempts.run(server[Workspaces]),
    },
)
