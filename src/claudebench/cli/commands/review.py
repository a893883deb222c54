"""`claudebench review`: shows the work of agents, merges it, and rejects a part of it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from claudebench.cli.parsing.groups import GroupWithDefault
from claudebench.cli.parsing.options import example, json_option, with_client

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

REASON_BYTES_MAX = 4000

review = GroupWithDefault("review", default="show", epilog=example("claudebench review --diff"))


def _as_id(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    """Accept `7` as short for the task id `t-7`."""
    return f"t-{value}" if value and value.isdigit() else value


@review.command(epilog=example("claudebench review t-3"))
@click.argument("id_", metavar="[ID]", required=False, callback=_as_id, help="Show the whole change of this task.")
@click.option("--diff", is_flag=True, help="Show the whole change of each task that has landed.")
@with_client
@json_option
def show(client: TerminalClient, id_: str | None, diff: bool, json: bool) -> None:
    """Show what has landed and what needs you. The word `show` can be left out."""
    from claudebench.cli.review import display, steps

    reviewer = steps.create_reviewer(client)
    overview = steps.run(reviewer.read(id_, full_diff=diff or bool(id_)))
    if json:
        display.print_json(overview)
    elif id_:
        display.print_changes(overview.tasks, reverts=[])
    elif diff:
        landed = [task for task in overview.tasks if task.group == "landed"]
        display.print_changes(landed, overview.reverts)
    else:
        display.print_summary(overview, client.workspace)


@review.command(epilog=example("claudebench review merge"))
@with_client
@json_option
def merge(client: TerminalClient, json: bool) -> None:
    """Merge all landed work into your branch. The merge is refused if it would overwrite uncommitted work."""
    from claudebench.cli.review import display, steps

    result = steps.run(steps.create_reviewer(client).merge())
    if json:
        display.print_json(result)
    else:
        display.print_merge(result)


@review.command(epilog=example('claudebench review reject t-3 "Keep the old name as well"'))
@click.argument("id_", metavar="ID", callback=_as_id, help="Id of the task, such as t-7.")
@click.argument("reason", help="What is wrong. The next agent reads it.")
@with_client
@json_option
def reject(client: TerminalClient, id_: str, reason: str, json: bool) -> None:
    """Revert a task and return it to the queue. Nothing changes unless the check passes without its change."""
    from claudebench.cli.review import display, steps

    if not reason.strip() or len(reason.encode(errors="replace")) > REASON_BYTES_MAX:
        raise click.BadParameter(f"write what is wrong, in at most {REASON_BYTES_MAX} bytes", param_hint="REASON")
    rejection = steps.run(steps.create_reviewer(client).reject(id_, reason))
    if json:
        display.print_json(rejection)
    else:
        display.print_rejection(rejection)
