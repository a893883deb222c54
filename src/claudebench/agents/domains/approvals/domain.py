"""The parts of the approvals domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.domains.approvals import approvals
from claudebench.agents.domains.approvals.approvals import QuestionStore
from claudebench.agents.domains.approvals.notices import DesktopNotices
from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.workspaces import Workspaces

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.core.background import Loop
    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    return (QuestionStore(server.connection),)


def _background(server: Services) -> Mapping[str, Loop]:
    if server.settings.notify == "off":
        return {}
    return {"notices": DesktopNotices(server[QuestionStore], server[Workspaces], server.given_ms).run}


DOMAIN = Domain(
    name="approvals",
    pattern=Pattern.CENTRALIZED,
    modules=(approvals,),
    services=_services,
    background=_background,
)
