"""Shows a notification on the desktop of the user when a question has waited for 20 s."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from claudebench.base.identity import OWN_AGENT
from claudebench.base.settings import NOTIFY_AFTER_MS
from claudebench.core.background import every
from claudebench.core.telemetry.desktop import show_notification
from claudebench.errors import quote_name

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.agents.domains.approvals.approvals import QuestionStore
    from claudebench.agents.domains.approvals.model import Question
    from claudebench.core.store.workspaces import Workspaces

CHECK_EVERY_S = 2.0
CALL_SHOWN = 200  # characters


@dataclass(slots=True)
class DesktopNotices:
    """The background job that shows desktop notifications for waiting questions.

    Each question is reported once. Questions that become due together share one notification.
    """

    store: QuestionStore
    workspaces: Workspaces
    given_ms: Callable[[], str]  # replaces the store's clock in tests; returns '' in production
    _shown: set[tuple[str, str]] = field(default_factory=set)  # workspace and question id

    async def run(self) -> None:
        """Check for due questions every two seconds, or less often while the server is idle, until cancelled."""
        await every(CHECK_EVERY_S, self.check, self.workspaces.connection.idle.sleep)

    async def check(self) -> None:
        """Show a notification for the questions that are due since the last check."""
        names = await self.workspaces.recently_changed(OWN_AGENT)
        per_workspace = await asyncio.gather(*(self.store.list(name, self.given_ms()) for name in names))
        # This is the owner's desktop, so skip the questions of other members.
        waiting = [question for questions in per_workspace for question in questions if not question.member]
        due = {
            (question.workspace, question.id): question for question in waiting if question.age_ms >= NOTIFY_AFTER_MS
        }
        if len(waiting) > len(due):  # the others become due without a write that would wake the server
            self.workspaces.connection.idle.wake()
        unreported = [question for key, question in due.items() if key not in self._shown]
        if unreported:
            await show_notification(*describe_questions(unreported))
        self._shown = set(due)


def describe_questions(questions: list[Question]) -> tuple[str, str]:
    """Return the title and the text of a notification."""
    first = questions[0]
    title = f"{first.instance_id} in {quote_name(first.repository)} asks for your approval"
    if len(questions) > 1:
        title = f"{len(questions)} calls of agents wait for your approval"
    call = " ".join(first.call.split())  # further lines would push the reason out of the notification
    if len(call) > CALL_SHOWN:
        call = f"{call[:CALL_SHOWN]}... (cut off)"
    reason = " ".join(first.reason.split())
    return title, f"{call}\n{reason}\nclaudebench approval list"
