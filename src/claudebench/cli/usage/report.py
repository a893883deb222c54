"""`claudebench usage`: the tokens that agents have used, and what they cost."""

from __future__ import annotations

from contextlib import suppress
from time import localtime, strftime
from typing import TYPE_CHECKING, Any, Literal, get_args

import click

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.cli import output
from claudebench.cli.parsing.options import example, json_option, server_options
from claudebench.cli.screen.pages import short_names
from claudebench.cli.usage.budget import print_uncounted
from claudebench.errors import NotFound

if TYPE_CHECKING:
    from claudebench.agents.domains.usage.model import AgentLimit, UsageRow
    from claudebench.cli.client import TerminalClient

UsageGroup = Literal["day", "workspace", "member", "agent", "model", "session", "subagent", "task"]
TASKS_SHOWN = 5
MINUTES_PER_DAY = 1440


@click.command(epilog=example("claudebench usage --by day --by model --days 7"))
@click.option(
    "--by",
    type=click.Choice(get_args(UsageGroup)),
    multiple=True,
    help="Print a row for each of these. Can be repeated.",
)
@click.option("--days", metavar="N", default=1, help="Number of days up to today, at most 90 [default: 1].")
@server_options
@json_option
def usage(by: tuple[UsageGroup, ...], days: int, json: bool, **server: Any) -> None:
    """Show the tokens that agents have used in all repositories, and their estimated cost."""
    # `server` holds the connection options, such as --url and --workspace.
    from msgspec import convert

    from claudebench.agents.domains.usage.model import UsageList
    from claudebench.cli.client import connect

    client = connect(**server)
    all_workspaces = not server["workspace"]
    if {"session", "subagent", "task"}.intersection(by):  # ids such as t-1 are unique only within a workspace
        by = ("workspace", *by)
    groups = list(dict.fromkeys(by))

    def fetch_usage(columns: list[UsageGroup]) -> Any:
        return client.fetch(
            lambda commands: commands.usage.list(by=columns, days=days, all_workspaces=all_workspaces)
        ).json

    reply = fetch_usage(groups or ["agent"])
    if json:
        output.print_json(reply)
        return
    report = convert(reply, UsageList)  # the server's own type, whose rows can describe themselves
    if groups:
        _print_groups(client, groups, report.rows)
    else:
        agents = " · ".join(_describe_agent(row, report.limits) for row in report.rows)
        _print_line("today" if days == 1 else f"{days} days", report.total, agents)
        tasks_reply = fetch_usage(["workspace", "task"])
        _print_tasks(client, convert(tasks_reply, UsageList).rows)
    for reason in report.total.unknown:
        output.print_note(f"some usage is unknown: {reason}; see claudebench doctor")
    if report.total.unpriced and "model" not in by:
        output.print_note("some requests have no price; to see their models: claudebench usage --by model")
    print_uncounted(client.budget.get())


def _print_groups(client: TerminalClient, by: list[UsageGroup], rows: list[UsageRow]) -> None:
    """Print a table with a column for each name in `by`, followed by the counts and the cost."""
    workspace_names = short_names(client, [row.group["workspace"] for row in rows] if "workspace" in by else [])
    lines = []
    for row in rows:
        labels = {column: row.group[column] or "-" for column in by}
        if "workspace" in by:
            labels["workspace"] = workspace_names[row.group["workspace"]]
        counts: list[int | str] = [row.requests, row.input, row.cache_read, row.cache_write, row.output]
        if not row.requests:  # the usage is unknown, so zeros would mislead
            counts = [""] * len(counts)
        lines.append((*labels.values(), *counts, row.describe_tokens(), row.describe_cost()))
    output.print_table((*by, "requests", "input", "cache read", "cache write", "output", "tokens", "cost"), lines)


def _print_tasks(client: TerminalClient, rows: list[UsageRow]) -> None:
    """Print the most expensive tasks, each with its workspace, status and text."""
    task_rows = [row for row in rows if row.group["task"]]
    task_rows.sort(key=lambda row: (row.microdollars, row.total), reverse=True)
    workspace_names = short_names(client, [row.group["workspace"] for row in task_rows])
    for row in task_rows[:TASKS_SHOWN]:
        workspace = row.group["workspace"]
        task_id = row.group["task"]
        client.select_workspace(workspace)
        description = "deleted"
        with suppress(NotFound):
            task = client.task.get(task_id)
            description = f"{task.status}: {task.text}"
        _print_line(task_id, row, f"{workspace_names[workspace]}, {description}")


def _print_line(label: str, row: UsageRow, description: str) -> None:
    line = f"{label:<7}  {row.describe_tokens('tokens'):<14}  {row.describe_cost():<13}  {description}"
    output.print_rows([[line.strip()]])


def _describe_agent(row: UsageRow, limits: list[AgentLimit]) -> str:
    """Return an agent's usage and subscription limits: `codex $1.20 (62 % of its 5-hour limit, resets 14:00)`."""
    agent = row.group["agent"]
    name = KNOWN_AGENTS[agent].program if agent in KNOWN_AGENTS else agent
    amount = row.describe_cost(is_brief=True) if row.microdollars else row.describe_tokens("tokens")
    text = f"{name} {amount}"
    for limit in limits:
        if limit.agent == agent:
            time_format = "%H:%M" if limit.minutes <= MINUTES_PER_DAY else "%a %H:%M"
            reset_time = strftime(time_format, localtime(limit.resets_at_ms / 1000))
            text += f" ({limit.describe()}, resets {reset_time})"
    return text
