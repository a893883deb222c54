"""`change.end_run`: the one notice at the end of a worker's run.

This server shows it on its desktop. Webhooks for ntfy and Slack, and open dashboards, read it from the store. Its text
is made from numbers, so nothing that an agent wrote reaches a phone.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.base.machine.workspace import without_hash
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.desktop import show_notification
from claudebench.work.review.waiting import RunSummary

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

END_RUN = LuaScript(__package__, "end_run")
SCRIPTS = (END_RUN,)


class ChangeEndRunRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    summary: Annotated[RunSummary, Meta(description="What the run has left for its user")]
    idle_ms: Annotated[int, Meta(ge=0, le=2**40, description="Time since the worker's last task ended")] = 0
    stays: Annotated[bool, Meta(description="Whether the worker continues in the background")] = False


class ChangeEndRunResult(msgspec.Struct):
    """Whether the user is notified. That is false if there has been a notice since the worker's last task ended."""

    notified: bool


class RunEnded(EventPayload):
    """What the run has left for its user."""

    summary: RunSummary


EVENTS = (EventType("change.run_ended", "a worker of the merge queue ran out of tasks", RunEnded),)


@dataclass(slots=True)
class RunNotices:
    """Stores the notices, and shows the owner's on the desktop if it `has_desktop`."""

    connection: Connection
    has_desktop: bool
    _showing: set[asyncio.Task[None]] = field(default_factory=set)

    async def add(self, origin: Origin, request: ChangeEndRunRequest, member: str) -> Change[ChangeEndRunResult]:
        """Store a notice, unless an earlier one covers the run."""
        place = without_hash(origin.workspace)
        stays = request.stays or request.summary.pull_requests  # a worker usually looks after its pull requests
        headline = f"Agents in {place} are idle" if stays else f"The run in {place} has ended"
        text = f"{headline}: {request.summary.describe(is_in_background=request.stays)}"
        payload = msgspec.json.encode(RunEnded(request.summary))
        position, is_new = await self.connection.change(END_RUN, origin, request.idle_ms, text, payload)
        if is_new and self.has_desktop and not member:
            showing = asyncio.create_task(show_notification("ClaudeBench", text))  # a desktop can be slow to reply
            self._showing.add(showing)
            showing.add_done_callback(self._showing.discard)
        return Change(position.decode(), ChangeEndRunResult(bool(is_new)))


@handler("change.end_run", right="work")
async def end_run(request: ChangeEndRunRequest, context: Context, notices: RunNotices) -> ChangeEndRunResult:
    """Notify the caller's user that a worker has run out of tasks. Workers that end together notify only once."""
    return context.record_change(await notices.add(context.origin(), request, context.identity.member))


COMMANDS = (end_run,)
EXAMPLES = {
    "change.end_run": CommandDocs((Example("seven changes wait", {"summary": {"waiting": 7}}, {"notified": True}),))
}
