"""Parses everyday lines with regular expressions, which is faster than a syntax tree.

    line     = command (("&&" | "||" | "|" | ";") command)*
    command  = (NAME=word)* (word | redirection to or from a file)*
    word     = (text | 'text' | "text, $NAME and $(line)" | $NAME | $(line))+

The result is the same. A line with any other syntax is left to tree-sitter.
"""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING, cast

import msgspec

from claudebench.shell.bash.alternatives import each_alternative
from claudebench.shell.bash.assignments import assign_text
from claudebench.shell.bash.builtins import follow_assignments
from claudebench.shell.bash.commands import RESERVED, expand_and_follow, follow_command
from claudebench.shell.bash.expansions import expand_value, substitute
from claudebench.shell.bash.pipelines import visit_list_member, visit_piped
from claudebench.shell.bash.words import expand_and_split, unescape_quoted
from claudebench.shell.command_builder import CommandBuilder, ExpandedWord, Stdin
from claudebench.shell.limits import NODES_MAX
from claudebench.shell.model import Redirect
from claudebench.shell.quoting import mark_quoted, remove_marks

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.shell.bash.assignments import PendingAssignment
    from claudebench.shell.visitor import Visitor

    Part = str | Callable[[Visitor], str]  # text with quoted special characters marked, or an expansion

_SUBSTITUTIONS_MAX = 16  # a line with more may nest them too deeply for this parser
_CONTROL = r"\x00-\x08\x0b-\x1f\x7f"
# No possessive quantifiers after groups: Python before 3.11.5 matches them wrongly.
_TEXT = r"(?:[A-Za-z0-9_./:=,@%+^~*?-]|{})+"
_SINGLE = rf"'(?P<single>[^'{_CONTROL}]*+)'"
_EXPANSION = r"\$(?: (?P<name>[A-Za-z_]\w*+|[\d?!$#]) | \{(?P<braced>[A-Za-z_]\w*+)\} | (?P<code>\() )"
_END = r"(?=[ ;)]|$)"
_TOKEN = re.compile(
    rf"""
    (?: (?P<texts>{_TEXT}{_END}(?:\ {_TEXT}{_END})*)  # several words, because most are plain text
      | {_SINGLE}{_END}
      | "(?P<double>[^"$`\\!{_CONTROL}]*+)"{_END}
      | (?P<operator>&&|\|\||[;|])
      | [12]?(?P<copy>>&[12]){_END}  # `2>&1`
      | (?:[12](?=>))?(?P<redirect>>>?|<)(?![&(<>|])
      | (?P<escaped>\\;){_END}  # ends `find -exec`
    )\ *+
    | (?P<closing>\))  # ends a substitution
    """,
    re.VERBOSE,
)
_PART_OF_WORD = re.compile(rf"""(?P<text>{_TEXT}) | {_SINGLE} | (?P<double>") | {_EXPANSION}""", re.VERBOSE)
_PART_OF_QUOTED = re.compile(
    rf"""(?P<text>(?:[^"$`\\!{_CONTROL}]|\\[\x20-\x7e])+) | (?P<end>") | {_EXPANSION}""", re.VERBOSE
)
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=")
_AFTER_WORD = re.compile(r"\ ++|(?=[;&|)])|$")
_SPECIAL_SYNTAX = RESERVED | {"declare", "typeset", "export", "readonly", "local", "unset", "unsetenv", "coproc"}


class _NeedsTreeError(Exception):
    """The line has syntax that is not supported here."""


class _Word(msgspec.Struct):
    """A word with expansions."""

    start: int
    parts: list[Part] = []
    has_quotes: bool = False

    def text(self, visitor: Visitor) -> str:
        return "".join([part if isinstance(part, str) else part(visitor) for part in self.parts])

    def expand(self, visitor: Visitor) -> list[ExpandedWord]:
        if visitor.state.exceeds_step_limit():
            return []
        return expand_and_split(visitor, self.start, partial(self.text, visitor), has_quotes=self.has_quotes)


class _Command(msgspec.Struct):
    operator: str = ""  # before the command
    assignments: list[tuple[str, _Word]] = []
    words: list[ExpandedWord | _Word] = []
    redirects: list[Redirect] = []
    stdin: Stdin | None = None
    has_expansions: bool = False

    def visit(self, visitor: Visitor) -> None:
        if not self.words:
            follow_assignments(visitor, self._assign(visitor))
        elif self.has_expansions or self.assignments:
            ambiguous = expand_and_follow(visitor, partial(self._expand, visitor))
            names_program = isinstance(self.words[0], _Word)
            for _ in each_alternative(visitor, ambiguous, names_program=names_program) if ambiguous else ():
                self.visit(visitor)
        else:
            words = cast("list[ExpandedWord]", self.words)
            command = CommandBuilder(words, [], self.redirects, self.stdin)
            command.wrappers, command.wrapper_spans = visitor.outer.wrappers, visitor.outer.wrapper_spans
            command.value_sources = visitor.outer.value_sources
            follow_command(visitor, command)

    def _expand(self, visitor: Visitor, command: CommandBuilder) -> list[PendingAssignment]:
        for word in self.words:
            command.words += word.expand(visitor) if isinstance(word, _Word) else [word]
        command.redirects, command.stdin = self.redirects, self.stdin
        return self._assign(visitor)

    def _assign(self, visitor: Visitor) -> list[PendingAssignment]:
        return [partial(assign_text, visitor, name, partial(value.text, visitor)) for name, value in self.assignments]


def visit_simple_line(visitor: Visitor) -> bool:
    """Visit the commands of a line, or return False if it needs a syntax tree."""
    code = visitor.code
    if not code.isascii() or len(code) > NODES_MAX or code.count("$(") > _SUBSTITUTIONS_MAX:
        return False
    try:
        commands = _Reader(code).read_line()
    except _NeedsTreeError:
        return False
    _visit_line(visitor, commands)
    return True


def _visit_line(visitor: Visitor, commands: Sequence[_Command]) -> None:
    index, end = 0, len(commands)
    if end == 1:
        commands[0].visit(visitor)
        return
    while index < end:
        operator, start = commands[index].operator, index
        index += 1
        while index < end and commands[index].operator == "|":
            index += 1
        members = [partial(command.visit, visitor) for command in commands[start:index]]
        if operator == ";":
            visitor.mark_changes_uncertain()
        visit_list_member(visitor, operator, partial(visit_piped, visitor, members))
    visitor.mark_changes_uncertain()


def _substitute(code: str, start: int, commands: Sequence[_Command], visitor: Visitor, *, quoted: bool) -> str:
    return substitute(visitor, code, start, partial(_visit_line, visitor, commands), quoted=quoted)


class _Reader:
    def __init__(self, text: str) -> None:
        self.text = text
        self.index = 0

    def read_line(self, *, nested: bool = False) -> list[_Command]:
        """Read up to the end of the text, or up to the parenthesis that ends a substitution."""
        command = _Command()
        commands = [command]
        length = len(self.text)
        while self.index < length:
            is_assignment = not command.words and _ASSIGNMENT.match(self.text, self.index)
            token = None if is_assignment else _TOKEN.match(self.text, self.index)
            if token is None or not (command.words or _may_begin(command, token)):
                self._add_word(command)
                continue
            self.index = token.end()
            if token.lastgroup == "closing" and nested:
                nested = False
                break
            if token.lastgroup != "operator":
                self._add_token(command, token)
            elif token["operator"] != ";" or self.index < length:
                command = _Command(token["operator"])
                commands.append(command)
        if nested or not (command.words or command.assignments):
            raise _NeedsTreeError
        return commands

    def _add_token(self, command: _Command, token: re.Match[str]) -> None:
        kind, start = token.lastgroup or "", token.start()
        text = token[kind]
        if kind == "texts":
            for word in text.split(" "):
                command.words.append(ExpandedWord(word, start))
                start += len(word) + 1
        elif kind == "redirect":
            self._add_redirect(command, text)
        elif kind == "copy":
            command.redirects.append(Redirect(">&", text[2:]))
        elif kind == "closing":
            raise _NeedsTreeError
        else:
            word = ";" if kind == "escaped" else f"./{text}" if text[:1] == "~" else text
            command.words.append(ExpandedWord(word, start))

    def _add_word(self, command: _Command) -> None:
        word = self._read_word()
        first = word.parts[0]
        if not command.words and isinstance(first, str):
            if assignment := _ASSIGNMENT.match(first):
                word.parts[0] = first[assignment.end() :]
                command.assignments.append((assignment[1], word))
                return
            if word.has_quotes or "=" in first or "{" in first or first in _SPECIAL_SYNTAX:
                raise _NeedsTreeError
        literal = _literal(word)
        command.words.append(literal or word)
        command.has_expansions = command.has_expansions or literal is None

    def _add_redirect(self, command: _Command, operator: str) -> None:
        target = _literal(self._read_word())
        if target is None:
            raise _NeedsTreeError
        command.redirects.append(Redirect(operator, target.text))
        if operator == "<":
            command.stdin = Stdin(file=target.text)

    def _read_word(self) -> _Word:
        word = _Word(self.index)
        while match := _PART_OF_WORD.match(self.text, self.index):
            self.index = match.end()
            if match.lastgroup == "text":
                word.parts.append(match["text"])
            elif match.lastgroup == "single":
                word.parts += ["", mark_quoted(match["single"])]  # `'A=b'` is no assignment
                word.has_quotes = True
            elif match.lastgroup == "double":
                self._read_quoted(word)
            else:
                word.parts.append(self._read_expansion(match, quoted=False))
        end = _AFTER_WORD.match(self.text, self.index)
        if not word.parts or end is None:
            raise _NeedsTreeError
        self.index = end.end()
        return word

    def _read_quoted(self, word: _Word) -> None:
        word.has_quotes = True
        word.parts.append("")  # neither is `"A=b"`
        while match := _PART_OF_QUOTED.match(self.text, self.index):
            self.index = match.end()
            if match.lastgroup == "end":
                return
            if match.lastgroup == "text":
                word.parts.append(unescape_quoted(match["text"]))
            else:
                word.parts.append(self._read_expansion(match, quoted=True))
        raise _NeedsTreeError

    def _read_expansion(self, match: re.Match[str], *, quoted: bool) -> Part:
        if name := match["name"] or match["braced"]:
            return partial(expand_value, name=name, quoted=quoted)
        commands = self.read_line(nested=True)
        code = self.text[match.start() : self.index]
        return partial(_substitute, code, match.start(), commands, quoted=quoted)


def _may_begin(command: _Command, token: re.Match[str]) -> bool:
    """Whether a token can begin a command or end its assignments. If not, `_add_word` reads the text."""
    if token.lastgroup != "texts":
        return bool(command.assignments) and token.lastgroup in ("operator", "closing")
    first = token["texts"].partition(" ")[0]
    return first not in _SPECIAL_SYNTAX and "=" not in first and "{" not in first


def _literal(word: _Word) -> ExpandedWord | None:
    """Return a word as it is after expansion, or None if it has expansions."""
    texts = [part for part in word.parts if isinstance(part, str)]
    return ExpandedWord(remove_marks("".join(texts)), word.start) if len(texts) == len(word.parts) else None
