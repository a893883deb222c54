"""Finds out whether a worker that can claim nothing now may still get a task."""

from __future__ import annotations

from datetime import datetime
from time import time
from typing import TYPE_CHECKING, Any

from claudebench.base.agent_choice import split_agent
from claudebench.base.identity import EVERYBODY, OWNER, member_of

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from claudebench.client.async_client import AsyncClient

SOON_S = 900  # a worker waits for a delayed task that becomes ready within this time
PAGE = 1000


async def read_open_tasks(client: AsyncClient) -> list[dict[str, Any]]:
    """Return the tasks that are pending or in progress."""
    tasks: dict[str, dict[str, Any]] = {}
    for status in ("in_progress", "pending", "in_progress"):  # a task can move either way between two calls
        cursor: dict[str, Any] = {}
        while True:
            page = await client.call("task.list", status=status, limit=PAGE, **cursor)
            tasks |= {task["id"]: task for task in page["tasks"]}
            if not page["hasMore"]:
                break
            cursor = {"cursor": page["nextCursor"]}
    return list(tasks.values())


def can_do(registration: Mapping[str, Any], task: Mapping[str, Any]) -> bool:
    """Return whether an instance has the task's type, roles and agent, and accepts its member's tasks."""
    if task.get("type") not in registration.get("types", [None]):
        return False
    if not set(task["requires"]) <= set(registration["roles"]):
        return False
    if "agent" in task and split_agent(task["agent"]).agent not in registration.get("agents", ()):
        return False
    instance_member = member_of(registration["instanceId"]) or OWNER
    accepted_members = {instance_member, *registration.get("fromMembers", ())}
    return EVERYBODY in accepted_members or task.get("member", OWNER) in accepted_members


async def find_unserved_members(client: AsyncClient, registration: Mapping[str, Any]) -> set[str]:
    """Return the members whose ready tasks have no worker, but which this instance could run with `--from`."""
    queues = (await client.call("task.backlog"))["unserved"]
    open_to_all = {**registration, "fromMembers": [EVERYBODY]}
    return {
        queue.get("member", OWNER) for queue in queues if can_do(open_to_all, queue) and not can_do(registration, queue)
    }


async def find_missing_agents(client: AsyncClient, registration: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the agents that no live worker has, each with the pending tasks that this instance could do with it."""
    missing: dict[str, list[str]] = {}
    for task in reversed(await read_open_tasks(client)):
        if task["status"] == "pending" and "agent" in task and not can_do(registration, task):
            agent = split_agent(task["agent"]).agent
            if can_do({**registration, "agents": [agent]}, task):
                missing.setdefault(agent, []).append(task["id"])
    if missing:
        own_member = member_of(registration["instanceId"])
        for instance in (await client.call("instance.list", limit=PAGE))["instances"]:
            if instance["state"] != "OFFLINE" and member_of(instance["instanceId"]) == own_member:
                for agent in instance["registration"].get("agents", ()):
                    missing.pop(agent, None)
    return missing


async def expects_task(
    client: AsyncClient, registration: Mapping[str, Any], skipped_agents: Collection[str] = (), only_task: str = ""
) -> bool:
    """Return whether this instance may soon get a task, so that it is worth waiting.

    That is the case if a suitable task is due within 15 minutes and depends only on tasks that workers are running.
    A suitable task that another worker is running counts too, because that worker may die.
    A task whose agent is in `skipped_agents` does not count. With `only_task`, no other task counts.

    Only instances with a `deadAfterMs` as short as ours count as workers. A user or a session can hold a task for days.
    """
    tasks = await read_open_tasks(client)
    instances = (await client.call("instance.list", limit=PAGE))["instances"]
    workers = {
        instance["instanceId"] for instance in instances if instance["deadAfterMs"] <= registration["deadAfterMs"]
    }
    running = {task["id"] for task in tasks if task["status"] == "in_progress" and task.get("assignedTo") in workers}

    def is_expected(task: Mapping[str, Any]) -> bool:
        """Return whether this instance may soon get the task. A running one counts, because its worker may die."""
        if task.get("agent") in skipped_agents or only_task not in {"", task["id"]}:
            return False
        if task["status"] == "in_progress":
            return task["id"] in running
        is_soon = "runAt" not in task or datetime.fromisoformat(task["runAt"]).timestamp() < time() + SOON_S
        is_free = task.get("assignedTo") in {None, registration["instanceId"]} and "question" not in task
        waits_only_for_running = set(task.get("openDependencies", ())) <= running
        return is_soon and is_free and not task.get("blocked") and waits_only_for_running

    return any(can_do(registration, task) and is_expected(task) for task in tasks)
