"""Finds the work that a background command may have destroyed after its tool call had ended.

No hook announces such a change, so the checkout is also scanned from time to time. The user can have made the same
change, and the report therefore never states the command as the certain cause.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.agents.undo.authors import RunningCall
from claudebench.agents.undo.losses import describe_loss
from claudebench.agents.undo.model import BackgroundLoss, CallStart, EndedCall

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.agents.undo.journal import Journal
    from claudebench.agents.undo.outside_changes import OutsideChanges

SCAN_EVERY_S = 30.0


class BackgroundLosses:
    """Assesses the changes outside of calls. `scan(workspace, roots)` returns a scan of some checkouts."""

    def __init__(
        self, journal: Journal, outside: OutsideChanges, scan: Callable[[str, list[bytes]], Iterator[None]]
    ) -> None:
        self._journal = journal
        self._outside = outside
        self._scan = scan
        self._scanned_s = monotonic()

    def take_due_scans(self) -> list[Iterator[None]]:
        """Return a scan of each checkout with a background command, at most once in `SCAN_EVERY_S`."""
        if monotonic() - self._scanned_s < SCAN_EVERY_S:
            return []
        self._scanned_s = monotonic()
        return [self._scan(command.workspace, [root]) for root, command in self._outside.list_background().items()]

    def take_losses(self) -> Iterator[BackgroundLoss]:
        """Yield each new loss once. No scan may be in progress, because half of a move looks like a deletion."""
        new_rows = list(self._outside.unassessed)
        while self._outside.unassessed:
            row, (root, command) = self._outside.unassessed.popitem()
            start = CallStart(workspace=command.workspace, agent=command.agent, summary=command.summary)
            call = RunningCall(start, files={}, trees=[root], discarded=[], id=row)
            changes = self._journal.list_changes([row])
            loss = describe_loss(self._journal, call, changes, is_background=True)
            # Scans that overlap can put the two halves of a move into different rows.
            if loss and describe_loss(self._journal, call, self._journal.list_changes(new_rows), is_background=True):
                self._journal.update_call(row, is_listed=True)
                self._journal.commit()
                files = sum(not change.is_history for change in changes)
                yield BackgroundLoss(start, EndedCall(f"c-{row}", files, replace(loss, is_certain=False)))
