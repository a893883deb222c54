"""The setups that are compared. Each has its own home, checkout and server."""

from __future__ import annotations

import asyncio
import json
import socket
import subprocess
import sysconfig
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks.agents.real_clients.instant_hook import serve_instant_hook
from tests.clients.agents import AGENTS, User
from tests.support.git import git

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import Server
from claudebench.work.presets.codex.unattended import SANDBOX, CodexPreset

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from benchmarks.compare.commit import CommitSource
    from tests.clients.scripted_apis import ScriptedApi

WITHOUT = "without"
LIMIT = "limit"
BEFORE = "before"
NOW = "now"


class Arm(User):
    """A user with one of the setups. `server_pid` is None without ClaudeBench."""

    def __init__(self, name: str, parent: Path, checkout: Path) -> None:
        folder = parent / name[0]  # paths are in the model requests, so all have the same length
        self.name = name
        self.server = Server(folder / "data")  # only for its clients: `init` starts the process
        self.server_pid: int | None = None
        self.tally = folder / "tally"
        self.log = folder / "client.log"
        super().__init__(folder, self.server)
        (self.repository / ".git").rmdir()
        git(folder, "clone", "--quiet", str(checkout), str(self.repository))
        (self.home / ".gitconfig").write_text("[user]\nname = Ada\nemail = ada@example.com\n")
        self.workspace = find_workspace(self.repository)

    async def start_client(self, client: str, model: ScriptedApi) -> asyncio.subprocess.Process:
        """Start a session with one prompt. Its output goes to `log`."""
        options = "-p --allowedTools=Bash,Edit" if client == "claude-code" else AGENTS[client].once
        return await self._start(client, model, options, self.repository)

    async def start_in_worktree(self, client: str, model: ScriptedApi) -> asyncio.subprocess.Process:
        """Start a session in a new worktree, with the permissions that `claudebench work` gives it."""
        worktree = self.repository.with_suffix(".worktrees") / "t-1"
        git(self.repository, "worktree", "add", "--quiet", "-b", "claudebench/t-1", str(worktree))
        options = {
            "codex": f"{CodexPreset.usual_options} {SANDBOX} --add-dir={self.home}/.cache",
            "gemini": f"{AGENTS['gemini'].once} --skip-trust",
        }
        return await self._start(client, model, options.get(client, AGENTS[client].once), worktree)

    async def _start(self, client: str, model: ScriptedApi, options: str, folder: Path) -> asyncio.subprocess.Process:
        with self.log.open("wb") as log:
            return await asyncio.create_subprocess_exec(
                *self._command(client, model, f"{options} go"),
                cwd=folder,
                env=self._variables(client, model),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    @asynccontextmanager
    async def set_up(self, python: Path | None) -> AsyncIterator[None]:
        """Run `claudebench init` with this interpreter, and stop its server afterwards."""
        if self.name == WITHOUT:
            yield
        elif self.name == LIMIT:
            async with serve_instant_hook(self.home, self.tally):
                yield
        else:
            self.python = str(python)
            with socket.create_server(("127.0.0.1", 0)) as probe:
                self.server.port = probe.getsockname()[1]
            try:
                await self.claudebench("init", "--no-check", CLAUDEBENCH_PORT=str(self.server.port))
                self.server.ready_info = json.loads((self.server.data_dir / "lock").read_text())
                self.server_pid = self.server.ready_info["pid"]
                yield
            finally:
                await self.claudebench("stop")


def install(commit: CommitSource, environment: Path) -> Path:
    """Create an environment in which a commit is installed as it is for a user, and return its interpreter."""
    subprocess.run((commit.python, "-m", "venv", "--without-pip", environment), check=True)
    packages = _find_packages(environment)
    (packages / "claudebench").symlink_to(commit.source / "claudebench")
    (packages / "requirements.pth").write_text(f"{_find_packages(commit.python.parents[1])}\n")
    return environment / "bin" / "python"


def _find_packages(environment: Path) -> Path:
    return Path(sysconfig.get_path("purelib", "venv", {"base": str(environment)}))
