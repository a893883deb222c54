"""The commands that run until they are interrupted: the server and a worker."""

from __future__ import annotations

import gc
import sys
from typing import Annotated

import typer

from claudebench.cli.parsing.options import (
    OWN_SERVER,
    DatabaseUrl,
    DataDir,
    Json,
    RedisUrl,
    TextCommand,
    TokenFile,
    Url,
    Workspace,
    example,
)
from claudebench.errors import SettingsError

# -- claudebench up

Host = Annotated[str | None, typer.Option(help="Address to listen on [default: 127.0.0.1].")]
Port = Annotated[
    str | None, typer.Option(metavar="PORT", help="Port to listen on; 0 selects a free port [default: 7420].")
]
Advertise = Annotated[
    str | None, typer.Option(metavar="URL", help="URL at which other machines reach this server [default: its own].")
]
DefaultWorkspace = Annotated[str | None, typer.Option(help="Workspace of requests that name none [default: default].")]
Durability = Annotated[
    str | None, typer.Option(help="When writes reach the disk: everysec or always [default: everysec].")
]
Limits = Annotated[str | None, typer.Option(help="Rate limits and loop detection, on or off [default: on].")]
Notify = Annotated[
    str | None,
    typer.Option(help="Notify you when a question of an agent has waited for 20 s, on or off [default: off]."),
]
RetainDays = Annotated[
    str | None,
    typer.Option(metavar="DAYS", help="Days to keep finished tasks and handled events, 1 to 3650 [default: 7]."),
]
PriorityAging = Annotated[
    str | None,
    typer.Option(metavar="POINTS", help="Priority that a waiting task gains per minute, 0 to 100 [default: 1]."),
]
MaxMemory = Annotated[str | None, typer.Option(help="Memory limit of the embedded store, such as 512mb.")]
RulesFile = Annotated[
    str | None, typer.Option(metavar="FILE", help="Additional guard rules; reloaded when the file changes.")
]
Apps = Annotated[
    str | None,
    typer.Option(
        metavar="APPS",
        help="Python files or installed modules to load, comma-separated, with @handler, @on and @hook functions.",
    ),
]
WebhookAllowedHosts = Annotated[
    str | None,
    typer.Option(metavar="HOSTS", help="Private hosts and networks that webhooks may reach, comma-separated."),
]
LogFile = Annotated[str | None, typer.Option(metavar="FILE", help="Write the log there once the server is ready.")]
Detach = Annotated[bool, typer.Option("--detach", "-d", help="Run in the background, and return when ready.")]


def up(
    host: Host = None,
    port: Port = None,
    advertise: Advertise = None,
    data_dir: DataDir = None,
    redis_url: RedisUrl = None,
    database_url: DatabaseUrl = None,
    workspace: DefaultWorkspace = None,
    durability: Durability = None,
    limits: Limits = None,
    notify: Notify = None,
    retain_days: RetainDays = None,
    priority_aging: PriorityAging = None,
    max_memory: MaxMemory = None,
    rules_file: RulesFile = None,
    app: Apps = None,
    webhook_allowed_hosts: WebhookAllowedHosts = None,
    log_file: LogFile = None,
    detach: Detach = False,
    json: Json = False,
) -> None:
    """Run the server until it is interrupted, or in the background."""
    gc.disable()  # until `serve` has imported the server, as in `entry_point`
    _import_structlog()
    from claudebench.cli.workspace import current_workspace
    from claudebench.settings import load

    current_workspace()  # reports what is ignored; the workspace itself is for the commands that call a server
    settings = load(
        host=host,
        port=port,
        advertise=advertise,
        data_dir=data_dir,
        redis_url=redis_url,
        database_url=database_url,
        workspace=workspace,
        durability=durability,
        limits=limits,
        notify=notify,
        retain_days=retain_days,
        priority_aging=priority_aging,
        max_memory=max_memory,
        rules_file=rules_file,
        app=app,
        webhook_allowed_hosts=webhook_allowed_hosts,
        log_file=log_file,
    )
    if rules_file and not settings.rules_file.exists():  # the default file is optional
        raise SettingsError(f"--rules-file {settings.rules_file} does not exist; create it, or correct the path")
    if detach:
        from claudebench.cli.setup import background

        background.start_detached(settings.data_dir, json=json)
    else:
        from claudebench.server import run

        run.run(settings, json=json)


def _import_structlog() -> None:
    """Import structlog without rich, which its development renderer would load: 80 ms of CPU."""
    is_loaded = "rich" in sys.modules
    if not is_loaded:
        sys.modules["rich"] = None  # type: ignore[assignment]  # makes `import rich` raise ImportError
    import structlog  # noqa: F401 - the import is the purpose

    if not is_loaded:
        del sys.modules["rich"]


# -- claudebench worker

Program = Annotated[
    list[str],
    typer.Argument(
        metavar="PROGRAM",
        help="Program to run for each task. {id}, {text} and {description} in arguments are replaced.",
    ),
]
Concurrency = Annotated[int | None, typer.Option(min=1, max=100, help="Number of programs at once [default: 1].")]
MinPrograms = Annotated[
    int | None,
    typer.Option("--min", min=1, max=100, help="Number of programs at once with which --max begins [default: 1]."),
]
MaxPrograms = Annotated[
    int | None,
    typer.Option("--max", min=1, max=100, help="Allow one more every 10 seconds while tasks wait, up to this."),
]
Roles = Annotated[str, typer.Option(metavar="A,B", help="Roles of this worker. It also gets tasks that need no role.")]
Types = Annotated[str, typer.Option(metavar="A,B", help="Only tasks of these types, instead of those without a type.")]
WorkerName = Annotated[str, typer.Option(help="Start of the name under which the worker is registered.")]
TimeLimit = Annotated[
    str | None,
    typer.Option(metavar="TIME", help="Time limit of a program, such as 30m or 2h. Exceeding it fails the attempt."),
]
Worktree = Annotated[bool, typer.Option("--worktree", help="Run each task in a Git worktree with a branch of its own.")]
UntilEmpty = Annotated[
    bool,
    typer.Option("--until-empty", help="Exit when no task is left for this worker; with 1 if a program failed."),
]


def work(
    command: Program,
    concurrency: Concurrency = None,
    min_: MinPrograms = None,
    max_: MaxPrograms = None,
    roles: Roles = "",
    types: Types = "",
    name: WorkerName = "worker",
    timeout: TimeLimit = None,
    worktree: Worktree = False,
    until_empty: UntilEmpty = False,
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    json: Json = False,
) -> None:
    """Run a program for each task, such as a coding agent.

    No shell is involved. The program can read the task from stdin as JSON. Exit code 0 completes the task with the end
    of the output as its result, 75 returns it to the queue for a while, and any other one is a
    failed attempt.
    """
    from claudebench.cli.commands import worker

    options = worker.WorkerOptions(
        name=name,
        roles=list(filter(None, roles.split(","))),
        types=list(filter(None, types.split(","))),
        programs=_number_of_programs(concurrency, min_, max_),
        timeout_s=_time_limit_s(timeout),
        has_worktrees=worktree,
        is_until_empty=until_empty,
    )
    raise typer.Exit(worker.run(command, options, json=json, url=url, workspace=workspace, token_file=token_file))


def _number_of_programs(concurrency: int | None, min_: int | None, max_: int | None) -> tuple[int, int]:
    """Return the smallest and the largest number of programs at once."""
    if concurrency and (min_ or max_):
        raise SettingsError("use either --concurrency, or --min and --max")
    least = concurrency or min_ or 1
    if max_ and max_ < least:
        raise SettingsError("--max must not be smaller than --min")
    return least, max(least, max_ or 0)


def _time_limit_s(timeout: str | None) -> float | None:
    from claudebench.cli.parsing.values import parse_duration

    if timeout is None:
        return None
    limit_s = parse_duration(timeout, "--timeout").total_seconds()
    if limit_s == 0:
        raise SettingsError("--timeout 0 would end each program at once; omit it for no limit")
    return limit_s


def add_run_commands(app: typer.Typer) -> None:
    app.command(
        cls=TextCommand,
        epilog=example("claudebench up --data-dir ./data --durability always"),
    )(up)
    app.command(
        "worker",
        context_settings={"allow_interspersed_args": False},
        epilog=example("claudebench worker --worktree -- claude -p {text}"),
    )(work)
