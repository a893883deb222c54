"""`claudebench record`: the SQL record, a copy of tasks and events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, with_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

EXIT_DIFFERENT = 1
DIFFERENCES_MAX = 1_000
COLUMNS = ("type", "id", "store", "record")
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
@with_client
@json_option
def verify(client: TerminalClient, json: bool) -> None:
    """Compare the record with the store. Exits with 1 if they differ. The server keeps running."""
    result = _run_steps(client, "record.verify")
    output.print_json(result) if json else _print_differences(result)
    if result["differences"]:
        raise Exit(EXIT_DIFFERENT)


@app.command(epilog=example("claudebench record rebuild"))
@with_client
@json_option
def rebuild(client: TerminalClient, json: bool) -> None:
    """Rebuild the record from the store.

    The server keeps running. Rows that exist only in the record are kept.
    """
    result = _run_steps(client, "record.rebuild")
    output.print_json(result) if json else output.print_fields({"rebuilt": result["checked"]})


def _run_steps(client: TerminalClient, command: str) -> dict[str, Any]:
    checked: dict[str, int] = {}
    differences: list[Any] = []
    total = 0
    cursor: str | None = ""
    with output.progress("percent") as report:
        while cursor is not None:
            step = client.call(command, cursor=cursor)
            checked[step["section"]] = checked.get(step["section"], 0) + step["checked"]
            total += len(step["differences"])
            differences += step["differences"][: DIFFERENCES_MAX - len(differences)]
            report(round(step["progress"] * 100), 100)
            cursor = step.get("nextCursor")
    return {"checked": checked, "total": total, "differences": differences}


def _print_differences(result: dict[str, Any]) -> None:
    output.print_fields({"compared": result["checked"], "differences": result["total"]})
    if result["differences"]:
        output.print_table(
            COLUMNS, ((each["what"], each["id"], each["store"], each["record"]) for each in result["differences"])
        )
    if result["total"]:
        output.print_note("repair the record with: claudebench record rebuild")
