"""`claudebench lock`: locks with a lease, for programs on any machine."""

from __future__ import annotations

from math import inf
from typing import Annotated, Any

import typer

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.options import OWN_SERVER, TokenFile, Url, Workspace, example
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.errors import SettingsError

MODEL = "claudebench.domains.coordination.locks"
LEASE_MAX_S = 86_400


def print_locks(answer: dict[str, Any]) -> None:
    rows = ((each["name"], each["holder"], f"{each['leaseMs'] / 1000:.0f} s") for each in answer["locks"])
    output.print_table(("lock", "holder", "lease ends in"), rows)
    if answer["total"] > len(answer["locks"]):
        output.print_note(f"{answer['total']} locks are held; these are {len(answer['locks'])} of them")


app = create_app()

add_commands(
    app,
    RequestCommand(
        name="list",
        command="system.lock.list",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        help="Show the held locks and their holders.",
        example="claudebench lock list",
        changes=False,
        show=print_locks,
    ),
    RequestCommand(
        name="release",
        command="system.lock.release",
        request_type=f"{MODEL}:LockRequest",
        help="Release a lock of a holder that cannot do so itself. Its command is stopped.",
        example="claudebench lock release deploy build-1-4711",
        arguments=("name", "instanceId"),
        hidden=("term",),
        show=lambda _: output.print_text("released"),
    ),
)


@app.command(
    "run",
    context_settings={"allow_interspersed_args": False},
    epilog=example("claudebench lock run deploy -- ./deploy.sh"),
)
def run(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name of the lock.")],
    command: Annotated[list[str], typer.Argument(metavar="PROGRAM", help="Program to run, with its arguments.")],
    wait: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="How long to wait for the lock, such as 10m or 0s [default: no limit]."),
    ] = None,
    lease: Annotated[
        str, typer.Option(metavar="TIME", help="How long the lock stays taken if this machine fails.")
    ] = "30s",
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
) -> None:
    """Run a program while no other one, on any machine, has the lock.

    Exits like the program, or with 5 if the lock was not free in time. If the lock is lost, for example because the
    server cannot be reached for too long, the program is stopped before another one can start. It finds the
    fencing token of the lock in CLAUDEBENCH_LOCK_TERM.
    """
    from claudebench.cli.commands import lock_run
    from claudebench.cli.parsing.values import parse_duration

    command = command[command[0] == "--" :]
    if not command or command[0].startswith("-"):
        raise SettingsError(
            "write the options before the name of the lock, and the program after it: "
            "claudebench lock run --wait 10m deploy -- ./deploy.sh"
        )
    lease_s = parse_duration(lease, "--lease").total_seconds()
    if not 1 <= lease_s <= LEASE_MAX_S:
        raise SettingsError(f"--lease cannot be {lease}; use 1s to 24h, such as 30s")
    wait_s = inf if wait is None else parse_duration(wait, "--wait").total_seconds()
    options = lock_run.LockOptions(name, wait_s, lease_s)
    raise typer.Exit(lock_run.run(command, options, url=url, workspace=workspace, token_file=token_file))
