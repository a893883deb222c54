"""The examples of the page about locks, votes, shared values and batches run as printed."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command

if TYPE_CHECKING:
    from claudebench.testing import Server

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "coordination.md"


def test_the_examples_run(shared: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """The examples print what the page describes."""
    monkeypatch.setenv("CLAUDEBENCH_URL", shared.url)
    monkeypatch.setenv("CLAUDEBENCH_WORKSPACE", uuid4().hex)
    names: dict[str, Any] = {"__name__": "example"}
    for code in re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL):
        exec(code, names)
    assert capsys.readouterr().out.splitlines() == ["1", "2 []"]


@pytest.mark.asyncio(loop_scope="session")
async def test_the_commands_run(shared: Server, tmp_path: Path) -> None:
    """Each command in a block of the page succeeds, in the order of the page."""
    (tmp_path / "deploy.sh").write_text("#!/bin/sh\n")
    (tmp_path / "deploy.sh").chmod(0o700)
    (tmp_path / "tasks.jsonl").write_text('{"text": "a task"}\n')
    variables = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": uuid4().hex}
    commands = re.findall(r"^claudebench (.*)$", PAGE.read_text(encoding="utf-8"), re.MULTILINE)
    assert commands
    for command in commands:
        result = await run_command(tmp_path, *shlex.split(command), environment=variables)
        assert result.code == 0, (command, result)
