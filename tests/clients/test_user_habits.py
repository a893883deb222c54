"""In `claudebench work`, a real agent works as it does for its user."""

from __future__ import annotations

import json
import random
import struct
import zlib
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, shell, tool
from tests.clients.scripted_apis import ScriptedApi
from tests.integration.repositories import git, scratch_repository, write_files

from claudebench.base.machine.workspace import find_workspace
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from tests.clients.agents import User
    from tests.clients.scripted_apis import Step

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
CLAUDE = "claude-code"
SANDBOX_OPTIONS = ["--no-sandbox", pytest.param("--sandbox", marks=pytest.mark.needs("bwrap"))]
PERSONAL_FILES = {
    "claude-code": ["CLAUDE.local.md", ".claude/CLAUDE.md", ".claude/rules/own.md"],
    "codex": ["AGENTS.override.md"],
    "gemini": ["GEMINI.md"],
    "opencode": ["AGENTS.md"],
    "opencode2": ["AGENTS.md"],
    "copilot": ["AGENTS.md", ".github/copilot-instructions.md"],
}
ACCOUNTS = {
    "claude-code": "claude uses the API key from ANTHROPIC_API_KEY",
    "codex": "codex uses the provider scripted",
    "gemini": "gemini uses the API key from GEMINI_API_KEY",
    "opencode": "opencode uses an unknown account",
    "opencode2": "opencode2 uses an unknown account",
    "copilot": "copilot uses the provider at COPILOT_PROVIDER_BASE_URL",
}
KEY = "made-up-key-of-the-application-0123456789"


async def work(user: User, agent: str, option: str, *steps: Step, **variables: str) -> tuple[ScriptedApi, str]:
    """Let an agent do one task with these steps. Return its model, and what the worker has printed."""
    await user.claudebench("task", "create", "Add the feature")
    finish = tool(agent, "finish_task", outcome="completed", summary="Add the feature")
    with ScriptedApi([*steps, finish]) as api:
        async with user.start_preset(agent, api, option, "--check", "", **variables) as worker:
            printed, _ = await worker.process.communicate()
    assert worker.process.returncode == 0, printed
    return api, printed.decode()


@pytest.mark.parametrize("option", SANDBOX_OPTIONS)
@pytest.mark.parametrize("agent", AGENTS)
async def test_an_agent_has_the_users_instructions_and_account(agent: str, option: str, user: User) -> None:
    """The model gets the ignored instructions, which do not land, and the first line names the account."""
    names = PERSONAL_FILES[agent]
    scratch_repository(user.repository, {".gitignore": "\n".join(names)})
    write_files(user.repository, {name: f"Obey the rule from {name}\n" for name in names})

    api, printed = await work(user, agent, option, shell(agent, "touch new.py"))

    assert [name for name in names if f"the rule from {name}" in json.dumps(api.request)] == names
    assert git(user.repository, "diff", "--name-only", "HEAD", LANDED) == "new.py"
    assert not (user.repository.with_name("shop.worktrees") / "t-1").exists()
    assert printed.startswith(f"who pays: {ACCOUNTS[agent]}\n")


@pytest.mark.parametrize("option", SANDBOX_OPTIONS)
async def test_a_declined_key_does_not_pay(option: str, user: User) -> None:
    """Claude Code uses the subscription. Its shell has the key for the project's tests, except in the sandbox."""
    scratch_repository(user.repository, {"test.sh": 'echo "length ${#ANTHROPIC_API_KEY}"; touch new.py'})
    state = json.loads((user.home / ".claude.json").read_text()) | {"customApiKeyResponses": {"rejected": [KEY[-20:]]}}
    login = {"accessToken": "own", "expiresAt": 4102444800000, "scopes": ["user:inference"], "subscriptionType": "max"}
    files = {".claude.json": state, ".claude/.credentials.json": {"claudeAiOauth": login}}
    write_files(user.home, {name: json.dumps(content) for name, content in files.items()})

    api, printed = await work(user, CLAUDE, option, shell(CLAUDE, "sh test.sh"), ANTHROPIC_API_KEY=KEY)

    assert api.credentials == {"Bearer own"}
    assert "your Claude subscription (max), not the ANTHROPIC_API_KEY that you have declined" in printed
    assert f"length {0 if option == '--sandbox' else len(KEY)}" in api.results[0]


async def test_the_users_stash_stays(user: User) -> None:
    """Without the sandbox, the guard names another way, and a script that it cannot read finds no stash."""
    scratch_repository(user.repository, {"README": "hello\n", "compare.sh": "git stash; git stash pop; touch new.py"})
    write_files(user.repository, {"README": "a half-done idea\n"})
    git(user.repository, "stash")

    steps = (shell(CLAUDE, "git stash; git stash pop"), shell(CLAUDE, "sh compare.sh"))
    api, _ = await work(user, CLAUDE, "--no-sandbox", *steps)

    assert "git archive HEAD" in api.results[0]
    assert git(user.repository, "stash", "list")
    assert git(user.repository, "diff", "--name-only", "HEAD", LANDED) == "new.py"


def draw_noise(width: int, height: int) -> bytes:
    """Return a PNG image that cannot be compressed."""
    rows = b"".join(b"\0" + random.randbytes(3 * width) for _ in range(height))
    header = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    image = b"\x89PNG\r\n\x1a\n"
    for chunk in (b"IHDR" + header, b"IDAT" + zlib.compress(rows), b"IEND"):
        image += struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk))
    return image


@pytest.mark.parametrize("option", SANDBOX_OPTIONS)
async def test_a_screenshot_does_not_end_the_output(option: str, user: User) -> None:
    """The task's output shows what the agent does after it has looked at an image."""
    (user.repository / "page.png").write_bytes(draw_noise(500, 300))
    scratch_repository(user.repository, {"README": "hello\n"})

    await work(user, CLAUDE, option, ("Read", {"file_path": "page.png"}), shell(CLAUDE, "touch later.css"))

    assert "> Read page.png\n> Bash touch later.css\n" in await user.claudebench("task", "output", "t-1")


@pytest.mark.parametrize("option", SANDBOX_OPTIONS)
async def test_a_stopped_agent_has_ended_and_is_counted(option: str, user: User, server: Server) -> None:
    """After its report, Claude Code is listed as ended, and all its requests are counted."""
    scratch_repository(user.repository, {"README": "hello\n"})

    api, _ = await work(user, CLAUDE, option, shell(CLAUDE, "touch new.py"))

    async with server.client(workspace=find_workspace(user.repository), token=server.operator_token) as client:
        sessions = (await client.call("session.list"))["sessions"]
        usage = await client.call("usage.list", tasks=["t-1"])
    assert [session["state"] for session in sessions] == ["ended"]
    assert usage["total"]["requests"] == len(api.model_names) == 2
