"""The paths that the user opens to the sandbox with `sandbox_read` and `sandbox_write`."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.setup.settings_files import user_folder
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.machine.data_dir import default_data_dir
from claudebench.base.machine.project import projects_file
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox.admission import FileAdmission
from claudebench.work.programs.sandbox.file_tree import list_entries
from claudebench.work.programs.sandbox.policy import Mount
from claudebench.work.programs.sandbox.registry_settings import expand_path

if TYPE_CHECKING:
    from claudebench.base.machine.project import SandboxSettings

REPLACED_FOLDERS = frozenset({"/", "/dev", "/proc", "/run", "/tmp"})  # noqa: S108 - only compared
OTHER_LOGIN_FOLDERS = ("~/.local/share/opencode", "$CLAUDE_SECURESTORAGE_CONFIG_DIR")
"""Where a coding agent keeps its login, if that is not beside its settings."""
NEIGHBOUR = re.compile(r"\.\./(\w[\w.@+-]*)/?")
WORKTREE_NAME = re.compile(r"(check|scratch|(.*-)?t-\d+)(-\d+)?|.*\.worktrees", re.IGNORECASE)

_data_dirs: set[Path] = set()


def hide_data_dir(folder: Path) -> None:
    """Hide a data directory other than the default one from every sandbox that this process starts from now on."""
    _data_dirs.add(folder.resolve())


def list_private_folders(checkout: Path) -> list[Path]:
    """Return the real paths of ClaudeBench's data and settings, and of a main checkout's `.git` and worktrees."""
    folders = (default_data_dir(), projects_file().parent, projects_file(), checkout / ".git", f"{checkout}.worktrees")
    return [Path(os.path.realpath(folder)) for folder in folders] + sorted(_data_dirs)


def list_lasting_paths(project: SandboxSettings) -> tuple[str, ...]:
    """Return the paths at which a sandbox can change the user's files: `sandbox_write`, and the agents' logins."""
    paths = [expand_path(entry, os.environ) for entry in OTHER_LOGIN_FOLDERS]
    paths += [Path(os.path.expanduser(entry)) for entry in project.sandbox_write]  # noqa: PTH111 - never raises
    paths += [user_folder(agent, Path.home()) for agent in KNOWN_AGENTS]
    absolute = [path for path in paths if path.is_absolute()]
    return tuple(sorted({*map(os.path.normpath, absolute), *map(os.path.realpath, absolute)}))


def create_admission(project: SandboxSettings, checkouts: tuple[Path, ...]) -> FileAdmission:
    """Return the admission of a repository's sandboxes. The main checkout comes first."""
    folders = (f"{checkouts[0]}.worktrees", *map(os.path.expanduser, project.sandbox_write))
    return FileAdmission(checkouts, writable=tuple(Path(os.path.realpath(folder)) for folder in folders))


def is_in_checkout(entry: str) -> bool:
    """Return whether an entry of `sandbox_read` is relative to the checkout. It then allows a copy, and no mount."""
    parts = Path(entry).parts
    return bool(parts) and not entry.startswith(("/", "~")) and ".." not in parts


def locate_neighbour(entry: str, checkout: Path) -> Mount | None:
    """Return the folder that an entry such as `../shared` names, and its place beside the worktrees.

    Return None for any other entry, and for a name that a worktree may need.
    """
    match = NEIGHBOUR.fullmatch(entry)
    if not match or WORKTREE_NAME.fullmatch(match[1]):
        return None
    return Mount(checkout.with_name(match[1]), Path(f"{checkout}.worktrees", match[1]))


def read_user_mounts(project: SandboxSettings, checkout: Path) -> list[Mount]:
    """Return the mounts for the user's two lists. Raises `SettingsError` for a path that cannot be used."""
    admission = create_admission(project, (checkout,))
    readable = [entry for entry in project.sandbox_read if not is_in_checkout(entry)]
    mounts = []
    for setting, entries in (("sandbox_read", readable), ("sandbox_write", project.sandbox_write)):
        for entry in entries:
            path = Path(os.path.expanduser(entry))  # noqa: PTH111 - pathlib raises for an unknown user
            mount = Mount(path, path, is_writable=setting == "sandbox_write")
            if not mount.is_writable:
                mount = locate_neighbour(entry, checkout) or mount
            if problem := _find_problem(mount, checkout, admission):
                raise SettingsError(f"{entry!r} in {setting} of {projects_file()} {problem}")
            # The sandbox's own folders are at these two paths, so the user's entries appear inside them.
            is_replaced = path.resolve() in {Path.home().resolve(), (Path.home() / ".cache").resolve()}
            mounts += list_entries(mount) if is_replaced else [mount]
    return mounts


def _find_problem(mount: Mount, checkout: Path, admission: FileAdmission) -> str:
    if not mount.source.is_absolute():
        return "is a relative path; begin it with / or ~/"
    if not os.path.exists(mount.source):  # noqa: PTH110 - pathlib raises for some paths
        return "does not exist; create it, or remove it from the list"
    file = admission.admit(mount.source)
    if not file:
        return "leads through a link that the repository or a sandbox controls; name the link's target instead"
    path = file.real
    private = list_private_folders(checkout)
    if str(path) in REPLACED_FOLDERS or path in {checkout, *private}:
        return "cannot be shared as a whole; name the paths in it that programs need"
    if mount.is_writable:
        for folder in (*private, (Path.home() / ".cache").resolve()):
            if folder.is_relative_to(path) or (folder in private and path.is_relative_to(folder)):
                return f"would let programs change {folder}; name only the folder that they need"
    return ""
