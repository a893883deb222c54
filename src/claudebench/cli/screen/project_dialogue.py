"""The questions with which `claudebench work` chooses a setup and a check. Everything goes to stderr."""

from __future__ import annotations

import signal
import sys
import termios
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING

import click

from claudebench.base.secrets.redaction import mask_text
from claudebench.cli import output
from claudebench.cli.screen.check_timer import show_check_timer
from claudebench.work.runner.project.dialogue import CommandsVerdict, NextStep

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from contextlib import AbstractContextManager


class TerminalDialogue:
    """The `ProjectDialogue` of the command line."""

    def __init__(self, *, json: bool) -> None:
        self.is_interactive = not json and sys.stdin.isatty() and sys.stderr.isatty()

    def show(self, text: str) -> None:
        click.echo(output.escape_controls(text), file=sys.stderr)

    def show_output(self, text: str) -> None:
        self.show(mask_text(text))

    def progress(self, description: str, read_step: Callable[[], str]) -> AbstractContextManager[object]:
        if self.is_interactive:
            return show_check_timer(description, read_step)
        self.show(description)
        return nullcontext()

    def confirm(self, question: str, *, default: bool | None = None) -> bool:
        termios.tcflush(sys.stdin, termios.TCIFLUSH)  # keys that were pressed earlier confirm nothing
        with _interruptible():
            return click.confirm(question, default=default, err=True)

    def approve(self, question: str, *, is_yes_default: bool) -> CommandsVerdict:
        termios.tcflush(sys.stdin, termios.TCIFLUSH)
        default = "y" if is_yes_default else None
        prompt = f"{question} [{'Y' if is_yes_default else 'y'}/n/edit]"
        words = click.Choice(["y", "yes", "n", "no", "e", "edit"], case_sensitive=False)
        with _interruptible():
            answer = click.prompt(prompt, default, type=words, show_default=False, show_choices=False, err=True)
        return CommandsVerdict(answer[0])

    def edit(self, script: str) -> str:
        try:
            return click.edit(script, extension=".sh", require_save=False) or ""
        except click.ClickException as error:
            self.show(f"{error.message}. To choose an editor, set EDITOR.")
            return script

    def choose(self, steps: Mapping[NextStep, str], default: NextStep) -> NextStep:
        termios.tcflush(sys.stdin, termios.TCIFLUSH)  # an impatient Enter must not start a paid run
        for step, description in steps.items():
            self.show(f"  {step}  {description}")
        keys = click.Choice([step.value for step in steps], case_sensitive=False)
        with _interruptible():
            return NextStep(click.prompt("What next?", type=keys, default=default.value, show_choices=False, err=True))

    def ask(self, question: str) -> str:
        with _interruptible():
            return str(click.prompt(question, default="", show_default=False, err=True)).strip()


@contextmanager
def _interruptible() -> Iterator[None]:
    """Let Ctrl-C end a prompt. The handler of `asyncio.run` only takes effect at the next `await`."""
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)
