"""Scripts that run an agent without a terminal behave after `claudebench init` as they did before."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import User, shell
from tests.clients.scripted_apis import ScriptedApi

from claudebench.testing import serve

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.clients
PRINT = "-p --permission-mode default go"
TOUCH = shell("claude-code", "touch new")
ESCALATED = {"cmd": "touch new", "sandbox_permissions": "require_escalated", "justification": "a test"}
SCRIPTS = {
    "print": ("claude-code", PRINT, TOUCH, {}),
    "sdk": ("claude-code", PRINT, TOUCH, {"CLAUDE_CODE_ENTRYPOINT": "sdk-py"}),
    "nested": ("claude-code", PRINT, TOUCH, {"CLAUDE_CODE_ENTRYPOINT": "claude-vscode", "CLAUDECODE": "1"}),
    "codex": (
        "codex",
        "-c approval_policy=on-request exec --skip-git-repo-check --dangerously-bypass-hook-trust -s read-only go",
        ("exec_command", ESCALATED),
        {},
    ),
}
"""The agent, its options, a call for which it lacks the permission, and its variables."""


@pytest.mark.parametrize("script", SCRIPTS)
async def test_a_missing_permission_fails_as_before(script: str, tmp_path: Path) -> None:
    """Nobody is asked. The script has the same output and exit code, and the model reads the same refusal."""
    agent, options, call, variables = SCRIPTS[script]

    async def run() -> tuple[int | None, bytes, list[str]]:
        with ScriptedApi([call, "I may not do that"]) as api:
            process = await asyncio.create_subprocess_exec(
                *user._command(agent, api, options),
                cwd=user.repository,
                env=user._variables(agent, api) | variables,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.PIPE,
            )
            printed, _ = await process.communicate()
            return process.returncode, printed, api.results

    async with serve(tmp_path / "data", env={"CLAUDEBENCH_APPROVAL_WAIT": "1"}) as server:
        user = User(tmp_path / "user", server)
        before = await run()
        await user.claudebench("init", "--no-check")
        async with server.client(workspace=user.workspace) as client:
            await client.call("task.create", text="Fix the login")

            assert await run() == before

            events = (await client.call("event.list", types=["approval.*", "hook.decided"]))["events"]
    assert [each["type"] for each in events] == ["hook.decided"]
    assert not (user.repository / "new").exists()
