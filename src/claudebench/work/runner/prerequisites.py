"""Verifies, before a task starts, that the series has the changes that the task builds on."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.client.records.change import ChangeState
from claudebench.client.worker.job import AskUser
from claudebench.work.git.commit_log import read_log
from claudebench.work.merge_queue.history import SERIES_MAX, identify_commit
from claudebench.work.merge_queue.overlaps import find_overlaps
from claudebench.work.model import read_result
from claudebench.work.programs.runner import TaskInterrupted

if TYPE_CHECKING:
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.work.runner.attempt import CodingAttempt

PREREQUISITES_MAX = 100
MISSING_SHOWN = 20
MISSING_WORK = (
    "This task builds on work that is missing here. It continues by itself when you retry that work. "
    "If the work is here after all, or is not needed, answer instead."
)


async def require_prerequisites(attempt: CodingAttempt) -> None:
    """Record the tasks that a task builds on, and return if the series has their changes.

    Raises:
        TaskInterrupted: one of them is about to land again. The server has made the task wait for it.
        AskUser: one of them does not come back by itself.
    """
    task_ids = await _list_prerequisites(attempt.programs.server, attempt.job.task)
    if attempt.change.is_being_restored:
        task_ids += await _list_restored_bases(attempt)
    await attempt.update_change(ChangeState.WORKING, depends_on=task_ids, missing=[])
    missing = await attempt.series.find_missing(attempt.change.required_ids)
    if not missing:
        return
    await attempt.update_change(ChangeState.WORKING, missing=list(missing))
    shown_ids = sorted(missing, key=lambda task_id: (len(task_id), task_id))[:MISSING_SHOWN]
    lines = [
        f"{task_id} {missing[task_id]}. To get it, type: claudebench task retry {task_id}" for task_id in shown_ids
    ]
    raise AskUser("\n".join([MISSING_WORK, *lines]), is_private=True)


async def _list_restored_bases(attempt: CodingAttempt) -> list[str]:
    """Return the tasks that are being restored too, and without which this one's commits would conflict."""
    git = attempt.repository.git
    commit_ids = [commit.id for commit in await attempt.series.read_removed(attempt.change)]
    options = ("--topo-order", "--reverse", f"--max-count={SERIES_MAX}")
    history = await read_log(git, [*commit_ids, f"^{attempt.series.refs.target_ref}"], *options)
    overlaps = await find_overlaps(git, [identify_commit(commit) for commit in history if commit.has_one_parent])
    records = await attempt.series.records.find(sorted(overlaps[attempt.change.id]))
    return [record.task_id for record in records.values() if record.is_being_restored]


async def _list_prerequisites(server: AsyncCommands, task: Task) -> list[str]:
    """Return the dependencies of a task, and the tasks that it is a part of with theirs.

    A dependency that was split also stands for its parts, and one without a commit for its own dependencies.
    """
    family = await _list_family(server, task)
    task_ids = [relative.id for relative in family[1:]]
    for relative in family:
        part_ids = await _list_parts(server, relative)
        task_ids += [other for other in relative.depends_on if other not in {*part_ids, *task_ids}]
    ancestor_ids = {relative.id for relative in family}
    for task_id in task_ids:  # the list grows during the loop
        if len(task_ids) >= PREREQUISITES_MAX:
            break
        if task_id in ancestor_ids:  # its other parts run beside this task
            continue
        with suppress(TaskInterrupted):  # it was deleted after it had been completed
            dependency = await server.task.get(task_id)
            indirect = [] if read_result(dependency).commit is not None else dependency.depends_on
            indirect += await _list_parts(server, dependency)
            task_ids += [other for other in dict.fromkeys(indirect) if other not in {task.id, *task_ids}]
    return task_ids[:PREREQUISITES_MAX]


async def _list_family(server: AsyncCommands, task: Task) -> list[Task]:
    """Return a task, followed by the split tasks that it is a part of."""
    family = [task]
    with suppress(TaskInterrupted):  # the parent was deleted
        while parent_id := family[-1].parent_id:
            parent = await server.task.get(parent_id)
            if not parent.is_split:
                break
            family.append(parent)
    return family


async def _list_parts(server: AsyncCommands, task: Task) -> list[str]:
    if not task.is_split:
        return []
    page = await server.task.list(parent_id=task.id, limit=PREREQUISITES_MAX)
    return [part.id for part in page.tasks]
