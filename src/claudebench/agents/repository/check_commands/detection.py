"""Guesses a project's commands from its files: the standard commands of each ecosystem, whatever CI runs.

The files can be hostile, so they only select among fixed commands, and add only plain names to them (`SAFE_NAME`).
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.repository.check_commands import python_commands, standard_commands
from claudebench.agents.repository.check_commands.folder import BoundedReader, CommandSteps, ProjectFolder

if TYPE_CHECKING:
    from pathlib import Path

LANGUAGES = {
    "node": standard_commands.detect_node,  # first, because other languages embed or serve what it builds
    "python": python_commands.detect,
    "rust": standard_commands.detect_cargo,
    "go": standard_commands.detect_go,
    "java": standard_commands.detect_java,
    "ruby": standard_commands.detect_ruby,
    "php": standard_commands.detect_composer,
    "dotnet": standard_commands.detect_dotnet,
    "c": standard_commands.detect_cmake,
    "make": standard_commands.detect_make,
}
SUBPROJECTS = ("*", "packages/*", "apps/*", "services/*", "libs/*")
INDEPENDENT_PROJECT_FILES = ("go.mod", "Cargo.lock", "uv.lock", "poetry.lock", *standard_commands.NODE_LOCKS)
"""Files that show that a parent project in the same language does not run a folder's tests."""
SUBFOLDERS_MAX = 100
PROJECTS_MAX = 8
AUXILIARY_FOLDER = re.compile(
    r"(.*[-_.])?(docs?|documentation|website|examples?|samples?|demos?|templates?|playground|bench(es|marks?)?|fuzz"
    r"|tests?|testing|testdata|spec|fixtures|e2e|scripts|tools|hack|contrib)"
    r"|vendor|(third|3rd)[-_]?party|external|deps|node_modules|venv|build|dist",
    re.IGNORECASE,
)


class ProposedCommands(NamedTuple):
    """Commands for a new worktree, and the names of the files that suggest them. All are '' if nothing was found."""

    setup: str = ""
    check: str = ""
    source: str = ""
    run: str = ""


class _DetectedProject(NamedTuple):
    folder: ProjectFolder
    language: str
    steps: CommandSteps


def propose(top: Path, directory: str = "") -> ProposedCommands:
    """Propose commands that run in `directory`, a folder relative to the checkout's `top`."""
    root = ProjectFolder(BoundedReader(top))
    start = root.enter(directory)
    projects = _detect_with_subprojects(start) or _detect_with_subprojects(start, allow_last_resort=True)
    if not projects or len(projects) > PROJECTS_MAX:  # a check of only some projects would pass for the others
        return ProposedCommands()

    setup = []
    check = []
    run = ""
    sources = []
    if root.read(".gitmodules"):  # submodules are empty in a new worktree
        setup.append("git submodule update --init --recursive")
    for folder, _, steps in projects:
        if steps.setup:
            setup.append(_join_steps(steps.setup, steps.workspace or folder, start))
        check.append(_join_steps(steps.check, folder, start))
        if steps.run:  # the folder's own project comes last, and so wins
            run = _join_steps([steps.run], folder, start)
        sources.append(str(folder.path / steps.source))
    # The packages of a workspace have the same setup.
    return ProposedCommands(" && ".join(dict.fromkeys(setup)), " && ".join(check), ", ".join(sources), run)


def find_project_directory(top: Path, subdirectory: str) -> str:
    """Return the nearest project with tests at or above `subdirectory`, or '' for the top directory."""
    start = ProjectFolder(BoundedReader(top)).enter(subdirectory)
    for folder in (start, *start.parents):
        is_auxiliary = any(map(AUXILIARY_FOLDER.fullmatch, folder.path.parts))
        if folder.parents and not is_auxiliary and _detect(folder):
            return str(folder.path)
    return ""


def _detect(folder: ProjectFolder, *, allow_last_resort: bool = False) -> list[_DetectedProject]:
    """Return a project for each language in a folder, or else one for its Makefile."""
    projects: list[_DetectedProject] = []
    for language, detect in LANGUAGES.items():
        steps = None if language == "make" and projects else detect(folder)
        if steps and (allow_last_resort or not steps.is_last_resort):
            projects.append(_DetectedProject(folder, language, steps))
    return projects


def _detect_with_subprojects(start: ProjectFolder, *, allow_last_resort: bool = False) -> list[_DetectedProject]:
    """Return a folder's subprojects that its own tests do not cover, followed by its own projects."""
    own = _detect(start, allow_last_resort=allow_last_resort)
    covered = {project.language for project in own}
    if own:
        covered |= {"make", "c"}  # these are normally a part of the parent's build
    folders = [start.enter(name) for name in start.find(*SUBPROJECTS) if start.find(f"{name}/*")]
    subprojects = []
    for folder in folders[:SUBFOLDERS_MAX]:
        if AUXILIARY_FOLDER.fullmatch(folder.path.name):
            continue
        is_independent = any(map(folder.has_committed, INDEPENDENT_PROJECT_FILES))
        found = _detect(folder, allow_last_resort=allow_last_resort)
        uncovered = [project for project in found if is_independent or project.language not in covered]
        subprojects += [project for project in uncovered if folder.has_committed(project.steps.source)]
    return subprojects + own


def _join_steps(commands: list[str], folder: ProjectFolder, start: ProjectFolder) -> str:
    """Return a shell command, to be run in `start`, that runs the commands in `folder` until one fails."""
    line = " && ".join(commands)
    if folder is start:
        return line
    path = os.path.relpath(f"/{folder.path}", f"/{start.path}")
    return f"(cd {path} && {line})"
