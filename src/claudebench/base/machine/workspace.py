"""Finds a directory's workspace, which is determined by its Git repository.

The name is the one that the user chose, else it consists of the repository's name and a hash of its `origin` URL, or of
its path if it has none. Worktrees and all clones of one origin share one workspace. A folder that is renamed or moved
keeps its workspace, because its clone id is no longer at the recorded path. A copy gets an id of its own.

A name in `claudebench.toml` is only a suggestion until the user confirms it with `join_workspace`. Even a name that is
unknown on this machine can have tasks on a server, or get some later. The user's `workspaces.json` records the choices.
"""

from __future__ import annotations

import errno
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

from claudebench.base.machine.clone_id import assign_clone_id, may_assign_clone_id, read_clone_id
from claudebench.base.machine.file_locks import try_to_lock
from claudebench.base.machine.repository import SMALL_FILE_BYTES, FoundRepository, find_repository, read_start
from claudebench.errors import Conflict, SettingsError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

NAMES_MAX = 1000
LOCK_WITHIN_S = 1.0

WORKSPACE = re.compile(r"[a-z0-9-]{1,40}\Z")
WORKSPACE_RULE = "use up to 40 lowercase letters, digits and hyphens"
# Hash lengths in a name. An attacker can craft an origin with a colliding short hash; it then gets the long one.
SHORT_HASH = 6
LONG_HASH = 16
_HASH = re.compile(r"-([0-9a-f]{6}|[0-9a-f]{16})\Z")
NAMES_SHOWN = 5
EXACT = "."
"""A suffix for a workspace name in a URL. It stops the server from expanding the name as an abbreviation."""


class KnownClone(NamedTuple):
    """Where a clone was last seen, and its workspace there.

    `moved_from` is its earlier path, until its table in `projects.toml` has followed.
    """

    path: str
    git_directory: str
    workspace: str
    moved_from: str = ""


class SavedWorkspaceNames(NamedTuple):
    """The content of `workspaces.json`. It refers to repositories and directories by `FoundRepository.id`."""

    owners: dict[str, str]  # name -> the first repository that used it
    joined: dict[str, str]  # repository, or a suggestion in its subdirectory -> the name that the user chose
    latest: dict[str, str]  # main directory -> its last known name, used to report a change to the user
    clones: dict[str, KnownClone]  # by clone id


def read_names() -> SavedWorkspaceNames:
    """Return the saved names, or none if the file is missing or damaged."""
    try:
        content = json.loads(names_file().read_text(encoding="utf-8"))
        owners = dict(content["owners"])
        clones = {clone_id: KnownClone(*fields) for clone_id, fields in dict(content.get("clones", ())).items()}
        return SavedWorkspaceNames(owners, dict(content["joined"]), dict(content.get("latest", ())), clones)
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        return SavedWorkspaceNames(owners={}, joined={}, latest={}, clones={})


@contextmanager
def change_names() -> Iterator[SavedWorkspaceNames]:
    """Lock and read the saved names, then save the block's changes. Each table keeps its newest `NAMES_MAX` entries."""
    path = names_file()
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.with_suffix(".lock").open("w") as lock:
        _lock(lock)
        names = read_names()
        yield names
        newest = {field: dict(list(table.items())[-NAMES_MAX:]) for field, table in names._asdict().items()}
        temporary = path.with_suffix(".new")
        temporary.write_text(json.dumps(newest, indent=1), encoding="utf-8")
        temporary.replace(path)


def _lock(file: IO[str]) -> None:
    """Lock a file. Any program of the user can hold it for ever, so this fails after a second."""
    until_s = monotonic() + LOCK_WITHIN_S
    while not try_to_lock(file):
        if monotonic() > until_s:
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
        sleep(0.01)


def names_file() -> Path:
    """Return the path of `workspaces.json`, which is beside the user's settings."""
    folder = os.environ.get("XDG_CONFIG_HOME", "")  # not from `claudebench.base.settings`, which takes 20 ms to import
    if not os.path.isabs(folder):
        folder = os.path.expanduser("~/Library/Application Support" if sys.platform == "darwin" else "~/.config")
    # Without a home, `~` stays, and a repository could contain a folder of that name. /dev/null/~ cannot exist.
    return Path("/dev/null", folder, "claudebench", "workspaces.json")


class WorkspaceChoice(NamedTuple):
    """The workspace of a directory, '' outside a repository, and notes for the user about what was ignored.

    The notes quote text from the repository, which can contain control characters.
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
    """Map each workspace to its short name, which is its name without the final hash.

    Workspaces that share a short name keep their full names, so that `expand_workspace` can map each result back.
    """
    short_names = {name: without_hash(name) for name in names}
    uses = Counter(short_names.values())
    return {name: short if uses[short] == 1 else name for name, short in short_names.items()}


def expand_workspace(name: str, known: Collection[str]) -> str:
    """Expand an abbreviation such as `shop` to the known workspace `shop-1a2b3c`. Return other names unchanged.

    Raises:
        Conflict: the abbreviation matches several workspaces.
    """
    if name in known:
        return name
    matches = sorted(full_name for full_name in known if full_name.startswith(name) and without_hash(full_name) == name)
    if len(matches) > 1:
        raise Conflict(f"several workspaces are called {name}; use one of these: {', '.join(matches[:NAMES_SHOWN])}")
    return matches[0] if matches else name


def as_exact(name: str) -> str:
    """Mark a workspace name for a URL, so that the server does not expand it as an abbreviation.

    Otherwise, a repository that names `bank` in its `claudebench.toml` could reach the workspace `bank-1a2b3c`.
    """
    return name + EXACT if name and not _HASH.search(name) else name


def find_workspace(directory: Path | str) -> str:
    """Return the workspace of an absolute path, '' outside a repository. Invalid files in the directory are ignored.

    It reads files and may wait for a lock, so an event loop should call it in a thread.

    The first call for a repository records it in `workspaces.json` as the name's owner.
    """
    repository = find_repository(directory)
    return _choose_workspace(repository).name if repository else ""


def find_workspace_and_notes(directory: Path | str) -> WorkspaceChoice:
    """Return the workspace of a directory like `find_workspace`, with notes about what was ignored.

    If a new `origin` or a copy has given the repository another workspace, the next call returns a note about it.
    """
    repository = find_repository(directory)
    if repository is None:
        return WorkspaceChoice(name="")
    with suppress(OSError):  # here and below: the repository or the user's settings may be read-only
        _separate_copy(repository)
    name, notes = _choose_workspace(repository)
    previous_name = _record_name_change(repository, name)
    with suppress(OSError):
        _remember_clone(repository)
    if not previous_name:
        return WorkspaceChoice(name, notes)
    cause = "the origin" if repository.address else "the folder or the origin"
    note = (
        f"{cause} of this repository has changed, so its workspace is {name}; to continue with its earlier tasks: "
        f"claudebench init --workspace {previous_name}"
    )
    return WorkspaceChoice(name, (*notes, note))


def join_workspace(directory: Path | str, name: str) -> None:
    """Use a workspace for the repository of a directory from now on, whatever its `claudebench.toml` names.

    If the file of a subdirectory suggests this name, the choice applies only there.

    Raises:
        SettingsError: the name is not valid, the directory is in no repository, or the choice cannot be saved.
    """
    if not is_workspace(name):
        raise SettingsError(f"the workspace {name[:60]!r} is not valid; {WORKSPACE_RULE}")
    repository = find_repository(directory)
    if repository is None:
        raise SettingsError(f"{directory} is in no Git repository; change to one, or set CLAUDEBENCH_WORKSPACE={name}")
    is_nested = repository.root not in {"", os.path.dirname(repository.project_file)}
    try:
        with change_names() as names:
            if is_nested and name == find_suggested_workspace(directory):
                names.joined[_suggestion_id(repository, name)] = name
            else:
                names.joined[repository.id] = name
                names.latest[repository.without_origin.id] = name
            names.owners.setdefault(name, repository.id)
    except OSError as error:
        raise SettingsError(f"{names_file()} cannot be written: {error.strerror}") from None


def find_suggested_workspace(directory: Path | str) -> str:
    """Return the name that a directory's `claudebench.toml` suggests, or ''. The user may not have confirmed it."""
    repository = find_repository(directory)
    name, _notes = _read_project_file(repository.project_file if repository else "")
    return name


def _suggestion_id(repository: FoundRepository, name: str) -> str:
    return f"{repository.id}/{name}"


def _choose_workspace(repository: FoundRepository) -> WorkspaceChoice:
    """Choose a repository's workspace, and record the repository as the owner of a new name.

    The order of preference is: a workspace that the user joined, a suggested name that it owns, a name with a hash.
    """
    wanted, notes = _read_project_file(repository.project_file)
    if not wanted and not repository.root:
        return WorkspaceChoice(name="", notes=notes)
    names = read_names()
    with suppress(OSError):
        if _find_move(repository, names):
            with change_names() as names:
                _follow_move(repository, names)
    if _suggestion_id(repository, wanted) in names.joined:
        return WorkspaceChoice(wanted, notes)
    # A repository may be saved under its canonical address, its origin's address as written, or its directory.
    as_written = repository._replace(identity=repository.address)
    directory_id = repository.without_origin.id
    if joined := names.joined.get(repository.id) or names.joined.get(as_written.id) or names.joined.get(directory_id):
        return WorkspaceChoice(joined, notes)
    if as_written.id in names.owners.values():  # keep a name that was assigned before the address was canonicalised
        repository = as_written
    name = _find_free_name(repository, wanted, names)
    is_owner = names.owners.get(name) == repository.id
    is_new_directory = name != wanted and directory_id not in names.latest
    if not is_owner or is_new_directory:
        with suppress(OSError), change_names() as names:  # in a sandbox, the file may be read-only
            name = _find_free_name(repository, wanted, names)  # another process may have taken it in the meantime
            names.owners[name] = repository.id
            if name != wanted:
                names.latest.setdefault(directory_id, name)
    if wanted in {"", name}:
        return WorkspaceChoice(name, notes)
    note = (
        f"{repository.project_file} suggests the workspace {wanted}, but {name} is used until you confirm that this "
        f"repository may read and change its tasks: claudebench init --workspace {wanted}"
    )
    return WorkspaceChoice(name, (*notes, note))


def _find_free_name(repository: FoundRepository, wanted: str, names: SavedWorkspaceNames) -> str:
    """Return `wanted` if the repository owns it already, else its name with the short hash if free, else the long."""
    short = _name_with_hash(repository, SHORT_HASH)
    long = _name_with_hash(repository, LONG_HASH)
    own_ids = {repository.id, repository.without_origin.id}
    if wanted == long or names.owners.get(wanted) in own_ids:
        return wanted
    if short not in names.owners or names.owners[short] in own_ids:
        return short
    return long


def _name_with_hash(repository: FoundRepository, hash_chars: int) -> str:
    """Return a valid workspace name made of the repository's name and hash, such as `shop-1a2b3c`."""
    base_name = os.path.basename(repository.identity).lower()[:100]
    slug = re.sub(r"[^a-z0-9]+", "-", base_name).strip("-")
    slug = slug[: 39 - hash_chars].rstrip("-") or "repository"  # 40 characters with the hyphen and the hash
    return f"{slug}-{repository.id[:hash_chars]}"


def _record_name_change(repository: FoundRepository, name: str) -> str:
    """Save a directory's new hashed workspace name. Return the previous name if a new origin changed it, or else ''."""
    directory_id = repository.without_origin.id
    if not _HASH.search(name) or read_names().latest.get(directory_id, name) == name:
        return ""
    with suppress(OSError), change_names() as names:
        previous_name = names.latest.get(directory_id, name)
        names.latest[directory_id] = name
        was_joined = name in (names.joined.get(repository.id), names.joined.get(directory_id))
        return "" if previous_name == name or was_joined else previous_name
    return ""


def _remember_clone(repository: FoundRepository) -> None:
    """Record a clone's place and workspace, so that it is recognised after a move."""
    git_directory = repository.git_directory
    if not may_assign_clone_id(git_directory):
        return
    clone_id = assign_clone_id(git_directory)
    names = read_names()
    known = names.clones.get(clone_id)
    workspace = names.latest.get(repository.without_origin.id, "")
    if known and (known.workspace == workspace or known.git_directory != git_directory):
        return
    with change_names() as names:
        known = names.clones.get(clone_id) or KnownClone(repository.path, git_directory, workspace)
        names.clones[clone_id] = known._replace(workspace=workspace)


def _separate_copy(repository: FoundRepository) -> None:
    """Give a copy of a folder its own clone id. The user then gets a note about the original's workspace."""
    clone_id = read_clone_id(repository.git_directory)
    known = read_names().clones.get(clone_id)
    if not known or read_clone_id(known.git_directory) != clone_id:
        return
    is_original = os.path.samefile(known.git_directory, repository.git_directory)  # a mount gives it a second path
    if is_original or not may_assign_clone_id(repository.git_directory):
        return
    with change_names() as names:
        assign_clone_id(repository.git_directory, replacing=clone_id)
        if known.workspace and not repository.address:
            names.latest.setdefault(repository.without_origin.id, known.workspace)


def _find_move(repository: FoundRepository, names: SavedWorkspaceNames) -> KnownClone | None:
    """Return the record of a clone that is no longer at its recorded place."""
    clone_id = read_clone_id(repository.git_directory)
    known = names.clones.get(clone_id)
    if not known or known.git_directory == repository.git_directory:
        return None
    return None if _read_id_at(known) == clone_id else known


def _read_id_at(known: KnownClone) -> str:
    """Return the id of the clone that is now at a recorded place, or ''. A link to another place does not count."""
    is_link = os.path.realpath(known.git_directory) != known.git_directory
    return "" if is_link else read_clone_id(known.git_directory)


def _follow_move(repository: FoundRepository, names: SavedWorkspaceNames) -> None:
    """Give a moved clone the names that were saved for its former path."""
    known = _find_move(repository, names)
    if not known:  # another process was faster
        return
    former_id = repository._replace(identity=known.path).id
    directory_id = repository.without_origin.id
    successor = names.clones.get(_read_id_at(known))
    if successor and successor.git_directory != known.git_directory:  # it has moved too, and has not been used there
        successor = None
    if not successor:
        for name, owner in names.owners.items():
            if owner == former_id:
                names.owners[name] = directory_id
        for table in (names.joined, names.latest):
            for key in [key for key in table if key.startswith(former_id)]:
                table[directory_id + key.removeprefix(former_id)] = table.pop(key)
    if known.workspace and not repository.address:
        names.latest[directory_id] = known.workspace
        # If a new repository at the former path already uses the workspace, the user decides whether both do.
        if not successor or successor.workspace != known.workspace:
            names.joined[directory_id] = known.workspace
    names.clones[read_clone_id(repository.git_directory)] = KnownClone(
        repository.path, repository.git_directory, known.workspace, moved_from=known.moved_from or known.path
    )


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
    settings.pop("work", None)  # `claudebench work` reads this table, from the target's commit
    workspace = settings.pop("workspace", "")
    if workspace != "" and not (isinstance(workspace, str) and is_workspace(workspace)):
        return "", (f"{path} is ignored: the workspace is not valid; {WORKSPACE_RULE}",)
    if not settings:
        return workspace, ()
    ignored = ", ".join(name[:40] for name in islice(settings, NAMES_SHOWN))
    more = f" and {len(settings) - NAMES_SHOWN} more" if len(settings) > NAMES_SHOWN else ""
    user_file = names_file().with_name("config.toml")
    note = f"ignored in {path}: {ignored}{more}; a project sets only workspace and [work]; put the rest in {user_file}"
    return workspace, (note,)
