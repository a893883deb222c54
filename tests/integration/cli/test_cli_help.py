"""Help, shell completion and `config show`."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.cli.test_cli import write_settings
from tests.integration.command_line import run_command

from claudebench.cli.parsing.groups import COMMAND_GROUPS

if TYPE_CHECKING:
    from pathlib import Path

DONE, USAGE = 0, 2
LATE = {"asyncio", "hiredis", "pydantic", "rich", "structlog", "tree_sitter", "uvicorn", "uvloop"}
HEAVY = LATE | {"email", "http", "msgspec"}
PRINT_IMPORTS = """
import json, sys
from claudebench.cli.main import run
for args in json.loads(sys.argv[1]):
    sys.argv = ["claudebench", *args.split()]
    try:
        run()
    except SystemExit:
        pass
    print("imported:", *sorted({name.partition(".")[0] for name in sys.modules}))
"""
TAB = """
eval "$(claudebench completion bash)"
COMP_WORDS=(claudebench "$@") COMP_CWORD=$# COMPREPLY=()
_claudebench_completion claudebench "${@: -1}"
echo "${COMPREPLY[*]}"
"""


@pytest.mark.parametrize(
    ("command_lines", "unwanted"),
    [
        ([f"{group} --help" for group in ("", *COMMAND_GROUPS)], HEAVY),
        (["task create --help", "task get t-1 --url http://127.0.0.1:1", "event tail --url http://127.0.0.1:1"], LATE),
        (["up --port x"], {"pydantic", "rich"}),
    ],
)
async def test_help_and_requests_import_no_slow_library(command_lines: list[str], unwanted: set[str]) -> None:
    """Help and requests import no library that they do not need. Each command of a group fits on a line."""
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-c",
        PRINT_IMPORTS,
        json.dumps(command_lines),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
    )
    output = (await process.communicate())[0].decode()

    for args in command_lines:
        help_, _, output = output.partition("imported:")
        imported, _, output = output.partition("\n")
        assert ("Example: claudebench " in help_) == ("--help" in args), args
        assert "...\n" not in help_.partition("Commands:")[2], "a first sentence is too long for its line"
        assert "typer" in imported.split()
        assert not unwanted & set(imported.split()), args


async def test_help_describes_the_options(tmp_path: Path) -> None:
    """The help of a command has its options with bounds, choices and defaults, and an example."""
    created, listed = await asyncio.gather(
        run_command(tmp_path, "task", "create", "--help", COLUMNS="80"), run_command(tmp_path, "task", "list", "--help")
    )

    assert (created.code, listed.code) == (DONE, DONE)
    assert "--priority" in created.out
    assert "(0 to 100). [default: 50]" in " ".join(created.out.split())
    assert "completed|failed|in_progress|pending" in listed.out
    assert "--timeout 10m" in listed.out
    assert "wait for --after. [default: 5s]" in " ".join(listed.out.split())
    assert "\n  Example: claudebench task list --status pending --order-by priority\n" in listed.out


@pytest.mark.parametrize(
    ("typed", "suggestions"),
    [
        (["ta"], "task"),
        (["task", "c"], "create comment claim complete cancel"),
        (["task", "list", "--status", ""], "blocked completed failed in_progress pending reserved"),
        (["guard", "rules", "s"], "show sign"),
        (["completion", ""], "bash zsh fish"),
    ],
)
async def test_tab_completes_in_bash(tmp_path: Path, typed: list[str], suggestions: str) -> None:
    """In bash the Tab key completes commands, options and option values."""
    assert await _run_in_shell(tmp_path, "bash", "-c", TAB, "bash", *typed) == f"{suggestions}\n"


@pytest.mark.parametrize("shell", ["zsh", "fish"])
async def test_zsh_and_fish_are_completed(tmp_path: Path, shell: str) -> None:
    """The completion scripts of zsh and fish request suggestions and receive them."""
    script, offered = await asyncio.gather(
        _run_in_shell(tmp_path, "claudebench", "completion", shell),
        _run_in_shell(
            tmp_path, "claudebench", _CLAUDEBENCH_COMPLETE=f"complete_{shell}",
            _TYPER_COMPLETE_ARGS="claudebench task cr", _TYPER_COMPLETE_FISH_ACTION="get-args",
        ),
    )  # fmt: skip

    assert f"_CLAUDEBENCH_COMPLETE=complete_{shell}" in script
    assert "create" in offered
    assert "claim" not in offered


async def test_the_first_tab_in_zsh_completes(tmp_path: Path) -> None:
    """The completion file that zsh loads at the first Tab also completes that Tab (see `tests/soak`)."""
    await _run_in_shell(tmp_path, "claudebench", "completion", "zsh", "--install", HOME=str(tmp_path))
    script = (tmp_path / ".zfunc" / "_claudebench").read_text()

    assert script.startswith("#compdef claudebench\n")
    assert script.endswith('[[ $funcstack[1] == _claudebench ]] && _claudebench_completion "$@"\n')


async def test_completion_is_installed(tmp_path: Path) -> None:
    """`completion bash --install` writes the script to the home directory, where bash loads it."""
    output = await _run_in_shell(tmp_path, "claudebench", "completion", "bash", "--install", HOME=str(tmp_path))
    offered = await _run_in_shell(
        tmp_path, "bash", "-c", f". {tmp_path}/.bashrc; {TAB.partition(')')[2][1:]}", "bash", "ta"
    )

    assert str(tmp_path) in output
    assert offered == "task\n"


async def _run_in_shell(folder: Path, *args: str, **variables: str) -> str:
    """Run a program with `claudebench` on PATH and return its output."""
    (folder / "bin").mkdir(exist_ok=True)
    (folder / "bin" / "claudebench").write_text(f'#!/bin/sh\nexec {sys.executable} -m claudebench "$@"\n')
    (folder / "bin" / "claudebench").chmod(0o700)
    environment = {**os.environ, "PATH": f"{folder / 'bin'}:{os.environ['PATH']}", **variables}
    process = await asyncio.create_subprocess_exec(*args, env=environment, cwd=folder, stdout=subprocess.PIPE)
    return (await process.communicate())[0].decode()


async def test_settings_are_shown_with_their_source(tmp_path: Path) -> None:
    """`config show` shows each setting with its source, and hides secrets."""
    write_settings(tmp_path, 'port = 7500\ndurability = "always"\n')
    environment = {
        "CLAUDEBENCH_PORT": "7600", "CLAUDEBENCH_LIMITS": "", "CLAUDEBENCH_TOKEN": "s3cret-s3cret-s3cret",
        "CLAUDEBENCH_REDIS_URL": "redis://me:s3cret@store:6379/0",
    }  # fmt: skip
    output, table, wrong = await asyncio.gather(
        run_command(tmp_path, "config", "show", "--json", environment=environment),
        run_command(tmp_path, "config", "show", environment=environment),
        run_command(tmp_path, "config", "show", environment={"CLAUDEBENCH_PROT": "1"}),
    )

    found = {each["name"]: (each["value"], each["from"]) for each in json.loads(output.out)["settings"]}
    assert found["port"] == (7600, "env")
    assert found["durability"] == ("always", "config.toml")
    assert found["limits"] == ("on", "default")
    assert found["token"] == ("***", "env")
    assert found["redis_url"] == ("redis://me:***@store:6379/0", "env")
    assert found["url"] == ("http://127.0.0.1:7600", "default")
    assert "s3cret" not in output.out + table.out
    assert "port\t7600\tenv\tCLAUDEBENCH_PORT\n" in table.out
    assert (wrong.code, "did you mean CLAUDEBENCH_PORT?" in wrong.err) == (USAGE, True)
