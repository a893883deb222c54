"""Fast-forwards the branch of the user's checkout with its files, or leaves both as they were.

`git merge` stops at the first file that it cannot write, and keeps the files that it has written. So each file that it
may replace first gets a hard link in a backup folder. Git never writes into an existing file, and putting a link back
needs neither free space nor a filter. The folder's journal outlasts a kill, after which the next merge restores them.
"""

from __future__ import annotations

import asyncio
import errno
import json
import os
import shutil
import stat
from contextlib import suppress
from pathlib import Path

import msgspec

from claudebench.base.machine.files import erase
from claudebench.errors import Conflict
from claudebench.work.git.command import ChangedEntry, Git, GitError
from claudebench.work.model import list_names

MERGE = ("merge", "--quiet", "--ff-only", "--no-autostash", "--no-overwrite-ignore")
SUBMODULE = "160000"  # git's file mode for a submodule, whose folder a merge does not enter
INDEX_LOCKED_WITHIN_S = 10  # of the start of a merge
COMPARED_BYTES_MAX = 50_000_000
ABSENT = ""


class MergeJournal(msgspec.Struct, frozen=True):
    """A checkout just before its merge from the commit `old` to `new`.

    Args:
        stamps: the `_stamp` of each path that the merge changes. A backup has the path's position as its name.
        staged: those of the paths that had staged changes.
        new_folders: the folders of those paths that did not exist.
    """

    checkout: str
    old: str
    new: str
    stamps: dict[str, str]
    staged: list[str]
    new_folders: list[str]


class FastForward:
    """The merges into a clone's checkouts. The caller holds `lock`, and git inherits it."""

    def __init__(self, state_dir: Path, lock: int) -> None:
        self._backups = state_dir / "merge-backup"
        self._journal_file = self._backups / "journal.json"
        self._lock = lock

    async def run(self, checkout: Path, old: str, new: str) -> None:
        """Move a checkout from `old` to `new`. A cancelled call first finishes the merge, or undoes it.

        Raises:
            Conflict: uncommitted work is in the way.
            GitError, OSError: the merge has failed for another reason.
        """
        merging = asyncio.create_task(self._merge(checkout, old, new))
        try:
            await asyncio.shield(merging)
        except asyncio.CancelledError:
            await asyncio.gather(merging, return_exceptions=True)
            raise

    async def recover(self) -> None:
        """Undo the merge of a process that was killed together with its git, if there is one."""
        try:
            journal = msgspec.convert(json.loads(self._journal_file.read_text()), MergeJournal)
        except (FileNotFoundError, ValueError):  # git starts only once the journal is complete
            journal = None
        if journal and os.path.isdir(journal.checkout):  # noqa: PTH112, ASYNC240
            await self._remove_index_lock(Path(journal.checkout))
            await self._undo(journal)
        erase(self._backups)

    async def _merge(self, checkout: Path, old: str, new: str) -> None:
        await self.recover()
        git = self._open(checkout)
        entries = [
            entry for entry in await git.changed_entries(old, new) if SUBMODULE not in {entry.old_mode, entry.mode}
        ]
        staged = await _list_staged(git, old)
        journal = await asyncio.to_thread(self._back_up, checkout, old, new, [entry.path for entry in entries], staged)
        try:
            await git.run(*MERGE, new)
        except GitError as error:
            if error.was_killed:
                await self._remove_index_lock(checkout)
            await self._undo(journal)
            erase(self._backups)
            if await git.resolve("HEAD") == new:  # only a later step of git has failed
                return
            if folder := _find_read_only_folder(checkout, entries):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(folder)) from None
            if obstacles := await _list_obstacles(git, entries, staged):
                names = list_names(obstacles)
                raise Conflict(f"Uncommitted work in {checkout} is in the way: {names}. Commit or move it.") from None
            raise
        erase(self._backups)

    def _open(self, checkout: Path) -> Git:
        options = ("-c", "maintenance.auto=false", "--literal-pathspecs")
        return Git(checkout, options, locks=(self._lock,), must_finish=True)

    def _back_up(self, checkout: Path, old: str, new: str, paths: list[str], staged: set[str]) -> MergeJournal:
        self._backups.mkdir()
        stamps = {path: _stamp(checkout, path) for path in paths}
        for number, path in enumerate(paths):
            if stamps[path] != ABSENT:
                backup = self._backups / str(number)
                try:
                    os.link(checkout / path, backup, follow_symlinks=False)
                except OSError:  # it is on another file system, or belongs to another user
                    shutil.copy2(checkout / path, backup, follow_symlinks=False)
        folders = {str(folder) for path in paths for folder in Path(path).parents}
        new_folders = [folder for folder in folders if not _is_folder(checkout / folder)]
        journal = MergeJournal(str(checkout), old, new, stamps, sorted(staged.intersection(paths)), new_folders)
        self._journal_file.write_text(json.dumps(msgspec.to_builtins(journal)))  # `json` accepts any path
        return journal

    async def _undo(self, journal: MergeJournal) -> None:
        """Restore the files and index entries that git has changed. What the user has done since then stays."""
        checkout = Path(journal.checkout)
        git = self._open(checkout)
        if await git.resolve("HEAD") != journal.old:  # the merge was finished, or the user has continued from there
            return
        changed = [path for path, stamp in journal.stamps.items() if _stamp(checkout, path) != stamp]
        written = {path for path in changed if await _is_from_merge(git, journal.new, path)}
        await asyncio.to_thread(self._restore_files, journal, written)

        # Git writes the index after the files, and before it moves the branch.
        differing = await _list_staged(git, journal.new)
        if merged := journal.stamps.keys() - differing - set(journal.staged):
            options = ("--quiet", "--no-refresh", "--pathspec-from-file=-", "--pathspec-file-nul")
            await git.run("reset", *options, journal.old, stdin=os.fsencode("\0".join(merged)))

    def _restore_files(self, journal: MergeJournal, paths: set[str]) -> None:
        checkout = Path(journal.checkout)
        # New files and folders go first, because one of them can be in the place of an old file.
        for path in paths:
            if journal.stamps[path] == ABSENT and _stamp(checkout, path) != ABSENT:
                (checkout / path).unlink()
        for folder in sorted(journal.new_folders, reverse=True):
            with suppress(OSError):  # it was not created, or has a file of the user
                (checkout / folder).rmdir()
        for number, path in enumerate(journal.stamps):
            backup = self._backups / str(number)
            file = checkout / path
            is_taken = _is_folder(file) or _is_behind_link(checkout, path)
            if path in paths and os.path.lexists(backup) and not is_taken:
                file.parent.mkdir(parents=True, exist_ok=True)
                file.unlink(missing_ok=True)  # a copy from another file system would follow a link
                shutil.move(backup, file)

    async def _remove_index_lock(self, checkout: Path) -> None:
        """Remove the lock of a killed merge. An earlier or a later one belongs to another git."""
        name = await self._open(checkout).run("rev-parse", "--git-path", "index.lock")
        lock = checkout / name
        with suppress(FileNotFoundError):
            if 0 <= lock.stat().st_mtime - self._journal_file.stat().st_mtime < INDEX_LOCKED_WITHIN_S:
                lock.unlink()


async def _list_staged(git: Git, commit: str) -> set[str]:
    """Return the paths whose index entries differ from a commit."""
    output = await git.run("diff-index", "--cached", "--name-only", "-z", commit, "--")
    return set(output.split("\0")[:-1])


async def _is_from_merge(git: Git, commit: str, path: str) -> bool:
    """Return whether a path is missing, or has all or the start of a commit's file. Replacing it then loses nothing."""
    file = git.directory / path
    if _stamp(git.directory, path) == ABSENT or not file.lstat().st_size:
        return True
    expected = await git.resolve(f"{commit}:{path}")
    if file.is_symlink():
        return expected == await git.run("hash-object", "--stdin", stdin=os.fsencode(file.readlink()))
    with suppress(GitError):  # the file's filter fails
        if expected == await git.run("hash-object", "--", path):
            return True
    # A full disk leaves the start of a file.
    if not expected or file.stat().st_size >= int(await git.run("cat-file", "-s", expected)):
        return False
    start = (
        os.fsencode(await git.read_blob(expected, COMPARED_BYTES_MAX)) + b"\n"
    )  # the output lacks its last line break
    with file.open("rb") as content:
        return start.startswith(content.read(COMPARED_BYTES_MAX))


async def _list_obstacles(git: Git, entries: list[ChangedEntry], staged: set[str]) -> list[str]:
    """Return the uncommitted files that a merge with these entries would replace."""
    checkout = git.directory
    uncommitted = set(staged)
    with suppress(GitError):  # a filter fails, which the error of the merge shows
        # Unlike `--name-only`, `--numstat` leaves out a file that was only touched.
        counted = await git.run("diff-files", "--numstat", "-z", "--diff-filter=MT", "--ignore-submodules=all")
        uncommitted.update(line.split("\t", 2)[2] for line in counted.split("\0")[:-1])
    tracked = {entry.path for entry in entries if entry.status != "A"}
    obstacles = uncommitted.intersection(entry.path for entry in entries)
    for entry in entries:
        if entry.status == "A":
            places = {entry.path, *map(str, Path(entry.path).parents)} - tracked
            obstacles.update(place for place in places if _stamp(checkout, place) != ABSENT)
    return sorted(obstacles)


def _find_read_only_folder(checkout: Path, entries: list[ChangedEntry]) -> Path | None:
    folders = {checkout / folder for entry in entries for folder in Path(entry.path).parents}
    return next((folder for folder in sorted(folders) if _is_folder(folder) and not os.access(folder, os.W_OK)), None)


def _stamp(checkout: Path, path: str) -> str:
    """Return a value that changes when a file or a link is written, or `ABSENT` if the path is neither."""
    try:
        status = (checkout / path).lstat()
    except OSError:
        return ABSENT
    if stat.S_ISDIR(status.st_mode) or _is_behind_link(checkout, path):
        return ABSENT
    return f"{status.st_ino}:{status.st_size}:{status.st_mtime_ns}"


def _is_folder(path: Path) -> bool:
    return os.path.isdir(path) and not path.is_symlink()  # noqa: PTH112 - `Path` raises for a long name


def _is_behind_link(checkout: Path, path: str) -> bool:
    return any(os.path.islink(checkout / folder) for folder in Path(path).parents[:-1])  # noqa: PTH114
