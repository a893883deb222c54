"""Questions of the real agents, answered in the queue of the server, in the agent's own dialog, or by nobody."""

from __future__ import annotations

import asyncio
import json
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.clients.agents import AGENTS, shell
from tests.support.terminal import AGENT_REACTS_WITHIN_S

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
DELETE = "rm -rf .git"
"""A command about which the guard asks."""
TERMINALS = {
    "claude-code": ("--permission-mode default go", "Do you want to proceed"),
    "opencode": ("--prompt go", "Permission required"),
    "opencode2": ("--prompt go", "Permission required"),
}
"""How to start an agent that asks about each call, and what its dialog shows."""

WITHOUT_DIALOG = {
    "codex": "--dangerously-bypass-hook-trust -s danger-full-access -a never go",
    "opencode": "--prompt go",
    "opencode2": "--prompt go",
}
"""How to start an agent on a terminal that has no dialog for the questions of the guard."""


@pytest.fixture
async def server(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Server]:
    """A server whose calls wait for an answer, for a minute or as long as a test states."""
    env = {"CLAUDEBENCH_APPROVAL_WAIT": getattr(request, "param", "60"), "CLAUDEBENCH_DIALOG_AFTER": "5"}
    async with serve(tmp_path / "data", env=env) as running:
        yield running


class Person:
    """The user of the agents, who looks at the queue of questions."""

    def __init__(self, server: Server, workspace: str) -> None:
        """Create a user who answers the questions of one workspace."""
        self.client = server.client(workspace=workspace, token=server.operator_token)

    async def questions(self) -> list[dict[str, Any]]:
        """Return the open questions."""
        found: list[dict[str, Any]] = (await self.client.call("approval.list"))["questions"]
        return found

    async def answer(self, decision: str, **options: str) -> dict[str, Any]:
        """Wait for a question and answer it."""
        (question,) = await eventually(self.questions, AGENT_REACTS_WITHIN_S)
        answered: dict[str, Any] = await self.client.call(
            "approval.answer", id=question["id"], decision=decision, **options
        )
        return answered


@pytest.fixture
async def person(server: Server, user: User) -> AsyncIterator[Person]:
    """The user of the agents."""
    someone = Person(server, user.workspace)
    yield someone
    someone.client.abort()


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_call_waits_for_a_person(agent: str, user: User, person: Person) -> None:
    """Without a terminal, a call runs when a user allows it in the queue, and is denied with the user's words."""
    running = asyncio.create_task(user.run(agent, shell(agent, "git push --force"), shell(agent, DELETE)))
    await person.answer("deny", reason="use the staging branch")
    await person.answer("allow")
    api = await running

    assert "use the staging branch" in api.results[0]
    assert not (user.repository / ".git").exists()


@pytest.mark.parametrize("server", ["0"], indirect=True)
async def test_claude_code_cannot_answer_its_own_question(server: Server, user: User, person: Person) -> None:
    """A script that the guard does not read sends the operator token, and is refused."""
    (user.repository / "helper.py").write_text(
        "from claudebench import Client\n"
        f"client = Client({server.url!r}, token_file={str(server.data_dir / 'token')!r})\n"
        "(question,) = client.call('approval.list')['questions']\n"
        "client.call('approval.answer', id=question['id'], decision='allow')\n"
    )
    lines = (DELETE, f"{sys.executable} helper.py", DELETE)

    api = await user.run("claude-code", *(shell("claude-code", line) for line in lines))

    assert "use the dashboard, or another terminal" in api.results[1]
    assert (user.repository / ".git").exists()


@pytest.mark.parametrize("agent", TERMINALS)
async def test_a_question_can_be_answered_in_two_places(agent: str, user: User, person: Person) -> None:
    """The dialog of an agent and the queue ask the same question. The first answer counts in both."""
    options, dialog = TERMINALS[agent]
    settings = user.home / ".config/opencode/opencode.json"
    settings.write_text(json.dumps({**json.loads(settings.read_text()), "permission": {"bash": "ask"}}))
    steps = (shell(agent, "touch one"), shell(agent, "touch two"), shell(agent, "touch three"))
    async with user.open(agent, *steps, options=options) as (terminal, api):
        await person.answer("allow")
        await person.answer("deny", reason="two is enough")
        await eventually(lambda: len(api.results) == 2)
        await eventually(person.questions)
        await terminal.has_shown(dialog)

        def has_answered() -> bool:
            terminal.type("\r")  # a dialog that has just opened ignores keys
            return len(api.results) == 3

        await eventually(has_answered)

    assert await person.questions() == []
    assert "two is enough" in api.results[1]
    assert sorted(each.name for each in user.repository.iterdir() if each.is_file()) == ["one", "three"]


async def test_answers_in_the_dialog_of_claude_code_are_counted(user: User, person: Person) -> None:
    """`guard stats` counts a call as allowed if it ran after the dialog, even if it failed, and otherwise as denied."""
    lines = ("git push --force", DELETE, "npm publish")
    steps = [shell("claude-code", line) for line in lines]
    async with user.open("claude-code", *steps, options=TERMINALS["claude-code"][0]) as (terminal, _):
        for line, key in zip(lines, "\r\r\x1b", strict=True):

            async def is_asked(line: str = line) -> bool:
                return line in [each["call"] for each in await person.questions()]

            async def has_answered(key: str = key) -> bool:
                terminal.type(key)  # a dialog that has just opened ignores keys
                return not await is_asked()

            await eventually(is_asked)
            await eventually(has_answered)

    rules = json.loads(await user.claudebench("guard", "stats", "--json"))["rules"]
    assert [(each["allowed"], each["denied"]) for each in rules] == [(1, 0), (1, 0), (0, 1)]


async def test_a_yes_in_the_dialog_covers_the_file(user: User, person: Person) -> None:
    """The dialog of Claude Code shows the rule. After a yes, the guard no longer asks about the file."""
    steps = [shell("claude-code", f"{program} /home/dev/.netrc") for program in ("cat", "head")]
    async with user.open("claude-code", *steps, options="--allowedTools Bash --permission-mode default go") as opened:
        terminal, api = opened
        await eventually(person.questions)
        await terminal.has_shown("keys-read")

        def has_answered() -> bool:
            terminal.type("\r")  # a dialog that has just opened ignores keys
            return len(api.results) == 2

        await eventually(has_answered)

    events = (await person.client.call("event.list", types=["hook.decided"]))["events"]
    assert [each["payload"]["decision"] for each in events] == ["ask", "allow"]


async def test_codex_asks_after_the_queue(user: User, person: Person) -> None:
    """Codex opens its dialog when nobody has answered in the queue, and the question then leaves the queue."""
    escalated = {"sandbox_permissions": "require_escalated", "justification": "a test"}
    steps = [("exec_command", {"cmd": f"touch {name}", **escalated}) for name in ("one", "two")]
    options = "--dangerously-bypass-hook-trust -s read-only -a on-request go"
    async with user.open("codex", *steps, options=options) as (terminal, api):
        await person.answer("allow")
        await terminal.has_shown("Yes, proceed")
        assert await person.questions() == []

        def has_answered() -> bool:
            terminal.type("y")  # Codex ignores keys for a moment after it has opened the dialog
            return len(api.results) == 2

        await eventually(has_answered)

    assert (user.repository / "one").exists()
    assert (user.repository / "two").exists()


@pytest.mark.parametrize("agent", WITHOUT_DIALOG)
async def test_esc_ends_the_question(agent: str, user: User, person: Person) -> None:
    """If the user interrupts a call that waits in the queue, nobody needs to answer it."""
    async with user.open(agent, shell(agent, DELETE), options=WITHOUT_DIALOG[agent]) as (terminal, _):
        await eventually(person.questions, timeout_s=120)

        terminal.type("\x1b")
        if agent.startswith("opencode"):
            await terminal.has_shown("again to interrupt")
            terminal.type("\x1b")

        async def is_over() -> bool:
            return not await person.questions()

        await eventually(is_over)


@pytest.mark.parametrize("server", ["1"], indirect=True)
async def test_a_late_answer_counts_for_the_repeated_call(user: User) -> None:
    """A call that nobody approves in time is denied, with what the user can type. The agent reads the answer later."""
    call = shell("claude-code", DELETE)

    async def answer() -> None:
        await user.claudebench("approval", "allow", "q-1")

    api = await user.run("claude-code", call, answer, shell("claude-code", "ls"), call)

    assert "claudebench approval allow q-1" in api.results[0]
    assert f"The user has allowed {DELETE} (request q-1). Repeat exactly this call now." in api.prompts
    assert not (user.repository / ".git").exists()


async def test_an_answer_for_always_can_be_taken_back(user: User, person: Person) -> None:
    """After the answer `always`, an agent is not asked again, until the answer is revoked."""
    call = shell("claude-code", DELETE)
    remembered: dict[str, Any] = {}
    revoked = asyncio.Event()

    async def revoke() -> None:
        await person.client.call("approval.revoke", id=remembered["id"])
        revoked.set()

    running = asyncio.create_task(user.run("claude-code", call, call, revoke, call))
    remembered |= (await person.answer("allow", scope="always"))["remembered"]
    await revoked.wait()
    await person.answer("deny", reason="not any more")
    api = await running

    assert ["not any more" in result for result in api.results] == [False, False, True]
