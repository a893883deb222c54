"""The description of a change is bounded, and points out what weakens the check."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.integration.repositories import commit_files, git, scratch_repository
from tests.integration.work.merge_queue.landing_shop import LINES

from claudebench.machine.project import Project
from claudebench.work.git import Git
from claudebench.work.merge_queue.changes import describe_change
from claudebench.work.merge_queue.queue import OPTIONS
from claudebench.work.model import DIFF_BYTES_MAX, FILES_BYTES_MAX, CodeChange, FileChange

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

ONE = "def test_one():\n    assert one\n"
TWO = "def test_two():\n    assert two\n"


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    return scratch_repository(tmp_path / "shop")


async def describe(repository: Path, files: Mapping[str, tuple[str | None, str | None]]) -> CodeChange:
    base = commit_files(repository, {name: old for name, (old, _) in files.items() if old is not None})
    commit = commit_files(repository, {name: new for name, (_, new) in files.items()})
    return await describe_change(Git(repository, OPTIONS), Project(target="main"), [(base, commit)])


async def test_warnings(repository: Path) -> None:
    """Deleted and skipped tests of several languages, CI files and settings of the check are pointed out."""
    files = {
        ".github/workflows/ci.yml": ("on: push\n", "on: never\n"),
        "a_test.go": ("func TestA(t *testing.T) {\n}\n", "func TestA(t *testing.T) {\n\tt.Skip()\n}\n"),
        "b.test.js": ("it('works', f)\n", "it.skip('works', f)\n"),
        "c_spec.rb": ("specify { works }\n", None),
        "lib.rs": ("#[test]\nfn a() {}\n#[test]\nfn b() {}\n", "fn main() {}\n"),
        "off.py": (None, LINES),
        "test_lines.py": (LINES, None),
        "test.py": (f"{LINES}def test_only_here():\n", LINES),
        "more/test_y.py": (f"{ONE}{LINES}{TWO}", f"{LINES}\n{TWO}"),
        "package.json": ('{\n  "test": "jest"\n}\n', '{\n  "test": "true"\n}\n'),
        "tests/conftest.py": (None, "collect_ignore = ['test_x.py']\n"),
        "tests/test_x.py": (ONE + TWO, f"@pytest.mark.skipif(True)\n{ONE}"),
    }
    assert (await describe(repository, files)).warnings == [
        "The CI file .github/workflows/ci.yml is changed.",
        "1 new line skips tests in a_test.go.",
        "1 new line skips tests in b.test.js.",
        "The test file c_spec.rb is deleted.",
        "2 tests are deleted from lib.rs.",
        "1 test is deleted from more/test_y.py.",
        "The test file test_lines.py is renamed to off.py, where it may not run.",
        "package.json is changed, which can change what the check runs.",
        "1 test is deleted from test.py.",
        "tests/conftest.py is changed, which can change what the check runs.",
        "1 test is deleted from tests/test_x.py.",
        "1 new line skips tests in tests/test_x.py.",
    ]


async def test_ordinary_changes_have_no_warning(repository: Path) -> None:
    """Moved, renamed and new tests, and new dependencies, are not pointed out."""
    files = {
        "tests/test_from.py": (LINES + ONE, LINES),
        "tests/test_to.py": ("", ONE),
        "tests/test_name.py": ("def test_old():\n", "def test_new():\n"),
        "tests/test_new.py": (None, f"@pytest.mark.skipif(WINDOWS)\n{TWO}"),
        "pyproject.toml": ("dependencies = []\n", "dependencies = ['pytest']\n"),
    }
    assert (await describe(repository, files)).warnings == []


async def test_a_hostile_change_is_bounded(repository: Path) -> None:
    """A huge change with binary files and odd names has a bounded description, and runs no program of the settings."""
    git(repository, "config", "diff.external", "touch ran")
    git(repository, "config", "diff.x.textconv", "touch ran")
    files: dict[str, tuple[str | None, str | None]] = {
        ".gitattributes": ("* diff=x\n", "* diff=x\n"),
        "a\udcff\n\tb": (None, "odd\n"),
        "binary": (None, "\0"),
        **{f"huge-{number}": (None, f"{number}{'ü' * 400_000}\n") for number in range(3)},
        **{f"{'long/' * 40}{number}/conftest.py": (None, "") for number in range(60)},
    }
    change = await describe(repository, files)
    assert change.files[:2] == [FileChange("a?\n\tb", 1, 0), FileChange("binary", 0, 0)]
    assert (change.file_count, change.added, change.is_diff_cut, len(change.warnings)) == (65, 4, True, 12)
    assert "too large" in change.warnings[0]
    assert len(msgspec.json.encode(change)) < DIFF_BYTES_MAX + FILES_BYTES_MAX + 4000
    assert not (repository / "ran").exists()
