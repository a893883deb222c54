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

CI = ".github/workflows/ci.yml"
PACKAGE = '[project]\nname = "shop"\n'
EXTRA = f'{PACKAGE}[project.optional-dependencies]\ntest = ["pytest"]\n'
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
    monkeypatch.delenv("UV_PYTHON", raising=False)


def create(parent: Path, files: dict[str, str]) -> Path:
    top = Path(mkdtemp(dir=parent))
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)
    return top


@for_each_row(
    ("files", "setup", "check"),
    [
        ({"pyproject.toml": EXTRA, "uv.lock": ""}, "uv sync --locked --extra test", f"uv run --locked {PYTEST}"),
        (
            {"pyproject.toml": PACKAGE, "uv.lock": "", "tests/test_a.py": ""},
            "uv sync --locked",
            f"uv run --locked --with pytest {PYTEST}",
        ),
        (
            {"pyproject.toml": EXTRA, "poetry.lock": ""},
            "POETRY_VIRTUALENVS_IN_PROJECT=1 poetry install --all-extras",
            f"poetry run {PYTEST}",
        ),
        (
            {"pyproject.toml": EXTRA, "pdm.lock": ""},
            "uv tool run pdm install --check --frozen-lockfile",
            f"uv tool run pdm run {PYTEST}",
        ),
        ({"tests/test_a.py": "TestCase"}, "python3 -m venv .venv", f"{ACTIVATE} python -m unittest discover -s tests"),
        (
            {"manage.py": "import django", "requirements.txt": "django"},
            f"{VENV} -r requirements.txt",
            f"{ACTIVATE} python manage.py test --noinput",
        ),
        (
            {"manage.py": "import django", "requirements.txt": "", "Pipfile": "", "shop/settings/test.py": ""},
            f"{VENV} -r requirements.txt",
            f"{ACTIVATE} python manage.py test --noinput --settings=shop.settings.test",
        ),
        (
            {"manage.py": "import django", "Pipfile": "", "a;b/settings/test.py": "", "a-b/settings/test.py": ""},
            "uv tool run pipenv install --dev --skip-lock",
            "uv tool run pipenv run python manage.py test --noinput",
        ),
        (
            {"Pipfile": "[dev-packages]\npytest = '*'", "Pipfile.lock": "", "requirements.txt": ""},
            "uv tool run pipenv sync --dev",
            f"uv tool run pipenv run {PYTEST}",
        ),
        (
            {"tox.ini": "[testenv]\ndeps=pytest\ncommands=pytest\n[testenv:lint]\ncommands=flake8"},
            f"{VENV} tox",
            f"{ACTIVATE} tox -e lint,py",
        ),
        ({"pyproject.toml": PACKAGE}, "", ""),
        ({"package.json": JEST, "package-lock.json": ""}, "npm ci", NPM_TEST),
        ({"package.json": JEST, "yarn.lock": "__metadata:"}, "yarn install --immutable", "CI=true yarn run test"),
        ({"Cargo.toml": "[workspace]", "Cargo.lock": ""}, "", "cargo test --workspace --locked"),
        (
            {"Cargo.toml": "", CI: "run: cargo clippy -- -Dwarnings\n# cargo fmt --check"},
            "",
            "cargo clippy -- -D warnings && cargo test",
        ),
        ({"go.mod": "", ".gitmodules": "x"}, "git submodule update --init --recursive", GO),
        ({"pom.xml": "", "mvnw": "", "build.gradle": ""}, "", "./mvnw -B verify"),
        ({"build.gradle.kts": "", "gradlew": ""}, "", "./gradlew --no-daemon check"),
        ({"Rakefile": "Rake::TestTask.new"}, "", "rake test"),
        ({"composer.json": '{"scripts": {"test": "x"}}'}, "composer install --no-interaction", "composer test"),
        ({"Shop.sln": "Shop.Tests"}, "", "dotnet test"),
        ({"Shop.sln": "Shop"}, "", ""),
        ({"Makefile": "test := 1\ncheck: all"}, "", "make check"),
    ],
)
def test_each_kind_of_project_gets_its_commands(tmp_path: Path, files: dict[str, str], setup: str, check: str) -> None:
    """A project gets its tool's commands, and one without tests gets none."""
    assert propose(create(tmp_path, files))[:2] == (setup, check)


def test_without_uv_a_project_gets_its_own_environment(tmp_path: Path) -> None:
    """The tests then run on the worktree's code, not on an installed copy."""
    (tmp_path / "uv").unlink()
    top = create(tmp_path, {"pyproject.toml": EXTRA, "uv.lock": ""})

    assert propose(top).setup == "python3 -m venv .venv && .venv/bin/pip install -q -e '.[test]'"


def test_a_lock_file_counts_only_once_it_is_committed(tmp_path: Path) -> None:
    """A worktree lacks an untracked or staged lock file, and has a committed one even if it is ignored."""
    top = create_repository(create(tmp_path, {"pyproject.toml": EXTRA, "uv.lock": ""}))
    assert propose(top).setup == f"{VENV} -e '.[test]'"

    git(top, "add", ".")
    assert propose(top).setup == f"{VENV} -e '.[test]'"

    git(top, "commit", "--message=lock")
    (top / ".gitignore").write_text("uv.lock")
    assert propose(top).setup == "uv sync --locked --extra test"


@for_each_row(
    ("settings", "files", "python"),
    [
        ("", {}, '"$(command -v python3)"'),
        ('requires-python = ">=3.9"', {}, '"$(command -v python3)"'),
        ('requires-python = ">=3.12"', {}, ""),
        ('requires-python = ">=3.9,<3.11"', {}, ""),
        ("", {".python-version": "3.13", CI: "python-version: 3.12"}, ""),
        ("", {CI: "python-version: ['3.9', '3.12']\nruby: 3.20"}, "'>=3.9,<3.13'"),
        ('requires-python = ">=3.10"', {CI: "python:\n  - 3.9\n  - 3.12"}, "'>=3.12,<3.13'"),
        ('classifiers = ["Python :: 3.6", "Python :: 3.12"]', {"uv.lock": ""}, "'>=3.12,<3.13'"),
    ],
)
def test_uv_gets_a_supported_python(tmp_path: Path, settings: str, files: dict[str, str], python: str) -> None:
    """A pin comes first, then the versions that the project names, and then the user's Python if it is new enough."""
    if not (tmp_path / "python3").exists():
        (tmp_path / "python3.11").touch(mode=0o755)
        (tmp_path / "python3").symlink_to("python3.11")
    top = create(tmp_path, {"pyproject.toml": PACKAGE + settings, "test_a.py": "", **files})

    first_step = propose(top).setup.split(" && ")[0]

    assert first_step.partition(" -p ")[2] == python


def test_cmake_is_preferred_to_make(tmp_path: Path) -> None:
    """Its optional tests are switched on, its output is ignored, and a run without tests fails."""
    files = {"CMakeLists.txt": 'option(SHOP_BUILD_TESTS "" OFF)\nenable_testing()', "Makefile": "test:"}

    check = propose(create(tmp_path, files)).check

    assert "> build/check/.gitignore && cmake -B build/check -DSHOP_BUILD_TESTS=ON" in check
    assert check.endswith("--no-tests=error")


def test_cmake_uses_an_installed_ccache(tmp_path: Path) -> None:
    """The build folder is new for each check, so only a compiler cache can save time."""
    top = create(tmp_path, {"CMakeLists.txt": "enable_testing()"})
    assert "ccache" not in propose(top).check

    (tmp_path / "ccache").touch(mode=0o755)

    assert propose(top).check.startswith("export CMAKE_C_COMPILER_LAUNCHER=ccache ")


@for_each_row(
    ("installed", "files", "linters"),
    [
        ("ruff", {"pyproject.toml": "[tool.ruff]"}, ["ruff check --no-fix"]),
        ("# ruff", {"pyproject.toml": "[tool.ruff]"}, []),
        ("ruff", {}, []),
        ("ruff", {"pyproject.toml": "[tool.ruff]", CI: "run: pytest"}, []),
        ("mypy", {"mypy.ini": "[mypy]\nfiles = src"}, ["mypy"]),
        ("mypy", {CI: "run: mypy --strict src/"}, ["mypy --strict src"]),
        ("mypy", {"tox.ini": "types: mypy src\nall: mypy ."}, ["mypy src", "mypy ."]),
        ("black", {"pyproject.toml": '[tool.poe.tasks]\nlint = "black --check src"'}, ["black --check src"]),
        ("black", {"Makefile": "CODE = src\nformat:\n\tblack $(CODE)"}, ["black --check src"]),
        ("flake8", {".flake8": "[flake8]", CI: "run: flake8 --select=E9"}, []),
        ("mypy", {CI: "run: mypy src;id", "src;id": ""}, []),
    ],
)
def test_python_linters_follow_the_project(
    tmp_path: Path, installed: str, files: dict[str, str], linters: list[str]
) -> None:
    """A linter runs only if it is installed and the files that it must check are known."""
    top = create(tmp_path, {"requirements.txt": f"pytest\n{installed}", "src/shop.py": "", **files})

    assert propose(top).check.split(" && ")[1:-1] == linters


@for_each_row(
    ("scripts", "ci", "chosen"),
    [
        ({"test": "jest", "lint": "eslint", "build": "tsup", "typecheck": "tsc"}, "", "build lint typecheck test"),
        ({"test": "jest", "lint": "eslint", "build": "tsup"}, "run: npm run lint && npm test", "lint test"),
        ({"test": "run-s test:*", "test:lint": "eslint", "test:unit": "jest"}, "", "test"),
        ({"test": "pnpm run '/^test:.*/'", "test:lint": "eslint", "test:unit": "jest"}, "", "test"),
        ({"test": "jest", "lint": "eslint"}, "run: npm test && concurrently npm:lint", "lint test"),
        ({"test": "jest", "format": "dprint fmt", "prettier": "prettier --check ."}, "", "prettier test"),
        ({"test": "xo && ava", "lint": "xo"}, "", "test"),
        ({"test": "jest", "pretest": "npm run build", "build": "tsup", "types": "tsc"}, "", "test types"),
        ({"test": "jest", "lint": "eslint --fix", "build": "tsc -w"}, "", "test"),
        ({"test": "jest --watchAll", "test:ci": "jest"}, "", "test:ci"),
        ({"test": "playwright test", "test:unit": "vitest"}, "", "test:unit"),
        ({"test": "playwright test"}, "", "test"),
        ({"test": "echo Error: no test specified && exit 1", "lint": "eslint"}, "", ""),
    ],
)
def test_node_scripts_run_once_and_end(tmp_path: Path, scripts: dict[str, str], ci: str, chosen: str) -> None:
    """The check builds first, repeats no step, and has no script that watches or rewrites files."""
    check = propose(create(tmp_path, {"package.json": json.dumps({"scripts": scripts}), CI: ci})).check

    assert [step.split()[-1] for step in check.split(" && ") if step] == chosen.split()


@for_each_row(
    ("files", "check"),
    [
        ({"go.mod": "", "package.json": JEST}, f"{NPM_TEST} && {GO}"),
        ({"go.mod": "", "ui/package.json": JEST, "docs/package.json": JEST}, f"(cd ui && {NPM_TEST}) && {GO}"),
        ({"api/go.mod": "", "cli/Makefile": "test:"}, f"(cd api && {GO}) && (cd cli && make test)"),
        ({"go.mod": "", "api/go.mod": ""}, f"(cd api && {GO}) && {GO}"),
        ({"Makefile": "test:\n\tmake -C api", "api/go.mod": ""}, f"(cd api && {GO})"),
        ({"Cargo.toml": "[workspace]", "cli/Cargo.toml": ""}, "cargo test --workspace"),
        ({f"service{n}/go.mod": "" for n in range(PROJECTS_MAX + 1)}, ""),
    ],
)
def test_several_projects_are_combined(tmp_path: Path, files: dict[str, str], check: str) -> None:
    """The check runs each project's tests once."""
    assert propose(create(tmp_path, files)).check == check


def test_a_workspace_member_uses_the_lock_file_of_the_root(tmp_path: Path) -> None:
    """That holds for Node, uv and Cargo."""
    node = {"package.json": '{"workspaces": ["apps/*"]}', "yarn.lock": "", "apps/web/package.json": JEST}
    python = {"pyproject.toml": '[tool.uv.workspace]\nmembers = ["api"]', "uv.lock": "", "api/pyproject.toml": EXTRA}
    rust = {"Cargo.toml": "[workspace]", "Cargo.lock": "", "cli/Cargo.toml": ""}
    top = create(tmp_path, node | python | rust)

    assert propose(top, "apps/web").setup == "(cd ../.. && yarn install --frozen-lockfile)"
    assert propose(top, "api").setup == "uv sync --locked --extra test --all-packages"
    assert propose(top, "cli").check == "cargo test --locked"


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

    assert propose(top) == ("", "", "")


@pytest.mark.parametrize("limit", ["TOTAL_BYTES_MAX", "TOTAL_ENTRIES_MAX"])
def test_reading_stops_at_the_budget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    """All folders share one budget for their entries, and all files one for their bytes."""
    monkeypatch.setattr(folder, limit, 1)
    reader = folder.BoundedReader(create(tmp_path, {"a/file": "a", "b/file": "b"}))

    assert folder.ProjectFolder(reader).read("a/*", "b/*").strip() == "a"
