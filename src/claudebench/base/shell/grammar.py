"""The handler of each kind of statement, each part of a word and each program that runs other commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.base.shell.bash import (
    assignments,
    builtins,
    commands,
    expansions,
    functions,
    nested_shells,
    pipelines,
    statements,
    traps,
    written_files,
)
from claudebench.base.shell.bash.unwrap import follow_subcommand, follow_wrapper
from claudebench.base.shell.bash.wrappers import SUBCOMMAND_PROGRAMS, WRAPPERS
from claudebench.base.shell.model import CMD_SHELLS, POWERSHELLS
from claudebench.base.shell.programs import other_shells, runners
from claudebench.base.shell.programs.data_arguments import DATA_PROGRAMS
from claudebench.base.shell.programs.find import find
from claudebench.base.shell.programs.git import git
from claudebench.base.shell.programs.interpreters import INTERPRETERS, interpret
from claudebench.base.shell.programs.xargs import xargs
from claudebench.base.shell.syntax import nodes
from claudebench.base.shell.syntax.statement_parser import DECLARATIONS
from claudebench.base.shell.visitor import Grammar, Visitor

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.base.shell.command_builder import CommandBuilder

_STATEMENTS: dict[type, Callable[[Visitor, Any], object]] = {
    nodes.SimpleCommand: commands.visit_simple_command,
    nodes.DeclarationCommand: builtins.visit_declaration,
    nodes.AndOrList: pipelines.visit_list,
    nodes.ShellPipeline: pipelines.visit_pipeline,
    nodes.BackgroundJob: pipelines.visit_background_job,
    nodes.RedirectedStatement: pipelines.visit_redirected,
    nodes.StatementGroup: statements.visit_group,
    nodes.IfStatement: statements.visit_if,
    nodes.CaseStatement: statements.visit_case,
    nodes.WhileLoop: statements.visit_loop,
    nodes.ForLoop: statements.visit_for,
    nodes.ConditionalExpression: statements.visit_conditional,
    nodes.ArithmeticExpansion: expansions.expand_arithmetic,
    nodes.FunctionDefinition: functions.define,
}
_EXPANSIONS: dict[type, Callable[[Visitor, Any], str]] = {
    nodes.ParameterExpansion: expansions.expand_parameter,
    nodes.ArithmeticExpansion: expansions.expand_arithmetic,
    nodes.CommandSubstitution: expansions.expand_command_substitution,
    nodes.ProcessSubstitution: expansions.expand_process_substitution,
}
_PROGRAMS: dict[str, Callable[[Visitor, CommandBuilder], None]] = {
    **dict.fromkeys(WRAPPERS, follow_wrapper),
    **dict.fromkeys(SUBCOMMAND_PROGRAMS, follow_subcommand),
    "xargs": xargs,
    "git": git,
    **dict.fromkeys(INTERPRETERS, interpret),
    "parallel": runners.parallel,
    "tmux": runners.tmux,
    "screen": runners.screen,
    "flock": runners.flock,
    "ansible": runners.ansible,
    "bun": runners.bun,
    "ssh": runners.ssh,
    "claudebench": runners.claudebench,
    **dict.fromkeys(("at", "batch"), runners.at),
    **dict.fromkeys(("vim", "vi", "nvim", "ex", "view", "gvim", "ed"), runners.vim),
    "find": find,
    **dict.fromkeys(POWERSHELLS, other_shells.powershell),
    **dict.fromkeys(CMD_SHELLS, other_shells.cmd),
    "osascript": other_shells.osascript,
    "tee": written_files.tee,
    "dd": written_files.write_with_dd,
    "chmod": written_files.change_mode,
    **dict.fromkeys(("cp", "mv", "ln", "install"), written_files.copy),
    "eval": nested_shells.evaluate,
    "source": nested_shells.source_file,
    ".": nested_shells.source_file,
    "trap": traps.trap,
    **dict.fromkeys(("exit", "kill"), traps.exit_shell),
    "alias": nested_shells.alias,
    "cd": builtins.change_directory,
    "pushd": builtins.change_directory,
    "popd": builtins.pop_directory,
    **dict.fromkeys(DECLARATIONS, builtins.declare),
    "unset": assignments.assign_operands,
    "read": assignments.read,
    "mapfile": assignments.assign_lines,
    "readarray": assignments.assign_lines,
    "getopts": assignments.assign_operands,
    "printf": assignments.assign_printed,
    "let": assignments.assign_operands,
    **dict.fromkeys(("test", "["), assignments.check_subscripts),
    "wait": assignments.assign_operands,
    **dict.fromkeys(("hash", "enable", "compgen"), nested_shells.check_rebinding),
    "set": nested_shells.set_arguments,
    "shift": nested_shells.shift,
}
_RUNS_SCRIPTS = frozenset({"python", "pypy", "perl", "ruby", "node", "nodejs", "php", "tsx", "ts-node", "bun", "deno"})
GRAMMAR = Grammar(_STATEMENTS, _EXPANSIONS, _PROGRAMS)


def is_known(program: str) -> bool:
    """Whether the parser knows what the arguments of a program are."""
    return (
        program in _PROGRAMS
        or program in DATA_PROGRAMS
        or program in nested_shells.SHELLS
        or program.rstrip("0123456789.") in INTERPRETERS
    )


def first_argument(words: Sequence[str]) -> int:
    """Return the index of the first argument that may be a command which `parse` does not find, or 0.

    `python run.py rm -rf x` may run `rm`. All arguments of `echo` are data, and `parse` reads the arguments of `find`.
    """
    program = words[0].rpartition("/")[2] if words else ""
    if not program or program in DATA_PROGRAMS:
        return 0
    if program in nested_shells.SHELLS or program.rstrip("0123456789.") in _RUNS_SCRIPTS:
        return _first_script_argument(words)
    return 0 if program in _PROGRAMS and program not in SUBCOMMAND_PROGRAMS else 1


def _first_script_argument(words: Sequence[str]) -> int:
    """Return the index of the first argument that an interpreter passes to its script or module, or 0."""
    for index, word in enumerate(words[1:], 1):
        if word == "-m":
            return index + 2 if words[index + 1 : index + 2] and words[index + 1] not in DATA_PROGRAMS else 0
        if word[:1] != "-":
            return index + 1
        if word[-1] in "ceEr" or word in ("--eval", "--print"):
            return 0  # the code is followed
    return 0
