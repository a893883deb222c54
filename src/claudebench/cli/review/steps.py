"""Runs the review commands in the terminal, with their questions, progress and errors."""

from __future__ import annotations

import asyncio
import sys
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.caller import current_user_name
from claudebench.cli.issue_import import ask_for_approval
from claudebench.cli.output import streams
from claudebench.cli.output.errors import CONFLICT
from claudebench.cli.review import display, git_programs, results
from claudebench.client.async_client import AsyncClient
from claudebench.client.typed_calls import as_async
from claudebench.client.worker.job import to_utf8
from claudebench.errors import Conflict, SettingsError, join_names
from claudebench.work.commit_message import read_draft
from claudebench.work.git.command import GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.merge_queue.landing import LandingSeries
from claudebench.work.merge_queue.refs import MergeQueuePaused, TargetMissing
from claudebench.work.model import list_names
from claudebench.work.programs.sandbox.server_route import connect_sandboxes
from claudebench.work.progress import ProgressEvent, ProgressKind
from claudebench.work.review import decisions, overview
from claudebench.work.review.lost_merges import report_lost_merges
from claudebench.work.review.repository import find_change, open_saved_repository, read_reviewed_series
from claudebench.work.review.status import ChangeStatus
from claudebench.work.runner.project.sandbox_choice import describe_sandbox, require_sandbox

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from contextlib import AbstractContextManager

    from claudebench.cli.client import TerminalClient
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.review.repository import ReviewedSeries

WITHOUT_SANDBOX = "fix that first, because this command runs agents' code. `git merge` runs none"


class ReviewProgress:
    """Shows on stderr what the merge queue is doing for a command."""

    def __init__(self) -> None:
        self._bar = ExitStack()
        self._checks: dict[int, str] = {}  # the descriptions of the running checks, by worktree

    @contextmanager
    def running(self, first_step: str) -> Iterator[None]:
        """Show progress during a block."""
        with self._bar:
            self.show(first_step)
            yield

    def emit(self, event: ProgressEvent) -> None:
        """Show the running step, or print a note."""
        match event.kind:
            case ProgressKind.CHECKING:
                self._checks[event.slot] = event.text
                self._show_checks()
                if not sys.stderr.isatty():
                    output.print_note(f"checking {event.text}")
            case ProgressKind.CHECK_ENDED:
                del self._checks[event.slot]
                self._show_checks()
            case ProgressKind.REMOVED | ProgressKind.DROP:
                pass  # the command's result names the changes that have left the series
            case _:
                output.print_note(event.text)

    def _show_checks(self) -> None:
        running = " · ".join(f"checking {description}" for description in self._checks.values())
        self.show(running or "updating the branches")

    def show(self, description: str) -> None:
        """Replace the description of the running step."""
        self._bar.close()
        self._bar.enter_context(output.progress(description))


def announce_sandbox(repository: Repository, server_url: str) -> None:
    """Say so if the repository's programs run in the sandbox. Raises `SettingsError` if it cannot start."""
    if repository.project.sandbox:
        require_sandbox(repository.project, repository.checkout.main, advice=WITHOUT_SANDBOX)
        connect_sandboxes(server_url)
        output.print_note(describe_sandbox(repository.project))


class TerminalReview:
    """The review commands for the working directory.

    The event loop stops between their steps, so that Ctrl-C interrupts a question or the pager at once.
    """

    def __init__(self, client: TerminalClient, lock_client: AsyncClient, runner: asyncio.Runner, *, json: bool) -> None:
        self.client = client
        self.lock_client = lock_client
        self.run = runner.run
        self._json = json
        self._progress = ReviewProgress()

    def show(self, name: str | None, *, with_diffs: bool) -> None:
        """Print one change, the changes that can be merged, or the summary."""
        series, problem = self._try_to_read_series()
        if name:
            found = self.run(overview.read_one(self.client, series, name))
            detailed = found.tasks
        else:
            found = self.run(overview.read_all(self.client, series, with_diffs=with_diffs))
            detailed = [item for item in found.tasks if with_diffs and item.awaits_merge]
        if problem and any(item.is_mergeable for item in found.tasks):
            output.print_note(f"this is not compared with git: {problem}")
        if self._json:
            display.print_json(found)
        elif name or with_diffs:
            display.print_changes(detailed, with_passed_output=bool(name))
            if found.unattended:
                output.print_note(found.unattended)
        else:
            display.print_summary(found, self.client.workspace)
        if series:
            self.run(overview.mark_shown(series, detailed))

    def allow(self, name: str, *, yes: bool) -> None:
        """Show the findings that have stopped a change, or an outsider's issue, and allow that."""
        if self.run(decisions.has_unapproved_issue(self.client, name)):
            if yes or self._json:
                raise Conflict("An outsider's text must be read before it is allowed. Leave out --yes and --json.")
            if not ask_for_approval(self.client, name):
                raise Conflict("Nothing was allowed.")
            return
        allowance = decisions.read_allowance(self.client, name)
        if not yes:
            findings = [str(finding) for finding in allowance.findings]
            _confirm(findings, f"Let {allowance.id} land and be pushed with this?", "Nothing was allowed")
        decisions.allow(self.client, allowance)
        self._print(allowance, results.describe_allowance(allowance))

    def reword(self, name: str, message: str | None) -> None:
        """Replace a change's commit message with `message`, or else with what the user writes in their editor."""
        series = self.read_series()
        change = decisions.find_rewordable(self.client, series, name)
        draft = series.repository.state_dir / "drafts" / f"{change.id}-message.txt"
        if message is None:
            current = read_draft(to_utf8(change.commits[-1].message))
            message = _edit_message(draft, current)
            if message in {"", current}:
                draft.unlink()
                raise Conflict(f"{change.name} keeps its message, because you left the text empty or as it was.")
        announce_sandbox(series.repository, self.client.url)
        with self._wait_for_turn(series):
            rewording = self.run(decisions.reword(self.client, series, change, message))
        draft.unlink(missing_ok=True)
        self._print(rewording, results.describe_rewording(rewording))

    def reject(self, name: str, reason: str) -> None:
        """Return a change to its agent. On a terminal, ask first if that affects other work."""
        series, _ = self._try_to_read_series()
        if sys.stdin.isatty() and not self._json:  # a rejection loses nothing, so a script needs no `--yes`
            change = find_change(self.client, series, name)
            warnings = list(results.warn_of_rejection(decisions.find_dependants(self.client, change.name)))
            _confirm(warnings, f"Send {change.name} back?", "Nothing was sent back")
        rejection = self.run(decisions.reject(self.client, series, name, reason, current_user_name()))
        self._print(rejection, results.describe_rejection(rejection))

    def drop(self, name: str, *, yes: bool) -> None:
        """Drop a change. Ask first if that affects other work."""
        series = self.read_series()
        forecast = self.run(decisions.foresee_drop(self.client, series, name))
        if not yes:
            _confirm(list(results.warn_of_drop(forecast)), f"Drop {forecast.change.name}?", "Nothing was dropped")
        self.carry_out_drop(series, forecast)

    def carry_out_drop(
        self, series: ReviewedSeries, forecast: decisions.DropForecast, digest: str | None = None
    ) -> None:
        with self._progress.running("updating the branches"):
            drop = self.run(decisions.drop(self.client, series, forecast, current_user_name(), digest))
        self._print(drop, results.describe_drop(drop))

    def merge(self, names: Sequence[str], *, yes: bool) -> None:
        """Merge changes. Ask first if one has a warning or was not shown, or if that affects other work."""
        series = self.read_series()
        forecast = self.run(decisions.foresee_merge(self.client, series, names))
        chosen = [change.name for change in forecast.proposal.changes]
        _print_notes(results.describe_content(forecast))
        if forecast.unapproved:
            output.print_note(f"only approved changes are merged, so this leaves out {list_names(forecast.unapproved)}")
        if yes:
            _print_notes(results.warn_of_content(forecast))
        elif chosen:
            question = f"Merge {join_names(chosen)} into {series.repository.project.target}?"
            _confirm(list(results.warn_of_merge(forecast)), question, "Nothing was merged")
        self.carry_out_merge(series, forecast)
        items = [] if chosen else overview.list_items(self.client, series)
        if any(item.is_for_pull_request for item in items):
            output.print_note("pull requests are merged on the forge; to list them, type: claudebench review")
        if elsewhere := [item.id for item in items if item.status is ChangeStatus.ELSEWHERE]:
            output.print_note(f"in another clone: {list_names(elsewhere)}; to see what to do, type: claudebench review")

    def carry_out_merge(self, series: ReviewedSeries, forecast: decisions.MergeForecast) -> None:
        announce_sandbox(series.repository, self.client.url)
        with self._wait_for_turn(series):
            merge = self.run(decisions.merge(series, forecast.proposal))
        self._print(merge, results.describe_merge(merge))

    def _wait_for_turn(self, series: ReviewedSeries) -> AbstractContextManager[None]:
        if self.run(series.landing.is_turn_taken()):
            output.print_note("another command is checking or merging changes, so this one waits for its turn")
        return self._progress.running("waiting for the merge queue")

    def read_series(self) -> ReviewedSeries:
        repository = self.run(open_saved_repository(Path.cwd(), self.client, self._progress.emit))
        landing = LandingSeries(repository, self.lock_client, self._progress.emit, as_async(self.client))
        series = self.run(read_reviewed_series(repository, landing))
        for line in self.run(report_lost_merges(series)):
            output.print_note(line)
        return series

    def _try_to_read_series(self) -> tuple[ReviewedSeries | None, str]:
        """Return the series, or None and the reason. The server's records are then the only source."""
        try:
            return self.read_series(), ""
        except TargetMissing as error:
            output.print_note(f"claudebench: {error}")  # also if no change waits
            return None, ""
        except SettingsError as error:
            return None, error.message
        except (MergeQueuePaused, OSError) as error:
            return None, explain_failure(error)

    def _print(self, result: object, lines: Iterator[str]) -> None:
        if self._json:
            display.print_json(result)
        else:
            output.print_rows([line] for line in lines)


@contextmanager
def open_review(client: TerminalClient, *, json: bool) -> Iterator[TerminalReview]:
    """Yield the review commands. If git fails or the merge queue is paused, print the reason and exit."""
    streams.clean_up_when_terminated()
    try:
        with asyncio.Runner() as runner, closing(AsyncClient(**client.options())) as lock_client:
            yield TerminalReview(client, lock_client, runner, json=json)
    except BrokenPipeError:  # the reader of the output has ended, which is no failure
        raise
    except (MergeQueuePaused, GitError, OSError) as error:
        output.print_note(f"claudebench: {explain_failure(error)}")
        if isinstance(error, MergeQueuePaused) and error.check:
            display.print_check_output(error.check.output)
        raise Exit(CONFLICT) from None


def _edit_message(draft: Path, current: str) -> str:
    """Return the text that the user leaves in their editor. A draft that was refused earlier is opened again."""
    if draft.exists():
        output.print_note("this is your earlier text, which was not used")
    else:
        draft.parent.mkdir(exist_ok=True)
        draft.write_text(f"{current}\n", encoding="utf-8")
    git_programs.edit(draft)
    return draft.read_text(encoding="utf-8", errors="replace").strip()


def _print_notes(lines: Iterable[str]) -> None:
    for line in lines:
        output.print_note(output.format_cell(line))


def _confirm(warnings: list[str], question: str, refusal: str) -> None:
    """Print any warnings, and raise `Conflict` unless the user accepts them on a terminal."""
    if not warnings:
        return
    _print_notes(warnings)
    if not sys.stdin.isatty():
        raise Conflict(f"{refusal}. To confirm without a terminal, add --yes.")
    if not click.confirm(question, err=True):
        raise Conflict(f"{refusal}.")
