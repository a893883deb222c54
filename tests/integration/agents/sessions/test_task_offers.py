"""A session that works through the list is offered the next task when it stops, and can always stop."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.integration.agent_sessions import AgentSession

if TYPE_CHECKING:
    from claudebench.testing import RawClient


async def stop(session: AgentSession) -> str:
    """Send Stop and return the text that makes the agent continue."""
    reply = await session.hook("Stop", stop_hook_active=False)
    return str(reply.get("hookSpecificOutput", {}).get("additionalContext", ""))


async def test_a_session_works_through_the_list(asking: RawClient) -> None:
    """With `keepGoing`, each stop after a finished task offers the next one, until the list is empty."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": f"step {at}"} for at in range(3)])
    await session.use("next_task", keepGoing=True)
    offers = [await stop(session)]
    for _ in range(3):
        await session.use("finish_task", outcome="completed", summary="ok")
        offers.append(await stop(session))
        await session.use("next_task")

    assert [("step" in each) for each in offers] == [False, True, True, False]


async def test_an_ignored_offer_is_the_last_one(asking: RawClient) -> None:
    """If the agent does not take the offered task, the next stops get an empty answer."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": f"step {at}"} for at in range(3)])
    await session.use("next_task", keepGoing=True)
    await session.use("finish_task", outcome="completed", summary="ok")

    offers = [await stop(session) for _ in range(5)]

    assert ["t-2 is free" in offers[0], *offers[1:]] == [True, "", "", "", ""]


async def test_other_sessions_get_no_offer(asking: RawClient) -> None:
    """Unless its user wants it, a session is not asked to take tasks."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": "a"}, {"text": "b"}])
    await session.use("next_task")
    await session.use("finish_task", outcome="completed", summary="ok")

    assert await stop(session) == ""


async def test_a_task_that_was_given_back_is_not_offered_again(asking: RawClient) -> None:
    """A session that gave a task back is offered the others, and then none."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": "needs a Mac"}, {"text": "easy"}])
    await session.use("next_task", keepGoing=True)
    await session.use("finish_task", outcome="given_back", summary="I have no Mac")
    first = await stop(session)
    taken = await session.use("next_task")
    await session.use("finish_task", outcome="completed", summary="ok")

    assert ("t-2 is free" in first, taken["id"], await stop(session)) == (True, "t-2", "")


async def test_a_session_that_returns_gets_no_offer(asking: RawClient) -> None:
    """The wish to work through the list ends with the session."""
    session = await AgentSession(asking).join()
    await session.use("add_tasks", tasks=[{"text": "a"}, {"text": "b"}])
    await session.use("next_task", keepGoing=True)
    await session.use("finish_task", outcome="completed", summary="ok")
    await session.hook("SessionEnd", reason="other")
    await session.hook("SessionStart", source="resume")

    assert await stop(session) == ""
