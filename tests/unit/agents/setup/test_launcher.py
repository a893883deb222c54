"""The command that agents run for hooks and tools, in an environment like that of `uv tool install`."""

from __future__ import annotations

import subprocess
import sys
import sysconfig
import venv
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from claudebench.agents.doctor.checks import check_installed
from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.setup import server_link
from claudebench.agents.setup.json_settings import is_ours
from claudebench.agents.setup.server_link import ServerLink, check_installation
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from claudebench.agents.doctor.supported import Agent

PACKAGE = server_link.PROGRAMS.parents[1]


@pytest.fixture
def tool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An environment in which this process seems to run, on a Python that is gone."""
    prefix = tmp_path / "my tools" / "claudebench"
    monkeypatch.setattr(sys, "prefix", str(prefix))
    monkeypatch.setattr(server_link, "PROGRAMS", prefix / "lib/python3.0/site-packages/claudebench/agents/programs")
    return prefix


def test_the_hook_runs_after_an_installation_on_another_python(tool: Path, tmp_path: Path) -> None:
    """The command is recognised as ours, and imports the new files, never those of the working directory."""
    command = ServerLink("http://127.0.0.1:9").hook_command("gemini")
    venv.create(tool, symlinks=True)
    Path(sysconfig.get_path("purelib", vars={"base": tool}), "claudebench").symlink_to(PACKAGE)
    (tmp_path / "claudebench.py").write_text("raise SystemExit(9)")

    done = subprocess.run(command, input=b"{}", capture_output=True, cwd=tmp_path, env={"HOME": tmp_path}, check=False)

    assert done.returncode == 2, done.stderr
    assert b"ClaudeBench" in done.stderr
    assert is_ours({"command": " ".join(command)})


@pytest.mark.parametrize("agent", AGENTS.values(), ids=list(AGENTS))
def test_a_removed_tool_is_reported(agent: Agent, tool: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`doctor` finds settings that name the interpreter of a removed tool."""
    for name in ("CLAUDE_CONFIG_DIR", "CODEX_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    for file in agent.user_files(tmp_path, ServerLink()):
        file.path.parent.mkdir(parents=True, exist_ok=True)
        file.path.write_text(file.add(""))

    (check,) = [each for each in check_installed(tmp_path) if each.agent == agent.program]

    assert f"{tool}/bin/python was moved or deleted" in check.message


def test_an_environment_in_a_cache_is_refused(tool: Path) -> None:
    """The error has the command that installs the tool. The mark of the environment itself means nothing."""
    tool.mkdir(parents=True)
    (tool / "CACHEDIR.TAG").touch()
    check_installation()
    (tool.parent / "CACHEDIR.TAG").touch()

    with pytest.raises(SettingsError, match=r"install it first: uv tool install \S+ && claudebench init"):
        check_installation()
