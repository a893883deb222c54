"""Reconciles a task's worktree with what has happened to the earlier revisions of its change."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.client.worker.job import to_utf8
from claudebench.work.commit_message import default_message, read_draft
from claudebench.work.merge_queue.history import read_commits

if TYPE_CHECKING:
    from claudebench.client.records.change import ChangeRecord
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.series import Series
    from claudebench.work.model import RoundState
    from claudebench.work.worktrees.worktrees import Worktree


async def inherit_earlier_work(repository: Repository, worktree: Worktree, change: ChangeRecord) -> None:
    """Give a new worktree the conversation of the one that was removed, and any worktree the landed commit message."""
    state = worktree.state
    last_state = repository.conversations.get(change.id)
    if last_state and not state.agent and not state.takeover_start:
        state.inherit(last_state)
    if change.landed_revision <= change.dropped_revision:
        if state.dropped_revision < change.dropped_revision:
            state.forget_description()
        return
    if change.details:  # another clone may have made the landed revision
        state.add_agents(change.details.author.agents)
    # Git has the message as the user may have edited it in review, also in another clone.
    for commit in await read_commits(repository.git, change.commits[-1:]):
        message = read_draft(to_utf8(commit.message))
        is_only_task_text = message == default_message(state.request)  # that follows an edit of the task
        if message != state.landed_message and not is_only_task_text:
            state.message = message
        state.landed_message = message


async def exclude_old_work(worktree: Worktree, change: ChangeRecord) -> None:
    """Keep landed, dropped or superseded work from being applied again, if its worktree has outlived it."""
    state = worktree.state
    if state.submitted and state.revision == change.landed_revision:
        worktree.exclude(state.submitted)
    if state.dropped_revision < change.dropped_revision or _is_superseded(state, change):
        await worktree.discard()
        state.forget_dropped(change.dropped_revision)
    state.begin_attempt(change.landed_revision)
    worktree.save_state()


def _is_superseded(state: RoundState, change: ChangeRecord) -> bool:
    """Return whether another clone has done and landed what an agent began here. The user's own work always stays."""
    if state.landed_revision is None or state.is_open_to_user:
        return False
    return change.landed_revision > max(state.landed_revision, state.revision)


async def read_evicted(series: Series, worktree: Worktree, change: ChangeRecord) -> list[SeriesCommit]:
    """Return the change's commits if they have left the series, and belong into the worktree."""
    was_dropped = change.dropped_revision >= change.landed_revision
    has_left = bool(change.saved_branch) or change.is_being_restored
    if not has_left and change.awaits_revision and not change.is_in_series:  # its merge may have been undone
        has_left = bool(await series.find_missing([change.task_id]))
    if not has_left or was_dropped or worktree.has_restored(change.commits):
        return []
    commits = await series.read_removed(change)
    return [] if worktree.has_restored([commit.id for commit in commits]) else commits
