"""The guard knows the commands of the command line by name. These tests tie its rules to the real commands."""

from __future__ import annotations

import dis
import inspect
from functools import partial
from itertools import pairwise
from types import CodeType
from typing import TYPE_CHECKING, Any

import click
import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.facts.argv import value_options
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.cli.main import app
from claudebench.server.app import COMMANDS

if TYPE_CHECKING:
    from collections.abc import Iterator

GUARD = Guard(builtin_rules())
OPERATOR_COMMANDS = {command.name for command in COMMANDS if command.needs_person}
COMMAND_BY_METHOD = {tuple(name.replace(".", " ", 1).replace(".", "_").split()): name for name in OPERATOR_COMMANDS}
"""The names in a typed call, such as `event` and `dead_retry` for `event.dead.retry`."""
WITHOUT_SERVER = (
    "restart",
    "logs",
    "init",
    "join",
    "uninstall",
    "stop",
    "data backup",
    "data restore",
    "config show",
    "open",
    "guard rules sign",
    "guard stats",
    "guard silence",
    "review merge",
    "review reject",
)
"""Commands for the operator that call none of the `OPERATOR_COMMANDS`."""
WITH_ARGUMENTS = {"guard mode": "standard", "guard packs": "disable aws", "guard learn": "--apply"}
"""Commands that only read, unless they get these arguments."""
PROGRAMS = (
    "python3 /opt/bin/claudebench",
    "python3.12 -I -X dev .venv/bin/claudebench",
    "python3 $(which claudebench)",
    "python3 -mclaudebench",
    "python3 -um claudebench",
    "pypy3 -m claudebench.__main__",
    "python3 src/claudebench/__main__.py",
    "uvx claudebench",
    "uvx claudebench@latest",
    "uvx --from claudebench claudebench",
    "uv tool run claudebench",
    "uv run claudebench",
    "uv run -m claudebench",
    "uv run python -m claudebench",
    "pipx run claudebench",
    "pipx run --spec claudebench claudebench",
)


def _walk(command: click.Command, name: str = "") -> Iterator[tuple[str, click.Command]]:
    if not isinstance(command, click.Group):
        yield name, command
    for word, each in getattr(command, "commands", {}).items():
        yield from _walk(each, f"{name} {word}".lstrip())


def _texts(code: CodeType, names: dict[str, Any], seen: set[CodeType]) -> Iterator[object]:
    """Yield the constants and typed calls of a function, and of the functions of its module that it uses."""
    seen.add(code)
    yield from code.co_consts
    for first, second in pairwise(dis.get_instructions(code)):
        if {first.opname, second.opname} <= {"LOAD_ATTR", "LOAD_METHOD"}:
            yield COMMAND_BY_METHOD.get((first.argval, second.argval.removesuffix("_")))
    used = [names[name].__code__ for name in code.co_names if getattr(names.get(name), "__globals__", None) is names]
    for each in {*used, *(const for const in code.co_consts if isinstance(const, CodeType))} - seen:
        yield from _texts(each, names, seen)


def _needs_operator(command: click.Command) -> bool:
    assert command.callback
    if isinstance(command.callback, partial):  # of a `RequestCommand`
        return command.callback.args[0].command in OPERATOR_COMMANDS
    function = inspect.unwrap(command.callback)
    return not OPERATOR_COMMANDS.isdisjoint(_texts(function.__code__, function.__globals__, set()))


ALL = dict(_walk(app.load_all()))
PROTECTED = sorted({*WITHOUT_SERVER, *WITH_ARGUMENTS, *(name for name, each in ALL.items() if _needs_operator(each))})


def decide(line: str) -> str:
    return GUARD.decide(ToolCall("Bash", {"command": line}, cwd="/srv/shop", home="/home/dev")).decision


def _options(command: click.Command, *, are_flags: bool) -> list[str]:
    options = [each for each in command.params if isinstance(each, click.Option) and each.is_flag == are_flags]
    return [name for each in options for name in each.opts]


def test_the_commands_of_the_operator_are_found() -> None:
    """The search finds commands that are generated from a request, and those that are written by hand."""
    assert (
        {"server limit set", "halt", "approval allow", "data record verify", "guard rules revoke"}
        <= {*PROTECTED}
        <= {*ALL}
    )


@for_each_row("name", PROTECTED)
def test_no_spelling_lets_an_agent_run_a_command_of_the_operator(name: str) -> None:
    """The command is denied, also if `--help` or `-h` is only an argument or a value."""
    line = f"{name} {WITH_ARGUMENTS.get(name, 'x')}"
    spellings = [line, f"{line} -- --help", f"{line} -- -h"]
    for option in _options(ALL[name], are_flags=False):
        spellings += [f"{line} {option} --help", f"{line} {option} -h", f"{name} {option} x {line.removeprefix(name)}"]

    for program in ("claudebench", "python3 -m claudebench"):
        assert [each for each in spellings if decide(f"{program} {each}") != "deny"] == []


@for_each_row("program", PROGRAMS)
def test_the_program_is_recognised_however_it_is_started(program: str) -> None:
    """The same rules apply to a module, a script and a tool that runs packages."""
    lines = ("approval allow q-1", "undo c-1", "", "up --app x.py", "task list")

    assert [decide(f"{program} {each}") for each in lines] == ["deny", "deny", "deny", "ask", "allow"]


@for_each_row("method", sorted(OPERATOR_COMMANDS))
def test_no_generic_command_runs_a_method_of_the_operator(method: str) -> None:
    """A batch is denied like a single call."""
    lines = (f"coordinate batch run {method} x.jsonl", f"command call system.batch.process method={method}")

    assert {decide(f"claudebench {each}") for each in lines} == {"deny"}


@for_each_row("name", ["", *ALL])
def test_an_agent_may_read_every_help(name: str) -> None:
    """No spelling of the help is denied."""
    assert "deny" not in {decide(f"claudebench {line}") for line in (f"{name} --help", f"{name} -h", f"help {name}")}


@pytest.mark.parametrize("line", ["-- guard learn --apply", "guard -- learn --apply", "--json -- guard learn --apply"])
def test_options_cannot_be_hidden_behind_two_dashes(line: str) -> None:
    """The guard takes all words after `--` for arguments, so the command line accepts no command there."""
    with pytest.raises(click.UsageError, match="name of the command"):
        app.main([*line.split(), "--help"], standalone_mode=False)


def test_the_guard_takes_no_flag_for_an_option_with_a_value() -> None:
    """Otherwise the guard would skip the word after the flag, which can be an argument that a rule looks for."""
    flags = {flag for command in (app, *ALL.values()) for flag in _options(command, are_flags=True)}

    assert flags.isdisjoint(value_options("claudebench", ()))


@for_each_row(
    "line",
    [
        "$X halt",
        "config $X show",
        "data $X backup b",
        "event $X delivery pause",
        "review $X merge",
        "task $X takeover 1",
    ],
)
def test_an_empty_variable_does_not_hide_the_name_of_a_command(line: str) -> None:
    """The shell removes such a word, so the operator's command would run."""
    assert decide(f"claudebench {line}") == "deny"


def test_an_agent_may_read_reviews_but_not_decide() -> None:
    """Both `-i` and `--web` act with the user's credentials."""
    deciding = ("-i", "--web", "t-1 --interactive", "show --web t-1", "--workspace shop -i", "--web --url --help")

    assert {decide(f"claudebench review {words}") for words in deciding} == {"deny"}
    assert decide("claudebench review --diff") == "allow"
