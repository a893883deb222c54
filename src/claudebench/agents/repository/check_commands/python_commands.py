"""Detects how a Python project installs its development dependencies, and which linters and tests it runs."""

from __future__ import annotations

import re
from shutil import which
from typing import Any, NamedTuple

from claudebench.agents.repository.check_commands.folder import LINE_MAX, SAFE_NAME, CommandSteps, ProjectFolder
from claudebench.agents.repository.check_commands.python_version import choose_python_options

PYPROJECT = "pyproject.toml"
ACTIVATE = ". .venv/bin/activate"
PYTEST = "python -m pytest -q"
TOX_LINTERS = ("lint", "style", "ruff", "flake8", "black", "isort", "mypy", "typing")
GROUPS = (
    "test", "tests", "testing", "dev", "develop", "development",
    "lint", "linting", "style", "typing", "types", "typecheck", "mypy",
)  # fmt: skip
"""The usual names of the dependency groups, extras and requirements files that a check needs."""
REQUIREMENTS = ("requirements.txt", "tests/requirements.txt", "requirements/local.txt", *(
    form.format(group)
    for group in GROUPS
    for form in (
        "requirements-{}.txt", "requirements_{}.txt", "requirements/{}.txt", "{}-requirements.txt",
        "{}_requirements.txt",
    )
))  # fmt: skip
CONFIGURATION = (PYPROJECT, "setup.cfg", "tox.ini", "pytest.ini")
MANIFESTS = ("manage.py", *CONFIGURATION, "setup.py", *REQUIREMENTS, "Pipfile")
TEST_FOLDERS = ("test*/", "", "test*/*/", "test*/*/*/", "*/test*/", "src/*/test*/", "*/", "src/*/")
EXTRAS_MAX = 30
CALLS_MAX = 20
LINTER_OPTIONS = ("--strict", "--ignore-missing-imports", "--preview", "-p", ".")
"""The arguments, other than paths, that are copied from the project's own call of a linter."""
COMMAND_START = r"(?:^@?|^(?!name:)[\w-]+: |run:? |run [-{].* |-m |= |&& |[/}])"
"""The text before a command, such as `uv run ` or the `lint: ` of a tox condition."""
ASSIGNMENT = re.compile(r'(?m)^(?:export )?(\w+) ?[:?]?= ?"?([\w ./-]+)"?$')
VARIABLE = re.compile(r"\$[({]?(\w+)[)}]?")
OUTPUT_OPTION = re.compile(
    r"--(check|check-only|diff|fix|no-fix|quiet|pretty|no-incremental"
    r"|show-[\w-]+|output-format[= ]\w+)(?!\S)|\{posargs:?|\}"
)


class PythonLinter(NamedTuple):
    """A linter, format checker or type checker.

    Args:
        call: the words with which a project calls it. The first one is also its package.
        options: the options that stop it from changing files.
        sign: a pattern for configuration with which it can check the whole project, or ''.
        default_path: the argument that it then needs, or ''.
        runs_max: how many of the project's calls are copied. mypy often checks the source and the tests separately.
    """

    call: str
    options: str
    sign: str = ""
    default_path: str = ""
    runs_max: int = 1


LINTERS = (
    PythonLinter("ruff format", "--check", r"\[(tool\.ruff\.)?format\]|id: ruff-format"),
    PythonLinter("black", "--check", r"\[tool\.black\]", "."),
    PythonLinter("isort", "--check"),
    PythonLinter("ruff check", "--no-fix", r"\[tool\.ruff|\[lint\]"),
    PythonLinter("flake8", "--extend-exclude .venv", r"\[flake8\]"),
    PythonLinter("mypy", "", r"mypy\]\n(?:(?!\[).*\n){0,50}(files|packages) ?=", runs_max=2),
    PythonLinter("pyright", ""),
)
LINTER_CONFIGURATION = (*CONFIGURATION, "ruff.toml", ".ruff.toml", ".flake8", "mypy.ini", ".pre-commit-config.yaml")


class PythonDependencies(NamedTuple):
    """The extras and dependency groups to install, and the names of their packages."""

    extras: list[str]
    groups: list[str]
    packages: set[str]


def detect(folder: ProjectFolder) -> CommandSteps | None:
    """Return the commands of a Python project, or None unless it has both a project file and tests."""
    return detect_from_tests(folder) if folder.find(*MANIFESTS) else None


def detect_from_tests(folder: ProjectFolder) -> CommandSteps | None:
    """Return the commands for a folder's Python tests, or None if it has none."""
    test = _choose_test_command(folder)
    if not test:
        return None
    workspaces = (above for above in folder.parents if above.table(PYPROJECT, "tool", "uv", "workspace"))
    root = next(workspaces, folder)
    # Without a uv.lock, `uv sync` would create one in the user's project.
    if root.has_committed("uv.lock") and which("uv"):
        return _use_uv(folder, root, test)
    return _use_poetry(folder, test) or _use_pdm(folder, test) or _use_pipenv(folder, test) or _use_venv(folder, test)


def _choose_test_command(folder: ProjectFolder) -> str:
    """Return the command that runs the tests in the project's environment, or '' if there are no tests."""
    manifests = folder.read(*MANIFESTS)
    is_django = "django" in folder.read("manage.py").lower()  # Flask applications can have this file too
    if is_django and not re.search(r"pytest[-_]django", manifests):
        return _choose_django_command(folder)
    uses_pytest = "pytest" in manifests or folder.find("pytest.ini", "conftest.py", "test*/conftest.py")
    tests = _find_tests(folder)
    if not tests:
        # The tests may have unusual names, unless pytest is only a tool that subprojects share.
        return PYTEST if uses_pytest and not folder.find(f"*/{PYPROJECT}") else ""
    text = folder.read(*tests[:5])
    if uses_pytest or "pytest" in text or "TestCase" not in text or "\ndef test" in text:
        return PYTEST
    return _choose_unittest_command(folder, tests[0], uses_django="django.test" in text)


def _choose_django_command(folder: ProjectFolder) -> str:
    """Return the command for Django's runner, with the project's settings for tests if it has some."""
    command = "python manage.py test --noinput"
    packages = [path.partition("/")[0] for path in folder.find("*/settings/test.py")]
    packages = [package for package in packages if package.isidentifier()]
    if len(packages) > 1:  # an app can have a folder `settings` too
        packages = [package for package in packages if f"{package}.settings" in folder.read("manage.py")]
    return f"{command} --settings={packages[0]}.settings.test" if packages else command


def _choose_unittest_command(folder: ProjectFolder, test_file: str, *, uses_django: bool) -> str:
    """Return the command for tests that are written with unittest. `test_file` is one of them."""
    if scripts := folder.find("runtests.py", "tests/runtests.py"):
        return f"python {scripts[0]}"
    if uses_django and folder.find("tests/settings.py"):
        return "python -m django test --settings tests.settings"
    parent, _, name = test_file.rpartition("/")
    if "/" in parent or not name.startswith("test"):  # unittest could miss these tests, and pass
        return PYTEST
    # unittest does not search a folder that is not a package, unless it is named.
    if parent and not folder.find(f"{parent}/__init__.py"):
        return f"python -m unittest discover -s {parent}"
    return "python -m unittest"


def _find_tests(folder: ProjectFolder) -> list[str]:
    """Return the test files in the first usual place that has some, apart from subprojects and helper scripts."""
    manifests = folder.find(f"*/{PYPROJECT}", "*/manage.py", "*/setup.py")
    subprojects = tuple(name.partition("/")[0] + "/" for name in manifests if not name.startswith("test"))
    skipped = (*subprojects, "scripts/", "tools/", "examples/", "docs/")
    for place in TEST_FOLDERS:
        names = folder.find(f"{place}test_*.py", f"{place}tests.py", f"{place}test.py", f"{place}*_test.py")
        if tests := [name for name in names if not name.startswith(skipped)]:
            return tests
    return []


def _use_uv(folder: ProjectFolder, root: ProjectFolder, test: str) -> CommandSteps:
    """Return the commands for uv. `root` has the lock file: it is the folder itself, or the root of its workspace."""
    needed = _choose_dependencies(folder, folder.table(PYPROJECT, "dependency-groups"))
    packages = needed.packages | _find_words(folder.value(PYPROJECT, "tool", "uv", "dev-dependencies"))
    options = [f"--group {group}" for group in needed.groups] + [f"--extra {extra}" for extra in needed.extras]
    options += choose_python_options(root)
    if root.table(PYPROJECT, "tool", "uv", "workspace"):
        options.append("--all-packages")  # the members share one environment, and often the root's tools
        packages |= _find_words(root.value(PYPROJECT, "dependency-groups", "dev"))
    if test == PYTEST and not any(name.startswith("pytest") for name in packages):
        test = f"--with pytest {test}"
    check = [f"uv run --locked {command}" for command in (*_choose_linters(folder, packages), test)]
    return CommandSteps("uv.lock" if root is folder else PYPROJECT, [" ".join(["uv sync --locked", *options])], check)


def _use_poetry(folder: ProjectFolder, test: str) -> CommandSteps | None:
    poetry = _find_program("poetry")
    settings = folder.table(PYPROJECT, "tool", "poetry")
    if not poetry or not (settings or folder.has_committed("poetry.lock")):
        return None
    groups = folder.table(PYPROJECT, "tool", "poetry", "group") | folder.table(PYPROJECT, "dependency-groups")
    needed = _choose_dependencies(folder, groups)
    setup = f"POETRY_VIRTUALENVS_IN_PROJECT=1 {poetry} install --all-extras"
    for group in needed.groups:
        if folder.value(PYPROJECT, "tool", "poetry", "group", group, "optional"):
            setup += f" --with {group}"
    linters = _choose_linters(folder, needed.packages | _find_words(settings.get("dev-dependencies")))
    return CommandSteps(PYPROJECT, [setup], [f"{poetry} run {command}" for command in (*linters, test)])


def _use_pdm(folder: ProjectFolder, test: str) -> CommandSteps | None:
    pdm = _find_program("pdm")
    if not pdm or not folder.has_committed("pdm.lock"):
        return None
    groups = folder.table(PYPROJECT, "tool", "pdm", "dev-dependencies") | folder.table(PYPROJECT, "dependency-groups")
    linters = _choose_linters(folder, _choose_dependencies(folder, groups).packages)
    setup = f"{pdm} install --check --frozen-lockfile"  # it installs all groups of the lock file
    return CommandSteps("pdm.lock", [setup], [f"{pdm} run {command}" for command in (*linters, test)])


def _use_pipenv(folder: ProjectFolder, test: str) -> CommandSteps | None:
    pipenv = _find_program("pipenv")
    if not pipenv or not folder.find("Pipfile"):
        return None
    packages = _find_words(folder.read("Pipfile"))
    has_pytest = any(name.startswith("pytest") for name in packages)
    if test == PYTEST and not has_pytest:
        return None
    is_locked = folder.has_committed("Pipfile.lock")
    if not is_locked and not has_pytest and folder.find(*REQUIREMENTS):  # Pipenv would resolve for minutes
        return None
    setup = f"{pipenv} sync --dev" if is_locked else f"{pipenv} install --dev --skip-lock"
    check = [f"{pipenv} run {command}" for command in (*_choose_linters(folder, packages), test)]
    return CommandSteps("Pipfile", [setup], check)


def _find_program(name: str) -> str:
    """Return the command for a package manager that is installed or that uv can fetch, or ''."""
    if which(name):
        return name
    return f"uv tool run {name}" if which("uv") else ""


def _use_venv(folder: ProjectFolder, test: str) -> CommandSteps:
    """Return commands that create `.venv` with the project and its development dependencies, and run in it."""
    source = next(iter(folder.find(*MANIFESTS)), "the tests")
    needed = _choose_dependencies(folder, folder.table(PYPROJECT, "dependency-groups"))
    requirements = folder.find(*REQUIREMENTS)
    if source == "manage.py" and not requirements:  # `django-admin startproject` creates a subfolder
        requirements = folder.find("../requirements.txt")
    packages = needed.packages | _find_words(folder.read(*requirements))
    tox = folder.table("tox.ini", "testenv")
    if "deps" in tox and "commands" in tox and "pytest" not in packages:  # only tox knows what the tests need
        return CommandSteps("tox.ini", _create_venv(folder, ["tox"]), [ACTIVATE, _build_tox_command(folder)])

    arguments = []
    is_package = folder.find("setup.py") or folder.table(PYPROJECT, "build-system")
    if is_package or folder.value(PYPROJECT, "project", "name"):
        arguments.append(f"-e '.[{','.join(needed.extras)}]'" if needed.extras else "-e .")
    arguments += [f"-r {name}" for name in requirements]
    arguments += [f"--group {group}" for group in needed.groups]
    if test == PYTEST and "pytest" not in packages:
        arguments.append("pytest pytest-cov" if "--cov" in folder.read(*CONFIGURATION) else "pytest")
    setup = _create_venv(folder, arguments)
    if source == "manage.py" and "ManifestStaticFilesStorage" in folder.read("*/settings.py"):
        setup.append(".venv/bin/python manage.py collectstatic --noinput")  # no page renders without the manifest
    return CommandSteps(source, setup, [ACTIVATE, *_choose_linters(folder, packages), test])


def _build_tox_command(folder: ProjectFolder) -> str:
    """Return a command for tox's linters and for the tests on the default Python. The hooks run pre-commit."""
    linters = []
    for name in TOX_LINTERS:
        commands = folder.value("tox.ini", f"testenv:{name}", "commands")
        if commands and not re.search(r"pre.commit|prek", commands):
            linters.append(name)
    return "tox -e " + ",".join([*linters, "py"])


def _create_venv(folder: ProjectFolder, install_arguments: list[str]) -> list[str]:
    arguments = " ".join(install_arguments)
    if not arguments:
        return ["python3 -m venv .venv"]
    if which("uv"):
        create = " ".join(["uv venv -q --allow-existing", *choose_python_options(folder)])
        return [create, f"uv pip install -q -p .venv {arguments}"]
    upgrade = [".venv/bin/pip install -qU pip"] if "--group" in arguments else []  # an old pip has no --group
    return ["python3 -m venv .venv", *upgrade, f".venv/bin/pip install -q {arguments}"]


def _choose_dependencies(folder: ProjectFolder, groups: dict[str, Any]) -> PythonDependencies:
    """Choose the extras and dependency groups that the check needs. `groups` has each group's packages by name."""
    extras = dict(re.findall(r"""["'](\w+)["']: (\[[^]]{0,2000}|\w+)""", folder.read("setup.py")))
    extras |= folder.table("setup.cfg", "options.extras_require")
    extras |= folder.table(PYPROJECT, "project", "optional-dependencies")
    # Tests often cover optional features, so also install the extras that CI or tox installs.
    wanted = set(GROUPS)
    if not folder.value(PYPROJECT, "tool", "uv", "conflicts"):
        wanted |= _find_words(re.findall(r"(?:\.\[|--extra[ =])([\w, -]+(?=\])|[\w-]+)", folder.automation))
        wanted |= _find_words(folder.value("tox.ini", "testenv", "extras"))
        if "--all-extras" in folder.automation:
            wanted.update(extras)
    wanted -= {"doc", "docs"}
    extra_names = [name for name in extras if name in wanted and SAFE_NAME.fullmatch(name)][:EXTRAS_MAX]
    group_names = [name for name in GROUPS if name in groups]
    packages = _find_words([extras[name] for name in extra_names] + [groups[name] for name in group_names])
    return PythonDependencies(extra_names, group_names, packages)


def _find_words(value: object) -> set[str]:
    """Return the names, such as `pytest-cov`, anywhere in a text, list or table, apart from comments."""
    return set(re.findall(r"[\w-]+", re.sub(r"#[^\n\\]*|\\n", " ", str(value))))


def _choose_linters(folder: ProjectFolder, packages: set[str]) -> list[str]:
    """Return the commands of the linters that the project installs, and either calls or configures."""
    configuration = folder.read(*LINTER_CONFIGURATION)
    tasks = [folder.table(PYPROJECT, "tool", runner) for runner in ("tox", "poe", "hatch")]
    enforced = folder.automation + folder.read(".pre-commit-config.yaml", "noxfile.py") + str(tasks)
    commands = []
    for linter in LINTERS:
        package = linter.call.split()[0]
        is_neglected = folder.ci and package not in enforced  # a linter that nothing runs rarely passes
        if package not in packages or is_neglected:
            continue
        calls = _find_calls(folder, linter)
        copied = [arguments for call in calls if (arguments := _copy_arguments(folder, call))]
        # A call that cannot be copied may check fewer files than the default does.
        is_configured = linter.sign and re.search(linter.sign, configuration)
        checks_everything = "" in calls if calls else is_configured
        if checks_everything and not copied:
            copied = [linter.default_path]
        for arguments in list(dict.fromkeys(copied))[: linter.runs_max]:
            words = (linter.call, linter.options, arguments)
            commands.append(" ".join(filter(None, words)))
    return commands


def _find_calls(folder: ProjectFolder, linter: PythonLinter) -> list[str]:
    """Return the arguments of a linter's calls in CI and task files, without output options and simple variables."""
    variables = dict(ASSIGNMENT.findall(folder.automation))
    poe_commands = re.findall(r"'([^']*)'", str(folder.table(PYPROJECT, "tool", "poe", "tasks")))
    commands = folder.automation.splitlines() + poe_commands
    lines = [line[:LINE_MAX] for line in commands if f"{linter.call} " in line][:CALLS_MAX]
    calls = re.findall(rf"(?m){COMMAND_START}{linter.call} (?![<>=~])(.+)", "\n".join(lines))
    expanded = [VARIABLE.sub(lambda match: variables.get(match[1], match[0]), call) for call in calls]
    return [OUTPUT_OPTION.sub("", call).strip()[:LINE_MAX] for call in expanded]


def _copy_arguments(folder: ProjectFolder, call: str) -> str:
    """Return the arguments of a linter's call if all are known options or existing paths with safe names, or ''."""
    words = [word.removeprefix("./").rstrip("/") or "." for word in call.split()]
    for word in words:
        is_path = all(map(SAFE_NAME.fullmatch, word.split("/"))) and folder.find(word)
        if not is_path and word not in LINTER_OPTIONS:
            return ""
    return " ".join(words)
