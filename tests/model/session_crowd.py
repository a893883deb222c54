"""Agents that work from one task list in a random way, and check each reply against what they must have.

Each request goes to any server of the store. An agent sends hooks and tool calls as Claude Code does.
"""

from __future__ import annotations

import asyncio
import json
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from claudebench.testing import eventually

if TYPE_CHECKING:
    from random import Random

    from claudebench.testing import Server

WITHIN_S = 60.0
LINE_MAX = 300  # characters
STEPS = {
    "take": 8, "finish": 5, "note": 2, "give_back": 1, "delegate": 3, "finish_late": 2,
    "end": 1, "clear": 1, "move": 1, "resume": 1, "die": 1,
}  # fmt: skip
# A server or the store was away for a moment. Its caller tries again.
AWAY = ("store", "again in", "may have run", "agent session of this call is unknown")


@dataclass
class Crowd:
    """What must be true: who has which task, which tasks are finished, and the instance of each session."""

    servers: list[Server]
    random: Random
    workspace: str
    kills: bool = False  # whether servers are killed
    holders: dict[str, str] = field(default_factory=dict)
    finished: set[str] = field(default_factory=set)
    names: dict[str, str] = field(default_factory=dict)
    requests: list[str] = field(default_factory=list)

    async def post(self, path: str, body: Any, agent: CrowdAgent) -> Any:
        """Send a request to any server, until one replies."""
        pid = agent.process.pid
        headers = {"claudebench-socket": f"/tmp/cc-socks/{pid}.sock", "claudebench-agent": "claude-code"}

        async def reply() -> Any:
            at = self.random.randrange(len(self.servers))
            self.record(agent.key, f"process {pid} to server {at}: {json.dumps(body)}")
            async with self.servers[at].client(timeout_s=5.0) as client:
                found = (await client.post(f"/w/{self.workspace}{path}", json.dumps(body).encode(), headers)).json
            self.record(agent.key, f"reply of server {at}: {json.dumps(found)}")
            return [found]

        return (await eventually(reply, WITHIN_S))[0]

    def record(self, key: str, text: str) -> None:
        """Keep a line for `explain`."""
        self.requests.append(f"{datetime.now(UTC).isoformat()} {key} {text[:LINE_MAX]}")

    async def explain(self, error: str, key: str) -> str:
        """Return the events of the tasks in an error, and the requests and events of the sessions that had them."""
        events = [event for task in set(re.findall(r"t-\d+", error)) for event in await self.read_events(task)]
        actors = {event.get("actor", "").partition(".")[0] for event in events}  # the session of a subagent
        sessions = {each: name for each, name in self.names.items() if each == key or name in actors}
        for name in sessions.values():
            events += await self.read_events(name)
        lines = [
            f"{each['time']} {each['type']} {each['subject']} {json.dumps(each['payload'])[-LINE_MAX:]}"
            for each in events
        ]
        lines += [line for line in self.requests if line.split()[1] in sessions]
        return "\n".join((str(sessions), *sorted(lines)))

    async def read_events(self, subject: str) -> Any:
        """Return the events of a task or an instance."""

        async def read() -> Any:
            async with self.random.choice(self.servers).client(workspace=self.workspace) as client:
                return [(await client.call("event.list", subject=subject, limit=1000))["events"]]

        return (await eventually(read, WITHIN_S))[0]


class CrowdAgent:
    """An agent process with one session at a time, or a subagent of it."""

    def __init__(self, crowd: Crowd, parent: CrowdAgent | None = None) -> None:
        self.crowd = crowd
        self.process: asyncio.subprocess.Process
        self.session_id: str = parent.session_id if parent else uuid4().hex
        self.subagent = {"agent_id": uuid4().hex, "agent_type": "Explore"} if parent else {}
        self.key = self.subagent.get("agent_id", self.session_id)
        self.task = self.call_id = ""
        self.task_before_resume = ""  # the session keeps it if a server sees the new process before the end of the old
        if parent:
            self.process = parent.process

    async def run(self, steps: int) -> None:
        """Start the process, make random steps, and end."""
        await self.start()
        try:
            for _ in range(steps):
                await self.check_name()
                step = self.crowd.random.choices(list(STEPS), list(STEPS.values()))[0]
                self.crowd.record(self.key, f"with {self.task or 'no task'}: {step}")
                await getattr(self, step)()
        except AssertionError as error:
            error.add_note(await self.crowd.explain(str(error), self.key))
            raise
        finally:
            self.forget()
            await self.kill()

    async def start(self) -> None:
        """Start the process that stands for the agent."""
        self.process = await asyncio.create_subprocess_exec("sleep", "600")

    async def kill(self) -> None:
        """Kill the process."""
        self.process.kill()
        await self.process.wait()

    async def hook(self, event: str, **fields: Any) -> Any:
        """Send a hook event."""
        body = {"hook_event_name": event, "session_id": self.session_id, "cwd": "/", **self.subagent, **fields}
        return await self.crowd.post("/hooks/claude-code", body, self)

    async def use(self, tool: str, **arguments: Any) -> Any:
        """Call a tool until it has a result, and return that.

        Raises:
            AssertionError: the call is refused.
        """

        async def reply() -> Any:
            self.call_id = uuid4().hex
            name = f"mcp__claudebench__{tool}"
            answer = await self.hook("PreToolUse", tool_name=name, tool_input=arguments, tool_use_id=self.call_id)
            if answer.get("hookSpecificOutput", {}).get("permissionDecision") == "deny":
                return None  # the server is starting
            result = await self.send(tool, arguments)
            text = result["content"][0]["text"]
            is_away = result.get("isError") and any(each in text for each in AWAY)
            return None if is_away else [result]

        (result,) = await eventually(reply, WITHIN_S)
        assert not result.get("isError"), f"{self.key} with {self.task or 'no task'}: {result['content'][0]['text']}"
        return result["structuredContent"]

    async def send(self, tool: str, arguments: Any) -> Any:
        """Send a tool call without its hook."""
        params = {"name": tool, "arguments": arguments, "_meta": {"claudecode/toolUseId": self.call_id}}
        message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}

        async def result() -> Any:
            return (await self.crowd.post("/mcp", message, self))["result"]  # missing while a server starts

        return await eventually(result, WITHIN_S)

    async def check_name(self) -> None:
        """Check that the session is one instance, and that no other session is the same one."""

        async def hint() -> Any:
            found = (await self.use("list_tasks"))["hint"]
            is_lost = self.crowd.kills and f"{self.crowd.names.get(self.key, '')}." not in found  # so was the hook
            return found if found.startswith("You are") and not is_lost else None  # the store was away

        name = (await eventually(hint, WITHIN_S)).split()[2].rstrip(".")
        former = self.crowd.names.setdefault(self.key, name)
        assert former == name, f"{self.key} was {former}, and is {name}"
        assert len(set(self.crowd.names.values())) == len(self.crowd.names), f"two sessions are {name}"

    def forget(self) -> str:
        """Remove the task from what must be true, before the server releases it. Return the task."""
        self.crowd.holders.pop(self.task, None)
        task = self.task
        self.task = ""
        return task

    async def take(self) -> None:
        """Take the next task, or get the current one again."""
        id_ = (await self.use("next_task")).get("id", "")
        assert self.task in ("", id_), f"{self.key} has {self.task}, but got {id_ or 'nothing'}"
        if id_:
            assert id_ not in self.crowd.finished, f"{id_} was finished"
            assert self.crowd.holders.setdefault(id_, self.key) == self.key, f"{id_} has two sessions"
            self.task = id_

    async def finish(self) -> None:
        """Finish the task, sometimes twice, as after a lost reply."""
        for _ in range(self.crowd.random.randint(1, 2) if self.task else 0):
            done = await self.use("finish_task", outcome="completed", summary="ok")
            assert done["id"] == self.task
            self.crowd.finished.add(self.task)
        self.forget()

    async def note(self) -> None:
        """Write a note on the task."""
        noted = (await self.use("comment_task", text="a note")).get("id", "")
        # Without a task of its own, a subagent means that of its session, and a moved session can still have one.
        assert noted == self.task or (
            not self.task and (self.subagent or self.crowd.kills or noted == self.task_before_resume)
        )

    async def give_back(self) -> None:
        """Give the task back."""
        if task := self.forget():
            await self.use("finish_task", outcome="given_back", summary="no", id=task)

    async def delegate(self) -> None:
        """Let a subagent work at the same time. It ends with or without its task, and its end is reported twice."""
        helper = CrowdAgent(self.crowd, self)
        await asyncio.gather(self.take(), helper.take())
        await self.crowd.random.choice((helper.finish, helper.note, helper.check_name))()
        helper.forget()
        for _ in range(2):
            await helper.hook("SubagentStop")

    async def finish_late(self) -> None:
        """Send the end of a task after that of the session."""
        if task := self.forget():
            await self.hook("SessionEnd", reason="other")
            late = await self.send("finish_task", {"outcome": "completed", "summary": "late", "id": task})
            if not late.get("isError"):
                assert self.crowd.kills, f"{task} was finished after the end of {self.key}"
                self.crowd.finished.add(task)  # the first hook was lost with its server

    async def end(self) -> None:
        """End the session. Its next step resumes it in the same process."""
        self.forget()
        await self.hook("SessionEnd", reason="resume")

    async def clear(self) -> None:
        """Replace the session by a new one. The hook at its end is sometimes lost."""
        self.forget()
        if self.crowd.random.random() < 0.5:
            await self.hook("SessionEnd", reason="clear")
        self.session_id = self.key = uuid4().hex
        await self.hook("SessionStart", source="clear")

    async def move(self) -> None:
        """Resume the session in another process, and end the former one. The session keeps its task."""
        if self.crowd.kills:
            self.forget()  # if the first hook of the new process is lost, the end of the former one releases the task
        former = self.process
        await self.start()
        await self.hook("SessionStart", source="resume")
        if self.crowd.random.random() < 0.5:
            current = self.process
            self.process = former
            await self.hook("SessionEnd", reason="other")
            self.process = current
        former.kill()
        await former.wait()

    async def resume(self) -> None:
        """Kill the process and resume the session in another one."""
        self.task_before_resume = self.forget() or self.task_before_resume
        await self.kill()
        await self.start()

    async def die(self) -> None:
        """Kill the process and start another session."""
        await self.resume()
        self.session_id = self.key = uuid4().hex
        self.task_before_resume = ""
