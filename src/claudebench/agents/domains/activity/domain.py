"""The parts of the activity domain."""

from __future__ import annotations

from claudebench.agents.domains.activity import activity, log_summary
from claudebench.agents.domains.activity.activity import ActivityReader
from claudebench.agents.domains.activity.log_summary import LogSummaries
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern

DOMAIN = Domain(
    name="activity",
    pattern=Pattern.CENTRALIZED,
    modules=(activity, log_summary),
    services=lambda server: (ActivityReader(LogSummaries(server.connection, server.given_ms)),),
)
