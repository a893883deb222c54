"""Finds what a failed command names, and the sandbox withholds. The output that it reads is hostile."""

from __future__ import annotations

import json
import os
import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from claudebench.base.machine.project import SandboxList, projects_file
from claudebench.base.machine.spelling import stored_path
from claudebench.errors import SettingsError
from claudebench.work.model import list_names
from claudebench.work.programs.sandbox.registry_settings import list_files_with_credentials
from claudebench.work.programs.sandbox.user_paths import REPLACED_FOLDERS, list_private_folders, read_user_mounts
from claudebench.work.programs.sandbox.variables import list_withheld

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.machine.project import Project
    from claudebench.client.records.change import CheckResult
    from claudebench.work.worktrees.directory import WorktreeDirectory

PATHS_TESTED = 100
PATHS_SHOWN = 5
PROBE_TIMEOUT_S = 30
LAST_RESORT = "As a last resort, pass --no-sandbox. Agents and the check then run with all your files and rights."
HOME_PREFIX = re.compile(r"(~|\$HOME|\$\{HOME\})(?=/)")
ABSOLUTE_PATH = re.compile(r"(?<=['\"])/[\w.@+/ -]{1,300}(?=['\"])|(?<![\w.-])/[\w.@+/-]{0,300}\w")
WRITE_ERROR = re.compile(r"read-only file system|EROFS", re.IGNORECASE)
LOGIN_ERROR = re.compile(r"(?<![\d.:])40[134]\b|unauthori[sz]ed|authenticat|ENEEDAUTH|credentials", re.IGNORECASE)
DANGEROUS_PATH = re.compile(
    r"""
    /\.(ssh|gnupg|aws|azure|kube|docker|claude|codex|gemini|copilot|netrc|password-store)\b
    | /\.(config|local|local/share)$
    | /(gh|tea|gcloud|keyrings|opencode)(/|$) | credentials
    | ^/run/(user|dbus|systemd|docker|podman|containerd)\b
    | /(docker|podman)\.sock$ | /(ssh-\w+|tmux-\d+|\.X11-unix)(/|$)
    """,
    re.VERBOSE,
)
"""Well-known places with keys, or with a socket that runs commands. An output must not get them recommended."""
DATABASE_SOCKET = re.compile(r"\.s\.PGSQL\.\d+|(mysqld?|mariadb|redis|valkey|mongodb)[\w.-]*\.sock")
SOCKET_RISK = "Agents and every check can then use your own service, such as your database, and change its data."
READ_RISK = "Agents and the repository's code can then read it."
WRITE_RISK = "All tasks and the check can then change it."


class WorktreeDifference(NamedTuple):
    """Something that the user's own runs have and a worktree lacks.

    Args:
        fact: a sentence that names it.
        risk: what the user accepts by sharing it.
        entry: the entry of `setting` that shares it; '' if it must not be shared.
        is_offered: whether one key shares it. A hostile output can name any path or variable, so the user must type
            most entries.
    """

    fact: str
    risk: str = ""
    entry: str = ""
    setting: SandboxList = SandboxList.READ
    is_offered: bool = False

    def describe(self, main_checkout: Path) -> str:
        """Return the fact, and the setting that removes the difference."""
        if not self.entry:
            return self.fact
        entry = json.dumps(self.entry, ensure_ascii=False)
        return f"{self.fact} To share it, add {entry} to {self.setting} {_name_table(main_checkout)}. {self.risk}"

    def add_to(self, project: Project) -> Project:
        """Return a project that has the entry."""
        return replace(project, **{self.setting.value: (*getattr(project, self.setting), self.entry)})


async def find_withheld(files: WorktreeDirectory, failure: CheckResult) -> list[WorktreeDifference]:
    """Return the paths and variables that a failure names, and that the worktree's sandbox withholds."""
    project = files.project
    main_checkout = files.checkout.main
    text = f"{failure.command}\n{failure.output}"
    hidden = await _select_hidden(files, _find_paths(text, main_checkout))
    withheld = [_describe_hidden(path) for path in hidden]

    write_errors = "\n".join(filter(WRITE_ERROR.search, text.splitlines()))
    for path in _find_paths(write_errors, main_checkout)[:PATHS_SHOWN]:
        # Any other read-only path belongs to a tool that the user also runs outside the sandbox.
        entry = _shorten(path) if _is_shared(path, project) and not is_dangerous(path) else ""
        withheld.append(
            WorktreeDifference(f"{path} is read-only in the sandbox.", WRITE_RISK, entry, SandboxList.WRITE)
        )

    words = set(re.findall(r"\w+", text))
    for name in list_withheld(os.environ, project.sandbox_variables):
        if name in words:
            fact = f"The sandbox withholds the variable {name}, which may hold a secret."
            withheld.append(WorktreeDifference(fact, READ_RISK, name, SandboxList.VARIABLES))

    if LOGIN_ERROR.search(text):
        for path in _list_registry_files(project):
            fact = f"The sandbox withholds the registry credentials in {path}."
            withheld.append(WorktreeDifference(fact, READ_RISK, _shorten(path)))
    return [item if can_share(item, project, main_checkout) else WorktreeDifference(item.fact) for item in withheld]


def can_share(difference: WorktreeDifference, project: Project, main_checkout: Path) -> bool:
    """Return whether a difference has an entry with which a sandbox still starts."""
    if not difference.entry:
        return False
    try:
        read_user_mounts(difference.add_to(project), main_checkout)
    except SettingsError:
        return False
    return True


def advise_without_clue(project: Project, main_checkout: Path) -> str:
    """Return the candidates and the settings for a failure that names nothing that the sandbox withholds."""
    lines = []
    if variables := list_withheld(os.environ, project.sandbox_variables):
        lines.append(f"Withheld variables: {list_names(variables)}")
    if registry_files := _list_registry_files(project):
        lines.append(f"Registry credentials are withheld from: {list_names(list(map(_shorten, registry_files)))}")
    lines.append(f"Add what it needs to sandbox_read, sandbox_write or sandbox_variables {_name_table(main_checkout)}.")
    return "\n".join(lines)


def is_dangerous(path: Path) -> bool:
    """Return whether a path is, or leads to, a well-known place with keys."""
    return any(DANGEROUS_PATH.search(str(spelling)) for spelling in (path, path.resolve()))


def is_private(path: Path, main_checkout: Path) -> bool:
    """Return whether a path leads into or around ClaudeBench's own folders, or to one that a sandbox replaces."""
    real = Path(os.path.realpath(path))
    private = [*list_private_folders(main_checkout), Path("/proc")]
    overlaps = any(real.is_relative_to(folder) or folder.is_relative_to(real) for folder in private)
    return overlaps or str(real) in REPLACED_FOLDERS


def _describe_hidden(path: Path) -> WorktreeDifference:
    if is_dangerous(path):
        return WorktreeDifference(f"The sandbox hides {path}, because it gives access to your keys or your machine.")
    if path.is_socket():
        # Other sockets, such as Docker's, can give a client control of the machine.
        is_offered = bool(DATABASE_SOCKET.fullmatch(path.resolve().name))
        fact = f"The sandbox hides the socket {path}."
        return WorktreeDifference(fact, SOCKET_RISK, _shorten(path), is_offered=is_offered)
    return WorktreeDifference(f"The sandbox hides {path}.", READ_RISK, _shorten(path))


def _name_table(main_checkout: Path) -> str:
    return f"under [{json.dumps(stored_path(str(main_checkout)), ensure_ascii=False)}] in {_shorten(projects_file())}"


def _find_paths(text: str, main_checkout: Path) -> list[Path]:
    """Return the paths in a text that exist here and that the settings can name. A new file stands for its folder."""
    paths = []
    for name in dict.fromkeys(ABSOLUTE_PATH.findall(HOME_PREFIX.sub(lambda _: str(Path.home()), text))):
        path = Path(os.path.normpath("/" + name.lstrip("/")))
        if not os.access(path, os.F_OK):
            path = path.parent
        if os.access(path, os.F_OK) and not is_private(path, main_checkout):
            paths.append(path)
    return list(dict.fromkeys(paths))[:PATHS_TESTED]


async def _select_hidden(files: WorktreeDirectory, paths: Sequence[Path]) -> list[Path]:
    """Return the first few of these paths that the worktree's sandbox lacks."""
    if not paths:
        return []
    script = "\n".join(f"test -e {shlex.quote(str(path))} || echo {index}" for index, path in enumerate(paths))
    environment = {**files.environment, "PWD": str(files.path)}
    probe = await files.run_shell(script, environment, PROBE_TIMEOUT_S, lambda _: None)
    return [path for index, path in enumerate(paths) if str(index) in probe.output.split()][:PATHS_SHOWN]


def _list_registry_files(project: Project) -> list[Path]:
    return [path for path in list_files_with_credentials(os.environ) if not _is_shared(path, project)]


def _is_shared(path: Path, project: Project) -> bool:
    return any(path.is_relative_to(Path(entry).expanduser()) for entry in project.sandbox_read)


def _shorten(path: Path) -> str:
    return f"~/{path.relative_to(Path.home())}" if path.is_relative_to(Path.home()) else str(path)
