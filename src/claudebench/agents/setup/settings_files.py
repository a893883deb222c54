"""Writes settings files of agents so that every step can be undone.

The files of one agent are written together or not at all, and a failure does not affect another agent's files. Before a
file is written, its backup is stored in the data directory, with a hash of the new text. An interrupted run therefore
needs no repair: the next one finds each file either as it was or as it should be. On removal, a file that still has the
written text is restored byte for byte; from a file that has changed since, only the entries of claudebench are removed.
"""

from __future__ import annotations

import codecs
import errno
import hashlib
import os
import stat
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.agents.setup.json_settings import NAME, read_object, section
from claudebench.agents.setup.tracked_files import find_tracking_repository
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.machine.file_locks import open_locked
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

FILE_BYTES_MAX = 64 * 2**20  # Claude Code keeps histories in ~/.claude.json
WRITABLE_HINT = "make it writable, or, if a tool generates it, make the changes that --dry-run shows in its source"
ROOT_HINT = "run this command as root: sudo $(which claudebench) ..."
UTF8 = "utf-8"
UTF8_BOM = "utf-8-sig"
UTF16 = "utf-16"
EMPTY_TEXTS = ("", "{}", '{"mcpServers":{}}')
BACKUPS = "agent-settings"  # a folder in the data directory
OWNER_ONLY = 0o600
READABLE = 0o644
NOT_REPLACEABLE = (errno.EBUSY, errno.EACCES, errno.EPERM, errno.EROFS)  # a mounted file, or a read-only folder


def user_folder(agent: str, home: Path) -> Path:
    """Return the folder in which an agent reads the user's settings, according to the environment."""
    known = KNOWN_AGENTS[agent]
    for variable, subfolder in known.folder_variables.items():
        if root := os.environ.get(variable):
            return Path(root, subfolder)
    return home / known.user_folder


def encoding_of(data: bytes) -> str:
    """Return the encoding that a file's byte order mark indicates, or UTF-8 if it has none."""
    if data.startswith(codecs.BOM_UTF16_LE):
        return UTF16
    if data.startswith(codecs.BOM_UTF8):
        return UTF8_BOM
    return UTF8


def decode(data: bytes, errors: str = "surrogateescape") -> str:
    """Return the text of a settings file. By default, invalid bytes such as Latin-1 can be written back unchanged."""
    return data.decode(encoding_of(data), errors)


def read_setting(files: Iterable[Path], part: str, name: str) -> Any:
    """Return a setting from the first of these JSON files that has it, or None. Raises ValueError for a broken file."""
    for file in filter(Path.exists, files):
        try:
            data, _ = _read(file)
            values = section(read_object(decode(data), comments=True, commas=True), part)
            if name in values:
                return values[name]
        except (OSError, ValueError, RecursionError) as error:
            raise ValueError(f"{file} cannot be read: {error}") from error
    return None


class SettingsFile(NamedTuple):
    """A settings file of an agent.

    Args:
        path: the file, which may be missing or a symbolic link.
        add: returns a text with the entries of claudebench. Raises ValueError if it cannot read the text.
        remove: returns a text without them.
        is_secret: the entries contain a token, so git must not track the file. Unless shared, it becomes private.
        is_shared: others may read the file if it is new.
        needs_root: only root can write the file.
        folder: the resolved file must be inside this folder.
        encodings: the encodings that the agent can read.
        agent: whose file it is. The files of an agent are written in their order, and restored in reverse order.
        name: identifies the file even if its folder moves. Earlier locations are remembered only for a named file.
    """

    path: Path
    add: Callable[[str], str]
    remove: Callable[[str], str]
    is_secret: bool = False
    is_shared: bool = False
    needs_root: bool = False
    folder: Path | None = None
    encodings: tuple[str, ...] = (UTF8,)
    agent: str = "service"
    name: str = ""

    def read(self) -> str:
        """Return the text, '' without a file.

        Raises:
            SettingsError: the agent cannot read the file.
        """
        _, data, _ = _inspect(self)
        _added(self, data)  # only to validate the encoding and the syntax
        return decode(data or b"")


class Backup(msgspec.Struct):
    """A file before claudebench changed it.

    Args:
        path: the resolved path.
        original: the text, None if there was no file.
        mode: the permissions, None if claudebench has not changed them.
        written: hashes of the texts that claudebench may have written.
        folders: the folders created for the file, innermost first.
        name: the `name` of the `SettingsFile`.
    """

    path: str
    original: bytes | None
    mode: int | None
    written: list[str]
    folders: list[str]
    name: str = ""


class SettingsChange(NamedTuple):
    """A planned change of one file.

    Args:
        path: the resolved path.
        before: the current content, or None if the file does not exist.
        after: the new content, or None to delete the file.
        mode_before: the current permissions.
        mode: the new permissions.
        backup: the backup to store first. With None, the stored backup is deleted after the change.
        folders: the folders to remove with the file if they are empty, innermost first.
    """

    path: Path
    before: bytes | None
    after: bytes | None
    mode_before: int
    mode: int
    backup: Backup | None
    folders: list[str]

    def reversed(self) -> SettingsChange:
        """Return the change that undoes this one."""
        return self._replace(before=self.after, after=self.before, mode=self.mode_before)


class SettingsOutcome(NamedTuple):
    """The result of adding or removing our entries. `failures` has an error message for each agent that was skipped."""

    changes: list[SettingsChange]
    failures: dict[str, str]


class SettingsFiles:
    """The settings files of agents, with backups in `folder`. Hold `locked` while you change them."""

    def __init__(self, folder: Path) -> None:
        self._backup_folder = folder

    def has_backups(self) -> bool:
        """Return whether `claudebench uninstall` has something to restore."""
        return any(self._backup_folder.glob("*.json"))

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Wait until no other process changes settings."""
        self._backup_folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with open_locked(self._backup_folder / "lock", permissions=OWNER_ONLY):
            yield

    def add(self, files: Iterable[SettingsFile], *, dry_run: bool = False) -> SettingsOutcome:
        """Add the entries of claudebench. A dry run also returns the changes of read-only files."""
        return self._apply(list(files), self._plan_addition, dry_run=dry_run)

    def remove(self, files: Iterable[SettingsFile], *, dry_run: bool = False) -> SettingsOutcome:
        """Restore the files or remove the entries of claudebench, also at the places of earlier runs."""
        return self._apply(self._with_earlier_locations(files)[::-1], self._plan_removal, dry_run=dry_run)

    def find_installed(self, files: Iterable[SettingsFile]) -> list[SettingsFile]:
        """Return the files that have entries of claudebench, also at the places of earlier runs."""
        return [file for file in self._with_earlier_locations(files) if _has_entries(file)]

    def _with_earlier_locations(self, files: Iterable[SettingsFile]) -> list[SettingsFile]:
        """Return the files, and the other locations at which earlier runs wrote them, without duplicates."""
        backups = list(filter(None, map(_load_backup, sorted(self._backup_folder.glob("*.json")))))
        files_by_real_path: dict[str, SettingsFile] = {}
        for file in files:
            earlier_paths = [Path(backup.path) for backup in backups if file.name and backup.name == file.name]
            for path in (file.path, *earlier_paths):
                files_by_real_path.setdefault(os.path.realpath(path), file._replace(path=path))
        return list(files_by_real_path.values())

    def _apply(
        self, files: list[SettingsFile], plan: Callable[[SettingsFile], SettingsChange | None], *, dry_run: bool
    ) -> SettingsOutcome:
        """Plan and write the changes, one agent at a time. An error skips all files of that agent, and no others."""
        outcome = SettingsOutcome(changes=[], failures={})
        for agent in dict.fromkeys(file.agent for file in files):
            try:
                plans = [(file, plan(file)) for file in files if file.agent == agent]
                planned = [(file, change) for file, change in plans if change]
                changes = [change for _, change in planned]
                if dry_run:  # show the changes even if a file turns out to be read-only
                    outcome.changes.extend(changes)
                for file, change in planned:
                    _check_writable(file, change)
                if not dry_run:
                    self._write_all(changes)
                    outcome.changes.extend(changes)
            except SettingsError as error:
                outcome.failures[agent] = str(error)
        return outcome

    def _write_all(self, changes: list[SettingsChange]) -> None:
        """Write all files. If one fails, the earlier ones are reverted.

        Raises:
            SettingsError: a file cannot be written, or another program has changed it.
        """
        # Save all backups before any settings file changes.
        for change in changes:
            if change.backup:
                replace_file(self._backup_path(change.path), msgspec.json.encode(change.backup), OWNER_ONLY)
        attempted: list[SettingsChange] = []
        try:
            for change in changes:
                attempted.append(change)
                _write(change)
        except (OSError, SettingsError) as error:
            for change in reversed(attempted):
                with suppress(OSError, SettingsError):
                    _write(change.reversed())
            if isinstance(error, OSError):
                raise SettingsError(f"{attempted[-1].path} cannot be written: {error.strerror}") from error
            raise
        # A change without a backup has restored its file, so the old backup is no longer needed.
        for change in changes:
            if not change.backup:
                self._backup_path(change.path).unlink(missing_ok=True)

    def _plan_addition(self, file: SettingsFile) -> SettingsChange | None:
        """Return the change that adds our entries to a file, with its backup, or None if the file is up to date."""
        path, before, mode = _inspect(file)
        after = _added(file, before)
        repository = find_tracking_repository(path) if file.is_secret else None
        if repository:
            raise SettingsError(
                f"{path} would contain the token, and git can publish it from the repository {repository}; "
                "take the file out of git (git rm --cached, and a line in .gitignore)"
            )
        new_mode = OWNER_ONLY if file.is_secret and not file.is_shared else mode
        if after == before and new_mode == mode:
            return None
        backup = _load_backup(self._backup_path(path))
        if new_mode != mode:
            old_mode: int | None = mode
        elif backup:
            old_mode = backup.mode
        else:
            old_mode = None
        if not backup or not _matches_backup(backup, before):
            # This is the first run, or somebody has edited the file since. Back it up without our entries.
            original = None if before is None else _edited(file, file.remove, before)
            backup = Backup(str(path), original, old_mode, written=[], folders=[*map(str, _missing_folders(path))])
        hashes = [_digest(text) for text in (before, after) if text is not None]
        backup = msgspec.structs.replace(backup, written=hashes, mode=old_mode, name=file.name)
        return SettingsChange(path, before, after, mode, new_mode, backup, backup.folders)

    def _plan_removal(self, file: SettingsFile) -> SettingsChange | None:
        """Return the change that restores a file, or None if we never changed it.

        If somebody has edited the file since we wrote it, only our entries are removed.
        """
        backup = _load_backup(self._backup_path(Path(os.path.realpath(file.path))))
        if not backup and not _has_entries(file):
            return None
        # `before` and `after` are the file's content; None means that it does not exist.
        path, before, mode = _inspect(file)
        if before is None:
            after = None
        elif backup and _matches_backup(backup, before):
            after = backup.original
        else:
            after = _edited(file, file.remove, before) if NAME in decode(before) else before
            is_empty = "".join(decode(after).split()) in EMPTY_TEXTS
            existed_before = backup is not None and backup.original is not None
            if is_empty and not existed_before:
                after = None
        old_mode = backup.mode if backup and backup.mode else mode
        folders = backup.folders if backup else []
        return SettingsChange(path, before, after, mode_before=mode, mode=old_mode, backup=None, folders=folders)

    def _backup_path(self, path: Path) -> Path:
        return self._backup_folder / f"{_digest(os.fsencode(path))[:16]}.json"


def _load_backup(path: Path) -> Backup | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=Backup)
    except (FileNotFoundError, NotADirectoryError, msgspec.DecodeError):
        return None


def _has_entries(file: SettingsFile) -> bool:
    """Whether a file has our entries. A file that cannot be parsed counts if it mentions claudebench."""
    text = ""
    try:
        _, data, _ = _inspect(file)
        text = decode(data or b"")
        return NAME in text and file.remove(text) != text
    except (SettingsError, ValueError, RecursionError):
        return NAME in text


def _matches_backup(backup: Backup, text: bytes | None) -> bool:
    """Whether a file is as claudebench wrote it, or as it was if the run was interrupted before that."""
    return text == backup.original or (text is not None and _digest(text) in backup.written)


def _digest(text: bytes) -> str:
    return hashlib.sha256(text).hexdigest()


def _inspect(file: SettingsFile) -> tuple[Path, bytes | None, int]:
    """Return a file's resolved path, content and mode. A missing file has None, and the mode to create it with."""
    try:
        path = file.path.resolve()
        if file.folder and not path.is_relative_to(file.folder.resolve()):
            raise SettingsError(f"{file.path} is a link to a file outside the repository; replace it by a file")
        text, mode = _read(path)
    except FileNotFoundError:
        text = None
        mode = READABLE if file.is_shared else OWNER_ONLY
    except (OSError, RuntimeError) as error:  # RuntimeError: a symbolic link to itself
        raise SettingsError(f"{file.path} cannot be read: {getattr(error, 'strerror', None) or error}") from error
    return path, text, mode


def _check_writable(file: SettingsFile, change: SettingsChange) -> None:
    """Raise SettingsError if the content must change, but the file or its nearest existing folder is read-only."""
    nearest_existing = next(path for path in (change.path, *change.path.parents) if path.exists())
    is_writable = change.mode_before & stat.S_IWUSR and os.access(nearest_existing, os.W_OK)
    if change.after != change.before and not is_writable:
        place = f"{file.path} (a link to {change.path})" if file.path.is_symlink() else str(file.path)
        raise SettingsError(f"{place} is read-only; {ROOT_HINT if file.needs_root else WRITABLE_HINT}")


def _read(path: Path) -> tuple[bytes, int]:
    """Return the content and the permissions of a regular file."""
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)  # a pipe must not block
    with os.fdopen(fd, "rb", closefd=True) as file:
        status = os.fstat(fd)
        if not stat.S_ISREG(status.st_mode):
            raise SettingsError(f"{path} is not a file; move it away")
        if status.st_size > FILE_BYTES_MAX:
            raise SettingsError(f"{path} is larger than {FILE_BYTES_MAX // 2**20} MB; make it smaller")
        return file.read(), stat.S_IMODE(status.st_mode)


def _added(file: SettingsFile, data: bytes | None) -> bytes:
    """Return a file's content with our entries added. Raise SettingsError if the agent could not read the content."""
    if encoding_of(data or b"") not in file.encodings:
        raise SettingsError(f"the agent cannot read {file.path}; save it as UTF-8 without a byte order mark")
    return _edited(file, file.add, data or b"")


def _edited(file: SettingsFile, edit: Callable[[str], str], data: bytes) -> bytes:
    """Apply `edit` to a file's content, and keep its encoding."""
    try:
        return edit(decode(data)).encode(encoding_of(data), "surrogateescape")
    except (ValueError, RecursionError) as error:
        raise SettingsError(f"{file.path} cannot be changed: {error}; correct this first") from error


def _missing_folders(path: Path) -> list[Path]:
    """Return the folders to create for a file, innermost first."""
    return [folder for folder in path.parents if not folder.exists()]


def _write(change: SettingsChange) -> None:
    """Replace or delete a file.

    Raises:
        SettingsError: another program has changed it since it was read.
    """
    try:
        current, _ = _read(change.path)
    except FileNotFoundError:
        current = None
    if current != change.before:
        raise SettingsError(f"another program has just changed {change.path}; run the command again")
    if change.after is not None and change.after == current and change.mode == change.mode_before:
        # There is nothing to write, but an interrupted run may have left its temporary file.
        with suppress(OSError):
            _temporary_path(change.path).unlink()
        return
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
    """Replace a file in one step, or overwrite it if it cannot be replaced, such as a single mounted file.

    After a crash, the temporary file remains until the next change.
    """
    temporary = _temporary_path(path)
    try:
        _replace_with(temporary, path, text, mode)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        if error.errno not in NOT_REPLACEABLE or not path.is_file():
            raise
        if stat.S_IMODE(path.stat().st_mode) != mode:
            path.chmod(mode)
        with path.open("r+b") as file:
            file.write(text)
            file.truncate()
            os.fsync(file.fileno())


def _temporary_path(path: Path) -> Path:
    return path.with_name(f".{path.name}.claudebench")


def _replace_with(temporary: Path, path: Path, text: bytes, mode: int) -> None:
    """Write `text` to `temporary`, sync it to disk, and rename it to `path`."""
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
