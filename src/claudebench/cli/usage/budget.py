"""`claudebench budget`: shows, sets and raises the limits on tokens and dollars."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from claudebench.base.amounts import Amount
from claudebench.cli import output
from claudebench.cli.parsing.groups import SectionedGroup
from claudebench.cli.parsing.options import example, json_option, with_creating_client, with_global_client

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import BudgetList


@click.group("budget", cls=SectionedGroup, invoke_without_command=True, epilog=example("claudebench budget"))
@click.pass_context
def app(context: click.Context) -> None:
    """Limit what agents use per task and per day. Without a command, show the budgets."""
    if not context.invoked_subcommand:  # `budget set` without options shows them
        set_.invoke(set_.make_context("set", [], context))


@app.command("set", epilog=example("claudebench budget set --task 3usd --day 40usd"))
@click.option("--task", metavar="AMOUNT", help="For each task: dollars as 3usd, tokens as 2M, or none.")
@click.option("--day", metavar="AMOUNT", help="For each day, in all workspaces together.")
@with_global_client
@json_option
def set_(client: TerminalClient, task: str | None, day: str | None, json: bool) -> None:
    """Stop agents when they have used this much. Without an amount, only show the budgets."""
    if task or day:
        reply = client.fetch(lambda server: server.budget.set(task=task or "", day=day or ""))
    else:
        reply = client.fetch(lambda server: server.budget.get())
    if json:
        output.print_json(reply.json)
    else:
        _print_budgets(reply.result)


@app.command("raise", epilog=example("claudebench budget raise t-17"))
@click.argument("name", help="A task, or `day`.")
@with_creating_client
def raise_(client: TerminalClient, name: str) -> None:
    """Give a task, or today, its full budget again."""
    limit = client.budget.raise_(name).limit
    state = f"you have set no limit for {name}" if limit == "none" else f"the limit is now {limit}"
    output.print_text(f"{state}; workers resume automatically, ask other agents to continue")


def _print_budgets(budget_list: BudgetList) -> None:
    """Print the budgets, and how much of each is used."""
    lines = [
        f"{_member_prefix(budget.member)}{Amount.parse(budget.limit)} for each {budget.id}"
        for budget in budget_list.budgets
    ]
    for use in budget_list.uses:
        hint = f"; to continue: {use.next_step}" if use.used >= use.limit else ""
        lines.append(_member_prefix(use.member) + use.notice + hint)
    output.print_text("\n".join(lines) or "no budget is set; see: claudebench budget set --help")
    print_uncounted(budget_list)


def print_uncounted(budget_list: BudgetList) -> None:
    """Print the agents that a budget cannot stop."""
    from msgspec import convert

    from claudebench.core.protection import ProtectionGap

    for gap in convert(budget_list.uncounted, list[ProtectionGap], from_attributes=True):
        output.print_note(gap.describe())


def _member_prefix(member: str) -> str:
    return f"{member}: " if member else ""
