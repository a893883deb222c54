"""`claudebench limit`: the rate limits of the commands."""

from __future__ import annotations

from typing import Any

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.request_options import RequestCommand, add_commands

MODEL = "claudebench.domains.resilience.model"
COLUMNS = ("command", "limit", "burst", "for", "source", "refused", "callers refused most")

SHARED_BY = {"caller": "each caller", "command": "all callers", "server": "each server"}


def print_limits(answer: dict[str, Any]) -> None:
    output.print_table(COLUMNS, (row for each in answer["commands"] for row in _limit_rows(each)))
    if not answer["enabled"]:
        output.print_note("this server runs with --limits off, so it applies none of these limits")


def _limit_rows(command: dict[str, Any]) -> list[tuple[Any, ...]]:
    refused = command["refused"]
    callers = ", ".join(f"{caller} ({count})" for caller, count in refused.items())
    tail = command["source"], sum(refused.values()), callers
    rules = command["limits"] or [{"rate": "off", "burst": None, "key": ""}]
    return [
        (command["command"], each["rate"], each["burst"], SHARED_BY.get(each["key"], each["key"]), *tail)
        for each in rules
    ]


app = create_app()

add_commands(
    app,
    RequestCommand(
        name="list",
        command="limit.list",
        request_type=f"{MODEL}:LimitList",
        help="Show the rate limits, and the callers that they have refused.",
        example="claudebench limit list --command task.create",
        changes=False,
        show=print_limits,
    ),
    RequestCommand(
        name="set",
        command="limit.set",
        request_type=f"{MODEL}:LimitSet",
        help="Set the rate limit of a command in this workspace. Needs the operator token.",
        example="claudebench limit set task.create 50/s --burst 500",
        arguments=("command", "rate"),
        show=lambda answer: output.print_table(COLUMNS, _limit_rows(answer)),
    ),
)
