"""`xargs`: the items that it reads are appended to the command, or replace the string given by `-I`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.shell.bash.nested_shells import SHELLS
from claudebench.shell.bash.unwrap import first_operand, follow_wrapped_command
from claudebench.shell.command_builder import CommandBuilder, ExpandedWord
from claudebench.shell.limits import COMMANDS_MAX
from claudebench.shell.model import UNKNOWN_NONEMPTY

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.shell.model import ShellCommand
    from claudebench.shell.visitor import Visitor

_READS_FILE = re.compile(r"-[0rtxpo]*a|--arg-file")
_DELIMITER = re.compile(r"-[0rtxpo]*d|--delimiter")
_NUL = re.compile(r"-[rtxpo]*0[rtxpo]*|--null")
_QUOTED = re.compile(r"""'[^'\n]*'|"[^"\n]*"|\\.""", re.DOTALL)
_LISTS_FILES = re.compile(
    r"(ls|fd|fdfind|git ls-files|find(?! .*-(exec|printf|fprint))|(grep|rg) -\w*[lc]|wc)( |$)"
    r"|seq( \d+)+$|(sort|uniq|head|tail)( -\S+| \d+)*$"
    r"|e?grep( -[ivEFPwx]+)* [^-\s]\S*$",  # with a pattern only: it selects lines of its input
    re.DOTALL,
)
_FILE_NAME = "_name_of_a_file_"  # stands for an unknown file name in shell code
_ACCEPT_FILE_NAMES = frozenset({
    "wc", "cat", "head", "tail", "echo", "ls", "stat", "file", "grep", "du", "test", "[", "basename", "dirname",
    "md5sum", "sha256sum", "diff", "sort", "cut", "jq", "printf", "realpath", "readlink", "uniq", "cmp", "nl", "xxd",
    "strings", "identify", "ffprobe", "pandoc", "npx", "vitest", "jest", "eslint", "prettier", "stylelint", "tsc",
    "pytest", "ruff", "black", "mypy", "flake8", "shellcheck", "hadolint", "yamllint", "gofmt", "rustfmt",
    "clang-format", "clang-tidy", "xmllint", "markdownlint",
})  # fmt: skip
_ITEM = re.compile(r"""(?:'[^'\n]*'|"[^"\n]*"|\\.|[^\s'"\\])+""", re.DOTALL)


def xargs(visitor: Visitor, command: CommandBuilder) -> None:
    index = first_operand(visitor, command)
    options = [word.text for word in command.words[1:index]]
    words = command.words[index:]
    if not words:
        return
    placeholder = _replacement_string(options)
    items = _input_items(options, visitor.stdin_of(command).text, by_line=bool(placeholder))
    rest = command if any(_READS_FILE.match(option) for option in options) else command.without_input()
    rest = replace(rest, open_ended=items is None and not placeholder)
    if placeholder and items is None and _reads_file_names(visitor, command, options):
        _follow_with_file_name(visitor, rest, words, placeholder)
    elif placeholder:
        for item in items[: COMMANDS_MAX + 1] if items is not None else [None]:
            follow_wrapped_command(
                visitor, rest, [_insert_item(word, placeholder, item, words[0].text) for word in words], "xargs"
            )
    else:
        _check_code(visitor, words, items)
        follow_wrapped_command(visitor, rest, [*words, *map(ExpandedWord, items or ())], "xargs")


def _reads_file_names(visitor: Visitor, command: CommandBuilder, options: Sequence[str]) -> bool:
    """Whether the input is a list of files, such as the output of `ls` or `git ls-files`."""
    start, end = visitor.stdin_of(command).source
    sources = visitor.state.commands[start:end]
    return (
        bool(sources)
        and all(_LISTS_FILES.match(" ".join(source.words)) and not _reads_text(source) for source in sources)
        and not any(_READS_FILE.match(option) for option in options)
    )


def _reads_text(command: ShellCommand) -> bool:
    """Whether a command reads a file or a text of the line, as in `sort < FILE`."""
    return command.stdin is not None or any(redirect.operator.startswith("<") for redirect in command.redirects)


def _follow_with_file_name(
    visitor: Visitor, command: CommandBuilder, words: Sequence[ExpandedWord], placeholder: str
) -> None:
    """Follow a command with an unknown file name. In shell code the name must not be part of a program."""
    if words[0].text not in SHELLS:
        follow_wrapped_command(
            visitor, command, [_insert_item(word, placeholder, None, words[0].text) for word in words], "xargs"
        )
        return
    first = len(visitor.state.commands) + 1
    follow_wrapped_command(
        visitor, command, [replace(word, text=word.text.replace(placeholder, _FILE_NAME)) for word in words], "xargs"
    )
    for inner in visitor.state.commands[first:]:
        if _FILE_NAME in " ".join(inner.words) and (
            inner.program not in _ACCEPT_FILE_NAMES or _FILE_NAME in inner.words[0]
        ):
            visitor.state.mark_uncertain("xargs passes a shell text that is known only at run time")


def _input_items(options: Sequence[str], text: str | None, *, by_line: bool) -> list[str] | None:
    """Return the items in a text, or None if they are unknown."""
    if text is None or any(_READS_FILE.match(option) or _DELIMITER.match(option) for option in options):
        return None
    if any(_NUL.fullmatch(option) for option in options):
        return [text]
    if any(quote in _QUOTED.sub("", text) for quote in ("'", '"')):
        return None
    if by_line:
        return [item for line in text.split("\n") if (item := _unquoted(line.lstrip()))]
    return [_unquoted(item) for item in _ITEM.findall(text)]


def _unquoted(item: str) -> str:
    return _QUOTED.sub(lambda match: match[0][1:] if match[0][0] == "\\" else match[0][1:-1], item)


def _replacement_string(options: Sequence[str]) -> str:
    for index, option in enumerate(options):
        if option == "-I":
            return options[index + 1] if index + 1 < len(options) else ""
        if option.startswith("-I"):
            return option[2:]
        if option.startswith("-i"):
            return option[2:] or "{}"
        if option.startswith("--replace"):
            return option.partition("=")[2] or "{}"
    return ""


def _insert_item(word: ExpandedWord, placeholder: str, item: str | None, program: str) -> ExpandedWord:
    if placeholder not in word.text:
        return word
    if item is not None:
        return replace(word, text=word.text.replace(placeholder, item))
    text = word.text if program in SHELLS else word.text.replace(placeholder, UNKNOWN_NONEMPTY)
    return replace(word, text=text, sure=False)


def _check_code(visitor: Visitor, words: Sequence[ExpandedWord], items: Sequence[str] | None) -> None:
    if words[-1].text in ("-c", "eval") and (items is None or len(items) != 1):
        visitor.state.mark_uncertain("xargs passes a shell text that is known only at run time")
