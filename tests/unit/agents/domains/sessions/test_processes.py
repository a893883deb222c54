"""Finding the process of an agent, and noticing its end."""

from __future__ import annotations

import asyncio
import os

import pytest
from tests.integration.agent_sessions import agent_process

from claudebench.agents.domains.sessions.processes import Process, ProcessWatcher, find_agent, read_process
from claudebench.testing import eventually


@pytest.fixture(params=["pidfd", "polling"], autouse=True)
def system(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """A system with file descriptors for processes, and one without."""
    if request.param == "polling":
        monkeypatch.delattr(os, "pidfd_open", raising=False)


async def test_the_end_of_a_process_is_reported_once() -> None:
    """The end of a watched process is reported once, also if it ended before the first look at it."""
    ended: list[Process] = []
    watcher = ProcessWatcher(ended.append)
    async with agent_process() as early, agent_process() as late, agent_process() as lasting:
        first, second, third = (read_process(each.pid) for each in (early, late, lasting))
        assert first
        assert second
        assert third
        early.kill()
        await early.wait()
        for process in (first, second, third, second):
            watcher.watch(process)
        late.kill()

        await eventually(lambda: (watcher.poll(), len(ended) == 2)[1])  # type: ignore[func-returns-value]
        await asyncio.sleep(0)
        watcher.poll()
        assert sorted(ended) == sorted([first, second])
        assert third in watcher
        watcher.close()


async def test_the_agent_is_the_first_ancestor_that_is_no_shell() -> None:
    """Shells are skipped. If the agent has ended, none of its own ancestors is taken for it."""
    shell = await asyncio.create_subprocess_exec("sh", "-c", "read line", stdin=asyncio.subprocess.PIPE)
    async with agent_process() as gone, agent_process() as agent:
        gone.kill()
        await gone.wait()
        found = find_agent((shell.pid, agent.pid, os.getpid()))
        assert found
        assert found.pid == agent.pid
        assert find_agent((shell.pid, gone.pid, agent.pid)) is None
    shell.kill()
    await shell.wait()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a process as another user")
async def test_processes_of_other_users_are_ignored() -> None:
    """A process that belongs to another user is not the agent of a caller."""
    process = await asyncio.create_subprocess_exec("sleep", "600", user=65_534)
    try:
        assert find_agent((process.pid,)) is None
    finally:
        process.kill()
        await process.wait()
