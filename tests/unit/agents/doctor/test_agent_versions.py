"""The warning about an agent that is older than its oldest supported version."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.doctor.checks import check_installed
from claudebench.agents.doctor.versions import find_version_problem
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.work.presets.unattended import list_version_problems, wrap_command

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture(autouse=True)
def _two_major_versions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(KNOWN_AGENTS["codex"], "oldest_versions", {"first": "1.20.3", "second": "2.1.0"})


def install(path: Path, script: str) -> str:
    """Write a program, and return its path."""
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o700)
    return str(path)


@for_each_row(
    ("script", "oldest"),
    [
        ("echo codex-cli 1.20.2", "1.20.3"),
        ("echo '1.9.30 (built with 22.0.0)'", "1.20.3"),
        ("echo 0.99.0.", "1.20.3"),
        ("echo v2.0.9-beta.1", "2.1.0"),
        ("echo 1.20.3", None),
        ("echo 1.100.0", None),
        ("echo 3.0.0", None),
        ("echo 0.0.0", None),
        (r"printf '\377'", None),
        ("echo needs libc 1.2.3; exit 1", None),
    ],
)
def test_versions_are_compared_by_their_numbers(tmp_path: Path, script: str, oldest: str | None) -> None:
    """Each major version has its own oldest release, and an unknown version causes no warning."""
    problem = find_version_problem("codex", install(tmp_path / "codex", script))

    assert (problem and problem.removesuffix("; update it").split()[-1]) == oldest


@pytest.mark.parametrize(
    ("package", "version", "is_started"),
    [("first", "1.20.3", False), ("first", "1.0.0", True), ("shop", "9.0.0", True)],
)
def test_a_recent_package_is_not_started(tmp_path: Path, package: str, version: str, *, is_started: bool) -> None:
    """The program decides if its manifest is old, since it may have updated itself, or belongs to another package."""
    (tmp_path / "package.json").write_text(json.dumps({"name": package, "version": version}))
    program = install(tmp_path / "bin/codex", f"touch {tmp_path}/started; echo 1.21.0")

    assert find_version_problem("codex", program) is None
    assert (tmp_path / "started").exists() == is_started


def test_unknown_hook_events_are_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`doctor` warns of a supported Claude Code only if it skips some of the hooks."""
    monkeypatch.setenv("PATH", str(tmp_path))
    for version, is_reported in (("2.1.334", True), ("2.1.335", False)):
        install(tmp_path / "claude", f"echo {version}")

        assert any("unknown hook events" in check.message for check in check_installed(tmp_path)) == is_reported


def test_the_version_of_a_launcher_is_ignored(tmp_path: Path) -> None:
    """`npx codex` does not have the version of `npx`."""
    assert list_version_problems([wrap_command([install(tmp_path / "npx", "echo 1.0.0"), "codex"])]) == []
