"""The check of the guard with the installed Claude Code."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.claude_code.canary import run_canary

if TYPE_CHECKING:
    from pathlib import Path


def test_an_incomplete_installation_is_reported(tmp_path: Path) -> None:
    """A program that the system cannot start is a result of the check, not an error."""
    program = tmp_path / "claude"
    program.write_text("the binary is missing")
    program.chmod(0o700)

    assert (
        "cannot be started" in run_canary(str(program), tmp_path / "settings.json", tmp_path / "servers.json").problem
    )
