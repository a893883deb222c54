"""Interpreters: find the code in `python -c`, `perl -e`, `awk` or a heredoc, and analyse it."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.shell.bash.unwrap import follow_wrapped_command
from claudebench.base.shell.bash.written_files import texts_of
from claudebench.base.shell.command_builder import ExpandedWord
from claudebench.base.shell.languages.awk_code import read_awk
from claudebench.base.shell.languages.python_code import read_python
from claudebench.base.shell.languages.script_code import read_script
from claudebench.base.shell.languages.side_effects import SideEffects
from claudebench.base.shell.model import EMPTY_RANGE, UNKNOWN, UNKNOWN_NONEMPTY

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.visitor import Visitor

_MODULE_OPTION = re.compile(r"-\w*m")
_VALUE_OPTION = re.compile(r"-[A-Za-ln-z]*[cWX]")
_CLAUDEBENCH_PROGRAM = re.compile(r"(-\w*m|.*/)?claudebench([./](__main__|cli)[\w./]*|/)?", re.DOTALL)
_ABSOLUTE_PATH_LITERAL = re.compile(r"[\"'](~|/)(?!tmp/)")
# `alarm 60; exec @ARGV`, which replaces `timeout` on macOS
_RUNS_ARGUMENTS = re.compile(
    r"\s*(?:alarm[\s(]+(?:\d+|(shift)(?:\s*@ARGV)?)[\s)]*;)?\s*exec[\s(]+@ARGV[\s)]*(?:(?:or|\|\|)\s*(?:die|exit)\b[\w\s]*)?;?\s*"
)
_SCRIPT_SUFFIX = re.compile(r"\.([cm]?[jt]sx?|py|pl|rb|php|awk)$")
_STDIN_FILES = ("-", "/dev/stdin", "/dev/fd/0", "/proc/self/fd/0")


class _Interpreter(msgspec.Struct, frozen=True):
    """An interpreter's language, and the syntax of the arguments that pass code to it."""

    language: str
    code: str = ""  # letters of options whose value is code
    values: str = ""  # letters of options that take a value, attached or in the next word
    attached: str = ""  # letters of options that take the rest of their word
    long: tuple[str, ...] = ()  # long options whose value is code
    subcommands: tuple[str, ...] = ()  # subcommands followed by code
    first_operand_is_code: bool = False


_PYTHON = _Interpreter("python", code="c", values="WX", attached="m")
_NODE = _Interpreter("javascript", code="ep", values="r", long=("--eval", "--print"))
_AWK = _Interpreter("awk", code="e", values="vFfi", long=("--source",), first_operand_is_code=True)
_OTHER_PROGRAMS = (  # languages without a reader
    "R", "Rscript", "julia", "lua", "luajit", "elixir", "scala", "kotlin", "groovy", "clojure", "bb", "guile", "racket",
    "sbcl", "emacs", "tclsh", "ghc", "swift", "nim", "octave", "octave-cli", "maxima", "gnuplot",
)  # fmt: skip
_OTHER = _Interpreter("other", "eE", long=("--eval", "--batch-string"))
INTERPRETERS: dict[str, _Interpreter] = {
    "python": _PYTHON, "pypy": _PYTHON,
    "perl": _Interpreter("perl", code="eE", values="I", attached="i0lFMmxCDV"),
    "ruby": _Interpreter("ruby", code="e", values="rIEC", attached="iFKWTx"),
    "node": _NODE, "nodejs": _NODE, "bun": _NODE, "deno": _Interpreter("javascript", subcommands=("eval",)),
    "php": _Interpreter("php", code="rBRE", values="dcfzt"),
    "ipython": _PYTHON, "sage": _PYTHON, "tsx": _NODE, "ts-node": _NODE,
    "rails": _Interpreter("ruby", subcommands=("runner", "r")),
    "awk": _AWK, "gawk": _AWK, "mawk": _AWK, "nawk": _AWK,
    **dict.fromkeys(_OTHER_PROGRAMS, _OTHER),
}  # fmt: skip


def interpret(visitor: Visitor, command: CommandBuilder) -> None:
    """Analyse the code that an interpreter gets from its arguments, its input or a file that the line wrote."""
    name = command.name if command.name in INTERPRETERS else command.name.rstrip("0123456789.")
    interpreter = INTERPRETERS[name]
    scripts, reads_stdin = _find_code(interpreter, [word.text for word in command.words])
    effects = SideEffects(visitor, command)
    if _is_generated(command.words):
        effects.mark_uncertain("is generated at run time")
    stdin = visitor.stdin_of(command)
    if reads_stdin and not scripts:
        scripts = [stdin.text] if stdin.text is not None else []
    arguments = _command_in_arguments(command.words, scripts) if interpreter.language == "perl" else None
    if arguments is not None:
        # The Perl code runs its arguments as a command, so treat Perl as a wrapper.
        follow_wrapped_command(visitor, command, arguments, command.name)
        return
    if scripts:
        with visitor.subshell():
            for code in scripts:
                _analyse(effects, interpreter.language, code)
    elif (reads_stdin and stdin.likely) or visitor.state.files:
        with visitor.subshell():
            _analyse_likely_code(effects, interpreter.language, stdin.likely if reads_stdin else None)
    if interpreter is _PYTHON:
        _follow_module(visitor, command)


def _command_in_arguments(words: Sequence[ExpandedWord], scripts: Sequence[str]) -> Sequence[ExpandedWord] | None:
    """Return the arguments that Perl code runs as a command, or None if it does anything else."""
    match = _RUNS_ARGUMENTS.fullmatch(scripts[0]) if len(scripts) == 1 else None
    if match is None:
        return None
    code_index = next((index for index, word in enumerate(words) if word.text.endswith(scripts[0])), len(words))
    arguments = words[code_index + 1 :]
    if arguments and arguments[0].text == "--":
        arguments = arguments[1:]
    shifts_timeout = match[1] is not None  # `alarm shift` consumes the first argument
    return arguments[1:] if shifts_timeout else arguments


def _analyse_likely_code(effects: SideEffects, language: str, stdin: str | None) -> None:
    """Analyse standard input that is only likely, and a script that the line wrote before."""
    if stdin:
        with effects.visitor.state.unchecked_if_uncertain("code with values that are known only at run time"):
            _analyse(effects, language, stdin)
    if effects.visitor.state.files:
        _analyse_written_script(effects, language)


def _analyse_written_script(effects: SideEffects, language: str) -> None:
    """Analyse the interpreter's script file, if the line wrote it."""
    command = effects.interpreter
    state = effects.visitor.state
    operands = [word.text for word in command.words[1:] if not word.text.startswith("-")]
    modules = [f"{value.text}.py" for option, value in pairwise(command.words) if _MODULE_OPTION.fullmatch(option.text)]
    scripts = [word for word in operands if _SCRIPT_SUFFIX.search(word)]
    stdin = effects.visitor.stdin_of(command)
    candidates = [*modules, *scripts, *operands]  # the most likely first
    file = candidates[0] if candidates else stdin.file
    if not file:
        return
    for code in texts_of(state.files, file):
        with state.unchecked_if_uncertain(f"the script {file}"):
            _analyse(effects, language, code)


def _follow_module(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow `python -m claudebench` and `python bin/claudebench` like `claudebench`."""
    words = command.words
    index = 1
    while index < len(words) and not _CLAUDEBENCH_PROGRAM.fullmatch(words[index].text):
        if not words[index].text.startswith("-"):
            return
        index += 2 if _VALUE_OPTION.fullmatch(words[index].text) else 1
    if index < len(words):
        program = ExpandedWord("claudebench", words[index].start)
        follow_wrapped_command(visitor, command, (program, *words[index + 1 :]), command.name)


def _is_generated(words: Sequence[ExpandedWord]) -> bool:
    """Whether the code comes from a process substitution: `python3 <(...)`, `awk -f <(...)`."""
    file = next((word for word in words[1:] if not word.text.startswith("-") or word.text == "-"), None)
    return file is not None and file.substitutions != EMPTY_RANGE and file.text == UNKNOWN_NONEMPTY


def _analyse(effects: SideEffects, language: str, code: str) -> None:
    """Record the code's side effects with the reader for its language.

    Code in a language without a reader is reported as unchecked if it quotes a home or absolute path outside `/tmp`.
    """
    effects.code = code
    if code and not code.strip(f"{UNKNOWN}{UNKNOWN_NONEMPTY} \n"):
        effects.mark_uncertain("is known only at run time")
    elif language == "python":
        read_python(effects, code)
    elif language == "awk":
        read_awk(effects, code)
    elif language == "other":
        if _ABSOLUTE_PATH_LITERAL.search(code):
            effects.visitor.state.mark_unchecked(f"the code that {effects.interpreter.name} runs")
    else:
        read_script(effects, code, language)


def _find_code(interpreter: _Interpreter, words: Sequence[str]) -> tuple[list[str], bool]:
    """Return the code among the arguments, and whether the interpreter reads code from standard input."""
    scripts: list[str] = []
    index = 1
    while index < len(words) and words[index].startswith("-") and words[index] not in ("-", "--"):
        name, equals, value = words[index].partition("=")
        # `code` is None unless the option carries code, as `-c` does. `takes_value` means that it uses the next word.
        code, takes_value = _option_code(interpreter, words[index])
        if name in interpreter.long:
            code = value
            takes_value = not equals
        index += 1
        if takes_value and index < len(words):
            if code is not None:
                scripts.append(words[index])
            index += 1
        elif code:
            scripts.append(code)
    if words[index : index + 1] == ["--"]:
        index += 1
    operands = list(words[index:])
    if interpreter.subcommands and operands[:1] and operands[0] in interpreter.subcommands:
        return [word for word in operands[1:] if not word.startswith("-")], False
    if interpreter.first_operand_is_code:
        from_file = any(word.startswith(("-f", "--file")) for word in words[1:index])
        if scripts or from_file:
            return scripts, False
        return operands[:1], False
    return scripts, not scripts and (not operands or operands[0] in _STDIN_FILES)


def _option_code(interpreter: _Interpreter, word: str) -> tuple[str | None, bool]:
    """Return the code in a word of short options ("" if it is the next word), and whether it takes the next word."""
    if word.startswith("--"):
        return None, False
    for index, letter in enumerate(word[1:], 2):
        if letter in interpreter.code:
            takes_value = index == len(word) or interpreter.language == "javascript"
            return ("" if takes_value else word[index:]), takes_value
        if letter in interpreter.values:
            return None, index == len(word)
        if letter in interpreter.attached:
            return None, False
    return None, False
