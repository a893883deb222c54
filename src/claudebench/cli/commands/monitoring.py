"""`claudebench open`, `server metrics` and `server scripts`: the dashboard and the servers' metrics."""

from __future__ import annotations

from io import StringIO
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import click

from claudebench.cli import output
from claudebench.cli.browser import open_browser
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option, with_creating_client, with_global_client
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient


app = create_group("metrics", "claudebench server metrics alerts > claudebench.rules.yml")


@click.command("open", epilog=example("claudebench open"))
@with_global_client
@click.option("--print", "print_only", is_flag=True, help="Print the URL instead of opening it.")
@click.option("--phone", is_flag=True, help="Show a QR code for a phone, which can then read, answer and halt.")
@json_option
def open_page(client: TerminalClient, print_only: bool, phone: bool, json: bool) -> None:
    """Open the dashboard in a web browser.

    The URL signs you in. It contains a code that is valid once, for one minute; with --phone for five.
    """
    login = client.request_login(is_phone=phone)
    url = f"{client.url}/login?code={login['loginCode']}"
    if phone:
        url = f"{_url_for_phone(client.url, login['publicUrl'])}/login#{login['loginCode']}"
    if json:
        output.print_json({"url": url})
    elif print_only:
        output.print_text(url)
    elif phone:
        _print_qr_code(url)
        output.print_text(url)
        output.print_note("scan this within 5 minutes; the phone can then read, answer and halt for 7 days")
    elif open_browser(url):
        output.print_note(f"opened {client.url}/ in your browser")
    else:
        output.print_note("no browser has opened the page; open this address now:")
        output.print_text(url)


def _url_for_phone(client_url: str, public_url: str) -> str:
    """Return a server URL that a phone can reach: the client's if it uses HTTPS, or else the advertised one."""
    from claudebench.base.settings import FILE, LOOPBACK

    url = public_url if public_url and not client_url.startswith("https:") else client_url
    if urlsplit(url).hostname in LOOPBACK:
        raise SettingsError(
            "a phone cannot reach this server; give it an address, such as with: tailscale serve --bg "
            f"{urlsplit(client_url).port}. Then set advertise to that URL in {FILE}, and type: claudebench restart"
        )
    return url


def _print_qr_code(url: str) -> None:
    """Draw the URL in the terminal as a QR code."""
    import segno

    lines = StringIO()
    segno.make_qr(url).terminal(lines, compact=True)
    for line in lines.getvalue().splitlines():
        click.secho(line, fg="bright_white", bg="black")  # a light theme would invert it


@app.command(epilog=example("claudebench server metrics alerts > claudebench.rules.yml"))
def alerts() -> None:
    """Print the alert rules for Prometheus."""
    from claudebench.server.metrics.alerts import rule_file

    output.print_text(rule_file(), end="")


@app.command(epilog=example("claudebench server metrics grafana > claudebench.dashboard.json"))
def grafana() -> None:
    """Print the Grafana dashboard."""
    from claudebench.server.metrics.grafana import dashboard

    output.print_text(dashboard(), end="")


@click.command(epilog=example("claudebench server scripts"))
@with_creating_client
@json_option
def scripts(client: TerminalClient, json: bool) -> None:
    """List the Lua scripts and their latencies on all servers."""
    reply = client.fetch(lambda server: server.system.metrics(scope="fleet"))
    scripts = reply.result.scripts
    missing = reply.result.fleet.missing if reply.result.fleet else []
    if missing:
        output.print_note(f"without the calls of {len(missing)} servers that did not reply: {', '.join(missing)}")
    if json:
        output.print_json([script.json for script in reply.items(lambda metrics: metrics.scripts)])
        return
    rows = (
        (
            script.script,
            script.replaces,
            script.sha[:12],
            script.calls,
            script.p50_ms,
            script.p99_ms,
        )
        for script in scripts
    )
    output.print_table(("script", "replaces", "hash", "calls", "p50 ms", "p99 ms"), rows)
