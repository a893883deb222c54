"""`claudebench guard learn`: rules proposed from the answers to questions of agents."""

from __future__ import annotations

import tomllib
from typing import TYPE_CHECKING

import pytest
from tests.integration.agents.approvals.test_approvals import Agent, Person, person, started
from tests.integration.command_line import run_command

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import Decision, ToolCall
from claudebench.agents.guard.rules.rule_loader import RuleLoader
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

__all__ = ["person"]  # a fixture
pytestmark = pytest.mark.asyncio(loop_scope="module")
PUBLISH = "npm publish"


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository in which agents work."""
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").write_text("ref: refs/heads/main")
    return tmp_path


async def answer(person: Person, line: str, decision: str, repository: Path, reason: str = "") -> None:
    """Let a new agent ask about a command line in a repository, and answer."""
    call = {"tool": "Bash", "params": {"command": line}, "cwd": str(repository), "canAsk": False, "waitMs": 60_000}
    agent = Agent(person)
    async with person.server.client(workspace=person.workspace) as client:
        metadata = {"instanceId": agent.session, "sessionId": agent.session}
        async with started(client.call("hook.pre_tool", metadata, sessionId=agent.session, **call)) as waiting:
            await eventually(person.questions)
            await person.answer(decision, reason=reason)
            await waiting


async def learn(person: Person, folder: Path, *options: str) -> tuple[str, str]:
    """Run `claudebench guard learn` for a user's workspace."""
    address = ("--url", person.server.url, "--workspace", person.workspace)
    result = await run_command(folder, "guard", "learn", *address, *options)
    assert result.code == 0, result.err
    return result.out, result.err


async def test_learn_proposes_what_a_person_answers_each_time(person: Person, repository: Path) -> None:
    """After three equal answers, `guard learn` proposes a rule, and with `--apply` nobody is asked again."""
    for _ in range(3):
        await answer(person, PUBLISH, "allow", repository)
        await answer(person, "git push --force", "deny", repository, "use a pull request")
    await answer(person, "sudo -i", "allow", repository)
    text, _ = await learn(person, repository)
    _, saved = await learn(person, repository, "--apply")
    repeated, _ = await learn(person, repository)
    user_file = repository / ".config" / "claudebench" / "rules.toml"
    guard = Guard(RuleLoader(user_file).load_sync(str(repository)).rules)

    def decide(line: str) -> Decision:
        return guard.decide(ToolCall("Bash", {"command": line}, cwd=str(repository)))

    assert f"# You allowed `{PUBLISH}` 3 times in one repository, and never denied it." in text
    assert tomllib.loads(text)["exception"] == [
        {"rule": "publish", "words": [PUBLISH], "directories": [str(repository)]}
    ]
    assert f"guard replay --rules {user_file}" in saved
    assert (decide(PUBLISH).decision, decide("npm publish --tag next").decision) == ("allow", "ask")
    assert decide("git push --force").reason == "the user always denies this: use a pull request [git push --force]"
    assert repeated == ""
