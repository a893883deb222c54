"""The output of `claudebench work` and `claudebench worker`: a line for each event, and a live screen on a terminal."""

from __future__ import annotations

import sys
from contextlib import nullcontext, suppress
from dataclasses import replace
from time import monotonic
from typing import TYPE_CHECKING, Any

from claudebench.base.identity import member_of
from claudebench.base.secrets.redaction import mask_text
from claudebench.cli import output
from claudebench.cli.screen.check_timer import show_check_timer
from claudebench.cli.screen.worker_screen import (
    HOW_TO_ANSWER,
    RunningCheck,
    RunningTaskRow,
    WorkerScreen,
    excerpt,
    name_asker,
)
from claudebench.work.progress import (
    ProgressEvent,
    ProgressKind,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractContextManager

    from claudebench.client.generated.types import Question
    from claudebench.client.worker.job import Job

REFRESHES_PER_S = 4
WITH_WARNINGS = {ProgressKind.LANDED, ProgressKind.PUSHED}  # their lines end with them, and must not be cut
WITH_REMEDY = frozenset({ProgressKind.REFUSED, ProgressKind.SANDBOX_LIMIT, ProgressKind.KEPT})
"""Events that end with a command, which must not be cut."""


class WorkerDisplay:
    """The `ProgressView` of the command line. It prints text or JSON lines, with secrets masked."""

    def __init__(self, *, json: bool, is_live: bool = True) -> None:
        self._json = json
        self._screen = WorkerScreen()
        self._member = ""  # the user for whom the worker runs; its tasks show that
        self.has_screen = is_live and not json and _can_redraw()

    def use_text(self) -> None:
        """Print text from now on, even after `--json`."""
        self._json = False

    def progress(self, description: str, read_step: Callable[[], str]) -> AbstractContextManager[object]:
        # Without a screen, the check prints a line instead. A progress bar would divert that line to stderr.
        return show_check_timer(description, read_step) if self.has_screen else nullcontext()

    def show(self) -> AbstractContextManager[object]:
        """Show the live screen during the block, if there is one."""
        if not self.has_screen:
            return nullcontext()
        from rich.console import Console
        from rich.live import Live

        console = Console(markup=False, highlight=False, emoji=False)
        return Live(self._screen, console=console, refresh_per_second=REFRESHES_PER_S, transient=True)

    def emit(self, event: ProgressEvent) -> None:
        """Update the screen, or print a line."""
        screen = self._screen
        match event.kind:
            case _ if event.job:
                self._show_attempt(event.job, event)
            case ProgressKind.CHECKING:
                screen.checks[event.slot] = RunningCheck(event.text, monotonic())
                if not self.has_screen:
                    self._print(_format_event("", event.label, excerpt(event.text)), event)
            case ProgressKind.CHECK_ENDED:
                screen.checks.pop(event.slot, None)
            case ProgressKind.BACKLOG:
                screen.backlog = event.count
            case ProgressKind.QUESTIONS:
                self._show_questions(event.questions)
            case ProgressKind.IDLE | ProgressKind.SUMMARY:
                self._print_note(event)
            case _:
                self._print_message(event)

    def _print_note(self, event: ProgressEvent) -> None:
        is_wanted = self.has_screen if event.kind is ProgressKind.IDLE else not self._json
        if is_wanted:
            with suppress(OSError):
                output.print_note(event.text)

    def _print_message(self, event: ProgressEvent) -> None:
        """Print an event that belongs to no attempt."""
        if event.subject or event.kind in WITH_REMEDY:
            self._print(_format_line(event.subject or "", event), event, {"subject": event.subject})
        elif event.subject is None:
            self._print(mask_text(event.text), event)
        else:  # a summary of the forge
            self._print(output.format_cell(mask_text(event.text)), event, {"subject": ""})

    def _show_attempt(self, job: Job, event: ProgressEvent) -> None:
        """Update a task's row, or print a line about it. An attempt that has ended has no row any more."""
        rows = self._screen.rows
        if event.kind is ProgressKind.STARTED:
            self._member = member_of(job.task.assigned_to or "")
            rows[job] = RunningTaskRow(job)
        elif event.ends_attempt:
            ended = rows.pop(job)
            seconds = round(monotonic() - ended.began_s, 1)
            event = replace(event, text=event.text or ended.latest_line, json_fields={"seconds": seconds})
        match event.kind:
            case ProgressKind.OUTPUT:
                if row := rows.get(job):
                    row.latest_line = event.text
            case ProgressKind.STAGE:
                if row := rows.get(job):
                    rows[job] = RunningTaskRow(job, row.began_s, event.stage, agent=event.agent)
            case ProgressKind.ENDED:
                pass
            case _:
                self._print(_format_line(job.id, event), event, {"id": job.id, "attempt": job.attempt})

    def _show_questions(self, questions: Sequence[Question]) -> None:
        """Show the questions of this user's agents on the screen, or else print the new ones."""
        known_ids = {question.id for question in self._screen.questions}
        self._screen.questions = [question for question in questions if (question.member or "") == self._member]
        if self.has_screen:
            return
        for question in self._screen.questions:
            if question.id not in known_ids:
                text = f"{name_asker(question)} asks: {excerpt(question.call)} · {HOW_TO_ANSWER.format(id=question.id)}"
                event = ProgressEvent(ProgressKind.APPROVAL, text)
                self._print(_format_event(question.id, event.label, text), event, {"questionId": question.id})

    def _print(self, line: str, event: ProgressEvent, about: Mapping[str, Any] = {}) -> None:
        """Print a line, or with `--json` its event. `about` has the keys that name the event's subject."""
        with suppress(OSError):  # tasks continue if stdout is a closed pipe, or a file on a full disk
            if self._json:
                output.print_json({"event": event.label, **about, "text": mask_text(event.text), **event.json_fields})
            else:
                output.print_text(line)


def _can_redraw() -> bool:
    """Return whether stdout is a terminal that can move its cursor, unlike one with TERM=dumb."""
    if not sys.stdout.isatty():
        return False
    from rich.console import Console

    return Console().is_interactive


def _format_line(subject: str, event: ProgressEvent) -> str:
    text = mask_text(event.text).replace("\n", " ")
    is_whole = event.kind in WITH_REMEDY or event.kind in WITH_WARNINGS
    return _format_event(subject, event.label, text if is_whole else excerpt(text))


def _format_event(subject: str, label: str, text: str) -> str:
    return output.format_cell(f"{subject:<5} {label:<15} {text}").rstrip()
