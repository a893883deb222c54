"""What `claudebench task list` collects from several calls."""

from __future__ import annotations

from claudebench.client.generated.types import SessionTodos, Task, TaskPage


class WorkspaceTask(Task, kw_only=True):
    """A listed task. It names its workspace if the list covers several."""

    workspace: str | None = None


class TaskListing(TaskPage, kw_only=True):
    """The result of `task list`: the pages of `task.list`, and `todo.list`. A list of all workspaces has no count."""

    tasks: list[WorkspaceTask]  # type: ignore[assignment]
    total_count: int = 0
    total_count_exact: bool = True
    todo_lists: list[SessionTodos] = []  # noqa: RUF012 - msgspec copies it
