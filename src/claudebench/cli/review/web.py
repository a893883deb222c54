"""`claudebench review --web`: opens the review page, and carries out its decisions, because the server runs no git."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from claudebench.cli import output
from claudebench.cli.browser import open_browser
from claudebench.machine.workspace import as_exact
from claudebench.work.review.executor import executing_decisions
from claudebench.work.review.repository import find_change, open_queue, read_reviewed_series

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.cli.review.steps import TerminalReview


class PrintedProgress:
    """Prints a line for each thing that the merge queue does."""

    def set_check(self, description: str) -> None:
        if description:
            output.print_text(f"checking {description}")

    def announce(self, event: str, text: str) -> None:  # noqa: ARG002 - the protocol names it
        output.print_text(text)


def review_in_browser(review: TerminalReview, name: str | None) -> None:
    """Open the page, at the named change if there is one, and work until Ctrl-C."""
    with suppress(KeyboardInterrupt):
        review.run(_execute_decisions(review, name))
    output.print_note("\nstopped; further decisions wait for `claudebench review --web` or `claudebench work`")


async def _execute_decisions(review: TerminalReview, name: str | None) -> None:
    client = review.client
    progress = PrintedProgress()
    queue = await open_queue(Path.cwd(), client, review.lock_client, progress)
    series = await read_reviewed_series(queue)  # the server learns what was merged or committed by hand
    page = f"/w/{as_exact(client.workspace)}/review" if client.workspace else "/review"
    if name:
        page += f"?id={find_change(client, series, name).name}"
    async with executing_decisions(queue, progress.announce):
        login_url = _request_login_url(client, page)
        output.print_note("Keep this running: it carries out the merges and drops from the page. Ctrl-C stops it.")
        # Some browsers' commands return only when the browser is closed.
        Thread(target=_open_page, args=(login_url, client.url + page), daemon=True).start()
        await asyncio.Event().wait()


def _request_login_url(client: TerminalClient, page: str) -> str:
    code = client.request_login(is_phone=False)["loginCode"]
    return f"{client.url}/login?{urlencode({'code': code, 'next': page}, safe='/')}"


def _open_page(login_url: str, page_url: str) -> None:
    if open_browser(login_url):
        output.print_note(f"opened {page_url} in your browser")
    else:
        output.print_note("no browser has opened the page; open this address within a minute:")
        output.print_text(login_url)
