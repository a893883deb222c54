"""`claudebench` without arguments: a live screen of what waits for the user, all sessions and their tasks.

Without a terminal, the sessions are printed once.
"""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from claudebench.cli import output
from claudebench.cli.client import connect
from claudebench.cli.screen.pages import (
    HAS_QUESTION,
    NOT_GUARDED,
    ScreenPage,
    read_alerts,
    read_denied,
    read_files,
    read_sessions,
    read_tasks,
)
from claudebench.cli.screen.question_prompt import QuestionPrompt
from claudebench.cli.screen.terminal_keys import QUIT, TextInput, read_keys
from claudebench.errors import TimedOut, Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from rich.console import Console, RenderableType

    from claudebench.cli.client import TerminalClient

REFRESH_S = 1.0
REPLY_TIMEOUT_S = 5.0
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
    client = connect(url, None, token_file, timeout_s=REPLY_TIMEOUT_S)
    client.acts_as_person = "always"
    if json:
        output.print_json(client.call("session.list", allWorkspaces=True))
    elif sys.stdin.isatty() and sys.stdout.isatty() and os.environ.get("TERM") != "dumb":
        _show_live(client)
    else:
        page = read_sessions(client)
        output.print_table(page.columns, page.rows)
        for hint in (*read_alerts(client), *page.hints):
            output.print_note(hint)


def _show_live(client: TerminalClient) -> None:
    from rich.console import Console
    from rich.live import Live

    console = Console(markup=False, highlight=False, emoji=False)
    key = "s"
    shown = None
    prompt = QuestionPrompt(client)
    with read_keys() as wait_for_keys, Live(console=console, screen=True, auto_refresh=False) as live:
        while True:
            page = _read_page(client, key, prompt)
            if prompt.must_ring:
                console.bell()
            halt = HALT if prompt.identity.has_right("answer") else ""
            current = key, page, lines_above(page, prompt, console), console.size
            if current != shown:
                live.update(_render(*current[:3], console, halt), refresh=True)
                shown = current
            prompt.mark_shown()
            pressed = wait_for_keys(REFRESH_S)
            if prompt.press(pressed):
                continue
            pressed = pressed.lower()
            if QUIT in pressed:
                return
            if halt and pressed == halt:
                whose = "all" if prompt.identity.role == "operator" else "your"
                prompt.input = TextInput(f"Halt {whose} agents. What they read", partial(_halt, prompt))
            key = next((each for each in reversed(pressed) if each in PAGES), key)


def _halt(prompt: QuestionPrompt, reason: str) -> None:
    prompt.run("agent.halt", reason=reason)


def _read_page(client: TerminalClient, key: str, prompt: QuestionPrompt) -> ScreenPage:
    try:
        prompt.refresh()
        alerts = read_alerts(client)
        page = PAGES[key][1](client)
        return replace(page, alerts=alerts + page.alerts)
    except (TimedOut, Unavailable) as error:
        is_away = error.data.get("reason") == "server"
        return ScreenPage((), [], [error.message, *(START_SERVER if is_away else ())])


def lines_above(page: ScreenPage, prompt: QuestionPrompt, console: Console) -> list[tuple[str, str]]:
    """Return the lines above the page with their styles: halts, the last answer, and the question that waits."""
    from rich.text import Text

    def wrap(texts: list[str], first_style: str, style: str = "") -> list[tuple[str, str]]:
        lines = (Text(output.format_cell(each)).wrap(console, console.width - MARGIN) for each in [*texts, ""])
        shown = [part.plain for each in lines for part in each or [Text()]]
        return [(each, style if index else first_style) for index, each in enumerate(shown)] if texts else []

    lines = wrap(page.alerts, "bold red", "bold red") + wrap(prompt.result.splitlines(), "")
    texts = [*prompt.describe_question(), ""] if prompt.questions else []
    question = wrap([*texts, *prompt.describe_answer()], "bold yellow")
    # Nobody can answer a call that is not completely visible.
    prompt.is_visible = len(lines) + len(question) <= console.height - ROWS_MIN
    return lines + (question if prompt.is_visible else wrap(TOO_LONG, "bold yellow"))


def _render(key: str, page: ScreenPage, above: list[tuple[str, str]], console: Console, halt: str) -> RenderableType:
    """Return all lines, with the keys in the last one. Rows and texts that do not fit are cut."""
    from rich.console import Group
    from rich.padding import Padding
    from rich.table import Table
    from rich.text import Text

    def line(text: str, style: str = "") -> Text:
        return Text(output.format_cell(text), style, no_wrap=True, overflow="ellipsis")

    hints = [*map(line, ["", *page.hints] if page.rows and page.hints else page.hints)]
    if len(above) + len(hints) + ROWS_MIN > console.height and above:
        hints = []  # what waits for the user is more urgent
    rows_max = max(console.height - len(above) - len(hints) - 3, 1)
    cells = [[output.format_cell(cell) for cell in row] for row in page.rows[:rows_max]]
    table = Table.grid(padding=(0, 2, 0, 0))
    for row in cells:
        table.add_row(*(line(cell, _style(index, cell)) for index, cell in enumerate(row)))
    tables = [table] if cells else []
    more = [line(f"{len(page.rows) - rows_max} more")] if len(page.rows) > rows_max else []
    keys = Text("  ", no_wrap=True).join(
        Text(f"{each} {name}", "bold" if each == key else "dim")
        for each, name in (*KEY_NAMES, (halt, "halt"), (QUIT, "quit"))
        if each
    )
    return Padding(Group(*(line(*each) for each in above), *tables, *more, *hints, line(""), keys), (0, 0, 0, MARGIN))


def _style(column: int, cell: str) -> str:
    if cell == NOT_GUARDED:
        return "bold red"
    if cell.endswith(HAS_QUESTION):
        return "bold yellow"
    return "bold" if column == 0 else ""
