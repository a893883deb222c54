"""The worker's own calls of git."""

from __future__ import annotations

import asyncio
import os
import signal
from asyncio.subprocess import PIPE
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path

GIT_VARIABLES = frozenset({
    "GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR", "GIT_OBJECT_DIRECTORY", "GIT_PREFIX",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES", "GIT_NAMESPACE",
})  # fmt: skip
"""Variables that bind git to another repository or index. The hooks and aliases of git set them."""
SETTINGS = (
    "-c", "core.hooksPath=/dev/null", "-c", "core.fsmonitor=false", "-c", "submodule.recurse=false",
    "-c", "core.useReplaceRefs=false",
)  # fmt: skip
"""With these, git runs no hook, enters no submodule, and takes each commit for what it is."""
OWN_IDENTITY = {
    f"GIT_{role}_{part}": value
    for role in ("AUTHOR", "COMMITTER")
    for part, value in (("NAME", "ClaudeBench"), ("EMAIL", "claudebench@localhost"))
}


class GitError(Exception):
    """A git command failed. The message is what it printed."""


class MergedTree(NamedTuple):
    """The result of a merge. The files in `conflicts` have conflict markers in `tree`, if they are text."""

    tree: str
    conflicts: list[str]


@dataclass(frozen=True, slots=True)
class Git:
    """Runs git in a directory. `options` come before the subcommand. `locks` stay open until git has ended."""

    directory: Path
    options: tuple[str, ...] = ()
    locks: tuple[int, ...] = ()

    async def run(
        self,
        *arguments: str,
        stdin: bytes = b"",
        env: Mapping[str, str] | None = None,
        codes: Collection[int] = (0,),
        bytes_max: int = 0,
    ) -> str:
        """Return the output without its last line break. `env` adds variables. `bytes_max` cuts the output.

        Raises:
            GitError: the exit code is not in `codes`. With `bytes_max`, a failure only ends the output.
        """
        command = ["git", "-C", str(self.directory), *SETTINGS, *self.options, *arguments]
        if bytes_max:
            command = ["/bin/sh", "-c", f'"$@" | head -c {bytes_max}', "sh", *command]
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            env={**environment(), "PATH": ":".join(filter(os.path.isabs, os.get_exec_path())), **(env or {})},
            pass_fds=self.locks,
            start_new_session=True,
        )
        try:
            output, errors = await process.communicate(stdin)
        except asyncio.CancelledError:
            with suppress(OSError):  # it has ended
                os.killpg(process.pid, signal.SIGTERM)  # with ssh or gpg; git then removes its lock files
            raise
        if process.returncode not in codes:
            lines = [each.strip() for each in errors.decode(errors="replace").splitlines() if each[:5] != "hint:"]
            raise GitError(f"git {arguments[0]} failed: {' '.join(filter(None, lines))[-500:] or 'it printed nothing'}")
        return os.fsdecode(output).removesuffix("\n")

    async def resolve(self, name: str) -> str:
        """Return the id of a revision, or '' if there is none."""
        return await self.run("rev-parse", "--quiet", "--verify", "--end-of-options", name, codes=(0, 1))

    async def is_ahead(self, commit: str, *others: str) -> bool:
        """Return whether the history of `commit` has a commit that none of the `others` has."""
        return bool(await self.run("rev-list", "-1", commit, *(f"^{each}" for each in others), "--"))

    async def commit(self, tree: str, message: str, *parents: str) -> str:
        """Return a new commit for internal use, which is not signed. No branch changes."""
        options = [f"-p{each}" for each in parents]
        return await self.run("commit-tree", "--no-gpg-sign", *options, "-m", message, tree, env=OWN_IDENTITY)

    async def merge(self, base: str, ours: str, theirs: str) -> MergedTree:
        """Combine the changes from the commit `base` to two other commits. No worktree and no branch changes."""
        # `merge-tree --merge-base` needs git 2.40
        sides = await asyncio.gather(*(self.commit(f"{each}^{{tree}}", "side", base) for each in (ours, theirs)))
        options = ("--write-tree", "--name-only", "--no-messages", "-z")
        tree, *conflicts = (await self.run("merge-tree", *options, *sides, codes=(0, 1))).split("\0")
        return MergedTree(tree, [each for each in conflicts if each])


def environment() -> dict[str, str]:
    """Return the environment without the variables that bind git to another worktree."""
    return {name: value for name, value in os.environ.items() if name not in GIT_VARIABLES}
