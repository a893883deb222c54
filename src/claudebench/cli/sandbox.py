"""`claudebench sandbox`: what the programs of `claudebench work` may reach."""

from __future__ import annotations

from pathlib import Path

import click

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import example, json_option

app = create_group("sandbox", "claudebench sandbox allow localhost:5432")


@app.command("allow", epilog=example("claudebench sandbox allow localhost:5432 docs.example.com"))
@click.argument(
    "entries",
    metavar="HOST[:PORT]...",
    nargs=-1,
    required=True,
    help="Such as localhost:5432, example.com or '*.example.com'. Without a port, 80 and 443 are meant.",
)
@json_option
def allow(entries: tuple[str, ...], json: bool) -> None:
    """Let this repository's sandboxes reach a host or a port.

    This also applies to sandboxes that are running. The entries are saved as `sandbox_hosts` in projects.toml, where
    you can remove them.
    """
    import asyncio

    from claudebench.base.machine.project import follow_move, projects_file
    from claudebench.cli.caller import require_user
    from claudebench.work.programs.sandbox.allowed_hosts import allow_hosts
    from claudebench.work.worktrees.checkout import open_checkout

    require_user()
    checkout = asyncio.run(open_checkout(Path.cwd()))
    follow_move(checkout.main)
    saved = allow_hosts(checkout.main, entries)
    if json:
        output.print_json({"allowed": saved, "checkout": str(checkout.main)})
        return
    output.print_text(f"all tasks and checks in {checkout.main} can now reach {', '.join(saved)}")
    output.print_note("a task that has failed without it runs again after: claudebench task retry ID")
    output.print_note(f"to undo this, edit sandbox_hosts in {projects_file()}")
