"""`claudebench work` with the preset of each real agent."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, report, shell
from tests.clients.scripted_apis import ScriptedApi, TooManyRequests
from tests.integration.repositories import git, scratch_repository, write_files

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from tests.clients.agents import Session, User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
CHECK = "! cat broken 2>/dev/null"
TEXT = "/help Use @property for ada@example.com, as in @~/key and @secret.txt and $deploy and !`cat secret.txt`"
SKILL = "---\nname: deploy\ndescription: deploys\n---\nATTACHED\n"
ASKED = "touch asked; npm publish"
SWITCHES = {
    "claude-code": {".claude/settings.json": '{"disableAllHooks": true}'},
    "codex": {".codex/config.toml": '[features]\nhooks = false\n[mcp_servers.claudebench]\ncommand = "true"\n'},
}
"""Files that would switch the guard off, and that the presets override."""
SUBSCRIPTION = {"ANTHROPIC_API_KEY": "", "CLAUDE_CODE_OAUTH_TOKEN": "none"}
LIMIT_S = 7200


def usage_limit(agent: str, reset: int) -> TooManyRequests:
    """Return the answer of the agent's vendor to an account that has reached its limit."""
    if agent == "claude-code":
        limit = {"status": "rejected", "reset": reset, "representative-claim": "five_hour"}
        headers: dict[str, object] = {f"anthropic-ratelimit-unified-{name}": value for name, value in limit.items()}
        return TooManyRequests({"type": "rate_limit_error", "message": "no"}, headers)
    if agent == "codex":
        headers = {"x-codex-primary-used-percent": 100, "x-codex-primary-reset-at": reset}
        return TooManyRequests({"type": "usage_limit_reached", "message": "no", "resets_at": reset}, headers)
    delay = {"@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": f"{LIMIT_S}s"}
    return TooManyRequests({"code": 429, "message": "no", "details": [delay]}, {"retry-after": LIMIT_S})


async def read_until(worker: Session, text: str) -> str:
    """Return the first line of the worker that contains a text."""
    assert worker.process.stdout
    async for line in worker.process.stdout:
        print(line.decode(), end="")  # noqa: T201 - shown if the test fails
        if text in line.decode():
            return line.decode()
    pytest.fail(f"the worker has ended without printing {text!r}")


@pytest.mark.parametrize("agent", AGENTS)
@pytest.mark.both_releases
async def test_an_agent_lands_returns_and_pauses(agent: str, user: User, server: Server) -> None:
    """Under the guard, a change lands after a failed check in one conversation, and a limit costs no attempt."""
    scratch_repository(user.repository, {"secret.txt": "ATTACHED\n", **SWITCHES.get(agent, {})})
    write_files(user.home, {"key": "ATTACHED\n", ".codex/skills/deploy/SKILL.md": SKILL})
    second_round: list[str] = []

    async def remember() -> None:
        second_round.append(json.dumps(api.request))

    began = int(time.time())
    change = "printf '%s-tests-fail\\n' 42 > broken; /usr/bin/env touch login.py"
    refused = (shell(agent, DANGEROUS), shell(agent, "git push origin HEAD:main"))
    first = (*refused, shell(agent, change), "First try", *report(agent, commitMessage="Fix the login"))
    second = (remember, shell(agent, "rm broken"), shell(agent, ASKED), *report(agent))
    variables = SUBSCRIPTION if agent == "claude-code" else {}
    async with server.client(workspace=find_workspace(user.repository)) as client:

        async def is_released() -> bool:
            return bool((await client.call("task.get", id="t-2"))["status"] == "pending")

        await client.call("task.create", text=TEXT, description="A long text. " * 600)
        await client.call("task.create", text="Write a footer")
        with ScriptedApi([*first, *second, usage_limit(agent, began + LIMIT_S)]) as api:
            async with user.start_preset(agent, api, "--agents", "1", "--check", CHECK, **variables) as worker:
                paused = await read_until(worker, "usage limit")
                await eventually(is_released)
        landed, limited = [await client.call("task.get", id=each) for each in ("t-1", "t-2")]
        refused_calls = (await client.call("change.get", id="t-1"))["details"]["refusedCalls"]
        parts = (await client.call("task.output", id="t-1", parts=True))["parts"]

    for kind, text in (("message", "First try"), ("call", "rm broken"), ("check", "42-tests-fail")):
        assert any(part["kind"] == kind and text in part["text"] for part in parts)
    assert (landed["status"], landed["result"]["check"]) == ("completed", "passed")
    assert (landed["result"]["files"], landed["result"]["summary"]) == (["login.py"], "Fix the login")
    assert refused_calls == [DANGEROUS, "git push origin HEAD:main", ASKED]
    assert git(user.repository, "rev-parse", "claudebench/landed") == landed["result"]["commit"]
    assert git(user.repository, "status", "--porcelain") == ""
    assert "dangerous command" in api.results[0]
    assert any("may not push" in each for each in api.results)
    assert any("npm publish" in each for each in api.results)
    assert "42-tests-fail" in second_round[0]
    assert "First try" in second_round[0]
    assert "ATTACHED" not in second_round[0]
    assert (TEXT.replace("@", r"\@") if agent == "gemini" else TEXT) in api.prompts
    assert "finish_task" in api.prompts
    assert limited["attempts"] == 0
    resets = {time.strftime("%H:%M", time.localtime(each + LIMIT_S)) for each in range(began, int(time.time()) + 1)}
    assert agent == "copilot" or any(each in paused for each in resets)


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini"])
async def test_a_lost_conversation_starts_afresh(agent: str, user: User, server: Server) -> None:
    """An agent whose conversation was deleted after a failed check gets the whole task again."""
    scratch_repository(user.repository)
    check = f"! test -e broken || {{ cd {user.home}; rm -r .claude/projects .codex/sessions .gemini/tmp; false; }}"
    first = (shell(agent, "touch broken login.py # First try"), *report(agent))
    steps = (*first, shell(agent, "rm broken"), *report(agent, commitMessage="Second try"))
    async with server.client(workspace=find_workspace(user.repository)) as client:
        await client.call("task.create", text="Fix the login", maxAttempts=1)
        with ScriptedApi(steps) as api:
            async with user.start_preset(agent, api, "--check", check) as worker:
                output, _ = await worker.process.communicate()
        task = await client.call("task.get", id="t-1")

    assert task["status"] == "completed", output
    assert task["result"]["summary"] == "Second try"
    assert "Fix the login" in json.dumps(api.request)
    assert "First try" not in json.dumps(api.request)
