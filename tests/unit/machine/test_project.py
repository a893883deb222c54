"""The setup and the check are proposed from the files of a project, and remembered in a file of the user."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import mkdtemp

import pytest

from claudebench.errors import SettingsError
from claudebench.guard.engine import Guard
from claudebench.guard.model import ToolCall
from claudebench.guard.rules.rule_layers import builtin_rules
from claudebench.machine import project
from claudebench.machine.project import Project, load, projects_file, remember
from claudebench.work.project.detection import propose

PACKAGE = '[project]\nname = "shop"\n'
EXTRA = f'{PACKAGE}[project.optional-dependencies]\ntest = ["pytest"]'
VENV = "uv venv -q --allow-existing && uv pip install -q -p .venv"
PYTEST = ".venv/bin/python -m pytest -q"
NPM = "npm install --no-package-lock"


def scripts(text: str) -> dict[str, str]:
    return {"package.json": f'{{"scripts": {{{text}}}}}'}


PROPOSALS = [
    ({"pyproject.toml": EXTRA, "uv.lock": ""}, "uv sync --extra test", "uv run pytest -q"),
    ({"pyproject.toml": PACKAGE, "uv.lock": "", "tests/test_a.py": ""}, "uv sync", "uv run --with pytest pytest -q"),
    (
        {"pyproject.toml": EXTRA, "poetry.lock": ""},
        "POETRY_VIRTUALENVS_IN_PROJECT=1 poetry install --all-extras",
        "poetry run pytest -q",
    ),
    ({"pyproject.toml": EXTRA}, f"{VENV} -e '.[test]' pytest", PYTEST),
    ({"requirements-dev.txt": "pytest"}, f"{VENV} -r requirements-dev.txt pytest", PYTEST),
    (
        {"tests/test_a.py": "unittest.TestCase"},
        "python3 -m venv .venv",
        ".venv/bin/python -m unittest discover -s tests",
    ),
    ({"pyproject.toml": PACKAGE}, "", ""),
    ({**scripts('"test": "jest"'), "package-lock.json": ""}, "npm ci", "npm test"),
    ({**scripts('"test": "vitest"'), "pnpm-lock.yaml": ""}, "pnpm install --frozen-lockfile", "CI=true pnpm test"),
    ({**scripts('"test": "jest"'), "bun.lock": ""}, "bun install --frozen-lockfile", "bun run test"),
    (scripts('"test": "jest --watchAll", "test:ci": "jest"'), NPM, "npm run test:ci"),
    (scripts('"test": "echo Error: no test specified && exit 1"'), "", ""),
    ({"package.json": "{", "pyproject.toml": "[" * 5000}, "", ""),
    ({"Cargo.toml": "[workspace]"}, "", "cargo test --workspace"),
    ({"go.mod": "module shop", ".gitmodules": "x"}, "git submodule update --init --recursive", "go test ./..."),
    ({"Makefile": "test := 1\ncheck: all"}, "", "make check"),
]


@pytest.fixture(autouse=True)
def _own_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))


def test_commands_are_proposed_from_the_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each kind of project gets commands for a new worktree, and one without tests gets none."""
    monkeypatch.setattr(project, "which", lambda name: name)
    proposed = []
    for files, *_ in PROPOSALS:
        top = Path(mkdtemp(dir=tmp_path))
        for name, text in files.items():
            (top / name).parent.mkdir(exist_ok=True)
            (top / name).write_text(text)
        proposed.append((files, *propose(top)[:2]))

    assert proposed == PROPOSALS


def test_without_uv_a_project_gets_its_own_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The tests then run on the code of the worktree, not on an installed copy."""
    monkeypatch.setenv("PATH", "")
    (tmp_path / "pyproject.toml").write_text(EXTRA)
    (tmp_path / "uv.lock").touch()

    assert propose(tmp_path)[:2] == ("python3 -m venv .venv && .venv/bin/pip install -q -e '.[test]' pytest", PYTEST)


def test_writers_keep_the_entries_and_comments_of_others(tmp_path: Path) -> None:
    """Choices that are saved at the same time are all remembered, beside what a user wrote."""
    assert load(tmp_path) is None
    projects_file().parent.mkdir(parents=True)
    projects_file().write_text('# mine\n["/srv/shop"]\ntarget = "main"\n')
    chosen = {tmp_path / f'a "{n}".b': Project(target="main", check=f"make {n}") for n in range(8)}

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(remember, chosen, chosen.values()))

    assert {path: load(path) for path in chosen} == chosen
    assert projects_file().read_text().startswith('# mine\n["/srv/shop"]')


@pytest.mark.parametrize("text", ["[", '["/srv/shop"]\ntarget = "main"\nchek = "make"'])
def test_a_damaged_file_is_named_and_kept(text: str) -> None:
    """A typing error neither switches the check off nor is overwritten."""
    projects_file().parent.mkdir(parents=True)
    projects_file().write_text(text)

    with pytest.raises(SettingsError, match=r"projects\.toml cannot be used"):
        load(Path("/srv/shop"))
    with pytest.raises(SettingsError):
        remember(Path("/srv/shop"), Project(target="main"))
    assert projects_file().read_text() == text


@pytest.mark.parametrize("folder", ["/Users/ada/.config", "/Users/ada/Library/Application Support"])
def test_an_agent_cannot_change_the_file(folder: str) -> None:
    """The guard denies a change by a tool or a command, which would let an agent choose its own check."""
    path = f"{folder}/claudebench/{projects_file().name}"
    calls = [("Write", {"file_path": path, "content": ""}), ("Bash", {"command": f"sed -i s/a/b/ '{path}'"})]

    decisions = [
        Guard(builtin_rules()).decide(ToolCall(*each, cwd="/srv/shop", home="/Users/ada")).decision for each in calls
    ]

    assert decisions == ["deny", "deny"]
