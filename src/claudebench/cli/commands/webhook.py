"""`claudebench event webhook` and `delivery`: URLs that receive events, and pausing all deliveries."""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, with_global_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.errors import count_noun

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import ResumeResult, Webhook, WebhookPage

MODEL = "claudebench.core.domains.webhooks.model"

POLL_EVERY_S = 0.5

delivery_group = create_group("delivery", "claudebench event delivery pause")


def print_webhooks(answer: WebhookPage) -> None:
    output.print_table(("id", "state", "events", "retries", "url", "description"), map(_webhook_row, answer.webhooks))


def _webhook_row(webhook: Webhook) -> tuple[Any, ...]:
    notices = f"{webhook.format} notifications for {webhook.member or 'everybody'}"
    events = notices if webhook.format else webhook.events
    return webhook.id, webhook.state, events, webhook.retries, webhook.url, webhook.description


webhook_group = create_group(
    "webhook", "claudebench event webhook add https://hooks.example.com/tasks --events 'task.*'"
)

add_commands(
    webhook_group,
    RequestCommand(
        name="add",
        command="webhook.add",
        request_type=f"{MODEL}:WebhookAddRequest",
        help="Send events, or notifications for a phone, to a URL. Prints the signing secret only this once.",
        example="claudebench event webhook add https://hooks.example.com/tasks --events 'task.*'",
        arguments=("url",),
    ),
    RequestCommand(
        name="list",
        command="webhook.list",
        request_type=f"{MODEL}:ListWebhooks",
        result_type=lambda: results.WebhookPage,
        help="List webhooks. Full URLs are shown only with the operator token.",
        example="claudebench event webhook list",
        changes=False,
        show=print_webhooks,
    ),
    RequestCommand(
        name="show",
        command="webhook.get",
        request_type=f"{MODEL}:WebhookIdRequest",
        help="Show a webhook with its lag and number of dead letters.",
        example="claudebench event webhook show wh-1",
        arguments=("id",),
        changes=False,
    ),
    RequestCommand(
        name="remove",
        command="webhook.remove",
        request_type=f"{MODEL}:WebhookIdRequest",
        help="Delete a webhook and its dead letters.",
        example="claudebench event webhook remove wh-1",
        arguments=("id",),
    ),
    RequestCommand(
        name="rotate",
        command="webhook.rotate",
        request_type=f"{MODEL}:WebhookRotateRequest",
        help="Create a new signing secret. The old one stays valid for --keep-seconds.",
        example="claudebench event webhook rotate wh-1 --keep-seconds 3600",
        arguments=("id",),
    ),
    RequestCommand(
        name="test",
        command="webhook.test",
        request_type=f"{MODEL}:WebhookIdRequest",
        result_type=lambda: results.WebhookTestResult,
        help="Send a test event or notification, and print the response. Exits with 1 if it was not accepted.",
        example="claudebench event webhook test wh-1",
        arguments=("id",),
        changes=False,
        is_failure=lambda answer: not answer.delivered,
    ),
)


@delivery_group.command(epilog=example("claudebench event delivery pause --token-file ./data/token"))
@with_global_client
@json_option
def pause(client: TerminalClient, json: bool) -> None:
    """Pause the webhooks, subscribers and schedules of all servers.

    Their events wait. Do this before you copy a store by other means than `claudebench data backup`.
    """
    reply = client.fetch(lambda server: server.delivery.pause())
    if json:
        output.print_json(reply.json)
    else:
        output.print_text(f"webhooks, subscribers and schedules are paused: {reply.result.paused}")


@delivery_group.command(epilog=example("claudebench event delivery resume --skip-backlog --token-file ./data/token"))
@click.option("--skip-backlog", is_flag=True, help="Start at the newest event, without sending those that wait.")
@click.option("--dry-run", is_flag=True, help="Only print what would be sent.")
@with_global_client
@json_option
def resume(client: TerminalClient, skip_backlog: bool, dry_run: bool, json: bool) -> None:
    """Resume webhooks, subscribers and schedules.

    Needed after `claudebench event delivery pause` and after a restore. Prints what will be sent.
    """
    reply = client.fetch(lambda server: server.delivery.resume(skip_backlog=skip_backlog, dry_run=dry_run))
    if json:
        output.print_json(reply.json)
        return
    answer = reply.result
    if not answer.paused:
        state = "not paused"
    elif dry_run:
        state = "paused"
    elif skip_backlog:
        state = "started at the newest event, skipped"
    else:
        state = "started"
    output.print_text(f"{state}: {_describe_backlog(answer)}")
    if answer.waiting and sys.stderr.isatty() and not (dry_run or skip_backlog):
        with suppress(KeyboardInterrupt):
            _show_progress(client, answer.waiting)


def _describe_backlog(answer: ResumeResult) -> str:
    """Return a line such as `2 webhooks, 1 subscriber, 40 events waiting`."""
    counts = {"webhook": answer.webhooks, "subscriber": answer.subscribers}
    receivers = [count_noun(count, noun) for noun, count in counts.items() if count]
    at_least = "" if answer.waiting_exact else "at least "
    events = "event" if answer.waiting == 1 else "events"
    return ", ".join([*receivers, f"{at_least}{answer.waiting:,} {events} waiting"])


def _show_progress(client: TerminalClient, total: int) -> None:
    """Show a progress bar until no event waits for delivery. A dry run of `delivery.resume` only counts them."""
    with output.progress("events sent") as report:
        while waiting := client.delivery.resume(dry_run=True).waiting:
            report(max(0, total - waiting), total)
            time.sleep(POLL_EVERY_S)
