"""The server starts itself, and one rule applies to all agents while it stays away."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import sys
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any

import psutil
import pytest_asyncio
from tests.integration.command_line import run_command

from claudebench.agents.programs import server_start
from claudebench.agents.programs.server_start import ATTEMPTS_MAX, REMEMBERED, STATE, ServerStarter
from claudebench.agents.setup.server_link import ServerLink
from claudebench.cli.setup.background import replacing_data
from claudebench.core.store.datadir import DataDir
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.integration.command_line import CommandResult

PROMPT = {"hook_event_name": "UserPromptSubmit", "session_id": "s-1", "prompt": "go"}
HOOK_WITH_LIMITS = f"""
import sys
sys.path.append({server_start.__file__.rpartition("/claudebench/")[0]!r})
from claudebench.agents.programs import hook_command, light_http, server_start
hook_command.TIMEOUT_S = light_http.PING_WITHIN_S = 240
server_start.START_WITHIN_S = float(sys.argv[1])
sys.exit(hook_command.main(sys.argv[2:]))
"""
# Without it, the tests would count as the agent, and the commands of the user as those of its shell.
AGENT = (sys.executable, "-I", "-S", "-c", "import subprocess, sys; sys.exit(subprocess.call(sys.argv[1:]))")


class Machine:
    """The home of a user, with a data directory and a port that are not the default ones."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.data = home / "data"
        self.starter = ServerStarter(self.data)
        self.start_within_s = 240.0  # a loaded machine needs more than the 8 s that a real hook waits

    @property
    def link(self) -> ServerLink:
        """What `init` writes into the settings of the agents."""
        return ServerLink(self.starter.read(REMEMBERED)["url"], data_dir=self.data)

    @property
    def pid(self) -> int | None:
        """The process of the server, once it is ready."""
        holder = DataDir(self.data).find_holder()
        return holder.pid if holder and holder.url else None

    async def run(self, *words: str, **variables: str) -> CommandResult:
        """Run a command line as the user."""
        own = {"HOME": str(self.home), "CLAUDEBENCH_DATA_DIR": str(self.data), "CLAUDEBENCH_PORT": "0"}
        return await run_command(self.home, *words, environment=own | variables)

    async def kill(self) -> None:
        """Kill the server, which leaves its store and its lock file behind."""
        pid = self.pid
        assert pid
        os.kill(pid, signal.SIGKILL)
        await eventually(lambda: self.pid != pid)

    def remember(self, port: int) -> None:
        """Leave what a start on this port has left, without the cost of one."""
        self.data.mkdir(mode=0o700, exist_ok=True)
        kept = {"options": {}, "variables": {}, "environment": {"HOME": str(self.home)}}
        self.starter.write(REMEMBERED, {**kept, "url": f"http://127.0.0.1:{port}", "automatic": True})

    async def hook(self, event: dict[str, Any], agent: str = "claude-code", **variables: str) -> str:
        """Return all that the hook program prints."""
        command = self.link.hook_command(agent)
        program = (*AGENT, sys.executable, "-I", "-S", "-c", HOOK_WITH_LIMITS, str(self.start_within_s))
        process = await asyncio.create_subprocess_exec(
            *program,
            *command[command.index("--agent") :],
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            env=variables,
            cwd=self.home,
        )
        return b"".join(await process.communicate(json.dumps(event).encode())).decode()

    @asynccontextmanager
    async def session(self) -> AsyncIterator[None]:
        """Run the MCP program of an agent that calls no tool. It must end with its input."""
        process = await asyncio.create_subprocess_exec(*self.link.mcp_command("claude-code"), stdin=PIPE, env={})
        try:
            yield
            assert process.stdin
            process.stdin.close()
            await eventually(lambda: process.returncode == 0)
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()


@pytest_asyncio.fixture
async def machine(tmp_path: Path) -> AsyncIterator[Machine]:
    found = Machine(tmp_path)
    yield found
    assert (await found.run("stop")).code == 0


def has_waiting_start(data: Path) -> bool:
    commands = (each.info["cmdline"] or [] for each in psutil.process_iter(["cmdline"]))
    return any(words[-3::2] == [server_start.__name__, str(data)] for words in commands)


def call(tool: str) -> dict[str, Any]:
    return {"hook_event_name": "PreToolUse", "session_id": "s-1", "tool_name": tool, "tool_input": {"command": "ls"}}


async def test_ten_prompts_start_one_server_as_the_user_left_it(machine: Machine, tmp_path: Path) -> None:
    """It has the last start's port, options and variables, nothing of the agent, no forge token and no dead peer."""
    (tmp_path / "mine.py").write_text("from claudebench import on\n@on('task.created')\ndef see(event): ...")
    started = await machine.run("up", "--detach", "--app", "mine.py", CLAUDEBENCH_RETAIN_DAYS="9", GITEA_TOKEN="secret")
    assert started.code == 0, started.err
    assert "GITEA_TOKEN" not in psutil.Process(machine.pid).environ()
    await machine.kill()

    replies = await asyncio.gather(*(machine.hook(PROMPT, CLAUDEBENCH_LIMITS="off", OF_AGENT="1") for _ in range(10)))

    assert not any("ClaudeBench" in reply for reply in replies), "\n".join(replies)
    server = psutil.Process(machine.pid)
    assert machine.starter.read(STATE)["attempts"] == 1
    assert f"--app={tmp_path}/mine.py" in server.cmdline()
    assert server.environ()["CLAUDEBENCH_RETAIN_DAYS"] == "9"
    assert server.environ().keys().isdisjoint({"CLAUDEBENCH_LIMITS", "OF_AGENT", "GITEA_TOKEN"})
    assert json.loads((await machine.run("halt", "--json")).out)["unconfirmed"] == []
    shown = (await machine.run("config", "show")).out
    assert f"app\t{tmp_path}/mine.py\tup --detach" in shown
    assert "retain_days\t9\tup --detach" in shown

    await machine.run("stop")
    await machine.run("up", "--detach", "--app", "", "--limits", "off")
    assert machine.starter.read(REMEMBERED)["options"] == {"limits": "off"}


async def test_a_hook_does_not_wait_for_a_slow_start(machine: Machine) -> None:
    """The call is denied before the agent would give up and run it, and the start continues without the hook."""
    machine.remember(0)
    machine.start_within_s = 0.01
    with machine.starter.lock():
        assert "ClaudeBench is still starting, so agents can only read" in await machine.hook(call("Bash"))

    await eventually(lambda: machine.pid)


async def test_a_session_repairs_a_crash_but_not_a_stop(machine: Machine) -> None:
    """The MCP program starts the server without a call. A halt outlasts this, and a stop lasts until a reboot."""
    await machine.run("up", "--detach")
    await machine.run("halt", "wrong branch")
    async with machine.session():
        await machine.kill()
        await eventually(lambda: machine.pid)
        assert "halted all agents: wrong branch" in await machine.hook(call("Bash"))
        await machine.run("stop")

        assert "was stopped" in (await machine.run("task", "list")).err
        assert json.loads(await machine.hook(PROMPT))["decision"] == "block"
        assert "halted (wrong branch) and ClaudeBench was stopped" in await machine.hook(call("read_file"), "gemini")
        assert not machine.pid

    machine.starter.write(STATE, {**machine.starter.read(STATE), "boot": "an earlier one"})
    assert (await machine.run("status")).code != 0
    assert (await machine.run("resume")).code == 0


async def test_a_failed_start_is_explained_and_given_up(machine: Machine) -> None:
    """The user reads the reason and a command that needs no PATH. After three failures, nothing more is tried."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        machine.remember(taken.getsockname()[1])
        machine.starter.set_state(attempts=ATTEMPTS_MAX - 1, at=0, failure="an earlier reason")
        first = json.loads(await machine.hook(PROMPT))["systemMessage"]

    assert first.startswith("ClaudeBench could not start (cannot listen on 127.0.0.1")
    assert first.endswith("/bin/claudebench up --detach")
    assert f"CLAUDEBENCH_DATA_DIR={machine.data} /" in first
    assert first in await machine.hook(call("Bash"))
    assert first in await machine.hook({"hook_event_name": "SessionEnd"}, CLAUDE_CODE_ENTRYPOINT="sdk-cli")
    assert await machine.hook(call("Read")) == "{}"
    assert not machine.pid


async def test_a_server_that_keeps_crashing_is_given_up(machine: Machine) -> None:
    """A start that has succeeded counts as a failure if the server ends soon afterwards."""
    machine.remember(9)
    machine.starter.set_state(attempts=ATTEMPTS_MAX, at=2**40, failure="")

    assert "ClaudeBench crashed after each of 3 starts" in await machine.hook(PROMPT)


async def test_nothing_starts_against_the_will_of_the_user(machine: Machine) -> None:
    """The server stays away after it was ended in the foreground, after `uninstall`, and for another server's URL."""
    machine.remember(9)
    await machine.run("task", "list", "--url", "http://127.0.0.1:1")
    assert not machine.starter.read(STATE)
    async with serve(machine.data):
        pass
    assert "ClaudeBench was stopped" in await machine.hook(PROMPT)

    machine.starter.set_state()
    await machine.run("uninstall")
    assert "ClaudeBench is not running" in await machine.hook(PROMPT)


async def test_no_server_starts_during_a_restore(machine: Machine) -> None:
    """A start waits while the data directory is replaced, and then leaves the new one to the user."""
    machine.remember(9)
    with replacing_data(machine.data):
        prompt = asyncio.create_task(machine.hook(PROMPT))
        await eventually(lambda: has_waiting_start(machine.data))
        machine.data.rename(machine.home / "replaced")
        machine.data.mkdir(mode=0o700)

    assert "ClaudeBench is not running" in await prompt
    assert machine.starter.serves("http://127.0.0.1:9")
    assert not (machine.data / "lock").exists()


async def test_a_call_during_a_restart_waits_for_the_new_server(machine: Machine) -> None:
    """A server that is ending does not count as ready, or the call would be denied with the advice to restart."""
    await machine.run("up", "--detach")
    pid = machine.pid
    port = int(machine.link.url.rpartition(":")[2])
    assert pid
    with socket.create_connection(("127.0.0.1", port)) as slow:  # an incomplete request delays the end
        slow.sendall(b"POST /rpc HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n")
        slow.sendall(b"Content-Length: 9\r\n\r\n{")
        await machine.hook(PROMPT)
        os.kill(pid, signal.SIGTERM)
        await eventually(lambda: not machine.pid)
        assert DataDir(machine.data).find_holder()
        reply = asyncio.create_task(machine.hook(call("Bash")))

    assert "ClaudeBench" not in await reply


async def test_up_remembers_nothing_if_it_starts_nothing(machine: Machine) -> None:
    """Agents may run `up --detach`. Their variables must not reach later starts of a server in the foreground."""
    async with serve(machine.data):
        assert (await machine.run("up", "--detach", CLAUDEBENCH_LIMITS="off")).code == 0
        assert not machine.starter.read(REMEMBERED)
