"""The handler of each kind of statement, each part of a word and each program that runs other commands."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.shell.bash import (
    assignments,
    builtins,
    commands,
    expansions,
    functions,
    nested_shells,
    pipelines,
    statements,
    traps,
    words,
    written_files,
)
from claudebench.shell.bash.unwrap import follow_subcommand, follow_wrapper
from claudebench.shell.bash.wrappers import SUBCOMMAND_PROGRAMS, WRAPPERS
from claudebench.shell.fast_path import visit_simple_line
from claudebench.shell.languages.powershell import POWERSHELLS, launch
from claudebench.shell.programs import other_shells, runners
from claudebench.shell.programs.data_arguments import DATA_PROGRAMS
from claudebench.shell.programs.find import find
from claudebench.shell.programs.git import git
from claudebench.shell.programs.interpreters import INTERPRETERS, interpret
from claudebench.shell.programs.xargs import xargs
from claudebench.shell.visitor import Grammar, Visitor, WordPartExpander

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from tree_sitter import Node

    from claudebench.shell.command_builder import CommandBuilder

_STATEMENTS: dict[str, Callable[[Visitor, Node], None]] = {
    "program": Visitor.visit_statements,
    "command": commands.visit_simple_command,
    "list": pipelines.visit_list,
    "pipeline": pipelines.visit_pipeline,
    "redirected_statement": pipelines.visit_redirected,
    "file_redirect": pipelines.visit_bare_redirect,
    "negated_command": statements.visit_negated,
    "subshell": statements.visit_subshell,
    "compound_statement": statements.visit_compound,
    "do_group": Visitor.visit_statements,
    "if_statement": statements.visit_if,
    "elif_clause": statements.visit_conditional,
    "else_clause": statements.visit_conditional,
    "while_statement": statements.visit_loop,
    "c_style_for_statement": statements.visit_loop,
    "for_statement": statements.visit_for,
    "case_statement": statements.visit_case,
    "case_item": statements.visit_case_item,
    "function_definition": functions.define,
    "variable_assignment": builtins.visit_assignment,
    "variable_assignments": builtins.visit_assignment,
    "declaration_command": builtins.visit_declaration,
    "unset_command": builtins.visit_declaration,
    "test_command": statements.visit_test,
    "comment": statements.visit_comment,
    "ERROR": Visitor.visit_error,
}
_WORD_PARTS: dict[str, WordPartExpander] = {
    "word": words.expand_plain,
    "number": words.expand_plain,
    "concatenation": words.expand_concatenation,
    "string": words.expand_string,
    "string_content": words.expand_string_content,
    "raw_string": words.expand_raw_string,
    "ansi_c_string": words.expand_ansi_string,
    "translated_string": words.expand_translated_string,
    "simple_expansion": expansions.expand_variable,
    "expansion": expansions.expand_parameter,
    "arithmetic_expansion": expansions.expand_arithmetic,
    "command_substitution": expansions.expand_command_substitution,
    "process_substitution": expansions.expand_process_substitution,
    "brace_expression": words.expand_plain,
    "variable_name": words.expand_plain,
    "regex": words.expand_plain,
    "extglob_pattern": words.expand_plain,
}
_PROGRAMS: dict[str, Callable[[Visitor, CommandBuilder], None]] = {
    **dict.fromkeys(WRAPPERS, follow_wrapper),
    **dict.fromkeys(SUBCOMMAND_PROGRAMS, follow_subcommand),
    "xargs": xargs,
    "git": git,
    **dict.fromkeys(INTERPRETERS, interpret),
    **dict.fromkeys(POWERSHELLS, launch),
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
    **dict.fromkeys(("cmd", "cmd.exe"), other_shells.cmd),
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
    **dict.fromkeys(("export", "declare", "typeset", "local", "readonly", "unset"), builtins.declare),
    "read": assignments.read,
    "mapfile": assignments.assign_lines,
    "readarray": assignments.assign_lines,
    "getopts": assignments.assign_operands,
    "printf": assignments.assign_printed,
    "let": assignments.assign_operands,
    "test": assignments.check_subscripts,
    "wait": assignments.assign_operands,
    **dict.fromkeys(("hash", "enable", "compgen"), nested_shells.check_rebinding),
    "set": nested_shells.set_arguments,
    "shift": nested_shells.shift,
}
_RUNS_SCRIPTS = frozenset({"python", "pypy", "perl", "ruby", "node", "nodejs", "php", "tsx", "ts-node", "bun", "deno"})
GRAMMAR = Grammar(_STATEMENTS, _WORD_PARTS, _PROGRAMS, visit_simple_line)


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

    `python run.py rm -rf x` may run `rm`. All arguments of `echo` are data, and `parse` reads those of `find`.
    """
    program = words[0].rpartition("/")[2] if words else ""
    if not program or program in DATA_PROGRAMS:
        return 0
    if program in nested_shells.SHELLS or program.rstrip("0123456789.") in _RUNS_SCRIPTS:
        return _first_script_argument(words)
    return 0 if program in _PROGRAMS and program not in SUBCOMMAND_PROGRAMS else 1


def _first_script_argument(words: Sequence[str]) -> int:
    for index, word in enumerate(words[1:], 1):
        if word == "-m":
            return index + 2 if words[index + 1 : index + 2] and words[index + 1] not in DATA_PROGRAMS else 0
        if word[:1] != "-":
            return index + 1
        if word[-1] in "ceEr" or word in ("--eval", "--print"):
            return 0  # the code is followed
    return 0
