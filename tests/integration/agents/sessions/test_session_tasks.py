"""Agent sessions work from one list with the tools `next_task`, `add_tasks`, `finish_task` and `comment_task`."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession

from claudebench.errors import ClaudeBenchError, InvalidParams, NotFound, Stale
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server


async def test_two_sessions_share_one_backlog(shared: Server, asking: RawClient) -> None:
    """Two sessions that take and finish tasks at the same time do each task once."""
    first, second = [await AgentSession(asking, name).join() for name in ("one", "two")]
    await first.use("add_tasks", tasks=[{"text": f"step {at}"} for at in range(40)])
    done: list[str] = []

    async def work(session: AgentSession) -> None:
        async with shared.client(workspace=asking.path.split("/")[2]) as session.client:
            while task := (await session.use("next_task")).get("id"):
                done.append(task)
                await session.use("finish_task", outcome="completed", summary="checked")

    await asyncio.gather(work(first), work(second))

    assert sorted(done) == sorted({f"t-{n}" for n in range(1, 41)})


async def test_next_task_repeats_the_task_in_hand(asking: RawClient) -> None:
    """A session that works on a task gets it again, with its notes, and reads how to get another one."""
    session = await AgentSession(asking, "one").join()
    await session.use("add_tasks", tasks=[{"text": "first"}, {"text": "second"}])
    taken = await session.use("next_task")
    await session.use("comment_task", text="the cause is the cache")

    again = await session.use("next_task")

    assert (taken["id"], taken["text"]) == (again["id"], again["text"]) == ("t-1", "first")
    assert "the cause is the cache" in again["earlierWork"]
    assert ("given_back" in taken["hint"], "given_back" in again["hint"]) == (False, True)
    assert (await asking.call("task.get", id="t-2"))["status"] == "pending"


async def test_a_task_contains_no_secret(asking: RawClient) -> None:
    """A password in the text of an agent's task is masked, because other agents and the screen get the text."""
    session = await AgentSession(asking, "one").join()
    await session.use("add_tasks", tasks=[{"text": "log in with password=hunter2-of-prod"}])

    assert (await session.use("next_task"))["text"] == "log in with password=***"


async def test_calls_at_the_same_time_take_one_task(shared: Server, asking: RawClient) -> None:
    """An agent that calls next_task several times at once gets one task."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": "a"}, {"text": "b"}, {"text": "c"}])
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(shared.client(workspace=asking.path.split("/")[2])) for _ in range(8)
        ]
        taken = await asyncio.gather(
            *(each.call("session.next_task", {"instanceId": session.name}) for each in clients)
        )

    assert {each["id"] for each in taken} == {"t-1"}
    assert (await asking.call("task.count"))["inProgress"] == 1


async def test_tasks_of_one_call_wait_for_each_other(asking: RawClient) -> None:
    """`#1` is the first task of the call; the task that names it becomes free when the first one is done."""
    session = await AgentSession(asking, "one").join()
    await asking.call("task.create", text="earlier")
    added = await session.use("add_tasks", tasks=[{"text": "build"}, {"text": "ship", "after": ["#1", "t-1"]}])

    ship = await asking.call("task.get", id="t-3")
    for _ in range(2):
        await session.use("next_task")
        await session.use("finish_task", outcome="completed", summary="ok")

    assert added["ids"] == ["t-2", "t-3"]
    assert (ship["dependsOn"], sorted(ship["openDependencies"])) == (["t-1", "t-2"], ["t-1", "t-2"])
    assert (await session.use("next_task"))["id"] == "t-3"


@pytest.mark.parametrize(
    ("after", "error"), [(["#2"], InvalidParams), (["#3"], InvalidParams), (["t-99"], NotFound), (["x"], InvalidParams)]
)
async def test_a_wrong_reference_adds_nothing(
    asking: RawClient, after: list[str], error: type[ClaudeBenchError]
) -> None:
    """If one task of a call waits for a task that cannot exist, none is added."""
    session = await AgentSession(asking, "one").join()

    with pytest.raises(error):
        await session.use("add_tasks", tasks=[{"text": "good"}, {"text": "bad", "after": after}])

    assert (await asking.call("task.count"))["pending"] == 0


@pytest.mark.parametrize(
    ("outcome", "status"), [("completed", "completed"), ("failed", "failed"), ("given_back", "pending")]
)
async def test_finish_task_can_be_repeated(asking: RawClient, outcome: str, status: str) -> None:
    """After a lost reply, the same call returns the same reply and changes nothing."""
    session = await AgentSession(asking, "one").join()
    await session.use("add_tasks", tasks=[{"text": "work"}])
    await session.use("next_task")

    replies = [await session.use("finish_task", outcome=outcome, summary="it is so") for _ in range(2)]

    task = await asking.call("task.get", id="t-1")
    assert replies[0] == replies[1]
    assert (replies[0]["id"], task["status"], task.get("releases", 0)) == ("t-1", status, int(status == "pending"))


async def test_takeover_includes_the_notes_and_refuses_the_former_session(asking: RawClient) -> None:
    """A task of a session that ended goes to the next one with its notes; the first can no longer finish it."""
    first, second = [await AgentSession(asking, name).join() for name in ("one", "two")]
    await first.use("add_tasks", tasks=[{"text": "Fix login"}])
    await first.use("next_task")
    await first.use("comment_task", text="the token is read twice")
    await asking.call("task.unassign", id="t-1")

    taken = await second.use("next_task")

    assert (taken["id"], "claude-1: the token is read twice" in taken["earlierWork"]) == ("t-1", True)
    with pytest.raises(Stale, match="t-1 went to claude-2 while this session was silent"):
        await first.use("finish_task", outcome="completed", summary="late")
    assert (await second.use("finish_task", outcome="completed", summary="fixed"))["id"] == "t-1"


async def test_list_tasks_shows_who_works_on_what(asking: RawClient) -> None:
    """The list starts with the tasks in progress and their agents, and is short."""
    session = await AgentSession(asking, "one").join()
    await session.use("add_tasks", tasks=[{"text": f"{n:03}{'x' * 497}"} for n in range(50)])
    await session.use("next_task")
    await session.run("npm test")

    async def is_active() -> Any:
        listed = await session.use("list_tasks")
        return listed if listed["tasks"][0].get("activity") == "running npm test" else None

    listed = await eventually(is_active)

    assert (listed["tasks"][0]["agent"], listed["tasks"][0]["status"]) == ("claude-1", "in_progress")
    assert len(listed["tasks"]) + listed["more"] == 50
    assert len(str(listed)) < 6_000


async def test_a_call_without_a_session_explains_how_to_join(asking: RawClient) -> None:
    """A caller that the server does not know gets the command to type."""
    with pytest.raises(InvalidParams, match="claudebench init"):
        await asking.call("session.next_task")


async def test_a_subagent_can_finish_the_task_of_its_session(asking: RawClient) -> None:
    """A subagent takes tasks of its own. Without one, its notes and results belong to the task of its session."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": "a"}, {"text": "b"}])
    await session.use("next_task")
    helper = AgentSession(asking)
    helper.name = await session.instance("helper")

    assert (await helper.use("comment_task", text="found it"))["id"] == "t-1"
    assert (await helper.use("next_task", id="t-1"))["id"] == "t-1"
    assert (await helper.use("next_task"))["id"] == "t-2"
    for _ in range(2):  # a repeated call does not end the other task
        assert (await helper.use("finish_task", outcome="completed", summary="ok"))["id"] == "t-2"
    assert (await helper.use("finish_task", outcome="completed", summary="ok", id="t-1"))["id"] == "t-1"


async def test_a_subagent_that_repeats_its_call_ends_one_task(asking: RawClient) -> None:
    """A subagent that ends the task of its session again does not end the one that the session has begun since."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": "a"}, {"text": "b"}])
    await session.use("next_task")
    helper = AgentSession(asking)
    helper.name = await session.instance("helper")

    first = await helper.use("finish_task", outcome="completed", summary="ok")
    await session.use("next_task")

    assert await helper.use("finish_task", outcome="completed", summary="ok") == first
    assert (await asking.call("task.get", id="t-2"))["status"] == "in_progress"
