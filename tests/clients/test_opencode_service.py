"""OpenCode 2 runs the sessions of all its clients in one background service."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, DANGEROUS, MODULES, shell, tool, write
from tests.clients.scripted_apis import ScriptedApi
from tests.support.git import create_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.clients.agents import User
    from tests.clients.scripted_apis import Step

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
AGENT = "opencode2"


class Service:
    """The service keeps the address of the model, so all sessions share one."""

    def __init__(self, user: User, api: ScriptedApi) -> None:
        """Use the home of a user."""
        self.api = api
        self._user = user

    async def type(self, words: str, *steps: Step, folder: Path | None = None, **variables: str) -> list[str]:
        """Run `opencode` to its end, and return the results of the steps."""
        self.api.steps, known = list(steps), len(self.api.results)
        process = await asyncio.create_subprocess_exec(
            min(MODULES.glob(AGENTS[AGENT].program)),
            *words.split(),
            cwd=folder or self._user.repository,
            env=self._user._variables(AGENT, self.api) | variables,
            stdin=asyncio.subprocess.DEVNULL,
        )
        assert await process.wait() == 0
        return self.api.results[known:]


@pytest.fixture
async def service(user: User) -> AsyncIterator[Service]:
    """The service, which the first session starts."""
    with ScriptedApi(()) as api:
        running = Service(user, api)
        yield running
        await running.type("service stop")


async def test_sessions_of_one_service_are_told_apart(service: Service, user: User, server: Server) -> None:
    """Each session has the workspace of its folder and its own task, and none has the variables of the first client."""
    other = user.repository.with_name("blog")
    other.mkdir()
    shop, blog = (find_workspace(create_repository(each)) for each in (user.repository, other))
    add = tool(AGENT, "add_tasks", tasks=[{"text": "Fix login"}, {"text": "Footer"}])
    take = tool(AGENT, "next_task")

    await service.type("run --auto go", add, take, CLAUDEBENCH_TASK="t-9")
    await service.type("run --auto go", take)
    await service.type("run --auto go", add, ("write", {"path": "post.md", "content": "x"}), folder=other)

    assert "t-9" not in service.api.prompts
    async with server.client(workspace=shop) as client:
        assert len({each["assignedTo"] for each in (await client.call("task.list"))["tasks"]}) == 2

        async def are_idle() -> bool:
            sessions = (await client.call("session.list", allWorkspaces=True))["sessions"]
            return [each["state"] for each in sessions] == ["idle"] * 3

        await eventually(are_idle)
    async with server.client(workspace=blog) as client:
        assert len((await client.call("task.list"))["tasks"]) == 2
        assert "post.md" in json.dumps(await client.call("event.list", types=["path.leased"]))


async def test_a_running_service_is_guarded_after_init(service: Service, user: User) -> None:
    """The service needs no restart."""
    await user.claudebench("uninstall")
    before = await service.type("run --auto go", shell(AGENT, f"false && {DANGEROUS}"))
    await user.claudebench("init", "--no-check")
    after = await service.type("run --auto go", shell(AGENT, f"false && {DANGEROUS}"))

    assert ["dangerous command" in each for each in (*before, *after)] == [False, True]


async def test_the_files_of_a_session_are_leased(service: Service, user: User) -> None:
    """Claude Code cannot change a file of a working session, which loses it at the end of its turn."""
    create_repository(user.repository)
    file = user.repository / "a.txt"
    results = list[str]()

    async def overwrite() -> None:
        steps = (("Read", {"file_path": str(file)}), write("claude-code", file, "claude"))
        results.append((await user.run("claude-code", *steps, options="--permission-mode acceptEdits")).results[1])

    await service.type("run --auto go", write(AGENT, file, "opencode"), overwrite)

    assert "opencode-1" in results[0]
    assert file.read_text() == "opencode"

    async def is_free() -> bool:
        return not json.loads(await user.claudebench("agent", "lease", "list", "--json"))["leases"]

    await eventually(is_free)
