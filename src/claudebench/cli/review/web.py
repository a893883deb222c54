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
from claudebench.client.typed_calls import as_async
from claudebench.errors import ClaudeBenchError
from claudebench.work.merge_queue.landing import LandingSeries
from claudebench.work.presets.unattended import find_programs, require_guard
from claudebench.work.progress import ProgressEvent, ProgressKind
from claudebench.work.review.executor import HEARTBEAT_S, executing_decisions
from claudebench.work.review.lost_merges import report_lost_merges
from claudebench.work.review.repository import ReviewedSeries, find_change, open_saved_repository, read_reviewed_series
from claudebench.work.runner.revisions import RejectionReviser
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.cli.review.steps import TerminalReview
    from claudebench.client.async_client import AsyncClient
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.programs.program import Program

RESULTS = {
    "change.merged": "merged {name} into {target}",
    "change.merged_locally": "merged {name} into {local}, which is not pushed yet",
    "change.merge_failed": "{name} was not merged; the page shows why",
    "change.reworded": "{name} is reworded",
    "change.reword_failed": "{name} was not reworded; the page shows why",
    "change.dropped": "{name} is dropped",
}


def _print_progress(event: ProgressEvent) -> None:
    """Print a line for each thing that the merge queue does. `_follow_events` reports merges and drops."""
    if event.kind is ProgressKind.CHECKING:
        output.print_text(f"checking {event.text}")
    elif event.kind not in {ProgressKind.CHECK_ENDED, ProgressKind.MERGE, ProgressKind.DROP}:
        output.print_text(event.text)


def review_in_browser(review: TerminalReview, name: str | None) -> None:
    """Open the page, at the named change if there is one, and work until Ctrl-C."""
    with suppress(KeyboardInterrupt):
        review.run(_execute_decisions(review, name))
    output.print_note("\nstopped; further decisions wait for `claudebench review --web` or `claudebench work`")


async def _execute_decisions(review: TerminalReview, name: str | None) -> None:
    client = review.client
    repository = await open_saved_repository(Path.cwd(), client, _print_progress)
    landing = LandingSeries(repository, review.lock_client, _print_progress, as_async(client))
    announce_sandbox(repository, client.url)
    series = await read_reviewed_series(repository, landing)  # the server learns what was merged or committed by hand
    for line in await report_lost_merges(series):
        output.print_note(line)
    page = f"/w/{as_exact(client.workspace)}/review" if client.workspace else "/review"
    if name:
        page += f"?id={find_change(client, series, name).name}"
    reviser = await _create_reviser(review.lock_client, repository)
    for change in series.view.records.values():
        if change.awaits_revision:
            reviser.rejected.put_nowait(change.id)
    async with executing_decisions(repository, landing, review.lock_client, _print_progress) as executor:
        login_url = _request_login_url(client, page)
        output.print_note("Keep this running: it carries out your decisions from the page. Ctrl-C stops it.")
        # Some browsers' commands return only when the browser is closed.
        Thread(target=_open_page, args=(login_url, client.url + page), daemon=True).start()
        async with asyncio.TaskGroup() as background:
            background.create_task(reviser.run())
            while True:
                with suppress(ClaudeBenchError):  # the server may be restarting
                    await _follow_events(review.lock_client, series, reviser, after=executor.position)
                await asyncio.sleep(HEARTBEAT_S)


async def _create_reviser(client: AsyncClient, repository: Repository) -> RejectionReviser:
    prefix = worktree_prefix(client.workspace, agent_names=())
    worktrees = Worktrees(await open_checkout(Path.cwd()), repository.project, prefix)
    return RejectionReviser(
        client, repository, worktrees, partial(_find_guarded_agent, client.url), WorkerDisplay(json=False)
    )


def _find_guarded_agent(url: str, name: str) -> Program:
    (program,) = find_programs([name])
    require_guard(program, Path.cwd(), url)
    return program


async def _follow_events(client: AsyncClient, series: ReviewedSeries, reviser: RejectionReviser, after: str) -> None:
    """Pass on each rejection. Print each merge and drop, because a running `work` may have carried it out."""
    async with aclosing(client.events("change.rejected", *RESULTS, after=after)) as events:
        async for event in events:
            change = event.payload
            if change["series"] != series.landing.name and not is_pull_series(change["series"]):
                continue
            if event.type == "change.rejected":
                reviser.rejected.put_nowait(change["id"])
            else:
                name = change["taskId"] or change["id"]
                line = RESULTS[event.type].format(
                    name=name, target=series.repository.target_name, local=series.repository.project.target
                )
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
