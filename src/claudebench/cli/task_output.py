"""`claudebench task output`: the output of a task."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Annotated

import typer

from claudebench.cli import output
from claudebench.cli.parsing.options import OWN_SERVER, TokenFile, Url, Workspace

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.cli.client import Client

FOLLOW_MS = 500


def print_output(
    id_: Annotated[str, typer.Argument(metavar="ID", help="Id of the task, such as t-7.")],
    follow: Annotated[bool, typer.Option("--follow", help="Print new output until the task has ended.")] = False,
    url: Url = OWN_SERVER,
    workspace: Workspace = None,
    token_file: TokenFile = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per piece.")] = False,
) -> None:
    """Print the output of a task, of all its attempts."""
    from claudebench.cli.client import connect

    client = connect(url, workspace, token_file)
    try:
        for text in _read_output(client, id_, follow=follow):
            output.print_json({"text": text}) if as_json else output.print_text(text, end="")
    except KeyboardInterrupt:
        return


def _read_output(client: Client, id_: str, *, follow: bool) -> Iterator[str]:
    after, is_empty = "", True
    while True:
        page = client.call("task.output", id=id_, after=after)
        if page.get("trimmed"):
            output.print_note("a part of the output was deleted from the event log")
        if page["text"]:
            is_empty = False
            yield page["text"]
        after = page["nextAfter"] or after  # it is empty while the log is
        if page["hasMore"]:
            continue
        if page["ended"] or not follow:
            return
        if is_empty and sys.stderr.isatty():
            output.print_note(f"No output yet. To see why: claudebench task why {id_}")
            is_empty = False
        client.call("task.wait", id=id_, timeoutMs=FOLLOW_MS)  # returns earlier when the task ends
