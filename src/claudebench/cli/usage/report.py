"""`claudebench usage`: the tokens that agents have used, and what they cost."""

from __future__ import annotations

from contextlib import suppress
from time import localtime, strftime
from typing import TYPE_CHECKING, Any

import click

from claudebench.cli import output
from claudebench.cli.parsing.options import example, json_option, server_options
from claudebench.cli.screen.pages import short_names
from claudebench.errors import NotFound
from claudebench.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.domains.usage.model import UsageList, UsageRow

GROUPS = ("day", "workspace", "member", "agent", "model", "session", "subagent", "task")
TASKS_SHOWN = 5
DAY_MIN = 1440


@click.command(epilog=example("claudebench usage --by day --by model --days 7"))
@click.option("--by", type=click.Choice(GROUPS), multiple=True, help="Print a row for each of these. Can be repeated.")
@click.option("--days", metavar="N", default=1, help="Number of days up to today, at most 90 [default: 1].")
@server_options
@json_option
def usage(by: tuple[str, ...], days: int, json: bool, **server: Any) -> None:
    """Show the tokens that agents have used in all repositories, and about what they cost."""
    from msgspec import convert

    from claudebench.cli.client import connect
    from claudebench.domains.usage.model import UsageList

    client = connect(**server)
    scope = {"days": days, "allWorkspaces": not server["workspace"]}
    is_local = {"session", "subagent", "task"} & {*by}  # each workspace has its own t-1 and claude-1
    groups = list(dict.fromkeys(("workspace", *by) if is_local else by))
    reply = client.call("usage.list", by=groups or ["agent"], **scope)
    if json:
        output.print_json(reply)
        return
    found = convert(reply, UsageList)
    if groups:
        _print_groups(client, groups, found.rows)
    else:
        agents = " · ".join(_describe_agent(each, found) for each in found.rows)
        _print_line("today" if days == 1 else f"{days} days", found.total, agents)
        _print_tasks(client, convert(client.call("usage.list", by=["workspace", "task"], **scope), UsageList).rows)
    for reason in found.total.unknown:
        output.print_note(f"some usage is unknown: {reason}; see claudebench doctor")
    if found.total.unpriced and "model" not in by:
        output.print_note("some requests have no price; to see their models: claudebench usage --by model")


def _print_groups(client: TerminalClient, by: list[str], rows: list[UsageRow]) -> None:
    places = short_names(client, [each.group for each in rows if "workspace" in by])
    lines = []
    for row in rows:
        names = (places[row.group[each]] if each == "workspace" else row.group[each] or "-" for each in by)
        kinds = (row.requests, row.input, row.cache_read, row.cache_write, row.output) if row.requests else [""] * 5
        lines.append((*names, *kinds, row.describe_tokens(), row.describe_cost()))
    output.print_table((*by, "requests", "input", "cache read", "cache write", "output", "tokens", "cost"), lines)


def _print_tasks(client: TerminalClient, rows: list[UsageRow]) -> None:
    tasks = sorted((each for each in rows if each.group["task"]), key=lambda each: (-each.microdollars, -each.total))
    places = short_names(client, [each.group for each in tasks])
    for row in tasks[:TASKS_SHOWN]:
        client.select_workspace(row.group["workspace"])
        about = "deleted"
        with suppress(NotFound):
            about = "{status}: {text}".format_map(client.call("task.get", id=row.group["task"]))
        _print_line(row.group["task"], row, f"{places[row.group['workspace']]}, {about}")


def _print_line(name: str, row: UsageRow, about: str) -> None:
    output.print_rows([[f"{name:<7}  {row.describe_tokens('tokens'):<14}  {row.describe_cost():<13}  {about}".strip()]])


def _describe_agent(row: UsageRow, found: UsageList) -> str:
    agent = row.group["agent"]
    limits = ""
    for each in (each for each in found.limits if each.agent == agent):
        reset = strftime("%H:%M" if each.minutes <= DAY_MIN else "%a %H:%M", localtime(each.resets_at_ms / 1000))
        limits += f" ({each.describe()}, resets {reset})"
    amount = row.describe_cost().removeprefix("about ") if row.microdollars else row.describe_tokens("tokens")
    return f"{KNOWN_AGENTS[agent].program if agent in KNOWN_AGENTS else agent} {amount}{limits}"
