"""`xargs`: the items that it reads are appended to the command, or replace the string given by `-I`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.nested_shells import SHELLS
from claudebench.base.shell.bash.unwrap import first_operand, follow_wrapped_command
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord
from claudebench.base.shell.limits import COMMANDS_MAX
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY, has_unknown

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.visitor import Visitor

_READS_FILE = re.compile(r"-[0rtxpo]*a|--arg-file")
_DELIMITER = re.compile(r"-[0rtxpo]*d|--delimiter")
_NUL = re.compile(r"-[rtxpo]*0[rtxpo]*|--null")
_QUOTED = re.compile(r"""'[^'\n]*'|"[^"\n]*"|\\.""", re.DOTALL)
_DOWNLOADERS = frozenset({"curl", "wget", "http", "https", "xh", "nc"})
_ITEM = re.compile(r"""(?:'[^'\n]*'|"[^"\n]*"|\\.|[^\s'"\\])+""", re.DOTALL)


def xargs(visitor: Visitor, command: CommandBuilder) -> None:
    """Follow the command that `xargs` runs, with the input items inserted or appended."""
    index = first_operand(visitor, command)
    options = [word.text for word in command.words[1:index]]
    words = command.words[index:]
    if not words:
        return
    placeholder = _replacement_string(options)
    items = _input_items(options, visitor.stdin_of(command).text, by_line=bool(placeholder))
    wrapper = command if any(_READS_FILE.match(option) for option in options) else command.without_input()
    wrapper = replace(wrapper, open_ended=items is None and not placeholder)
    if placeholder:
        wrapper.has_data_only = _reads_local_data(visitor, command, words)
        if items is None:
            # For a shell, the item may be empty, so that `cd {} && rm *` needs approval.
            items = [UNKNOWN if words[0].text in SHELLS else UNKNOWN_NONEMPTY]
        for item in items[: COMMANDS_MAX + 1]:
            follow_wrapped_command(visitor, wrapper, [_insert_item(word, placeholder, item) for word in words], "xargs")
    else:
        _check_code(visitor, words, items)
        follow_wrapped_command(visitor, wrapper, [*words, *map(ExpandedWord, items or ())], "xargs")


def _reads_local_data(visitor: Visitor, command: CommandBuilder, words: Sequence[ExpandedWord]) -> bool:
    """Whether the unknown items can be assumed to be plain names or ids, without shell syntax.

    That requires that they are not downloaded, that the line does not show their text, and that all other words are
    certain, as in `ls | xargs -I{} sh -c 'wc {}'`.
    """
    stdin = visitor.stdin_of(command)
    programs = {source.program for source in visitor.state.commands[slice(*stdin.source)]}
    return all(word.sure for word in words) and stdin.likely_text is None and programs.isdisjoint(_DOWNLOADERS)


def _input_items(options: Sequence[str], text: str | None, *, by_line: bool) -> list[str] | None:
    """Return the items in a text, or None if they are unknown."""
    if text is None or any(_READS_FILE.match(option) or _DELIMITER.match(option) for option in options):
        return None
    if any(_NUL.fullmatch(option) for option in options):
        return [text]
    if any(quote in _QUOTED.sub("", text) for quote in ("'", '"')):
        return None
    if by_line:
        lines = [_unquoted(line.lstrip()) for line in text.split("\n")]
        return [line for line in lines if line]
    return [_unquoted(item) for item in _ITEM.findall(text)]


def _unquoted(item: str) -> str:
    """Remove an item's quotes and backslash escapes, as `xargs` does."""
    return _QUOTED.sub(lambda match: match[0][1:] if match[0][0] == "\\" else match[0][1:-1], item)


def _replacement_string(options: Sequence[str]) -> str:
    """Return the placeholder that `-I`, `-i` or `--replace` sets, or ""."""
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


def _insert_item(word: ExpandedWord, placeholder: str, item: str) -> ExpandedWord:
    if placeholder not in word.text:
        return word
    return replace(word, text=word.text.replace(placeholder, item), sure=word.sure and not has_unknown(item))


def _check_code(visitor: Visitor, words: Sequence[ExpandedWord], items: Sequence[str] | None) -> None:
    """Mark the line as uncertain if the input becomes code, as in `xargs sh -c`, unless it is one known item."""
    if words[-1].text in ("-c", "eval") and (items is None or len(items) != 1):
        visitor.state.mark_uncertain("xargs passes a shell text that is known only at run time")
