"""Proposes a project's setup and check from its files.

The files can be hostile, so they only select among fixed commands. The only text that they add to a command is a
plain name, such as a folder's or a dependency group's (`SAFE_NAME`).

Each language with tests adds its commands, and so do subprojects such as `frontend` that these do not cover.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.repository.check_commands import node_commands, python_commands, standard_commands
from claudebench.agents.repository.check_commands.folder import BoundedReader, CommandSteps, ProjectFolder

if TYPE_CHECKING:
    from pathlib import Path

LANGUAGES = {
    "node": node_commands.detect,  # first, because other languages embed or serve what it builds
    "python": python_commands.detect,
    "rust": standard_commands.detect_cargo,
    "go": standard_commands.detect_go,
    "java": standard_commands.detect_java,
    "ruby": standard_commands.detect_ruby,
    "php": standard_commands.detect_composer,
    "dotnet": standard_commands.detect_dotnet,
    "c": standard_commands.detect_cmake,
}
SUBPROJECTS = ("*", "packages/*", "apps/*", "services/*", "libs/*")
INDEPENDENT_PROJECT_FILES = ("go.mod", "Cargo.lock", "uv.lock", "poetry.lock", *node_commands.LOCK_FILES)
"""Files that show that a parent project in the same language does not run a folder's tests."""
SUBFOLDERS_MAX = 100
PROJECTS_MAX = 8
AUXILIARY_FOLDER = re.compile(
    r"(.*[-_.])?(docs?|documentation|website|examples?|samples?|demos?|templates?|playground|bench(es|marks?)?|fuzz"
    r"|tests?|testing|testdata|spec|fixtures|e2e|scripts|tools|hack|contrib)"
    r"|vendor|(third|3rd)[-_]?party|external|deps|node_modules|venv|build|dist",
    re.IGNORECASE,
)
LINTER = re.compile(
    r"(?<![\w.])(mypy|pyright|pyrefly|ty check|ruff|flake8|pylint|black|eslint|prettier|biome|clang-format|clang-tidy"
    r"|golangci-lint|clippy|rubocop|phpstan|shellcheck)(?![\w.])"
)


class ProposedCommands(NamedTuple):
    """Commands for a new worktree, and the names of the files that suggest them. All are '' if no tests were found."""

    setup: str = ""
    check: str = ""
    source: str = ""


class _DetectedProject(NamedTuple):
    folder: ProjectFolder
    language: str
    steps: CommandSteps


def propose(top: Path, directory: str = "") -> ProposedCommands:
    """Propose setup and check commands that run in `directory`, a folder relative to the checkout's `top`."""
    root = ProjectFolder(BoundedReader(top))
    start = root.enter(directory)
    projects = _detect_with_subprojects(start) or _detect_last_resort(start)
    if not projects or len(projects) > PROJECTS_MAX:  # a check of only some projects would pass for the others
        return ProposedCommands()

    setup = []
    check = []
    sources = []
    if root.read(".gitmodules"):  # submodules are empty in a new worktree
        setup.append("git submodule update --init --recursive")
    for folder, _, steps in projects:
        if steps.setup:
            setup.append(_join_steps(steps.setup, steps.workspace or folder, start))
        check.append(_join_steps(steps.check, folder, start))
        sources.append(str(folder.path / steps.source))
    # The members of a workspace have the same setup.
    return ProposedCommands(" && ".join(dict.fromkeys(setup)), " && ".join(check), ", ".join(sources))


def find_omitted_linters(top: Path, directory: str, check: str) -> list[str]:
    """Return the well-known linters that CI or tox names, and that neither a proposed check nor pre-commit runs."""
    root = ProjectFolder(BoundedReader(top))
    folder = root.enter(directory)
    tox = folder.read("tox.ini") + str(folder.table("pyproject.toml", "tool", "tox"))
    covered = [check, root.read(".pre-commit-config.yaml"), str(folder.table("package.json", "scripts"))]
    if "tox -e" in check:
        covered.append(tox)
    if re.search(r"\bmake ", check):
        covered.append(folder.read("Makefile"))
    return sorted(set(LINTER.findall(f"{folder.ci}\n{tox}")) - set(LINTER.findall("\n".join(covered))))


def find_project_directory(top: Path, subdirectory: str) -> str:
    """Return the nearest project with tests at or above `subdirectory`, or '' for the top directory."""
    start = ProjectFolder(BoundedReader(top)).enter(subdirectory)
    for folder in (start, *start.parents):
        is_auxiliary = any(map(AUXILIARY_FOLDER.fullmatch, folder.path.parts))
        if folder.parents and not is_auxiliary and _detect(folder):
            return str(folder.path)
    return ""


def _detect(folder: ProjectFolder) -> list[_DetectedProject]:
    """Return a project for each language that has tests in a folder, or else one for its Makefile."""
    projects = [
        _DetectedProject(folder, language, steps) for language, detect in LANGUAGES.items() if (steps := detect(folder))
    ]
    if projects:
        return projects
    steps = standard_commands.detect_make(folder)
    return [_DetectedProject(folder, "make", steps)] if steps else []


def _detect_with_subprojects(start: ProjectFolder) -> list[_DetectedProject]:
    """Return a folder's subprojects that its own tests do not cover, followed by its own projects."""
    own = _detect(start)
    covered = {project.language for project in own}
    if own:
        covered |= {"make", "c"}  # these are normally a part of the parent's build
    subprojects = []
    subfolders = [name for name in start.find(*SUBPROJECTS) if start.find(f"{name}/*")]
    for name in subfolders[:SUBFOLDERS_MAX]:
        folder = start.enter(name)
        if AUXILIARY_FOLDER.fullmatch(folder.path.name) or start.ignores(name) or folder.find(".git"):
            continue
        is_independent = any(map(folder.has_committed, INDEPENDENT_PROJECT_FILES))
        subprojects += [project for project in _detect(folder) if is_independent or project.language not in covered]
        if len(subprojects) > PROJECTS_MAX:
            break
    # A Makefile that names all subprojects runs their tests again, outside their environments.
    has_only_makefile = [project.language for project in own] == ["make"]
    if has_only_makefile and all(project.folder.path.name in start.read("Makefile") for project in subprojects):
        return subprojects or own
    return subprojects + own


def _detect_last_resort(folder: ProjectFolder) -> list[_DetectedProject]:
    """Return Python tests that have no project file, or else Node tests that need a browser or Docker."""
    if steps := python_commands.detect_from_tests(folder):
        return [_DetectedProject(folder, "python", steps)]
    if steps := node_commands.detect(folder, allow_end_to_end=True):
        return [_DetectedProject(folder, "node", steps)]
    return []


def _join_steps(commands: list[str], folder: ProjectFolder, start: ProjectFolder) -> str:
    """Return a shell command, to be run in `start`, that runs the commands in `folder` until one fails."""
    line = " && ".join(commands)
    if folder is start:
        return line
    path = os.path.relpath(f"/{folder.path}", f"/{start.path}")
    return f"(cd {path} && {line})"
