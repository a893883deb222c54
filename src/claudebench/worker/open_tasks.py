"""Finds out whether a worker that can claim nothing now may still get a task."""

from __future__ import annotations

from datetime import datetime
from time import time
from typing import TYPE_CHECKING, Any

from claudebench.identity import EVERYBODY, OWNER, member_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.client.async_client import AsyncClient

SOON_S = 900
PAGE = 1000


async def read_open_tasks(client: AsyncClient) -> list[dict[str, Any]]:
    """Return the tasks that are pending or in progress."""
    tasks: dict[str, dict[str, Any]] = {}
    for status in ("in_progress", "pending", "in_progress"):  # a task can move either way between two calls
        cursor: dict[str, Any] | None = {}
        while cursor is not None:
            page = await client.call("task.list", status=status, limit=PAGE, **cursor)
            tasks |= {task["id"]: task for task in page["tasks"]}
            cursor = {"cursor": page["nextCursor"]} if page["hasMore"] else None
    return list(tasks.values())


def can_do(registration: Mapping[str, Any], task: Mapping[str, Any]) -> bool:
    """Return whether an instance has the type and the roles of a task, and takes the tasks of its person."""
    has_needs = task.get("type") in registration.get("types", [None]) and {*task["requires"]} <= {
        *registration["roles"]
    }
    persons = {member_of(registration["instanceId"]) or OWNER, *registration.get("fromMembers", ())}
    return has_needs and bool(persons & {task.get("member", OWNER), EVERYBODY})


async def find_other_persons(client: AsyncClient, registration: Mapping[str, Any]) -> set[str]:
    """Return the persons with ready tasks that no instance takes, and that this one could do with `--from`."""
    queues = (await client.call("task.backlog"))["unserved"]
    for_all = {**registration, "fromMembers": [EVERYBODY]}
    return {each.get("member", OWNER) for each in queues if can_do(for_all, each) and not can_do(registration, each)}


async def expects_task(client: AsyncClient, registration: Mapping[str, Any]) -> bool:
    """Return whether a task of this instance is ready within 15 minutes, or only another worker has to end first.

    A worker is an instance that loses its tasks as quickly as this one. A person or a session can keep a task for days.
    """
    tasks = await read_open_tasks(client)
    instances = (await client.call("instance.list", limit=PAGE))["instances"]
    workers = {each["instanceId"] for each in instances if each["deadAfterMs"] <= registration["deadAfterMs"]}
    running = {task["id"] for task in tasks if task["status"] == "in_progress" and task.get("assignedTo") in workers}

    def is_expected(task: Mapping[str, Any]) -> bool:
        if task["status"] == "in_progress":
            return task["id"] in running
        is_soon = "runAt" not in task or datetime.fromisoformat(task["runAt"]).timestamp() < time() + SOON_S
        is_free = task.get("assignedTo") in {None, registration["instanceId"]} and "question" not in task
        return is_soon and is_free and not task.get("blocked") and running >= {*task.get("openDependencies", ())}

    return any(can_do(registration, task) and is_expected(task) for task in tasks)
