"""`claudebench budget`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from claudebench.amounts import Amount
from claudebench.cli import output
from claudebench.cli.parsing.groups import SectionedGroup
from claudebench.cli.parsing.options import example, json_option, with_creating_client, with_global_client

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient


@click.group("budget", cls=SectionedGroup, invoke_without_command=True, epilog=example("claudebench budget"))
@click.pass_context
def app(context: click.Context) -> None:
    """Limit what agents use for a task and on a day. Without a command, show the budgets."""
    if not context.invoked_subcommand:
        set_.invoke(set_.make_context("set", [], context))


@app.command("set", epilog=example("claudebench budget set --task 3usd --day 40usd"))
@click.option("--task", metavar="AMOUNT", help="For each task: dollars as 3usd, tokens as 2M, or none.")
@click.option("--day", metavar="AMOUNT", help="For each day, in all workspaces together.")
@with_global_client
@json_option
def set_(client: TerminalClient, task: str | None, day: str | None, json: bool) -> None:
    """Stop agents when they have used this much. Without an amount, only show the budgets."""
    found = client.call("budget.set", task=task or "", day=day or "") if task or day else client.call("budget.get")
    (output.print_json if json else print_budgets)(found)


@app.command("raise", epilog=example("claudebench budget raise t-17"))
@click.argument("name", help="A task, or `day`.")
@with_creating_client
def raise_(client: TerminalClient, name: str) -> None:
    """Let one task, or today, use its budget once more."""
    limit = client.call("budget.raise", id=name)["limit"]
    state = f"you have set no limit for {name}" if limit == "none" else f"the limit is now {limit}"
    output.print_text(f"{state}; workers go on by themselves, ask other agents to continue")


def print_budgets(found: dict[str, Any]) -> None:
    """Print the reply of `budget.get`."""
    lines = [f"{_name(each)}{Amount.parse(each['limit'])} for each {each['id']}" for each in found["budgets"]]
    for each in found["uses"]:
        step = f"; to go on: {each['nextStep']}" if each["used"] >= each["limit"] else ""
        lines.append(_name(each) + each["notice"] + step)
    output.print_text("\n".join(lines) or "no budget is set; see: claudebench budget set --help")


def _name(budget: dict[str, Any]) -> str:
    return f"{budget['member']}: " if budget["member"] else ""
