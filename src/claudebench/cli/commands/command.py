"""`claudebench command`: list and call the server's commands, or create an app that adds new ones."""

from __future__ import annotations

import json as jsonlib
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import (
    PATH,
    example,
    idempotency_key_option,
    json_option,
    with_agent_client,
    with_creating_client,
)
from claudebench.cli.parsing.values import OBJECT_METAVAR, parse_object
from claudebench.errors import ClaudeBenchError, UnknownCommand, nearest

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

STDIN_ARGUMENT = "-"
command_group = create_group("command", "claudebench command list")


@command_group.command("list", epilog=example("claudebench command list"))
@with_creating_client
@json_option
def list_(client: TerminalClient, json: bool) -> None:
    """List the commands of the server. With --json, print their OpenRPC descriptions."""
    methods = _fetch_methods(client)
    if json:
        output.print_json(list(methods.values()))
        return
    output.print_table(("command", "pattern", "consistency", "changes", "summary"), map(_command_row, methods.values()))


def _command_row(method: dict[str, Any]) -> tuple[Any, ...]:
    """Return the table row for an OpenRPC method. `changes` shows `operator` for any command that agents cannot run."""
    labels = method["x-claudebench"]
    if labels["right"] not in {"read", "work"}:
        changes = "operator"
    elif labels["changes"]:
        changes = "yes"
    else:
        changes = ""
    return method["name"], labels["pattern"], labels["consistency"], changes, method["summary"]


@command_group.command(epilog=example("claudebench command call task.update id=t-1 updates.priority=80"))
@click.argument("name", help="Name of the command, such as task.create.")
@click.argument(
    "params",
    metavar=f"[{OBJECT_METAVAR}...]",
    nargs=-1,
    help="Parameters: a JSON object, - to read it from stdin, or key=value; a.b=1 sets a nested value.",
)
@idempotency_key_option
@with_agent_client
@json_option
def call(client: TerminalClient, name: str, params: tuple[str, ...], idempotency_key: str | None, json: bool) -> None:
    """Call a command and print its result as JSON."""
    methods = _fetch_methods(client)
    if name not in methods:
        raise UnknownCommand(f"there is no command {name!r}", nearest=nearest(name, methods))
    texts = [sys.stdin.read()] if params == (STDIN_ARGUMENT,) else params
    text_params = {param["name"] for param in methods[name]["params"] if _is_text(param["schema"])}
    values = parse_object(texts, nested=True, is_text=lambda key: key in text_params)
    result = _call_command(client, methods[name], values, idempotency_key)
    if json:
        output.print_json(result)
    else:
        output.print_text(jsonlib.dumps(result, indent=2, ensure_ascii=False))


def _call_command(client: TerminalClient, method: dict[str, Any], params: dict[str, Any], key: str | None) -> Any:
    """Call the command that the API description `method` names, with `key` as its idempotency key."""
    metadata = {} if key is None else {"idempotencyKey": key}
    try:
        return client.call(method["name"], metadata, **params)
    except ClaudeBenchError as error:
        if not method["x-claudebench"]["changes"]:
            error.outcome = "not_done"  # a query has no effect, so its outcome is never unknown
        raise


def _fetch_methods(client: TerminalClient) -> dict[str, dict[str, Any]]:
    return {method["name"]: method for method in client.rpc.discover().methods}


def _is_text(schema: dict[str, Any]) -> bool:
    """Return whether a parameter accepts only text (and null)."""
    kinds = {variant.get("type") for variant in schema.get("anyOf", (schema,))} - {"null"}
    return kinds == {"string"}


@command_group.command(epilog=example("claudebench command new notes"))
@click.argument("name", help="Name of the app, such as notes. Its package and commands get the same name.")
@click.option("--directory", type=PATH, default=Path(), show_default=True, help="Parent directory, created if missing.")
@json_option
def new(name: str, directory: Path, json: bool) -> None:
    """Create an app with commands, Lua scripts and a test."""
    from claudebench.core.domains.apps.loader import reserved_domains
    from claudebench.core.domains.apps.scaffold import write_app
    from claudebench.server.app import COMMANDS

    is_new = not directory.exists()
    files = write_app(name, directory, reserved_domains(command.name for command in COMMANDS))
    app_dir = directory / name
    if json:
        app = str(app_dir / name / "handlers.py")
        output.print_json({"directory": str(app_dir), "app": app, "files": [str(file) for file in files]})
        return
    if is_new:
        output.print_text(f"created the directory {directory}")
    output.print_text("\n".join(map(str, files)))
    needs = "" if find_spec("pytest") else "  # first: pip install pytest"
    output.print_text(f"\ncd {app_dir}\npython -m pytest{needs}\nclaudebench up --app {name}/handlers.py")
