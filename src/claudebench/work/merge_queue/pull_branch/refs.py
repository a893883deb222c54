"""Reads and moves a pull request's branch. It exists only on the remote, so this clone has no copy of it."""

from __future__ import annotations

import shutil
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.client.records.pull_request import branch_of
from claudebench.work.merge_queue.refs import (
    FETCH,
    BranchRuleRefused,
    LandingRefs,
    MergeQueuePaused,
    PushNeedsScope,
    SeriesBlocked,
    Tips,
)

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.base.machine.project import Project
    from claudebench.work.git.command import Git
    from claudebench.work.progress import Emit

TURNS_FOLDER = "pulls"  # has a folder with the lock files of each series


class PullBranchRefs(LandingRefs):
    """The refs of one pull request's series and of its target."""

    def __init__(self, git: Git, common_dir: Path, project: Project, emit: Emit, series: str) -> None:
        super().__init__(git, common_dir, project, emit, branch_of(series))
        name = series.rpartition("/")[2]
        self.series = series
        self.turn_folder = self._state_dir / TURNS_FOLDER / name / "queue"
        self.turn_lock = f"landing-{name}"

    async def read(self, *, strict: bool = True) -> Tips:
        """Fetch both branches and return their tips. A deleted branch has none."""
        former_head = await self._git.resolve(self._landed_ref)
        commits = await self._fetch_tips(strict=strict)
        head = commits.get(self._landed_ref, "")
        if head and head != former_head:
            await self._download_lfs_objects(head)
        return Tips(head, commits[self.target_ref], head)

    async def swap(self, old: str, new: str) -> None:
        """Move the branch as `LandingRefs.swap` does. Raise `SeriesBlocked` if a rule of the host forbids that."""
        try:
            await super().swap(old, new)
        except (BranchRuleRefused, PushNeedsScope) as error:
            raise SeriesBlocked(f"{error.reason} Then answer to try again.") from None

    async def fetch_head(self, number: int) -> None:
        """Fetch a pull request's commits, if the host has them. They outlive its branch."""
        with suppress(MergeQueuePaused):
            await self._run_on_remote(*FETCH, "--", self._remote, f"refs/pull/{number}/head")

    async def delete(self, merged_head: str) -> None:
        """Forget the branch in this clone. Also delete it on the remote, if it is still at `merged_head`."""
        if merged_head:
            with suppress(MergeQueuePaused):  # the host has deleted it, or it has later commits
                await self._push(self.branch, "", f"--force-with-lease=refs/heads/{self.branch}:{merged_head}")
        async with self._writing():
            await self._git.delete_ref(self._landed_ref)
        shutil.rmtree(self.turn_folder.parent, ignore_errors=True)

    def _report_missing_target(self) -> MergeQueuePaused:
        return SeriesBlocked(
            f"The pull request is meant for {self.target_name}, which does not exist. "
            "Create that branch again, or close the pull request and retry its task."
        )

    async def _update_copy(self, tip: str) -> None:
        """Do nothing. A local branch of this name is the user's own."""
