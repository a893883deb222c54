"""`claudebench work` and `claudebench worker`: run a program for each task, in a worktree or not.

Each event of a task is a line. On a terminal, the lines below them show the running tasks with their latest output.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import sys
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import click
import msgspec

from claudebench.agents.unattended import find_programs, require_guard, wrap_command
from claudebench.amounts import Amount, describe_usage
from claudebench.cli import output
from claudebench.cli.caller import current_workspace
from claudebench.cli.client import connect
from claudebench.cli.commands.lock_run import LeasedLock
from claudebench.cli.parsing.options import example, json_option, server_options
from claudebench.cli.parsing.values import parse_duration
from claudebench.client.async_client import AsyncClient
from claudebench.errors import ClaudeBenchError, SettingsError, join_names
from claudebench.guard.secrets.redaction import mask_text
from claudebench.machine import project
from claudebench.work.git import GitError
from claudebench.work.merge_queue.branch import LandingBranch
from claudebench.work.merge_queue.refs import LandingPaused
from claudebench.work.model import LANDED
from claudebench.work.programs.budgets import WorkerBudgets
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.program import Unguarded
from claudebench.work.programs.runner import ProgramNotStarted, ProgramRunner
from claudebench.work.programs.scaling import follow_queue
from claudebench.work.review import GROUPS
from claudebench.work.runner import LandingRunner
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees
from claudebench.worker.job import AskPerson, ReleaseTask, SplitTask
from claudebench.worker.outcome import log, show_log
from claudebench.worker.stop_signals import stopped_by_signals
from claudebench.worker.task_loop import TaskLoop

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from contextlib import AbstractContextManager

    from claudebench.work.programs.program import Program
    from claudebench.work.worktrees.checkout import Checkout
    from claudebench.worker.job import Job

REFRESHES_PER_S = 4
TEXT_WIDTH = 40
EVENT_CHARACTERS_MAX = 300
LOCK_LEASE_S = 6.0

STOP_WITHIN_S = 30.0
CANCELLED = {
    "lost": ("cancelled", "the task was cancelled or has another worker"),
    "timeout": ("failed", "the time limit of the task was exceeded"),
    "stopped": ("released", "the worker stops"),
    None: ("released", "the worker stops"),
}
"""Outcome and reason for each `cancel_reason`."""


class WorkerDisplay:
    """The output of a worker. `failures` counts the programs that failed or did not start."""

    def __init__(self, *, json: bool) -> None:
        self._json = json
        self._running: dict[Job, tuple[float, str]] = {}
        self.failures = 0

    def show(self) -> AbstractContextManager[object]:
        """Show the running tasks if stdout is a terminal."""
        if self._json or not sys.stdout.isatty():
            return nullcontext()
        from rich.console import Console
        from rich.live import Live

        console = Console(markup=False, highlight=False, emoji=False)
        return Live(console=console, refresh_per_second=REFRESHES_PER_S, transient=True, get_renderable=self._render)

    def start(self, job: Job) -> None:
        self._running[job] = (monotonic(), "")
        self.report(job, "started", job.text)

    def set_line(self, job: Job, line: str) -> None:
        """Show a line of output, unless the program has ended."""
        if job in self._running:
            self._running[job] = (self._running[job][0], line)

    def end(self, job: Job, outcome: str, reason: str = "") -> None:
        """Report the end of an attempt. Without an outcome, it has been reported."""
        began_s, line = self._running.pop(job)
        self.failures += outcome in {"failed", "not started"}
        if outcome:
            self.report(job, outcome, reason or line, seconds=round(monotonic() - began_s, 1))

    def report(self, job: Job, event: str, text: str, **more: Any) -> None:
        start = (text := mask_text(text))[:EVENT_CHARACTERS_MAX].replace("\n", " ")
        line = output.format_cell(f"{job.id:<5} {event:<15} {start}")
        self._print(line.rstrip(), {"event": event, "id": job.id, "attempt": job.attempt, "text": text, **more})

    def announce(self, event: str, text: str, **more: Any) -> None:
        """Report an event that belongs to no task, such as a pause."""
        self._print(output.escape_controls(shown := mask_text(text)), {"event": event, "text": shown, **more})

    def _print(self, line: str, fields: dict[str, Any]) -> None:
        with suppress(OSError):  # the tasks go on if the reader of a pipe has ended, or the disk of a log is full
            if self._json:
                output.print_json(fields)
            else:
                output.print_text(line)

    def _render(self) -> Any:
        from rich.table import Table
        from rich.text import Text

        table = Table.grid(padding=(0, 2, 0, 0))
        for job, (began_s, line) in self._running.items():
            cells = (job.id, f"{monotonic() - began_s:.0f} s", mask_text(job.text)[:TEXT_WIDTH], mask_text(line))
            table.add_row(*(Text(output.format_cell(cell), no_wrap=True, overflow="ellipsis") for cell in cells))
        return table


class WorkerOptions(NamedTuple):
    """The options of both commands, as they were typed."""

    concurrency: int | None
    until_empty: bool
    json: bool
    worktree: bool
    min_: int | None = None
    max_: int | None = None
    roles: str = ""
    types: str = ""
    name: str = "worker"
    timeout: str | None = None
    setup: str | None = None
    check: str | None = None
    remote: str | None = None
    budget: str | None = None
    from_: str = ""


from_option = click.option(
    "--from", "from_", metavar="A,B", default="", help="Also run the tasks of these members, of `owner`, or of `all`."
)


@click.command(context_settings={"allow_interspersed_args": False}, epilog=example("claudebench work --agents 3"))
@click.argument(
    "command",
    metavar="[-- PROGRAM...]",
    nargs=-1,
    help="Program to run instead of the installed agents. {id}, {text} and {description} in arguments are replaced.",
)
@click.option("--agents", "concurrency", type=click.IntRange(1, 100), help="Number of tasks at once [default: 1].")
@click.option("--agent", "names", metavar="NAME", multiple=True, help="Use only this agent, such as codex. Repeatable.")
@click.option("--setup", metavar="CMD", help="Command that prepares a new worktree. It is remembered.")
@click.option("--check", metavar="CMD", help="Command that each change must pass, or '' for none. It is remembered.")
@click.option("--remote", metavar="NAME", help="Git remote on which several machines land work. It is remembered.")
@click.option("--timeout", metavar="TIME", default="2h", show_default=True, help="Time limit of one run of an agent.")
@click.option(
    "--budget", metavar="AMOUNT", help="Stop when the agents have used this much, such as 10usd or 5M tokens."
)
@click.option(
    "--until-empty", is_flag=True, help="Exit when nothing can run any more; with 1 unless everything has landed."
)
@from_option
@server_options
@json_option
def work(
    command: tuple[str, ...],
    names: tuple[str, ...],
    url: str,
    workspace: str | None,
    token_file: Path | None,
    **options: Any,
) -> int:
    """Let agents do the tasks, and collect their checked changes on one branch.

    Each task gets a Git worktree. Its change lands on claudebench/landed as one commit, if the check passes on top of
    all other work. If not, it goes back to the agent. Your own checkout changes only with `claudebench review merge`.
    """
    if command and names:
        raise SettingsError("use either --agent, or a program after --")
    programs = [wrap_command(command)] if command else find_programs(names)
    return _start(programs, WorkerOptions(**options, worktree=True), url, workspace, token_file)


@click.command(
    context_settings={"allow_interspersed_args": False},
    epilog=example("claudebench worker -- ./resize.sh {text}"),
)
@click.argument(
    "command",
    metavar="PROGRAM...",
    nargs=-1,
    required=True,
    help="Program to run for each task. {id}, {text} and {description} in arguments are replaced.",
)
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
    "--name", default="worker", show_default=True, help="Start of the name under which the worker is registered."
)
@click.option(
    "--timeout", metavar="TIME", help="Time limit of a program, such as 30m or 2h. Exceeding it fails the attempt."
)
@click.option("--worktree", is_flag=True, help="Run each task in a Git worktree and land its change, as `work` does.")
@click.option(
    "--until-empty", is_flag=True, help="Exit when no task is left for this worker; with 1 if a program failed."
)
@from_option
@server_options
@json_option
def worker(command: tuple[str, ...], url: str, workspace: str | None, token_file: Path | None, **options: Any) -> int:
    """Run a program for each task.

    No shell is involved. The program can read the task from stdin as JSON. Exit code 0 completes the task with the end
    of the output as its result, 75 returns it to the queue for a while, and any other one is a failed attempt.
    """
    return _start([wrap_command(command)], WorkerOptions(**options), url, workspace, token_file)


def _start(
    programs: Sequence[Program], options: WorkerOptions, url: str, workspace: str | None, token_file: Path | None
) -> int:
    checkout = asyncio.run(open_checkout(Path.cwd())) if options.worktree else None
    workspace = connect(url, workspace, token_file, may_create=True).options()["workspace"]
    client = AsyncClient(url, workspace=workspace, token_file=token_file)
    programs, agents = _keep_guarded(programs, client.url)
    worktrees = None
    if checkout:  # the ids of another workspace need a prefix
        prefix = "" if client.workspace == current_workspace() else f"{client.workspace or 'default'}-"
        if prefix and agents:  # their hooks and tools do not read CLAUDEBENCH_WORKSPACE
            hint = f"to change it, type: claudebench init --workspace {client.workspace}"
            raise SettingsError(f"agents report to the workspace of their repository; {hint}")
        worktrees = Worktrees(checkout, _choose_project(checkout, options), prefix)
    try:
        return asyncio.run(_run(client, programs, agents, worktrees, options))
    except asyncio.CancelledError:  # by the second signal
        return 1


def _keep_guarded(programs: Sequence[Program], url: str) -> tuple[list[Program], list[str]]:
    """Return the programs that may run, and the names of the agents among them."""
    kept = []
    agents = []
    problems = []
    for program in programs:
        try:
            if require_guard(program, Path.cwd(), url):
                agents.append(program.name)
            kept.append(program)
        except Unguarded as error:
            problems.append(str(error))
    if not kept:
        raise SettingsError("\n".join(problems))
    for problem in problems:
        output.print_note(problem)
    return kept, agents


def _choose_project(checkout: Checkout, options: WorkerOptions) -> project.Project:
    """Return the remembered choices, changed by the options. At the first run, propose them from the files."""
    given = {name: value for name in ("setup", "check", "remote") if (value := getattr(options, name)) is not None}
    chosen = remembered = project.load(checkout.main)
    if not chosen:
        if not checkout.branch or checkout.branch.startswith("claudebench/"):
            raise SettingsError("check out the branch for which the work is meant, such as: git switch main")
        chosen = project.Project(target=checkout.branch)
        if "check" not in given:
            given |= _propose(checkout, given.get("setup"), may_ask=not options.json)
    chosen = msgspec.structs.replace(chosen, **given)
    if chosen != remembered:
        project.remember(checkout.main, chosen)
    if checkout.changes:
        output.print_note(f"agents begin at the last commit, without uncommitted changes ({checkout.changes} here)")
    return chosen


def _propose(checkout: Checkout, setup: str | None, *, may_ask: bool) -> dict[str, str]:
    found = project.propose(checkout.top)
    setup = found.setup if setup is None else setup
    check = found.check
    text = f"set-up: {setup or 'none'} · check: {check} · found in {found.source}." if check else "No tests were found."
    if not (may_ask and sys.stdin.isatty() and sys.stderr.isatty()):
        output.print_note(text)
    elif not (check and click.confirm(f"{text} Use them for {checkout.main.name}?", default=True, err=True)):
        ask = partial(click.prompt, default="", show_default=False, err=True)
        check = ask("Command that each change must pass, such as `make test` (Enter for none)")
        setup = ask("Command that prepares a new checkout, such as `npm ci` (Enter for none)")
    return {"setup": setup, "check": check}


async def _run(
    client: AsyncClient,
    programs: Sequence[Program],
    agents: Sequence[str],
    worktrees: Worktrees | None,
    options: WorkerOptions,
) -> int:
    least, most = _number_of_programs(options.concurrency, options.min_, options.max_)
    amount = None if options.budget is None else Amount.parse(options.budget)
    display = WorkerDisplay(json=options.json)
    async with client:
        pool = ProgramPool(programs, client, display.announce)
        again = f"claudebench work --budget {options.budget}" if options.until_empty else "claudebench resume"
        budgets = WorkerBudgets(client, pool, amount, again) if worktrees or agents else None
        runner = ProgramRunner(
            pool=pool,
            client=client,
            variables={"CLAUDEBENCH_URL": client.url, "CLAUDEBENCH_WORKSPACE": client.workspace},
            timeout_s=_time_limit_s(options.timeout),
            on_line=display.set_line,
            budgets=budgets,
        )
        last_failure = await _find_last_failure(client)  # this also reports a server that is not there
        run = await _prepare_landing(runner, worktrees, agents, display) if worktrees else runner.run
        loop = TaskLoop(
            client,
            f"{options.name}-{secrets.token_hex(4)}",
            partial(_execute, run, display),
            concurrency=most,
            roles=list(filter(None, options.roles.split(","))),
            types=list(filter(None, options.types.split(","))),
            from_members=list(filter(None, options.from_.split(","))),
        )
        loop.is_patient = options.worktree
        if sys.stdout.isatty() and not options.json and not options.until_empty:
            output.print_note(f"waits for tasks at {client.workspace_url}; Ctrl-C ends it")
        with display.show(), stopped_by_signals(loop, STOP_WITHIN_S):
            show_log()
            log.setLevel(logging.WARNING)  # the display reports the tasks
            async with follow_queue(loop, client, least, most), pool.control(loop):
                await loop.run(until_empty=options.until_empty)
        if budgets and (text := describe_usage(usage := await budgets.count())):
            display.announce("usage", f"this run: {text}", usage=usage)
        if not worktrees:
            return int(options.until_empty and bool(display.failures or pool.reasons))
        if not options.json:
            output.print_note("to see what has landed and what needs you, type: claudebench review")
        if not options.until_empty:
            return 0
        return int(bool(await loop.count_unfinished()) or await _find_last_failure(client) not in ([], last_failure))


async def _find_last_failure(client: AsyncClient) -> list[tuple[str, int]]:
    page = await client.call("task.list", status="failed", orderBy="updatedAt", limit=1)
    return [(each["id"], each["epoch"]) for each in page["tasks"]]


async def _prepare_landing(
    programs: ProgramRunner, worktrees: Worktrees, agents: Sequence[str], display: WorkerDisplay
) -> Callable[[Job], Awaitable[dict[str, Any]]]:
    """Run the check once before any agent starts. Return the function that does a task."""
    chosen = worktrees.project
    branch = LandingBranch(worktrees, partial(_take_turn, programs.client) if chosen.remote else None)
    runner = LandingRunner(programs, worktrees, branch, display.report)
    try:
        with output.progress(f"running {chosen.check or 'git'}"):
            check = await branch.verify()
    except LandingPaused as error:
        runner.pause(error)
        return runner.run
    except GitError as error:
        raise SettingsError(str(error)) from None
    name = LANDED if await branch.pending() else chosen.target
    text = f"the check passes on {name} ({check.seconds:.0f} s)" if chosen.check else "no check: work lands unchecked"
    if agents:
        text += f" · {join_names(agents)} {'are' if len(agents) > 1 else 'is'} guarded"
    display.announce("ready", text)
    return runner.run


@asynccontextmanager
async def _take_turn(client: AsyncClient) -> AsyncIterator[None]:
    """Let one machine at a time run the check. Without this lock nothing breaks, since git refuses a late push."""
    lock = LeasedLock(client, "landing", LOCK_LEASE_S)

    async def keep() -> None:
        with suppress(ClaudeBenchError):
            await lock.keep()

    with suppress(ClaudeBenchError):
        await lock.acquire(inf, is_quiet=True)
    renewals = asyncio.create_task(keep())
    try:
        yield
    finally:
        renewals.cancel()
        with suppress(ClaudeBenchError):
            await lock.release()


async def _execute(run: Callable[[Job], Awaitable[dict[str, Any]]], display: WorkerDisplay, job: Job) -> dict[str, Any]:
    display.start(job)
    try:
        result = await run(job)
    except (Exception, asyncio.CancelledError) as error:
        display.end(job, *_describe_end(job, error))
        raise
    display.end(job, "" if "commit" in result else "completed", result.get("summary", ""))
    return result


def _describe_end(job: Job, error: BaseException) -> tuple[str, str]:
    match error:
        case asyncio.CancelledError():
            return CANCELLED[job.cancel_reason]
        case AskPerson():
            return GROUPS[error.kind][0], error.question
        case SplitTask():
            return "split", f"into {len(error.parts)} parts"
        case ReleaseTask():
            return "not started" if isinstance(error, ProgramNotStarted) else "released", getattr(error, "reason", "")
    return "failed", str(error)


def _number_of_programs(concurrency: int | None, min_: int | None, max_: int | None) -> tuple[int, int]:
    """Return the smallest and the largest number of programs at once."""
    if concurrency and (min_ or max_):
        raise SettingsError("use either --concurrency, or --min and --max")
    least = concurrency or min_ or 1
    if max_ and max_ < least:
        raise SettingsError("--max must not be smaller than --min")
    return least, max(least, max_ or 0)


def _time_limit_s(timeout: str | None) -> float | None:
    if timeout is None:
        return None
    limit_s = parse_duration(timeout, "--timeout").total_seconds()
    if limit_s == 0:
        raise SettingsError("--timeout 0 would end each program at once; use a time such as 2h")
    return limit_s
