"""Output of the command line: tables on a terminal, tab-separated lines in a pipe.

Text from agents, repositories and servers can contain escape sequences that change what a terminal shows.
Every function here makes control characters visible, and no other module prints such text.
"""

from __future__ import annotations

import json as jsonlib
import re
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

NAME_WIDTH = 16
_WORKSPACE_OPTION = re.compile(r" --workspace[ =]([a-z0-9-]+)")
# Matches a hint that ends with a command that takes --workspace.
_WORKSPACE_COMMAND_HINT = re.compile(
    r": claudebench (task|schedule|undo|agent lease|event(?! delivery)|coordinate (batch|state)|fleet instance"
    r"|server (limit|circuit)) [^;,]*\Z"
)
WIDTH_MIN = 80  # a narrower terminal wraps the lines; rich would leave out the text


def print_json(answer: Any) -> None:
    print(jsonlib.dumps(answer), flush=True)  # escapes control characters


def print_text(text: str, end: str = "\n") -> None:
    """Print lines of text."""
    print(escape_controls(text), end=end, flush=True)


def print_table(columns: Sequence[str], rows: Iterable[Sequence[Any]], *, fold: int = 1) -> None:
    """Print a table. On a terminal the last column is cut to fit, or the last `fold` columns wrap if `fold` > 1."""
    texts = [[format_cell(cell) for cell in row] for row in rows]
    if not sys.stdout.isatty():
        print_rows([columns, *texts])
        return
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    table = Table(box=None, pad_edge=False, header_style="bold")
    for index, name in enumerate(columns):
        table.add_column(name, no_wrap=index < len(columns) - fold, overflow="fold")
    for *first, last in texts:
        table.add_row(*first, last if fold > 1 else Text(last, no_wrap=True, overflow="ellipsis"))
    console = Console(markup=False, highlight=False, emoji=False)
    console.width = max(console.width, WIDTH_MIN)
    console.print(table)


def print_rows(rows: Iterable[Sequence[Any]]) -> None:
    for row in rows:
        print("\t".join(format_cell(cell) for cell in row), flush=True)


def print_fields(answer: dict[str, Any]) -> None:
    """Print one line for each non-empty field, except `traceparent`, which only programs need."""
    for name, value in answer.items():
        if name != "traceparent" and value is not None and value not in ({}, []):
            shown = format_cell(value)
            label = format_cell(name)
            print(f"{label:<{NAME_WIDTH}} {shown}" if sys.stdout.isatty() else f"{label}\t{shown}")


def list_fields(record: object) -> dict[str, Any]:
    """Return the fields of a typed result that have a value, under their names in JSON."""
    from msgspec import to_builtins

    return dict(to_builtins(record))


def format_cell(value: Any) -> str:
    """Return a value as one line of text without control characters."""
    if value is None:
        return ""
    if isinstance(value, list) and all(isinstance(element, str) for element in value):
        value = ", ".join(value)
    text = value if isinstance(value, str) else jsonlib.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)


def escape_controls(text: str) -> str:
    """Replace control characters with their Python escape sequences, except for line breaks and tabs."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() or char in "\n\t" else repr(char)[1:-1] for char in text)


def with_workspace(hint: str) -> str:
    """Add the `--workspace` of this command line to the command at the end of a hint."""
    option = _WORKSPACE_OPTION.search(" ".join(sys.argv))
    if option and _WORKSPACE_COMMAND_HINT.search(hint) and "--workspace" not in hint:
        return f"{hint} --workspace {option[1]}"
    return hint


def print_note(text: str) -> None:
    """Print a note to stderr. If it ends with a suggested command, add the current `--workspace` option to it."""
    print(escape_controls(with_workspace(text)), file=sys.stderr)


@contextmanager
def progress(description: str) -> Iterator[Callable[[int, int | None], None]]:
    """Show a progress bar if stderr is a terminal. Yields a function `report(completed, total)` that updates it."""
    if not sys.stderr.isatty():
        yield lambda _done, _total: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

    count = TextColumn("{task.fields[count]}")
    columns = (TextColumn("{task.description}", markup=False), BarColumn(), count, TimeElapsedColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as bars:
        task = bars.add_task(description, total=None, count="")
        yield lambda done, total: bars.update(task, completed=done, total=total, count=f"{done}/{total or '?'}")
