"""`claudebench state`: small values that all instances share."""

from __future__ import annotations

import json
from typing import Any

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.request_options import Pagination, RequestCommand, add_commands

MODEL = "claudebench.domains.coordination.state"
COPY_FIELDS = ("clock", "writtenMs")


def print_value(answer: dict[str, Any]) -> None:
    if not answer["version"]:
        output.print_note("The key has no value.")
    if siblings := answer.pop("siblings", None):
        output.print_note(f"{len(siblings)} sites wrote this key apart. To keep one value: claudebench state merge")
        output.print_table(("site", "data"), ((each["site"], json.dumps(each["data"])) for each in siblings))
    output.print_fields(answer)


app = create_app()

add_commands(
    app,
    RequestCommand(
        name="get",
        command="system.state.get",
        request_type=f"{MODEL}:StateGet",
        help="Show a value and its version. Exits with 1 if there is none.",
        example="claudebench state get limits/builds",
        arguments=("key",),
        changes=False,
        show=print_value,
        is_failure=lambda answer: not answer["version"],
    ),
    RequestCommand(
        name="set",
        command="system.state.sync",
        request_type=f"{MODEL}:StateSync",
        help="Write a value. It fails if somebody else has changed the value since the version that you name.",
        example="claudebench state set limits/builds 4 --expected-version 0",
        arguments=("key", "data"),
        hidden=(*COPY_FIELDS, "merge"),
    ),
    RequestCommand(
        name="merge",
        command="system.state.sync",
        request_type=f"{MODEL}:StateSync",
        help="Make one value of those that several sites wrote apart. Exits with 1 if there is none.",
        example="claudebench state merge colours union",
        arguments=("key", "merge"),
        hidden=(*COPY_FIELDS, "data", "expectedVersion", "site"),
        show=print_value,
        is_failure=lambda answer: not answer["version"],
    ),
    RequestCommand(
        name="list",
        command="system.state.list",
        request_type=f"{MODEL}:StateList",
        help="List the keys.",
        example="claudebench state list",
        changes=False,
        pagination=Pagination(items_field="keys", cursor_param="after", next_cursor_field="nextAfter"),
        show=lambda answer: output.print_table(
            ("key", "version"), ((each["key"], each["version"]) for each in answer["keys"])
        ),
    ),
    RequestCommand(
        name="delete",
        command="system.state.delete",
        request_type=f"{MODEL}:StateDelete",
        help="Delete a value of which you know the version.",
        example="claudebench state delete limits/builds --expected-version 1",
        arguments=("key",),
    ),
)
