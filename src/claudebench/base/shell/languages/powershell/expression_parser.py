"""Parses expressions, strings and script blocks of PowerShell."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

from claudebench.base.shell.languages.powershell.syntax import (
    Array,
    Cast,
    Expression,
    Hashtable,
    Index,
    MemberAccess,
    Operation,
    ScriptBlock,
    Statement,
    Statements,
    Text,
    TypeName,
    Variable,
)
from claudebench.base.shell.languages.powershell.text_reader import (
    BLANK,
    DEPTH_MAX,
    MEMBER_OPERATOR,
    NUMBER,
    SEPARATORS,
    SPACE,
    TYPE,
    VARIABLE,
    WORD,
    PowerShellSyntaxError,
    TextReader,
)

if TYPE_CHECKING:
    from collections.abc import Callable

# In Windows PowerShell 5 "`e" is an "e", so `remov`e-item` is a command there.
_ESCAPES = {"0": "\0", "a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_EXPANDABLE = re.compile(r"[^\"`$]+")
_VERBATIM_STRING = re.compile(r"'((?:[^']|'')*)'")
_ARRAY = re.compile(r"@(?=\()")
_HERE_STRING = re.compile(r"@(['\"])[ \t]*\r?\n(?:(.*?)\r?\n)??\1@", re.DOTALL)
_FLAG = re.compile(r"[A-Za-z_]\w*(?=\s*[,)])")
_NAMED_ARGUMENT = re.compile(r"[A-Za-z_]\w*\s*=(?!=)\s*")
_UNARY = re.compile(r"!|-(?:not|bnot|join|[ic]?split)\b|\+\+|--|[+-](?=[\s\d$(.])|,", re.IGNORECASE)
_BINARY = re.compile(r"-[A-Za-z]+|\.\.|\?\?(?!=)|[+\-*/%?:](?!=)")
_MEMBER_NAME = re.compile(r"[A-Za-z_]\w*")
_CODE_POINT = re.compile(r"\{([0-9A-Fa-f]{1,6})\}")


class ExpressionParser(TextReader, ABC):
    """Parses values. The statements in them, as in `$(...)` and `{...}`, are parsed by the subclass."""

    @abstractmethod
    def script(self, closer: str) -> ScriptBlock:
        """Parse statements up to `closer`, which is not taken."""

    @abstractmethod
    def statement(self) -> Statement: ...

    # -- blocks

    def enclosed(self, opener: str, closer: str) -> ScriptBlock:
        """Parse the statements between two brackets, and consume both brackets."""
        self.expect(opener)
        block = self.script(closer)
        self.position += 1
        return block

    def block(self) -> ScriptBlock:
        return self.enclosed("{", "}")

    def condition(self) -> tuple[Statement, ...]:
        """Parse statements in parentheses, as after `if` or `$`."""
        return self.enclosed("(", ")").statements

    def attribute(self) -> None:
        """Skip a type or an attribute, such as `[string]` or `[Parameter(Mandatory)]`."""
        if self.take(TYPE):
            return
        self.expect("[")
        self.skip(WORD)
        self.arguments()
        self.expect("]")

    # -- expressions

    def expression(self, *, commas: bool = True) -> Expression:
        """Parse operands joined by binary operators, ignoring precedence. With `commas`, they may be arrays."""
        operands = [self.items() if commas else self.operand()]
        operators: list[str] = []
        while True:
            self.skip(BLANK)
            operator = self.take(_BINARY)
            if operator is None:
                return operands[0] if not operators else Operation(tuple(operators), tuple(operands))
            operators.append(operator[0].lower())
            self.skip(SPACE)
            operands.append(self.items() if commas else self.operand())

    def items(self) -> Expression:
        """Parse one operand, or an array of operands separated by commas."""
        items = [self.operand()]
        while True:
            self.skip(BLANK)
            if not self.accept(","):
                return items[0] if len(items) == 1 else Array(tuple(items))
            self.skip(SPACE)
            items.append(self.operand())

    def operand(self) -> Expression:
        """Parse a value with its unary operators, casts and member accesses."""
        self.count()
        self.skip(SPACE)
        if operator := self.take(_UNARY):
            self.depth += 1
            if self.depth > DEPTH_MAX:
                raise PowerShellSyntaxError
            operand = self.operand()
            self.depth -= 1
            return Array((operand,)) if operator[0] == "," else Operation((operator[0].lower(),), (operand,))
        if self.next() != "[":
            return self.members(self.primary())
        # `[` begins an attribute, which is skipped, a cast such as `[int]$x`, or a type such as `[IO.File]`.
        name = self.take(TYPE)
        if name is None:
            self.attribute()
            return self.operand()
        type_name = TypeName(name[1].lower().removeprefix("system."))
        after = BLANK.match(self.text, self.position)
        end = after.end() if after else self.position
        value_follows = self.text[end : end + 1] in tuple("$\"'({[@0123456789")
        if value_follows and not self.text.startswith("[]", end):
            self.position = end
            return Cast(type_name, self.operand())
        return self.members(type_name)

    def primary(self) -> Expression:
        """Parse a literal, a variable, a block or an expression in parentheses."""
        if number := self.take(NUMBER):
            return Text((number[0],))
        if here := self.take(_HERE_STRING):
            text = here[2] or ""
            return Text((text,)) if here[1] == "'" else type(self)(text).here_string()
        if self.take(_ARRAY):
            return Array((self.parenthesis(),))
        parse = _EXPRESSIONS.get(self.next())
        if parse is None:
            raise PowerShellSyntaxError
        return parse(self)

    def parenthesis(self) -> Expression:
        return Statements(self.condition())

    def dollar(self) -> Expression:
        """Parse `$(...)`, a variable, or a literal dollar sign."""
        if self.accept("$("):
            self.position -= 1  # back to the parenthesis, which `condition` expects
            return Statements(self.condition())
        variable = self.take(VARIABLE)
        if variable is None:
            self.position += 1
            return Text(("$",))
        return read_variable(variable)

    def members(self, target: Expression) -> Expression:
        """Parse what follows a value without a blank: `.Name`, `::Name(...)`, `[0]`, `++`."""
        while True:
            if self.take(MEMBER_OPERATOR):
                named = self.take(_MEMBER_NAME)
                name: Expression = Text((named[0].lower(),)) if named else self.primary()
                if self.next() == "(":
                    target = MemberAccess(target, name, self.arguments())
                elif self.next() == "{":
                    target = MemberAccess(target, name, (self.block(),))
                else:
                    target = MemberAccess(target, name)
            elif self.next() == "[":
                self.position += 1
                target = Index(target, self.expression())
                self.expect("]")
            elif not (self.accept("++") or self.accept("--")):
                return target

    def arguments(self) -> tuple[Expression, ...]:
        """Parse the parenthesised arguments of a method call or an attribute."""
        self.expect("(")
        arguments: list[Expression] = []
        while True:
            self.skip(SPACE)
            if self.accept(")"):
                return tuple(arguments)
            if not self.take(_FLAG):  # only attributes have flags and named arguments
                self.skip(_NAMED_ARGUMENT)
                arguments.append(self.expression(commas=False))
            self.skip(SPACE)
            if self.next() != ")":
                self.expect(",")

    def hashtable(self) -> Expression:
        """Parse `@{ key = value; ... }`."""
        self.expect("@{")
        entries: list[tuple[Expression, Statement]] = []
        while True:
            self.skip(SEPARATORS)
            if self.accept("}"):
                return Hashtable(tuple(entries))
            name = self.take(_MEMBER_NAME)
            key: Expression = Text((name[0],)) if name else self.expression()
            self.expect("=")
            self.skip(SPACE)
            entries.append((key, self.statement()))

    # -- strings

    def escape(self) -> str:
        """Consume a backtick escape, and return the character that it stands for."""
        char = self.text[self.position + 1 : self.position + 2]
        self.position += 2
        code = self.take(_CODE_POINT) if char == "u" else None
        if code:
            return chr(min(int(code[1], 16), 0x10FFFF))
        return _ESCAPES.get(char, char)

    def plain_string(self) -> Expression:
        return Text((self.verbatim_string(),))

    def verbatim_string(self) -> str:
        """Consume a single-quoted string and return its text. A doubled quote stands for one."""
        match = self.take(_VERBATIM_STRING)
        if match is None:
            raise PowerShellSyntaxError
        return match[1].replace("''", "'")

    def expandable_string(self) -> Expression:
        """Parse a double-quoted string from its opening quote, with its variables and substitutions."""
        self.position += 1
        parts: list[str | Expression] = []
        while True:
            if self.accept('""'):
                parts.append('"')
            elif self.accept('"'):
                return join_parts(parts)
            else:
                parts.append(self.string_part())

    def here_string(self) -> Expression:
        """Parse this parser's whole text as the body of a `@"..."@` string, in which quotes are ordinary characters."""
        parts: list[str | Expression] = []
        while char := self.next():
            if char == '"':
                self.position += 1
                parts.append(char)
            else:
                parts.append(self.string_part())
        return join_parts(parts)

    def string_part(self) -> str | Expression:
        """Parse the next piece of a double-quoted string: plain text, a backtick escape or a `$` expansion."""
        if plain := self.take(_EXPANDABLE):
            return plain[0]
        if self.next() == "`":
            return self.escape()
        if self.next() == "$":
            return self.dollar()
        raise PowerShellSyntaxError


def read_variable(match: re.Match[str]) -> Variable:
    """Return the node for a match of `VARIABLE`: `${name}`, `$name` or a special variable such as `$?`."""
    return Variable((match[1] or match[2] or match[3] or "").lower())


def join_parts(parts: list[str | Expression]) -> Expression:
    """Join neighbouring texts. A single variable or substitution stays what it is."""
    if len(parts) == 1 and not isinstance(parts[0], str):
        return parts[0]
    joined: list[str | Expression] = []
    for part in parts:
        is_plain = isinstance(part, Text) and all(isinstance(text, str) for text in part.parts)
        text = "".join(map(str, part.parts)) if isinstance(part, Text) and is_plain else part
        if isinstance(text, str) and joined and isinstance(joined[-1], str):
            joined[-1] += text
        else:
            joined.append(text)
    return Text(tuple(joined))


_EXPRESSIONS: dict[str, Callable[[ExpressionParser], Expression]] = {
    "$": ExpressionParser.dollar,
    "'": ExpressionParser.plain_string,
    '"': ExpressionParser.expandable_string,
    "(": ExpressionParser.parenthesis,
    "{": ExpressionParser.block,
    "@": ExpressionParser.hashtable,
}
