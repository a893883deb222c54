"""`claudebench event`: the event log, its consumer groups and dead letters."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import click

from claudebench.base.machine.caller_name import describe_caller
from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.options import example, with_creating_client
from claudebench.cli.parsing.request_options import Pagination, RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.errors import TimedOut, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import (
        ConsumerGroupLags,
        DeadLetterListResult,
        DeadLetterView,
        Event,
        EventListResult,
        EventSearchResult,
        EventWaitResult,
        GroupLag,
        PartitionLag,
    )

MODEL = "claudebench.core.domains.events.model"
EVENT_COLUMNS = ("position", "time", "type", "subject", "actor", "payload")
DEAD_LETTER_COLUMNS = ("group", "id", "dead-lettered", "type", "subject", "attempts", "error")
LAG_COLUMNS = ("group", "partition", "position", "consumer", "fence", "lag", "lag ms", "gap")

READERS = {
    "record": "the SQL record; see: claudebench data record status",
    "audit": "the audit; see: claudebench data audit verify",
    "consumer": "the consumer group {name}; see: claudebench event lag --group {name}",
    "server": "the server {name}, which is slow, cut off or has just stopped",
}


def print_events(answer: EventListResult) -> None:
    if trimmed := answer.trimmed:
        output.print_note(f"the log was trimmed: events up to {trimmed} are no longer available")
    if lost := answer.lost:
        output.print_note(f"the store has lost the event at this position; the last event before it is {lost}")
    output.print_table(EVENT_COLUMNS, map(event_row, answer.events))
    if answer.has_more:
        output.print_note(f"there may be more; continue with --all or --after {answer.next_after}")


def print_found_events(answer: EventSearchResult) -> None:
    output.print_table(EVENT_COLUMNS, map(event_row, answer.events))
    if answer.has_more:
        output.print_note(f"there may be older ones; continue with --all or --before {answer.next_before}")


def print_dead_letters(answer: DeadLetterListResult) -> None:
    output.print_table(DEAD_LETTER_COLUMNS, map(_dead_letter_row, answer.dead_letters))
    if answer.has_more:
        output.print_note(f"there may be more; continue with --all or --after {answer.next_after!r}")


def _dead_letter_row(dead_letter: DeadLetterView) -> tuple[Any, ...]:
    event = dead_letter.event
    return (
        dead_letter.group,
        dead_letter.id,
        dead_letter.dead_lettered_at,
        event.type,
        event.subject,
        dead_letter.attempts,
        dead_letter.error,
    )


def print_group_lag(answer: ConsumerGroupLags) -> None:
    """Print how far each partition of each consumer group is behind, and notes on dead letters and lost events."""
    output.print_table(
        LAG_COLUMNS, (_lag_row(group, partition) for group in answer.groups for partition in group.partitions)
    )
    for group in answer.groups:
        if group.dead_letters or group.retrying:
            output.print_note(
                f"{group.group}: {group.dead_letters} dead letters, {group.retrying} events waiting for a retry"
            )
        if any(partition.gap for partition in group.partitions):
            output.print_note(
                f"{group.group}: events were lost before they were delivered; handle the loss, then run "
                f"claudebench event group resolve-gaps {group.group}"
            )
    trimmed = f" and was trimmed up to {answer.trimmed}" if answer.trimmed else ""
    output.print_note(f"the log ends at {answer.log_end or '0-0 (empty)'}{trimmed}")


def print_readers(answer: EventWaitResult) -> None:
    """Print whether all readers of the event log have reached a position, or which ones are behind."""
    position = answer.position or "0-0 (empty)"
    if answer.passed:
        output.print_text(f"everything that reads the event log has passed {position}")
        return
    output.print_text(f"behind {position}:")
    for reader in answer.behind:
        template = READERS.get(reader.kind, "{kind} {name}")
        output.print_text(f"  {template.format(kind=reader.kind, name=reader.name)}")


def _lag_row(group: GroupLag, partition: PartitionLag) -> tuple[Any, ...]:
    """Return the table row that shows how far a consumer group is behind in one partition."""
    behind = f"{'' if group.behind_exact else 'at least '}{partition.behind}"
    return (
        group.group,
        partition.partition,
        partition.position,
        partition.holder,
        partition.fence,
        behind,
        partition.behind_ms,
        partition.gap,
    )


def event_row(event: Event) -> tuple[Any, ...]:
    by = describe_caller(event.actor, event.member, event.machine)
    return event.id, event.time, event.type, event.subject, by, event.payload


app = create_group("event", "claudebench event tail")

add_commands(
    app,
    RequestCommand(
        name="list",
        command="event.list",
        request_type=f"{MODEL}:EventList",
        result_type=lambda: results.EventListResult,
        help="List events, oldest first.",
        example="claudebench event list --types 'task.*' --subject t-1",
        changes=False,
        pagination=Pagination(items_field="events", cursor_param="after", next_cursor_field="nextAfter"),
        show=print_events,
    ),
    RequestCommand(
        name="search",
        command="event.search",
        request_type=f"{MODEL}:EventSearchRequest",
        result_type=lambda: results.EventSearchResult,
        help="Search events by text, type, subject and actor, newest first.",
        example="claudebench event search --text 'npm publish' --types hook.decided",
        changes=False,
        pagination=Pagination(items_field="events", cursor_param="before", next_cursor_field="nextBefore"),
        show=print_found_events,
    ),
    RequestCommand(
        name="emit",
        command="event.emit",
        request_type=f"{MODEL}:EmitRequest",
        help="Append a custom event to the log. Its type must begin with `x.`.",
        example="claudebench event emit x.build.done --subject build-7 --payload ok=true",
        arguments=("type",),
    ),
    RequestCommand(
        name="lag",
        command="event.lag",
        request_type=f"{MODEL}:EventLag",
        result_type=lambda: results.ConsumerGroupLags,
        help="Show the position and lag of each consumer group.",
        example="claudebench event lag",
        changes=False,
        show=print_group_lag,
    ),
    RequestCommand(
        name="wait",
        command="event.wait",
        request_type="claudebench.core.domains.events.wait:EventWaitRequest",
        result_type=lambda: results.EventWaitResult,
        help="Wait until the record, the audit and all consumers are up to date. Exits with 1 if they are not in time.",
        example="claudebench event wait --timeout 30s",
        changes=False,
        show=print_readers,
        is_failure=lambda answer: not answer.passed,
    ),
)


dead_letters = create_group(
    "dead",
    "claudebench event dead list --group notify",
    "List, retry and drop dead letters. Retry and drop need the operator token.",
)
app.add_command(dead_letters)
DEAD_LETTER_COMMANDS = (
    ("retry", "Deliver dead letters again to their consumer group."),
    ("drop", "Delete dead letters. The events stay in the log."),
)
add_commands(
    dead_letters,
    RequestCommand(
        name="list",
        command="event.dead.list",
        request_type=f"{MODEL}:DeadLetterListRequest",
        result_type=lambda: results.DeadLetterListResult,
        help="List dead letters by consumer group, oldest first.",
        example="claudebench event dead list --group notify",
        changes=False,
        pagination=Pagination(items_field="deadLetters", cursor_param="after", next_cursor_field="nextAfter"),
        show=print_dead_letters,
    ),
    *(
        RequestCommand(
            name=name,
            command=f"event.dead.{name}",
            request_type=f"{MODEL}:DeadLetterRequest",
            help=help_text,
            example=f"claudebench event dead {name} --group notify --all",
        )
        for name, help_text in DEAD_LETTER_COMMANDS
    ),
)

group = create_group(
    "group",
    "claudebench event group drop notify",
    "Delete consumer groups and resolve their gaps. Needs the operator token.",
)
app.add_command(group)
GROUP_COMMANDS = (
    ("drop", "Delete an unused consumer group. Its dead letters are deleted too."),
    ("resolve-gaps", "Mark the gaps of a consumer group as resolved. Handle the lost events first."),
)
add_commands(
    group,
    *(
        RequestCommand(
            name=name,
            command=f"event.group.{name.replace('-', '_')}",
            request_type=f"{MODEL}:ConsumerGroupRequest",
            help=help_text,
            example=f"claudebench event group {name} notify",
            arguments=("group",),
        )
        for name, help_text in GROUP_COMMANDS
    ),
)


@app.command(epilog=example("claudebench event tail --types task.failed"))
@click.option("--after", metavar="POSITION", help="Start after this position [default: now].")
@click.option("--types", metavar="A,B", multiple=True, help="Event types, such as task.* or task.failed.")
@click.option("--count", type=click.IntRange(1), help="Stop after this number of events.")
@with_creating_client
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")
def tail(client: TerminalClient, after: str | None, types: tuple[str, ...], count: int | None, as_json: bool) -> None:
    """Print new events until interrupted."""
    from msgspec import convert

    patterns = [pattern for option_value in types for pattern in option_value.split(",")]
    try:
        for number, event in enumerate(follow_events(client, after, patterns), 1):
            if as_json:
                output.print_json(event)
            else:
                output.print_rows([event_row(convert(event, results.Event))])
            if number == count:
                return
    except KeyboardInterrupt:
        return


def follow_events(client: TerminalClient, after: str | None, types: list[str]) -> Iterator[dict[str, Any]]:
    """Yield the JSON of events forever, and resume from the last position after a lost connection.

    They start after the position `after`. With '' they start at the beginning of the log, and with None at its end.
    """
    from claudebench.core.log.position import BEGINNING

    position = after or ""  # for the stream, '' means new events only
    if after == "":
        position = BEGINNING
    while True:
        try:
            for message in client.stream_events(types, position):
                if "id" in message:
                    position = message["id"]
                    # Any web server can reply with 200. A position shows that this one is worth reconnecting to.
                    client.follow()
                kind = message.get("event", "")
                if kind == "lagged":  # this reader fell behind, so it must reconnect
                    break
                if kind == "gap":
                    output.print_note(f"events are missing: {_gap_message(message['data'])}")
                elif kind:
                    yield json.loads(message["data"])
        except (Unavailable, TimedOut) as error:
            error.outcome = "not_done"
            client.pause_or_raise(error)


def _gap_message(data: str) -> str:
    """Explain a `gap` message of the event stream: the requested position is before or after what the log holds."""
    gap = json.loads(data)
    if trimmed := gap.get("trimmed"):
        return f"the log was trimmed up to {trimmed}, after the requested position {gap['after']}"
    return f"the log ends at {gap['logEnd']}, before the requested position {gap['after']}"


app.add_section(
    "Delivery",
    lazy("webhook", "commands.webhook", "Send events to URLs. Changes need the operator token."),
    lazy(
        "delivery",
        "commands.webhook",
        "Pause and resume webhooks, subscribers and schedules. Needs the operator token.",
    ),
)
