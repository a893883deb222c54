"""Holds a task for the user, and prepares its worktree.

The hold is a question on the server, so it outlasts this process. The worktree's lock only shows that the agent has
stopped, and keeps a worker out if someone hands the task back while the user's session is still open.
"""

from __future__ import annotations

import socket
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from claudebench.agents.protocol.instructions import last_number
from claudebench.base.machine.file_locks import try_to_lock
from claudebench.client.records.change import ChangeRecord, change_id_of
from claudebench.client.typed_calls import as_async, prepare
from claudebench.errors import Conflict, NotFound
from claudebench.work.commit_message import default_message, without_task_trailer
from claudebench.work.forge.issues.forge_tokens import withhold_tokens_for
from claudebench.work.git.commit_log import read_log
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import LANDED, WorkerMetadata, is_taken_over, read_metadata
from claudebench.work.runner.attempt import describe_request
from claudebench.work.runner.earlier_work import exclude_old_work, inherit_earlier_work, read_evicted
from claudebench.work.worktrees.worktrees import SAVE_MESSAGE, UPDATE_MESSAGE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from claudebench.client.client import Client
    from claudebench.client.generated.types import Task
    from claudebench.client.records.change import CodeChange
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.series import Series
    from claudebench.work.merge_queue.view import WorkBase
    from claudebench.work.runner.queues import SeriesQueues
    from claudebench.work.worktrees.worktrees import Worktree, Worktrees

COMMITS_MAX = 50  # of the user, whose messages are combined
HANDED_BACK = "I took this task over, and may have edited its files. Keep my edits, and finish the task."


class TaskTakeover:
    """A task that is held for the user, with its locked worktree."""

    def __init__(self, client: Client, repository: Repository, series: Series, task: Task, worktree: Worktree) -> None:
        self._client = client
        self._repository = repository
        self._series = series
        self.task = task
        self.worktree = worktree
        self.change = ChangeRecord(id=change_id_of(task.id, task.created_at))

    @property
    def directory(self) -> Path:
        """The folder in which the agent ran. Some agents find a conversation only from there."""
        folder = self.worktree.state.folder
        if folder and self.worktree.files.has_folder(folder):
            return self.worktree.path / folder
        return self.worktree.directory

    @property
    def message(self) -> str:
        """The commit message with which the work would land."""
        state = self.worktree.state
        return state.message or default_message(self.task.text)

    def set_message(self, message: str) -> None:
        """Replace the commit message, including what the user's commits have contributed to it."""
        self.worktree.state.set_user_message(message, self.worktree.head, is_reworded=self.change.is_in_series)
        self.worktree.save_state()

    async def prepare(self, base: WorkBase) -> None:
        """Bring the worktree up to date with its change, which may have landed, or been evicted or dropped."""
        worktree = self.worktree
        self._renew()
        location = WorkerMetadata(worktree=worktree.location)
        self._client.task.update(self.task.id, epoch=self.task.epoch, metadata=location.to_json())
        await inherit_earlier_work(self._repository, worktree, self.change)
        worktree.state.begin_takeover(worktree.head_when_opened or worktree.head)

        old_base = worktree.base
        await exclude_old_work(worktree, self.change)
        evicted = await read_evicted(self._series, worktree, self.change)
        if evicted or worktree.base != old_base:
            base = await _read_base(self._series)
            await worktree.update(base.commit, restore=[commit.id for commit in evicted])
        if base.conflicts and worktree.base == base.commit:
            worktree.adopt_conflicts(base.conflicts)

    async def describe_commits(self) -> CodeChange:
        """Describe the work that is committed in the worktree and has not landed."""
        return await self._repository.describe_ranges([(self.worktree.base, self.worktree.head)])

    async def save_work(self) -> CodeChange:
        """Commit the worktree's files, adopt the messages of the user's own commits, and describe the change."""
        snapshot = await self.worktree.snapshot()
        if messages := await self._read_user_messages():
            self.worktree.state.message = "\n\n".join(messages)
            self.worktree.save_state()
        return await self._repository.describe_ranges([snapshot])

    def mark_submitted(self) -> None:
        """Record that the worktree's next attempt goes to the merge queue without an agent."""
        self._renew()
        self.worktree.state.submit_for_user(describe_request(self.task), self.change.rejections, last_number(self.task))
        self.worktree.save_state()

    def _renew(self) -> None:
        """Read the task and its change again. Raise `Conflict` if the hold has ended."""
        task_id = self.task.id
        self.task = require_hold(self._client, task_id)
        # This rejects a revision that has landed while its worker was stopping.
        self._client.change.take_over(task_id, epoch=self.task.epoch)
        with suppress(NotFound):  # no worker has begun the task
            self.change = self._client.change.get(task_id)

    async def _read_user_messages(self) -> list[str]:
        """Return the messages of the commits that the user has made during the takeover, oldest first."""
        worktree = self.worktree
        others = (worktree.state.takeover_start, worktree.base, LANDED, f"refs/heads/{self._repository.project.target}")
        revisions = [worktree.head, *(f"^{other}" for other in others)]
        options = ("--ignore-missing", "--no-merges", "--reverse", f"--max-count={COMMITS_MAX}")
        commits = await read_log(self._repository.git, revisions, *options)
        # `git commit --amend` keeps a snapshot's author, so only the message shows that a commit is the user's.
        own_messages = {SAVE_MESSAGE, UPDATE_MESSAGE}
        return [without_task_trailer(commit.message) for commit in commits if commit.message not in own_messages]


@asynccontextmanager
async def take_over(
    client: Client,
    repository: Repository,
    queues: SeriesQueues,
    worktrees: Worktrees,
    task_id: str,
    *,
    show_step: Callable[[str], None],
) -> AsyncIterator[TaskTakeover]:
    """Hold a task, wait until its agent has stopped, and yield it. The hold and the worktree outlast the block.

    Raises:
        Conflict: the task cannot be taken over here. Nothing was stopped.
    """
    task = client.task.get(task_id)
    _require_local_worktree(task, worktrees)
    await withhold_tokens_for(as_async(client), task.id)  # before the setup, which can run the agent's code
    change_id = change_id_of(task.id, task.created_at)
    with (repository.state_dir / f"takeover-{change_id}.lock").open("a") as session_lock:
        if not try_to_lock(session_lock):
            raise Conflict(f"{task_id} is already open in a shell or an agent; exit that, and choose there")
        client.change.take_over(task_id, epoch=task.epoch)
        repository, series = await queues.open_series(await queues.find_pull_request(task))
        base = await _read_base(series)
        show_step("waiting for the agent to stop" if task.status == "in_progress" else "preparing the worktree")
        async with worktrees.check_out(
            task,
            base.commit,
            is_for_user=True,
            is_base_unchecked=not base.is_checked,
            series_refs=series.refs.branch_refs,
        ) as worktree:
            takeover = TaskTakeover(client, repository, series, task, worktree)
            await takeover.prepare(base)
            yield takeover


def require_hold(client: Client, task_id: str) -> Task:
    """Return a task that is taken over, or raise `Conflict`."""
    task = client.task.get(task_id)
    if not is_taken_over(task):
        raise Conflict(f"{task_id} is not taken over; to take it, type: claudebench task takeover {task_id}")
    return task


def hand_back(client: Client, task_id: str, note: str) -> None:
    """End the hold, so that an agent continues with the worktree as it is, and reads the note."""
    task = require_hold(client, task_id)
    client.task.answer(task_id, epoch=task.epoch, text=f"{HANDED_BACK}\n\n{note}".strip())


def complete_without_work(client: Client, task_id: str, note: str = "") -> dict[str, Any]:
    """Complete a task without the work in its worktree, and return its JSON. A landed revision returns to review."""
    epoch = client.change.take_over(task_id).epoch
    answer = prepare(
        lambda server: server.task.answer(task_id, epoch=epoch, text=note or None, accept=True, without_work=True)
    )
    return dict(client.call(answer.method, **answer.params))


def _require_local_worktree(task: Task, worktrees: Worktrees) -> None:
    if task.type:
        raise Conflict(f"{task.id} calls the function {task.type}, so it has no worktree to take over")
    location = read_metadata(task).worktree
    if not location:
        return
    path = Path(location.path)
    host = location.host or socket.gethostname()
    # A laptop's name changes with its network, so a worktree that exists here counts as local.
    is_this_machine = host == socket.gethostname() or path.is_dir()
    if not is_this_machine:
        raise Conflict(f"the worktree of {task.id} is on the machine {host}, at {path}; take the task over there")
    if path.parent != worktrees.check_path.parent and path.is_dir():
        raise Conflict(f"the worktree of {task.id} belongs to another clone; take the task over in {path}")


async def _read_base(series: Series) -> WorkBase:
    """Return the commit from which new work starts, even if the check fails there."""
    try:
        return await series.read_base()
    except MergeQueuePaused:
        return (await series.read(strict=False)).base
