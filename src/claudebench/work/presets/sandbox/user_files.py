"""Finds the files that the user's instructions, skills and hooks refer to, such as those in a dotfiles repository."""

from __future__ import annotations

import os
import re
import shlex
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.setup.json_settings import is_ours
from claudebench.work.presets.sandbox.needs import read_text
from claudebench.work.programs.sandbox.policy import Mount

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.work.presets.sandbox.needs import SandboxNeeds
    from claudebench.work.programs.sandbox.admission import FileAdmission

PATHS_MAX = 500
SEARCHED_FOLDERS_MAX = 2_000  # below each readable folder
UNSEARCHED_FOLDERS = {"node_modules", ".git", ".venv"}
SCRIPT_SUFFIXES = {".sh", ".bash", ".py", ".js", ".mjs", ".cjs", ".ts", ".rb", ".pl"}
ALWAYS_READABLE = ("/usr", "/bin", "/sbin", "/lib", "/etc", "/opt", "/proc")
_IMPORT = re.compile(r"(?<!\S)@(\S*[\w-])")
_CODE = re.compile(r"(?s)```.*?```|`[^`\n]*`")


def mount_user_files(needs: SandboxNeeds, admission: FileAdmission) -> list[Mount]:
    """Return read-only mounts for an agent's instructions, skills and scripts, and for the targets of links in them."""
    candidates = [_mount_in_place(path) for path in needs.readable]
    candidates += _mount_instructions(needs.instructions, admission.for_settings())
    candidates += map(_mount_in_place, _find_scripts(needs.hooks))
    private_folders = [folder.resolve() for folder in (Path.home(), *needs.folders)]
    mounts: list[Mount] = []
    for mount in islice(candidates, PATHS_MAX):  # the list grows during the loop
        readable = [*map(Path, ALWAYS_READABLE), *(other.target for other in mounts)]
        is_readable = any(map(mount.target.is_relative_to, readable))
        file = admission.admit(mount.source)
        if not file or is_readable:
            continue
        is_too_wide = any(folder.is_relative_to(file.real) for folder in private_folders)
        is_ordinary = os.access(file.real, os.R_OK) and (file.real.is_file() or file.real.is_dir())
        if is_ordinary and not is_too_wide:
            mounts.append(mount)
            candidates += _mount_link_targets(mount)
    return mounts


def _mount_in_place(path: Path) -> Mount:
    return Mount(path, path)


def _mount_instructions(files: Iterable[Path], admission: FileAdmission) -> list[Mount]:
    """Return mounts for files of instructions, and for all files that they import with `@path`, directly or not."""
    mounts = [_mount_in_place(file) for file in files]
    for mount in islice(mounts, PATHS_MAX):  # the list grows during the loop
        admitted = admission.admit(mount.source)
        if not admitted:  # the imports of a repository's file could name any of the user's files
            continue
        file = admitted.real
        for name in _IMPORT.findall(_CODE.sub("", read_text(file))):
            target = _join(mount.target.parent, name)
            # If the importing file is a link, the imported one can lie next to either end of it.
            source = next(filter(os.path.isfile, (_join(file.parent, name), target)), None)
            if source and all(other.target != target for other in mounts):
                mounts.append(Mount(source, target))
    return mounts


def _find_scripts(setting: object) -> Iterator[Path]:
    """Yield the scripts that a setting's commands name. Other files, such as one with a token, stay hidden."""
    if isinstance(setting, dict) and not is_ours(setting):
        yield from _find_scripts(list(setting.values()))
    elif isinstance(setting, list):
        for value in setting:
            yield from _find_scripts(value)
    elif isinstance(setting, str):
        with suppress(ValueError, OSError, RuntimeError):  # the text is not a command
            for word in shlex.split(setting):
                path = Path(os.path.expandvars(word.removeprefix("file://").rstrip(";"))).expanduser()
                is_script = path.suffix in SCRIPT_SUFFIXES or os.access(path, os.X_OK)
                if path.is_absolute() and path.is_file() and is_script:
                    yield path


def _mount_link_targets(mount: Mount) -> Iterator[Mount]:
    """Yield a mount for each link in a mounted folder, at the path to which the link points in the sandbox."""
    for folder, subfolders, files in islice(os.walk(mount.source), SEARCHED_FOLDERS_MAX):
        subfolders[:] = set(subfolders) - UNSEARCHED_FOLDERS
        entries = (Path(folder, name) for name in (*subfolders, *files))
        for link in filter(Path.is_symlink, entries):
            folder_inside = mount.target / link.parent.relative_to(mount.source)
            yield Mount(link, _join(folder_inside, str(link.readlink())))


def _join(folder: Path, name: str) -> Path:
    """Return the path that a name means in a folder, without following links."""
    return Path(os.path.normpath(folder / os.path.expanduser(name)))  # noqa: PTH111 - never raises
