"""`claudebench data record` and `loss`: the SQL copy of tasks and events, and the tasks that the store has lost."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from click import UsageError, argument, command, get_current_context, option
from click.core import ParameterSource
from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, server_options, with_global_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.cli.client import CommandReply, TerminalClient
    from claudebench.client.generated.commands import BlockingCommands
    from claudebench.client.generated.types import RecordDifference, RecordStep, WorkspaceLoss

EXIT_DIFFERENT = 1
LOSS_WITHIN_S = 600.0
DIFFERENCES_MAX = 1_000
COLUMNS = ("workspace", "type", "id", "store", "record")


class WorkspaceDifference(NamedTuple):
    """A difference between the store and the record of a workspace."""

    workspace: str
    difference: CommandReply[RecordDifference]


@dataclass
class RecordScan:
    """The result of verifying or rebuilding the SQL record, summed over workspaces."""

    workspaces: list[str] = field(default_factory=list)
    checked: dict[str, int] = field(default_factory=dict)  # number of rows in each section of the record
    total: int = 0  # number of differences
    differences: list[WorkspaceDifference] = field(default_factory=list)  # the first `DIFFERENCES_MAX` of them

    def to_json(self) -> dict[str, Any]:
        differences = [{"workspace": workspace, **difference.json} for workspace, difference in self.differences]
        return vars(self) | {"differences": differences}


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
    # `server` holds the connection options, such as --url and --workspace.
    scan = _run_steps(server, lambda cursor, commands: commands.record.verify(cursor=cursor))
    if json:
        output.print_json(scan.to_json())
    else:
        _print_differences(scan)
    if scan.differences:
        raise Exit(EXIT_DIFFERENT)


@app.command(epilog=example("claudebench data record rebuild"))
@server_options
@json_option
def rebuild(json: bool, **server: Any) -> None:
    """Rebuild the record from the store.

    Rebuilds all workspaces, unless you name one. The server keeps running. Rows that only the record has are kept.
    """
    # `server` holds the connection options, such as --url and --workspace.
    scan = _run_steps(server, lambda cursor, commands: commands.record.rebuild(cursor=cursor))
    if json:
        output.print_json(scan.to_json())
    else:
        output.print_fields({"rebuilt": scan.checked})


@command(epilog=example("claudebench data loss"))
@with_global_client
@option("--recreate", is_flag=True, help="Recreate the lost tasks that were unfinished. Safe to repeat.")
@option("--accept", is_flag=True, help="Accept the losses that were shown with CODE.")
@argument("code", default="", help="The code that this command has shown.")
@json_option
def loss(client: TerminalClient, recreate: bool, accept: bool, code: str, json: bool) -> int:
    """Show what the store has lost, and accept it. Needs the operator token.

    Covers all workspaces. With --recreate, it exits with 1 if tasks could not be read or created.
    """
    if accept != bool(code):
        raise UsageError("to accept a loss, type --accept and the code that claudebench data loss shows")
    reply = client.fetch(lambda server: server.loss.review(recreate=recreate, accept=code, timeout_s=LOSS_WITHIN_S))
    result = reply.result
    tasks = [task for workspace_loss in result.losses for task in workspace_loss.tasks]
    if json:
        output.print_json(reply.json)
    elif not result.losses:
        output.print_text("no loss is reported")
    elif accept:
        output.print_text("the loss is accepted")
    else:
        for workspace_loss in result.losses:
            _print_loss(workspace_loss)
        output.print_text("more tasks may be affected: the SQL record can miss the last changes before a loss")
        if any(task.now == "lost" and task.before in {"pending", "in_progress"} for task in tasks):
            output.print_text("to create the unfinished lost tasks again: claudebench data loss --recreate")
        output.print_text(f"to accept the loss, and end its report: claudebench data loss --accept {result.code}")
    has_problem = any(workspace_loss.problem for workspace_loss in result.losses) or any(task.problem for task in tasks)
    return 1 if recreate and has_problem else 0


def _print_loss(loss: WorkspaceLoss) -> None:
    """Print one workspace's loss: when it began, the affected tasks, and what cannot be recreated."""
    since = ""
    if loss.after:
        time_ms, _, _ = loss.after.partition("-")  # a log position starts with its time
        since = f" after {iso(int(time_ms))}"
    output.print_text(f"{loss.workspace}: changes{since} {'are' if loss.certain else 'may be'} lost")
    if tasks := loss.tasks:
        rows = ((task.id, task.before, task.now, task.text) for task in tasks)
        output.print_table(("task", "before the loss", "now", "text"), rows)
    if loss.problem:
        output.print_text(f"its tasks cannot be created again: {loss.problem}")
    for task in tasks:
        if task.problem:
            output.print_text(f"{task.id} cannot be created again: {task.problem}")


def each_workspace(server: dict[str, Any]) -> Iterator[TerminalClient]:
    """Yield a client for each workspace of the server, or for the one that `--workspace` names.

    It is always the same client, switched to the next workspace, so finish using it before you advance.
    CLAUDEBENCH_WORKSPACE does not narrow the selection.
    """
    from claudebench.cli.client import connect

    client = connect(**server)
    if get_current_context().get_parameter_source("workspace") is ParameterSource.COMMANDLINE:
        yield client
        return
    client.select_workspace("")  # the server's default workspace
    for name in client.record.list_workspaces().workspaces:
        client.select_workspace(name)
        yield client


def _run_steps(server: dict[str, Any], run_step: Callable[[str, BlockingCommands], RecordStep]) -> RecordScan:
    """Call `record.verify` or `record.rebuild` step by step in each workspace, and add up the results."""
    scan = RecordScan()
    with output.progress("percent") as report:
        for client in each_workspace(server):
            scan.workspaces.append(client.workspace)
            cursor: str | None = ""
            while cursor is not None:
                reply = client.fetch(partial(run_step, cursor))
                step = reply.result
                scan.checked[step.section] = scan.checked.get(step.section, 0) + step.checked
                scan.total += len(step.differences)
                # All differences are counted, but only the first `DIFFERENCES_MAX` are kept.
                space_left = DIFFERENCES_MAX - len(scan.differences)
                for difference in reply.items(lambda result: result.differences)[:space_left]:
                    scan.differences.append(WorkspaceDifference(client.workspace, difference))
                report(round(step.progress * 100), 100)
                cursor = step.next_cursor
    return scan


def _difference_row(workspace: str, difference: RecordDifference) -> tuple[Any, ...]:
    return workspace, difference.what, difference.id, difference.store, difference.record


def _print_differences(scan: RecordScan) -> None:
    output.print_fields({"workspaces": len(scan.workspaces), "compared": scan.checked, "differences": scan.total})
    if scan.differences:
        output.print_table(COLUMNS, (_difference_row(workspace, found.result) for workspace, found in scan.differences))
    if scan.total:
        output.print_note("repair the record with: claudebench data record rebuild")
