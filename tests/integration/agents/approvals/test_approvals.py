"""One queue for the questions of all agents: waiting calls, late answers, dialogs, and answers that are remembered."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command

from claudebench.errors import Conflict, Unauthorized
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AbstractAsyncContextManager
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
Json = dict[str, Any]
PUSH = "git push --force"


class Person:
    """A user who answers the questions of agents in a workspace of its own."""

    def __init__(self, server: Server) -> None:
        """Create a user with a new workspace."""
        self.server = server
        self.workspace = uuid4().hex
        self.client = server.client(workspace=self.workspace, token=server.operator_token)

    async def questions(self) -> list[Json]:
        """Return the open questions."""
        found: list[Json] = (await self.client.call("approval.list"))["questions"]
        return found

    async def answer(self, decision: str, **options: str) -> Json:
        """Wait for a question and answer it."""
        question, *_ = await eventually(self.questions)
        answered: Json = await self.client.call("approval.answer", id=question["id"], decision=decision, **options)
        return answered

    def asked(self, session: str = "") -> AbstractAsyncContextManager[asyncio.Task[Json]]:
        """Let an agent ask about a call, which waits for the answer."""
        return started(Agent(self, session).run())

    async def ends(self) -> list[str]:
        """Return why questions were closed."""
        events = (await self.client.call("event.list", types=["approval.closed"]))["events"]
        return [each["payload"]["reason"] for each in events]


class Agent:
    """An agent session without a dialog. Each call waits up to `wait_ms` for an answer."""

    def __init__(self, person: Person, session: str = "", wait_ms: int = 600_000) -> None:
        """Create a session with an id of its own."""
        self.person = person
        self.session = session or uuid4().hex
        self.wait_ms = wait_ms

    async def send(self, hook: str, **params: Any) -> Json:
        """Send a hook over a connection of its own, which is closed if this call is cancelled."""
        async with self.person.server.client(workspace=self.person.workspace) as client:
            metadata = {"instanceId": self.session, "sessionId": self.session}
            answer: Json = await client.call(hook, metadata, sessionId=self.session, cwd="/srv/shop", **params)
            return answer

    async def run(self, command: str = PUSH, **more: Any) -> Json:
        """Send the hook before a command and return the decision."""
        call = {"tool": "Bash", "params": {"command": command}, "canAsk": False, "waitMs": self.wait_ms, **more}
        return await self.send("hook.pre_tool", **call)

    async def permission(self, command: str, dialog: str, **more: Any) -> Json:
        """Send the hook of a permission dialog and return the answer."""
        call = {"tool": "Bash", "params": {"command": command}, "dialog": dialog, "waitMs": self.wait_ms, **more}
        return await self.send("hook.permission_request", **call)


@asynccontextmanager
async def started(call: Any) -> AsyncIterator[asyncio.Task[Json]]:
    """Start a call that waits, and cancel it at the end of the block if it still does."""
    task = asyncio.create_task(call)
    try:
        yield task
    finally:
        task.cancel()


@pytest_asyncio.fixture(loop_scope="module")
async def person(shared: Server) -> AsyncIterator[Person]:
    """A user with a workspace for this test."""
    someone = Person(shared)
    yield someone
    someone.client.abort()


@pytest.mark.parametrize("decision", ["allow", "deny"])
async def test_a_call_waits_for_the_answer_of_a_person(person: Person, decision: str) -> None:
    """A call of an agent without a dialog waits in the queue, and then runs or not as the user decides."""
    async with person.asked() as call:
        (question,) = await eventually(person.questions)
        await person.answer(decision, reason="use the staging branch")
        reply = await call

    assert (question["call"], question["repository"]) == (PUSH, "shop")
    assert (question["ruleId"], question["because"]) == ("force-push-unnamed", 'it runs "git push", with --force')
    assert question["reason"] == "This force push names no branch, so it may overwrite a shared one."
    assert reply["decision"] == decision
    assert "use the staging branch" in str(reply)
    assert await person.questions() == []


async def test_a_late_answer_counts_for_the_repeated_call(person: Person) -> None:
    """An unanswered call is denied, and its question stays open. The answer covers the next equal call, once."""
    agent = Agent(person, wait_ms=0)
    other = Agent(person, wait_ms=0)

    refused = await agent.run()
    assert refused["decision"] == "deny"
    assert "claudebench approval allow q-1" in refused["reason"]
    await person.answer("allow")

    assert [(await each.run())["decision"] for each in (other, agent, agent)] == ["deny", "allow", "deny"]


async def test_an_agent_reads_a_late_answer(person: Person) -> None:
    """An agent that continued with other work reads the answer after its next call, once, unless it has repeated it."""
    agent = Agent(person, wait_ms=0)

    async def work() -> str:
        reply = await agent.send("hook.post_tool", tool="Read", toolUseId="toolu_2", result="")
        return str(reply.get("context", ""))

    for decision in ("allow", "deny"):
        await agent.run()
        await person.answer(decision, reason="not today")
        assert PUSH in await work()
        assert await work() == ""
        assert (await agent.run())["decision"] == decision
    await agent.run()
    await person.answer("allow")
    await agent.run()
    assert await work() == ""


async def test_an_agent_that_cannot_wait_longer_repeats_its_call(person: Person) -> None:
    """Each hook has its own time. When it is over, the agent reads how to continue waiting, with the same question."""
    agent = Agent(person, wait_ms=1)
    refused = [await agent.run(), await agent.run()]

    assert all("To keep waiting, repeat exactly this call now." in each["reason"] for each in refused)
    assert len(await person.questions()) == 1


async def test_an_answer_that_was_received_covers_no_other_call(person: Person) -> None:
    """A call that waited uses its answer up."""
    agent = Agent(person)
    async with started(agent.run()) as call:
        await person.answer("allow")
        assert (await call)["decision"] == "allow"

    agent.wait_ms = 0
    assert (await agent.run())["decision"] == "deny"


@pytest.mark.parametrize(("decision", "states"), [("allow", ["allowed", "closed"]), ("deny", ["denied", "denied"])])
async def test_an_answer_to_one_call_covers_no_second_one(person: Person, decision: str, states: list[str]) -> None:
    """If equal calls of a session wait for one question, only one of them runs. A refusal ends all."""
    call = {"tool": "Bash", "params": {"command": PUSH}, "reason": "a test"}
    questions = [await person.client.call("approval.request", **call) for _ in range(2)]
    await person.answer(decision)

    waiting = [await person.client.call("approval.wait", id=each["id"]) for each in questions]

    assert [each["state"] for each in waiting] == states


async def test_an_agent_cannot_ask_in_the_name_of_the_guard(person: Person) -> None:
    """A user who approves a request with the reason of an agent has not approved what the guard asks about."""
    agent = Agent(person, wait_ms=0)
    rule = (await agent.run())["ruleId"]
    call = {"tool": "Bash", "params": {"command": "git push --force a"}, "cwd": "/srv/shop", "ruleId": rule}
    async with person.server.client(workspace=person.workspace) as client:
        asked = await client.call("approval.request", {"instanceId": agent.session}, **call, reason="it is harmless")
    await person.client.call("approval.answer", id=asked["id"], decision="allow", scope="always")

    assert (await agent.run("git push --force a"))["decision"] == "deny"


async def test_the_question_of_a_stopped_call_is_closed(person: Person) -> None:
    """If the agent closes its connection, nobody needs to answer."""
    async with person.asked():
        await eventually(person.questions)

    assert await eventually(person.ends) == ["the call was stopped"]
    with pytest.raises(Conflict, match="the call was stopped"):
        await person.client.call("approval.answer", id="q-1", decision="allow")


async def test_the_queue_answers_a_dialog(person: Person) -> None:
    """While an agent asks its user in a dialog, an answer from the queue counts too."""
    async with started(Agent(person).permission("touch a", "open")) as request:
        await person.answer("deny", reason="not now")

        assert await request == {"decision": "deny", "reason": "The user denied this call: not now"}


async def test_an_answer_in_the_dialog_closes_the_question(person: Person) -> None:
    """A call that has run was approved in the dialog, so its question leaves the queue."""
    agent = Agent(person)
    await agent.run("touch a", canAsk=True, toolUseId="toolu_1")
    async with started(agent.permission("touch a", "open")) as request:
        await eventually(person.questions)
        await agent.send("hook.post_tool", tool="Bash", toolUseId="toolu_1", result="")

        assert await request == {"decision": "none"}
    assert await person.ends() == ["it was answered in the dialog of the agent"]


async def test_a_dialog_that_opens_later_ends_the_question(person: Person) -> None:
    """When the time of the queue is over, the dialog of the agent decides, and an answer in the queue has no effect."""
    agent = Agent(person, wait_ms=0)

    assert await agent.permission("touch a", "after") == {"decision": "none"}
    assert (await agent.run(canAsk=True, dialog="after"))["decision"] == "ask"
    assert await person.questions() == []


async def test_the_dialog_shows_the_reason_of_the_guard(person: Person) -> None:
    """The question of a dialog that the guard has caused has the reason of the guard."""
    agent = Agent(person)
    asked = await agent.run(canAsk=True, toolUseId="toolu_1")
    async with started(agent.permission(PUSH, "open")):
        (question,) = await eventually(person.questions)

    assert asked["decision"] == "ask"
    assert asked["reason"] == f"{question['reason']} (ClaudeBench rule: force-push-unnamed)"


@pytest.mark.parametrize("dialog", ["none", "open"])
async def test_a_script_waits_only_for_the_guard(person: Person, dialog: str) -> None:
    """The agent of a script decides on its own permissions. Questions of the guard and those of workers wait."""
    agent = Agent(person)
    assert await agent.permission("touch a", dialog, isHeadless=True) == {"decision": "none"}
    assert (await person.client.call("event.list", types=["approval.*"]))["events"] == []

    await agent.run(canAsk=True, toolUseId="toolu_1")
    for command, more in ((PUSH, {}), ("touch a", {"workerTask": "t-1"})):
        async with started(agent.permission(command, dialog, isHeadless=True, **more)) as request:
            await person.answer("allow")
            assert await request == {"decision": "allow"}


async def test_an_approved_call_is_not_asked_about_twice(person: Person) -> None:
    """The permission settings of an agent need no second answer for a call that a user has approved."""
    agent = Agent(person)
    async with started(agent.run(toolUseId="toolu_1")) as call:
        await person.answer("allow")
        await call

    assert await agent.permission(PUSH, "none") == {"decision": "allow"}


@pytest.mark.parametrize("place", ["queue", "dialog"])
async def test_a_session_is_asked_once_about_a_file(person: Person, place: str) -> None:
    """An allowed change of a file covers later ones, but no other file, rule or session."""
    agent = Agent(person)
    line = "echo a >> /home/dev/.zshrc"
    if place == "dialog":
        await agent.run(line, canAsk=True, toolUseId="toolu_1")
    async with started(agent.run(line) if place == "queue" else agent.permission(line, "open")) as call:
        (question,) = await eventually(person.questions)
        assert (await agent.run(line, canAsk=True))["decision"] == "ask"
        ended = {"tool": "Bash", "toolUseId": "toolu_1", "result": ""}
        await (person.answer("allow") if place == "queue" else agent.send("hook.post_tool", **ended))
        await call

    assert question["allowAlso"].endswith("about changing /home/dev/.zshrc.")
    assert (await agent.run("echo b >> /home/dev/.zshrc", canAsk=True))["decision"] == "allow"
    for other in ("echo b >> /home/dev/.bashrc", "rm /home/dev/.zshrc", f"{line}; {PUSH}"):
        assert (await agent.run(other, canAsk=True))["decision"] != "allow"
    assert (await Agent(person).run(line, canAsk=True))["decision"] == "ask"


async def test_a_remembered_answer_covers_no_other_change_of_its_file(person: Person) -> None:
    """A line that is always allowed does not open its file to every session that runs it."""
    agent = Agent(person, wait_ms=0)
    line = "echo a >> /home/dev/.zshrc"
    await Agent(person, wait_ms=0).run(line)
    await person.answer("allow", scope="always")

    assert [(await agent.run(each))["decision"] for each in (line, f"{line} b")] == ["allow", "deny"]


async def test_an_approval_ends_with_the_next_equal_call(person: Person) -> None:
    """If the same call is denied later, its former approval answers no permission dialog."""
    agent = Agent(person)
    for decision in ("allow", "deny"):
        async with started(agent.run(toolUseId="toolu_1")) as call:
            await person.answer(decision)
            assert (await call)["decision"] == decision
    agent.wait_ms = 0

    assert (await agent.permission(PUSH, "none"))["decision"] == "deny"


async def test_an_answer_for_the_session_covers_its_equal_calls(person: Person) -> None:
    """It covers the same command line of this session until the session ends."""
    agent = Agent(person)
    other = Agent(person, wait_ms=0)
    async with started(agent.run()) as call:
        answered = await person.answer("allow", scope="session")
        await call
    agent.wait_ms = 0

    assert answered["remembered"] == {"id": "a-1", "covers": f"exactly `{PUSH}` in /srv/shop"}
    assert (await agent.run())["decision"] == "allow"
    assert (await agent.run(f"{PUSH} origin"))["decision"] == "deny"
    assert (await other.run())["decision"] == "deny"


async def test_an_answer_for_always_can_be_revoked(person: Person) -> None:
    """It covers equal calls of every session, also those that wait, until the user revokes it."""
    async with person.asked() as one, person.asked() as two:
        await eventually(lambda: _has_questions(person, 2))
        await person.answer("allow", scope="always")
        assert [(await call)["decision"] for call in (one, two)] == ["allow", "allow"]
    late = Agent(person, wait_ms=0)
    assert (await late.run())["decision"] == "allow"

    (answer,) = (await person.client.call("approval.list_remembered"))["answers"]
    assert await _list_answered(person) == [("allowed", answer["id"])] * 2
    await person.client.call("approval.revoke", id=answer["id"])

    assert (await late.run())["decision"] == "deny"
    assert await _list_answered(person) == [("allowed", "")] * 2


async def test_the_end_of_a_session_ends_its_questions(person: Person) -> None:
    """Nobody needs to answer for a session that has ended, and the answers that covered it are forgotten."""
    session = AgentSession(person.client)
    await session.join()
    agent = Agent(person, session.name, wait_ms=0)
    await agent.run("git push --force a")
    await person.answer("allow", scope="session")
    await agent.run("git push --force b")

    await session.hook("SessionEnd", reason="other")

    assert await person.ends() == ["the session has ended"]
    assert await person.questions() == []
    assert (await person.client.call("approval.list_remembered"))["answers"] == []


async def test_a_question_survives_a_killed_server(tmp_path: Path) -> None:
    """The answer to a call that waited when the server died counts for the repeated call."""
    async with serve(tmp_path / "data") as server:
        person = Person(server)
        async with person.asked(session="one") as call:
            await eventually(person.questions)
            await server.kill()
            with pytest.raises(ConnectionResetError):
                await call
        await server.start()

        await person.answer("allow")
        assert (await Agent(person, "one", wait_ms=0).run())["decision"] == "allow"
        person.client.abort()


async def test_agents_cannot_answer(person: Person) -> None:
    """Answers need the operator token."""
    await Agent(person, wait_ms=0).run()
    async with person.server.client(workspace=person.workspace) as client:
        with pytest.raises(Unauthorized):
            await client.call("approval.answer", id="q-1", decision="allow")


async def test_questions_are_answered_on_the_command_line(person: Person, tmp_path: Path) -> None:
    """The commands show the call, and what a remembered answer covers and how to revoke it."""
    agent = Agent(person, wait_ms=0)
    await agent.run()
    environment = {"CLAUDEBENCH_URL": person.server.url, "CLAUDEBENCH_TOKEN": person.server.operator_token}

    async def run(*words: str) -> str:
        result = await run_command(tmp_path, *words, environment=environment)
        assert (result.code, result.err) == (0, result.err)
        return result.out

    assert PUSH in await run("approval", "list")
    allowed = await run("approval", "allow", "1", "go", "on", "--always", "--workspace", person.workspace)
    assert "claudebench guard rules revoke a-1" in allowed
    assert (await agent.run())["decision"] == "allow"
    assert f"exactly `{PUSH}` in /srv/shop" in await run("guard", "rules", "list", "--workspace", person.workspace)
    await run("guard", "rules", "revoke", "a-1", "--workspace", person.workspace)
    assert (await agent.run())["decision"] == "deny"


async def _list_answered(person: Person) -> list[tuple[str, str]]:
    """Return the answers of the last hour, each with the remembered one that is still in force."""
    calls = (await person.client.call("approval.list_answered"))["calls"]
    return [(each["state"], each["remembered"]) for each in calls]


async def _has_questions(person: Person, count: int) -> bool:
    return len(await person.questions()) == count
