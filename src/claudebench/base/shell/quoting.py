"""Quotes and escapes.

A quoted special character is replaced by a code point for private use, the mark, so that later expansions ignore it.
"""

from __future__ import annotations

import re
import shlex
import sys
from typing import TYPE_CHECKING

from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY

if TYPE_CHECKING:
    from collections.abc import Mapping

NOT_PARSED = "("  # stands for code of another shell that cannot be translated; bash cannot parse it either
_SPECIAL = "{},*?[]~ \t\n"
_QUOTED = {char: chr(0x10F000 + ord(char)) for char in _SPECIAL}
_QUOTED_BRACES = {char: _QUOTED[char] for char in "{},"}
_SEPARATORS = {chr(code): chr(0x10F100 + code) for code in range(2, 128)}  # characters of a changed `IFS`
_UNQUOTED = {mark: char for char, mark in _QUOTED.items()}
_WITHOUT_SEPARATORS = {ord(mark): char for char, mark in _SEPARATORS.items()}
_MARKED_TILDE = _QUOTED["~"]
_FIELD_END = re.compile("[ \t\n\U0010f102-\U0010f17f]+")
_ANSI = re.compile(r"\\(x\{|x[0-9A-Fa-f]{1,2}|u[0-9A-Fa-f]{1,4}|U[0-9A-Fa-f]{1,8}|[0-7]{1,3}|c.|.)", re.DOTALL)
_SUBSTITUTION = re.compile(r"(?<!\\)(?:\\\\)*(?:`|\$\()")
_ECHO_QUOTE = re.compile(r"""((?<!\\)(?:\\\\)*)\\(['"?])""")
_ECHO_OCTAL = re.compile(r"((?<!\\)(?:\\\\)*)\\0([0-7]{0,3})")
_ANSI_NAMED = {"a": "\a", "b": "\b", "e": "\x1b", "E": "\x1b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}


def _replace(text: str, table: Mapping[str, str]) -> str:
    """Replace single characters like `str.translate`, which takes a hundred times as long for a commit message."""
    for char, replacement in table.items():
        text = text.replace(char, replacement)
    return text


def has_substitution(text: str) -> bool:
    """Whether a text would run a command if bash expanded it again."""
    return ("`" in text or "$(" in text) and _SUBSTITUTION.search(text) is not None


def mark_quoted(text: str) -> str:
    """Replace special characters by their marks, so that they are neither split nor expanded."""
    return _replace(text, _QUOTED)


def mark_braces(text: str) -> str:
    """Mark the result of an unquoted expansion: it is split at blanks and globbed, but its braces are not expanded."""
    return _replace(text, _QUOTED_BRACES)


def mark_separators(text: str, separators: str) -> str:
    """Mark the result of an unquoted expansion that is split at these characters, the value of `IFS`."""
    table = {char: _QUOTED[char] for char in "{}, \t\n"}
    table.update((char, _SEPARATORS[char]) for char in separators if char in _SEPARATORS)
    return _replace(text, table)


def split_fields(text: str) -> list[str]:
    """Split a word at unquoted blanks and separators."""
    return [field for field in _FIELD_END.split(text) if field] or [""]


def mark_quoted_value(value: str) -> str:
    """Mark the value of a quoted variable. A leading `~` stays, because it is the value of `$HOME`."""
    marked = mark_quoted(value)
    return f"~{marked[1:]}" if marked[:1] == _MARKED_TILDE else marked


def remove_marks(raw: str) -> str:
    """Return the plain text. A quoted `~` at the start becomes `./~`, a file of that name."""
    if raw.isascii():  # marks are not ASCII, so there are none
        return raw
    text = _replace(raw, _UNQUOTED)
    if not text.isascii():
        text = text.translate(_WITHOUT_SEPARATORS)
    return f"./{text}" if raw[:1] == _MARKED_TILDE else text


def decode_ansi(text: str) -> str:
    r"""Decode the escapes of a `$'...'` string, such as \x41, \101 and \n."""
    return _ANSI.sub(lambda match: _ansi_char(match[1]), text) if "\\" in text else text


def decode_echo(text: str) -> str:
    r"""Decode the escapes of `echo -e` and `printf %b`, where octal is \0101 and a quote keeps its backslash."""
    if "\\" not in text:
        return text
    text = _ECHO_QUOTE.sub(lambda match: f"{match[1]}\\\\{match[2]}", text)
    return decode_ansi(_ECHO_OCTAL.sub(lambda match: f"{match[1]}\\{int(match[2] or '0', 8) & 0xFF:03o}", text))


def _ansi_char(code: str) -> str:
    """Return the character for one escape of a `$'...'` string. `code` is the text after the backslash."""
    if code == "x{":
        return UNKNOWN
    if code[0] in "xuU" and len(code) > 1:
        value = int(code[1:], 16)
        return chr(value) if value <= sys.maxunicode else UNKNOWN
    if code[0] in "01234567":
        return chr(int(code, 8) & 0xFF)
    if code[0] == "c" and len(code) > 1:
        return chr(ord(code[1]) & 0x1F)
    return _ANSI_NAMED.get(code, code if code in "\\'\"?" else "\\" + code)


def insert_variables(code: str) -> str:
    """Replace each placeholder for unknown text by `$_`, so that it stays unknown when the code is parsed again."""
    return code.replace(UNKNOWN, "$_").replace(UNKNOWN_NONEMPTY, "$_")


def quote_word(text: str) -> str:
    """Return a literal text as a word of bash. Text that is known only at run time stays outside of the quotes."""
    parts = re.split(f"([{UNKNOWN}{UNKNOWN_NONEMPTY}])", text)
    return "".join(part if part in (UNKNOWN, UNKNOWN_NONEMPTY) else shlex.quote(part) for part in parts if part) or "''"
