"""`claudebench command`: list and call any command of the server."""

from __future__ import annotations

import json as jsonlib
import sys
from typing import TYPE_CHECKING, Annotated, Any

import typer

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import OWN_SERVER, IdempotencyKey, Json, TokenFile, Url, Workspace, example
from claudebench.cli.parsing.values import OBJECT_METAVAR, parse_object
from claudebench.errors import ClaudeBenchError, UnknownCommand, nearest

if TYPE_CHECKING:
    from claudebench.cli.client import Client

STDIN_ARGUMENT = "-"
app = create_app()


@app.command("list", epilog=example("claudebench command list"))
def list_(url: Url = OWN_SERVER, workspace: Workspace = None, token_file: TokenFile = None, json: Json = False) -> None:
    """List the commands of the server. With --json, print their OpenRPC descriptions."""
    from claudebench.cli.client import connect

    methods = _fetch_methods(connect(url, workspace, token_file))
    if json:
        output.print_json(list(methods.values()))
        return
    output.print_table(("command", "pattern", "consistency", "changes", "summary"), map(_command_row, methods.values()))


def _command_row(method: dict[str, Any]) -> tuple[Any, ...]:
    labels = method["x-claudebench"]
    changes = "operator" if labels["operator"] else "yes" if labels["changes"] else ""
    return method["name"], labels["pattern"], labels["consistency"], changes, method["summary"]


@app.command(epilog=example("claudebench command call task.update id=t-1 updates.priority=80"))
def call(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name of the command, such as task.create.")],
    params: Annotated[
        list[str] | None,
        typer.Argument(
            metavar=f"[{OBJECT_METAVAR}...]",
            help="Parameters: a JSON object, - to read it from stdin, or key=value; a.b=1 sets a nested value.",
        ),
    ] = None,
    idempotency_key: IdempotencyKey = None,
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Call a command and print its result as JSON."""
    from claudebench.cli.client import connect

    client = connect(url, workspace, token_file)
    methods = _fetch_methods(client)
    if name not in methods:
        raise UnknownCommand(f"there is no command {name!r}", nearest=nearest(name, methods))
    texts = [sys.stdin.read()] if params == [STDIN_ARGUMENT] else params or ()
    text_params = {each["name"] for each in methods[name]["params"] if _is_text(each["schema"])}
    values = parse_object(texts, nested=True, is_text=text_params.__contains__)
    result = _call_command(client, methods[name], values, idempotency_key)
    output.print_json(result) if json else output.print_text(jsonlib.dumps(result, indent=2, ensure_ascii=False))


def _call_command(client: Client, method: dict[str, Any], params: dict[str, Any], key: str | None) -> Any:
    try:
        return client.call(method["name"], {} if key is None else {"idempotencyKey": key}, **params)
    except ClaudeBenchError as error:
        if not method["x-claudebench"]["changes"]:
            error.outcome = "not_done"
        raise


def _fetch_methods(client: Client) -> dict[str, dict[str, Any]]:
    return {method["name"]: method for method in client.call("rpc.discover")["methods"]}


def _is_text(schema: dict[str, Any]) -> bool:
    """Return whether a parameter accepts only text (and null)."""
    kinds = {each.get("type") for each in schema.get("anyOf", (schema,))} - {"null"}
    return kinds == {"string"}
