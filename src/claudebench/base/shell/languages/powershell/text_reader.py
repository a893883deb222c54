"""The characters of a PowerShell script, and the patterns that several parts of the parser share."""

from __future__ import annotations

import re

DEPTH_MAX = 24  # nested parentheses and blocks
NODES_MAX = 2048  # statements, arguments and operands

# PowerShell accepts the dashes and quotes of word processors.
_PLAIN_SIGNS = str.maketrans(
    {**dict.fromkeys("\u2013\u2014\u2015", "-"), **dict.fromkeys("\u2018\u2019\u201a\u201b", "'")}
    | dict.fromkeys("\u201c\u201d\u201e", '"')
)
# All three skip comments. `BLANK` stops at a newline, `SPACE` does not, and `SEPARATORS` also skips `;`.
BLANK = re.compile(r"(?>(?:[ \t\f\v\x85\xa0]++|`\r?\n|#[^\r\n]*+|<#.*?#>)*)", re.DOTALL)
SPACE = re.compile(r"(?>(?:\s++|`\r?\n|#[^\r\n]*+|<#.*?#>)*)", re.DOTALL)
SEPARATORS = re.compile(r"(?>(?:[\s;]++|`\r?\n|#[^\r\n]*+|<#.*?#>)*)", re.DOTALL)
KEYWORD = re.compile(r"(?::\w+\s+)?([A-Za-z]+)(?![\w\\/.:=*?%+~@!-])")
NUMBER = re.compile(
    r"(?:0x[0-9a-f]+|\d+(?:\.\d+)?(?:e[+-]?\d+)?|\.\d+)(?:[dlunsy]{0,2}(?:[kmgtp]b)?)(?![\w])", re.IGNORECASE
)
VARIABLE = re.compile(r"\$(?:\{([^}]*)\}|((?:\w+:(?=\w))?(?:\w|\?(?![.\[]))+)|([$?^]))")
WORD = re.compile(r"[^\s`\"'$(){};,|&]+")
TYPE = re.compile(r"\[([^\[\]{}'\"$]*(?:\[[^\[\]{}'\"$]*(?:\[[^\[\]{}'\"$]*\][^\[\]{}'\"$]*)*\][^\[\]{}'\"$]*)*)\]")
MEMBER_OPERATOR = re.compile(r"\?\.|::|\.(?![.\s])")


class PowerShellSyntaxError(ValueError):
    """The text is not valid PowerShell, or uses an unsupported part of the language."""


class TextReader:
    """A cursor over PowerShell source text."""

    def __init__(self, text: str) -> None:
        self.text = text.translate(_PLAIN_SIGNS)
        self.position = 0
        self.depth = 0
        self.nodes = 0

    def next(self) -> str:
        """Return the next character, or "" at the end."""
        return self.text[self.position : self.position + 1]

    def skip(self, pattern: re.Pattern[str]) -> None:
        match = pattern.match(self.text, self.position)
        self.position = match.end() if match else self.position

    def take(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        """Consume and return the match at the current position, if there is one."""
        match = pattern.match(self.text, self.position)
        if match:
            self.position = match.end()
        return match

    def accept(self, token: str) -> bool:
        is_next = self.text.startswith(token, self.position)
        if is_next:
            self.position += len(token)
        return is_next

    def expect(self, token: str) -> None:
        self.skip(SPACE)
        if not self.accept(token):
            raise PowerShellSyntaxError

    def keyword(self) -> str:
        """Return the name at this position in lower case, without taking it."""
        match = KEYWORD.match(self.text, self.position)
        return match[1].lower() if match else ""

    def accept_keyword(self, *names: str) -> bool:
        """Take one of some keywords, which may stand on a later line."""
        before = self.position
        self.skip(SPACE)
        if self.keyword() in names:
            self.skip(KEYWORD)
            return True
        self.position = before
        return False

    def count(self) -> None:
        """Count one syntax node, and fail if there are too many."""
        self.nodes += 1
        if self.nodes > NODES_MAX:
            raise PowerShellSyntaxError
