"""Finds commands in the arguments of other programs: `firejail rm -rf ~`, `tox exec -- ...`, `foo --hook='rm -rf ~'`.

The program may or may not run such a command, so if a rule would stop the command, the user decides. Arguments that the
parser has followed already are not searched, nor are those that are data (see
`claudebench.base.shell.programs.data_arguments`).
"""

from __future__ import annotations

import re
import shlex
from itertools import chain, islice, pairwise
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell import parse, parse_words
from claudebench.base.shell.grammar import first_argument, is_known
from claudebench.base.shell.programs.data_arguments import (
    DATA_OPTIONS,
    DATA_PROGRAMS,
    NAME_PROGRAMS,
    NAME_VERBS,
    VERB_WORDS_MAX,
    has_name_verb,
    takes_names,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.base.shell import ShellCommand, ShellScript

WORDS_MAX = 32  # possible program names that are examined in one command or argument
LINES_MAX = 4  # parsed per command
_COMMAND_OPTIONS = frozenset({"--", "--command", "--cmd", "--exec", "--execute", "--run", "--call", "--shell"})
_LINE_OPTIONS = _COMMAND_OPTIONS | {"-c", "-e", "-x", "-C", "--eval"}
_UNKNOWN_COMMAND_OPTIONS = _COMMAND_OPTIONS | {"-c"}
_OTHER_CODE = frozenset({("node", "-e"), ("python", "-c"), ("python3", "-c")})  # the next word is no command line
# English words and subcommands of other programs, as in `bazel shutdown` and `--mode batch`
_ORDINARY_WORDS = frozenset({"shutdown", "reboot", "halt", "poweroff", "at", "batch", "pass", "passwd", "su"})
_BUILTINS = frozenset({"exec", "eval", "source", "set", "export", "unset", "read", "declare", "typeset", "history"})
_POWER_ARGUMENTS = frozenset({"now", "-h", "-r", "-P", "-f", "+0"})
_NAME = re.compile(r"-{0,2}[A-Za-z][\w-]*=")  # in `--hook=...` and `SHELL=...`
_SEVERAL_WORDS = re.compile(r' |,-|","')
_SEPARATOR = re.compile(r'"\s*,\s*"|(?<!"),(?!")')  # in `["rm", "-rf", "x"]` and `rm,-rf,x`
_PROGRAM = re.compile(r"[A-Za-z./][\w./-]*")
_VERSION_OR_PATH_CHARS = frozenset("0123456789./")  # `python3`, `mkfs.ext4`, `/usr/bin/rm`
_SQL = re.compile(r"(?i)(.*;)?\s*(drop|truncate|delete\s+from)\s", re.DOTALL)
# A command begins a text, follows an operator, or begins a string in code: `system("rm -rf x")`.
_COMMAND = re.compile(
    r"""(?:^[|!]?|[;&|(`\[]|(?:[(\[:,=]|-c|-e|--exec|--command|--eval)\s*(["'`]))\s*([\w./~][\w./~-]*)(?=\s)"""
)
_PROSE = re.compile(  # "npm publish fails on CI"
    r"^[^;&|'\"`$]* (is|are|was|the|and|of|when|that|before|after|because|should|fails?|failed|done|finished)( |$)"
)


class ProgramNames(frozenset[str]):
    """The programs that rules name. Globs for versions are in it without their star: `python` and `mkfs.`."""

    def covers(self, program: str) -> bool:
        """Whether a rule names this program, or a glob for its versions."""
        return (
            program in self
            or (program[-1:].isdigit() and program.rstrip("0123456789.") in self)
            or ("." in program and f"{program.partition('.')[0]}." in self)
        )

    def covers_path(self, word: str) -> bool:
        """Whether a word is a program of a rule, or its path. `out/batch` is another file."""
        return self.covers(word) or ("bin/" in word and self.covers(word.rpartition("/")[2]))


def find_hidden_commands(script: ShellScript, programs: ProgramNames) -> Iterator[ShellScript]:
    """Yield the commands that may be hidden in arguments, each as a script. `programs` are the names in the rules."""
    for position, command in enumerate(script.commands):
        words = command.words
        start = first_argument(words)
        if not start or command.is_exempt:  # 0 means that no argument can hide a command
            continue
        candidates = [
            index
            for index, word in enumerate(words[start:], start)
            if word in programs or (not _VERSION_OR_PATH_CHARS.isdisjoint(word) and programs.covers_path(word))
        ]
        has_text = bool(command.assignments or _SEVERAL_WORDS.search("".join(words)))
        if (candidates or has_text) and not _is_followed(script.commands, position):
            yield from _in_arguments(command, start, candidates[:WORDS_MAX], programs)


def _is_followed(commands: Sequence[ShellCommand], position: int) -> bool:
    """Whether the parser has already found the command that this one runs, as it finds `rm x` in `sudo rm x`.

    It records the inner command directly after the outer one, with more wrappers. The wrapper `{` does not count: it
    only marks the redirection of a group.
    """
    if position + 1 >= len(commands):
        return False
    next_wrappers = commands[position + 1].wrappers
    return "{" not in next_wrappers and len(next_wrappers) > len(commands[position].wrappers)


def _in_arguments(
    command: ShellCommand, start: int, candidates: Sequence[int], programs: ProgramNames
) -> Iterator[ShellScript]:
    """Yield possible commands in the arguments from `start` on. `candidates` are the positions of program names."""
    words = command.words
    end = len(words)  # the words from here on are data, so `_in_texts` skips them
    outer = command  # in `foo sudo bar rm x`, `foo` may run `sudo`, which may run `rm`
    for position in _command_positions(words, start, candidates):
        script = parse_words(words[position:], outer)
        yield script
        innermost = script.commands[-1]
        outer = replace(command, wrappers=innermost.wrappers, directory=innermost.directory)
        if script.commands[0].program in DATA_PROGRAMS or tuple(words[position : position + 2]) in _OTHER_CODE:
            end = position
    yield from _in_texts(command, start, end, programs)


def _command_positions(words: Sequence[str], start: int, candidates: Sequence[int]) -> Iterator[int]:
    """Yield the positions in `candidates` at which a command may begin."""
    only_names = words[start - 1].rpartition("/")[2] in NAME_PROGRAMS
    verb = _verb_position(words, start)
    for position in candidates:
        if verb <= position:
            return
        option = words[position - 1]
        name = words[position].rpartition("/")[2]
        if option in DATA_OPTIONS or name in _BUILTINS or _is_ordinary(words[position:]):
            continue
        is_last = position == len(words) - 1  # alone it is an argument, as in `pip show claudebench`
        if option in _COMMAND_OPTIONS or not (only_names or is_last):
            yield position
            if name in DATA_PROGRAMS or name in NAME_PROGRAMS:
                return


def _verb_position(words: Sequence[str], start: int) -> int:
    """Return the position of a subcommand that takes names, such as `install`, or the number of words."""
    operands = (position for position in range(start, len(words)) if words[position][:1] != "-")
    first = islice(operands, VERB_WORDS_MAX)
    return next((position for position in first if words[position] in NAME_VERBS), len(words))


def _is_ordinary(words: Sequence[str]) -> bool:
    """Whether the first word is probably an English word or a subcommand: `shutdown`, but not `shutdown now`."""
    return bool(words) and words[0] in _ORDINARY_WORDS and _POWER_ARGUMENTS.isdisjoint(words[1:2])


def _in_texts(command: ShellCommand, start: int, end: int, programs: ProgramNames) -> Iterator[ShellScript]:
    """Search arguments with several words, such as `--hook='rm -rf ~'` and `-wrapper rm,-rf,/home`, and variables."""
    words = command.words[start - 1 : end]
    texts = [(option, text) for option, text in pairwise(words) if _SEVERAL_WORDS.search(text)]
    texts += [(name, value) for name, value in command.assignments if " " in value]
    if texts and (words[0] in NAME_PROGRAMS or not has_name_verb(words)):
        lines = chain.from_iterable(_command_lines(option, text, programs) for option, text in texts)
        scripts = (parse(line) for line in islice(lines, LINES_MAX))
        for script in scripts:
            if not any(_is_ordinary(inner.words) for inner in script.commands):
                yield script


def _command_lines(option: str, text: str, programs: ProgramNames) -> Iterator[str]:
    """Yield the parts of an argument that may be a command line. `option` is the word before it."""
    if name := _NAME.match(text):
        option = name[0].rstrip("=")
        text = text[name.end() :]
    if '"' in text or " " not in text:  # may be a list: `["rm", "-rf", "x"]` or `rm,-rf,x`
        text = _SEPARATOR.sub(" ", text)
    if option in _LINE_OPTIONS:
        yield text
    elif option in DATA_OPTIONS or _PROSE.match(text):
        return
    if _SQL.match(text):
        yield shlex.join(("psql", "-c", text))  # `wrangler d1 execute shop --command 'DROP TABLE orders'`
    for match in islice(_COMMAND.finditer(text), WORDS_MAX):
        program = match[2]
        if program == "cd" or programs.covers(program.rpartition("/")[2]):
            quote = match[1]
            line = text[match.start(2) :]
            yield line.partition(quote)[0] if quote else line


def find_unknown_commands(script: ShellScript, programs: ProgramNames) -> Iterator[str]:
    """Describe arguments that look like a command, if neither its program nor the one that may run it is known.

    Examples are `foo -- purge all` and `foo --exec 'purge all'`.
    """
    for command in script.commands:
        words = command.words
        if _UNKNOWN_COMMAND_OPTIONS.isdisjoint(words) or not _is_unknown(words, programs):
            continue
        for position, option in enumerate(words[:-1], 1):
            if position > 1 and programs.covers(option) and option not in _BUILTINS:
                break  # the rest are arguments of this program
            if option in _UNKNOWN_COMMAND_OPTIONS:
                inner = words[position:] if option == "--" else words[position].split()
                if len(inner) > 1 and _PROGRAM.fullmatch(inner[0]) and _is_unknown(inner, programs):
                    yield f"the command in the arguments of {command.program}"
                break


def _is_unknown(words: Sequence[str], programs: ProgramNames) -> bool:
    """Whether neither the parser nor a rule knows a command's program, and its operands are not mere names."""
    name = words[0].rpartition("/")[2]
    return not (is_known(name) or programs.covers(name) or takes_names(words))
