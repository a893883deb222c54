"""Proposes setup and check commands."""

from __future__ import annotations

import os
import re
from shutil import which
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
import tomli

from claudebench.machine.repository import read_start

if TYPE_CHECKING:
    from pathlib import Path

FILE_BYTES_MAX = 200_000
TEST_GROUPS = ("test", "tests", "testing", "dev")
REQUIREMENTS = ("requirements.txt", *(
    form.format(group)
    for group in TEST_GROUPS
    for form in ("requirements-{}.txt", "requirements_{}.txt", "requirements/{}.txt", "{}-requirements.txt")
))  # fmt: skip
NODE_LOCKS = {"pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn", "bun.lock": "bun", "bun.lockb": "bun"}
PYTEST = "pytest -q"
# Matches package.json scripts that are useless as a check: placeholders, and watchers that never exit.
NO_NODE_CHECK = re.compile(r"no test specified|^(echo [^&;|]*|exit 0|true)$|--watch(All)?(?![\w=-])|^ng test$|nodemon")


class ProposedCommands(NamedTuple):
    """Commands for a new worktree, and the name of the file that suggests them. All are '' if no tests were found."""

    setup: str = ""
    check: str = ""
    source: str = ""


def find_project_directory(top: Path, subdirectory: str) -> str:
    """Return the nearest project with tests at or above `subdirectory`, or '' for the top directory."""
    while subdirectory and not propose(top, subdirectory).check:
        subdirectory = subdirectory.rpartition("/")[0]
    return subdirectory


def propose(top: Path, directory: str = "") -> ProposedCommands:
    """Propose setup and check commands, based on the files in a checkout's top directory."""
    folder = top / directory
    proposal = _propose_python(folder) or _propose_node(folder) or _propose_other(folder)
    if proposal.check and _read(top / ".gitmodules"):  # submodules are empty in a new worktree
        setup = "git submodule update --init --recursive"
        if proposal.setup:
            setup += f" && {proposal.setup}"
        return proposal._replace(setup=setup)
    return proposal


def _propose_other(top: Path) -> ProposedCommands:
    """Propose a check for a Rust, Go or Make project. The proposal is empty for anything else."""
    if cargo := _read(top / "Cargo.toml"):
        return ProposedCommands(
            setup="", check="cargo test --workspace" if "[workspace]" in cargo else "cargo test", source="Cargo.toml"
        )
    if _read(top / "go.mod"):
        return ProposedCommands(setup="", check="go test ./...", source="go.mod")
    targets = re.findall(r"(?m)^(test|check) *:(?!:?=)", _read(top / "Makefile"))
    for target in ("test", "check"):
        if target in targets:
            return ProposedCommands(setup="", check=f"make {target}", source="Makefile")
    return ProposedCommands()


def _propose_python(top: Path) -> ProposedCommands | None:
    """Propose commands that use uv, Poetry or a plain virtual environment. Return None without Python tests."""
    names = ("pyproject.toml", "setup.py", "setup.cfg", *REQUIREMENTS, "tox.ini", "pytest.ini")
    files = {name: text for name in names if (text := _read(top / name))}
    runner = _choose_python_runner(top, files)
    if not runner:
        return None
    is_pytest = runner == PYTEST
    command = runner if is_pytest else f"python -m {runner}"
    pyproject = files.get("pyproject.toml", "")
    extra = _find_test_group(pyproject, "project", "optional-dependencies")
    group = _find_test_group(pyproject, "dependency-groups")

    # Without a uv.lock, `uv sync` would create one in the user's project.
    if (top / "uv.lock").exists() and which("uv"):
        setup = "uv sync"
        if group and group != "dev":  # uv installs `dev` by default
            setup += f" --group {group}"
        if extra:
            setup += f" --extra {extra}"
        depends_on_pytest = "pytest" in pyproject.replace("tool.pytest", "")
        if is_pytest and not depends_on_pytest:
            command = f"--with pytest {command}"
        return ProposedCommands(setup, f"uv run {command}", "uv.lock")
    if (top / "poetry.lock").exists() and which("poetry"):
        setup = "POETRY_VIRTUALENVS_IN_PROJECT=1 poetry install --all-extras"
        return ProposedCommands(setup, f"poetry run {command}", "poetry.lock")
    setup = _build_venv_setup(files, extra, group, needs_pytest=is_pytest)
    return ProposedCommands(setup, f".venv/bin/python -m {runner}", source=next(iter(files), "the tests"))


def _choose_python_runner(top: Path, files: dict[str, str]) -> str:
    """Return the arguments for `python -m` that run the tests, or ''. `files` has the project files' text by name."""
    if (top / "conftest.py").exists() or any("pytest" in text for text in files.values()):
        return PYTEST
    tests = [*top.glob("test*.py"), *top.glob("test*/test*.py"), *top.glob("test*/*/test*.py")]
    if not tests:
        return ""
    if "TestCase" not in _read(tests[0]):
        return PYTEST
    folder = tests[0].relative_to(top).parts[0]
    # unittest does not search a folder that is not a package, unless it is named.
    is_plain_folder = folder in TEST_GROUPS and not (top / folder / "__init__.py").exists()
    return f"unittest discover -s {folder}" if is_plain_folder else "unittest"


def _find_test_group(pyproject: str, *table: str) -> str:
    """Return the first of `TEST_GROUPS` that a table of pyproject.toml defines, or ''."""
    return next((name for name in TEST_GROUPS if _find_value(pyproject, *table, name)), "")


def _build_venv_setup(files: dict[str, str], extra: str, group: str, *, needs_pytest: bool) -> str:
    """Return a shell command that creates `.venv` and installs the project with its test dependencies.

    `files` has the project files' text by name. `extra` and `group` name the optional dependencies and the dependency
    group for tests in pyproject.toml, or are ''.
    """
    pyproject = files.get("pyproject.toml", "")
    arguments = []
    if "setup.py" in files or _find_value(pyproject, "build-system") or _find_value(pyproject, "project", "name"):
        arguments.append(f"-e '.[{extra}]'" if extra else "-e .")
    arguments += [f"-r {name}" for name in REQUIREMENTS if name in files]
    if group:
        arguments.append(f"--group {group}")
    if needs_pytest:
        arguments.append("pytest")
    if not arguments:
        return "python3 -m venv .venv"

    packages = " ".join(arguments)
    if which("uv"):
        return f"uv venv -q --allow-existing && uv pip install -q -p .venv {packages}"
    upgrade = ".venv/bin/pip install -qU pip && " if group else ""  # an old pip has no --group
    return f"python3 -m venv .venv && {upgrade}.venv/bin/pip install -q {packages}"


def _propose_node(top: Path) -> ProposedCommands | None:
    """Propose commands for the first usable test script in package.json, or return None if there is none."""
    package_json = _read(top / "package.json")
    for name in ("test", "test:ci", "test:run", "test:unit"):
        script = str(_find_value(package_json, "scripts", name) or "")
        if script and not NO_NODE_CHECK.search(script):
            break
    else:
        return None

    tool = next((tool for lock, tool in NODE_LOCKS.items() if (top / lock).exists()), "npm")
    if tool != "npm":
        setup = f"{tool} install --frozen-lockfile"
    elif (top / "package-lock.json").exists():
        setup = "npm ci"
    else:
        setup = "npm install --no-package-lock"
    check = f"{tool} test" if name == "test" and tool != "bun" else f"{tool} run {name}"  # `bun test` skips the script
    if re.search(r"vitest(?! run)|react-scripts|craco", script):
        check = f"CI=true {check}"  # otherwise these runners watch for changes and never exit
    return ProposedCommands(setup, check, "package.json")


def _read(path: Path) -> str:
    return read_start(str(path), FILE_BYTES_MAX) if os.access(path, os.R_OK) else ""


def _find_value(text: str, *keys: str) -> Any:
    """Parse a JSON or TOML text and return the value under the nested keys, or None if that fails."""
    try:
        value = msgspec.json.decode(text) if text.lstrip().startswith("{") else tomli.loads(text)
        for key in keys:
            value = value[key]
    except (ValueError, LookupError, TypeError, RecursionError):
        return None
    return value
