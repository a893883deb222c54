"""The syntax tree of bash, as far as the commands that a line runs depend on it.

Positions count the characters of the line. They are negative in text that bash changes before it reads it: between
backticks with escapes, and in a heredoc whose lines are joined or lose their tabs.
"""

from __future__ import annotations

import msgspec


class SyntaxNode(msgspec.Struct, gc=False):
    """The base class of all nodes. A tree has no cycles, so the garbage collector need not track it."""


class LiteralText(SyntaxNode):
    text: str  # without quotes and escapes
    start: int  # inside the quotes
    end: int
    is_quoted: bool = False


class ParameterExpansion(SyntaxNode):
    """A variable expansion: `$name` or `${prefix name operator operand}`."""

    source: str
    is_quoted: bool
    name: str  # with a plain subscript: `a[0]`; empty if zsh takes the value from the operand
    prefix: str = ""  # `#`, `!` or flags of zsh
    operator: str = ""  # `[` if the operand begins with a subscript
    operand: list[WordPart] = []


class ArithmeticExpansion(SyntaxNode):
    """An arithmetic expression: `$((...))`, or the statement `((...))`."""

    parts: list[WordPart]
    is_quoted: bool = False


class CommandSubstitution(SyntaxNode):
    statements: list[Statement]
    is_quoted: bool


class ProcessSubstitution(SyntaxNode):
    statements: list[Statement]
    reads_input: bool  # `>(...)`
    is_quoted: bool = False


WordPart = LiteralText | ParameterExpansion | ArithmeticExpansion | CommandSubstitution | ProcessSubstitution


class ShellWord(SyntaxNode):
    """One word as written, made of literal text and expansions."""

    parts: list[WordPart]
    start: int
    end: int
    plain: str | None = None  # the text of most words that need no expansion, which saves time

    @property
    def literal(self) -> str | None:
        """The text without quotes and escapes, or None if the word has an expansion."""
        texts = [part.text for part in self.parts if isinstance(part, LiteralText)]
        return "".join(texts) if len(texts) == len(self.parts) else None


class ShellAssignment(SyntaxNode):
    name: str
    operator: str  # `=` or `+=`; `[` if the value begins with the rest of a subscript: `0]=x`
    value: ShellWord
    elements: list[ShellWord] | None = None  # of `name=(...)`


class ShellRedirection(SyntaxNode):
    descriptor: str  # as written: "", `2` or `{name}`
    operator: str
    target: ShellWord  # the body of a heredoc


class SimpleCommand(SyntaxNode):
    assignments: list[ShellAssignment]
    words: list[ShellWord]
    redirections: list[ShellRedirection]


class DeclarationCommand(SyntaxNode):
    """A command such as `export` or `local`, whose assignments follow its name."""

    assignments: list[ShellAssignment]
    words: list[ShellWord]


class ShellPipeline(SyntaxNode):
    stages: list[Statement]


class AndOrList(SyntaxNode):
    commands: list[tuple[str, Statement]]  # each with the operator before it: "", `&&` or `||`


class BackgroundJob(SyntaxNode):
    statement: Statement
    is_coprocess: bool = False


class StatementGroup(SyntaxNode):
    statements: list[Statement]
    is_subshell: bool = False


class RedirectedStatement(SyntaxNode):
    statement: Statement
    redirections: list[ShellRedirection]


class IfStatement(SyntaxNode):
    branches: list[tuple[list[Statement], list[Statement]]]  # condition and body; `else` has no condition


class CaseItem(SyntaxNode):
    patterns: list[ShellWord]
    statements: list[Statement]
    falls_through: bool  # `;&` or `;;&`


class CaseStatement(SyntaxNode):
    word: ShellWord
    items: list[CaseItem]


class WhileLoop(SyntaxNode):
    """A loop with a condition: `while`, `until` or `for ((...))`."""

    statements: list[Statement]  # the condition, then the body
    source: str


class ForLoop(SyntaxNode):
    """A loop over words: `for` or `select`."""

    name: str
    words: list[ShellWord] | None  # None without `in`
    statements: list[Statement]
    source: str


class ConditionalExpression(SyntaxNode):
    """A `[[ ... ]]` test, without its operators."""

    words: list[ShellWord]


class FunctionDefinition(SyntaxNode):
    name: str
    body: Statement
    source: str  # of the body


Statement = (
    SimpleCommand | DeclarationCommand | ShellPipeline | AndOrList | BackgroundJob | StatementGroup
    | RedirectedStatement | IfStatement | CaseStatement | WhileLoop | ForLoop | ConditionalExpression
    | ArithmeticExpansion | FunctionDefinition
)  # fmt: skip


def start_of(node: Statement) -> int:
    """Return the position of one of a statement's own words. It is negative if there is none."""
    match node:
        case SimpleCommand(words=[word, *_]) | DeclarationCommand(words=[word, *_]):
            return word.start
        case ConditionalExpression(words=[word, *_]):
            return word.start
        case SimpleCommand(assignments=[assignment, *_]):
            return assignment.value.start
        case SimpleCommand(redirections=[redirection, *_]) | RedirectedStatement(redirections=[redirection, *_]):
            return redirection.target.start
    return -1


class BashTree(SyntaxNode):
    """The result of parsing one text."""

    statements: list[Statement]
    error: str  # the first syntax error, or ""; the parser continues after it
    work: int  # more than `PARSER_WORK_MAX` if the end of the text was not read
