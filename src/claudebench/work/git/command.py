"""Runs git for the worker, without hooks and independently of the caller's git variables."""

from __future__ import annotations

import asyncio
import os
import signal
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.base.machine.forge_tokens import read_tokens

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Collection, Mapping
    from pathlib import Path

GIT_VARIABLES = frozenset({
    "GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR", "GIT_OBJECT_DIRECTORY", "GIT_PREFIX",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES", "GIT_NAMESPACE",
})  # fmt: skip
"""Variables that bind git to another repository or index. The hooks and aliases of git set them."""
SETTINGS = (
    "-c", "core.hooksPath=/dev/null", "-c", "core.fsmonitor=false", "-c", "submodule.recurse=false",
    "-c", "core.useReplaceRefs=false", "-c", "core.logAllRefUpdates=true",
)  # fmt: skip
"""With these, git runs no hook, enters no submodule, ignores `git replace`, and logs the former tips of branches."""
REMOTE_COMMANDS = frozenset({"fetch", "push", "ls-remote", "lfs"})
"""These receive a withheld forge token, because a credential helper such as `gh auth git-credential` can need it."""
SEARCH_PATHS = frozenset({"PATH", "LD_LIBRARY_PATH", "PYTHONPATH"})
OWN_IDENTITY = {
    "GIT_AUTHOR_NAME": "ClaudeBench",
    "GIT_AUTHOR_EMAIL": "claudebench@localhost",
    "GIT_COMMITTER_NAME": "ClaudeBench",
    "GIT_COMMITTER_EMAIL": "claudebench@localhost",
}
ERROR_CHARACTERS_MAX = 500
ERROR_BYTES_MAX = 4_000


class GitError(Exception):
    """A git command failed. The message is one line; `output` has more of what git printed."""

    def __init__(self, message: str, output: str = "") -> None:
        super().__init__(message)
        self.output = output


@dataclass(frozen=True, slots=True)
class Git:
    """Runs git in a directory. `options` come before the subcommand.

    `locks` are descriptors of locked files. Git inherits them, so the locks last until git ends, even if the worker
    dies. With `must_finish`, a cancelled call waits for git instead of stopping it. `timeout_s` limits each `run`.
    """

    directory: Path
    options: tuple[str, ...] = ()
    locks: tuple[int, ...] = ()
    must_finish: bool = False
    timeout_s: float | None = None

    async def run(
        self,
        *arguments: str,
        stdin: bytes = b"",
        env: Mapping[str, str] | None = None,
        codes: Collection[int] = (0,),
        bytes_max: int = 0,
    ) -> str:
        """Run git, and return its output without the last line break. `env` adds variables; `bytes_max` truncates.

        Raises:
            GitError: the exit code is not in `codes`. With `bytes_max`, a failure only ends the output.
        """
        process = await self._spawn(arguments, env, bytes_max)
        try:
            async with asyncio.timeout(self.timeout_s):
                output, errors = await process.communicate(stdin)
        except TimeoutError:
            with suppress(OSError):  # it has ended
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
            raise GitError(f"git {arguments[0]} did not end in {self.directory}") from None
        except asyncio.CancelledError:
            if self.must_finish:
                await process.communicate()
                raise
            with suppress(OSError):  # it has ended
                os.killpg(process.pid, signal.SIGTERM)  # also ends ssh and gpg, and lets git remove its lock files
            raise
        if process.returncode not in codes:
            if arguments[0] == "lfs":  # it lists the objects that it could not upload on stdout
                errors = output + errors
            raise GitError(
                f"git {arguments[0]} failed: {_summarise_errors(errors)}",
                errors[-ERROR_BYTES_MAX:].decode(errors="replace"),
            )
        return os.fsdecode(output).removesuffix("\n")

    @asynccontextmanager
    async def start(self, *arguments: str) -> AsyncIterator[asyncio.subprocess.Process]:
        """Yield a git process that answers requests on its stdin. It ends with the block."""
        process = await self._spawn(arguments, env=None, bytes_max=0)
        assert process.stdin
        try:
            yield process
        except BaseException:
            with suppress(OSError):  # it has ended
                os.killpg(process.pid, signal.SIGTERM)
            raise
        finally:
            process.stdin.close()
            await process.communicate()

    async def _spawn(
        self, arguments: tuple[str, ...], env: Mapping[str, str] | None, bytes_max: int
    ) -> asyncio.subprocess.Process:
        command = ["git", "-C", str(self.directory), *SETTINGS, *self.options, *arguments]
        if bytes_max:
            command = ["/bin/sh", "-c", f'"$@" | head -c {bytes_max}', "sh", *command]
        tokens = read_tokens() if arguments[0] in REMOTE_COMMANDS else {}
        return await asyncio.create_subprocess_exec(
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            env={**environment(), **absolute_search_paths(), **tokens, **(env or {})},
            pass_fds=self.locks,
            start_new_session=True,
        )

    async def resolve(self, name: str) -> str:
        """Return the id of a revision, or '' if there is none."""
        return await self.run("rev-parse", "--quiet", "--verify", "--end-of-options", name, codes=(0, 1))

    async def resolve_all(self, *names: str) -> list[str]:
        """Return the id of each revision, or '' if there is none, with one process. No name may have a line break."""
        requests = os.fsencode("".join(f"{name}\n" for name in names))
        replies = await self.run("cat-file", "--batch-check=%(objectname)", stdin=requests)
        return ["" if " " in reply else reply for reply in replies.split("\n") if reply]  # `NAME missing`

    async def changed_paths(self, old: str, new: str) -> list[str]:
        """Return the files that differ between two commits or trees."""
        output = await self.run("diff-tree", "-r", "-z", "--name-only", old, new, "--")
        return output.split("\0")[:-1]

    async def is_ahead(self, commit: str, *others: str) -> bool:
        """Return whether the history of `commit` has a commit that none of the `others` has."""
        return bool(await self.run("rev-list", "-1", commit, *(f"^{other}" for other in others), "--"))

    async def commit(self, tree: str, message: str, *parents: str) -> str:
        """Return a new commit for internal use, which is not signed. No branch changes."""
        options = [f"-p{parent}" for parent in parents]
        return await self.run("commit-tree", "--no-gpg-sign", *options, "-m", message, tree, env=OWN_IDENTITY)


def _summarise_errors(stderr: bytes) -> str:
    """Return the end of git's error output as one line, without its hints."""
    lines = [line.strip() for line in stderr.decode(errors="replace").splitlines() if not line.startswith("hint:")]
    message = " ".join(line for line in lines if line)
    return message[-ERROR_CHARACTERS_MAX:] or "it printed nothing"


def environment() -> dict[str, str]:
    """Return the environment without the variables that bind git to another worktree."""
    return {name: value for name, value in os.environ.items() if name not in GIT_VARIABLES}


def absolute_search_paths() -> dict[str, str]:
    """Return the search paths without empty and relative entries, which find an agent's code in its worktree."""
    names = SEARCH_PATHS.intersection(os.environ)
    return {name: ":".join(filter(os.path.isabs, os.environ[name].split(":"))) for name in names}


def format_setting(key: str, value: str) -> str:
    """Return a setting such as `filter.lfs.clean` in the syntax of git's configuration files."""
    section, _, rest = key.partition(".")
    subsection, _, name = rest.rpartition(".")
    heading = f"{section} {_quote(subsection)}" if subsection else section
    return f"[{heading}]\n\t{name} = {_quote(value)}"


def _quote(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'
