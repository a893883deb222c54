"""`claudebench webhook`: URLs that receive events."""

from __future__ import annotations

from typing import Any

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.request_options import RequestCommand, add_commands

MODEL = "claudebench.domains.webhooks.model"


def print_webhooks(answer: dict[str, Any]) -> None:
    output.print_table(
        ("id", "state", "events", "retries", "url", "description"), map(_webhook_row, answer["webhooks"])
    )


def _webhook_row(each: dict[str, Any]) -> tuple[Any, ...]:
    return each["id"], each["state"], each["events"], each["retries"], each["url"], each["description"]


app = create_app()

add_commands(
    app,
    RequestCommand(
        name="add",
        command="webhook.add",
        request_type=f"{MODEL}:WebhookAddRequest",
        help="Send events to a URL. Prints the signing secret, which is not shown again.",
        example="claudebench webhook add https://hooks.example.com/tasks --events 'task.*'",
        arguments=("url",),
    ),
    RequestCommand(
        name="list",
        command="webhook.list",
        request_type=f"{MODEL}:ListWebhooks",
        help="List webhooks. Full URLs are shown only with the operator token.",
        example="claudebench webhook list",
        changes=False,
        show=print_webhooks,
    ),
    RequestCommand(
        name="show",
        command="webhook.show",
        request_type=f"{MODEL}:WebhookIdRequest",
        help="Show a webhook with its lag and number of dead letters.",
        example="claudebench webhook show wh-1",
        arguments=("id",),
        changes=False,
    ),
    RequestCommand(
        name="remove",
        command="webhook.remove",
        request_type=f"{MODEL}:WebhookIdRequest",
        help="Delete a webhook and its dead letters.",
        example="claudebench webhook remove wh-1",
        arguments=("id",),
    ),
    RequestCommand(
        name="rotate",
        command="webhook.rotate",
        request_type=f"{MODEL}:WebhookRotateRequest",
        help="Create a new signing secret. The old one stays valid for --keep-seconds.",
        example="claudebench webhook rotate wh-1 --keep-seconds 3600",
        arguments=("id",),
    ),
    RequestCommand(
        name="test",
        command="webhook.test",
        request_type=f"{MODEL}:WebhookIdRequest",
        help="Send a test event and print the response. Exits with 1 if it was not accepted.",
        example="claudebench webhook test wh-1",
        arguments=("id",),
        changes=False,
        is_failure=lambda answer: not answer["delivered"],
    ),
)
