"""`claudebench` without arguments: a live screen of what waits for the user, all sessions and their tasks.

Without a terminal, the sessions are printed once.
"""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from typing import TYPE_CHECKING

from claudebench.cli import output
from claudebench.cli.client import connect
from claudebench.cli.screen.pages import (
    ScreenPage,
    read_denied,
    read_files,
    read_sessions,
    read_status_lines,
    read_tasks,
)
from claudebench.cli.screen.question_prompt import QuestionPrompt
from claudebench.cli.screen.terminal_keys import QUIT, read_keys
from claudebench.errors import TimedOut, Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from rich.console import Console, RenderableType

    from claudebench.cli.client import TerminalClient

REFRESH_S = 1.0
REPLY_TIMEOUT_S = 5.0
# For each key: the page's name, and the function that reads the page.
PAGES = {
    "s": ("sessions", read_sessions),
    "t": ("tasks", read_tasks),
    "f": ("files", read_files),
    "d": ("denied", read_denied),
}
KEY_NAMES = [(key, name) for key, (name, _) in PAGES.items()]
HALT = "h"
MARGIN = 2
ROWS_MIN = 4  # of the page below a question
TOO_LONG = [
    "An agent waits for your answer. Its call does not fit here.",
    "To answer it: claudebench approval watch",
    "l later",
]
START_SERVER = ("", "  claudebench init    start the server and connect the agents of this machine", "")


def run(url: str, token_file: Path | None, *, json: bool) -> None:
    """Show the sessions until the user quits, or print them once if there is no terminal."""
    client = connect(url, workspace=None, token_file=token_file, timeout_s=REPLY_TIMEOUT_S, acts_as_user="always")
    if json:
        output.print_json(client.fetch(lambda server: server.session.list(all_workspaces=True)).json)
    elif sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM") != "dumb":
        _show_live(client)
    else:
        page = read_sessions(client)
        output.print_table(page.columns, page.rows)
        status = read_status_lines(client)
        for hint in (*status.alerts, *page.alerts, *page.hints, *status.notes):
            output.print_note(hint)


def _show_live(client: TerminalClient) -> None:
    """Run the full-screen view until the user quits: read the selected page, draw it if it changed, handle keys."""
    from rich.console import Console
    from rich.live import Live

    console = Console(markup=False, highlight=False, emoji=False)
    page_key = "s"
    drawn_frame = None
    prompt = QuestionPrompt(client)
    with read_keys() as wait_for_keys, Live(console=console, screen=True, auto_refresh=False) as live:
        while True:
            page = _read_page(client, page_key, prompt)
            if prompt.must_ring:
                console.bell()
            halt_key = HALT if prompt.identity.has_right("answer") else ""
            above = lines_above(page, prompt, console)
            frame = (page_key, page, above, console.size)
            if frame != drawn_frame:
                live.update(_render(page_key, page, above, console, halt_key), refresh=True)
                drawn_frame = frame
            # Start the short delay before a new question accepts keys, which prevents accidental answers.
            prompt.mark_shown()
            pressed = wait_for_keys(REFRESH_S)
            # An open question or text input gets the keys first.
            if prompt.press(pressed):
                continue
            pressed = pressed.lower()
            if QUIT in pressed:
                return
            if halt_key and pressed == halt_key:
                prompt.begin_halt()
            for key in pressed:
                if key in PAGES:
                    page_key = key


def _read_page(client: TerminalClient, key: str, prompt: QuestionPrompt) -> ScreenPage:
    """Refresh the questions and read the page for `key`. If the server is unavailable, return an error page."""
    try:
        prompt.refresh()
        status = read_status_lines(client)
        _, read_page = PAGES[key]
        page = read_page(client)
        return replace(page, alerts=status.alerts + page.alerts, notes=status.notes)
    except (TimedOut, Unavailable) as error:
        hints = [error.message]
        if error.data.get("reason") == "server":
            hints += START_SERVER
        return ScreenPage(columns=(), rows=[], hints=hints)


def lines_above(page: ScreenPage, prompt: QuestionPrompt, console: Console) -> list[tuple[str, str]]:
    """Return the lines above the page with their styles: halts, the last answer, and the question that waits.

    This also sets `prompt.is_visible`. A question that does not fit is replaced by a notice, and cannot be answered.
    """
    from rich.text import Text

    def wrap(texts: list[str], first_style: str, style: str = "") -> list[tuple[str, str]]:
        """Wrap a block of texts to the screen's width, and add a blank line. Return (line, style) pairs."""
        if not texts:
            return []
        wrapped: list[str] = []
        for text in [*texts, ""]:
            parts = Text(output.format_cell(text)).wrap(console, console.width - MARGIN)
            wrapped += [part.plain for part in parts] if parts else [""]
        first, *rest = wrapped
        return [(first, first_style), *((line, style) for line in rest)]

    lines = wrap(page.alerts, first_style="bold red", style="bold red")
    lines += wrap(prompt.result.splitlines(), first_style="")
    texts = [*prompt.describe_question(), ""] if prompt.questions else []
    question = wrap([*texts, *prompt.describe_answer()], "bold yellow")
    # Nobody can answer a call that is not completely visible.
    prompt.is_visible = len(lines) + len(question) <= console.height - ROWS_MIN
    return lines + (question if prompt.is_visible else wrap(TOO_LONG, "bold yellow"))


def _render(
    page_key: str, page: ScreenPage, above: list[tuple[str, str]], console: Console, halt_key: str
) -> RenderableType:
    """Lay out the screen: the lines above, the page's table, its hints and the keys. What does not fit is cut."""
    from rich.console import Group
    from rich.padding import Padding
    from rich.table import Table
    from rich.text import Text

    def line(text: str, style: str = "") -> Text:
        return Text(output.format_cell(text), style, no_wrap=True, overflow="ellipsis")

    hints = [line(hint) for hint in page.hints]
    if page.rows and hints:
        hints.insert(0, line(""))
    if len(above) + len(hints) + ROWS_MIN > console.height and above:
        hints = []  # what waits for the user is more urgent
    footer_rows = 3  # "N more", a blank line and the keys
    width = console.width - MARGIN
    notes = [part for note in page.notes for part in Text(output.format_cell(note), "dim").wrap(console, width)]
    if notes and len(above) + len(hints) + len(notes) + ROWS_MIN + footer_rows < console.height:
        hints += [line(""), *notes]
    rows_max = max(console.height - len(above) - len(hints) - footer_rows, 1)
    cells = [[output.format_cell(cell) for cell in row] for row in page.rows[:rows_max]]
    table = Table.grid(padding=(0, 2, 0, 0))
    for index, (first, *middle, last) in enumerate(cells):
        last_style = "bold red" if index in page.alarming_rows else ""
        table.add_row(line(first, "bold"), *map(line, middle), line(last, last_style))
    key_names = [*KEY_NAMES, (halt_key, "halt"), (QUIT, "quit")]
    key_labels = [Text(f"{key} {name}", "bold" if key == page_key else "dim") for key, name in key_names if key]

    parts: list[RenderableType] = [line(text, style) for text, style in above]
    if cells:
        parts.append(table)
    if len(page.rows) > rows_max:
        parts.append(line(f"{len(page.rows) - rows_max} more"))
    parts += [*hints, line(""), Text("  ", no_wrap=True).join(key_labels)]
    return Padding(Group(*parts), (0, 0, 0, MARGIN))
