"""Runs `claudebench task takeover` in the terminal: the user's session, the question after it, and the result."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import subprocess
import sys
import termios
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from claudebench.base.machine.forge_tokens import read_withheld
from claudebench.base.machine.git import git_environment
from claudebench.cli import output
from claudebench.cli.caller import worktree_prefix
from claudebench.cli.review.steps import ReviewProgress, announce_sandbox
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.cli.task_listing import print_obstacle
from claudebench.client.address import TOKEN_FILE_VARIABLE, TOKEN_VARIABLE
from claudebench.client.async_client import AsyncClient
from claudebench.client.typed_calls import as_async
from claudebench.client.worker.job import FailTask
from claudebench.client.worker.outcome import log
from claudebench.errors import Conflict, SettingsError, count_noun
from claudebench.work.background_runs import recall_work_command
from claudebench.work.git.command import GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import WorkerMetadata, is_taken_over, list_names, quote_output, read_metadata
from claudebench.work.presets.unattended import resume_interactively
from claudebench.work.programs.program import Unguarded
from claudebench.work.programs.sandbox.bubblewrap import SandboxNotStarted, find_sandbox_problem
from claudebench.work.programs.sandbox.default import keep_default
from claudebench.work.programs.sandbox.server_route import connect_sandboxes
from claudebench.work.review.repository import open_saved_repository
from claudebench.work.runner.queues import SeriesQueues
from claudebench.work.runner.takeover import hold
from claudebench.work.runner.takeover.confined import run_confined
from claudebench.work.runner.takeover.landing import land_submitted
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.personal_instructions import lend_instructions
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import Task
    from claudebench.client.records.change import CodeChange
    from claudebench.work.programs.program import Program

FILES_SHOWN = 20
UNCONFINED_SHELL = (
    "Your shell is not in the sandbox. The agent could write any file here, also .claude/settings.json and installed "
    "packages, and an agent or a test that you start runs them with all your rights."
)
CHOICES = """
  s  submit it to the merge queue
  m  edit the commit message
  h  hand the task back to an agent
  k  keep holding it"""


class TakeoverChoice(StrEnum):
    """What the user does with a task after their session. The values are the keys."""

    SUBMIT = "s"
    EDIT_MESSAGE = "m"
    HAND_BACK = "h"
    KEEP = "k"


class TerminalTakeover:
    """One run of the command. The event loop stops between its steps, so that Ctrl-C interrupts a question at once."""

    def __init__(
        self, client: TerminalClient, worker_client: AsyncClient, runner: asyncio.Runner, task_id: str
    ) -> None:
        self._client = client
        self._worker_client = worker_client
        self._run = runner.run
        self._task_id = task_id
        self._progress = ReviewProgress()
        self._started_in = Path.cwd()
        checkout = self._run(open_checkout(self._started_in))
        if checkout.top.parent.name == f"{checkout.main.name}.worktrees":  # it is removed when its work lands
            os.chdir(checkout.main)
            checkout = self._run(open_checkout(checkout.main))
        self._repository = self._run(open_saved_repository(Path.cwd(), client, self._progress.emit))
        self._worktrees = Worktrees(
            checkout, self._repository.project, worktree_prefix(client.workspace, agent_names=())
        )

    def run(self, *, shell: bool, submit: bool, message: str) -> int:
        """Hold the task, let the user work unless they only submit, and act on their choice. Return the exit code."""
        if self._repository.project.sandbox:
            keep_default(self._repository.checkout.main)
        if submit:
            announce_sandbox(self._repository, self._client.url)
        elif self._repository.project.sandbox and not find_sandbox_problem():  # the setup and the conversation use it
            connect_sandboxes(self._client.url)
        with ExitStack() as worktree_lock:
            takeover = self._take_over(worktree_lock)
            choice = TakeoverChoice.SUBMIT
            if not submit:
                choice = self._work(takeover, shell=shell)
            if choice is TakeoverChoice.KEEP:
                self._print_how_to_continue()
                return 0
            if choice is TakeoverChoice.HAND_BACK:
                note = click.prompt("A note for the agent (optional)", default="", show_default=False, err=True)
                hand_back(self._client, self._task_id, note)
                return 0
            change = self._save_work(takeover)
            if message.strip():
                takeover.set_message(message)
            if not change.file_count and not takeover.worktree.state.is_reworded:
                return self._submit_unchanged(takeover)
            if not submit:  # not earlier, because the user's shell has no sandbox
                announce_sandbox(self._repository, self._client.url)
            takeover.mark_submitted()
        return self._land(takeover.task)

    def _take_over(self, worktree_lock: ExitStack) -> hold.TaskTakeover:
        opened = AsyncExitStack()
        worktree_lock.callback(lambda: self._run(opened.aclose()))
        queues = SeriesQueues(self._repository, self._worker_client, self._progress.emit, as_async(self._client))
        opening = hold.take_over(
            self._client, self._repository, queues, self._worktrees, self._task_id, show_step=self._progress.show
        )
        with self._progress.running("waiting for the merge queue"):
            takeover = self._run(opened.enter_async_context(opening))
        _print_backups(takeover)
        return takeover

    def _save_work(self, takeover: hold.TaskTakeover) -> CodeChange:
        change = self._run(takeover.save_work())
        _print_backups(takeover)
        return change

    def _work(self, takeover: hold.TaskTakeover, *, shell: bool) -> TakeoverChoice:
        """Open the user's session, and return what they choose afterwards. Without a terminal, only hold the task."""
        output.print_text(f"{self._task_id} is taken over, in {takeover.directory}")
        earlier_work = self._run(takeover.describe_commits())
        if earlier_work.file_count:
            _print_files(earlier_work)
            output.print_note("These edits are saved in a commit there, so `git status` does not list them.")
        if conflicts := takeover.worktree.unresolved():
            output.print_note(f"It has conflict markers in {output.format_cell(list_names(conflicts))}.")
        if not (sys.stdin.isatty() and sys.stdout.isatty()):
            return TakeoverChoice.KEEP
        has_resumed = not shell and self._open_conversation(takeover)
        if not has_resumed:
            environment = takeover.worktree.environment
            if takeover.worktree.files.sandbox:
                output.print_note(UNCONFINED_SHELL)
                # With the worktree's PATH, the shell's start files and prompt would run the agent's programs.
                environment = git_environment()
            output.print_note("Opening a shell there. Type `exit` when you are done.")
            _run_in_foreground([os.environ.get("SHELL") or "sh"], takeover.directory, environment | read_withheld())
        _print_files(self._save_work(takeover))
        return _choose(takeover)

    def _open_conversation(self, takeover: hold.TaskTakeover) -> bool:
        """Run the agent until the user exits it. Return False if there is no conversation that can be opened."""
        state = takeover.worktree.state
        if not state.conversation:
            return False
        try:
            program = resume_interactively(state.agent, state.conversation, takeover.directory, self._client.url)
            code = self._run_agent(takeover, program)
        except (SettingsError, Unguarded, SandboxNotStarted) as error:
            output.print_note(f"The conversation cannot be opened: {error}")
            return False
        if code:
            shell_command = f"claudebench task takeover {self._task_id} --shell"
            output.print_note(f"{state.agent} exited with {code}. To work without it: {shell_command}")
        return True

    def _run_agent(self, takeover: hold.TaskTakeover, program: Program) -> int:
        """Run an agent in this terminal, and return its exit code."""
        sandbox = takeover.worktree.files.sandbox
        place = " in the sandbox" if sandbox else ""
        output.print_note(f"Opening the conversation with {program.name}{place}. Exit it when you are done.")
        environment = takeover.worktree.environment
        for name in (TOKEN_VARIABLE, TOKEN_FILE_VARIABLE):  # the agent must not get the user's rights
            environment.pop(name, None)
        self._run(lend_instructions(takeover.worktree.files))
        if not sandbox:
            return _run_in_foreground(program.command, takeover.directory, environment)
        code = self._run(run_confined(self._client, takeover, sandbox, program))
        for refusal in sandbox.network.refused.values():  # not earlier, because the agent has the screen
            output.print_note(str(refusal))
        return code

    def _submit_unchanged(self, takeover: hold.TaskTakeover) -> int:
        if not takeover.change.is_in_series:
            raise Conflict(
                f"{self._task_id} has no change to submit, and stays taken over. If it needs none, type: "
                f"claudebench task takeover {self._task_id} --done-elsewhere"
            )
        hold.complete_without_work(self._client, self._task_id)
        self._run(takeover.worktree.close())
        if not takeover.worktree.path.exists():
            self._client.task.update(self._task_id, metadata=WorkerMetadata(worktree=None).to_json())
        output.print_text(f"You changed nothing, so {self._task_id} is back in review as it was.")
        return 0

    def _land(self, task: Task) -> int:
        log.setLevel(logging.ERROR)  # the outcome is printed below
        with suppress(asyncio.CancelledError):  # by a second stop signal
            display = WorkerDisplay(json=False)
            self._run(land_submitted(self._client, self._worker_client, self._worktrees, task, display))
        dependents = task.needed_by
        task = self._client.task.get(self._task_id)
        if task.question and is_taken_over(task):
            output.print_text(task.question.text)
            self._print_how_to_continue()
            return 1
        if task.status != "completed":
            explanation = self._client.task.why(self._task_id).explanation
            output.print_text(f"{self._task_id} is submitted, but not completed. {explanation}")
            if task.status == "pending":
                output.print_note(f"A worker continues from here. If none is running: {recall_work_command()}")
            return 1
        if read_metadata(task).worktree:
            output.print_note(f"To land any later edits, too: claudebench task takeover {self._task_id} --submit")
        if self._client.pull_request.list(ids=[self._task_id]).pull_requests:
            output.print_note(f"It is pushed. To find its pull request: claudebench task why {self._task_id}")
        else:
            output.print_note("To read and merge it: claudebench review --web")
        if dependents:
            output.print_note(
                f"{list_names(dependents)} can build on it. If no worker is running: {recall_work_command()}"
            )
        if not self._started_in.exists():
            output.print_note(f"The worktree is removed. Your checkout is {Path.cwd()}")
        return 0

    def _print_how_to_continue(self) -> None:
        command = f"claudebench task takeover {self._task_id}"
        output.print_note(f"You still hold it. To continue: {command}")
        output.print_note("To finish, add --submit or --hand-back.")


def take_over(client: TerminalClient, task_id: str, *, shell: bool, submit: bool, message: str) -> int:
    """Take a task over in the working directory's repository, and return the exit code."""
    try:
        with asyncio.Runner() as runner, closing(AsyncClient(**client.options())) as worker_client:
            takeover = TerminalTakeover(client, worker_client, runner, task_id)
            return takeover.run(shell=shell, submit=submit, message=message)
    except SetupFailed as error:
        problem = f"The setup `{error.command}` fails. Repair it, and repeat this command."
        output.print_note(quote_output(problem, error.output))
        return 1
    except (MergeQueuePaused, GitError, FailTask) as error:
        raise Conflict(explain_failure(error)) from None


def hand_back(client: TerminalClient, task_id: str, note: str) -> None:
    """Return a task to the agents, and print what happens next."""
    hold.hand_back(client, task_id, note)
    output.print_text(f"{task_id} is handed back. An agent continues with your edits as soon as a worker is free.")
    print_obstacle(client, task_id)


def complete_without_work(client: TerminalClient, task_id: str, note: str) -> dict[str, Any]:
    """Complete a task that the user has done elsewhere, and return it."""
    task = hold.complete_without_work(client, task_id, note)
    output.print_text(f"{task_id} is {task['status']}. Later tasks get your work once it is committed on your branch.")
    return task


def _run_in_foreground(command: Sequence[str], directory: Path, environment: Mapping[str, str]) -> int:
    """Run an interactive program, and return its exit code. Ctrl-C is meant for that program alone."""
    handler = signal.signal(signal.SIGINT, lambda *_: None)  # unlike SIG_IGN, a handler is not inherited
    try:
        return subprocess.call(command, cwd=directory, env={**environment, "PWD": str(directory)})  # noqa: S603
    except OSError as error:
        raise SettingsError(f"{command[0]} cannot be started: {error.strerror}") from None
    finally:
        signal.signal(signal.SIGINT, handler)


def _print_backups(takeover: hold.TaskTakeover) -> None:
    """Name the new branches with work that has left the files, as after a drop or an unfinished rebase."""
    for branch in takeover.worktree.backups:
        output.print_note(f"Some earlier work is no longer in the worktree. It is saved on the branch {branch}.")
    takeover.worktree.backups.clear()


def _print_files(change: CodeChange) -> None:
    output.print_text(f"\n{count_noun(change.file_count, 'changed file')}")
    shown = change.files[:FILES_SHOWN]
    output.print_rows([f"  {file.path}", f"+{file.added} -{file.deleted}"] for file in shown)
    if change.file_count > len(shown):
        output.print_text(f"  and {change.file_count - len(shown)} more")


def _choose(takeover: hold.TaskTakeover) -> TakeoverChoice:
    """Ask what to do with the work, until the choice is not to edit its message."""
    termios.tcflush(sys.stdin, termios.TCIFLUSH)  # keys that were meant for the agent choose nothing
    keys = click.Choice([choice.value for choice in TakeoverChoice], case_sensitive=False)
    while True:
        subject = takeover.message.partition("\n")[0]
        output.print_text(f"Commit message: {subject}\n{CHOICES}")
        try:
            key = click.prompt("What next?", type=keys, default=TakeoverChoice.KEEP.value, show_choices=False, err=True)
        except click.Abort:
            return TakeoverChoice.KEEP
        if key != TakeoverChoice.EDIT_MESSAGE:
            return TakeoverChoice(key)
        if edited := click.edit(takeover.message):
            takeover.set_message(edited.strip())
