"""The two tiers of tests, and what a run leaves on the disk."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
# These have both engines, the mark `one_store`, a test that needs PostgreSQL, and a folder of the second tier.
SAMPLE = ("tests/scripts/core/test_lua_list.py", "tests/unit/core/record/test_database.py", "tests/docs/test_links.py")
PLUGINS = ("-p", "tests.support.tiers", "-p", "tests.support.temporary_folders", "-c", "pyproject.toml")


def run_pytest(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run pytest in the repository, without the options of this run."""
    environment = {**os.environ, "PYTEST_ADDOPTS": ""}
    command = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *arguments)
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def collect(*options: str) -> set[str]:
    """Return the ids of the sample's tests that these options select."""
    return {line for line in run_pytest("--collect-only", *options, *SAMPLE).stdout.splitlines() if "::" in line}


def test_ci_runs_each_test_once() -> None:
    """The two commands of CI select different tests, and together all of them."""
    first = collect("--tier", "first", "--store", "valkey")
    second = collect("--tier", "second")

    assert first
    assert not first & second
    assert first | second == collect()
    assert not [name for name in first if "redis" in name or "postgresql]" in name or "test_links" in name]


def test_a_missing_program_fails_a_tier(tmp_path: Path) -> None:
    """A test whose program is missing fails in a tier, and is skipped if a developer names its file."""
    file = tmp_path / "test_needy.py"
    file.write_text("import pytest\n@pytest.mark.needs('no-such-program')\ndef test_it(): pass\n")

    assert "1 error" in run_pytest(*PLUGINS, "--tier", "all", file).stdout
    assert "1 skipped" in run_pytest(*PLUGINS, file).stdout


def test_only_a_failed_file_keeps_its_folders(tmp_path: Path) -> None:
    """After a run, the temporary files of passing test files are gone."""
    for name, result in (("good", True), ("bad", False)):
        text = f"def test_{name}(tmp_path):\n    (tmp_path / '{name}.data').touch()\n    assert {result}\n"
        (tmp_path / f"test_{name}.py").write_text(text)

    run_pytest(*PLUGINS, "--basetemp", tmp_path / "base", *tmp_path.glob("*.py"))

    assert {path.name for path in (tmp_path / "base").rglob("*.data")} == {"bad.data"}
