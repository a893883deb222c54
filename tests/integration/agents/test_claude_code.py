"""What Claude Code runs without a PreToolUse event, and the sessions in which nobody can approve a call."""

from __future__ import annotations

import json
import os
import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio

from claudebench.agents.adapters.claude_code.settings import add_guard
from claudebench.agents.adapters.claude_code.settings_check import find_problem
from claudebench.agents.domains.hooks.config_change import REMOVAL_PERMIT, permit_hook_removal
from claudebench.agents.setup.server_link import ServerLink

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
Json = dict[str, Any]


@pytest_asyncio.fixture(loop_scope="module")
async def client(shared: Server) -> AsyncIterator[RawClient]:
    """A client with its own connection and a time limit."""
    async with shared.client(timeout_s=10.0) as connected:
        yield connected


async def decide(client: RawClient, event: str, tool: str = "Bash", **more: Any) -> Json:
    """Return the decision on a hook event, or an empty one."""
    body = {"hook_event_name": event, "session_id": "s-1", "cwd": "/srv/shop", "tool_name": tool, **more}
    answer = await client.post("/hooks/claude-code", json.dumps(body).encode())
    assert answer.status == 200
    decision: Json = answer.json.get("hookSpecificOutput", {})
    assert decision.get("hookEventName", event) == event
    return decision


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("rm -rf ~", "deletes a root, home or system directory"),
        ("git push --force", "git push --force"),
        ("sudo make install", "make install"),
        ("sudo -u root -i", "sudo -u root -i"),
    ],
)
async def test_shell_lines_of_skills_are_checked(client: RawClient, command: str, shown: str) -> None:
    """A shell line in a skill gets only allow or deny, and the reason names the command to type."""
    decision = await decide(client, "PreSkillShellCommand", tool_input={"command": command})

    assert decision["permissionDecision"] == "deny"
    assert shown in decision["permissionDecisionReason"]
    assert "updatedInput" not in decision


async def test_harmless_shell_lines_of_skills_run(client: RawClient) -> None:
    """A harmless shell line in a skill runs."""
    assert await decide(client, "PreSkillShellCommand", tool_input={"command": "git status"}) == {}


async def test_malformed_shell_lines_of_skills_are_denied(client: RawClient) -> None:
    """A shell line that the server cannot read is denied in the form that Claude Code accepts for its event."""
    decision = await decide(client, "PreSkillShellCommand", tool="")

    assert decision["permissionDecision"] == "deny"


@pytest.mark.parametrize(
    ("tool", "tool_input"),
    [
        ("Bash", {"command": "rm -rf .git"}),
        ("Write", {"file_path": ".claude/settings.json", "content": "{}"}),
    ],
)
async def test_a_session_without_permission_checks_gets_no_question(
    client: RawClient, tool: str, tool_input: Json
) -> None:
    """In bypassPermissions, a call that needs approval is denied, and the reason names the command that approves it."""
    asked = await decide(client, "PreToolUse", tool, tool_input=tool_input, permission_mode="default")
    denied = await decide(client, "PreToolUse", tool, tool_input=tool_input, permission_mode="bypassPermissions")

    assert (asked["permissionDecision"], denied["permissionDecision"]) == ("ask", "deny")
    assert "claudebench approval allow q-" in denied["permissionDecisionReason"]


async def test_the_event_has_the_decision_that_the_agent_received(client: RawClient) -> None:
    """A question that became a denial is recorded as a denial."""
    await decide(
        client, "PreSkillShellCommand", tool_input={"command": "git push --force"}, tool_use_id="toolu_skill", cwd="/a"
    )
    events = (await client.call("event.list", types=["hook.decided"], limit=200))["events"]
    (payload,) = [each["payload"] for each in events if each["payload"]["toolUseId"] == "toolu_skill"]

    assert (payload["decision"], payload["ruleId"]) == ("deny", "force-push-unnamed")


def hook(url: str, **more: Any) -> list[Json]:
    """Return the setting of one event that sends it to a URL."""
    return [{"matcher": "*", "hooks": [{"type": "http", "url": url, **more}]}]


def _write(file: Path, content: object) -> None:
    if content is None:
        file.unlink(missing_ok=True)
    else:
        file.write_text(content if isinstance(content, str) else json.dumps(content))


@dataclass
class Session:
    """A running session in a repository with its own settings, and the server that it reports to."""

    client: RawClient
    root: Path

    @property
    def project(self) -> Path:
        """The settings that belong to the repository."""
        return self.root / "shop" / ".claude" / "settings.json"

    @property
    def user(self) -> Path:
        """The settings of the user."""
        return self.root / "home" / ".claude" / "settings.json"

    def settings(self, url: str = "", **more: Any) -> Json:
        """Return settings with all documented hooks."""
        url = url or f"http://127.0.0.1:{self.client.port}/hooks/claude-code"
        return {"hooks": {name: hook(url, **more) for name in ("PreToolUse", "PreSkillShellCommand", "ConfigChange")}}

    async def change(self, file: Path, content: object) -> Json:
        """Change a settings file, and return the reply to the event that Claude Code then sends."""
        _write(file, content)
        return await self.report(file)

    async def report(self, file: Path, query: str = "") -> Json:
        """Return the reply to the event about a settings file, which a hook with this query sends."""
        kinds = {self.user: "user_settings", self.project: "project_settings"}
        body = {
            "hook_event_name": "ConfigChange",
            "session_id": "s-1",
            "cwd": str(self.root / "shop" / "src"),
            "transcript_path": str(self.user.parent / "projects" / "-shop" / "s-1.jsonl"),
            "source": kinds.get(file, "local_settings"),
            "file_path": str(file),
        }
        answer = await self.client.post(f"/hooks/claude-code{query}", json.dumps(body).encode())
        assert answer.status == 200
        reply: Json = answer.json
        return reply


@pytest.fixture
def session(client: RawClient, tmp_path: Path) -> Session:
    """A session whose hooks are in the settings of the repository."""
    session = Session(client, tmp_path)
    session.user.parent.mkdir(parents=True)
    session.project.parent.mkdir(parents=True)
    (tmp_path / "shop" / "src").mkdir()
    session.project.write_text(json.dumps(session.settings()))
    return session


async def test_other_settings_can_change(session: Session) -> None:
    """A change that keeps the hooks takes effect, in whichever file they are."""
    local = session.project.with_name("settings.local.json")
    other_hooks = {"Stop": [{"hooks": [{"type": "prompt", "prompt": "Is it done?"}]}]}

    assert await session.change(session.project, {**session.settings(), "model": "opus", "anythingElse": 5}) == {}
    assert await session.change(session.project, {"hooks": {**session.settings()["hooks"], **other_hooks}}) == {}
    assert await session.change(session.user, {"model": "opus"}) == {}
    assert await session.change(local, {"hooks": {}, "disableAllHooks": False}) == {}
    assert await session.change(session.user, session.settings()) == {}
    assert await session.change(session.project, None) == {}


async def test_a_running_session_keeps_its_hooks(session: Session) -> None:
    """Settings without the hooks, or with hooks that have no effect, are blocked with a reason."""
    here = session.settings()
    elsewhere = session.settings("http://127.0.0.1:9/hooks/claude-code")
    without_one = {"hooks": {name: each for name, each in here["hooks"].items() if name != "ConfigChange"}}
    changes: dict[str, object] = {
        "deleted": None,
        "empty": {},
        "disabled": {**here, "disableAllHooks": True},
        "no URL allowed": {**here, "allowedHttpHookUrls": []},
        "another server": elsewhere,
        "a condition": session.settings(**{"if": "Bash(ls)"}),
        "no time to answer": session.settings(timeout=0.001),
        "another tool": {
            "hooks": {**here["hooks"], "PreToolUse": [{**here["hooks"]["PreToolUse"][0], "matcher": "X"}]}
        },
        "one event less": without_one,
        "a setting of the wrong type": {**here, "cleanupPeriodDays": "7"},
        "an invalid hook beside": {
            "hooks": {**here["hooks"], "PreToolUse": [*here["hooks"]["PreToolUse"], {"hooks": [{"type": "command"}]}]}
        },
        "not JSON": "{",
        "no object": "[]",
        "hooks of another type": {"hooks": [1, {"PreToolUse": 5}]},
        "too large": json.dumps({**here, "x": "x" * 2_000_000}),
    }
    replies = {name: await session.change(session.project, content) for name, content in changes.items()}

    assert {name for name, reply in replies.items() if reply.get("decision") != "block"} == set()
    assert all("hook" in reply["reason"] or "settings.json" in reply["reason"] for reply in replies.values())


async def test_the_settings_to_copy_are_complete(tmp_path: Path) -> None:
    """The settings on the page and those of `claudebench init` have every hook that a session must keep."""
    text = (Path(__file__).parents[3] / "docs/how-to/manual-setup.md").read_text()
    (documented,) = [each for each in re.findall(r"```json\n(.*?)```", text, re.DOTALL) if '"hooks"' in each]
    file = tmp_path / "settings.json"

    for settings in (documented, add_guard("", ServerLink()), add_guard("", ServerLink(scope="project"))):
        _write(file, settings)
        assert find_problem([str(file)], "localhost:7420") is None


async def test_disabled_hooks_in_another_file_are_blocked(session: Session) -> None:
    """One file cannot disable the hooks that another one sets."""
    local = session.project.with_name("settings.local.json")

    assert (await session.change(local, {"disableAllHooks": True}))["decision"] == "block"


async def test_hooks_of_a_plugin_are_not_in_the_settings(session: Session) -> None:
    """Settings without hooks take effect if the session has its hooks from a plugin, which they cannot disable."""
    session.project.unlink()
    assert await session.report(session.project, "?by=plugin") == {}

    session.project.write_text('{"disableAllHooks": true}')
    assert (await session.report(session.project, "?by=plugin"))["decision"] == "block"


async def test_a_pipe_as_settings_file_does_not_block_the_server(session: Session) -> None:
    """A pipe in the place of a settings file gets the same reply as a file that cannot be read."""
    session.project.unlink()
    os.mkfifo(session.project)

    assert (await session.report(session.project))["decision"] == "block"


async def test_settings_on_another_machine_are_not_judged(session: Session) -> None:
    """If the folder of the session is not on this machine, every change takes effect."""
    shutil.rmtree(session.root / "shop")

    assert await session.report(session.project) == {}


async def test_hooks_can_be_removed_with_a_permit(session: Session, shared: Server) -> None:
    """After `permit_hook_removal`, a session accepts settings without the hooks."""
    assert (await session.change(session.project, None))["decision"] == "block"
    permit_hook_removal(shared.data_dir)
    try:
        assert await session.report(session.project) == {}
    finally:
        (shared.data_dir / REMOVAL_PERMIT).unlink()


async def test_a_blocked_change_is_recorded(session: Session) -> None:
    """A blocked change of settings is an event with its reason."""
    reply = await session.change(session.project, {"disableAllHooks": True})
    events = (await session.client.call("event.list", types=["hook.config_blocked"], limit=200))["events"]

    assert reply["reason"] in [each["payload"]["reason"] for each in events]


@pytest.mark.parametrize(
    ("command", "expected"), [("cat {data}/token", "deny"), ("kill {pid}", "ask"), ("fuser -k {port}/tcp", "ask")]
)
async def test_the_server_protects_itself(client: RawClient, shared: Server, command: str, expected: str) -> None:
    """The guard knows the data directory, the process and the port of its own server."""
    pid = json.loads((shared.data_dir / "lock").read_text())["pid"]
    line = command.format(data=shared.data_dir, pid=pid, port=shared.port)
    decision = await decide(client, "PreToolUse", tool_input={"command": line})

    assert decision["permissionDecision"] == expected
