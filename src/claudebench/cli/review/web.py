"""`claudebench review --web`: opens the review page, and carries out its decisions, because the server runs no git."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from claudebench.base.machine.workspace import as_exact
from claudebench.cli import output
from claudebench.cli.browser import open_browser
from claudebench.cli.caller import worktree_prefix
from claudebench.cli.review.steps import announce_sandbox
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.records.pull_request import is_pull_series
from claudebench.errors import ClaudeBenchError
from claudebench.work.presets.unattended import find_programs, require_guard
from claudebench.work.review.executor import HEARTBEAT_S, executing_decisions
from claudebench.work.review.repository import find_change, open_queue, read_reviewed_series
from claudebench.work.runner.revisions import RejectionReviser
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.cli.review.steps import TerminalReview
    from claudebench.work.merge_queue.queue import MergeQueue
    from claudebench.work.programs.program import Program

RESULTS = {
    "change.merged": "merged {name} into {target}",
    "change.merged_locally": "merged {name} into {local}, which is not pushed yet",
    "change.merge_failed": "{name} was not merged; the page shows why",
    "change.dropped": "{name} is dropped",
}


class PrintedProgress:
    """Prints a line for each thing that the merge queue does."""

    def set_check(self, description: str) -> None:
        if description:
            output.print_text(f"checking {description}")

    def announce(self, event: str, text: str) -> None:
        if event not in {"merge", "drop"}:  # `_follow_events` reports them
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
    announce_sandbox(queue)
    series = await read_reviewed_series(queue)  # the server learns what was merged or committed by hand
    page = f"/w/{as_exact(client.workspace)}/review" if client.workspace else "/review"
    if name:
        page += f"?id={find_change(client, series, name).name}"
    reviser = await _create_reviser(client, queue)
    for change in series.view.records.values():
        if change.awaits_revision:
            reviser.rejected.put_nowait(change.id)
    async with executing_decisions(queue, progress.announce) as executor:
        login_url = _request_login_url(client, page)
        output.print_note("Keep this running: it carries out your decisions from the page. Ctrl-C stops it.")
        # Some browsers' commands return only when the browser is closed.
        Thread(target=_open_page, args=(login_url, client.url + page), daemon=True).start()
        async with asyncio.TaskGroup() as background:
            background.create_task(reviser.run())
            while True:
                with suppress(ClaudeBenchError):  # the server may be restarting
                    await _follow_events(queue, reviser, after=executor.position)
                await asyncio.sleep(HEARTBEAT_S)


async def _create_reviser(client: TerminalClient, queue: MergeQueue) -> RejectionReviser:
    prefix = worktree_prefix(client.workspace, agent_names=())
    worktrees = Worktrees(await open_checkout(Path.cwd()), queue.project, prefix)
    return RejectionReviser(queue, worktrees, partial(_find_guarded_agent, client.url), WorkerDisplay(json=False))


def _find_guarded_agent(url: str, name: str) -> Program:
    (program,) = find_programs([name])
    require_guard(program, Path.cwd(), url)
    return program


async def _follow_events(queue: MergeQueue, reviser: RejectionReviser, after: str) -> None:
    """Pass on each rejection. Print each merge and drop, because a running `work` may have carried it out."""
    async with aclosing(queue.client.events("change.rejected", *RESULTS, after=after)) as events:
        async for event in events:
            change = event.payload
            if change["series"] != queue.records.series and not is_pull_series(change["series"]):
                continue
            if event.type == "change.rejected":
                reviser.rejected.put_nowait(change["id"])
            else:
                name = change["taskId"] or change["id"]
                line = RESULTS[event.type].format(name=name, target=queue.refs.target_name, local=queue.project.target)
                output.print_text(line)


def _request_login_url(client: TerminalClient, page: str) -> str:
    code = client.request_login(is_phone=False)["loginCode"]
    return f"{client.url}/login?{urlencode({'code': code, 'next': page}, safe='/')}"


def _open_page(login_url: str, page_url: str) -> None:
    if open_browser(login_url):
        output.print_note(f"opened {page_url} in your browser")
    else:
        output.print_note("no browser has opened the page; open this address within a minute:")
        output.print_text(login_url)
