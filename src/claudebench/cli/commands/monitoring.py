"""`claudebench open`, `metrics` and `scripts`: the dashboard, and the figures of the servers."""

from __future__ import annotations

import webbrowser
from typing import TYPE_CHECKING

import click

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, with_creating_client, with_global_client

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

app = create_group("metrics", "claudebench metrics alerts > claudebench.rules.yml")


@click.command("open", epilog=example("claudebench open"))
@with_global_client
@click.option("--print", "print_only", is_flag=True, help="Print the URL instead of opening it.")
@json_option
def open_page(client: TerminalClient, print_only: bool, json: bool) -> None:
    """Open the dashboard in a web browser.

    You are signed in as the operator: the URL contains a code that is valid once, for one minute.
    """
    url = client.browser_url()
    if json:
        output.print_json({"url": url})
    elif print_only:
        output.print_text(url)
    elif webbrowser.open(url):
        output.print_note(f"opened {client.url}/ in your browser")
    else:
        output.print_note("no browser was found; open this address within a minute:")
        output.print_text(url)


@app.command(epilog=example("claudebench metrics alerts > claudebench.rules.yml"))
def alerts() -> None:
    """Print the alert rules for Prometheus."""
    from claudebench.server.metrics.alerts import rule_file

    output.print_text(rule_file(), end="")


@app.command(epilog=example("claudebench metrics grafana > claudebench.dashboard.json"))
def grafana() -> None:
    """Print the Grafana dashboard."""
    from claudebench.server.metrics.grafana import dashboard

    output.print_text(dashboard(), end="")


@click.command(epilog=example("claudebench scripts"))
@with_creating_client
@json_option
def scripts(client: TerminalClient, json: bool) -> None:
    """List the Lua scripts and their latencies on all servers."""
    metrics = client.call("system.metrics", scope="fleet")
    scripts, missing = metrics["scripts"], metrics["fleet"]["missing"]
    if missing:
        output.print_note(f"without the calls of {len(missing)} servers that did not reply: {', '.join(missing)}")
    if json:
        output.print_json(scripts)
        return
    rows = (
        (each["script"], each.get("replaces"), each["sha"][:12], each["calls"], each.get("p50Ms"), each.get("p99Ms"))
        for each in scripts
    )
    output.print_table(("script", "replaces", "hash", "calls", "p50 ms", "p99 ms"), rows)
