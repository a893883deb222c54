"""Text from agents and repositories cannot control the terminal that shows it."""

from __future__ import annotations

import asyncio
import os
import pty
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOSTILE = "before\x1b]0;title\x07\x1b[2J\x1b[1;1H\x9b31m\u202eafter"  # title, clear screen, colour, reversed text
RULE = """
[[rule]]
id = "hostile"
reason = "{reason}"
action = "deny"
severity = "high"
command = [{{ program = "deploy" }}]
"""


@pytest.fixture(scope="module")
def server(shared: Server) -> Server:
    """The server that several test modules share."""
    return shared


def controls(text: str) -> set[str]:
    """Return the characters that can change what a terminal shows."""
    return {char for char in text if not char.isprintable() and char not in "\n\t"}


async def test_no_command_prints_control_characters(server: Server, tmp_path: Path) -> None:
    """Task texts, event payloads, command lines, rule reasons, file names and errors are printed without controls."""
    options = ("--url", server.url, "--workspace", "hostile")
    async with server.client(workspace="hostile") as client:
        await client.call("task.create", text=HOSTILE, metadata={HOSTILE: HOSTILE})
        await client.call("event.emit", type="x.hostile", subject="s", payload={"text": HOSTILE})
    (tmp_path / "rules.toml").write_text(RULE.format(reason=HOSTILE.encode("unicode_escape").decode()))
    environment = {"CLAUDEBENCH_RULES_FILE": str(tmp_path / "rules.toml")}

    for arguments in (
        ("task", "list", *options),
        ("task", "show", "t-1", *options),
        ("event", "list", *options),
        ("event", "tail", "--after", "", "--count", "1", *options),
        ("command", "call", "task.list", *options),
        ("command", "call", HOSTILE, *options),
        ("task", "show", HOSTILE, *options),
        ("task", HOSTILE),
        ("guard", "explain", f"deploy '{HOSTILE}'"),
        ("guard", "explain", f"echo {HOSTILE}"),
        ("guard", "test", f"{HOSTILE}.toml"),
        ("data", "restore", HOSTILE),
        ("config", "show", "--data-dir", HOSTILE),
    ):
        shown = await run_command(tmp_path, *arguments, environment=environment)
        assert not controls(shown.out + shown.err), arguments
        assert shown.out + shown.err, arguments


async def test_a_table_on_a_terminal_has_no_control_characters(server: Server) -> None:
    """On a terminal, the escape sequences in a task text are visible text."""
    async with server.client(workspace="terminal") as client:
        await client.call("task.create", text=HOSTILE)
    terminal, output = pty.openpty()
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "claudebench", "task", "list", "--url", server.url, "--workspace", "terminal"),
        stdout=output,
        env={**os.environ, "TERM": "dumb", "COLUMNS": "200"},
    )
    assert await process.wait() == 0
    os.close(output)
    shown = os.read(terminal, 65536).decode().replace("\r", "")
    os.close(terminal)

    assert "before" in shown
    assert not controls(shown)
