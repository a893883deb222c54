"""What `claudebench task list`, `task get` and `task why` collect from several calls."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.cli import output
from claudebench.client.generated.types import SessionTodos, Task, TaskPage

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.cli.client import TerminalClient
    from claudebench.client.records.change import ChangeRecord

IDS_PER_CALL = 1000  # the limit of `change.list`


class WorkspaceTask(Task, kw_only=True):
    """A listed task. It names its workspace if the list covers several."""

    workspace: str | None = None


class TaskListing(TaskPage, kw_only=True):
    """The result of `task list`: the pages of `task.list`, and `todo.list`. A list of all workspaces has no count."""

    tasks: list[WorkspaceTask]  # type: ignore[assignment]
    total_count: int = 0
    total_count_exact: bool = True
    todo_lists: list[SessionTodos] = []  # noqa: RUF012 - msgspec copies it


def describe_changes(client: TerminalClient, tasks: Sequence[Task]) -> dict[str, str]:
    """Return the words for the status of each task's change, by id. The tasks are in the client's workspace.

    A task is left out if it has neither a change nor a question, or if its own status says as much.
    The status of a task that has been sent back meanwhile is corrected in place.
    """
    tasks = [task for task in tasks if task.epoch or task.question]  # the others have never been claimed
    if not tasks:
        return {}
    from claudebench.work.review.items import read_item
    from claudebench.work.review.status import is_sent_back

    records: dict[str, ChangeRecord] = {}
    for start in range(0, len(tasks), IDS_PER_CALL):
        ids = [task.id for task in tasks[start : start + IDS_PER_CALL]]
        records |= {record.task_id: record for record in client.change.list(ids=ids).changes}
    for task in tasks:
        if task.status == "completed" and task.id in records and is_sent_back(records[task.id]):
            task.status = client.task.get(task.id).status  # sending it back has reopened it, after it was read
    items = [read_item(task, records.get(task.id)) for task in tasks if task.id in records or task.question]
    return {item.id: item.label_beside_task for item in items if item.label_beside_task}


def print_obstacle(client: TerminalClient, task_id: str) -> None:
    """If a pending task does not start by itself, print why, and the command that lets it."""
    why = client.task.why(task_id)
    if why.status == "pending" and why.next_step and why.reason != "capacity":  # a busy worker takes it later
        from claudebench.work.background_runs import recall_work_command

        output.print_note(f"{why.explanation} To continue, type: {recall_work_command(why.next_step)}")


def describe_listed_changes(
    client: TerminalClient, tasks: Sequence[WorkspaceTask]
) -> dict[tuple[str | None, str], str]:
    """Return the result of `describe_changes` by workspace and id, for a list that may cover several workspaces."""
    labels: dict[tuple[str | None, str], str] = {}
    for workspace in {task.workspace for task in tasks}:
        if workspace:
            client.select_workspace(workspace)
        own_tasks = [task for task in tasks if task.workspace == workspace]
        labels |= {(workspace, id_): label for id_, label in describe_changes(client, own_tasks).items()}
    return labels
