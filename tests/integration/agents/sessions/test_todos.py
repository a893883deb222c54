"""The todo list of an agent is copied, stays its own, and is visible as what it is."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tests.integration.agent_sessions import AgentSession

if TYPE_CHECKING:
    from claudebench.testing import RawClient

STATUSES = ("completed", "in_progress", "pending")


def todos(count: int) -> list[dict[str, str]]:
    return [
        {"content": f"Step {at}", "status": STATUSES[min(at, 2)], "activeForm": f"Doing {at}"} for at in range(count)
    ]


async def write(session: AgentSession, items: list[dict[str, Any]]) -> Any:
    """Write a list as Claude Code does."""
    return await session.hook("PostToolUse", tool_name="TodoWrite", tool_input={"todos": items}, tool_response={})


async def written(client: RawClient) -> int:
    """Return how often a list was written to the log."""
    return len((await client.call("event.list", types=["hook.todos_written"]))["events"])


async def test_a_long_list_is_stored_once_and_in_order(asking: RawClient) -> None:
    """A list of 100 todos appends one event, and the same list again appends none."""
    session = await AgentSession(asking, "one").join()
    for _ in range(2):
        await write(session, todos(100))

    assert (await asking.call("todo.list"))["todoLists"] == [{"instanceId": "claude-1", "todos": todos(100)}]
    assert await written(asking) == 1


async def test_todos_are_no_shared_tasks(asking: RawClient) -> None:
    """Todos use no capacity, count as no backlog, and no other agent gets them."""
    first, second = [await AgentSession(asking, name).join() for name in ("one", "two")]
    await write(first, todos(20))

    assert "id" not in await second.use("next_task")
    assert (await asking.call("task.count"))["pending"] == 0
    assert [each["held"] for each in (await asking.call("instance.list"))["instances"]] == [0, 0]


async def test_people_see_the_todos_as_what_they_are(asking: RawClient) -> None:
    """The list of sessions contains the progress of the agent's own plan, apart from its shared task."""
    session = await AgentSession(asking, "one").join()
    await write(session, todos(5))

    (listed,) = (await asking.call("session.list"))["sessions"]

    assert (listed["plan"], "task" in listed) == ("1 of 5 todos completed, now: Step 1", False)


async def test_the_last_list_wins(asking: RawClient) -> None:
    """A new list replaces the former one, and an empty one ends it."""
    session = await AgentSession(asking, "one").join()
    await write(session, todos(5))
    await write(session, todos(2))
    two = (await asking.call("todo.list"))["todoLists"][0]["todos"]
    await write(session, [])

    assert (two, (await asking.call("todo.list"))["todoLists"]) == (todos(2), [])


async def test_single_changes_keep_the_rest_of_the_list(asking: RawClient) -> None:
    """TaskCreate and TaskUpdate change one todo each; a deleted one disappears."""
    session = await AgentSession(asking, "one").join()
    for number, subject in enumerate(("Write tests", "Run them", "Drop this"), 1):
        created = {"task": {"id": str(number), "subject": subject}}
        await session.hook(
            "PostToolUse", tool_name="TaskCreate", tool_input={"subject": subject}, tool_response=created
        )
    for change in ({"taskId": "1", "status": "in_progress"}, {"taskId": "3", "status": "deleted"}):
        await session.hook("PostToolUse", tool_name="TaskUpdate", tool_input=change, tool_response={"success": True})

    (listed,) = (await asking.call("todo.list"))["todoLists"]
    assert [(each["content"], each["status"]) for each in listed["todos"]] == [
        ("Write tests", "in_progress"),
        ("Run them", "pending"),
    ]


async def test_todos_end_with_their_session(asking: RawClient) -> None:
    """The list of an instance that is no longer registered is not shown."""
    session = await AgentSession(asking, "one").join()
    await write(session, todos(2))
    await asking.call("instance.unregister", instanceId="claude-1")

    assert (await asking.call("todo.list"))["todoLists"] == []
