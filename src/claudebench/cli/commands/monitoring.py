"""`claudebench metrics`: the files with which Prometheus and Grafana watch the servers."""

from __future__ import annotations

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import example

app = create_app()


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
