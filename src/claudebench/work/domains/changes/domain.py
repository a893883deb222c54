"""The parts of the changes domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.work.domains.changes import changes, examples, previews, pull_requests, run_notices, store, takeovers

DOMAIN = Domain(
    name="changes",
    pattern=Pattern.CENTRALIZED,
    modules=(changes, examples, previews, pull_requests, run_notices, store, takeovers),
    services=lambda server: (
        store.ChangeStore(server.connection),
        previews.PreviewStore(server.connection),
        pull_requests.PullRequestStore(server.connection),
        takeovers.TakeoverStore(server.connection),
        run_notices.RunNotices(server.connection, has_desktop=server.settings.notify == "on"),
    ),
)
