"""Screens the commits that may have reached the landing branch without passing through a worker.

An agent or the user can put a commit there by hand. If the remote has the branch, the local one is only a copy, and
such a commit is never pushed. Otherwise the local branch is the series.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.work.merge_queue.history import SERIES_MAX, read_commits

if TYPE_CHECKING:
    from claudebench.client.records.change import ScreeningFinding
    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.records import ChangeRecords
    from claudebench.work.merge_queue.screening.screener import ChangeScreener
    from claudebench.work.merge_queue.view import SeriesView


@dataclass(frozen=True, slots=True)
class SeriesScreening:
    """The screening of one series. `remote` is '' if it is never pushed."""

    git: Git
    screener: ChangeScreener
    records: ChangeRecords
    remote: str

    async def screen(self, view: SeriesView, commit: SeriesCommit) -> list[ScreeningFinding]:
        """Return the findings for which a commit must leave the series."""
        record = view.changes[commit.change_id].record
        # Before the first push, the commits of tasks are screened too, because a trailer can be forged.
        is_exempt = view.tips.published if self.remote else record.task_id
        if is_exempt:
            return []
        return await self.screener.screen(commit.parent, commit.id, commit.message, record.allowed)

    async def may_push(self, tip: str) -> bool:
        """Return whether there is a remote, and all the commits that a push would send to it have no finding."""
        if not self.remote:
            return False
        output = await self.git.run("rev-list", f"--max-count={SERIES_MAX}", tip, "--not", f"--remotes={self.remote}")
        ids = output.split()
        commits = await read_commits(self.git, ids)
        if len(commits) < len(ids) or len(ids) == SERIES_MAX:  # merge commits and older ones would go unread
            return False
        records = await self.records.find([commit.change_id for commit in commits])
        allowed = [finding for record in records.values() for finding in record.allowed]
        for commit in commits:
            if await self.screener.screen(commit.parent, commit.id, commit.message, allowed):
                return False
        return True
