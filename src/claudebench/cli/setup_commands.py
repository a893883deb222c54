"""The top-level commands that set up this machine: `init`, `uninstall`, `status` and `stop`."""

from __future__ import annotations

from pathlib import Path  # noqa: TC003 - typer reads the annotations
from typing import TYPE_CHECKING, Annotated

import typer

from claudebench.cli.parsing.options import DataDir, Json, example

if TYPE_CHECKING:
    from claudebench.agents.setup.server_link import Scope

AgentNames = Annotated[
    list[str] | None,
    typer.Option("--agent", metavar="NAME", help="Only this agent, such as claude-code. Can be repeated."),
]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Only print what would change.")]
Project = Annotated[bool, typer.Option("--project", help="Use the files of this repository instead of your own.")]
Managed = Annotated[
    bool,
    typer.Option("--managed", help="Use the settings of all users, which no repository can switch off. Needs root."),
]


def _scope(*, project: bool, managed: bool) -> Scope:
    return "managed" if managed else "project" if project else "user"


def init(
    agent: AgentNames = None,
    project: Project = False,
    managed: Managed = False,
    server: Annotated[str | None, typer.Option(metavar="URL", help="Use a server on another machine.")] = None,
    token_file: Annotated[
        Path | None, typer.Option("--token-file", metavar="FILE", help="File with the token for --server.")
    ] = None,
    workspace: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Also let this repository share the tasks of a workspace."),
    ] = None,
    service: Annotated[bool, typer.Option("--service", help="Start the server at each login.")] = False,
    no_check: Annotated[bool, typer.Option("--no-check", help="Do not test the server and the real agent.")] = False,
    dry_run: DryRun = False,
    json: Json = False,
) -> None:
    """Guard your coding agents and give them the shared task list.

    Adds hooks and tools to the settings of each installed agent, starts the server and checks the result. Run it again
    after an update. `claudebench uninstall` restores the settings.
    """
    from claudebench.cli.setup import init as setup

    options = setup.InitOptions(
        agents=tuple(agent or ()),
        scope=_scope(project=project, managed=managed),
        server=server,
        token_file=token_file,
        workspace=workspace,
        service=service,
        check=not no_check,
    )
    setup.init(options, dry_run=dry_run, json=json)


def uninstall(
    agent: AgentNames = None,
    project: Project = False,
    managed: Managed = False,
    dry_run: DryRun = False,
    json: Json = False,
) -> None:
    """Restore the settings of the agents. The server and its data stay."""
    from claudebench.cli.setup import uninstall as setup

    setup.uninstall(tuple(agent or ()), _scope(project=project, managed=managed), dry_run=dry_run, json=json)


def status(data_dir: DataDir = None, json: Json = False) -> None:
    """Show the server on this machine. Exits with 3 if none is running."""
    from claudebench.cli.setup import background
    from claudebench.settings import load

    background.show_status(load(data_dir=data_dir).data_dir, json=json, is_default=data_dir is None)


def stop(data_dir: DataDir = None, json: Json = False) -> None:
    """Stop the server on this machine. The agents cannot run commands until it is started again."""
    from claudebench.cli.setup import background
    from claudebench.settings import load

    background.stop(load(data_dir=data_dir).data_dir, json=json, is_default=data_dir is None)


def add_setup_commands(app: typer.Typer) -> None:
    for command in (init, uninstall, status, stop):
        app.command(epilog=example(f"claudebench {command.__name__}"))(command)
