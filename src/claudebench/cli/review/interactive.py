"""`claudebench review -i`: shows the waiting changes one by one, and asks for a decision on each."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING

import click

from claudebench.cli import output
from claudebench.cli.caller import current_user_name
from claudebench.cli.issue_import import ask_for_approval
from claudebench.cli.review import display, git_programs, results
from claudebench.cli.review.comments import RejectionDraft
from claudebench.errors import ClaudeBenchError, Conflict, join_names
from claudebench.work.review import decisions, overview
from claudebench.work.review.status import ChangeStatus

if TYPE_CHECKING:
    from claudebench.cli.review.steps import TerminalReview
    from claudebench.work.review.items import ReviewItem
    from claudebench.work.review.overview import RevisionDiff
    from claudebench.work.review.repository import ReviewedSeries

ANSWERS = {
    "approve": "approve this revision; nothing is merged until the end",
    "unapprove": "withdraw the approval",
    "edit": "edit the commit message",
    "reject": "send it back to its agent, with a reason",
    "comment": "comment on lines in your editor, and send it back",
    "drop": "remove it, and cancel its task",
    "skip": "go to the next change",
    "back": "go to the previous change",
    "whole": "switch between the whole diff and what changed since you rejected it",
    "print": "show it again",
    "quit": "skip the rest; your decisions are kept",
}
"""The help for each answer. Its first letter is enough."""
ONLY_IN_HELP = ("back", "edit", "print")  # so that the question fits on a line


class ReviewMove(IntEnum):
    """Where an answer leads, as a step in the list of changes."""

    BACK = -1
    RELOAD = 0
    NEXT = 1


MOVES = {"back": ReviewMove.BACK, "edit": ReviewMove.RELOAD, "print": ReviewMove.RELOAD}


@dataclass
class ShownChange:
    """The change on the screen. Decisions use its `series` and `digest`, so they cannot apply to a later revision."""

    series: ReviewedSeries
    item: ReviewItem
    since_rejection: RevisionDiff | None
    wants_whole_diff: bool = False

    @property
    def comparison(self) -> RevisionDiff | None:
        """What is shown instead of the whole diff, if anything."""
        return None if self.wants_whole_diff else self.since_rejection

    @property
    def digest(self) -> str:
        """The digest that the server had when `series` was read. The item is read later, and may have a newer one."""
        record = self.series.view.records.get(self.item.change_id)
        return record.digest if record else self.item.digest

    @property
    def draft(self) -> RejectionDraft:
        name = f"{self.item.change_id}-{self.item.revision}.txt"
        return RejectionDraft(self.series.repository.state_dir / "drafts" / name)

    @property
    def answers(self) -> list[str]:
        """The answers that apply to the change."""
        applies = {
            "approve": self.item.is_mergeable and not self.item.approved_by,
            "unapprove": self.item.approved_by,
            "edit": self.item.is_mergeable and self.item.task_status,
            "reject": self.item.task_status,  # without a task, there is no agent
            "comment": self.item.task_status,
            "whole": self.since_rejection,
        }
        return [answer for answer in ANSWERS if applies.get(answer, True)]


class InteractiveReview:
    """One pass through the waiting changes."""

    def __init__(self, review: TerminalReview) -> None:
        self._review = review
        self._client = review.client
        self._run = review.run

    def step_through(self, name: str | None) -> None:
        """Ask about one change, or about all that are not approved. Then offer to merge the approved ones."""
        items = overview.list_items(self._client, self._review.read_series())
        issues = [item.id for item in items if item.status is ChangeStatus.OUTSIDER and name in {None, item.id}]
        for task_id in issues:
            ask_for_approval(self._client, task_id)
        if name in issues:
            return
        names = [name] if name else [item.id for item in items if item.awaits_merge and not item.approved_by]
        if not names:
            output.print_text("No change waits for review.")
        index = 0
        while index < len(names):
            move = self._ask_about(self._read(names[index]), f"({index + 1}/{len(names)})")
            if move is None:
                break
            index = max(index + move, 0)
        self._offer_merge()

    def _read(self, name: str) -> ShownChange:
        series = self._review.read_series()
        [item] = self._run(overview.read_one(self._client, series, name)).tasks
        return ShownChange(series, item, overview.compare_with_rejected(self._client, item))

    def _show(self, change: ShownChange) -> None:
        output.print_text("")
        display.print_change(change.item, change.comparison)
        self._run(overview.mark_shown(change.series, [change.item]))

    def _ask_about(self, change: ShownChange, position: str) -> ReviewMove | None:
        """Show a change, and act on answers until one leads away from it. Return None to quit."""
        self._show(change)
        while True:
            if change.draft.has_text:
                output.print_note(f"your unsent text is kept, and c opens it: {change.draft.file}")
            answer = _read_answer(change, position)
            if answer == "quit":
                return None
            try:
                move = self._act(change, answer)
            except ClaudeBenchError as error:
                output.print_note(f"claudebench: {error.message}")
                if isinstance(error, Conflict) and error.data.get("reason") == "digest":
                    output.print_note("p shows the change as it is now")
                continue
            if move is not None:
                return move

    def _act(self, change: ShownChange, answer: str) -> ReviewMove | None:
        """Carry out an answer. Return None to ask again."""
        name = change.item.id
        match answer:
            case "approve":
                self._run(decisions.approve(self._client, change.series, name))
                output.print_text(f"{name} is approved")
            case "unapprove":
                self._client.change.approve(change.item.change_id, digest=change.item.digest, approved=False)
                output.print_text(f"{name} is no longer approved")
            case "edit":
                self._review.reword(name, message=None)
            case "reject" | "comment":
                is_sent = self._reject(change) if answer == "reject" else self._comment(change)
                return ReviewMove.NEXT if is_sent else None
            case "drop":
                return ReviewMove.NEXT if self._drop(change) else None
            case "whole":
                change.wants_whole_diff = not change.wants_whole_diff
                self._show(change)
                return None
        return MOVES.get(answer, ReviewMove.NEXT)

    def _reject(self, change: ShownChange) -> bool:
        reason = click.prompt("What should the agent change? (Enter cancels)", default="", show_default=False)
        if not reason.strip():
            return False
        has_earlier_text = change.draft.has_text
        _prepare_draft(change).add_reason(reason)
        return self._send_draft(change, ask=has_earlier_text)

    def _comment(self, change: ShownChange) -> bool:
        draft = _prepare_draft(change)
        git_programs.edit(draft.file)
        if not draft.has_text:
            draft.delete()
            output.print_note("the file has no comments, so nothing was sent")
            return False
        return self._send_draft(change, ask=True)

    def _send_draft(self, change: ShownChange, *, ask: bool) -> bool:
        name = change.item.id
        reason, comments = change.draft.read()
        warnings = list(results.warn_of_rejection(decisions.find_dependants(self._client, name)))
        if ask or warnings:
            output.print_rows([line] for line in (*results.describe_draft(reason, comments), *warnings))
            if not click.confirm(f"Send {name} back to its agent with this?", default=True):
                return False
        author = current_user_name()
        rejection = self._run(
            decisions.reject(self._client, change.series, name, reason, author, comments=comments, digest=change.digest)
        )
        change.draft.delete()
        output.print_rows([line] for line in results.describe_rejection(rejection))
        return True

    def _drop(self, change: ShownChange) -> bool:
        forecast = self._run(decisions.foresee_drop(self._client, change.series, change.item.id))
        output.print_rows([line] for line in results.warn_of_drop(forecast))
        if not click.confirm(f"Drop {change.item.id}?"):  # d is next to s on the keyboard
            return False
        self._review.carry_out_drop(change.series, forecast, change.digest)
        return True

    def _offer_merge(self) -> None:
        series = self._review.read_series()
        items = overview.list_items(self._client, series)
        approved = [item.id for item in items if item.is_mergeable and item.approved_by]
        if not approved:
            return
        forecast = self._run(decisions.foresee_merge(self._client, series, approved))
        output.print_text("")
        output.print_rows([line] for line in (*results.describe_content(forecast), *results.warn_of_merge(forecast)))
        chosen = [change.name for change in forecast.proposal.changes]
        if chosen and click.confirm(f"Merge {join_names(chosen)} into {series.repository.project.target}?"):
            self._review.carry_out_merge(series, forecast)
        else:
            output.print_text("Your approvals are kept. To merge later, type: claudebench review merge")


def _prepare_draft(change: ShownChange) -> RejectionDraft:
    change.draft.prepare(change.comparison.files if change.comparison else change.item.parse_diff())
    return change.draft


def _read_answer(change: ShownChange, position: str) -> str:
    """Ask until the user types an answer that applies. Anything else prints the help."""
    choices = " ".join(f"[{answer[0]}]{answer[1:]}" for answer in change.answers if answer not in ONLY_IN_HELP)
    while True:
        output.print_text("")
        # The pager may have scrolled the title away.
        display.print_lines([("file", f"{position} {change.item.id}  {display.shorten(change.item.subject)}")])
        typed = click.prompt(f"{choices} [?]").strip().lower()
        for answer in change.answers:
            if typed in {answer, answer[0]}:
                return answer
        output.print_rows([f"{answer[0]} - {ANSWERS[answer]}"] for answer in change.answers)
