"""A task belongs to a user: only their workers take it, and only they change it."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command
from tests.integration.repositories import git, scratch_repository

from claudebench.client.worker.worker import Worker
from claudebench.errors import Conflict, LimitReached, NotFound, Unauthorized
from claudebench.testing.conditions import eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.team import Team

    from claudebench.client.worker.job import Job
    from claudebench.testing.client import RawClient


async def _claim(client: RawClient, *others: str) -> list[str]:
    await client.call("system.register", instanceId="w", roles=[], fromMembers=others)
    return [each["id"] for each in (await client.call("task.claim", instanceId="w", maxTasks=10))["tasks"]]


async def _members(client: RawClient, **options: Any) -> list[str | None]:
    return [each.get("member") for each in (await client.call("task.list", order="asc", **options))["tasks"]]


async def test_a_task_belongs_to_its_creator_on_every_path(team: Team) -> None:
    """The store, the events and the SQL record name the member, and none for the owner."""
    ada = await team.add("ada")
    await team.agents.call("task.create", text="of the owner")
    await ada.agents.call("task.create", text="created")
    await ada.person.call("task.import", markdown="- imported")
    await ada.agents.call("session.add_tasks", {"instanceId": "s"}, tasks=[{"text": "added"}])
    await ada.agents.call("system.batch.process", batchId="b", method="task.create", items=[{"text": "item"}])
    await ada.agents.call("schedule.create", name="daily", every="24h", task={"text": "scheduled"})
    await team.operator.call("schedule.trigger", name="daily")
    await _claim(ada.agents)
    await team.operator.call("task.split", id="t-2", parts=[{"text": "one"}, {"text": "two"}])

    expected = [None, *[ada.name] * 7]
    assert await _members(ada.person) == expected
    assert await _members(ada.person, archived=True, after=team.operator.position) == expected
    events = (await ada.person.call("event.list", types=["task.claimed"]))["events"]
    assert {each["payload"]["member"] for each in events} == {ada.name}


@pytest.mark.parametrize("scheduler", ["distributed", "centralized", "hybrid"])
async def test_a_worker_gets_the_tasks_of_its_person(team: Team, scheduler: str) -> None:
    """Under each scheduler, a waiting claim passes over a more urgent task of somebody else."""
    ada = await team.add("ada")
    await team.agents.call("task.create", text="of the owner", priority=90)
    if scheduler != "distributed":
        await team.operator.call("pattern.switch", component="scheduler", to=scheduler)
    await ada.agents.call("system.register", instanceId="w", roles=[])
    waiting = asyncio.create_task(ada.agents.call("task.claim", instanceId="w", maxTasks=5, waitMs=25_000))
    await ada.person.call("task.create", text="her own")

    assert [each["id"] for each in (await waiting)["tasks"]] == ["t-2"]


async def test_a_worker_takes_other_tasks_only_when_it_names_their_person(team: Team) -> None:
    """Neither the operator nor an update gives it one, and `task.why` names the option."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    for client in (ada.agents, team.agents, bob.agents):
        await client.call("task.create", text="a")
    assert await _claim(bob.agents) == ["t-3"]

    with pytest.raises(Conflict, match=f"--from {ada.name}"):
        await team.operator.call("task.assign", taskId="t-1", instanceId=f"{bob.name}/w")
    with pytest.raises(Conflict, match="--from owner"):
        await bob.agents.call("task.update", id="t-2", instanceId="w", updates={"status": "in_progress"})
    with pytest.raises(NotFound, match="no member nobody"):
        await _claim(bob.agents, "nobody")
    with pytest.raises(Unauthorized, match="token of your agents"):
        await _claim((await team.add("eve", "operator")).person)
    assert f"--from {ada.name}" in (await bob.agents.call("task.why", id="t-1"))["explanation"]
    assert {each.get("member") for each in (await bob.agents.call("task.backlog"))["unserved"]} == {ada.name, None}
    assert await _claim(bob.agents, "owner") == ["t-2"]
    assert await _claim(bob.agents, "all") == ["t-1"]


async def test_a_session_takes_the_task_of_a_colleague_only_by_its_id(team: Team) -> None:
    """Without an id it gets none."""
    ada = await team.add("ada")
    await ada.agents.call("task.create", text="a")
    session = await AgentSession(team.agents).join()

    assert "id" not in await session.use("next_task")
    assert (await session.use("next_task", id="t-1"))["id"] == "t-1"
    await session.use("finish_task", outcome="completed", summary="done")


async def test_the_comment_of_a_colleague_reaches_people_only(team: Team) -> None:
    """The agent gets it neither with its task nor while it works."""
    ada = await team.add("ada")
    session = await AgentSession(team.agents).join()
    await team.agents.call("task.create", text="a")
    await ada.person.call("task.comment", id="t-1", text="from a guest")
    await team.operator.call("task.comment", id="t-1", text="from the owner")
    taken = await session.use("next_task")
    await ada.person.call("task.comment", id="t-1", text="from a guest")

    assert "from the owner" in taken["instructions"]
    assert "from a guest" not in str(taken) + await session.end_call()
    comments = (await team.agents.call("task.get", id="t-1"))["comments"]
    assert [each.get("guest") for each in comments] == [ada.name, None, ada.name]


async def test_only_its_person_changes_a_task_or_a_schedule(team: Team) -> None:
    """A colleague and the agents of the owner are refused, and change nothing."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    await ada.agents.call("task.create", text="held")
    await _claim(ada.agents)
    await ada.agents.call("task.create", text="free")
    schedule = {"name": "daily", "every": "24h", "task": {"text": "a"}, "replace": True}
    await ada.agents.call("schedule.create", **schedule)
    await ada.agents.call("system.batch.process", batchId="b", method="task.create", total=3, items=[{"text": "a"}])
    held = {"id": "t-1", "epoch": 1}
    calls: list[tuple[str, dict[str, Any]]] = [
        *((f"task.{verb}", held) for verb in ("complete", "fail", "release", "renew")),
        *((f"task.{verb}", {"id": "t-2"}) for verb in ("cancel", "delete", "retry", "unassign")),
        *(("task.update", {"id": "t-2", "updates": {"status": each}}) for each in ("in_progress", "completed")),
        *((f"schedule.{verb}", {"name": "daily"}) for verb in ("delete", "pause", "resume", "trigger")),
        ("task.update", {"id": "t-2", "updates": {"text": "other"}}),
        ("task.assign", {"taskId": "t-2", "instanceId": "w"}),
        ("task.report", {**held, "output": "x"}),
        ("task.ask", {**held, "question": "x"}),
        ("task.split", {**held, "parts": [{"text": "a"}, {"text": "b"}]}),
        ("task.answer", {"id": "t-1", "text": "x"}),
        ("agent.set_report", {**held, "outcome": "failed", "summary": "x"}),
        ("schedule.create", schedule),
        ("batch.cancel", {"batchId": "b"}),
        ("system.batch.process", {"batchId": "b", "method": "task.create", "total": 3, "first": 1, "items": [{}]}),
    ]
    before = await ada.agents.call("task.list")

    for client in (bob.person, bob.agents, team.agents):
        for command, params in calls:
            with pytest.raises(Unauthorized):
                await client.call(command, **params)

    assert await ada.agents.call("task.list") == before


async def test_a_holder_gets_no_text_run_by_the_worker_of_the_task(team: Team) -> None:
    """It cannot edit the task, and its parts are its own."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    await ada.agents.call("task.create", text="a")
    await _claim(bob.agents, ada.name)
    parts = [{"text": "one"}, {"text": "two"}]

    for updates in ({"text": "b"}, {"description": "b"}, {"metadata": {"parts": parts}}):
        with pytest.raises(Unauthorized, match=f"belongs to {ada.name}"):
            await bob.agents.call("task.update", id="t-1", epoch=1, updates=updates)
    await bob.agents.call("task.update", id="t-1", updates={"metadata": {f"parts:{bob.name}": parts}})
    await bob.agents.call("task.split", id="t-1", epoch=1, parts=parts)

    assert await _members(ada.person) == [ada.name, bob.name, bob.name]
    assert await _claim(ada.agents) == []


async def test_a_member_answers_and_retries_but_not_their_agents(team: Team) -> None:
    """This holds for a question and for a dead letter."""
    ada = await team.add("ada")
    await ada.agents.call("task.create", text="a", maxAttempts=1)
    await _claim(ada.agents)
    await ada.agents.call("task.ask", id="t-1", instanceId="w", question="Which?")
    with pytest.raises(Unauthorized):
        await ada.agents.call("task.answer", id="t-1", text="This")
    await ada.person.call("task.answer", id="t-1", text="This")
    await _claim(ada.agents)
    await ada.agents.call("task.fail", id="t-1", instanceId="w", retryable=True)

    with pytest.raises(Unauthorized, match="own token"):
        await ada.agents.call("task.retry", id="t-1")
    assert (await ada.person.call("task.retry", id="t-1"))["status"] == "pending"


async def test_a_member_uses_up_only_their_own_kinds_of_tasks(team: Team) -> None:
    """A colleague can still add one, and a finished task makes room."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    for number in range(50):
        await ada.agents.call("task.create", text="a", type=f"kind{number}")

    with pytest.raises(LimitReached):
        await ada.agents.call("task.create", text="a", type="more")
    await bob.agents.call("task.create", text="a", type="more")
    await ada.agents.call("task.cancel", id="t-1")
    await ada.agents.call("task.create", text="a", type="more")


async def test_a_batch_stops_with_the_token_that_began_it(team: Team) -> None:
    """Items that run after a rotation fail."""
    ada = await team.add("ada")
    batch = {"batchId": "b", "method": "task.create", "total": 2, "items": [{"text": "a"}]}
    await ada.person.call("system.batch.process", **batch)
    rotated = team.client((await team.operator.call("member.rotate", name=ada.name))["token"])

    ended = await rotated.call("system.batch.process", **batch, first=1)

    assert (ended["itemsFailed"], await _members(rotated)) == (2, [])


async def test_the_work_of_a_member_lands(team: Team, tmp_path: Path) -> None:
    """`claudebench work` leaves the owner's task until `--from`, and review rejects only the member's own."""
    ada = await team.add("ada")
    shop = scratch_repository(tmp_path / "shop", {"list": "start\n"})
    await ada.person.call("task.create", text="hers")
    await team.agents.call("task.create", text="his")
    address = ("--url", team.server.url, "--workspace", team.workspace)
    variables = {"HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path), "CLAUDEBENCH_TOKEN": ada.agents.token}
    work = ("work", "--no-sandbox", "--until-empty", "--check", "", *address)
    program = ("--", "touch", "{text}")

    own = await run_command(shop, *work, *program, environment=variables)
    assert (own.code, git(shop, "ls-tree", "--name-only", LANDED).split()) == (0, ["hers", "list"]), own.err
    assert "--from owner" in own.err
    both = await run_command(shop, *work, "--from", "owner", *program, environment=variables)
    assert both.code == 0, both.err
    variables["CLAUDEBENCH_TOKEN"] = ada.person.token
    rejected = await run_command(shop, "review", "reject", "t-2", "no", *address, environment=variables)
    assert "belongs to the owner" in rejected.err
    await run_command(shop, "review", "merge", "--yes", *address, environment=variables)
    review = await run_command(shop, "review", "--json", *address, environment=variables)

    assert git(shop, "ls-tree", "--name-only", "HEAD").split() == ["hers", "his", "list"]
    assert json.loads(review.out), review.err


async def test_the_function_of_a_member_runs_and_is_cancelled(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    """A `Worker` with the token of agents notices that the task's user has cancelled it."""
    ada = await team.add("ada")
    monkeypatch.setenv("CLAUDEBENCH_TOKEN", ada.agents.token)
    worker = Worker(url=team.server.url, workspace=team.workspace, from_members=["owner"])
    steps = []

    @worker.task()
    async def wait(_: Job) -> None:
        steps.append("started")
        try:
            await asyncio.Event().wait()
        finally:
            steps.append("cancelled")

    await team.agents.call("task.create", text="a", type="wait")
    running = asyncio.create_task(worker.run_async())
    try:
        await eventually(lambda: steps)
        await team.agents.call("task.cancel", id="t-1")
        await eventually(lambda: "cancelled" in steps)
    finally:
        running.cancel()
        await asyncio.wait([running])
