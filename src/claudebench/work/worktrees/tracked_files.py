"""Finds the tracked files that a setup or a check has changed. Such a check has not tested the commit."""

from __future__ import annotations

import asyncio
import hashlib
import os
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.machine.files import erase
from claudebench.client.worker.job import to_utf8
from claudebench.work.model import CHECK_BYTES_MAX, NAMES_SHOWN, fit, list_names
from claudebench.work.worktrees.directory import MANIFESTS, RECORDS

if TYPE_CHECKING:
    from collections.abc import Collection

    from claudebench.base.machine.project import Project
    from claudebench.client.records.change import CheckResult
    from claudebench.work.worktrees.checkout import Checkout
    from claudebench.work.worktrees.directory import ListedFile, WorktreeDirectory

DIFF_BYTES_SHOWN = 2_000
NAMES_BYTES_MAX = 400


class TrackedFiles:
    """The tracked files of a worktree that has just been moved to a commit.

    It keeps a copy of the index, because a command can hide a change by staging, committing or flagging the file.
    """

    def __init__(self, files: WorktreeDirectory) -> None:
        self._files = files
        self._index = files.git_dir / "index"
        self._index_content = self._index.read_bytes()
        self._checked_out_ns = self._index.stat().st_mtime_ns

    async def compare(self) -> list[ListedFile]:
        """Restore the index, and return the untracked paths and the files that were modified or deleted."""
        self._files.attach()
        erase(self._index)
        self._index.write_bytes(self._index_content)
        # The index's own time tells git which files are too recent to be compared by their times alone.
        os.utime(self._index, ns=(self._checked_out_ns, self._checked_out_ns))
        listed = await self._files.list_files("--modified", "--directory")
        return [file for file in listed if file.is_untracked or self._is_changed(file)]

    async def has_generated_files(self) -> bool:
        """Return whether a tracked file other than a manifest was written again, even with the same content."""
        paths = (await self._files.git.run("ls-files", "-z")).split("\0")
        return await asyncio.to_thread(lambda: any(map(self._is_generated, paths)))

    async def fail(self, result: CheckResult, changed: list[str], reason: str) -> CheckResult:
        """Turn a result into a failure whose output ends with a short diff and `reason`, a template with `{names}`."""
        paths = [f":(literal){path}" for path in changed[:NAMES_SHOWN]]
        options = ("--unified=1", "--ignore-submodules=dirty")
        diff = await self._files.git.run("diff-files", *options, "--", *paths, bytes_max=DIFF_BYTES_SHOWN)
        output = f"{result.output}\n\n{diff}\n[ClaudeBench: {reason.format(names=name_files(changed))}]".strip()
        return msgspec.structs.replace(result, state="failed", output=fit(output, CHECK_BYTES_MAX, keep_end=True))

    def _is_changed(self, file: ListedFile) -> bool:
        # Git also reports an untouched file, if it was committed with other line endings than its attributes demand.
        if file.is_modified and not file.is_submodule:
            with suppress(OSError):
                return (self._files.path / file.path).lstat().st_ctime_ns > self._checked_out_ns
        return file.is_modified

    def _is_generated(self, name: str) -> bool:
        path = self._files.path / name
        is_file = os.path.isfile(path)  # noqa: PTH113 - pathlib raises for some links
        return is_file and path.lstat().st_mtime_ns > self._checked_out_ns and not MANIFESTS.search(name)


class RewrittenFiles:
    """The tracked files that the check rewrites even on the target, as a build that stamps a version does.

    Such a rewrite is not the fault of a change, so it fails no check. All processes of a clone share the list. Other
    commands have their own, so that trying them out changes nothing.
    """

    def __init__(self, checkout: Checkout, project: Project) -> None:
        commands = (project.setup, project.check, project.directory, project.sandbox)
        digest = hashlib.sha256(ascii(commands).encode()).hexdigest()
        self._file = checkout.common_dir / RECORDS / f"rewritten-{digest[:16]}"

    def read(self) -> frozenset[str]:
        """Return the paths, relative to the top of the repository."""
        try:
            return frozenset(os.fsdecode(self._file.read_bytes()).split("\0"))
        except FileNotFoundError:
            return frozenset()

    def replace(self, paths: Collection[str]) -> None:
        """Replace the list atomically."""
        if not paths:
            self._file.unlink(missing_ok=True)
            return
        temporary = self._file.with_suffix(f".new-{os.getpid()}")
        temporary.write_bytes(os.fsencode("\0".join(paths)))
        temporary.replace(self._file)


def name_files(paths: Collection[str]) -> str:
    """Return the first few paths on one short line."""
    names = to_utf8(list_names(sorted(paths)))
    return fit(" ".join(names.splitlines()), NAMES_BYTES_MAX)
