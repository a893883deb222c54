"""`claudebench guard stats` and `guard silence`: how questions were answered, and rules that stop asking."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.agents.approvals.test_approvals import PUSH, Agent, Person, person, started
from tests.integration.command_line import run_command
from tests.support.terminal import open_terminal

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_loader import RuleLoader
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

__all__ = ["person"]  # a fixture
pytestmark = pytest.mark.asyncio(loop_scope="module")
OWN_RULES = '# mine\n[[exception]]\nrule = "publish"\nwords = ["cargo publish"]  # is harmless'


async def answer(person: Person, line: str, how: str) -> None:
    """Let an agent open its dialog. The answer is "allow" or "deny" in the queue, or "yes" or "no" in the dialog."""
    agent = Agent(person)
    call_id = uuid4().hex
    await agent.run(line, canAsk=True, toolUseId=call_id)
    async with started(agent.permission(line, "open")) as dialog:
        await eventually(person.questions)
        if how in ("allow", "deny"):
            await person.answer(how)
            await dialog

    async def has_ended() -> bool:
        return not await person.questions()

    await eventually(has_ended)
    if how in ("allow", "yes"):
        await agent.send("hook.post_tool", tool="Bash", toolUseId=call_id, result="")


async def test_only_a_rule_that_a_person_always_allowed_is_offered(person: Person, tmp_path: Path) -> None:
    """An offer needs five answers, which a burst in a dialog does not give, and only a terminal can accept it."""
    elsewhere = Person(person.server)
    for how in ("allow",) * 5 + ("yes", "no", "deny"):
        await answer(person, PUSH, how)
    for each in (person, person, person, elsewhere, elsewhere):
        await answer(each, "npm publish", "allow")
        await answer(each, "sudo -i", "yes")
        await answer(each, "tmux send-keys -t 0 y", "allow")
    await Agent(person, wait_ms=0).run()
    elsewhere.client.abort()
    command = ("guard", "stats", "--url", person.server.url)
    file = tmp_path / ".config/claudebench/rules.toml"

    report = json.loads((await run_command(tmp_path, *command, "--json")).out)
    piped = await run_command(tmp_path, *command, given=b"y\n")

    assert [[*each.values()] for each in report["rules"]] == [
        ["force-push-unnamed", 9, 6, 2, 1, PUSH],
        ["publish", 5, 5, 0, 0, "npm publish"],
        ["sudo-shell", 5, 5, 0, 0, "sudo -i"],
        ["types-approval", 5, 5, 0, 0, "tmux send-keys -t 0 y"],
    ]
    assert report["offered"] == ["publish"]
    assert piped.err.endswith("claudebench guard silence publish\n")
    assert not file.exists()

    variables = {"HOME": str(tmp_path)}
    async with open_terminal((sys.executable, "-m", "claudebench", *command), variables, columns=99, rows=30) as screen:
        await screen.has_shown("You always allowed publish")
        screen.type("y\n")
        await screen.has_shown("guard silence publish --undo")
    assert 'id = "publish"' in file.read_text()


async def test_a_silenced_rule_warns_until_that_is_taken_back(tmp_path: Path) -> None:
    """The rest of the rules file stays as it is, and critical rules and those that protect the guard are refused."""
    file = tmp_path / ".config/claudebench/rules.toml"
    file.parent.mkdir(parents=True)
    file.write_text(OWN_RULES)

    await run_command(tmp_path, "guard", "silence", "publish")
    assert "only warns" in (await run_command(tmp_path, "guard", "silence", "publish")).out
    guard = Guard(RuleLoader(file).load_sync(None).rules)
    await run_command(tmp_path, "guard", "silence", "publish", "--undo")

    assert guard.decide(ToolCall("Bash", {"command": "npm publish"}, cwd="/srv/shop")).decision == "allow"
    for rule in ("cloud-delete", "agent-settings"):
        assert "cannot be silenced" in (await run_command(tmp_path, "guard", "silence", rule)).err
    assert file.read_text() == OWN_RULES
