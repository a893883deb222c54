"""The source code of a commit, with the packages that it needs, in a temporary folder.

`git archive` writes the files, so the repository of the user is only read and there is nothing to clean up in it.
"""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import sys
from dataclasses import dataclass
from importlib.metadata import distributions
from pathlib import Path
from typing import TYPE_CHECKING

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable

SOURCE = "src"
REQUIREMENTS = "requirements/runtime.txt"
EARLIER_REQUIREMENTS = "requirements.txt"  # as in commit 3bb029871, against which the speed is kept
PINS = "pins.txt"  # the copy of either file, beside the source


class CommitNotRunnable(SettingsError):
    """A commit cannot be measured."""


@dataclass(frozen=True, slots=True)
class CommitSource:
    """A commit of ClaudeBench. `python` is the interpreter that has its packages."""

    id: str
    subject: str
    source: Path
    python: Path

    def __str__(self) -> str:
        return f"{self.id[:9]} {self.subject}"


def load_commit(name: str | None, folder: Path, report: Callable[[str], None]) -> CommitSource:
    """Write the source of a commit into `folder`, and install its packages there if they are not those in use.

    Without a name, it is that of the working tree.

    Raises:
        CommitNotRunnable: there is no such commit, it is not one of ClaudeBench, or its packages cannot be installed.
    """
    no_repository = "this folder is not in a git repository; change to your clone of ClaudeBench"
    repository = _git("rev-parse", "--show-toplevel", error=no_repository)
    no_commit = f"there is no commit {name} here; if the clone is shallow, type: git fetch --unshallow"
    commit_id = _git("rev-parse", "--verify", "--end-of-options", f"{name or 'HEAD'}^{{commit}}", error=no_commit)
    subject = _git("log", "-1", "--format=%s", commit_id)
    if not name and _git("-C", repository, "status", "--porcelain", "--", SOURCE, REQUIREMENTS):
        commit_id = f"{commit_id}-dirty"
        subject = f"{subject} (with your uncommitted changes)"
    target = folder / commit_id
    if commit_id.endswith("-dirty"):
        shutil.copytree(Path(repository, SOURCE), target / SOURCE, ignore=shutil.ignore_patterns("__pycache__"))
        shutil.copy(Path(repository, REQUIREMENTS), target / PINS)
    elif not target.exists():
        _extract(repository, commit_id, target)
    python = _find_python(target / PINS, folder, report)
    # Where PYTHONDONTWRITEBYTECODE is set, each start would compile all modules again.
    _run(str(python), "-m", "compileall", "-q", str(target / SOURCE), error="its code cannot be compiled")
    return CommitSource(commit_id, "".join(filter(str.isprintable, subject)), target / SOURCE, python)


def _extract(repository: str, commit_id: str, target: Path) -> None:
    archive = target.with_suffix(".tar")
    missing = f"{commit_id[:9]} has no {SOURCE} and {REQUIREMENTS}; change to your clone of ClaudeBench"
    requirements = _git("-C", repository, "ls-tree", "--name-only", commit_id, REQUIREMENTS) or EARLIER_REQUIREMENTS
    _git("-C", repository, "archive", "-o", str(archive), commit_id, SOURCE, requirements, error=missing)
    target.mkdir()
    _run("tar", "-xf", str(archive), "-C", str(target), error="its files cannot be written")
    (target / requirements).rename(target / PINS)


def _find_python(requirements: Path, folder: Path, report: Callable[[str], None]) -> Path:
    """Return this interpreter if it has the pinned packages, or else that of a new environment."""
    pins = requirements.read_bytes()
    if _are_installed(pins.decode()):
        return Path(sys.executable)
    environment = folder / f"packages-{hashlib.sha256(pins).hexdigest()[:9]}"
    python = environment / "bin" / "python"
    if not environment.exists():
        report("installing the packages of another version")
        error = "the packages that it pins cannot be installed"
        _run(sys.executable, "-m", "venv", str(environment), error=error)
        _run(str(python), "-m", "pip", "install", "-q", "--require-hashes", "-r", str(requirements), error=error)
    return python


def _are_installed(pins: str) -> bool:
    installed = {canonicalize_name(each.name): each.version for each in distributions()}
    required = (Requirement(line.rstrip(" \\")) for line in pins.splitlines() if line[:1].isalnum())
    return all(
        each.specifier.contains(installed.get(canonicalize_name(each.name), "0"))
        for each in required
        if not each.marker or each.marker.evaluate()
    )


def _run(*command: str, error: str) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise CommitNotRunnable(
            f"the commit cannot be measured, because {error}: {(result.stdout + result.stderr)[-1000:]}"
        )


def _git(*arguments: str, error: str = "") -> str:
    result = subprocess.run(("git", *arguments), capture_output=True, text=True, check=False)
    if result.returncode:
        raise CommitNotRunnable(error or result.stderr)
    return result.stdout.strip()
