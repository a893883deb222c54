"""The options of `claudebench work` and `claudebench worker`. `work/runner/worker.py` runs the worker."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from claudebench.base.machine.build import RESTART
from claudebench.base.machine.forge_tokens import withhold_tokens
from claudebench.base.machine.lock_file import describe_old_server
from claudebench.base.machine.membership import find_membership
from claudebench.base.machine.project import follow_move, load_sandbox_settings
from claudebench.base.secrets.redaction import mask_text
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.caller import current_workspace, require_user, worktree_prefix
from claudebench.cli.client import connect, find_user_token
from claudebench.cli.detached.agent_start import admit_agent, leave_agent
from claudebench.cli.detached.process import DetachedRun, run_detached
from claudebench.cli.parsing.options import example, json_option, server_options
from claudebench.cli.parsing.values import parse_duration
from claudebench.cli.screen.project_dialogue import TerminalDialogue
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.async_client import AsyncClient
from claudebench.errors import SettingsError
from claudebench.work.background_runs import find_run_folder
from claudebench.work.git.command import GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.presets.unattended import (
    describe_accounts,
    find_programs,
    list_version_problems,
    require_guard,
    wrap_command,
)
from claudebench.work.programs.program import CannotConfine, Unguarded
from claudebench.work.programs.sandbox.server_route import ServerOpenToSandbox, connect_sandboxes
from claudebench.work.progress import ProgressEvent, ProgressKind
from claudebench.work.runner.project.choice import ProjectChoice, ProjectChooser, ProjectOptions, require_confirmed
from claudebench.work.runner.project.sandbox_choice import (
    SANDBOX_OFF,
    choose_sandbox,
    describe_sandbox,
    is_work_sandboxed,
    leave_sandbox,
)
from claudebench.work.runner.project.target_change import require_target_name
from claudebench.work.runner.worker import AGENT_TIMEOUT_H, WorkerPlan, run_worker
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.hooks.discovery import list_off_switches
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.base.machine.project import SandboxSettings
    from claudebench.work.programs.program import Program
    from claudebench.work.runner.forge_plan import ForgePlan
    from claudebench.work.worktrees.checkout import Checkout

OPEN_PULL_REQUESTS_MAX = 5
UNREPEATED_OPTIONS = frozenset({"setup", "check", "parallel_checks", "sandbox", "target", "remote", "repair", "json"})
"""The options of `work` that are saved with the project, or concern only one run."""


class WorkerOptions(NamedTuple):
    """The options of both commands, as they were typed."""

    concurrency: int | None
    until_empty: bool
    json: bool
    min_: int | None = None
    max_: int | None = None
    roles: str = ""
    types: str = ""
    timeout: str | None = None
    setup: str | None = None
    check: str | None = None
    parallel_checks: int | None = None
    remote: str | None = None
    target: str | None = None
    budget: str | None = None
    repair: str | None = None
    from_: str = ""
    sandbox: bool | None = None
    issues: str | None = None
    pull_requests: bool = False
    max_pull_requests: int | None = None
    is_for_agent: bool = False


class ServerOptions(NamedTuple):
    """Where the server is. The defaults are the user's own server, and the repository's workspace."""

    url: str = ""
    workspace: str | None = None
    token_file: Path | None = None


agent_option = click.option(
    "--agent",
    "names",
    metavar="AGENT[:MODEL]",
    multiple=True,
    help="Use only this agent, such as codex or claude:haiku. Repeatable.",
)
from_option = click.option(
    "--from", "from_", metavar="A,B", default="", help="Also run the tasks of these members, of `owner`, or of `all`."
)


def _parse_parallel_checks(_context: click.Context, _option: click.Parameter, value: str | None) -> int | None:
    if value is None:
        return None
    if value == "auto":
        return 0
    if not value.isdecimal() or int(value) < 1:
        raise click.BadParameter(f"{value!r} is no number of checks. Pass 1 or more, or auto.")
    return int(value)


@contextmanager
def _explaining_failures() -> Iterator[None]:
    """Add the user's next step to an error of git or of the system."""
    try:
        yield
    except BrokenPipeError:  # the reader of the output has ended, which is no failure
        raise
    except (GitError, OSError) as error:
        raise SettingsError(explain_failure(error)) from None


@click.command(context_settings={"allow_interspersed_args": False}, epilog=example("claudebench work --agents 3"))
@click.argument(
    "command",
    metavar="[-- PROGRAM...]",
    nargs=-1,
    help="Program to run instead of the installed agents. {id}, {text} and {description} in arguments are replaced.",
)
@click.option("--agents", "concurrency", type=click.IntRange(1, 100), help="Number of agents at once [default: 1].")
@agent_option
@click.option("--setup", metavar="CMD", help="Command that prepares a new worktree. Saved once it has passed.")
@click.option(
    "--check",
    metavar="CMD",
    help="Command that each change must pass, '' for none, or `ask` to choose again. Saved once it has passed.",
)
@click.option(
    "--parallel-checks",
    metavar="N|auto",
    callback=_parse_parallel_checks,
    help="Number of checks at once, or `auto` to find out whether up to 4 work [default: auto]. It is remembered.",
)
@click.option(
    "--sandbox/--no-sandbox",
    default=None,
    help="Whether programs can change only their worktree [default: yes, if bubblewrap works]. It is remembered.",
)
@click.option(
    "--target",
    metavar="BRANCH",
    help="Branch for which the work is meant [default: yours at the first run]. It is remembered.",
)
@click.option("--remote", metavar="NAME", help="Git remote on which several machines land work. It is remembered.")
@click.option(
    "--issues", metavar="LABEL", help="Take tasks from the issues with this label on GitHub, Gitea or Forgejo."
)
@click.option(
    "--pull-requests", is_flag=True, help="Open a pull request for each task, and respond to its CI and reviews."
)
@click.option(
    "--max-pull-requests",
    metavar="N",
    type=click.IntRange(1, 100),
    help=f"Number of pull requests that are open at once [default: {OPEN_PULL_REQUESTS_MAX}].",
)
@click.option(
    "--timeout",
    metavar="TIME",
    default=f"{AGENT_TIMEOUT_H}h",
    show_default=True,
    help="Time limit of one run of an agent.",
)
@click.option(
    "--budget", metavar="AMOUNT", help="Stop when the agents have used this much, such as 10usd or 5M tokens."
)
@click.option(
    "--repair",
    metavar="[ID]",
    is_flag=False,
    flag_value="",
    help="If the check fails on your branch, let an agent fix that first: as this task, or as a new one.",
)
@click.option(
    "--until-empty", is_flag=True, help="Exit when nothing can run any more; with 1 unless everything has landed."
)
@click.option("--detach", is_flag=True, help="Continue in the background once the run has started.")
@click.option("--stop", is_flag=True, help="Stop this repository's background run.")
@from_option
@server_options
@json_option
@click.pass_context
def work(
    context: click.Context,
    /,
    command: tuple[str, ...],
    names: tuple[str, ...],
    detach: bool,
    stop: bool,
    url: str,
    workspace: str | None,
    token_file: Path | None,
    **options: Any,
) -> int:
    """Let agents do the tasks, and land their changes through a merge queue.

    Each task gets a Git worktree. The merge queue runs the check on the task's change, on top of all landed work. If it
    passes, the change lands on claudebench/landed as one commit. If not, it goes back to the agent. Your own checkout
    changes only with `claudebench review merge`. With --pull-requests, each task gets a pull request instead.
    """
    # `options` holds the remaining command-line options, which are the fields of `WorkerOptions`.
    require_user()
    is_for_agent = admit_agent(context)
    worker_options = WorkerOptions(**options, is_for_agent=is_for_agent)
    if stop:
        if detach:
            raise click.UsageError("Use either --detach or --stop.")
        return _stop_background_run(json=worker_options.json)
    if _uses_forge(worker_options):
        withhold_tokens()
    server = ServerOptions() if is_for_agent else ServerOptions(url, workspace, token_file)
    run = partial(_run_backlog, command, names, server, worker_options)
    if detach or is_for_agent:  # an agent's run must not be a part of its session
        return run_detached(run, is_for_agent=is_for_agent, json=worker_options.json)
    return run(None)


def _stop_background_run(*, json: bool) -> int:
    was_running = find_run_folder(load().data_dir).stop(output.print_note)
    if json:
        output.print_json({"stopped": was_running})
    else:
        output.print_text("stopped" if was_running else "this repository has no background run")
    return 0


@_explaining_failures()
def _run_backlog(
    command: Sequence[str],
    names: Sequence[str],
    server: ServerOptions,
    worker_options: WorkerOptions,
    detached: DetachedRun | None,
) -> int:
    """Prepare and run the worker of `claudebench work`, and return the exit code."""
    url, workspace, token_file = server
    programs = _choose_programs(command, names)
    checkout = _open_checkout(worker_options)
    if worker_options.is_for_agent:
        leave_agent()
        require_confirmed(checkout.main)
    uses_forge = _uses_forge(worker_options)
    _show_accounts(programs, worker_options)
    forge = _plan_forge(checkout, worker_options, _read_user_token(url, token_file)) if uses_forge else None
    dialogue = TerminalDialogue(json=worker_options.json)
    sandbox = choose_sandbox(
        checkout.main, dialogue, option=worker_options.sandbox, takes_issues=bool(worker_options.issues)
    )
    _show_sandbox(sandbox, worker_options)
    client = _connect(url, workspace, token_file)
    programs = _keep_guarded(programs, client.url)
    if sandbox.sandbox:
        try:
            connect_sandboxes(client.url)
            programs = _keep_confinable(programs, are_named=bool(names))
        except (ServerOpenToSandbox, CannotConfine) as error:
            leave_sandbox(checkout.main, dialogue, str(error))
            sandbox = load_sandbox_settings(checkout.main)
            _show_sandbox(sandbox, worker_options)
    worker_options = worker_options._replace(sandbox=sandbox.sandbox)
    plan = _create_plan(worker_options, programs)
    prefix = worktree_prefix(client.workspace, plan.agent_names)
    choice = _choose_project(checkout, worker_options, AsyncClient(**client.options()), programs, forge)
    plan = replace(plan, worktrees=Worktrees(checkout, choice.project, prefix), choice=choice, forge=forge)
    if not worker_options.is_for_agent:  # the user has not chosen an agent's options
        _record_start(click.get_current_context())
    if detached:
        plan = replace(plan, name="background", is_background=True)
        return _start(client, plan, detached.display, detached)
    return _start(client, plan, WorkerDisplay(json=worker_options.json))


def _record_start(context: click.Context) -> None:
    """Remember the command line that repeats this run, for all later advice to start work."""
    words = ["claudebench", "work"]
    for name, value in context.params.items():
        is_typed = context.get_parameter_source(name) is click.ParameterSource.COMMANDLINE
        if not is_typed or name in UNREPEATED_OPTIONS or name == "command":
            continue
        option = next(parameter.opts[0] for parameter in context.command.params if parameter.name == name)
        for item in value if isinstance(value, tuple) else (value,):
            words += [option] if item is True else [option, str(item)]
    if program := context.params["command"]:
        words += ["--", *program]
    line = " ".join([*list_off_switches(), shlex.join(words)])
    with suppress(OSError, SettingsError):  # the run does not need it
        find_run_folder(load().data_dir).record_start(mask_text(line))


@click.command(
    context_settings={"allow_interspersed_args": False},
    epilog=example("claudebench worker -- ./resize.sh {text}"),
)
@click.argument(
    "command",
    metavar="[PROGRAM...]",
    nargs=-1,
    help="Program to run for each task. {id}, {text} and {description} in arguments are replaced.",
)
@agent_option
@click.option("--concurrency", type=click.IntRange(1, 100), help="Number of programs at once [default: 1].")
@click.option(
    "--min",
    "min_",
    type=click.IntRange(1, 100),
    help="Number of programs at once with which --max begins [default: 1].",
)
@click.option(
    "--max", "max_", type=click.IntRange(1, 100), help="Allow one more every 10 seconds while tasks wait, up to this."
)
@click.option("--roles", metavar="A,B", default="", help="Roles of this worker. It also gets tasks that need no role.")
@click.option("--types", metavar="A,B", default="", help="Only tasks of these types, instead of those without a type.")
@click.option(
    "--timeout", metavar="TIME", help="Time limit of a program, such as 30m or 2h. Exceeding it fails the attempt."
)
@click.option(
    "--until-empty", is_flag=True, help="Exit when no task is left for this worker; with 1 if a program failed."
)
@from_option
@server_options
@json_option
def worker(
    command: tuple[str, ...],
    names: tuple[str, ...],
    url: str,
    workspace: str | None,
    token_file: Path | None,
    **options: Any,
) -> int:
    """Run a program for each task.

    No shell is involved. The program can read the task from stdin as JSON. Exit code 0 completes the task with the end
    of the output as its result, 75 returns it to the queue for a while, and any other one is a failed attempt.
    """
    # `options` holds the remaining command-line options, which are the fields of `WorkerOptions`.
    if not command and not names:
        raise click.UsageError("Name a PROGRAM, or an agent with --agent.")
    programs = _choose_programs(command, names)
    worker_options = WorkerOptions(**options)
    _show_accounts(programs, worker_options)
    if asyncio.run(is_work_sandboxed(Path.cwd())):
        warning = f"{SANDBOX_OFF} · only `claudebench work` uses the sandbox"
        event = ProgressEvent(ProgressKind.SANDBOX, warning, json_fields={"sandboxed": False})
        WorkerDisplay(json=worker_options.json).emit(event)
    client = _connect(url, workspace, token_file)
    programs = _keep_guarded(programs, client.url)
    plan = _create_plan(worker_options, programs)
    return _start(client, plan, WorkerDisplay(json=worker_options.json))


def _open_checkout(options: WorkerOptions) -> Checkout:
    """Return the working directory's checkout. If its folder has moved, its settings follow."""
    checkout = asyncio.run(open_checkout(Path.cwd()))
    if options.target is not None:
        asyncio.run(require_target_name(checkout.git, options.target))
    current_workspace()  # a copy of a folder gets its own clone id here, before the merge queue reads it
    follow_move(checkout.main)
    return checkout


def _uses_forge(options: WorkerOptions) -> bool:
    if options.max_pull_requests and not options.pull_requests:
        raise click.UsageError("--max-pull-requests needs --pull-requests.")
    if options.issues is not None and (not options.issues.strip() or options.issues.startswith("--")):
        raise click.UsageError("--issues needs a label, as in: --issues agents")
    return bool(options.issues or options.pull_requests)


def _read_user_token(url: str, token_file: Path | None) -> str:
    """Return the user's personal token for the server. Raise `SettingsError` if there is only an agent's."""
    client = connect(url, token_file=token_file)
    if token := find_user_token(client):
        return token
    if client.member.get_own().role not in {"operator", "member"}:
        raise SettingsError("--issues and --pull-requests need your personal token for the server; pass --token-file")
    return str(client.options()["token"])


def _plan_forge(checkout: Checkout, options: WorkerOptions, user_token: str) -> ForgePlan:
    """Verify the forge, and print where pull requests go."""
    from claudebench.work.runner.forge_plan import ForgeOptions, plan_forge

    open_max = options.max_pull_requests or OPEN_PULL_REQUESTS_MAX
    forge_options = ForgeOptions(options.issues, options.pull_requests, open_max, options.remote, options.target)
    plan = asyncio.run(plan_forge(checkout, forge_options, user_token))
    if plan.target:
        text = f"pull requests go to {plan.target.branch} in {plan.repository.url}"
        event = ProgressEvent(
            ProgressKind.FORGE, text, json_fields={"url": plan.repository.url, "target": plan.target.branch}
        )
        WorkerDisplay(json=options.json).emit(event)
    return plan


def _choose_programs(command: Sequence[str], names: Sequence[str]) -> list[Program]:
    if command and names:
        raise SettingsError("use either --agent, or a program after --")
    return [wrap_command(command)] if command else find_programs(names)


def _show_accounts(programs: Sequence[Program], options: WorkerOptions) -> None:
    """Print which account pays for each agent."""
    if accounts := describe_accounts(programs):
        text = " · ".join(f"{agent} {description}" for agent, description in accounts.items())
        event = ProgressEvent(ProgressKind.ACCOUNTS, f"who pays: {text}", json_fields={"accounts": accounts})
        WorkerDisplay(json=options.json).emit(event)


def _connect(url: str, workspace: str | None, token_file: Path | None) -> AsyncClient:
    """Return an asynchronous client, after finding the server and the workspace as all other commands do."""
    _require_current_server(url)
    full_name = connect(url, workspace, token_file, may_create=True).options()["workspace"]
    return AsyncClient(url, workspace=full_name, token_file=token_file)


def _require_current_server(url: str) -> None:
    """Refuse the user's own server if it is from before an update. Each call that it rejects would fail a task."""
    if url or find_membership():
        return
    if difference := describe_old_server(load().data_dir):
        raise SettingsError(f"{difference}; to finish the update, type: {RESTART}")


def _start(client: AsyncClient, plan: WorkerPlan, display: WorkerDisplay, detached: DetachedRun | None = None) -> int:
    """Run the worker, and return the command's exit code."""
    try:
        has_succeeded = asyncio.run(run_worker(client, plan, display, detached))
    except asyncio.CancelledError:  # by a second stop signal
        return 1
    return 0 if has_succeeded else 1


def _keep_guarded(programs: Sequence[Program], url: str) -> list[Program]:
    """Drop the agents that the guard would not check."""
    usable = []
    problems = list_version_problems(programs)  # only warnings: an old agent still runs
    for program in programs:
        try:
            require_guard(program, Path.cwd(), url)
        except Unguarded as error:
            problems.append(str(error))
        else:
            usable.append(program)
    if not usable:
        raise SettingsError("\n".join(problems))
    for problem in problems:
        output.print_note(problem)
    return usable


def _keep_confinable(programs: Sequence[Program], *, are_named: bool) -> list[Program]:
    """Drop the agents that cannot work in the sandbox. Raise `CannotConfine` if they were named, or none is left."""
    usable = []
    problems = []
    for program in programs:
        try:
            program.require_confinable()
        except CannotConfine as error:
            problems.append(str(error))
        else:
            usable.append(program)
    if problems and (are_named or not usable):
        raise CannotConfine(" · ".join(problems))
    for problem in problems:
        output.print_note(problem)
    return usable


def _show_sandbox(settings: SandboxSettings, options: WorkerOptions) -> None:
    """Print whether this run is sandboxed."""
    fields = {"sandboxed": bool(settings.sandbox)}
    event = ProgressEvent(ProgressKind.SANDBOX, describe_sandbox(settings), json_fields=fields)
    WorkerDisplay(json=options.json).emit(event)


def _choose_project(
    checkout: Checkout,
    options: WorkerOptions,
    client: AsyncClient,
    programs: Sequence[Program],
    forge: ForgePlan | None,
) -> ProjectChoice:
    """Warn about uncommitted changes, and return the repository's settings for this run. This closes `client`."""
    if checkout.changes:
        output.print_note(f"agents begin at the last commit, without uncommitted changes ({checkout.changes} here)")
    chooser = ProjectChooser(
        checkout,
        ProjectOptions(
            options.setup and options.setup.strip(),
            options.check,
            options.remote,
            may_repair=options.repair is not None,
            is_sandboxed=options.sandbox,
            parallel_checks=options.parallel_checks,
            target=options.target,
            pull_target=forge.target if forge else None,
            takes_issues=bool(options.issues),
            is_for_agent=options.is_for_agent,
        ),
        client=client,
        programs=programs,
        dialogue=TerminalDialogue(json=options.json),
        view=WorkerDisplay(json=options.json),
    )
    try:
        return asyncio.run(chooser.choose())
    except asyncio.CancelledError:  # by a stop signal while an agent ran
        raise click.Abort from None


def _create_plan(options: WorkerOptions, programs: Sequence[Program]) -> WorkerPlan:
    """Validate the options and convert them to the worker's configuration."""
    if options.concurrency and (options.min_ or options.max_):
        raise SettingsError("use either --concurrency, or --min and --max")
    min_concurrency = options.concurrency or options.min_ or 1
    max_concurrency = options.max_ or min_concurrency
    if max_concurrency < min_concurrency:
        raise SettingsError("--max must not be smaller than --min")
    return WorkerPlan(
        programs=programs,
        min_concurrency=min_concurrency,
        max_concurrency=max_concurrency,
        roles=_split_names(options.roles),
        types=_split_names(options.types),
        from_members=_split_names(options.from_),
        timeout_s=_time_limit_s(options.timeout),
        budget=options.budget,
        repair_task=f"t-{options.repair}" if options.repair and options.repair.isdigit() else options.repair,
        until_empty=options.until_empty,
    )


def _split_names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]


def _time_limit_s(timeout: str | None) -> float | None:
    """Return --timeout in seconds, or None if it was not given."""
    if timeout is None:
        return None
    limit_s = parse_duration(timeout, "--timeout").total_seconds()
    if limit_s == 0:
        raise SettingsError("--timeout 0 would end each program at once; use a time such as 2h")
    return limit_s
