"""Simulated agents of four vendors that work in one repository.

Each sends the events that the real agent sends (see `tests/fixtures/agent_events.json`), and reads the native replies.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import uuid4

from tests.integration.agent_sessions import AgentSession

from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from claudebench.testing import RawClient

Json = dict[str, Any]


class Answer(NamedTuple):
    """The reply to a tool call: `allow`, `ask` or `deny`, and the text that the agent reads."""

    decision: str
    text: str


class Vendor(NamedTuple):
    """The names that an agent gives its events, its shell and its edit tool."""

    shell: str
    edit: Callable[[str], tuple[str, Json]]
    events: dict[str, str] = {}  # noqa: RUF012 - never changed


def _patch(path: str) -> tuple[str, Json]:
    return "apply_patch", {"command": f"*** Begin Patch\n*** Update File: {path}\n@@\n-a\n+b\n*** End Patch"}


VENDORS = {
    "claude-code": Vendor("Bash", lambda path: ("Edit", {"file_path": path, "old_string": "a", "new_string": "b"})),
    "codex": Vendor("Bash", _patch),
    "gemini": Vendor(
        "run_shell_command",
        lambda path: ("replace", {"file_path": path, "old_string": "a", "new_string": "b"}),
        {
            "PreToolUse": "BeforeTool",
            "PostToolUse": "AfterTool",
            "UserPromptSubmit": "BeforeAgent",
            "Stop": "AfterAgent",
        },
    ),
    "opencode": Vendor("bash", lambda path: ("edit", {"filePath": path, "oldString": "a", "newString": "b"})),
}


class Colleague(AgentSession):
    """A session of any agent in a checkout."""

    def __init__(self, client: RawClient, checkout: Path, agent: str = "claude-code", *, pid: int = 0) -> None:
        """Create a session. `pid` is the process of the agent, 0 if the server cannot see it."""
        super().__init__(client, pid=pid)
        self.checkout = checkout
        self.agent = agent

    async def hook(self, event: str, subagent: str = "", **fields: Any) -> Any:
        """Send an event by the name that Claude Code gives it, and return the native answer."""
        name = VENDORS[self.agent].events.get(event, event)
        return await super().hook(name, subagent, **{"cwd": str(self.checkout), **fields})

    async def edit(self, file: Path | str, subagent: str = "") -> Answer:
        """Change a file if it is allowed, given by its path in the checkout or an absolute one."""
        tool, tool_input = VENDORS[self.agent].edit(str(self.checkout / file))
        return await self._request(tool, tool_input, subagent)

    async def shell(self, command: str, subagent: str = "") -> Answer:
        """Ask to run a command, and run it if it is allowed."""
        return await self._request(VENDORS[self.agent].shell, {"command": command}, subagent)

    async def stop(self) -> None:
        """End a turn with tool calls, and wait until the server has stored that the agent waits for its user."""
        await eventually(self._is_working)  # the server stores it a moment later, and a new session waits, too
        await self.hook("Stop", stop_hook_active=False)
        await eventually(self._is_idle)

    async def _is_working(self) -> bool:
        return not await self._is_idle()

    async def _is_idle(self) -> bool:
        sessions = (await self.client.call("session.list"))["sessions"]
        return any(each["instanceId"] == self.name and each["state"] == "idle" for each in sessions)

    async def end(self) -> None:
        """End the session, as when its user leaves the agent."""
        await self.hook("SessionEnd", reason="other")

    async def _request(self, tool: str, tool_input: Json, subagent: str) -> Answer:
        call = {"tool_name": tool, "tool_input": tool_input, "tool_use_id": f"toolu_{uuid4().hex}"}
        answer = read_answer(await self.hook("PreToolUse", subagent, **call))
        if answer.decision != "allow":
            return answer
        after = read_answer(await self.hook("PostToolUse", subagent, **call, tool_response="done"))
        return Answer("allow", answer.text + after.text)


def read_answer(reply: Json) -> Answer:
    """Read the native reply of any agent to a tool call."""
    output = reply.get("hookSpecificOutput", {})
    decision = reply.get("decision") or output.get("permissionDecision") or ("deny" if "deny" in reply else "allow")
    texts = (*(reply.get(name) for name in ("reason", "deny", "context")), *output.values())
    return Answer(decision, "\n".join(text for text in texts if isinstance(text, str)))
