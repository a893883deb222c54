"""`claudebench record`: the SQL record, a copy of tasks and events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from click import get_current_context
from click.core import ParameterSource
from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, server_options
from claudebench.cli.parsing.request_options import RequestCommand, add_commands

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.cli.client import TerminalClient

EXIT_DIFFERENT = 1
DIFFERENCES_MAX = 1_000
COLUMNS = ("workspace", "type", "id", "store", "record")
app = create_group("record", "claudebench record status")

add_commands(
    app,
    RequestCommand(
        name="status",
        command="record.status",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        help="Show the lag, writer and errors of the record.",
        example="claudebench record status",
        changes=False,
    ),
)


@app.command(epilog=example("claudebench record verify"))
@server_options
@json_option
def verify(json: bool, **server: Any) -> None:
    """Compare the record with the store. Exits with 1 if they differ.

    Checks all workspaces, unless you name one. The server keeps running.
    """
    result = _run_steps(server, "record.verify")
    output.print_json(result) if json else _print_differences(result)
    if result["differences"]:
        raise Exit(EXIT_DIFFERENT)


@app.command(epilog=example("claudebench record rebuild"))
@server_options
@json_option
def rebuild(json: bool, **server: Any) -> None:
    """Rebuild the record from the store.

    Rebuilds all workspaces, unless you name one. The server keeps running. Rows that only the record has are kept.
    """
    result = _run_steps(server, "record.rebuild")
    output.print_json(result) if json else output.print_fields({"rebuilt": result["checked"]})


def each_workspace(server: dict[str, Any]) -> Iterator[TerminalClient]:
    """Yield a client for each workspace of the server, or for the one that `--workspace` names."""
    from claudebench.cli.client import connect

    client = connect(**server)
    if get_current_context().get_parameter_source("workspace") is ParameterSource.COMMANDLINE:
        yield client
        return
    client.select_workspace("")
    for name in client.call("record.list_workspaces")["workspaces"]:
        client.select_workspace(name)
        yield client


def _run_steps(server: dict[str, Any], command: str) -> dict[str, Any]:
    checked: dict[str, int] = {}
    differences: list[Any] = []
    workspaces, total = [], 0
    with output.progress("percent") as report:
        for client in each_workspace(server):
            workspaces.append(client.workspace)
            cursor: str | None = ""
            while cursor is not None:
                step = client.call(command, cursor=cursor)
                checked[step["section"]] = checked.get(step["section"], 0) + step["checked"]
                total += len(step["differences"])
                found = step["differences"][: DIFFERENCES_MAX - len(differences)]
                differences += [{"workspace": client.workspace, **each} for each in found]
                report(round(step["progress"] * 100), 100)
                cursor = step.get("nextCursor")
    return {"workspaces": workspaces, "checked": checked, "total": total, "differences": differences}


def _print_differences(result: dict[str, Any]) -> None:
    output.print_fields(
        {"workspaces": len(result["workspaces"]), "compared": result["checked"], "differences": result["total"]}
    )
    if result["differences"]:
        names = ("workspace", "what", "id", "store", "record")
        output.print_table(COLUMNS, (tuple(each[name] for name in names) for each in result["differences"]))
    if result["total"]:
        output.print_note("repair the record with: claudebench record rebuild")
