"""The clone in which a merge queue works, with the tools that all its series share."""

from __future__ import annotations

import asyncio
import hashlib
import shlex
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.machine.project import CommandRole, find_script, load
from claudebench.client.records.change import ChangeAuthor, ChangeState
from claudebench.work.commit_message import join_messages, read_summary
from claudebench.work.git.command import Git
from claudebench.work.merge_queue.changes import describe_change
from claudebench.work.merge_queue.checking.checker import TreeChecker
from claudebench.work.merge_queue.ci.comparison import CiComparer
from claudebench.work.merge_queue.history import patch_digests
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.refs import MergeQueuePaused, name_ref, name_state_dir, name_target
from claudebench.work.merge_queue.replay import Replayer
from claudebench.work.merge_queue.screening.screener import ChangeScreener
from claudebench.work.model import DIFF_BYTES_MAX, NAMES_SHOWN, ReviewRemarks, RoundState
from claudebench.work.progress import Emit, ignore_progress
from claudebench.work.worktrees.directory import select_manifests
from claudebench.work.worktrees.tracked_files import name_files

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from claudebench.base.machine.project import Project
    from claudebench.client.records.change import ChangeOutcome, CheckResult, CodeChange
    from claudebench.work.merge_queue.view import SeriesChange
    from claudebench.work.worktrees.checkout import Checkout
    from claudebench.work.worktrees.worktrees import Worktrees

OPTIONS = (
    "-c", "i18n.commitEncoding=UTF-8", "-c", "user.useConfigOnly=true", "-c", "core.quotePath=false",
    "-c", "lfs.allowIncompletePush=false",
)  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class Repository:
    """A clone, and the branch for which its work is meant. `open_repository` creates it.

    Args:
        state_dir: holds the merge queue's lock files and its `LocalNotes`.
        conversations: the last state of each submitted change's worktree, so that a rejection returns to the same
            conversation.
    """

    checkout: Checkout
    project: Project
    worktrees: Worktrees
    git: Git
    replayer: Replayer
    checker: TreeChecker
    screener: ChangeScreener
    ci: CiComparer
    state_dir: Path
    conversations: LocalNotes[RoundState]

    @property
    def target_name(self) -> str:
        """The target's name in messages: `main` or `origin/main`."""
        return name_target(self.project)

    def require_current_target(self) -> None:
        """Raise `MergeQueuePaused` if the user has chosen another target since this process started."""
        saved = load(self.checkout.main)
        if saved and saved.target != self.project.target:
            raise MergeQueuePaused(
                f"The target was changed to {saved.target} after this `work` or `review` had started. Start it again."
            )

    def advise_setup(self, changed_paths: list[str]) -> str:
        """Return what the user should run after a merge that changes these files, or '' if no dependency changes."""
        manifests = select_manifests(changed_paths, self.project)
        if not manifests:
            return ""
        fact = f"The merge has changed {name_files(manifests)}."
        if not self.project.setup:
            return f"{fact} You may have to install the dependencies again."
        script = find_script(self.checkout.main, CommandRole.SETUP)
        command = f"sh -e {shlex.quote(str(script))}" if script else self.project.setup
        place = f"in {self.project.directory}/" if self.project.directory else "there"
        return f"{fact} To update your checkout, run the setup {place}: `{command}`"

    def with_target(self, remote: str, target: str) -> Repository:
        """Return the same clone for work that is meant for a remote's branch."""
        project = msgspec.structs.replace(self.project, remote=remote, target=target)
        return replace(self, project=project, screener=_create_screener(self.checkout, project))

    async def describe_ranges(
        self, ranges: Sequence[tuple[str, str]], diff_bytes_max: int = DIFF_BYTES_MAX
    ) -> CodeChange:
        """Return the files, warnings and truncated diff of pairs of commits, one pair after the other."""
        return await describe_change(self.git, self.project, ranges, diff_bytes_max)

    async def describe(self, change: SeriesChange, diff_bytes_max: int = DIFF_BYTES_MAX) -> CodeChange:
        """Return a change's files, diff, summary and messages, as its commits have them."""
        details = await self.describe_ranges([(commit.parent, commit.id) for commit in change.commits], diff_bytes_max)
        details.summary = read_summary(change.commits[-1].message, change.record.title or change.commits[0].subject)
        details.message = join_messages([commit.message for commit in change.commits])
        return details

    async def describe_for_record(self, change: SeriesChange) -> CodeChange:
        """Return `describe` with the digest of the patches, which also covers binary, masked and cut content."""
        details, patches = await asyncio.gather(self.describe(change), patch_digests(self.git, change.commits))
        details.patch_digest = hashlib.sha256(" ".join(patches.values()).encode()).hexdigest()
        return details

    async def describe_landing(
        self, change: SeriesChange, check: CheckResult, author: ChangeAuthor, remarks: ReviewRemarks
    ) -> ChangeOutcome:
        """Return the outcome that records a change as landed, with its diff from git."""
        outcome = change.outcome(ChangeState.LANDED)
        outcome.details = await self.describe_for_record(change)
        if check.state == "passed":
            coverage = await self.ci.compare(change.commits[-1].id, f"{self.project.setup}\n{self.project.check}")
            rewritten = self.checker.rewritten.read().intersection(file.path for file in outcome.details.files)
            check = msgspec.structs.replace(
                check, ci=coverage if coverage.describe() else None, rewritten=sorted(rewritten)[:NAMES_SHOWN]
            )
        outcome.details.check = check
        outcome.details.setup_advice = self.advise_setup([file.path for file in outcome.details.files])
        outcome.details.set_author(author)
        remarks.add_to(outcome.details)
        return outcome

    async def describe_missed_landing(self, change: SeriesChange, check: CheckResult) -> ChangeOutcome:
        """Return `describe_landing` after a kill. Only the clone that has submitted it knows its author and note."""
        state = self.conversations.get(change.id)
        if not state or state.revision != change.revision:
            state = RoundState()
        return await self.describe_landing(change, check, state.author, state.remarks)


def open_repository(
    worktrees: Worktrees,
    emit: Emit = ignore_progress,
    on_pass: Callable[[CheckResult], None] = lambda _: None,
) -> Repository:
    """Return the repository of some worktrees. `TreeChecker` describes `on_pass`."""
    checkout = worktrees.checkout
    git = Git(checkout.top, OPTIONS)
    replayer = Replayer(git)
    state_dir = name_state_dir(checkout.common_dir)
    state_dir.mkdir(exist_ok=True)
    return Repository(
        checkout=checkout,
        project=worktrees.project,
        worktrees=worktrees,
        git=git,
        replayer=replayer,
        checker=TreeChecker(worktrees, replayer, state_dir, emit, on_pass),
        screener=_create_screener(checkout, worktrees.project),
        ci=CiComparer(git, state_dir),
        state_dir=state_dir,
        conversations=LocalNotes(state_dir / "conversations", RoundState),
    )


def _create_screener(checkout: Checkout, project: Project) -> ChangeScreener:
    return ChangeScreener(checkout, name_ref(project, project.target))
