"""The standard commands of a Python project. They use its lock file's package manager, tox, or a plain `.venv`."""

from __future__ import annotations

import re
from shutil import which

from claudebench.agents.repository.check_commands.folder import CommandSteps, ProjectFolder

PYPROJECT = "pyproject.toml"
ACTIVATE = ". .venv/bin/activate"
PYTEST = "python -m pytest -q"
GROUPS = ("test", "tests", "testing", "dev")
"""The usual names of the dependency groups and extras that tests need."""
REQUIREMENTS = ("requirements.txt", "requirements*dev.txt", "requirements*test.txt", "requirements/dev.txt")
MANIFESTS = ("manage.py", PYPROJECT, "setup.py", "setup.cfg", "tox.ini", "pytest.ini", "Pipfile", *REQUIREMENTS)
TEST_FOLDERS = ("test*/", "", "test*/*/", "*/test*/", "src/*/test*/", "*/")
MANAGERS = {  # by lock file: the program, and its arguments for the setup
    "poetry.lock": ("poetry", "install --all-extras"),
    "pdm.lock": ("pdm", "install --check --frozen-lockfile"),
    "Pipfile.lock": ("pipenv", "sync --dev"),
}
TOX_TESTS = re.compile(r"(?m)^\[testenv\].*\n(?:(?!\[).*\n){0,100}commands\b")
TOX_STEPS = ("lint", "style", "flake8", "typing", "types", "mypy")
"""The usual names of a project's own environments for lint and types."""


def detect(folder: ProjectFolder) -> CommandSteps | None:
    """Return the commands for a folder's Python tests, or None if it has none."""
    manifests = folder.find(*MANIFESTS)
    if not manifests and folder.parents:
        return None
    test_file = _find_test(folder)
    test = _choose_test_command(folder, test_file)
    if not test:
        return None
    if steps := _use_uv(folder, test) or _use_manager(folder, test) or _use_tox(folder):
        return steps
    source = manifests[0] if manifests else test_file
    run = _choose_run_command(folder, prefix=f"{ACTIVATE} &&")
    return CommandSteps(source, _create_venv(folder, test), [ACTIVATE, test], is_last_resort=not manifests, run=run)


def _choose_run_command(folder: ProjectFolder, prefix: str) -> str:
    """Return the command for a development server, or ''. `prefix` runs a program in the project's environment."""
    if _is_django(folder):
        return f'{prefix} python manage.py runserver "${{PORT:-8000}}"'
    if "flask" in folder.read(".flaskenv", "app.py", "wsgi.py").lower():
        return f'{prefix} flask run --port "${{PORT:-5000}}"'
    return ""


def _is_django(folder: ProjectFolder) -> bool:
    return "django" in folder.read("manage.py").lower()  # Flask applications can have this file too


def _find_test(folder: ProjectFolder) -> str:
    """Return a test file that belongs to no subproject, or ''."""
    manifests = folder.find(f"*/{PYPROJECT}", "*/manage.py", "*/setup.py")
    subprojects = tuple(name.partition("/")[0] + "/" for name in manifests)
    patterns = [place + name for place in TEST_FOLDERS for name in ("test_*.py", "tests.py", "*_test.py")]
    return next((name for name in folder.find(*patterns) if not name.startswith(subprojects)), "")


def _choose_test_command(folder: ProjectFolder, test_file: str) -> str:
    manifests = folder.read(*MANIFESTS)
    if _is_django(folder) and not re.search(r"pytest[-_]django", manifests):
        return "python manage.py test --noinput"
    if not test_file:
        return ""
    parent, _, name = test_file.rpartition("/")
    text = folder.read(f"{parent or '.'}/test*.py")
    needs_pytest = "pytest" in manifests + text or "TestCase" not in text or "\ndef test" in text
    if needs_pytest or "/" in parent or not name.startswith("test"):  # unittest would miss these tests, and pass
        return PYTEST
    is_found = not parent or folder.find(f"{parent}/__init__.py")  # unittest searches only packages
    return "python -m unittest" if is_found else f"python -m unittest discover -s {parent}"


def _use_uv(folder: ProjectFolder, test: str) -> CommandSteps | None:
    root = next((above for above in folder.parents if above.table(PYPROJECT, "tool", "uv", "workspace")), folder)
    if not root.has_committed("uv.lock") or not which("uv"):
        return None
    options = _select_groups(folder) + [f"--extra {name}" for name in _list_extras(folder)]
    if root.table(PYPROJECT, "tool", "uv", "workspace"):
        options.append("--all-packages")  # the packages share one environment, and often the root's tools
    if test == PYTEST and '"pytest' not in folder.read(PYPROJECT) + root.read(PYPROJECT):
        test = f"--with pytest {test}"
    run = _choose_run_command(folder, prefix="uv run --locked")
    return CommandSteps(PYPROJECT, [" ".join(["uv sync --locked", *options])], [f"uv run --locked {test}"], run=run)


def _use_manager(folder: ProjectFolder, test: str) -> CommandSteps | None:
    for lock, (name, install) in MANAGERS.items():
        program = _find_program(name)
        if program and folder.has_committed(lock):
            run = _choose_run_command(folder, prefix=f"{program} run")
            return CommandSteps(lock, [f"{program} {install}"], [f"{program} run {test}"], run=run)
    return None


def _use_tox(folder: ProjectFolder) -> CommandSteps | None:
    """Use a tox from outside the checkout. In `.venv`, the project's linters would read its files."""
    settings = folder.read("tox.ini")
    tox = _find_program("tox")
    if not tox or not TOX_TESTS.search(settings):
        return None
    environments = [name for name in TOX_STEPS if f"[testenv:{name}]" in settings]
    command = f"{tox} -e {','.join([*environments, 'py'])}"
    return CommandSteps("tox.ini", [f"{command} --notest"], [command])


def _find_program(name: str) -> str:
    """Return the command for a program that is installed or that uv can fetch, or ''."""
    if which(name):
        return name
    return f"uv tool run {name}" if which("uv") else ""


def _create_venv(folder: ProjectFolder, test: str) -> list[str]:
    requirements = folder.find(*REQUIREMENTS)
    arguments = [f"-r {name}" for name in requirements] + _select_groups(folder)
    extras = _list_extras(folder)
    editable = f"-e '.[{','.join(extras)}]'" if extras else "-e ."
    # Only a project that states how it is built is a package. An application just lists its dependencies.
    if folder.find("setup.py") or folder.table(PYPROJECT, "build-system"):
        arguments.append(editable)
    elif folder.table(PYPROJECT, "project") and which("uv"):
        arguments += [f"-r {PYPROJECT}", *(f"--extra {name}" for name in extras)]
    elif folder.table(PYPROJECT, "project") and not requirements:  # pip cannot install only the dependencies
        arguments.append(editable)
    if test == PYTEST:
        arguments.append("pytest")
    if not arguments:
        return ["python3 -m venv .venv"]
    if which("uv"):
        return ["uv venv -q --allow-existing", " ".join(["uv pip install -q -p .venv", *arguments])]
    upgrade = [".venv/bin/pip install -qU pip"] if _select_groups(folder) else []  # an old pip has no --group
    return ["python3 -m venv .venv", *upgrade, " ".join([".venv/bin/pip install -q", *arguments])]


def _select_groups(folder: ProjectFolder) -> list[str]:
    return [f"--group {name}" for name in GROUPS if name in folder.table(PYPROJECT, "dependency-groups")]


def _list_extras(folder: ProjectFolder) -> list[str]:
    declared = folder.table(PYPROJECT, "project", "optional-dependencies")
    return [name for name in GROUPS if name in declared]
