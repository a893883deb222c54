"""Gemini asks its user only if it has a terminal."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
HOOK = """
from claudebench.agents.programs.agent_terminal import can_ask
from claudebench.agents.programs.light_http import session_headers
print(can_ask(session_headers("gemini")["claudebench-pids"].split()), file=open("result", "w"))
"""
AGENT = "import subprocess, sys; subprocess.run(['sh', '-c', sys.argv[1] + '; true'], stdin=subprocess.DEVNULL)"


def ask(folder: Path, *arguments: str, has_terminal: bool = True, **variables: str) -> bool:
    """Return whether a program with these arguments can ask its user, as its hook sees it."""
    (folder / "hook.py").write_text(HOOK)
    environment = {name: value for name, value in os.environ.items() if name not in ("CI", "GITHUB_ACTIONS")}
    main, terminal = os.openpty()
    stream = terminal if has_terminal else subprocess.DEVNULL
    program = [sys.executable, "-c", AGENT, f"{sys.executable} hook.py", *arguments]
    subprocess.run(program, stdin=stream, stdout=stream, cwd=folder, env={**environment, **variables}, check=True)
    os.close(main)
    os.close(terminal)
    return (folder / "result").read_text() == "True\n"


def test_a_program_in_a_terminal_can_ask(tmp_path: Path) -> None:
    """The agent can ask in a terminal, also with a first prompt."""
    assert ask(tmp_path)
    assert ask(tmp_path, "--prompt-interactive", "go")


def test_a_program_without_a_user_cannot_ask(tmp_path: Path) -> None:
    """The agent cannot ask without a terminal, with an argument for a single prompt, or in continuous integration."""
    assert not ask(tmp_path, has_terminal=False)
    assert not ask(tmp_path, "-p", "go")
    assert not ask(tmp_path, "--prompt=go")
    assert not ask(tmp_path, CI="true")
