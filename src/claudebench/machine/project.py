"""How the changes to a repository are checked, and where they go.

The choices of the user are in `projects.toml`, beside the user's settings, where the guard protects them from agents.
Proposals come from the files of a checkout, which can be hostile: they choose between fixed commands, and no text of
theirs becomes part of one.
"""

from __future__ import annotations

import fcntl
import os
import re
from shutil import which
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import msgspec
import tomli

from claudebench.errors import SettingsError
from claudebench.machine.repository import read_start
from claudebench.machine.spelling import stored_path
from claudebench.machine.workspace import names_file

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
NO_NODE_CHECK = re.compile(r"no test specified|^(echo [^&;|]*|exit 0|true)$|--watch(All)?(?![\w=-])|^ng test$|nodemon")


class Project(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The choices of the user for one repository.

    Args:
        target: the branch for which the work is meant, such as `main`.
        setup: the shell command that prepares a new worktree, or ''.
        check: the shell command that a change must pass, or ''.
        remote: the Git remote on which workers of several machines share the landing branch, or ''.
        timeout_s: the time limit of the set-up, and that of the check.
    """

    target: str
    setup: str = ""
    check: str = ""
    remote: str = ""
    timeout_s: Annotated[float, msgspec.Meta(gt=0)] = 1800


class ProposedCommands(NamedTuple):
    """Commands for a new worktree, and the name of the file that suggests them. All are '' if no tests were found."""

    setup: str = ""
    check: str = ""
    source: str = ""


def projects_file() -> Path:
    """Return the path of the file, which has a table for each main checkout."""
    return names_file().with_name("projects.toml")


def load(main_checkout: Path) -> Project | None:
    """Return what the user chose for a repository. Raises `SettingsError` if the file is damaged."""
    path = projects_file()
    try:
        table = tomli.loads(path.read_text(encoding="utf-8")).get(stored_path(str(main_checkout)))
        return msgspec.convert(table, Project | None)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError) as error:
        raise SettingsError(f"{path} cannot be used: {error}. Correct the file, or delete it") from None


def remember(main_checkout: Path, project: Project) -> None:
    """Save the choices for a repository, and keep the rest of the file with its comments. Raises `SettingsError`."""
    import tomlkit  # noqa: PLC0415 - slow to import

    path = projects_file().resolve()  # it may be a link into a repository of dotfiles
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with projects_file().with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            load(main_checkout)  # refuses a damaged file
            document = tomlkit.parse(path.read_text(encoding="utf-8") if path.exists() else "")
            document.setdefault(stored_path(str(main_checkout)), {}).update(msgspec.structs.asdict(project))
            written = path.with_suffix(".new")
            written.write_text(document.as_string(), encoding="utf-8")
            written.replace(path)
    except OSError as error:
        raise SettingsError(f"{path} cannot be written: {error.strerror}. Check its permissions") from None


def propose(top: Path) -> ProposedCommands:
    """Return the commands that test the code of a new worktree, judged by the files in the top directory."""
    found = _propose_python(top) or _propose_node(top) or _propose_other(top)
    if found.check and _read(top / ".gitmodules"):  # a new worktree has empty folders for them
        return found._replace(setup=f"git submodule update --init --recursive && {found.setup}".removesuffix(" && "))
    return found


def _propose_other(top: Path) -> ProposedCommands:
    if cargo := _read(top / "Cargo.toml"):
        return ProposedCommands("", "cargo test --workspace" if "[workspace]" in cargo else "cargo test", "Cargo.toml")
    if _read(top / "go.mod"):
        return ProposedCommands("", "go test ./...", "go.mod")
    targets = re.findall(r"(?m)^(test|check) *:(?!:?=)", _read(top / "Makefile"))
    return ProposedCommands("", f"make {max(targets)}", "Makefile") if targets else ProposedCommands()


def _propose_python(top: Path) -> ProposedCommands | None:
    names = ("pyproject.toml", "setup.py", "setup.cfg", *REQUIREMENTS, "tox.ini", "pytest.ini")
    files = {name: text for name in names if (text := _read(top / name))}
    tests = [*top.glob("test*.py"), *top.glob("test*/test*.py"), *top.glob("test*/*/test*.py")]
    if (top / "conftest.py").exists() or any("pytest" in text for text in files.values()):
        runner = "pytest -q"
    elif not tests:
        return None
    elif "TestCase" in _read(tests[0]):
        folder = tests[0].relative_to(top).parts[0]
        is_plain_folder = folder in TEST_GROUPS and not (top / folder / "__init__.py").exists()
        runner = f"unittest discover -s {folder}" if is_plain_folder else "unittest"
    else:
        runner = "pytest -q"
    source = next(iter(files), "the tests")
    pyproject = files.get("pyproject.toml", "")
    extras = [name for name in TEST_GROUPS if _find(pyproject, "project", "optional-dependencies", name)][:1]
    groups = [f" --group {name}" for name in TEST_GROUPS if _find(pyproject, "dependency-groups", name)][:1]
    is_pytest = runner == "pytest -q"
    command = runner if is_pytest else f"python -m {runner}"
    if (lock := top / "uv.lock").exists() and which("uv"):
        options = "".join([*groups, *(f" --extra {name}" for name in extras)]).replace(" --group dev", "")
        if is_pytest and "pytest" not in pyproject.replace("tool.pytest", ""):
            command = f"--with pytest {command}"
        return ProposedCommands(f"uv sync{options}", f"uv run {command}", lock.name)
    if (top / "poetry.lock").exists() and which("poetry"):
        setup = "POETRY_VIRTUALENVS_IN_PROJECT=1 poetry install --all-extras"
        return ProposedCommands(setup, f"poetry run {command}", "poetry.lock")
    # `uv sync` would leave a uv.lock in a project that has none.
    install = "uv venv -q --allow-existing && uv pip install -q -p .venv"
    if not which("uv"):
        upgrade = ".venv/bin/pip install -qU pip && " if groups else ""  # an old pip has no --group
        install = f"python3 -m venv .venv && {upgrade}.venv/bin/pip install -q"
    packages = [f" -r {name}" for name in REQUIREMENTS if name in files] + groups
    if is_pytest:
        packages.append(" pytest")
    if "setup.py" in files or _find(pyproject, "build-system") or _find(pyproject, "project", "name"):
        packages.insert(0, f" -e '.[{extras[0]}]'" if extras else " -e .")
    setup = install + "".join(packages) if packages else "python3 -m venv .venv"
    return ProposedCommands(setup, f".venv/bin/python -m {runner}", source)


def _propose_node(top: Path) -> ProposedCommands | None:
    text = _read(top / "package.json")
    scripts = {name: str(_find(text, "scripts", name) or "") for name in ("test", "test:ci", "test:run", "test:unit")}
    name = next((name for name, script in scripts.items() if script and not NO_NODE_CHECK.search(script)), "")
    if not name:
        return None
    tool = next((tool for lock, tool in NODE_LOCKS.items() if (top / lock).exists()), "npm")
    npm_setup = "npm ci" if (top / "package-lock.json").exists() else "npm install --no-package-lock"
    check = f"{tool} test" if name == "test" and tool != "bun" else f"{tool} run {name}"  # `bun test` skips the script
    if re.search(r"vitest(?! run)|react-scripts|craco", scripts[name]):
        check = f"CI=true {check}"  # or they watch for ever
    return ProposedCommands(npm_setup if tool == "npm" else f"{tool} install --frozen-lockfile", check, "package.json")


def _read(path: Path) -> str:
    return read_start(str(path), FILE_BYTES_MAX) if os.access(path, os.R_OK) else ""


def _find(text: str, *keys: str) -> Any:
    """Return a nested value of JSON or TOML, or None."""
    try:
        value = msgspec.json.decode(text) if text.lstrip().startswith("{") else tomli.loads(text)
        for key in keys:
            value = value[key]
    except (ValueError, LookupError, TypeError, RecursionError):
        return None
    return value
