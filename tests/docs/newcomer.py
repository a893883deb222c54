"""The machine of a user who has two coding agents and has never used ClaudeBench. The agents are stand-ins."""

from __future__ import annotations

import asyncio
import json
import shlex
import shutil
import sys
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from tests.support.timeouts import PATIENT_SNAPSHOTS

from claudebench.bench.scripted_agent import HOOK
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from claudebench.testing import Server

STAND_IN = Path(__file__).with_name("stand_in_agent.py")
TOOLS = ("cat", "echo", "git", "grep", "head", "make", "mkdir", "rm", "sh", "sleep")
"""All that is on the PATH besides Python and the stand-ins, so that no real agent can start."""
GIT_SETTINGS = "[user]\nname = Ada\nemail = ada@example.com\n[init]\ndefaultBranch = main\n"


class Newcomer(NamedTuple):
    """The user's server, which already runs, and the variables of their shell."""

    server: Server
    environment: dict[str, str]

    async def type(self, lines: str, folder: Path) -> tuple[int, str]:
        """Run shell commands until one fails. Return the exit code and the output."""
        lines = lines.replace("claudebench init", "claudebench init --no-check")  # the check needs a real agent
        shell = await asyncio.create_subprocess_exec(
            *("sh", "-ec", lines), cwd=folder, env=self.environment,
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        printed = (await shell.communicate())[0].decode()
        return await shell.wait(), printed


@asynccontextmanager
async def start_newcomer(home: Path, script: Mapping[str, list[list[str]]]) -> AsyncIterator[Newcomer]:
    """Fill a new home directory. `stand_in_agent.py` describes `script`."""
    environment = _fill_home(home, script)
    async with serve(home / "data", env={"HOME": str(home), **PATIENT_SNAPSHOTS}) as server:
        yield Newcomer(server, environment)


def _fill_home(home: Path, script: Mapping[str, list[list[str]]]) -> dict[str, str]:
    programs = home / "bin"
    programs.mkdir(parents=True)
    commands = {
        "claude": (sys.executable, "-I", "-S", str(STAND_IN), "claude-code", str(HOOK)),
        "codex": (sys.executable, "-I", "-S", str(STAND_IN), "codex", str(HOOK)),
        "claudebench": (sys.executable, "-P", "-m", "claudebench"),
        "python3": (sys.executable, "-B", "-S"),
    }
    for name, command in commands.items():
        (programs / name).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        (programs / name).chmod(0o755)
    for name in TOOLS:
        (programs / name).symlink_to(shutil.which(name) or name)
    (home / "script.json").write_text(json.dumps(script))
    (home / ".gitconfig").write_text(GIT_SETTINGS)
    return {
        "HOME": str(home),
        "PATH": str(programs),
        "LANG": "C.UTF-8",
        "CLAUDEBENCH_DATA_DIR": str(home / "data"),
    }


def write(name: str, *lines: str) -> str:
    """Return a shell command that writes a file."""
    return f"printf '%s\\n' {shlex.join(lines)} > {name}"


def write_test(module: str, expression: str) -> str:
    """Return a shell command that writes a test of a module for unittest."""
    head = ("import unittest", f"from {module} import *", "class Test(unittest.TestCase):", "    def test(self):")
    return write(f"test_{module}.py", *head, f"        assert {expression}")
