"""Runs git for the worker, without hooks and independently of the caller's git variables."""

from __future__ import annotations

import asyncio
import os
import signal
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.forge_tokens import read_tokens
from claudebench.base.machine.git import git_command, git_environment

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Collection, Mapping
    from pathlib import Path

REMOTE_COMMANDS = frozenset({"fetch", "push", "ls-remote", "lfs"})
"""These receive a withheld forge token, because a credential helper such as `gh auth git-credential` can need it."""
OWN_IDENTITY = {
    "GIT_AUTHOR_NAME": "ClaudeBench",
    "GIT_AUTHOR_EMAIL": "claudebench@localhost",
    "GIT_COMMITTER_NAME": "ClaudeBench",
    "GIT_COMMITTER_EMAIL": "claudebench@localhost",
}
ERROR_CHARACTERS_MAX = 500
ERROR_BYTES_MAX = 4_000


class GitError(Exception):
    """A git command failed. The message is one line; `output` has more of what git printed.

    `directory` is the checkout, or None if the message is our own. `explain_failure` adds the user's next step.
    """

    def __init__(
        self, message: str, output: str = "", directory: Path | None = None, *, was_killed: bool = False
    ) -> None:
        super().__init__(message)
        self.output = output
        self.directory = directory
        self.was_killed = was_killed


class ChangedEntry(NamedTuple):
    """A file in git's raw diff format. On a side where the file is absent, its mode and object consist of zeros.

    `status` starts with a letter of `--diff-filter`, such as `D`. The paths differ only for `R`, a rename.
    """

    old_mode: str
    mode: str
    old_object: str
    object: str
    status: str
    old_path: str
    path: str


@dataclass(frozen=True, slots=True)
class Git:
    """Runs git in a directory. `options` come before the subcommand.

    `locks` are descriptors of locked files. Git inherits them, so the locks last until git ends, even if the worker
    dies. With `must_finish`, a cancelled call waits for git instead of stopping it. `timeout_s` limits each `run`.
    `checkout` is where the cause of an error is looked for, if `directory` is a worktree that an agent can change.
    """

    directory: Path
    options: tuple[str, ...] = ()
    locks: tuple[int, ...] = ()
    must_finish: bool = False
    timeout_s: float | None = None
    checkout: Path | None = None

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
                self.checkout or self.directory,
                was_killed=(process.returncode or 0) < 0,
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
        command = git_command(self.directory, *self.options, *arguments)
        if bytes_max:
            command = ["/bin/sh", "-c", f'"$@" | head -c {bytes_max}', "sh", *command]
        tokens = read_tokens() if arguments[0] in REMOTE_COMMANDS else {}
        return await asyncio.create_subprocess_exec(
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            env={**git_environment(), **tokens, **(env or {})},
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

    async def changed_paths(self, old: str, new: str, status: str = "ADMT") -> list[str]:
        """Return the files that differ between two commits or trees. `status` has letters of `--diff-filter`."""
        output = await self.run("diff-tree", "-r", "-z", "--name-only", f"--diff-filter={status}", old, new, "--")
        return output.split("\0")[:-1]

    async def changed_entries(self, old: str, new: str, *options: str) -> list[ChangedEntry]:
        """Return the files that differ between two commits or trees, with their modes and objects."""
        return parse_raw_diff(await self.run("diff-tree", "-r", "-z", *options, old, new, "--"))

    async def read_blob(self, name: str, bytes_max: int) -> str:
        """Return the start of a file such as `HEAD:README.md`, or '' if there is none."""
        return await self.run("cat-file", "blob", name, bytes_max=bytes_max)

    async def read_setting(self, key: str, *options: str) -> str:
        """Return the value of a key in the configuration, or '' if it has none."""
        return await self.run("config", *options, "--get", key, codes=(0, 1))

    async def set_ref(self, ref: str, commit: str, *options: str, old: str | None = None) -> None:
        """Point a ref at a commit. With `old`, fail unless the ref is there, or is absent if `old` is ''."""
        await self.run("update-ref", *options, ref, commit, *([] if old is None else [old]))

    async def delete_ref(self, ref: str, *, old: str | None = None) -> None:
        """Delete a ref. With `old`, fail unless the ref is there."""
        await self.run("update-ref", "-d", ref, *([] if old is None else [old]))

    async def is_ahead(self, commit: str, *others: str) -> bool:
        """Return whether the history of `commit` has a commit that none of the `others` has."""
        return bool(await self.run("rev-list", "-1", commit, *(f"^{other}" for other in others), "--"))

    async def commit(self, tree: str, message: str, *parents: str) -> str:
        """Return a new commit for internal use, which is not signed. No branch changes."""
        options = [f"-p{parent}" for parent in parents]
        return await self.run("commit-tree", "--no-gpg-sign", *options, "-m", message, tree, env=OWN_IDENTITY)


def parse_raw_diff(output: str) -> list[ChangedEntry]:
    """Parse the output of a diff command with `--raw -z`."""
    fields = iter(output.split("\0")[:-1])
    entries = []
    for description in fields:
        old_mode, mode, old_object, object_, status = description.removeprefix(":").split()
        old_path = next(fields)
        path = next(fields) if status.startswith("R") else old_path
        entries.append(ChangedEntry(old_mode, mode, old_object, object_, status, old_path, path))
    return entries


def _summarise_errors(stderr: bytes) -> str:
    """Return the end of git's error output as one line, without its hints."""
    lines = [line.strip() for line in stderr.decode(errors="replace").splitlines() if not line.startswith("hint:")]
    message = " ".join(line for line in lines if line)
    return message[-ERROR_CHARACTERS_MAX:] or "it printed nothing"


def format_setting(key: str, value: str) -> str:
    """Return a setting such as `filter.lfs.clean` in the syntax of git's configuration files."""
    section, _, rest = key.partition(".")
    subsection, _, name = rest.rpartition(".")
    heading = f"{section} {_quote(subsection)}" if subsection else section
    return f"[{heading}]\n\t{name} = {_quote(value)}"


def _quote(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'
