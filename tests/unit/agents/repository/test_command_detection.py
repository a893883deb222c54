"""A project's files select its setup and check."""

from __future__ import annotations

import json
import os
from pathlib import Path
from shutil import which
from tempfile import mkdtemp

import pytest
from tests.support.git import create_repository, git
from tests.support.tables import for_each_row

from claudebench.agents.repository.check_commands import folder
from claudebench.agents.repository.check_commands.detection import PROJECTS_MAX, find_project_directory, propose

PACKAGE = '[project]\nname = "shop"\n'
EXTRA = f'{PACKAGE}[project.optional-dependencies]\ntest = ["pytest"]\n'
LIBRARY = f'{EXTRA}[build-system]\nrequires = ["hatchling"]\n'
TESTS = {"tests/test_a.py": ""}
VENV = "uv venv -q --allow-existing && uv pip install -q -p .venv"
ACTIVATE = ". .venv/bin/activate &&"
PYTEST = "python -m pytest -q"
NPM_TEST = "CI=true npm run test"
JEST = '{"scripts": {"test": "jest"}}'
GO = "go test ./..."


@pytest.fixture(autouse=True)
def _only_git_uv_and_poetry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("uv", "poetry"):
        (tmp_path / name).touch(mode=0o755)
    (tmp_path / "git").symlink_to(str(which("git")))
    monkeypatch.setenv("PATH", str(tmp_path))


def create(parent: Path, files: dict[str, str]) -> Path:
    top = Path(mkdtemp(dir=parent))
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)
    return top


@for_each_row(
    ("files", "setup", "check"),
    [
        (
            {"pyproject.toml": EXTRA, "uv.lock": "", **TESTS},
            "uv sync --locked --extra test",
            f"uv run --locked {PYTEST}",
        ),
        (
            {"pyproject.toml": PACKAGE, "uv.lock": "", **TESTS},
            "uv sync --locked",
            f"uv run --locked --with pytest {PYTEST}",
        ),
        ({"poetry.lock": "", **TESTS}, "poetry install --all-extras", f"poetry run {PYTEST}"),
        ({"Pipfile.lock": "", **TESTS}, "uv tool run pipenv sync --dev", f"uv tool run pipenv run {PYTEST}"),
        ({"tests/test_a.py": "TestCase"}, "python3 -m venv .venv", f"{ACTIVATE} python -m unittest discover -s tests"),
        (
            {"manage.py": "import django", "requirements.txt": "django"},
            f"{VENV} -r requirements.txt",
            f"{ACTIVATE} python manage.py test --noinput",
        ),
        ({"pyproject.toml": PACKAGE}, "", ""),
        ({"package.json": JEST, "package-lock.json": ""}, "npm ci", NPM_TEST),
        ({"package.json": JEST, "yarn.lock": ""}, "yarn install --frozen-lockfile", "CI=true yarn run test"),
        ({"Cargo.toml": "", "Cargo.lock": ""}, "", "cargo test --workspace --locked"),
        ({"go.mod": "", ".gitmodules": "x"}, "git submodule update --init --recursive", GO),
        ({"pom.xml": "", "mvnw": "", "build.gradle": ""}, "", "./mvnw -B verify"),
        ({"build.gradle.kts": "", "gradlew": ""}, "", "./gradlew --no-daemon check"),
        (
            {"Gemfile": "", "spec/spec_helper.rb": ""},
            "bundle config set --local path .bundle && bundle install",
            "bundle exec rspec",
        ),
        (
            {"composer.json": '{"scripts": {"lint": "x"}}', "phpunit.xml": ""},
            "composer install --no-interaction",
            "composer lint && vendor/bin/phpunit",
        ),
        ({"Shop.sln": "Shop.Tests"}, "", "dotnet test Shop.sln"),
        ({"Makefile": "test := 1\ncheck: all\nlint:"}, "", "make lint && make check"),
    ],
)
def test_each_kind_of_project_gets_its_commands(tmp_path: Path, files: dict[str, str], setup: str, check: str) -> None:
    """A project gets its tool's standard commands."""
    assert propose(create(tmp_path, files))[:2] == (setup, check)


@for_each_row(
    ("files", "check"),
    [
        ({"package.json": '{"scripts": {"dev": "vite", "build": "vite build"}}'}, "npm run build"),
        ({"package.json": '{"scripts": {"build": "x"}}', "web/package.json": JEST}, f"(cd web && {NPM_TEST})"),
        ({"Shop.sln": "Shop"}, "dotnet build Shop.sln"),
        ({"Makefile": "build:"}, "make build"),
    ],
)
def test_a_build_is_the_check_where_there_are_no_tests(tmp_path: Path, files: dict[str, str], check: str) -> None:
    """It never takes the place of tests in a subfolder."""
    assert propose(create(tmp_path, files)).check == check


def test_an_application_is_not_installed_as_a_package(tmp_path: Path) -> None:
    """Only a project that states how it is built is installed, with uv and with pip."""
    application = create(tmp_path, {"pyproject.toml": PACKAGE, "requirements.txt": "", **TESTS})
    library = create(tmp_path, {"pyproject.toml": LIBRARY, **TESTS})
    assert propose(application).setup == f"{VENV} -r requirements.txt -r pyproject.toml pytest"
    assert propose(library).setup == f"{VENV} -e '.[test]' pytest"

    (tmp_path / "uv").unlink()
    assert propose(application).setup == "python3 -m venv .venv && .venv/bin/pip install -q -r requirements.txt pytest"
    assert propose(library).setup == "python3 -m venv .venv && .venv/bin/pip install -q -e '.[test]' pytest"


def test_tox_is_not_installed_into_the_checkout(tmp_path: Path) -> None:
    """The project's linters would read its files there."""
    top = create(tmp_path, {"tox.ini": "[testenv]\ncommands=pytest\n[testenv:flake8]\ncommands=flake8", **TESTS})

    assert propose(top)[:2] == ("uv tool run tox -e flake8,py --notest", "uv tool run tox -e flake8,py")


def test_a_lock_file_counts_only_once_it_is_committed(tmp_path: Path) -> None:
    """A worktree lacks an untracked or staged lock file, and has a committed one even if it is ignored."""
    top = create_repository(create(tmp_path, {"pyproject.toml": EXTRA, "uv.lock": "", **TESTS}))
    assert propose(top).setup.startswith(VENV)

    git(top, "add", ".")
    assert propose(top).setup.startswith(VENV)

    git(top, "commit", "--message=lock")
    (top / ".gitignore").write_text("uv.lock")
    assert propose(top).setup == "uv sync --locked --extra test"


def test_cmake_is_preferred_to_make(tmp_path: Path) -> None:
    """Its output is ignored, and a run that finds none of its tests fails."""
    check = propose(create(tmp_path, {"CMakeLists.txt": "enable_testing()", "Makefile": "test:"})).check

    assert "> build/check/.gitignore && cmake -B build/check" in check
    assert check.endswith("--no-tests=error")


@for_each_row(
    ("scripts", "chosen"),
    [
        ({"test": "jest", "lint": "eslint", "build": "tsup", "typecheck": "tsc"}, "build lint typecheck test"),
        ({"test": "jest", "lint": "eslint --fix", "build": "tsc --watch"}, "test"),
        ({"test": "jest --watchAll", "test:ci": "jest --watchAll=false"}, "test:ci"),
        ({"test": "echo Error: no test specified && exit 1", "lint": "eslint"}, ""),
    ],
)
def test_node_runs_the_projects_own_scripts(tmp_path: Path, scripts: dict[str, str], chosen: str) -> None:
    """The check builds first, and has no script that watches or rewrites files."""
    check = propose(create(tmp_path, {"package.json": json.dumps({"scripts": scripts})})).check

    assert [step.split()[-1] for step in check.split(" && ") if step] == chosen.split()


@for_each_row(
    ("files", "check"),
    [
        ({"go.mod": "", "package.json": JEST}, f"{NPM_TEST} && {GO}"),
        ({"go.mod": "", "ui/package.json": JEST, "docs/package.json": JEST}, f"(cd ui && {NPM_TEST}) && {GO}"),
        ({"api/go.mod": "", "cli/Makefile": "test:"}, f"(cd api && {GO}) && (cd cli && make test)"),
        ({"go.mod": "", "api/go.mod": ""}, f"(cd api && {GO}) && {GO}"),
        ({"Cargo.toml": "[workspace]", "cli/Cargo.toml": ""}, "cargo test --workspace"),
        ({f"service{n}/go.mod": "" for n in range(PROJECTS_MAX + 1)}, ""),
    ],
)
def test_several_projects_are_combined(tmp_path: Path, files: dict[str, str], check: str) -> None:
    """The check runs each project's tests once."""
    assert propose(create(tmp_path, files)).check == check


def test_an_uncommitted_folder_is_no_subproject(tmp_path: Path) -> None:
    """A worktree lacks it."""
    top = create_repository(create(tmp_path, {"api/go.mod": "", "copy/go.mod": ""}))
    git(top, "add", "api")
    git(top, "commit", "--message=api")

    assert propose(top).check == f"(cd api && {GO})"


def test_a_workspace_package_uses_the_lock_file_of_the_root(tmp_path: Path) -> None:
    """That holds for Node, uv and Cargo."""
    node = {"package.json": '{"workspaces": ["apps/*"]}', "yarn.lock": "", "apps/web/package.json": JEST}
    python = {"pyproject.toml": '[tool.uv.workspace]\nmembers = ["api"]', "uv.lock": "", "api/pyproject.toml": EXTRA}
    rust = {"Cargo.toml": "[workspace]", "Cargo.lock": "", "cli/Cargo.toml": ""}
    top = create(tmp_path, node | python | rust | {"api/test_a.py": ""})

    assert propose(top, "apps/web").setup == "(cd ../.. && yarn install --frozen-lockfile)"
    assert propose(top, "api").setup == "uv sync --locked --extra test --all-packages"
    assert propose(top, "cli").check == "cargo test --workspace --locked"


def test_the_nearest_folder_with_tests_is_the_project(tmp_path: Path) -> None:
    """Documentation, a folder of tests and a plain Python package are no projects."""
    files = {"api/go.mod": "", "api/tests/Makefile": "test:", "docs/Makefile": "check:", "shop/test_a.py": ""}
    top = create(tmp_path, files)
    expected = {"api": "api", "api/tests": "api", "docs": "", "shop": "", "": ""}

    assert {start: find_project_directory(top, start) for start in expected} == expected


def test_hostile_files_propose_nothing(tmp_path: Path) -> None:
    """Unsafe names, damaged files, FIFOs and links that leave the checkout are skipped."""
    unsafe = {f"{name}/go.mod": "" for name in ("$(id)", "a;id", "-P", "a\n")}
    damaged = {"package.json": '{"scripts": [1]}', "composer.json": "[" * 5000, "Rakefile": "\0"}
    top = create(tmp_path, unsafe | damaged)
    outside = create(tmp_path, {"go.mod": ""})
    os.mkfifo(top / "Makefile")
    (top / "api").symlink_to(outside)
    (top / "go.mod").symlink_to(outside / "go.mod")
    (top / "Cargo.toml").symlink_to("Cargo.toml")

    assert propose(top) == ("", "", "", "")


@pytest.mark.parametrize(("limit", "value"), [("BYTES", 1), ("ENTRIES", 1), ("LOOKUPS", 3)])
def test_reading_stops_at_the_budget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int) -> None:
    """All folders share one budget for their entries and lookups, and all files one for their bytes."""
    monkeypatch.setattr(folder, f"TOTAL_{limit}_MAX", value)
    reader = folder.BoundedReader(create(tmp_path, {"a/file": "a", "b/file": "b"}))

    assert folder.ProjectFolder(reader).read("a/*", "b/*").strip() == "a"
