"""Handlers of `delivery.pause` and `delivery.resume`, which stop and start webhooks, subscribers and schedules."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.core.delivery.pause import DeliveryPause, count_backlog
from claudebench.core.delivery.subscriber_service import SubscriberService
from claudebench.core.delivery.subscription import RESERVED_GROUP_PREFIX
from claudebench.core.log.cursors import Cursors
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import Conflict

if TYPE_CHECKING:
    from claudebench.core.delivery.subscription import Subscription

BY_OPERATOR = "the operator paused them"
POLL_S = 0.1
POLLS_MAX = 150


class ResumeRequest(EmptyRequest):
    """A request to resume deliveries."""

    skip_backlog: Annotated[
        bool, Meta(description="Do not send the events that wait, and leave out missed runs of schedules")
    ] = False
    dry_run: Annotated[bool, Meta(description="Only return what would be sent")] = False


class PauseResult(msgspec.Struct):
    """The result of a pause. `stopped` is false if deliveries were still running after 15 seconds."""

    paused: str
    stopped: bool


class ResumeResult(msgspec.Struct, rename="camel"):
    """The deliveries that resume, in all workspaces. `paused` is the reason for the pause, '' if there was none.

    `waiting` is the number of events to deliver, counted for each webhook and subscriber; a lower bound unless
    `waitingExact`.
    """

    paused: str
    webhooks: int
    subscribers: int
    waiting: int
    waiting_exact: bool


@handler("delivery.pause", consistency=Consistency.LINEARIZABLE, right="operator", policy=UNLIMITED)
async def pause_deliveries(  # noqa: PLR0917 - the services
    request: EmptyRequest,  # noqa: ARG001 - no parameters
    context: Context,
    pause: DeliveryPause,
    service: SubscriberService,
    workspaces: Workspaces,
    cursors: Cursors,
) -> PauseResult:
    """Pause webhooks, subscribers and schedules of all servers of the store. Events wait in the log."""
    await pause.pause(BY_OPERATOR)
    context.has_changed = True
    subscriptions = await _all_subscriptions(service, workspaces)
    for _ in range(POLLS_MAX):
        if not await _is_any_held(subscriptions, cursors):
            return PauseResult(pause.state.reason, stopped=True)
        await asyncio.sleep(POLL_S)
    return PauseResult(pause.state.reason, stopped=False)


async def _all_subscriptions(service: SubscriberService, workspaces: Workspaces) -> list[tuple[str, Subscription]]:
    """Return every subscriber and webhook of every workspace, as (workspace, subscription)."""
    await workspaces.refresh()
    return [
        (name, subscription) for name in workspaces.known() for subscription in await service.subscriptions_of(name)
    ]


async def _is_any_held(subscriptions: list[tuple[str, Subscription]], cursors: Cursors) -> bool:
    """Whether a process still delivers events to a consumer group."""
    for workspace, subscription in subscriptions:
        if any(lag.holder and lag.lease_ms for lag in await cursors.lag(workspace, subscription.group)):
            return True
    return False


@handler("delivery.resume", consistency=Consistency.LINEARIZABLE, right="operator", policy=UNLIMITED)
async def resume_deliveries(  # noqa: PLR0917 - the services
    request: ResumeRequest,
    context: Context,
    pause: DeliveryPause,
    service: SubscriberService,
    workspaces: Workspaces,
    cursors: Cursors,
    log: EventLog,
) -> ResumeResult:
    """Start webhooks, subscribers and schedules again, and return what they send."""
    subscriptions = await _all_subscriptions(service, workspaces)
    backlogs = await asyncio.gather(
        *(count_backlog(log, cursors, workspace, subscription) for workspace, subscription in subscriptions)
    )
    await pause.refresh()
    groups = [subscription.group for _, subscription in subscriptions]
    result = ResumeResult(
        paused=pause.state.reason,
        webhooks=sum(group.startswith(RESERVED_GROUP_PREFIX) for group in groups),  # the prefix of webhooks' groups
        subscribers=len({group for group in groups if not group.startswith(RESERVED_GROUP_PREFIX)}),
        waiting=sum(backlog.events for backlog in backlogs),
        waiting_exact=all(backlog.is_exact for backlog in backlogs),
    )
    if request.dry_run:
        return result
    if request.skip_backlog:
        if not result.paused:
            raise Conflict(
                "deliveries run, so no event waits; to skip events, pause first with: claudebench event delivery pause"
            )
        for workspace, subscription in subscriptions:
            await cursors.skip_to_end(workspace, subscription.group, subscription.partitions)
            context.has_changed = True
    await pause.resume(skip_backlog=request.skip_backlog)
    return result


COMMANDS = (pause_deliveries, resume_deliveries)
_RESUMED = {"paused": BY_OPERATOR, "webhooks": 3, "subscribers": 1, "waiting": 1204, "waitingExact": True}
EXAMPLES = {
    "delivery.pause": CommandDocs((Example("pause all deliveries", {}, {"paused": BY_OPERATOR, "stopped": True}),)),
    "delivery.resume": CommandDocs(
        (Example("skip the events that wait", {"skipBacklog": True}, _RESUMED, given=(("delivery.pause", {}),)),),
        errors=(Conflict,),
    ),
}
