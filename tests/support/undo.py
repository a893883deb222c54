"""Agents that really change a checkout between their hooks, and a user who reverts it."""

from __future__ import annotations

import asyncio
import hashlib
import os
import stat
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
from tests.support.colleagues import VENDORS, Answer, Colleague, read_answer
from tests.support.git import create_repository, git

from claudebench.core.protection import ProtectionGap
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient

GIT_USER = {f"GIT_{role}_{name}": "dev@example.com" for role in ("AUTHOR", "COMMITTER") for name in ("NAME", "EMAIL")}
LINES = "".join(f"line {n}\n" for n in range(1, 41))


class Developer(Colleague):
    """An agent whose calls run. A question counts as approved in its own dialog."""

    @asynccontextmanager
    async def calling(self, tool: str, tool_input: dict[str, Any], subagent: str = "") -> AsyncIterator[Answer]:
        """Send the hooks before and after a block."""
        call = {"tool_name": tool, "tool_input": tool_input, "tool_use_id": f"toolu_{uuid4().hex}"}
        answer = read_answer(await self.hook("PreToolUse", subagent, **call))
        assert answer.decision != "deny", answer.text
        yield answer
        await self.hook("PostToolUse", subagent, **call, tool_response="done")

    async def execute(self, command: str, subagent: str = "") -> Answer:
        """Run a command line in the checkout."""
        async with self.calling(VENDORS[self.agent].shell, {"command": command}, subagent) as answer:
            await run_shell(self.checkout, command)
        return answer

    async def write(self, name: str, text: str) -> None:
        """Write a file with the tool for edits."""
        async with self.calling(*VENDORS[self.agent].edit(str(self.checkout / name))):
            write_files(self.checkout, {name: text})


async def run_shell(directory: Path, command: str) -> None:
    """Run a command line, which must succeed."""
    process = await asyncio.create_subprocess_exec("bash", "-ec", command, cwd=directory, env=os.environ | GIT_USER)
    assert await process.wait() == 0, command


def write_files(directory: Path, files: dict[str, str]) -> None:
    """Write files, with their directories."""
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def create_shop(path: Path) -> Path:
    """Create a checkout with commits, a stash, uncommitted changes, untracked and ignored files, links and modes."""
    create_repository(path)
    write_files(path, {"src/app.py": LINES, "src/auth.py": LINES, "run.sh": "echo\n", ".gitignore": ".env\n*.db\n"})
    (path / "run.sh").chmod(0o755)
    git(path, "add", ".")
    git(path, "commit", "--quiet", "--message=shop")
    write_files(path, {"src/app.py": "an idea\n"})
    git(path, "stash", "--quiet")
    write_files(path, {"src/app.py": f"{LINES}more\n", "docs/a.md": "a\n", "docs/api/b.md": "b\r\n", ".env": "KEY=1\n"})
    (path / ".env").chmod(0o600)
    (path / "docs/latest").symlink_to("api")
    (path / "docs/empty").mkdir(0o750)
    return path


def add_too_many_photos(checkout: Path) -> None:
    """Add more photos to `docs/` than snapshots of 16 MB can hold."""
    # A photo must be smaller than the space between FIRST_SCAN_SHARE and SOURCE_SHARE, as all files in a database of
    # the default size are. Otherwise the last copy in the background can take the space that the scan needs for `.git`.
    for number in range(80):
        (checkout / f"docs/{number}.jpg").write_bytes(os.urandom(250_000))


def read_tree(root: Path) -> dict[str, tuple[str, str]]:
    """Return the mode and the hash or target of everything in a directory, without `.git`."""
    found = {}
    for path in (each for each in root.rglob("*") if ".git" not in each.relative_to(root).parts):
        mode = path.lstat().st_mode
        content = hashlib.sha256(path.read_bytes()).hexdigest() if stat.S_ISREG(mode) else ""
        found[str(path.relative_to(root))] = stat.filemode(mode), str(path.readlink()) if path.is_symlink() else content
    return found


async def undo(operator: RawClient, target: str, *only: str) -> Any:
    """Plan an undo, carry it out, and return its reply."""
    plan = await operator.call("undo.plan", target=target, only=list(only))
    return await operator.call("undo.apply", target=target, only=list(only), fingerprint=plan["fingerprint"])


async def list_calls(operator: RawClient, **params: Any) -> Any:
    """Return the saved calls, newest first."""
    return (await operator.call("undo.list", **params))["calls"]


async def wait_for_gaps(client: RawClient, *beginnings: str) -> None:
    """Wait until the workspace has exactly the gaps in protection whose lines begin like this."""
    lines: list[str] = []

    async def has_gaps() -> bool:
        gaps = msgspec.convert((await client.call("problem.list"))["unprotected"], list[ProtectionGap])
        lines[:] = [gap.describe() for gap in gaps]
        return len(lines) == len(beginnings) and all(map(str.startswith, lines, beginnings))

    try:
        await eventually(has_gaps)
    except AssertionError:
        raise AssertionError(f"the gaps are {lines}") from None


def describe_steps(plan: Any) -> dict[str, str]:
    """Return the action for each path of a plan."""
    return {step["path"]: step["action"] for step in plan["steps"]}
