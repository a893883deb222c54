"""`claudebench review`: shows the work of agents, merges it, and rejects a part of it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from claudebench.cli import output
from claudebench.cli.parsing.groups import GroupWithDefault
from claudebench.cli.parsing.options import example, json_option, with_client
from claudebench.errors import count_noun

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

REASON_BYTES_MAX = 4000

review = GroupWithDefault("review", default="show", epilog=example("claudebench review --diff"))


def _as_id(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str | None:
    return f"t-{value}" if value and value.isdigit() else value


@review.command(epilog=example("claudebench review t-3"))
@click.argument("id_", metavar="[ID]", required=False, callback=_as_id, help="Show the whole change of this task.")
@click.option("--diff", is_flag=True, help="Show the whole change of each task that has landed.")
@with_client
@json_option
def show(client: TerminalClient, id_: str | None, diff: bool, json: bool) -> None:
    """Show what has landed and what needs you. The word `show` can be left out."""
    from claudebench.cli.review import display, steps

    items, state = steps.run(steps.read(client, id_, diff=diff or bool(id_)))
    if json:
        display.print_json(items, state)
    elif id_:
        display.print_changes(items, [])
    elif diff:
        display.print_changes([each for each in items if each.group == "landed"], state["reverts"])
    else:
        display.print_summary(items, state, client.workspace)


@review.command(epilog=example("claudebench review merge"))
@with_client
@json_option
def merge(client: TerminalClient, json: bool) -> None:
    """Take all that has landed into your branch. Uncommitted work of yours stays, or the merge is refused."""
    from claudebench.cli.review import steps

    merged = steps.run(steps.merge(client))
    if json:
        output.print_json(merged)
        return
    target = merged["target"]
    remote = merged["remote"]
    count = merged["commits"]
    parts = [f"the work of {count_noun(count, 'more task')}"] if count else []
    parts += [f"the revert of {each}" for each in merged["reverts"]]
    text = f"now has {', and '.join(parts)}" if parts else "has all that has landed"
    push = f"; to publish it, type: git push {remote} {target}" if remote else ""
    output.print_text(f"{target} {text}{push}")


@review.command(epilog=example('claudebench review reject t-3 "Keep the old name as well"'))
@click.argument("id_", metavar="ID", callback=_as_id, help="Id of the task, such as t-7.")
@click.argument("reason", help="What is wrong. The next agent reads it.")
@with_client
@json_option
def reject(client: TerminalClient, id_: str, reason: str, json: bool) -> None:
    """Revert a task and return it to the queue. Nothing changes unless the check passes without its change."""
    from claudebench.cli.review import steps

    if not reason.strip() or len(reason.encode(errors="replace")) > REASON_BYTES_MAX:
        raise click.BadParameter(f"write what is wrong, in at most {REASON_BYTES_MAX} bytes", param_hint="REASON")
    rejected = steps.run(steps.reject(client, id_, reason))
    if json:
        output.print_json(rejected)
        return
    fate = "is back in the queue, with your reason" if rejected["retried"] else "is no longer known to the server"
    lines = [f"{id_} is reverted, and {fate}"]
    if rejected["wasMerged"]:
        lines.append("to remove it from your branch too, type: claudebench review merge")
    lines += [f"{each['id']} depends on it ({each['status']}): {each['text']}" for each in rejected["dependents"]]
    output.print_rows([line] for line in lines)
