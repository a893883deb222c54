"""`claudebench data record` and `loss`: the SQL copy of tasks and events, and the tasks that the store has lost."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from click import UsageError, argument, command, get_current_context, option
from click.core import ParameterSource
from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, server_options, with_global_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.cli.client import TerminalClient

EXIT_DIFFERENT = 1
LOSS_WITHIN_S = 600.0
DIFFERENCES_MAX = 1_000
COLUMNS = ("workspace", "type", "id", "store", "record")
app = create_group("record", "claudebench data record status")

add_commands(
    app,
    RequestCommand(
        name="status",
        command="record.status",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        help="Show the lag, writer and errors of the record.",
        example="claudebench data record status",
        changes=False,
    ),
)


@app.command(epilog=example("claudebench data record verify"))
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


@app.command(epilog=example("claudebench data record rebuild"))
@server_options
@json_option
def rebuild(json: bool, **server: Any) -> None:
    """Rebuild the record from the store.

    Rebuilds all workspaces, unless you name one. The server keeps running. Rows that only the record has are kept.
    """
    result = _run_steps(server, "record.rebuild")
    output.print_json(result) if json else output.print_fields({"rebuilt": result["checked"]})


@command(epilog=example("claudebench data loss"))
@with_global_client
@option("--recreate", is_flag=True, help="Create the lost tasks again that were not finished. Safe to repeat.")
@option("--accept", is_flag=True, help="Accept the losses that were shown with CODE.")
@argument("code", default="", help="The code that this command has shown.")
@json_option
def loss(client: TerminalClient, recreate: bool, accept: bool, code: str, json: bool) -> int:
    """Show what the store has lost, and accept it. Needs the operator token.

    Covers all workspaces. With --recreate, it exits with 1 if tasks could not be read or created.
    """
    if accept != bool(code):
        raise UsageError("to accept a loss, type --accept and the code that claudebench data loss shows")
    client.timeout_s = LOSS_WITHIN_S
    result = client.call("loss.review", recreate=recreate, accept=code)
    tasks = [task for each in result["losses"] for task in each["tasks"]]
    if json:
        output.print_json(result)
    elif accept or not result["losses"]:
        output.print_text("the loss is accepted" if result["losses"] else "no loss is reported")
    else:
        for each in result["losses"]:
            _print_loss(each)
        if any(each["now"] == "lost" and each["before"] in {"pending", "in_progress"} for each in tasks):
            output.print_text("to create the unfinished lost tasks again: claudebench data loss --recreate")
        output.print_text(f"to accept the loss, and end its report: claudebench data loss --accept {result['code']}")
    return int(recreate and any(each["problem"] for each in (*result["losses"], *tasks)))


def _print_loss(loss: dict[str, Any]) -> None:
    since = f" after {iso(int(loss['after'].partition('-')[0]))}" if loss["after"] else ""
    output.print_text(f"{loss['workspace']}: changes{since} {'are' if loss['certain'] else 'may be'} lost")
    if tasks := loss["tasks"]:
        names = ("id", "before", "now", "text")
        output.print_table(("task", "before the loss", "now", "text"), ([each[n] for n in names] for each in tasks))
    for each in (each for each in (loss, *tasks) if each["problem"]):
        output.print_text(f"{each.get('id', 'its tasks')} cannot be created again: {each['problem']}")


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
    workspaces = []
    total = 0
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
        output.print_note("repair the record with: claudebench data record rebuild")
