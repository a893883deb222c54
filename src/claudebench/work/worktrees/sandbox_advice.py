"""Turns a failure in the sandbox into lines for `projects.toml`. The output that it reads is hostile."""

from __future__ import annotations

import json
import os
import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.project import projects_file
from claudebench.base.machine.spelling import stored_path
from claudebench.work.model import list_names
from claudebench.work.programs.sandbox.network.refusals import ALLOW_COMMAND
from claudebench.work.programs.sandbox.registry_settings import list_files_with_credentials
from claudebench.work.programs.sandbox.user_paths import REPLACED_FOLDERS, list_private_folders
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
    """,
    re.VERBOSE,
)
"""Well-known places with keys, or with a socket that runs commands. An output must not get them recommended."""


class SandboxClues(NamedTuple):
    """What a failed command or its output names, and the sandbox withholds. `refused` has the gate's entries."""

    hidden: list[Path]
    read_only: list[Path]
    variables: list[str]
    registry_files: list[Path]
    refused: list[str]


async def find_clues(
    files: WorktreeDirectory, project: Project, failure: CheckResult, refused: Sequence[str] = ()
) -> SandboxClues:
    """Return the clues in a failure. The worktree's sandbox shows which paths are hidden."""
    text = f"{failure.command}\n{failure.output}"
    write_errors = "\n".join(filter(WRITE_ERROR.search, text.splitlines()))
    words = set(re.findall(r"\w+", text))
    return SandboxClues(
        hidden=await _select_hidden(files, _find_paths(text, files.checkout.main)),
        read_only=_find_paths(write_errors, files.checkout.main)[:PATHS_SHOWN],
        variables=[name for name in list_withheld(os.environ, project.sandbox_variables) if name in words],
        registry_files=_list_registry_files(project) if LOGIN_ERROR.search(text) else [],
        refused=list(refused),
    )


def write_advice(clues: SandboxClues, project: Project, main_checkout: Path) -> str:
    """Return what the sandbox withholds, the settings that would provide it, and the last resort."""
    dangerous = [path for path in clues.hidden if _is_dangerous(path)]
    # Without any clue, each withheld variable is a candidate. Beside a clue, the list would only distract.
    variables = clues.variables if any(clues) else list_withheld(os.environ, project.sandbox_variables)
    withheld = {
        "Hidden in the sandbox": [_shorten(path) for path in clues.hidden if path not in dangerous],
        "Hidden, because it gives access to your keys or your machine": list(map(_shorten, dangerous)),
        "Read-only in the sandbox": list(map(_shorten, clues.read_only)),
        "Refused hosts and ports": clues.refused,
        "Withheld variables": variables,
        "Registry credentials are withheld from": list(map(_shorten, _list_registry_files(project))),
    }
    lines = [f"{heading}: {list_names(names)}" for heading, names in withheld.items() if names]
    table = f"[{json.dumps(stored_path(str(main_checkout)), ensure_ascii=False)}] in {_shorten(projects_file())}"
    if settings := _propose_settings(clues, project):
        lines += [f"If agents may have this too, set it under {table}:", *settings]
    if clues.refused:
        command = f"{ALLOW_COMMAND} {shlex.join(clues.refused)}"
        lines.append(f"If all tasks may reach these, and none is your development server, type: {command}")
    elif not settings:
        lines.append(f"Add what it needs to sandbox_read, sandbox_write or sandbox_variables, under {table}.")
    lines.append(LAST_RESORT)
    return "\n".join(lines)


def _propose_settings(clues: SandboxClues, project: Project) -> list[str]:
    """Return a complete line for each list that needs more entries."""
    readable = [path for path in clues.hidden if not _is_dangerous(path)] + clues.registry_files
    # Any other read-only path belongs to a tool that the user also runs outside the sandbox.
    writable = [path for path in clues.read_only if _is_shared(path, project)]
    additions = (
        ("sandbox_read", project.sandbox_read, list(map(_shorten, readable))),
        ("sandbox_write", project.sandbox_write, list(map(_shorten, writable))),
        ("sandbox_variables", project.sandbox_variables, clues.variables),
    )
    return [f"  {key} = {json.dumps([*old, *new], ensure_ascii=False)}" for key, old, new in additions if new]


def _find_paths(text: str, main_checkout: Path) -> list[Path]:
    """Return the paths in a text that exist here and that the settings can name. A new file stands for its folder."""
    private = [*list_private_folders(main_checkout), Path("/proc")]
    paths = []
    for name in ABSOLUTE_PATH.findall(HOME_PREFIX.sub(lambda _: str(Path.home()), text)):
        path = Path(os.path.normpath("/" + name.lstrip("/")))
        if not os.access(path, os.F_OK):
            path = path.parent
        real = Path(os.path.realpath(path))
        is_private = any(real.is_relative_to(folder) or folder.is_relative_to(real) for folder in private)
        if os.access(path, os.F_OK) and not is_private and str(real) not in REPLACED_FOLDERS:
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


def _is_dangerous(path: Path) -> bool:
    return any(DANGEROUS_PATH.search(str(spelling)) for spelling in (path, path.resolve()))


def _shorten(path: Path) -> str:
    return f"~/{path.relative_to(Path.home())}" if path.is_relative_to(Path.home()) else str(path)
