"""`event.group.*` and `event.dead.*`: consumer groups and their dead letters.

A consumer group is a subscriber's position in the event log, with one cursor per partition. A dead letter is an event
that the group failed to handle. A gap is a range of events that were deleted before the group had read them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.delivery.dead_letters import DeadLetterBatchResult, DeadLetters
from claudebench.core.delivery.subscription import RESERVED_GROUP_PREFIX, RESERVED_GROUPS
from claudebench.core.domains.events import model
from claudebench.core.log.cursors import Cursors
from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import Conflict, InvalidParams, NotFound, nearest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from claudebench.core.delivery.dead_letters import StoredDeadLetter
    from claudebench.core.store.origin import Origin

IN_USE_HINT = "stop the server that serves it, or take the subscriber out of its app"
RECORD_GROUP_HINT = "the SQL record uses this group; to run without a record, start the server with --database-url none"
REBUILD_HINT = "the SQL record uses this group; to add the missing data, run: claudebench data record rebuild"
PAGE_BYTES_MAX = 1_000_000


def unknown_group(name: str, groups: Iterable[str]) -> NotFound:
    return NotFound(f"there is no consumer group {name!r}", nearest=nearest(name, groups))


@handler("event.group.drop", consistency=Consistency.LINEARIZABLE, right="operator")
async def drop_group(
    request: model.ConsumerGroupRequest, context: Context, cursors: Cursors
) -> model.ConsumerGroupDropResult:
    """Delete a consumer group that no server uses, with its cursors, dead letters and retries."""
    group = request.group
    # The groups of the SQL record and of webhooks cannot be dropped here; the errors say what to do instead.
    if group in RESERVED_GROUPS:
        raise Conflict(RECORD_GROUP_HINT, group=group)
    if group.startswith(RESERVED_GROUP_PREFIX):
        groups = await cursors.groups(context.workspace)
        if group not in groups:
            raise unknown_group(group, groups)
        webhook_id = group.removeprefix("webhook.")
        raise Conflict(f"a webhook uses this group; run: claudebench event webhook remove {webhook_id}", group=group)
    try:
        dropped = await cursors.drop_if_idle(context.origin(), group)
    except NotFound:
        raise unknown_group(group, await cursors.groups(context.workspace)) from None
    except Conflict as error:
        if "holder" in error.data:
            error.args = (f"{error.message}; {IN_USE_HINT}",)
        raise
    context.position = dropped.position
    return model.ConsumerGroupDropResult(group, dropped.partitions, dropped.dead, dropped.retrying)


@handler("event.group.resolve_gaps", consistency=Consistency.LINEARIZABLE, right="operator")
async def resolve_gaps(
    request: model.ConsumerGroupRequest, context: Context, cursors: Cursors
) -> model.ResolveGapsResult:
    """Mark the gaps of a consumer group as resolved, after the lost events were replaced or are not needed."""
    group = request.group
    if group in RESERVED_GROUPS:
        raise Conflict(REBUILD_HINT, group=group)
    try:
        resolved = await cursors.resolve_gaps(context.origin(), group)
    except NotFound:
        raise unknown_group(group, await cursors.groups(context.workspace)) from None
    context.position = resolved.position
    return model.ResolveGapsResult(group, resolved.gaps)


@handler("event.dead.list", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def list_dead_letters(
    request: model.DeadLetterListRequest, context: Context, cursors: Cursors, dead_letters: DeadLetters
) -> model.DeadLetterListResult:
    """List dead letters, the events that a subscriber failed to handle, by consumer group and then by age."""
    groups = await cursors.groups(context.workspace)
    if request.group and request.group not in groups:
        raise unknown_group(request.group, groups)
    # The cursor names the last dead letter of the previous page.
    first_group = ""
    first_group_after = (0, "")
    if request.after:
        first_group, at_ms, event_id = request.after.split(" ")
        first_group_after = (int(at_ms), event_id)
    views: list[model.DeadLetterView] = []
    payload_bytes = 0
    for group in sorted([request.group] if request.group else groups):
        if group < first_group:
            continue
        after = first_group_after if group == first_group else (0, "")
        page = await dead_letters.page(context.workspace, group, after, request.limit - len(views))
        views += [_view(group, stored) for stored in page.dead_letters]
        payload_bytes += sum(len(stored.letter.event.payload) for stored in page.dead_letters)
        if page.has_more or len(views) >= request.limit or payload_bytes > PAGE_BYTES_MAX:
            next_after = request.after
            if page.dead_letters:
                last = page.dead_letters[-1]
                next_after = f"{group} {last.at_ms} {last.letter.event.id}"
            return model.DeadLetterListResult(views, has_more=True, next_after=next_after)
    return model.DeadLetterListResult(views, has_more=False, next_after="")


def _view(group: str, stored: StoredDeadLetter) -> model.DeadLetterView:
    letter = stored.letter
    return model.DeadLetterView(group, letter.event.id, iso(stored.at_ms), letter.error, letter.tries, letter.event)


@handler("event.dead.retry", consistency=Consistency.LINEARIZABLE, right="operator")
async def retry_dead_letters(
    request: model.DeadLetterRequest, context: Context, dead_letters: DeadLetters
) -> model.DeadLetterResult:
    """Deliver dead letters to their consumer group again. An event that fails again becomes a dead letter again."""
    return await _retry_or_drop(request, context, dead_letters.retry)


@handler("event.dead.drop", consistency=Consistency.LINEARIZABLE, right="operator")
async def drop_dead_letters(
    request: model.DeadLetterRequest, context: Context, dead_letters: DeadLetters
) -> model.DeadLetterResult:
    """Delete dead letters. The events themselves stay in the log."""
    return await _retry_or_drop(request, context, dead_letters.drop)


async def _retry_or_drop(
    request: model.DeadLetterRequest,
    context: Context,
    move_batch: Callable[[Origin, str, str, int], Awaitable[DeadLetterBatchResult]],
) -> model.DeadLetterResult:
    """Retry or drop the requested dead letters with `move_batch`, batch by batch, and return their number."""
    if bool(request.id) == request.all:
        message = "pass either the id of one event or `all: true`"
        raise InvalidParams(message, errors=[{"path": "id", "message": message}])
    count = 0
    upto_ms = 0
    while True:
        batch = await move_batch(context.origin(), request.group, request.id, upto_ms)
        context.position = batch.position or context.position
        count += batch.moved
        upto_ms = batch.upto_ms  # dead letters that are written during the loop are not included
        if request.id or not batch.remaining or not batch.moved:
            return model.DeadLetterResult(count)


COMMANDS = (drop_group, resolve_gaps, list_dead_letters, retry_dead_letters, drop_dead_letters)
EXAMPLES = {
    "event.group.drop": CommandDocs(
        (
            Example(
                "delete the group of a removed app",
                {"group": "notify"},
                {"group": "notify", "partitions": 16, "deadLetters": 0, "retrying": 0},
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "event.group.resolve_gaps": CommandDocs(
        (
            Example(
                "a group without gaps",
                {"group": "webhook.wh-1"},
                {"group": "webhook.wh-1", "gaps": 0},
                given=(("webhook.add", {"url": "http://127.0.0.1:9/", "events": ["*"]}),),
            ),
        ),
        errors=(NotFound,),
    ),
    "event.dead.list": CommandDocs(
        (Example("no dead letters", {}, {"deadLetters": [], "hasMore": False, "nextAfter": ""}),), errors=(NotFound,)
    ),
    "event.dead.retry": CommandDocs(
        (Example("all dead letters of a group that has none", {"group": "notify", "all": True}, {"count": 0}),),
        errors=(NotFound,),
    ),
    "event.dead.drop": CommandDocs(
        (Example("all dead letters of a group that has none", {"group": "notify", "all": True}, {"count": 0}),),
        errors=(NotFound,),
    ),
}
