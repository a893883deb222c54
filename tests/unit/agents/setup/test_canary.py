"""The check of the guard with an installed client, when the client does not take part."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.agents.doctor.checks import check_installed
from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.setup.server_link import ServerLink

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.agents.doctor.supported import Agent


@pytest.mark.parametrize("agent", AGENTS.values(), ids=list(AGENTS))
@pytest.mark.parametrize(
    ("text", "url", "problem"),
    [
        ("the binary is missing", "https://bench.example", "cannot be started"),
        ("#!/bin/sh\necho log in first", "https://bench.example", "ended early: log in first"),
        ("#!/bin/sh\n", "http://127.0.0.1:9", "no server answers at http://127.0.0.1:9"),
    ],
)
def test_a_session_that_shows_nothing_is_not_ok(
    agent: Agent, *, text: str, url: str, problem: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that cannot be tried is reported as unchecked, with the reason."""
    program = tmp_path / "program"
    program.write_text(text)
    program.chmod(0o700)
    monkeypatch.setattr(type(agent), "find_program", lambda each: str(program) if each == agent else None)
    monkeypatch.setattr("claudebench.agents.doctor.checks.is_trusted", lambda *_: True)
    monkeypatch.chdir(tmp_path)
    for name in ("CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    for file in agent.user_files(tmp_path, ServerLink(url)):
        file.path.parent.mkdir(parents=True, exist_ok=True)
        file.path.write_text(file.add(""))

    (check,) = [each for each in check_installed(tmp_path) if each.agent == agent.program]

    assert check.level == "unchecked"
    assert problem in check.message
