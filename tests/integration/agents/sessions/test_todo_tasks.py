"""With the setting `todo_tasks`, each todo of an agent is a task that follows it and survives the agent's death."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession, agent_process
from tests.integration.record_checks import differences, is_caught_up

from claudebench.errors import Conflict
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

SETTING = {"CLAUDEBENCH_TODO_TASKS": "on"}
PLAN = {"Add the model": "completed", "Migrate": "in_progress", "Add the page": "pending"}


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """The server of this file, with the setting."""
    async with serve(tmp_path_factory.mktemp("todos") / "data", env=SETTING) as running:
        yield running


async def write(session: AgentSession, statuses: dict[str, str]) -> None:
    """Write a whole list, whose todos have no ids."""
    todos = [{"content": content, "status": status} for content, status in statuses.items()]
    await session.hook("PostToolUse", tool_name="TodoWrite", tool_input={"todos": todos}, tool_response={})


async def create(session: AgentSession, todo_id: str, **fields: str) -> None:
    created = {"task": {"id": todo_id}}
    await session.hook("PostToolUse", tool_name="TaskCreate", tool_input=fields, tool_response=created)


async def update(session: AgentSession, todo_id: str, subagent: str = "", **fields: str) -> None:
    change = {"taskId": todo_id, **fields}
    await session.hook("PostToolUse", subagent, tool_name="TaskUpdate", tool_input=change, tool_response={"success": 1})


async def list_tasks(client: RawClient) -> list[dict[str, Any]]:
    return list((await client.call("task.list", order="asc", limit=1000))["tasks"])


async def states(client: RawClient) -> list[tuple[str, str]]:
    """Return the status and the holder of each task, oldest first."""
    return [(task["status"], task.get("assignedTo", "")) for task in await list_tasks(client)]


async def find_workspace(session: AgentSession) -> str:
    return str((await session.client.call("session.get", id=session.name))["session"]["workspace"])


@asynccontextmanager
async def killed_afterwards(client: RawClient) -> AsyncIterator[AgentSession]:
    """Yield a session whose process is killed at the end of the block, and wait until the server has noticed."""

    async def has_ended() -> bool:
        details = await client.call("session.get", id=session.name)
        return bool(details["session"]["state"] == "ended")

    async with agent_process() as process:
        session = await AgentSession(client, pid=process.pid).join()
        yield session
    await eventually(has_ended)


async def test_each_todo_becomes_a_task_of_its_session(asking: RawClient) -> None:
    """The tasks have the text and status of their todos, and each has its own `metadata.todoId`."""
    await write(await AgentSession(asking).join(), PLAN)

    tasks = await list_tasks(asking)
    assert {task["text"]: task["status"] for task in tasks} == PLAN
    assert {task["assignedTo"] for task in tasks} == {"claude-1"}
    assert len({task["metadata"]["todoId"] for task in tasks}) == len(PLAN)


async def test_a_long_list_is_one_script_call(tmp_path: Path) -> None:
    """A list of 100 todos creates its 100 tasks in one call, and the same list again changes nothing."""
    todos = {f"Step {number}": "pending" for number in range(100)}
    async with serve(tmp_path / "data", env=SETTING) as server, server.client() as client:
        session = await AgentSession(client).join()
        await write(session, todos)
        calls = {row["script"]: row["calls"] for row in (await client.call("system.metrics"))["scripts"]}
        tasks = await list_tasks(client)
        await write(session, todos)

        assert (calls["sessions.write"], calls["tasks.create"], calls["sessions.add"]) == (1, 0, 0)
        assert [task["text"] for task in tasks] == list(todos)
        assert await list_tasks(client) == tasks


@pytest.mark.parametrize("first", ["pending", "in_progress", "completed"])
@pytest.mark.parametrize("second", ["pending", "in_progress", "completed"])
async def test_a_task_follows_its_todo(first: str, second: str, asking: RawClient) -> None:
    """Each change of a todo's status reaches its task, which stays with the session."""
    session = await AgentSession(asking).join()
    await write(session, {"Migrate": first})
    await write(session, {"Migrate": second})

    assert await states(asking) == [(second, "claude-1")]


async def test_todos_without_ids_are_matched_by_their_text(asking: RawClient) -> None:
    """A moved todo keeps its task, a removed one cancels it unless it is completed, and a new text is a new task."""
    session = await AgentSession(asking).join()
    await write(session, PLAN)
    await write(session, {"Add a form": "pending", "Add the page": "in_progress"})

    assert [(task["text"], task["status"]) for task in await list_tasks(asking)] == [
        ("Add the model", "completed"),
        ("Migrate", "cancelled"),
        ("Add the page", "in_progress"),
        ("Add a form", "pending"),
    ]


async def test_equal_and_long_texts_get_tasks(asking: RawClient) -> None:
    """Two equal todos are two tasks, and a text that is too long for a task continues in its description."""
    await asking.call("system.register", instanceId="planner", roles=[])
    todos = [{"content": content, "status": "pending"} for content in ("Test", "Test", "ä" * 600)]
    await asking.call("hook.todo_write", instanceId="planner", todos=todos)

    long = await asking.call("task.get", id="t-3")
    assert await states(asking) == [("pending", "planner")] * 3
    assert (long["text"], long["description"]) == ("ä" * 500, "ä" * 600)


async def test_a_todo_with_an_id_keeps_its_task(asking: RawClient) -> None:
    """The task follows a new subject and description, also if a subagent changes the todo."""
    session = await AgentSession(asking).join()
    await create(session, "1", subject="Migrate", description="Use Alembic")
    await session.instance("helper")
    await update(session, "1", "helper", subject="Migrate twice", description="Up and down", status="completed")

    task = await asking.call("task.get", id="t-1")
    assert (task["text"], task["description"], task["status"]) == ("Migrate twice", "Up and down", "completed")
    assert task["metadata"] == {"todoId": "1"}


async def test_no_other_agent_takes_a_step_of_a_running_plan(asking: RawClient) -> None:
    """Another session gets no todo, neither as the next task nor by its id."""
    await write(await AgentSession(asking).join(), PLAN)
    other = await AgentSession(asking).join()

    assert "id" not in await other.use("next_task")
    with pytest.raises(Conflict, match="belongs to claude-1"):
        await other.use("next_task", id="t-3")


async def test_todos_leave_room_for_a_shared_task(asking: RawClient) -> None:
    """A session with more todos than its capacity still takes and finishes a shared task, without naming it."""
    session = await AgentSession(asking).join()
    await write(session, {f"Step {number}": "in_progress" for number in range(20)})
    await asking.call("task.create", text="Fix the login")

    assert (await session.use("next_task"))["id"] == "t-21"
    assert (await session.use("finish_task", outcome="completed", summary="done"))["id"] == "t-21"


async def test_a_normal_end_cancels_the_open_tasks_until_the_session_is_resumed(asking: RawClient) -> None:
    """The open tasks are cancelled at the end of a session, and are its own again when it returns."""
    session = await AgentSession(asking).join()
    await write(session, PLAN)
    await session.hook("SessionEnd", reason="prompt_input_exit")
    ended = [status for status, _ in await states(asking)]
    await session.join()

    assert ended == ["completed", "cancelled", "cancelled"]
    assert await states(asking) == [(status, "claude-1") for status in PLAN.values()]


async def test_a_list_does_not_undo_what_the_user_did(asking: RawClient) -> None:
    """A task that the user retried, completed or cancelled stays so when the agent writes its list again."""
    session = await AgentSession(asking).join()
    await write(session, PLAN)
    await asking.call("task.retry", id="t-1")
    await asking.call("task.complete", id="t-2", result={})
    await asking.call("task.cancel", id="t-3")
    await write(session, PLAN | {"Add the page": "in_progress"})

    assert [status for status, _ in await states(asking)] == ["pending", "completed", "cancelled"]


async def test_another_agent_continues_after_a_kill(asking: RawClient, shared: Server) -> None:
    """It gets each open todo once, in the order of the list and with the list, and the SQL record agrees."""
    async with killed_afterwards(asking) as first:
        await write(first, PLAN)
        await write(first, {"Add the model": "completed", "Migrate": "in_progress", "Add a form": "pending"} | PLAN)
    second = await AgentSession(asking).join()
    greeting = await second.hook("SessionStart", source="startup")
    taken = []
    while "id" in (task := await second.use("next_task")):
        taken.append(task)
        await second.use("finish_task", outcome="completed", summary="done")

    assert "has free tasks (3)" in greeting["hookSpecificOutput"]["additionalContext"]
    assert [task["text"] for task in taken] == ["Migrate", "Add a form", "Add the page"]
    assert taken[1]["earlierWork"].splitlines()[1:] == [
        "- Add the model (completed)",
        "- Migrate (completed)",
        "- Add a form (your task)",
        "- Add the page (pending)",
    ]
    await eventually(lambda: is_caught_up(shared))
    assert await differences(shared, await find_workspace(first)) == []


async def test_open_todos_stay_in_their_checkout(asking: RawClient) -> None:
    """Neither a worker nor a session in another directory gets the todos of a killed agent."""
    async with killed_afterwards(asking) as session:
        await write(session, PLAN)
    await asking.call("system.register", instanceId="worker", roles=[])
    elsewhere = AgentSession(asking)
    await elsewhere.hook("UserPromptSubmit", prompt="go", cwd="/usr")
    await elsewhere.join()

    assert not (await asking.call("task.claim", instanceId="worker"))["claimed"]
    assert "id" not in await elsewhere.use("next_task")
    assert "open todo of a session that has ended" in (await asking.call("task.why", id="t-2"))["explanation"]


async def test_a_todo_cannot_be_taken_over(asking: RawClient, shared: Server) -> None:
    """A takeover is refused, because its worktree would lack the agent's changes."""
    session = await AgentSession(asking).join()
    await write(session, PLAN)

    async with shared.client(token=shared.operator_token, workspace=await find_workspace(session)) as user:
        with pytest.raises(Conflict, match="has no worktree"):
            await user.call("change.take_over", id="t-2")


async def test_a_resumed_agent_gets_back_what_is_still_free(asking: RawClient) -> None:
    """It is informed of the todo that another agent has taken, and its list no longer changes that task."""
    async with killed_afterwards(asking) as first:
        await write(first, PLAN)
    await (await AgentSession(asking).join()).use("next_task")
    resumed = AgentSession(asking, session_id=first.session_id)
    reply = await resumed.hook("UserPromptSubmit", prompt="continue")
    await write(resumed, {"Migrate": "completed", "Add the page": "pending"})

    assert await states(asking) == [("completed", "claude-1"), ("in_progress", "claude-2"), ("pending", "claude-1")]
    assert (
        "claude-2 has taken over this todo of yours. Do not do it: Migrate"
        in reply["hookSpecificOutput"]["additionalContext"]
    )


async def test_a_todo_that_another_agent_gave_back_is_not_completed_unseen(asking: RawClient) -> None:
    """A resumed agent that ticks off a todo because another agent has taken it does not complete the task."""
    async with killed_afterwards(asking) as first:
        await write(first, PLAN)
    second = await AgentSession(asking).join()
    await second.use("next_task")
    await second.use("finish_task", outcome="given_back", summary="no time")
    resumed = await AgentSession(asking, session_id=first.session_id).join()
    await write(resumed, PLAN | {"Migrate": "completed"})

    assert (await states(asking))[1] == ("pending", "")


async def test_a_new_plan_can_use_the_same_ids(asking: RawClient) -> None:
    """An id that is repeated in a list, or that belonged to a completed todo, gets a task of its own."""
    await asking.call("system.register", instanceId="planner", roles=[])
    await asking.call("hook.todo_write", instanceId="planner", todos=[{"id": 1, "content": "A", "status": "completed"}])
    todos = [{"id": 1, "content": content, "status": "pending"} for content in "BC"]
    await asking.call("hook.todo_write", instanceId="planner", todos=todos)

    tasks = [(task["text"], task["status"]) for task in await list_tasks(asking)]
    assert tasks == [("A", "completed"), ("B", "pending"), ("C", "pending")]


async def test_a_change_of_directory_does_not_strand_todos(asking: RawClient) -> None:
    """Outside a repository, the todos belong to the directory in which their session has started."""
    todos = {"todos": [{"content": "Migrate", "status": "pending"}, {"content": "", "status": "pending"}]}
    async with killed_afterwards(asking) as first:
        await first.hook("PostToolUse", cwd="/usr", tool_name="TodoWrite", tool_input=todos, tool_response={})
    second = await AgentSession(asking).join()

    assert (await second.use("next_task"))["text"] == "Migrate"


async def test_the_last_hook_of_a_killed_agent_counts(asking: RawClient) -> None:
    """A todo whose completion arrives after the agent's death is not done again, and the others stay free."""
    async with killed_afterwards(asking) as session:
        await write(session, PLAN)
    await write(session, PLAN | {"Add the model": "pending", "Migrate": "completed", "Celebrate": "pending"})

    assert await states(asking) == [("completed", "claude-1"), ("completed", "claude-1"), ("pending", "")]


async def test_a_silent_instance_loses_its_todos(asking: RawClient) -> None:
    """An instance without a process that the server can watch releases its tasks when its heartbeats stop."""

    async def is_free() -> bool:
        return await states(asking) == [("pending", "")]

    await asking.call("system.register", instanceId="remote", roles=[], deadAfterMs=1000)
    await asking.call("hook.todo_write", instanceId="remote", todos=[{"content": "Migrate", "status": "in_progress"}])

    await eventually(is_free)


async def test_the_todos_of_a_workers_agent_stay_private(asking: RawClient) -> None:
    """An agent that a worker has started for a task has a list, but no tasks."""
    await asking.call("task.create", text="Fix the login")
    session = AgentSession(asking)
    session.headers["claudebench-task"] = "t-1"
    await write(await session.join(), PLAN)

    assert len((await asking.call("todo.list"))["todoLists"]) == 1
    assert await states(asking) == [("pending", "")]
