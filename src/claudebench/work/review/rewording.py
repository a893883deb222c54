"""Gives a landed change the commit message that the user has written in review.

The request stays on the server until the branch has the message, so the next executor repeats it after a kill.
The change keeps its revision and its tree. No check runs, and neither its task nor its dependants notice anything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.errors import Conflict
from claudebench.work.commit_message import mark_follow_up, without_task_trailer, write_message
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.target import TargetMerger
from claudebench.work.model import Revision, Snapshot
from claudebench.work.progress import ignore_progress
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.hooks.commit_hooks import CommitHooks
from claudebench.work.worktrees.hooks.discovery import COMMIT_MSG
from claudebench.work.worktrees.hooks.staged_commit import CommitHookBroken, CommitRefused

if TYPE_CHECKING:
    from claudebench.client.records.change import NewMessage
    from claudebench.work.merge_queue.landing import LandingSeries
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.view import SeriesChange, SeriesView


class ChangeRewording:
    """Carries out one request for a commit message."""

    def __init__(self, repository: Repository, landing: LandingSeries, change_id: str, wanted: NewMessage) -> None:
        self._repository = repository
        self._landing = landing
        self._change_id = change_id
        self._wanted = wanted

    async def run(self) -> None:
        """Rewrite the change's commits, and end the request. Do nothing if the request no longer stands.

        Raises:
            Conflict: the message seems to have a secret, or the change can no longer be rewritten here.
            MergeQueuePaused: a hook or the remote refuses the message, or the branch cannot move.
        """
        change = self._find_change(await self._landing.read())
        if not change:
            return
        # The hooks can need a slow setup, so they run before the turn.
        revision = await self._prepare(change)
        async with self._landing.take_turn() as turn_view:
            view = turn_view
            if self._find_change(view) and not view.is_branch_intact:
                await self._landing.rebuild_in_turn(view)
                view = await self._landing.record_findings()
            change = self._find_change(view)
            if not change:
                return
            await self._require_unmerged(view, change)
            await self._landing.reword(view, change, revision)
            await self._landing.records.finish_reword(change.id, self._wanted.text)

    def _find_change(self, view: SeriesView) -> SeriesChange | None:
        """Return the change if the request still stands. While an agent revises the change, the request waits."""
        record = view.records.get(self._change_id)
        if not record or record.new_message != self._wanted or not record.is_accepted:
            return None
        if not record.task_id:  # its id is derived from its message
            raise Conflict("The commit belongs to no task. Merge it, and then change its message with git.")
        if record.id not in view.changes:
            raise Conflict("This clone's landing branch lacks the change. Reword it where it has landed.")
        return view.changes[record.id]

    async def _require_unmerged(self, view: SeriesView, change: SeriesChange) -> None:
        local_view = await TargetMerger(self._repository, self._landing).view_from_local_target(view)
        if change.id not in local_view.changes:
            raise Conflict(f"Your {self._repository.project.target} has the change already. Amend it there with git.")

    async def _prepare(self, change: SeriesChange) -> Revision:
        """Return the final messages, which have passed the screening and the `commit-msg` hook."""
        commit = change.commits[-1]
        message = write_message(without_task_trailer(self._wanted.text), change.name, change.id, change.revision)
        revision = Revision(change.revision, Snapshot(commit.id, commit.id), message, mark_follow_up(message))
        await self._screen(change, revision)
        try:
            revision = await self._run_hooks(revision)
        except CommitRefused as refusal:
            raise MergeQueuePaused(f"The {refusal.result.command} refuses the message.", refusal.result) from None
        except CommitHookBroken as error:
            raise MergeQueuePaused(f"The {error.result.command} cannot run. Repair it.", error.result) from None
        except SetupFailed as error:
            problem = f"The setup `{error.command}` fails, and the commit hooks need it. Repair it."
            raise MergeQueuePaused(problem, error.result) from None
        await self._screen(change, revision)  # a hook can edit the message
        return revision

    async def _run_hooks(self, revision: Revision) -> Revision:
        worktrees = self._repository.worktrees
        hooks = CommitHooks(worktrees.checkout, worktrees.project, ignore_progress)
        if not await hooks.has_message_hook():
            return revision
        # The task's own worktree is gone, and its agent may need it again at any time.
        async with worktrees.scratch(revision.snapshot.commit) as files:
            await files.set_up("", await files.list_included(), task_files=[], on_output=lambda _: None)
            message_hooks = [hook for hook in await hooks.find(files.path) if hook.name == COMMIT_MSG]
            accepted = await hooks.run(message_hooks, files, revision, on_output=lambda _: None)
        return accepted.revision

    async def _screen(self, change: SeriesChange, revision: Revision) -> None:
        messages = f"{revision.message}\n\n{revision.follow_up_message}"
        if findings := await self._repository.screener.screen(*revision.snapshot, messages, change.record.allowed):
            raise Conflict(f"The message has {findings[0].kind}. Leave that out.")
