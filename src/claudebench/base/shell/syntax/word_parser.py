"""Reads the words of bash: quotes, escapes, expansions and the bodies of heredocs.

Source: the manual of bash 5.2, chapter 3. Of zsh, it reads the glob qualifiers and parameter flags that run no code.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from contextlib import contextmanager
from typing import TYPE_CHECKING

from claudebench.base.shell.limits import CHARS_PER_WORK, DEPTH_MAX, PARSER_WORK_MAX
from claudebench.base.shell.quoting import decode_ansi
from claudebench.base.shell.syntax.nodes import (
    ArithmeticExpansion,
    CommandSubstitution,
    LiteralText,
    ParameterExpansion,
    ProcessSubstitution,
    ShellRedirection,
    ShellWord,
    Statement,
    WordPart,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

# Runs of characters that have no special meaning in each place
_IN_WORD = re.compile(r"""[^ \t\n;&|<>()'"\\$`]+""")
_IN_BRACES = re.compile(r"""[^}<>'"\\$`]+|[<>](?!\()""")
_IN_ARITHMETIC = re.compile(r"""[^()\[\]'"\\$`]+""")
_IN_PATTERN_GROUP = re.compile(r"""[^()<>'"\\$`]+|[<>](?!\()""")
_IN_QUOTES = re.compile(r"""(?:[^"\\$`]+|\\.|\\\Z)+""", re.DOTALL)
_IN_HEREDOC = re.compile(r"(?:[^\\$`]+|\\.|\\\Z)+", re.DOTALL)
_IN_SINGLE_QUOTES = re.compile(r"[^']*")
_IN_ANSI_QUOTES = re.compile(r"(?:[^'\\]+|\\.)*", re.DOTALL)
_IN_BACKTICKS = re.compile(r"(?:[^`\\]+|\\.)*", re.DOTALL)

_ESCAPE_IN_QUOTES = re.compile(r'\\([$`"\\])|\\\n')
_ESCAPE = re.compile(r"\\([$`\\])|\\\n")
_ACTIVE_IN_QUOTES = re.compile(r"[}`]|\$.", re.DOTALL)
_CONTINUATION = re.compile(r"(\\[^\n])|\\\n")
_SPLIT_OPERATOR = re.compile(r"(?<=[&|;<>()}0-9])(?:\\\n)+[&|;<>()]|(?<=[<&])(?:\\\n)+-")
_SPLIT_EXPANSION = re.compile(r"(?<=\w)(?:\\\n)+\w|(?<=\$)(?:\\\n)+\S")
_LINE = re.compile(r"([^\n]*)\n?")
_CONTINUED_LINE = re.compile(r"((?:[^\n\\]+|\\.|\\\Z)*)\n?", re.DOTALL)
_NAME = re.compile(r"[A-Za-z_]\w*|[\d@*#?$!-]|", re.ASCII)
_PARAMETER = re.compile(
    r"""
    (?P<prefix>
        [#!](?=[\w@*]|\$[{(]) | [=^+]
      | \( (?: [@fFkvuoOnizLUCq] | p?[sj](?P<mark>[:/._|])(?:\\[nt0]|[^${}`'"\\()]){0,8}?(?P=mark) ){1,8} \)
      | )
    (?: (?P<name>(?:\w+|[@*#?!-]|\$(?![{(]))(?:\[[\w@*+ ,-]*\])?)  (?P<operator>:?[-=?+]|%%?|\#\#?|[/^,:@\[]|(?=\}))
      | (?="|\$[{(]) )
    """,
    re.VERBOSE | re.ASCII,
)
_PLAIN_WORD = re.compile(
    r"""(?:(?!#)([^\s;&|<>()'"\\$`{}\x00\x01]++)|'(?!~)([^'\x00\x01]*+)'|"(?!~)([^"\\$`\x00\x01]*+)")"""
    r"""(?:[ \t]+|(?=[\n;&|)]|\Z))"""
)
_GLOB_QUALIFIERS = re.compile(
    r"(?<!=)\((?:[ND.@/*^,-]|[oO][nmLac]|[maL][Mwhmsk]?[-+]?\d+|\[-?\d+(?:,-?\d+)?\]|:t)+\)(?![^ \t\n;&|<>)])"
)
_FOLDER_GROUP = re.compile(r"(?<=[/\\])\(([\w-]+)(?:\\\\)?\)(?=/)")  # for zsh, `app/(shop)/a` is `app/shop/a`
_NO_POSITION = -(2**30)  # makes positions negative in text that does not appear verbatim in the line


class BashWordParser(ABC):
    """A parser for the words of bash. It raises no syntax error: it stores the first one and continues.

    `index` is the position in `text`, and `offset` the position of `text` in the line. `spend` counts work, and returns
    False at the end of the text or at the work limit.
    """

    def __init__(self, text: str, work: int) -> None:
        self.text = text
        self.index = 0
        self.offset = 0  # of `text` in the line
        self.error = ""
        self.work = work
        self.depth = 0
        self.pending_heredocs: list[ShellRedirection] = []  # whose bodies begin on the next line
        self._in_substitution = False

    @abstractmethod
    def read_statements(self, *ends: str) -> list[Statement]:
        """Read up to one of these tokens, or to the end of the text."""

    def fail(self, problem: str) -> None:
        self.error = self.error or problem

    def spend(self, work: int = 1) -> bool:
        """Count work, and return whether text remains. At a limit, the rest is skipped, so that every loop ends."""
        self.work += work if self.depth <= DEPTH_MAX else PARSER_WORK_MAX
        if self.work > PARSER_WORK_MAX:
            self.index = len(self.text)
        return self.index < len(self.text)

    def accept(self, token: str) -> bool:
        is_next = self.text.startswith(token, self.index)
        if is_next:
            self.index += len(token)
        return is_next

    def expect(self, token: str) -> None:
        if not self.accept(token):
            self.fail(f"a closing {token} is missing")

    def skip_continuation(self) -> None:
        """Skip a backslash and a newline. Bash allows them inside an operator, but this parser reports an error."""
        if _SPLIT_OPERATOR.match(self.text, self.index):
            self.fail("a line continuation splits an operator")
        self.index += 2
        self.spend()

    @contextmanager
    def _reading(self, text: str, start: int, end: int) -> Iterator[None]:
        """Parse `text` within this block. It is the range from `start` to `end` after bash has removed escapes."""
        outer = self.text, self.index, self.offset, self.pending_heredocs, self._in_substitution
        self.offset += start if len(text) == end - start else _NO_POSITION
        self.text = text
        self.index = 0
        self.pending_heredocs = []
        self._in_substitution = False
        self.spend(len(text) // CHARS_PER_WORK)
        yield
        self.text, self.index, self.offset, self.pending_heredocs, self._in_substitution = outer

    # -- words

    def read_plain_word(self) -> ShellWord | None:
        """Read a word that needs no expansion and the blanks after it, if one follows. Most words are like that."""
        match = _PLAIN_WORD.match(self.text, self.index)
        if match is None:
            return None
        group = match.lastindex or 0
        start = self.offset + self.index
        self.index = match.end()
        text = match[group]
        is_quoted = group > 1  # the groups are: no quotes, single quotes, double quotes
        quote_length = 1 if is_quoted else 0
        end = start + len(text) + 2 * quote_length
        return ShellWord([LiteralText(text, start + quote_length, end - quote_length, is_quoted)], start, end, text)

    def read_word(self, *, is_pattern: bool = False) -> ShellWord:
        """Return the next word, which has no parts if there is none. A pattern of `[[` may contain `|` and groups."""
        word = None if is_pattern else self.read_plain_word()
        if word:
            return word
        start = self.index
        parts: list[WordPart] = []
        self._read_unquoted(parts, _IN_WORD)
        if is_pattern:
            while self.text.startswith(("(", "|"), self.index):
                if not self.accept("|"):
                    self._read_brackets(parts, _IN_PATTERN_GROUP)
                self._read_unquoted(parts, _IN_WORD)
        else:
            while folder := _FOLDER_GROUP.match(self.text, self.index):
                parts.append(self._literal(folder[1], folder.end()))
                self._read_unquoted(parts, _IN_WORD)
        qualifiers = _GLOB_QUALIFIERS.match(self.text, self.index) if parts else None
        if qualifiers:
            self.index = qualifiers.end()  # they only narrow or sort the matches
        return ShellWord(parts, self.offset + start, self.offset + self.index)

    def _literal(self, text: str, end: int, *, quoted: bool = True) -> LiteralText:
        """Return `text` as the value of the characters up to `end`, and move there."""
        start = self.index
        self.index = end
        return LiteralText(text, self.offset + start, self.offset + end, quoted)

    def _read_unquoted(self, parts: list[WordPart], plain: re.Pattern[str], *, quoted: bool = False) -> None:
        """Append text, quoted strings and expansions to `parts`, up to a character that ends them.

        `plain` matches the characters that are ordinary in this place. `quoted` is set inside `"${...}"`.
        """
        while self.spend():
            char = self.text[self.index]
            following = self.text[self.index + 1 : self.index + 2]
            if run := plain.match(self.text, self.index):
                parts.append(self._literal(run[0], run.end(), quoted=quoted))
            elif char in "'\"" or (char == "$" and following in ("'", '"')):
                self._read_quotes(parts, quoted=quoted)
            elif char in "$`":
                parts.append(self._read_expansion(_ESCAPE, quoted=quoted))
            elif char == "\\" and following == "\n":
                self.skip_continuation()
            elif char == "\\":
                keeps_backslash = not following or (quoted and following not in '$`"\\}')
                text = char + following if keeps_backslash else following
                parts.append(self._literal(text, self.index + 1 + len(following)))
            elif char in "<>" and following == "(":
                self.index += 2
                self.depth += 1
                parts.append(ProcessSubstitution(self._read_substitution(), reads_input=char == ">"))
                self.depth -= 1
            else:
                return

    def _read_quotes(self, parts: list[WordPart], *, quoted: bool) -> None:
        """Read a string in single or double quotes, with an optional leading `$`, into `parts`."""
        has_dollar = self.accept("$")
        if self.accept('"'):
            parts += self._read_quoted(_IN_QUOTES, _ESCAPE_IN_QUOTES)
            self.expect('"')
            return
        self.index += 1
        text = self._peek_text(_IN_ANSI_QUOTES if has_dollar else _IN_SINGLE_QUOTES)
        if quoted and _ACTIVE_IN_QUOTES.search(text):
            self.fail('single quotes in "${...}" do not protect their text')
        if has_dollar:
            value = decode_ansi(text)
        elif quoted:
            value = f"'{text}'"  # inside double quotes, single quotes are ordinary characters
        else:
            value = text
        parts.append(self._literal(value, self.index + len(text)))
        self.expect("'")

    def _read_quoted(self, plain: re.Pattern[str], escape: re.Pattern[str]) -> list[WordPart]:
        """Read the text between double quotes, or a heredoc. It has at least one part."""
        parts: list[WordPart] = []
        while self.spend():
            if run := plain.match(self.text, self.index):
                text = escape.sub(r"\1", run[0]) if "\\" in run[0] else run[0]
                parts.append(self._literal(text, run.end()))
            elif self.text[self.index] == '"':
                break
            else:
                parts.append(self._read_expansion(escape, quoted=True))
        return parts or [self._literal("", self.index)]

    def _peek_text(self, pattern: re.Pattern[str]) -> str:
        """Return the text that a pattern matches at the current position, or "", without consuming it."""
        match = pattern.match(self.text, self.index)
        return match[0] if match else ""

    # -- expansions

    def _read_expansion(self, escape: re.Pattern[str], *, quoted: bool) -> WordPart:
        """Read what begins with `$` or a backtick."""
        start = self.index
        self.index += 1
        self.depth += 1
        part: WordPart
        if self.text[start] == "`":
            part = CommandSubstitution(self._read_backticks(escape), quoted)
        elif self.accept("{"):
            part = self._read_parameter(start, quoted=quoted)
        elif arithmetic := self.read_arithmetic():
            part = arithmetic
        elif self.accept("("):
            part = CommandSubstitution(self._read_substitution(), quoted)
        elif self.text.startswith("[", self.index):
            part = ArithmeticExpansion([])
            self._read_brackets(part.parts, _IN_ARITHMETIC)
        else:
            part = self._read_variable(start, quoted=quoted)
        self.depth -= 1
        return part

    def _read_variable(self, start: int, *, quoted: bool) -> WordPart:
        """Read the name after the `$` at `start`. Without a name, the `$` is literal text."""
        name = self._peek_text(_NAME)
        self.index += len(name)
        if _SPLIT_EXPANSION.match(self.text, self.index):
            self.fail("a line continuation splits an expansion")
        if name:
            return ParameterExpansion(f"${name}", quoted, name)
        return LiteralText("$", self.offset + start, self.offset + self.index, quoted)

    def _read_parameter(self, start: int, *, quoted: bool) -> ParameterExpansion:
        """Read the rest of a `${...}` expansion whose `$` is at `start`."""
        part = ParameterExpansion("", quoted, "")  # `source` and `name` are set below
        if head := _PARAMETER.match(self.text, self.index):
            part.prefix = head["prefix"]
            part.name = head["name"] or ""
            part.operator = head["operator"] or ""
            self.index = head.end()
        else:
            self.fail("a ${...} expansion has an unknown form")
        self._read_unquoted(part.operand, _IN_BRACES, quoted=quoted)
        self.expect("}")
        part.source = self.text[start : self.index]
        return part

    def read_arithmetic(self) -> ArithmeticExpansion | None:
        """Read `((...))`. Return None and stay in place if it is something else, such as `((a); b)`."""
        start = self.index
        error = self.error
        if not self.text.startswith("((", start):
            return None
        self.index += 1
        arithmetic = ArithmeticExpansion([])
        self._read_brackets(arithmetic.parts, _IN_ARITHMETIC)
        if self.accept(")"):
            return arithmetic
        length = self.index - start
        self.index = start
        self.error = error
        self.spend(length // CHARS_PER_WORK)
        return None

    def _read_brackets(self, parts: list[WordPart], plain: re.Pattern[str]) -> None:
        """Read from an opening bracket to the one that closes it."""
        opening = self.text[self.index]
        depth = 0
        closing = ")" if opening == "(" else "]"
        while self.index < len(self.text):
            char = self.text[self.index]
            if char == opening:
                depth += 1
            elif char == closing:
                depth -= 1
            parts.append(self._literal(char, self.index + 1))
            if not depth:
                return
            self._read_unquoted(parts, plain)
        self.expect(closing)

    def _read_substitution(self) -> list[Statement]:
        """Read the statements of `$(...)` or `<(...)`, and the closing parenthesis.

        The outer command's pending heredocs are set aside, because a newline in here does not start their bodies.
        """
        outer = self.pending_heredocs, self._in_substitution
        self.pending_heredocs = []
        self._in_substitution = True
        statements = self.read_statements(")")
        self.expect(")")
        if self.pending_heredocs:
            self.fail("a heredoc ends outside of its substitution")
        self.pending_heredocs, self._in_substitution = outer
        return statements

    def _read_backticks(self, escape: re.Pattern[str]) -> list[Statement]:
        """Read a substitution after its opening backtick. As in bash, escapes are removed before it is parsed."""
        start = self.index
        code = self._peek_text(_IN_BACKTICKS)
        self.index += len(code)
        with self._reading(escape.sub(r"\1", code), start, self.index):
            statements = self.read_statements()
        self.expect("`")
        return statements

    # -- heredocs

    def read_heredocs(self) -> None:
        """Read the bodies of the heredocs of the line that has just ended. Each replaces its delimiter."""
        heredocs = self.pending_heredocs
        self.pending_heredocs = []
        for heredoc in heredocs:
            start = self.index
            delimiter = heredoc.target.literal or ""
            is_quoted = any(part.is_quoted for part in heredoc.target.parts)
            text, end = self._read_lines(delimiter, joins=not is_quoted, strips_tabs=heredoc.operator == "<<-")
            parts: list[WordPart] = [LiteralText(text, self.offset + start, self.offset + end, is_quoted=True)]
            if not is_quoted:
                with self._reading(text, start, end):
                    parts = self._read_quoted(_IN_HEREDOC, _ESCAPE)
            heredoc.target = ShellWord(parts, self.offset + start, self.offset + end)

    def _read_lines(self, delimiter: str, *, joins: bool, strips_tabs: bool) -> tuple[str, int]:
        """Consume a heredoc up to its delimiter or the end of the text. Return its body and the body's end position.

        With `joins`, a final backslash continues a line. `strips_tabs` is for `<<-`.
        """
        lines: list[str] = []
        for match in (_CONTINUED_LINE if joins else _LINE).finditer(self.text, self.index):
            line = _CONTINUATION.sub(r"\1", match[1]) if joins and "\n" in match[1] else match[1]
            stripped = line.lstrip("\t") if strips_tabs else line
            if delimiter in (line, stripped) or not match[0]:
                self.index = match.end()
                break
            if self._in_substitution and stripped.startswith(delimiter) and ")" in stripped[len(delimiter) :]:
                self.index = match.end(1) - len(stripped) + len(delimiter)  # `EOF)`
                if stripped[len(delimiter)] != ")" or line != match[1]:
                    self.fail("shells differ on the end of a heredoc")
                break
            lines.append(stripped)
        return "\n".join([*lines, ""]), match.start()
