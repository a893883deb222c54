"""A repository on which scripted agents work, driven by the commands that a user types."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from claudebench.bench import scripted_agent
from claudebench.errors import SettingsError
from claudebench.testing.server import isolated_environment
from claudebench.work.git.command import OWN_IDENTITY

if TYPE_CHECKING:
    from collections.abc import Mapping

CLAUDEBENCH = (sys.executable, "-P", "-m", "claudebench")


class ScratchProject:
    """A throwaway git repository in `folder/shop`, isolated from the user's ClaudeBench and git settings.

    `folder` also has the `journal` of the agents, the `events` that the workers print, and their `workers.log`.
    """

    def __init__(self, folder: Path, check: str, files: Mapping[str, str], script: Mapping[str, object]) -> None:
        """Create a git repository with `files` in its first commit, and save `script` for the scripted agent."""
        self.folder = folder
        self.check = check
        self.top = folder / "shop"  # the root of the repository
        self.environment = {
            **{name: value for name, value in isolated_environment(folder).items() if not name.startswith("GIT_")},
            **OWN_IDENTITY,
            "GIT_CONFIG_GLOBAL": os.devnull,
            "GIT_CONFIG_NOSYSTEM": "1",
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', os.defpath)}",
            "CLAUDEBENCH_DATA_DIR": str(folder / "data"),
        }
        self.top.mkdir()
        for name, text in files.items():
            (self.top / name).write_text(text)
        (folder / "scripted-agent").symlink_to(sys.executable)  # the worker shows this name
        (folder / "script.json").write_text(json.dumps(script))
        self.shell("git init -qb main && git add -A && git commit -qm 'Open the shop'")

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a program in the repository. Its stdout also has its errors."""
        return subprocess.run(  # noqa: S603
            command, cwd=self.top, env=self.environment, check=False, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip

    def shell(self, line: str) -> str:
        """Return the output of a shell command. Raises SettingsError if it fails, as it does without git."""
        result = self.run("sh", "-c", line)
        if result.returncode:
            raise SettingsError(f"`{line}` failed in {self.top}: {result.stdout.strip()}")
        return result.stdout.strip()

    def passes_check(self, commit: str) -> bool:
        """Run the check on the files of a commit, in a new directory."""
        self.shell("rm -rf ../checked")
        line = f"mkdir ../checked && git archive {commit} | tar -xC ../checked && cd ../checked && ({self.check})"
        return not self.run("sh", "-c", line).returncode

    def find_commits(self, branch: str) -> list[tuple[str, str]]:
        """Return each commit of a branch, oldest first, with the id in its trailer `Task:` or ''."""
        log = self.shell(f"git log --reverse --format='%H %(trailers:key=Task,valueonly,separator=%x2C)' {branch}")
        commits = []
        for line in log.splitlines():
            commit, _, trailer = line.partition(" ")
            task, _, _revision = trailer.partition(" ")
            commits.append((commit, task))
        return commits

    async def start_worker(self, url: str, clone: Path, *options: str) -> asyncio.subprocess.Process:
        """Start `claudebench work` with the scripted agent. A sandbox would hide the journal from it."""
        agent = (str(self.folder / "scripted-agent"), "-I", "-S", scripted_agent.__file__, str(self.folder))
        with (self.folder / "events").open("ab") as events, (self.folder / "workers.log").open("ab") as log:
            return await asyncio.create_subprocess_exec(
                *CLAUDEBENCH, "work", "--no-sandbox", "--url", url, "--check", self.check, "--json", *options,
                "--", *agent,
                cwd=clone, env=self.environment, stdin=subprocess.DEVNULL, stdout=events, stderr=log,
            )  # fmt: skip

    def read(self, name: str) -> list[dict[str, Any]]:
        """Return the complete lines of `journal` or `events`."""
        path = self.folder / name
        if not path.exists():
            return []
        *lines, _unfinished = path.read_text().split("\n")
        return [json.loads(line) for line in lines]
