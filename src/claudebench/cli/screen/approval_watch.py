"""`claudebench approval watch`: shows each new question of an agent, and answers it with one key."""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from claudebench.cli import output
from claudebench.cli.parsing.options import example, json_option, with_global_client
from claudebench.cli.screen.question_prompt import QuestionPrompt, question_key
from claudebench.cli.screen.terminal_keys import QUIT, read_keys
from claudebench.errors import TimedOut, Unavailable

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

REFRESH_S = 1.0
ROWS_BELOW = 6  # terminal rows needed for the text around a call
WAITING = "Waiting for approval requests. q ends this."


@click.command(epilog=example("claudebench approval watch"))
@with_global_client
@json_option
def watch(client: TerminalClient, json: bool) -> None:
    """Answer each approval request as it arrives, with one key.

    In a pipe, or with --json, each request is printed once.
    """
    prompt = QuestionPrompt(client)
    with suppress(KeyboardInterrupt):
        if sys.stdin.isatty() and sys.stdout.isatty() and not json:
            _ask(prompt)
        else:
            client.follow()
            _print_questions(prompt, json=json)


def _ask(prompt: QuestionPrompt) -> None:
    """Print each question in full and let the user answer it, until they quit. A live footer shows the keys."""
    from rich.console import Console, Group
    from rich.live import Live
    from rich.text import Text

    console = Console(markup=False, highlight=False, emoji=False)
    printed_key = None
    with read_keys() as wait_for_keys, Live(console=console, auto_refresh=False, transient=True) as live:
        while True:
            problem = _refresh(prompt)
            if prompt.must_ring:
                console.bell()
            question = prompt.questions[0] if prompt.questions else None
            lines = [*prompt.result.splitlines(), ""] if prompt.result else []
            prompt.result = ""
            # Print the first waiting question only once, not at each refresh.
            if question and question_key(question) != printed_key:
                lines += prompt.describe_question()
            printed_key = question_key(question) if question else None
            if lines:
                console.print(Text(output.escape_controls("\n".join(lines))), soft_wrap=True)
            footer = prompt.describe_answer() or [problem or WAITING]
            if question and len(Text(question.call).wrap(console, console.width)) > console.height - ROWS_BELOW:
                footer = ["This call is longer than the terminal. Scroll up to read all of it.", *footer]
            live.update(Group(*(Text(output.format_cell(line)) for line in footer)), refresh=True)
            # Start the short delay before a new question accepts keys, which prevents accidental answers.
            prompt.mark_shown()
            pressed = wait_for_keys(REFRESH_S)
            was_handled = prompt.press(pressed)
            if not was_handled and QUIT in pressed:
                return


def _refresh(prompt: QuestionPrompt) -> str:
    """Reload the questions. Return a message if the server cannot be reached, or else ''."""
    try:
        prompt.refresh()
    except (TimedOut, Unavailable) as error:
        return f"{error.message}. This continues as soon as the server replies. q ends it."
    return ""


def _print_questions(prompt: QuestionPrompt, *, json: bool) -> None:
    """Poll for questions until interrupted, and print each one once."""
    printed: set[tuple[str, str]] = set()
    while True:
        prompt.refresh()
        questions = {question_key(question): question for question in prompt.questions}
        for key, question in questions.items():
            if key in printed:
                continue
            if json:
                output.print_json(prompt.to_json(question))
            else:
                origin = question.id, question.instance_id, question.workspace
                output.print_rows([(*origin, question.call, question.reason, question.rule_id)])
        printed = set(questions)
        time.sleep(REFRESH_S)
