"""The workspace of a directory: that of its Git repository.

The name is the one in `claudebench.toml`, else it consists of the repository's name and a hash of its `origin` URL, or
of its path if it has none. Worktrees and all clones of one origin share it.

A hostile repository could name the workspace of another one in `claudebench.toml` to read its tasks. Therefore a file
of the user records which repository uses which name, and a second one needs `join_workspace`.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import sys
from collections import Counter
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from time import monotonic, sleep
from typing import IO, TYPE_CHECKING, NamedTuple

from claudebench.errors import Conflict, SettingsError
from claudebench.machine.repository import SMALL_FILE_BYTES, Repository, find_repository, read_start

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

NAMES_MAX = 1000
LOCK_WITHIN_S = 1.0

WORKSPACE = re.compile(r"[a-z0-9-]{1,40}\Z")
WORKSPACE_RULE = "use up to 40 lowercase letters, digits and hyphens"
SHORT_HASH, LONG_HASH = 6, 16
"""Anyone can choose an origin whose short hash is that of another one. The second repository gets the long hash."""
_HASH = re.compile(r"-([0-9a-f]{6}|[0-9a-f]{16})\Z")
RESERVED = re.compile(r"(default|setup-check)\Z|member-|.*-([0-9a-f]{6}|[0-9a-f]{16})\Z")
"""Names that `claudebench.toml` cannot take without confirmation: those of the server, and those made of a hash."""
NAMES_SHOWN = 5
EXACT = "."
"""After a name in a URL, it prevents that the server takes it for a short one."""


class SavedWorkspaceNames(NamedTuple):
    """The workspace names of this user's repositories, which are given by their `id`."""

    owners: dict[str, str]  # name -> the first repository that used it
    joined: dict[str, str]  # repository -> the name that the user chose
    latest: dict[str, str]  # main directory -> its name, until a new one is reported to the user


def read_names() -> SavedWorkspaceNames:
    """Return the saved names, or none if the file is missing or damaged."""
    try:
        content = json.loads(names_file().read_text(encoding="utf-8"))
        return SavedWorkspaceNames(dict(content["owners"]), dict(content["joined"]), dict(content.get("latest", ())))
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        return SavedWorkspaceNames({}, {}, {})


@contextmanager
def change_names() -> Iterator[SavedWorkspaceNames]:
    """Save the changes that the block makes. Only the newest `NAMES_MAX` entries of each table are kept."""
    path = names_file()
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.with_suffix(".lock").open("w") as lock:
        _lock(lock)
        names = read_names()
        yield names
        newest = {field: dict(list(table.items())[-NAMES_MAX:]) for field, table in names._asdict().items()}
        written = path.with_suffix(".new")
        written.write_text(json.dumps(newest, indent=1), encoding="utf-8")
        written.replace(path)


def _lock(file: IO[str]) -> None:
    """Lock a file. Any program of the user can hold it for ever, so this fails after a second."""
    until_s = monotonic() + LOCK_WITHIN_S
    while True:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if monotonic() > until_s:
                raise
            sleep(0.01)
        else:
            return


def names_file() -> Path:
    """Return the path of the file, which is beside the user's settings."""
    folder = os.environ.get("XDG_CONFIG_HOME", "")  # not from `claudebench.settings`, which takes 20 ms to import
    if not os.path.isabs(folder):
        folder = os.path.expanduser("~/Library/Application Support" if sys.platform == "darwin" else "~/.config")
    # Without a home, `~` stays, and a repository could contain a folder of that name. /dev/null/~ cannot exist.
    return Path("/dev/null", folder, "claudebench", "workspaces.json")


class WorkspaceChoice(NamedTuple):
    """The workspace of a directory, '' outside a repository, and notes for the user about what was ignored.

    The notes contain text of the repository, which can hold control characters.
    """

    name: str
    notes: tuple[str, ...] = ()


def is_workspace(name: str) -> bool:
    """Return whether a text can be the name of a workspace."""
    return WORKSPACE.match(name) is not None


def without_hash(workspace: str) -> str:
    """Return the name of a workspace without the hash of its repository at the end."""
    return _HASH.sub("", workspace)


def shorten_workspaces(names: Iterable[str]) -> dict[str, str]:
    """Return the shortest name for each workspace that `expand_workspace` maps back to it."""
    short = {name: without_hash(name) for name in names}
    uses = Counter(short.values())
    return {name: each if uses[each] == 1 else name for name, each in short.items()}


def expand_workspace(name: str, known: Collection[str]) -> str:
    """Return the workspace that has this name, else the one that has it before its hash, else the name of a new one.

    Raises:
        Conflict: several have it before their hash.
    """
    if name in known:
        return name
    found = sorted(each for each in known if each.startswith(name) and without_hash(each) == name)
    if len(found) > 1:
        raise Conflict(f"several workspaces are called {name}; use one of these: {', '.join(found[:NAMES_SHOWN])}")
    return found[0] if found else name


def as_exact(name: str) -> str:
    """Return the name for a URL. Otherwise a repository could reach another one by naming it in `claudebench.toml`."""
    return name + EXACT if name and not _HASH.search(name) else name


def find_workspace(directory: Path | str) -> str:
    """Return the workspace of an absolute path, '' outside a repository. Invalid files in the directory are ignored.

    It reads files and may wait for a lock, so an event loop should call it in a thread.
    """
    repository = find_repository(directory)
    return _choose_workspace(repository).name if repository else ""


def find_workspace_and_notes(directory: Path | str) -> WorkspaceChoice:
    """Return the workspace of a directory like `find_workspace`, with notes about what was ignored.

    If the repository has a new `origin` and therefore a new workspace, the next call returns a note about it.
    """
    repository = find_repository(directory)
    if repository is None:
        return WorkspaceChoice("")
    name, notes = _choose_workspace(repository)
    if not (former := _replace_former_name(repository, name)):
        return WorkspaceChoice(name, notes)
    note = (
        f"the origin of this repository has changed, so its workspace is {name}; to go on with its earlier tasks: "
        f"claudebench init --workspace {former}"
    )
    return WorkspaceChoice(name, (*notes, note))


def join_workspace(directory: Path | str, name: str) -> None:
    """Use a workspace for the repository of a directory from now on, whatever its `claudebench.toml` names.

    Raises:
        SettingsError: the name is not valid, the directory is in no repository, or the choice cannot be saved.
    """
    if not is_workspace(name):
        raise SettingsError(f"the workspace {name[:60]!r} is not valid; {WORKSPACE_RULE}")
    repository = find_repository(directory)
    if repository is None:
        raise SettingsError(f"{directory} is in no Git repository; change to one, or set CLAUDEBENCH_WORKSPACE={name}")
    try:
        with change_names() as names:
            names.joined[repository.id] = names.latest[repository.without_origin.id] = name
            names.owners.setdefault(name, repository.id)
    except OSError as error:
        raise SettingsError(f"{names_file()} cannot be written: {error.strerror}") from None


def _choose_workspace(repository: Repository) -> WorkspaceChoice:
    wanted, notes = _read_project_file(repository.project_file)
    if not wanted and not repository.root:
        return WorkspaceChoice("", notes)
    names = read_names()
    as_written = repository._replace(identity=repository.address)
    place = repository.without_origin.id
    if joined := names.joined.get(repository.id) or names.joined.get(as_written.id) or names.joined.get(place):
        return WorkspaceChoice(joined, notes)
    if as_written.id in names.owners.values():  # it got its name before its other URLs counted as the same one
        repository = as_written
    name = _find_free_name(repository, wanted, names)
    if names.owners.get(name) != repository.id or (name != wanted and place not in names.latest):
        with suppress(OSError), change_names() as names:  # a sandbox may only read the file
            name = _find_free_name(repository, wanted, names)  # another process may have taken the first one
            names.owners[name] = repository.id
            if name != wanted:
                names.latest.setdefault(place, name)
    if wanted in {"", name}:
        return WorkspaceChoice(name, notes)
    note = (
        f"{repository.project_file} names the workspace {wanted}, which may belong to another repository, so {name} is "
        f"used; to join {wanted}: claudebench init --workspace {wanted}"
    )
    return WorkspaceChoice(name, (*notes, note))


def _find_free_name(repository: Repository, wanted: str, names: SavedWorkspaceNames) -> str:
    """Return the first name that no other repository has: the wanted one, else one with a hash."""
    short = _name_with_hash(repository, SHORT_HASH)
    long = _name_with_hash(repository, LONG_HASH)
    own_ids = {repository.id, repository.without_origin.id}
    # `--workspace bank` means bank-1a2b3c only until a workspace has exactly this name.
    shortened = {without_hash(name) for name, owner in names.owners.items() if owner not in own_ids} if wanted else ()
    is_reserved = RESERVED.match(wanted) or (wanted in shortened and wanted not in names.owners)
    may_take = wanted and (wanted in {short, long} or not is_reserved)
    for name in (wanted, short) if may_take else (short,):
        if names.owners.get(name, repository.id) in own_ids:
            return name
    return long


def _name_with_hash(repository: Repository, hash_chars: int) -> str:
    name = re.sub(r"[^a-z0-9]+", "-", os.path.basename(repository.identity).lower()[:100]).strip("-")
    return f"{name[: 39 - hash_chars].rstrip('-') or 'repository'}-{repository.id[:hash_chars]}"


def _replace_former_name(repository: Repository, name: str) -> str:
    """Save the workspace of a directory, and return the one that it had with another origin, else ''."""
    place = repository.without_origin.id
    if not _HASH.search(name) or read_names().latest.get(place, name) == name:
        return ""
    with suppress(OSError), change_names() as names:
        former = names.latest.get(place, name)
        names.latest[place] = name
        is_chosen = name in (names.joined.get(repository.id), names.joined.get(place))
        return "" if former == name or is_chosen else former
    return ""


def _read_project_file(path: str) -> tuple[str, tuple[str, ...]]:
    """Return the workspace that a project file names, '' if none, and notes about what is ignored in it."""
    if not path:
        return "", ()
    import tomli  # noqa: PLC0415 - few repositories have this file

    try:
        text = read_start(path)
        if len(text) == SMALL_FILE_BYTES:
            raise ValueError(f"it has {SMALL_FILE_BYTES} bytes or more")  # noqa: TRY301 - handled like invalid TOML
        settings = tomli.loads(text)
    except (OSError, ValueError, RecursionError) as error:  # RecursionError: arrays nested too deeply
        return "", (f"{path} is ignored: {error}",)
    workspace = settings.pop("workspace", "")
    if workspace != "" and not (isinstance(workspace, str) and is_workspace(workspace)):
        return "", (f"{path} is ignored: the workspace is not valid; {WORKSPACE_RULE}",)
    if not settings:
        return workspace, ()
    ignored = ", ".join(name[:40] for name in islice(settings, NAMES_SHOWN))
    more = f" and {len(settings) - NAMES_SHOWN} more" if len(settings) > NAMES_SHOWN else ""
    user_file = names_file().with_name("config.toml")
    note = f"ignored in {path}: {ignored}{more}; a project sets only the workspace, your settings belong in {user_file}"
    return workspace, (note,)
