"""Writes settings files of agents so that every step can be undone.

All changes are computed and checked before the first file is written. Before a file is written, its backup is stored in
the data directory, with a hash of the new text. An interrupted run therefore needs no repair: the next one finds each
file either as it was or as it should be. A file with the text that was written is restored byte for byte; from a file
that has changed since, only the entries of claudebench are removed.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import stat
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

FILE_BYTES_MAX = 64 * 2**20  # Claude Code keeps histories in ~/.claude.json
WRITABLE_HINT = "make it and its folder writable"
EMPTY_TEXTS = ("", "{}")
BACKUPS = "agent-settings"  # a folder in the data directory
OWNER_ONLY = 0o600
READABLE = 0o644


class SettingsFile(NamedTuple):
    """A settings file of an agent.

    Args:
        path: the file, which may be missing or a symbolic link.
        add: returns a text with the entries of claudebench. Raises ValueError if it cannot read the text.
        remove: returns a text without them.
        is_secret: the entries contain a token, so only the owner may read the file.
        is_shared: others may read the file if it is new.
        needs_root: only root can write the file.
        folder: the resolved file must be inside this folder.
    """

    path: Path
    add: Callable[[str], str]
    remove: Callable[[str], str]
    is_secret: bool = False
    is_shared: bool = False
    needs_root: bool = False
    folder: Path | None = None


class Backup(msgspec.Struct):
    """A file before claudebench changed it.

    Args:
        path: the resolved path.
        original: the text, None if there was no file.
        mode: the permissions.
        written: hashes of the texts that claudebench may have written.
        folders: the folders created for the file, innermost first.
    """

    path: str
    original: bytes | None
    mode: int
    written: list[str]
    folders: list[str]


class SettingsChange(NamedTuple):
    """A change of one file. A text is None without a file. After a change without `backup`, nothing is left to undo."""

    path: Path
    before: bytes | None
    after: bytes | None
    mode_before: int
    mode: int
    backup: Backup | None
    folders: list[str]

    def reversed(self) -> SettingsChange:
        return self._replace(before=self.after, after=self.before, mode=self.mode_before)


class SettingsFiles:
    """The settings files of agents, with backups in `folder`. Hold `locked` from the plan to the end of `write`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def has_backups(self) -> bool:
        """Return whether `claudebench uninstall` has something to restore."""
        return any(self._folder.glob("*.json"))

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Wait until no other process changes settings."""
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = os.open(self._folder / "lock", os.O_RDWR | os.O_CREAT, OWNER_ONLY)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)

    def plan_additions(self, files: Iterable[SettingsFile]) -> list[SettingsChange]:
        """Return the changes that add the entries of claudebench.

        Raises:
            SettingsError: one of the files cannot be changed.
        """
        return [change for file in files if (change := self._plan_addition(file))]

    def plan_removals(self, files: Iterable[SettingsFile]) -> list[SettingsChange]:
        """Return the changes that restore the files or remove the entries of claudebench from them.

        Raises:
            SettingsError: one of the files cannot be changed.
        """
        return [change for file in files if (change := self._plan_removal(file))]

    def write(self, changes: list[SettingsChange]) -> None:
        """Write all files. If one fails, those before it are written back.

        Raises:
            SettingsError: a file cannot be written, or another program has changed it.
        """
        for change in changes:
            if change.backup:
                replace_file(self._backup_path(change.path), msgspec.json.encode(change.backup), OWNER_ONLY)
        done: list[SettingsChange] = []
        try:
            for change in changes:
                done.append(change)
                _write(change)
        except (OSError, SettingsError) as error:
            for change in reversed(done):
                with suppress(OSError, SettingsError):
                    _write(change.reversed())
            if isinstance(error, OSError):
                raise SettingsError(f"{done[-1].path} cannot be written: {error.strerror}") from error
            raise
        for change in changes:
            if not change.backup:
                self._backup_path(change.path).unlink(missing_ok=True)

    def _plan_addition(self, file: SettingsFile) -> SettingsChange | None:
        path, before, mode = _inspect(file)
        after = _edited(file, file.add, before).encode()
        new_mode = OWNER_ONLY if file.is_secret else mode
        if after == before and new_mode == mode:
            return None
        backup = self._load(path)
        if not backup or not _is_ours(backup, before):
            original = None if before is None else _edited(file, file.remove, before).encode()
            backup = Backup(str(path), original, mode, [], [*map(str, _missing_folders(path))])
        hashes = [_digest(text) for text in (before, after) if text is not None]
        backup = msgspec.structs.replace(backup, written=hashes)
        return SettingsChange(path, before, after, mode, new_mode, backup, backup.folders)

    def _plan_removal(self, file: SettingsFile) -> SettingsChange | None:
        path, before, mode = _inspect(file)
        backup = self._load(path)
        if backup and (before is None or _is_ours(backup, before)):
            after = None if before is None else backup.original
            return SettingsChange(path, before, after, mode, backup.mode, None, backup.folders)
        if before is None:
            return None
        text = _edited(file, file.remove, before)
        existed = backup is not None and backup.original is not None
        after = None if text.strip() in EMPTY_TEXTS and not existed else text.encode()
        if after == before and not backup:
            return None
        old_mode = backup.mode if backup and existed else mode
        return SettingsChange(path, before, after, mode, old_mode, None, backup.folders if backup else [])

    def _backup_path(self, path: Path) -> Path:
        return self._folder / f"{_digest(os.fsencode(path))[:16]}.json"

    def _load(self, path: Path) -> Backup | None:
        try:
            return msgspec.json.decode(self._backup_path(path).read_bytes(), type=Backup)
        except (FileNotFoundError, NotADirectoryError, msgspec.DecodeError):
            return None


def _is_ours(backup: Backup, text: bytes | None) -> bool:
    """Whether a file is as claudebench wrote it, or as it was if the run was interrupted before that."""
    return text == backup.original or (text is not None and _digest(text) in backup.written)


def _digest(text: bytes) -> str:
    return hashlib.sha256(text).hexdigest()


def _inspect(file: SettingsFile) -> tuple[Path, bytes | None, int]:
    """Return the resolved path, the content and the mode of a file that can be replaced."""
    try:
        path = file.path.resolve()
        if file.folder and not path.is_relative_to(file.folder.resolve()):
            raise SettingsError(f"{file.path} is a link to a file outside the repository; replace it by a file")
        text, mode = _read(path)
    except FileNotFoundError:
        text, mode = None, READABLE if file.is_shared else OWNER_ONLY
    except (OSError, RuntimeError) as error:  # RuntimeError: a symbolic link to itself
        raise SettingsError(f"{file.path} cannot be read: {getattr(error, 'strerror', None) or error}") from error
    parent = next(each for each in path.parents if each.exists())
    if not mode & stat.S_IWUSR or not os.access(parent, os.W_OK | os.X_OK) or not parent.is_dir():
        place = f"{file.path} (a link to {path})" if file.path.is_symlink() else str(file.path)
        advice = "run this command as root: sudo $(which claudebench) ..." if file.needs_root else WRITABLE_HINT
        raise SettingsError(f"{place} is read-only; {advice}")
    return path, text, mode


def _read(path: Path) -> tuple[bytes, int]:
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)  # a pipe must not block
    with os.fdopen(fd, "rb", closefd=True) as file:
        status = os.fstat(fd)
        if not stat.S_ISREG(status.st_mode):
            raise SettingsError(f"{path} is not a file; move it away")
        if status.st_size > FILE_BYTES_MAX:
            raise SettingsError(f"{path} is larger than {FILE_BYTES_MAX // 2**20} MB; make it smaller")
        return file.read(), stat.S_IMODE(status.st_mode)


def _edited(file: SettingsFile, edit: Callable[[str], str], text: bytes | None) -> str:
    try:
        return edit((text or b"").decode())
    except (ValueError, RecursionError) as error:
        raise SettingsError(f"{file.path} cannot be changed: {error}; correct this first") from error


def _missing_folders(path: Path) -> list[Path]:
    """Return the folders to create for a file, innermost first."""
    return [each for each in path.parents if not each.exists()]


def _write(change: SettingsChange) -> None:
    """Replace or delete a file.

    Raises:
        SettingsError: another program has changed it since it was read.
    """
    try:
        now = _read(change.path)[0]
    except FileNotFoundError:
        now = None
    if now != change.before:
        raise SettingsError(f"another program has just changed {change.path}; run the command again")
    if change.after is not None:
        missing = _missing_folders(change.path)
        change.path.parent.mkdir(parents=True, exist_ok=True)
        for folder in missing:
            folder.chmod(0o755 if change.mode == READABLE else 0o700)  # the umask of root can exclude other users
        replace_file(change.path, change.after, change.mode)
        return
    change.path.unlink(missing_ok=True)
    with suppress(OSError):  # the folder has other files now
        for name in change.folders:
            Path(name).rmdir()


def replace_file(path: Path, text: bytes, mode: int) -> None:
    """Replace a file in one step. After a crash, the temporary file remains until the next change."""
    temporary = path.with_name(f".{path.name}.claudebench")
    temporary.unlink(missing_ok=True)
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, OWNER_ONLY)
    with os.fdopen(fd, "wb") as file:
        file.write(text)
        os.fchmod(fd, mode)
        with suppress(OSError):  # if root replaces the file of a user, its owner stays
            status = path.stat()
            os.fchown(fd, status.st_uid, status.st_gid)
        file.flush()
        os.fsync(fd)
    temporary.replace(path)
