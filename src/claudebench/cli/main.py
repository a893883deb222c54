"""The top-level commands and their options."""

from __future__ import annotations

import signal
import sys
from copy import copy
from pathlib import Path  # noqa: TC003 - typer reads the annotations
from typing import TYPE_CHECKING, Annotated

import typer
from typer.main import get_command

from claudebench import __version__
from claudebench.agents.programs.light_http import DEFAULT_URL
from claudebench.cli import output
from claudebench.cli.output import errors, streams
from claudebench.cli.parsing import completion
from claudebench.cli.parsing.groups import add_command_groups
from claudebench.cli.parsing.options import (
    OWN_SERVER,
    DatabaseUrl,
    DataDir,
    Json,
    RedisUrl,
    TokenFile,
    Url,
    Workspace,
    example,
)
from claudebench.cli.run_commands import add_run_commands
from claudebench.cli.setup_commands import add_setup_commands
from claudebench.cli.trial_commands import add_trial_commands, clean_up_when_terminated
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from typer.models import CommandInfo

app = typer.Typer(
    name=completion.PROGRAM_NAME,
    help="Coordinate coding agents: a task queue, a guard for tool calls, and an audit log.\n\n"
    "Without a command, it shows what all agents do, and asks the questions that wait for you.",
    epilog=example("claudebench up"),
    invoke_without_command=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
)
add_setup_commands(app)
add_command_groups(app)
add_run_commands(app)
INTERRUPTED = 128 + signal.SIGINT

OneWorkspace = Annotated[str, typer.Option("--workspace", metavar="NAME", help="Only the agents of this workspace.")]


def _print_version(requested: bool) -> None:
    if requested:
        output.print_text(f"claudebench {__version__}")
        raise typer.Exit


@app.callback()
def main(
    context: typer.Context,
    version: Annotated[  # noqa: ARG001 - its callback prints it
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version.")
    ] = False,
    url: Url = OWN_SERVER,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Show what the agents do if there is no command."""
    if context.invoked_subcommand is None:
        from claudebench.cli.screen import live

        clean_up_when_terminated()
        live.run(url, token_file, json=json)
        return
    for name in ("url", "token_file", "json"):
        if (source := context.get_parameter_source(name)) and source.name == "COMMANDLINE":
            option = f"--{name.replace('_', '-')}"
            raise typer.BadParameter(
                f"write {option} after the full name of the command, as in claudebench task list {option}"
            )


@app.command("open", epilog=example("claudebench open"))
def open_page(
    url: Url = OWN_SERVER,
    token_file: TokenFile = None,
    print_only: Annotated[bool, typer.Option("--print", help="Print the URL instead of opening it.")] = False,
    json: Json = False,
) -> None:
    """Open the dashboard in a web browser.

    You are signed in as the operator: the URL contains a code that is valid once, for one minute.
    """
    from claudebench.cli import browser
    from claudebench.cli.client import connect

    browser.open_page(connect(url, None, token_file), print_only=print_only, json=json)


@app.command("mcp", epilog=example("claudebench mcp --agent my-agent"))
def serve_tools(
    agent: Annotated[str, typer.Option(help="Name of the agent [default: the name that the client sends].")] = "",
    url: Annotated[str, typer.Option(help="URL of the server.")] = DEFAULT_URL,
    token_file: Annotated[
        str, typer.Option(metavar="FILE", help="File with the token, for a server on another machine.")
    ] = "",
) -> None:
    """Give one agent the task tools, over stdin and stdout.

    MCP clients start this program for each session.
    """
    from claudebench.agents.programs import mcp_stdio  # `entry_point` usually starts it without these imports

    mcp_stdio.main(["--agent", agent, "--url", url, "--token-file", token_file])


@app.command("workspace", epilog=example('curl -s "http://127.0.0.1:7420/w/$(claudebench workspace)/task/list"'))
def show_workspace(json: Json = False) -> None:
    """Print the workspace that commands in this directory use."""
    from claudebench.cli.workspace import default_workspace

    name = default_workspace()
    output.print_json({"workspace": name}) if json else output.print_text(name)


@app.command(epilog=example("claudebench scripts"))
def scripts(
    url: Url = OWN_SERVER, workspace: Workspace = None, token_file: TokenFile = None, json: Json = False
) -> None:
    """List the Lua scripts and their latencies on all servers."""
    from claudebench.cli.client import connect
    from claudebench.cli.scripts import show_scripts

    show_scripts(connect(url, workspace, token_file), json=json)


@app.command(epilog=example("claudebench trace t-403"))
def trace(
    about: Annotated[
        str,
        typer.Argument(metavar="ID", help="A trace, task, tool call, event, command, agent or session [default: all]."),
    ] = "",
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Show what happened to a request, and what it waited for.

    Without ID, it lists the latest requests of all workspaces: running, slow and failed ones first.
    """
    from claudebench.cli.client import connect
    from claudebench.cli.commands import trace as traces

    traces.show(connect(url, workspace, token_file), about, has_workspace=workspace is not None, json=json)


@app.command(epilog=example("claudebench doctor"))
def doctor(url: Url = OWN_SERVER, token_file: TokenFile = None, json: Json = False) -> None:
    """Check the installation and suggest fixes.

    Checks settings, data, disk, port, server, store, clock and packages. Nothing is changed. Exits with 1 if a check
    fails.
    """
    from claudebench.cli.setup.doctor.run import print_checks

    raise typer.Exit(print_checks(url, token_file, json=json))


@app.command(epilog=example("claudebench backup ~/claudebench-2026-03-01.backup"))
def backup(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File to write.")],
    data_dir: DataDir = None,
    redis_url: RedisUrl = None,
    database_url: DatabaseUrl = None,
    force: Annotated[bool, typer.Option("--force", help="Overwrite FILE if it exists.")] = False,
    json: Json = False,
) -> None:
    """Write a backup to one file.

    It contains the store, the SQL record, the audit and the keys, so keep it secret. The server may be running.
    """
    from claudebench.cli.commands import backup as backups
    from claudebench.settings import load

    backups.take_backup(
        file, load(data_dir=data_dir, redis_url=redis_url, database_url=database_url), force=force, json=json
    )


@app.command(epilog=example("claudebench restore ~/claudebench-2026-03-01.backup --data-dir ./data"))
def restore(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="A file written by `claudebench backup`.")],
    data_dir: DataDir = None,
    redis_url: RedisUrl = None,
    database_url: DatabaseUrl = None,
    force: Annotated[
        bool, typer.Option("--force", help="Rename a data directory that is not empty, and restore.")
    ] = False,
    trust: Annotated[
        bool,
        typer.Option(
            "--trust", help="The backup is your own: load it even if the store engine has known security holes."
        ),
    ] = False,
    json: Json = False,
) -> None:
    """Restore a backup into an empty data directory.

    The backup is verified before anything is changed.
    """
    from claudebench.cli.commands import backup as backups
    from claudebench.settings import load

    settings = load(data_dir=data_dir, redis_url=redis_url, database_url=database_url)
    backups.restore_backup(file, settings, force=force, trust=trust, json=json)


@app.command(epilog=example('claudebench halt "wrong branch, wait for me"'))
def halt(
    reason: Annotated[
        list[str] | None, typer.Argument(metavar="REASON", help="What the agents read.", show_default=False)
    ] = None,
    workspace: OneWorkspace = "",
    url: Url = OWN_SERVER,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Stop all agents at once, until you run `claudebench resume`.

    Every tool call is denied. Commands that already run continue. Tasks keep their owners, and nobody gets a new one.
    """
    from claudebench.cli.client import connect
    from claudebench.cli.commands import agent as halts

    halts.halt(connect(url, token_file=token_file), " ".join(reason or ()), workspace, json=json)


@app.command(epilog=example("claudebench resume"))
def resume(
    workspace: OneWorkspace = "", url: Url = OWN_SERVER, token_file: TokenFile = None, json: Json = False
) -> None:
    """Let the agents work again after `claudebench halt`."""
    from claudebench.cli.client import connect
    from claudebench.cli.commands import agent as halts

    halts.resume(connect(url, token_file=token_file), workspace, json=json)


@app.command("completion", epilog=example("claudebench completion bash --install"))
def complete(
    shell: Annotated[
        str,
        typer.Argument(
            metavar="|".join(completion.SHELLS), help="Name of the shell.", autocompletion=lambda: completion.SHELLS
        ),
    ],
    install: Annotated[bool, typer.Option("--install", help="Install the script instead of printing it.")] = False,
) -> None:
    """Print or install the completion script of a shell."""
    completion.print_or_install(shell, install=install)


add_trial_commands(app)


def _select_command(name: str) -> typer.Typer:
    """Return the app with this command alone, if there is one. Building the options of all takes 40 ms of CPU."""
    selected = copy(app)
    selected.registered_commands = [each for each in app.registered_commands if _command_name(each) == name]
    selected.registered_groups = [each for each in app.registered_groups if each.name == name]
    return selected if selected.registered_commands or selected.registered_groups else app


def _command_name(command: CommandInfo) -> str | None:
    return command.name or getattr(command.callback, "__name__", None)


def run() -> None:
    """Run the command line. Errors are printed on one line and set the exit code."""
    streams.prepare()
    try:
        completion.enable_if_requested()
        command = get_command(_select_command("".join(sys.argv[1:2])))
        code = command.main(prog_name=completion.PROGRAM_NAME, standalone_mode=False)
        sys.stdout.flush()
    except (BrokenPipeError, SystemExit) as error:
        if isinstance(error, SystemExit) and not isinstance(error.__context__, BrokenPipeError):
            raise
        # The reader of the output has ended, as in `claudebench task list | head -1`. Typer makes this a SystemExit.
        streams.exit_by_signal(signal.SIGPIPE)
    except KeyboardInterrupt:
        streams.exit_with(INTERRUPTED)
    except typer.TyperException as error:
        streams.exit_with(error.exit_code, errors.format_usage_error(error))
    except ClaudeBenchError as error:
        streams.exit_with(errors.exit_code(error), f"claudebench: {errors.format_error(error)}")
    except OSError as error:
        streams.exit_with(errors.FAILED, f"claudebench: {errors.format_os_error(error)}")
    except RuntimeError as error:
        if "home directory" not in str(error):
            raise
        streams.exit_with(
            errors.USAGE, "claudebench: this user has no home directory; set HOME, or use a path without ~"
        )
    streams.exit_with(code)
