"""Agent sessions for tests: each sends hooks as Claude Code does, and calls the tools as its own instance."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Self
from uuid import uuid4

from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient


class AgentSession:
    """A session of Claude Code in the workspace of `client`."""

    agent = "claude-code"

    def __init__(self, client: RawClient, name: str = "", *, pid: int = 0, session_id: str = "") -> None:
        """Create a session with an id of its own, unless `session_id` resumes another one.

        `pid` is the process of the agent, 0 if the server cannot see it.
        """
        self.client = client
        self.session_id = session_id or f"{name}{uuid4().hex}"
        self.name = ""  # set by `join`
        self.kinds: dict[str, str] = {}  # of subagents, by their id
        self.headers = {"claudebench-socket": f"/tmp/cc-socks/{pid}.sock"} if pid else {}

    async def join(self) -> Self:
        """Send the first hook, with which the session becomes an instance."""
        await self.hook("UserPromptSubmit", prompt="take the next task")
        self.name = await eventually(self._find_name)  # a hook does not wait for a slow store
        return self

    async def _find_name(self) -> str:
        for each in (await self.client.call("instance.list", limit=500))["instances"]:
            metadata = each["registration"].get("metadata", {})
            if metadata.get("sessionId", "").endswith(self.session_id) and "subagentId" not in metadata:
                return str(each["instanceId"])
        return ""

    async def hook(self, event: str, subagent: str = "", **fields: Any) -> Any:
        """Send a hook event and return the native answer."""
        body = {"hook_event_name": event, "session_id": self.session_id, "cwd": "/tmp", **fields}
        if subagent:
            body |= {"agent_id": subagent, "agent_type": self.kinds.get(subagent, "Explore")}
        path = self.client.path.replace("/rpc", f"/hooks/{self.agent}")
        return (await self.client.post(path, json.dumps(body).encode(), self.headers)).json

    async def run(self, command: str, subagent: str = "", **fields: Any) -> Any:
        """Send the hook before a use of Bash and return the native answer."""
        return await self.hook("PreToolUse", subagent, tool_name="Bash", tool_input={"command": command}, **fields)

    async def end_call(self) -> str:
        """Send the hook after a use of Bash and return the text that the model reads."""
        reply = await self.hook("PostToolUse", tool_name="Bash", tool_input={"command": "ls"}, tool_response="")
        return str(reply.get("hookSpecificOutput", {}).get("additionalContext", ""))

    async def instance(self, subagent: str = "") -> str:
        """Send hooks until the server attributes one to an instance, and return the instance."""

        async def actor() -> str:
            call = uuid4().hex
            await self.run("ls", subagent, tool_use_id=call)
            events = (await self.client.call("event.list", types=["hook.decided"]))["events"]
            return next(str(each["actor"]) for each in events if each["payload"]["toolUseId"] == call)

        return str(await eventually(actor))

    async def use(self, tool: str, **params: Any) -> Any:
        """Call a tool, such as `next_task`, and return its result."""
        return await self.client.call(f"session.{tool}", {"instanceId": self.name}, **params)


@asynccontextmanager
async def agent_process() -> AsyncIterator[asyncio.subprocess.Process]:
    """Run a process that stands for an agent, for the duration of a block."""
    process = await asyncio.create_subprocess_exec("sleep", "600")
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()
