"""The output of `claudebench work` and `claudebench worker`: a line for each event, and a live screen on a terminal."""

from __future__ import annotations

import sys
from contextlib import nullcontext, suppress
from time import monotonic
from typing import TYPE_CHECKING, Any

from claudebench.base.identity import member_of
from claudebench.base.secrets.redaction import mask_text
from claudebench.cli import output
from claudebench.cli.screen.check_timer import show_check_timer
from claudebench.cli.screen.worker_screen import HOW_TO_ANSWER, RunningCheck, RunningTaskRow, WorkerScreen, excerpt

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from contextlib import AbstractContextManager

    from claudebench.client.worker.job import Job
    from claudebench.work.model import TaskStage
    from claudebench.work.runner.workspace_status import GuardQuestion

REFRESHES_PER_S = 4


class WorkerDisplay:
    """The `WorkerReporter` of the command line. It prints text or JSON lines, with secrets masked."""

    def __init__(self, *, json: bool) -> None:
        self._json = json
        self._screen = WorkerScreen()
        self._member = ""  # the user for whom the worker runs; its tasks show that
        self.has_screen = not json and _can_redraw()
        self.failures = 0

    def progress(self, description: str, read_step: Callable[[], str]) -> AbstractContextManager[object]:
        # Without a screen, `set_check` prints a line instead. A progress bar would divert that line to stderr.
        return show_check_timer(description, read_step) if self.has_screen else nullcontext()

    def waiting(self, url: str) -> None:
        if self.has_screen:
            output.print_note(f"waits for tasks at {url}; Ctrl-C ends it")

    def summarise(self, text: str) -> None:
        if not self._json:
            with suppress(OSError):
                output.print_note(text)

    def show(self) -> AbstractContextManager[object]:
        """Show the live screen during the block, if there is one."""
        if not self.has_screen:
            return nullcontext()
        from rich.console import Console
        from rich.live import Live

        console = Console(markup=False, highlight=False, emoji=False)
        return Live(self._screen, console=console, refresh_per_second=REFRESHES_PER_S, transient=True)

    def start(self, job: Job, *, is_revision: bool = False, issue: str = "") -> None:
        self._member = member_of(job.task.assigned_to or "")
        self._screen.rows[job] = RunningTaskRow(job)
        title = f"{issue} {job.text}" if issue else job.text
        self.report(job, "started", f"revision: {title}" if is_revision else title)

    def set_line(self, job: Job, line: str) -> None:
        """Show a line of output, unless the attempt has ended."""
        if row := self._screen.rows.get(job):
            row.latest_line = line

    def set_stage(self, job: Job, stage: TaskStage, agent: str = "") -> None:
        """Show a task's new stage, unless the attempt has ended."""
        if row := self._screen.rows.get(job):
            self._screen.rows[job] = RunningTaskRow(job, row.began_s, stage, agent=agent)

    def set_check(self, description: str) -> None:
        """Show the running check on the screen, or else print that it starts."""
        self._screen.check = RunningCheck(description, monotonic()) if description else None
        if description and not self.has_screen:
            line = _format_event("", "checking", excerpt(description))
            self._print(line, {"event": "checking", "text": mask_text(description)})

    def set_backlog(self, pending: int) -> None:
        self._screen.backlog = pending

    def set_questions(self, questions: Sequence[GuardQuestion]) -> None:
        """Show the questions of this user's agents on the screen, or else print the new ones."""
        known_ids = {question.id for question in self._screen.questions}
        self._screen.questions = [question for question in questions if question.member == self._member]
        if self.has_screen:
            return
        for question in self._screen.questions:
            if question.id not in known_ids:
                text = f"{question.asker} asks: {excerpt(question.call)} · {HOW_TO_ANSWER.format(id=question.id)}"
                fields = {"event": "approval", "questionId": question.id, "text": text}
                self._print(_format_event(question.id, "approval", text), fields)

    def end(self, job: Job, outcome: str, reason: str = "") -> None:
        """Remove a task from the screen, count a failure, and print the outcome ('' if already reported)."""
        row = self._screen.rows.pop(job)
        if outcome in {"failed", "not started"}:
            self.failures += 1
        if outcome:
            self.report(job, outcome, reason or row.latest_line, seconds=round(monotonic() - row.began_s, 1))

    def report(self, job: Job, event: str, text: str, **fields: Any) -> None:
        """Report an event of a task. `fields` appear only in JSON output."""
        text = mask_text(text)
        line = _format_event(job.id, event, excerpt(text.replace("\n", " ")))
        self._print(line, {"event": event, "id": job.id, "attempt": job.attempt, "text": text, **fields})

    def report_forge(self, subject: str, event: str, text: str) -> None:
        """Report an event of an issue or a pull request. The subject is such as `#31` or `t-4`, or '' for a summary."""
        text = mask_text(text)
        line = _format_event(subject, event, excerpt(text.replace("\n", " "))) if subject else output.format_cell(text)
        fields = {"event": event, "subject": subject, "text": text}
        self._print(line, fields)

    def announce(self, event: str, text: str, **fields: Any) -> None:
        """Report an event that belongs to no task, such as a pause. `fields` appear only in JSON output."""
        text = mask_text(text)
        self._print(text, {"event": event, "text": text, **fields})

    def _print(self, line: str, fields: dict[str, Any]) -> None:
        with suppress(OSError):  # tasks continue if stdout is a closed pipe, or a file on a full disk
            if self._json:
                output.print_json(fields)
            else:
                output.print_text(line)


def _can_redraw() -> bool:
    """Return whether stdout is a terminal that can move its cursor, unlike one with TERM=dumb."""
    if not sys.stdout.isatty():
        return False
    from rich.console import Console

    return Console().is_interactive


def _format_event(subject: str, event: str, text: str) -> str:
    return output.format_cell(f"{subject:<5} {event:<15} {text}").rstrip()
