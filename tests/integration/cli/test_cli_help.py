"""Help, shell completion and `config show`."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from typing import TYPE_CHECKING

import click
import pytest
from tests.integration.cli.test_cli import write_settings
from tests.integration.command_line import run_command
from tests.support.tables import for_each_row

from claudebench.cli.main import app
from claudebench.cli.output.errors import OTHER_NAMES

if TYPE_CHECKING:
    from pathlib import Path

DONE = 0
USAGE = 2
SECTIONS = ["Daily work", "Setup", "Automate", "Operate", "Develop"]
LATE = {"asyncio", "hiredis", "pydantic", "rich", "structlog", "re2", "websockets", "uvloop"}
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
eval "$(claudebench config completion bash)"
COMP_WORDS=(claudebench "$@") COMP_CWORD=$# COMPREPLY=()
_claudebench_completion claudebench "${@: -1}"
echo "${COMPREPLY[*]}"
"""


def _group_names(parent: click.Group) -> list[str]:
    names = []
    for name, command in parent.commands.items():
        if isinstance(command, click.Group):
            names.append(name)
            names += [f"{name} {inner}" for inner in _group_names(command)]
    return names


@pytest.mark.parametrize(
    ("command_lines", "unwanted"),
    [
        ([f"{group} --help" for group in ("", "up", *_group_names(app.load_all())) if group != "guard rules"], HEAVY),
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
        assert ("Usage: claudebench " in help_) == ("--help" in args), args
        assert "...\n" not in help_.partition("\n")[2], "a first sentence is too long for its line"
        assert "click" in imported.split()
        assert not unwanted & set(imported.split()), args


def _sections(help_text: str) -> dict[str, list[str]]:
    """Return the commands of each section of a help text."""
    found = re.findall(r"^(\w.*):\n((?:  .*\n)+)", help_text, re.MULTILINE)
    return {title: re.findall(r"^  (\S+)", rows, re.MULTILINE) for title, rows in found if title != "Options"}


async def test_the_first_help_is_short(tmp_path: Path) -> None:
    """The first help has at most 18 commands, those of daily work first; `help all` has all, in five sections."""
    first, whole = await asyncio.gather(run_command(tmp_path, "--help"), run_command(tmp_path, "help", "all"))
    few = _sections(first.out)
    every = _sections(whole.out)

    assert (list(few), few["Daily work"][0]) == (SECTIONS[:2], "task")
    assert sum(map(len, few.values())) <= 18
    assert "claudebench help all" in first.out
    assert list(every) == SECTIONS
    assert len(app.commands) <= 36
    assert [name for names in every.values() for name in names] == list(app.commands)
    assert "...\n" not in whole.out.partition("\n")[2], "a first sentence is too long for its line"


@for_each_row(
    "command", ["", "task", "task create", "guard rules show", "worker", "coordinate lock run", "mcp", "bench"]
)
async def test_help_has_three_spellings(tmp_path: Path, command: str) -> None:
    """`COMMAND --help`, `COMMAND -h` and `help COMMAND` print the same text."""
    lines = (f"{command} --help", f"{command} -h", f"help {command}")
    long, short, named = await asyncio.gather(*(run_command(tmp_path, *line.split()) for line in lines))

    assert (long.code, long.out.startswith(f"Usage: claudebench {command}")) == (DONE, True)
    assert long == short == named


def _commands(command: click.Command) -> list[click.Command]:
    return [found for each in getattr(command, "commands", {}).values() for found in (each, *_commands(each))]


def test_every_help_is_written_for_people() -> None:
    """Each command has an example, and no help text is addressed to a model."""
    for command in _commands(app.load_all()):
        text = " ".join(command.get_help(click.Context(command)).split())
        assert "Example: claudebench " in text or command.name == "workspace", command.name
        assert not re.search(r"\bthe user\b|\w_tasks?\b", text), command.name


async def test_task_help_leaves_out_the_commands_of_workers(tmp_path: Path) -> None:
    """`task --help` does not list the commands that only a worker's program calls, but they have their own help."""
    sections = _sections((await run_command(tmp_path, "task", "--help")).out)

    assert list(sections) == ["Add and follow tasks", "Do a task yourself"]
    assert (await run_command(tmp_path, "task", "claim", "--help")).code == DONE


@for_each_row("name", ["data backup", "event webhook", "server trace", "fleet drill"])
async def test_a_command_without_its_group_is_refused_with_its_full_name(tmp_path: Path, name: str) -> None:
    """A user who guesses `claudebench backup` learns where the command is."""
    result = await run_command(tmp_path, name.split()[1])

    assert result.code == USAGE
    assert f"did you mean: claudebench {name}" in result.err


@for_each_row(
    ("guess", "command"),
    [
        ("agents", "agent list"), ("rules", "guard rules list"), ("pause", "halt"), ("agent stop", "halt"),
        ("version", "--version"), ("start", "up --detach"), ("log", "logs"), ("list", "task list"),
        ("ls", "task list"), ("tasks", "task list"), ("add x", "task create"), ("task add x", "task create"),
        ("task done", "task finish completed"), ("dashboard", "open"), ("approve q-1", "approval allow"),
        ("help rules", "guard rules list"), ("message claude-1 x", "agent message"), ("cancel t-1", "task cancel"),
    ],
)  # fmt: skip
async def test_a_guess_names_the_right_command(tmp_path: Path, guess: str, command: str) -> None:
    """What a new user guesses runs nothing, and names the command that is meant."""
    result = await run_command(tmp_path, *guess.split())

    assert (result.code, result.out) == (USAGE, "")
    assert result.err.endswith(f"; did you mean: claudebench {command}\n")


def test_every_suggested_command_exists() -> None:
    """No guess is the name of a command, and each suggestion is."""

    def exists(line: str) -> bool:
        command: click.Command | None = app.load_all()
        for word in line.split():
            if isinstance(command, click.Group) and not word.startswith("-"):
                command = command.commands.get(word)
        return command is not None

    assert [guess for guess, meant in OTHER_NAMES.items() if exists(guess) or not exists(meant)] == []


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
        (["task", "c"], "create comment cancel claim complete"),
        (["task", "list", "--status", ""], "asking blocked cancelled completed failed in_progress pending reserved"),
        (["guard", "rules", "s"], "show sign"),
        (["config", "completion", ""], "bash zsh fish"),
    ],
)
async def test_tab_completes_in_bash(tmp_path: Path, typed: list[str], suggestions: str) -> None:
    """In bash the Tab key completes commands, options and option values."""
    assert await _run_in_shell(tmp_path, "bash", "-c", TAB, "bash", *typed) == f"{suggestions}\n"


@pytest.mark.parametrize("shell", ["zsh", "fish"])
async def test_zsh_and_fish_are_completed(tmp_path: Path, shell: str) -> None:
    """The completion scripts of zsh and fish request suggestions and receive them."""
    script, offered = await asyncio.gather(
        _run_in_shell(tmp_path, "claudebench", "config", "completion", shell),
        _run_in_shell(
            tmp_path, "claudebench", _CLAUDEBENCH_COMPLETE=f"{shell}_complete",
            COMP_WORDS="claudebench task cr", COMP_CWORD="2" if shell == "zsh" else "cr",
        ),
    )  # fmt: skip

    assert f"_CLAUDEBENCH_COMPLETE={shell}_complete" in script
    assert "create" in offered
    assert "claim" not in offered


async def test_the_first_tab_in_zsh_completes(tmp_path: Path) -> None:
    """The completion file that zsh loads at the first Tab also completes that Tab (see `tests/soak`)."""
    await _run_in_shell(tmp_path, "claudebench", "config", "completion", "zsh", "--install", HOME=str(tmp_path))
    script = (tmp_path / ".zfunc" / "_claudebench").read_text()

    assert script.startswith("#compdef claudebench\n")
    assert '_claudebench_completion "$@"' in script.partition("loadautofunc")[2]
    assert "fpath+=~/.zfunc" in (tmp_path / ".zshrc").read_text()


async def test_completion_is_installed(tmp_path: Path) -> None:
    """`completion bash --install` writes the script to the home directory, where bash loads it."""
    output = await _run_in_shell(
        tmp_path, "claudebench", "config", "completion", "bash", "--install", HOME=str(tmp_path)
    )
    offered = await _run_in_shell(
        tmp_path, "bash", "-c", f". {tmp_path}/.bashrc; {TAB.partition(')')[2][1:]}", "bash", "ta", HOME=str(tmp_path)
    )

    assert str(tmp_path) in output
    assert offered == "task\n"


async def _run_in_shell(folder: Path, *args: str, **variables: str) -> str:
    """Run a program with `claudebench` on PATH and return its output."""
    program = folder / "bin" / "claudebench"
    if not program.exists():  # writing it again would empty it under a shell that is reading it
        program.parent.mkdir(exist_ok=True)
        program.write_text(f'#!/bin/sh\nexec {sys.executable} -m claudebench "$@"\n')
        program.chmod(0o700)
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
