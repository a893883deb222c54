"""A task waits without a worker: for a user's answer, or for its parts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from claudebench.errors import Conflict, InvalidParams, LimitReached, Stale

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

PARTS = [{"text": "Write it"}, {"text": "Test it", "after": ["#1"]}]


@pytest.fixture(autouse=True)
def _as_operator(asking: RawClient, shared: Server) -> None:
    asking.token = shared.operator_token


async def claim(client: RawClient, *roles: str) -> dict[str, Any]:
    """Return the parameters that name the next task and its holder, or {} if no task is ready."""
    await client.call("system.register", instanceId="w", roles=list(roles))
    task = (await client.call("task.claim", instanceId="w")).get("task")
    return {"id": task["id"], "epoch": task["epoch"], "instanceId": "w"} if task else {}


async def ask(client: RawClient, kind: str = "question") -> dict[str, Any]:
    """Create a task with one attempt that waits for a user, and return it."""
    await client.call("task.create", text="Replace umlauts", maxAttempts=1)
    return dict(await client.call("task.ask", **await claim(client), question="By default?", kind=kind))


async def asking_ids(client: RawClient, **params: Any) -> list[str]:
    return [each["id"] for each in (await client.call("task.list", status="asking", **params))["tasks"]]


async def test_a_question_waits_without_a_worker_until_it_is_answered(asking: RawClient) -> None:
    """Nobody can take or end a task with a question; the answer makes it ready, with both texts and all attempts."""
    task = await ask(asking)
    repeated = await asking.call("task.ask", id="t-1", epoch=1, instanceId="w", question="By default?")

    assert (task["status"], task["attempts"], task["question"]["by"], repeated) == ("pending", 0, "w", task)
    assert not await claim(asking)
    for method, params in (
        ("task.assign", {"taskId": "t-1", "instanceId": "w"}),
        ("task.update", {"id": "t-1", "updates": {"status": "in_progress"}}),
        ("task.update", {"id": "t-1", "updates": {"status": "completed"}}),
        ("task.complete", {"id": "t-1"}),
        ("task.retry", {"id": "t-1"}),
    ):
        with pytest.raises(Conflict, match="claudebench task answer t-1"):
            await asking.call(method, **params)
    await asking.call("task.update", id="t-1", updates={"priority": 90})
    assert not await claim(asking)
    with pytest.raises(Stale):
        await asking.call("task.answer", id="t-1", text="to an earlier question", epoch=0)
    with pytest.raises(Conflict, match="not finished"):
        await asking.call("task.answer", id="t-1", accept=True)

    await asking.call("task.answer", id="t-1", text="As an option")

    assert await claim(asking)
    task = await asking.call("task.get", id="t-1")
    assert [(each["by"], each["text"]) for each in task["comments"]] == [
        ("w", "By default?"),
        ("operator", "As an option"),
    ]
    assert (task["attempts"], task.keys() & {"question", "result"}) == (1, set())
    with pytest.raises(Conflict, match="no open question"):
        await asking.call("task.answer", id="t-1", text="again")


async def test_a_question_shows_everywhere(asking: RawClient) -> None:
    """Lists, the backlog, `task.why` and the SQL record have the question, and it is no unserved work."""
    task = await ask(asking)
    after = (await asking.call("system.get_state"))["recentEvents"][0]["id"]

    backlog = await asking.call("task.backlog")
    why = await asking.call("task.why", id="t-1")
    assert (backlog["asking"], backlog["unserved"], backlog["waitingMs"]) == (1, [], 0)
    assert (why["reason"], why["explanation"]) == ("asking", "w asks: By default?")
    assert (await asking.call("task.get", id="t-1", archived=True, after=after))["question"] == task["question"]
    await asking.call("task.create", text="Another one")
    assert await asking_ids(asking) == await asking_ids(asking, orderBy="priority") == ["t-1"]
    assert await asking_ids(asking, archived=True) == ["t-1"]

    await asking.call("task.answer", id="t-1", text="Yes")
    after = (await asking.call("system.get_state"))["recentEvents"][0]["id"]
    assert await asking_ids(asking) == await asking_ids(asking, archived=True, after=after) == []


async def test_a_person_accepts_cancels_or_deletes(asking: RawClient) -> None:
    """Each way of ending the task also ends its question, and an accepted task frees its dependents."""
    await ask(asking, "no change")
    await asking.call("task.cancel", id=(await ask(asking))["id"])
    await asking.call("task.delete", id=(await ask(asking))["id"])
    await asking.call("task.create", text="Release it", dependsOn=["t-1"])

    accepted = await asking.call("task.answer", id="t-1", accept=True)

    assert (accepted["status"], accepted["result"]) == (
        "completed",
        {"summary": "By default?", "acceptedBy": "operator"},
    )
    assert not (await asking.call("task.get", id="t-2")).keys() & {"question", "result"}
    assert ((await asking.call("task.backlog"))["asking"], (await claim(asking))["id"]) == (0, "t-4")


async def test_a_split_task_returns_after_its_parts(asking: RawClient) -> None:
    """The parts are made once, for the same workers; a failed one blocks the task, whose dependents keep waiting."""
    await asking.call("task.create", text="Rewrite it", requires=["python"], priority=70)
    await asking.call("task.create", text="Release it", dependsOn=["t-1"])
    holder = await claim(asking, "python")
    with pytest.raises(Stale):
        await asking.call("task.split", **holder | {"epoch": 0}, parts=PARTS)
    with pytest.raises(InvalidParams, match="only other subtasks"):  # they would wait for each other
        await asking.call("task.split", **holder, parts=[*PARTS, {"text": "Announce it", "after": ["t-2"]}])

    split = await asking.call("task.split", **holder, parts=PARTS)

    assert await asking.call("task.split", **holder, parts=PARTS) == split
    parts = (await asking.call("task.list", parentId="t-1", order="asc"))["tasks"]
    assert [(each["requires"], each["priority"], each["dependsOn"]) for each in parts] == [
        (["python"], 70, []),
        (["python"], 70, ["t-3"]),
    ]
    await asking.call("task.complete", **await claim(asking, "python"))
    await asking.call("task.fail", **await claim(asking, "python"))
    why = await asking.call("task.why", id="t-1")
    assert (why["reason"], why["explanation"]) == ("blocked", "It waits for t-4 (failed).")
    await asking.call("task.retry", id="t-4")
    await asking.call("task.complete", **await claim(asking, "python"))
    holder = await claim(asking, "python")
    task = await asking.call("task.get", id="t-1")
    assert (holder["id"], task["isSplit"], task["attempts"], task["neededBy"]) == ("t-1", True, 1, ["t-2"])
    with pytest.raises(LimitReached):
        await asking.call("task.split", **holder, parts=PARTS)


async def test_work_cannot_be_split_for_ever(asking: RawClient) -> None:
    """A task has at most 20 parts, and a part of a part has none."""
    await asking.call("task.create", text="Rewrite it")
    holder = await claim(asking)
    with pytest.raises(InvalidParams, match="2 to 20"):
        await asking.call("task.split", **holder, parts=[{"text": "A part"}] * 21)
    await asking.call("task.split", **holder, parts=PARTS)
    await asking.call("task.split", **await claim(asking), parts=PARTS)

    with pytest.raises(LimitReached, match="split often enough"):
        await asking.call("task.split", **await claim(asking), parts=PARTS)
