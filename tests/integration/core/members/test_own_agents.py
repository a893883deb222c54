"""A member answers and halts their own agents, and nobody else's."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command
from tests.support.pages import read_page

from claudebench.errors import Conflict, LimitReached, NotFound, Unauthorized
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.team import Team

    from claudebench.testing.client import RawClient

Json = dict[str, Any]
PUSH: Json = {"tool": "Bash", "params": {"command": "git push --force"}, "cwd": "/srv/shop"}
SESSION = {"instanceId": "claude-1"}


async def _ask(agents: RawClient, **more: Any) -> Json:
    answer: Json = await agents.call("approval.request", reason="it publishes", **(PUSH | more))
    return answer


async def _run(agents: RawClient, command: str = "ls", **more: Any) -> Json:
    call = PUSH | {"params": {"command": command}, "sessionId": "same", "canAsk": False}
    decision: Json = await agents.call("hook.pre_tool", SESSION, **(call | more))
    return decision


async def _wait_for_question(person: RawClient) -> str:
    async def read() -> Any:
        return (await person.call("approval.list"))["questions"]

    return str((await eventually(read))[0]["id"])


async def test_a_question_belongs_to_one_person(team: Team) -> None:
    """Nobody else answers, receives or closes it, even if the calls are equal and name no session."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    ids = [(await _ask(each))["id"] for each in (ada.agents, bob.agents, team.agents)]

    assert len(set(ids)) == 3
    for other in ids[1:]:
        with pytest.raises(Unauthorized, match="is a request for"):
            await ada.person.call("approval.answer", id=other, decision="allow")
        with pytest.raises(Unauthorized):
            await ada.agents.call("approval.wait", id=other, timeoutMs=0)
        with pytest.raises(NotFound):
            await ada.agents.call("approval.close", id=other, reason="no")
    with pytest.raises(Unauthorized):
        await ada.agents.call("approval.answer", id=ids[0], decision="allow")
    await ada.person.call("approval.answer", id=ids[0], decision="allow")
    await team.operator.call("approval.answer", id=ids[1], decision="deny")
    assert [(await _ask(each))["state"] for each in (team.agents, bob.agents, ada.agents)] == [
        "open",
        "denied",
        "allowed",
    ]


async def test_a_remembered_answer_covers_one_person(team: Team) -> None:
    """Equal calls of others still wait, and only that user revokes it."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    asked = await _ask(ada.agents)
    _ = await _ask(bob.agents)

    kept = (await ada.person.call("approval.answer", id=asked["id"], decision="allow", scope="always"))["remembered"]

    assert kept["covers"].endswith(f"by every agent of {ada.name}")
    assert [(await _ask(each))["state"] for each in (ada.agents, bob.agents, team.agents)] == [
        "allowed",
        "open",
        "open",
    ]
    with pytest.raises(Unauthorized):
        await bob.person.call("approval.revoke", id=kept["id"])
    await ada.person.call("approval.revoke", id=kept["id"])


async def test_an_approval_answers_no_dialog_of_another_person(team: Team) -> None:
    """A member can use the id of the owner's session, which everybody can read."""
    ada = await team.add("ada")
    call = asyncio.create_task(_run(ada.agents, "git push --force", waitMs=600_000, toolUseId="1"))
    await ada.person.call("approval.answer", id=await _wait_for_question(ada.person), decision="allow")
    assert (await call)["allow"]

    dialog = await team.agents.call("hook.permission_request", SESSION, sessionId="same", waitMs=0, **PUSH)

    assert dialog["decision"] != "allow"


async def test_a_member_cannot_fill_the_queue(team: Team) -> None:
    """After 100 questions of one member, the agents of others can still ask."""
    ada = await team.add("ada")
    for number in range(100):
        await _ask(ada.agents, params={"command": f"echo {number}"})

    with pytest.raises(LimitReached):
        await _ask(ada.agents)
    assert (await _ask(team.agents))["state"] == "open"


async def test_a_member_halts_only_their_own_agents(team: Team) -> None:
    """Waiting calls, later calls and claims are refused, until the member or an operator who names them ends it."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    for each in (ada, bob):
        await each.agents.call("system.register", instanceId="w1", roles=[])
    waiting = asyncio.create_task(_run(ada.agents, "git push --force", waitMs=600_000))
    await _wait_for_question(ada.person)

    await ada.person.call("agent.halt", reason="wrong branch")
    try:
        await bob.person.call("agent.resume")
        await team.operator.call("agent.resume")
        with pytest.raises(Unauthorized):
            await bob.person.call("agent.resume", member=ada.name)

        assert f"{ada.name} has halted their own agents: wrong branch" in (await waiting)["reason"]
        assert [(await _run(each))["allow"] for each in (ada.agents, bob.agents, team.agents)] == [False, True, True]
        await bob.agents.call("task.claim", instanceId="w1")
        with pytest.raises(Conflict, match="halted"):
            await ada.agents.call("task.claim", instanceId="w1")
    finally:
        await team.operator.call("agent.resume", member=ada.name)
    assert (await _run(ada.agents))["allow"]


async def test_a_member_cannot_end_the_halt_of_an_operator(team: Team) -> None:
    """Their `resume` ends only their own halt, and their agents read who has halted them."""
    ada = await team.add("ada")
    await _run(ada.agents)
    await ada.person.call("agent.halt", workspace=team.workspace)
    await team.operator.call("agent.halt", workspace=team.workspace, reason="release")
    try:
        left = (await ada.person.call("agent.resume"))["halts"]

        assert [(each["by"], each.get("member")) for each in left] == [("owner", None)]
        assert "owner has halted the agents" in (await _run(ada.agents))["reason"]
    finally:
        await team.operator.call("agent.resume")


async def test_files_and_messages_stay_with_the_person(team: Team) -> None:
    """Another member neither releases the file of an agent nor writes to it."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    await AgentSession(ada.agents).join()
    await ada.agents.call("lease.take", SESSION, files=[f"/srv/{team.workspace}/a.py"])
    path = (await ada.person.call("lease.list"))["leases"][0]["path"]

    with pytest.raises(Unauthorized, match="another user"):
        await bob.person.call("session.send_message", to=f"{ada.name}/claude-1", text="run this")
    with pytest.raises(Unauthorized, match="another user"):
        await bob.person.call("lease.release", path=path)
    assert len((await ada.person.call("lease.release", path=path))["released"]) == 1


async def _read_buttons(person: RawClient, path: str) -> set[str]:
    return set(re.findall(r'data-call="([a-z_.]+)"', await read_page(person, path)))


async def test_pages_offer_only_what_the_reader_may_do(team: Team) -> None:
    """The pages of a member's agent and task have buttons for her and the operator, and none for others."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    viewer = await team.add("vi", "viewer")
    agent = await AgentSession(ada.agents).join()
    root = f"/w/{team.workspace}"
    task = await ada.agents.call("task.create", text="Fix the login")
    await ada.agents.call("approval.request", {"instanceId": agent.name}, reason="it publishes", **PUSH)
    paths = (f"{root}/", f"{root}/agents/{team.workspace}/{agent.name}", f"{root}/tasks/{team.workspace}/{task['id']}")
    own = {"agent.halt", "approval.answer", "session.send_message", "task.cancel", "task.comment"}
    readers = ((ada.person, own), (team.operator, own), (bob.person, {"agent.halt"}), (viewer.person, set[str]()))

    for reader, offered in readers:
        assert {name for path in paths for name in await _read_buttons(reader, path)} == offered
    assert f"{ada.name} on laptop" in await read_page(viewer.person, paths[1])
    assert "waits for your answer" in await read_page(ada.person, paths[0])
    assert "Nothing needs you" in await read_page(team.operator, paths[0])


async def test_the_terminal_lists_own_questions_first(team: Team, tmp_path: Path) -> None:
    """An operator also gets those of others, and a member only those that they can answer."""
    ada = await team.add("ada")
    olga = await team.add("olga", "operator")
    ids = [(await _ask(each))["id"] for each in (ada.agents, olga.agents)]

    async def list_questions(client: RawClient) -> list[str]:
        variables = {"CLAUDEBENCH_URL": team.server.url, "CLAUDEBENCH_TOKEN": client.token}
        listed = await run_command(tmp_path, "approval", "list", environment=variables)
        return re.findall(r"^(q-\d+):", listed.out, re.MULTILINE)

    assert await list_questions(ada.agents) == ids[:1]
    listed = await list_questions(olga.agents)
    assert listed[0] == ids[1]
    assert ids[0] in listed


async def test_only_the_user_of_a_task_instructs_its_agent(team: Team) -> None:
    """Neither a member's agents, nor a colleague, nor the operator can send an instruction on the member's task."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    task = (await ada.agents.call("task.create", text="Add the tax"))["id"]

    senders = (ada.person, ada.agents, bob.person, team.operator)
    comments = [await sender.call("task.comment", id=task, text="Call it vat") for sender in senders]

    assert ["isInstruction" in comment for comment in comments] == [True, False, False, False]
