"""`claudebench delivery`: pauses and starts webhooks, subscribers and schedules."""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Any

import typer

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import OWN_SERVER, Json, TokenFile, Url, example

if TYPE_CHECKING:
    from claudebench.cli.client import Client

POLL_EVERY_S = 0.5

app = create_app()


@app.command(epilog=example("claudebench delivery pause --token-file ./data/token"))
def pause(url: Url = OWN_SERVER, token_file: TokenFile = None, json: Json = False) -> None:
    """Pause the webhooks, subscribers and schedules of all servers.

    Their events wait. Do this before you copy a store by other means than `claudebench backup`.
    """
    from claudebench.cli.client import connect

    answer = connect(url, token_file=token_file).call("system.pause")
    if json:
        output.print_json(answer)
    else:
        output.print_text(f"webhooks, subscribers and schedules are paused: {answer['paused']}")


@app.command(epilog=example("claudebench delivery resume --skip-backlog --token-file ./data/token"))
def resume(
    skip_backlog: Annotated[
        bool, typer.Option("--skip-backlog", help="Start at the newest event, without sending those that wait.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only print what would be sent.")] = False,
    url: Url = OWN_SERVER,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Resume webhooks, subscribers and schedules.

    Needed after `claudebench delivery pause` and after a restore. Prints what will be sent.
    """
    from claudebench.cli.client import connect

    client = connect(url, token_file=token_file)
    answer = client.call("system.resume", skipBacklog=skip_backlog, dryRun=dry_run)
    if json:
        output.print_json(answer)
        return
    state = "paused" if dry_run else "started at the newest event, skipped" if skip_backlog else "started"
    output.print_text(f"{state if answer['paused'] else 'not paused'}: {_describe(answer)}")
    if answer["waiting"] and sys.stderr.isatty() and not (dry_run or skip_backlog):
        with suppress(KeyboardInterrupt):
            _show_progress(client, answer["waiting"])


def _describe(answer: dict[str, Any]) -> str:
    receivers = [
        f"{answer[name]:,} {name.removesuffix('s') if answer[name] == 1 else name}"
        for name in ("webhooks", "subscribers")
        if answer[name]
    ]
    at_least = "" if answer["waitingExact"] else "at least "
    events = "event" if answer["waiting"] == 1 else "events"
    return ", ".join([*receivers, f"{at_least}{answer['waiting']:,} {events} waiting"])


def _show_progress(client: Client, total: int) -> None:
    with output.progress("events sent") as report:
        while waiting := client.call("system.resume", dryRun=True)["waiting"]:
            report(max(0, total - waiting), total)
            time.sleep(POLL_EVERY_S)
