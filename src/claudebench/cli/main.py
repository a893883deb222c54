"""The commands of `claudebench`, and the function that runs a command line.

Each command is defined in the module named by its `lazy` entry. A command returns its exit code, or None for 0.
"""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import click
from click.exceptions import Exit

from claudebench import __version__
from claudebench.agents.programs.light_http import DEFAULT_URL
from claudebench.cli import output
from claudebench.cli.output import errors, streams
from claudebench.cli.parsing.groups import SectionedGroup, create_group, lazy
from claudebench.cli.parsing.options import (
    COMPLETE_VARIABLE,
    NO_WRAP,
    PROGRAM_NAME,
    example,
    json_option,
    token_file_option,
    url_option,
)
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from pathlib import Path

INTERRUPTED = 128 + signal.SIGINT
# The commands that `claudebench --help` lists. `claudebench help all` lists the rest.
FIRST_HELP = frozenset({
    "task", "agent", "approval", "open", "halt", "resume", "undo", "guard", "init", "demo", "up", "status", "stop",
    "doctor", "uninstall", "work", "review", "restart",
})  # fmt: skip
EPILOG = f"""{NO_WRAP}\
The server:   worker, event, coordinate, fleet, server, data, command, bench
All commands: claudebench help all
One command:  claudebench help task create"""
# The commands that do not warn about a server that still runs an older version. A worker refuses it.
WITHOUT_UPDATE_NOTE = frozenset({"init", "restart", "stop", "uninstall", "help", "config", "work", "worker"})


@click.group(
    PROGRAM_NAME,
    cls=SectionedGroup,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog=EPILOG,
)
@click.version_option(__version__, message="claudebench %(version)s", help="Print the version.")
@url_option
@token_file_option
@json_option
@click.pass_context
def app(context: click.Context, url: str, token_file: Path | None, json: bool) -> None:
    """ClaudeBench is a Redis-first, event-driven coordination server for coding agents.

    It turns a backlog into checked commits.

    Without a command, it shows what all agents do, and lets you answer their approval requests.
    """
    if context.invoked_subcommand not in WITHOUT_UPDATE_NOTE:
        _report_old_server()
    if context.invoked_subcommand is None:
        from claudebench.cli.screen import live

        streams.clean_up_when_terminated()
        live.run(url, token_file, json=json)
        return
    for name in ("url", "token_file", "json"):
        if context.get_parameter_source(name) is click.ParameterSource.COMMANDLINE:
            option = f"--{name.replace('_', '-')}"
            raise click.UsageError(
                f"write {option} after the full name of the command, as in claudebench task list {option}"
            )


def _report_old_server() -> None:
    """Warn if the user's own server was started before an update, unless the command uses another server."""
    options = {word.partition("=")[0] for word in sys.argv}
    if os.environ.get("CLAUDEBENCH_URL") or options & {"--url", "--data-dir", "--help", "-h"}:
        return
    from claudebench.base.machine.lock_file import describe_old_server
    from claudebench.base.settings import load

    with suppress(ClaudeBenchError):  # the command itself reports invalid settings
        if difference := describe_old_server(load().data_dir):
            output.print_note(f"{difference}; to finish the update, type: claudebench restart")


@click.command("help", epilog=example("claudebench help task create"))
@click.argument("names", metavar="[all|COMMAND...]", nargs=-1, help="A command, or `all` for the list of all commands.")
@click.pass_context
def show_help(context: click.Context, names: tuple[str, ...]) -> None:
    """Show the help of a command, or list all commands."""
    context = context.find_root()
    if names == ("all",):
        app.listed = None
        names = ()
    for name in names:
        if isinstance(context.command, click.Group):
            _, command, _ = context.command.resolve_command(context, [name])
            assert command
            context = click.Context(command, parent=context, info_name=name)
    output.print_text(context.get_help())


@click.command("mcp", epilog=example("claudebench mcp --agent my-agent"))
@click.option("--agent", default="", help="Name of the agent [default: the name that the client sends].")
@click.option("--url", default=DEFAULT_URL, show_default=True, help="URL of the server.")
@click.option("--token-file", metavar="FILE", default="", help="File with the token, for a server on another machine.")
def serve_tools(agent: str, url: str, token_file: str) -> None:
    """Give one agent the task tools, over stdin and stdout.

    MCP clients start this program for each session.
    """
    from claudebench.agents.programs import mcp_stdio  # `entry_point` usually starts it without these imports

    mcp_stdio.main(["--agent", agent, "--url", url, "--token-file", token_file])


coordinate = create_group(
    "coordinate",
    "claudebench coordinate lock run deploy -- ./deploy.sh",
    "Use locks, shared state, votes and batches in scripts.",
)
coordinate.add_section(
    "Commands",
    lazy("lock", "commands.lock", "Let one program at a time do something, on any machine."),
    lazy("state", "commands.coordination", "Share small values between instances."),
    lazy("vote", "commands.coordination", "Decide something by a majority."),
    lazy("batch", "commands.batch", "Run a command once for each line of a file."),
)

server = create_group(
    "server", "claudebench server trace t-17", "Inspect and tune a server: traces, limits and strategies."
)
server.add_section(
    "Commands",
    lazy("trace", "commands.trace", "Show what happened to a request, and what it waited for."),
    lazy("limit", "commands.resilience", "Show and set rate limits."),
    lazy("circuit", "commands.resilience", "Show, open and close circuit breakers."),
    lazy("pattern", "commands.pattern", "Show and switch a component's strategy."),
    lazy("metrics", "commands.monitoring", "Print alert rules for Prometheus and a dashboard for Grafana."),
    lazy("scripts", "commands.monitoring", "List the Lua scripts and their latencies on all servers."),
)

data = create_group("data", "claudebench data backup monday.backup", "Back up, restore and verify the server's data.")
data.add_section(
    "Commands",
    lazy("backup", "commands.backup", "Write a backup to one file."),
    lazy("restore", "commands.backup", "Restore a backup into an empty data directory."),
    lazy("audit", "commands.audit", "Read and verify the audit log. Needs the operator token."),
    lazy("record", "commands.record", "Check and rebuild the SQL record, a copy of tasks and events."),
    lazy("loss", "commands.record", "Show what the store has lost, and accept it. Needs the operator token."),
)

app.listed = FIRST_HELP
app.add_section(
    "Daily work",
    lazy("task", "commands.task", "Create tasks, follow them, and do them."),
    lazy("work", "commands.worker", "Let agents do the tasks, and land them in a merge queue."),
    lazy("review", "commands.review", "Read the work of agents, then merge or reject it."),
    lazy("undo", "undo", "Undo what a call, an agent or a task did to your files."),
    lazy("agent", "commands.agent", "Show what the agents do, and write to one."),
    lazy("approval", "commands.approval", "Allow or deny agents' calls. Needs the operator token."),
    lazy("open", "commands.monitoring", "Open the dashboard in a web browser."),
    lazy("halt", "commands.agent", "Stop all agents at once."),
    lazy("resume", "commands.agent", "Let the agents work again after a halt."),
    lazy("budget", "usage.budget", "Limit what agents spend per task and per day."),
    lazy("usage", "usage.report", "Show the tokens that agents have used, and what they cost."),
    lazy("guard", "guard", "Explain how the guard decides, and change its rules."),
    lazy("sandbox", "sandbox", "Let sandboxed programs reach a host or a port."),
    show_help,
)
app.add_section(
    "Setup",
    lazy("init", "setup.init", "Guard your coding agents and give them the shared task list."),
    lazy("member", "setup.team", "Share this server with other people."),
    lazy("join", "setup.join", "Use a shared server for your agents and all commands."),
    lazy("demo", "commands.bench", "Watch scripted agents do a backlog, or tour the server."),
    lazy("up", "setup.up", "Start the server."),
    lazy("status", "setup.background", "Show the server and the background runs."),
    lazy("logs", "setup.logs", "Print the log of the server or of a background run."),
    lazy("restart", "setup.restart", "Restart the server, and finish an update."),
    lazy("stop", "setup.background", "Stop the server on this machine."),
    lazy("doctor", "setup.doctor.run", "Check the installation and suggest fixes."),
    lazy("uninstall", "setup.init", "Restore your agents' settings."),
    lazy("config", "setup.config", "Show settings and the workspace, or set up tab completion."),
    serve_tools,
)
app.add_section(
    "Automate",
    lazy("worker", "commands.worker", "Run a program for each task."),
    lazy("schedule", "commands.schedule", "Create tasks at given times."),
    lazy("event", "commands.event", "Read the event log, and send events to webhooks."),
    coordinate,
)
app.add_section(
    "Operate",
    server,
    data,
    lazy("fleet", "commands.fleet", "Show servers and workers, and run failure drills."),
)
app.add_section(
    "Develop",
    lazy("command", "commands.command", "List and call the API's commands, or add your own."),
    lazy("bench", "commands.bench", "Measure the throughput and latency of a fresh server."),
)


def _invoke() -> int:
    """Run the command and return its exit code. `app.main` would hide Ctrl-C and a closed pipe behind the code 1."""
    if instruction := os.environ.get(COMPLETE_VARIABLE):
        from click.shell_completion import shell_complete

        return shell_complete(app, {}, PROGRAM_NAME, COMPLETE_VARIABLE, instruction)
    try:
        with app.make_context(PROGRAM_NAME, sys.argv[1:]) as context:
            return int(app.invoke(context) or 0)
    except Exit as error:
        return error.exit_code


def run() -> None:
    """Run the command line. Errors are printed on one line and set the exit code."""
    streams.prepare()
    try:
        code = _invoke()
        sys.stdout.flush()
    except BrokenPipeError:  # the reader of the output has ended, as in `claudebench task list | head -1`
        streams.exit_by_signal(signal.SIGPIPE)
    except (KeyboardInterrupt, click.Abort):  # click raises this in a prompt
        streams.exit_with(INTERRUPTED)
    except click.ClickException as error:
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
