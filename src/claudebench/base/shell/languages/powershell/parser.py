"""Parses PowerShell code.

PowerShell has two modes. A statement that begins with a name is a command, whose arguments need no quotes; any other is
an expression. `tests/unit/base/shell/test_powershell_parser.py` compares the result with the parser of PowerShell itself.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.languages.powershell.expression_parser import ExpressionParser, join_parts, read_variable
from claudebench.base.shell.languages.powershell.syntax import (
    Array,
    Command,
    Compound,
    Expression,
    Foreach,
    Function,
    Option,
    Parameter,
    Pipeline,
    Redirection,
    ScriptBlock,
    Statement,
    Statements,
    Text,
    Variable,
    VariableAssignment,
)
from claudebench.base.shell.languages.powershell.text_reader import (
    BLANK,
    DEPTH_MAX,
    KEYWORD,
    MEMBER_OPERATOR,
    NUMBER,
    SEPARATORS,
    SPACE,
    TYPE,
    VARIABLE,
    WORD,
    PowerShellSyntaxError,
)

if TYPE_CHECKING:
    from collections.abc import Callable

_NEXT_LINE_PIPE = re.compile(r"(?>(?:\s++|#[^\r\n]*+|<#.*?#>)*)\|(?!\|)", re.DOTALL)
_SPLATTED = re.compile(r"@(\w+)")
_OPTION = re.compile(r"-[A-Za-z_?][^\s{}();,|&.\[:'\"]*+(?!['\"])")
_REDIRECTION = re.compile(r"(?P<operator>[0-9*]?>>?)(?P<descriptor>&[12])?")
_VERBATIM = re.compile(r"--%([^\r\n|&]|&(?!&))*")
_REST = re.compile(r"[^\r\n;|&)}]*")
_ATTRIBUTE = re.compile(r"\[[A-Za-z][\w.]*\s*\(")
_ASSIGN = re.compile(r"(?:[+\-*/%]|\?\?)?=(?!=)")
_BEGINS_EXPRESSION = re.compile(
    r"[$\"'({\[,]|@[({'\"]|!(?=\s*[$(!@\[\"'-])|\+(?=[\d$(])|-(?=[\d$(.-]|(?:not|bnot|join|[ic]?split)\b)|\+\+",
    re.IGNORECASE,
)
_NAMED_BLOCK = re.compile(r"[a-z]+\s*(?:\[[\w.]+\]\s*|\w+\s*)?\{", re.IGNORECASE)
_CALL = re.compile(r"&(?!&)|\.(?=[\s$(\"'{])")
_ENDS_COMMAND = frozenset("\r\n;|&)}")
_NO_MORE_OPTIONS = Text(("--",))


def parse_powershell(text: str) -> ScriptBlock:
    """Return the syntax tree of a script.

    Raises:
        PowerShellSyntaxError: the script cannot be parsed.
    """
    parser = _Parser(text)
    block = parser.script(closer="")
    if parser.position < len(text):
        raise PowerShellSyntaxError
    return block


class _Parser(ExpressionParser):
    """A recursive parser for PowerShell statements, pipelines and commands.

    A keyword's method, such as `foreach`, starts after the keyword. Control flow is reduced to
    `Compound(always, bodies)`: the statements that are taken to run in any case, and the blocks that may run.
    """

    # -- statements

    def script(self, closer: str) -> ScriptBlock:
        """Parse an optional `param(...)` block and the statements up to `closer`, which is not consumed."""
        self.depth += 1
        if self.depth > DEPTH_MAX:
            raise PowerShellSyntaxError
        self.skip(SEPARATORS)
        parameters = self.parameter_block()
        statements = []
        while True:
            self.skip(SEPARATORS)
            if self.next() == closer:
                break
            statements.append(self.statement())
        self.depth -= 1
        return ScriptBlock(tuple(statements), parameters)

    def parameter_block(self) -> tuple[Parameter, ...]:
        """Parse `[CmdletBinding()] param(...)`, which may begin a script."""
        start = self.position
        while self.next() == "[" and _ATTRIBUTE.match(self.text, self.position):
            self.attribute()
            self.skip(SPACE)
        if self.accept_keyword("param"):
            return self.parameters()
        self.position = start
        return ()

    def parameters(self) -> tuple[Parameter, ...]:
        """Parse `([Parameter(...)][string]$name = default, ...)`."""
        self.expect("(")
        parameters: list[Parameter] = []
        while True:
            self.skip(SPACE)
            if self.accept(")"):
                return tuple(parameters)
            while self.next() == "[":
                self.attribute()
                self.skip(SPACE)
            name = self.take(VARIABLE)
            if name is None:
                raise PowerShellSyntaxError
            self.skip(SPACE)
            default = self.expression(commas=False) if self.accept("=") else None
            parameters.append(Parameter((name[1] or name[2] or "").lower(), default))
            self.skip(SPACE)
            self.accept(",")

    def statement(self) -> Statement:
        """Parse one statement. A word such as `process` is a keyword only if a block follows it."""
        self.count()
        keyword = self.keyword()
        handle = _STATEMENTS.get(keyword)
        if handle is None or (handle is _Parser.named_block and not _NAMED_BLOCK.match(self.text, self.position)):
            return self.chain()
        self.skip(KEYWORD)
        return handle(self)

    def if_statement(self) -> Statement:
        """Parse what follows `if`: the conditions and blocks of all its branches."""
        conditions = [*self.condition()]
        bodies = [self.block()]
        while self.accept_keyword("elseif"):
            conditions += self.condition()
            bodies.append(self.block())
        if self.accept_keyword("else"):
            bodies.append(self.block())
        return Compound(tuple(conditions), tuple(bodies))

    def loop(self) -> Statement:
        """Parse the `(...) {...}` of a `while` or `for` loop."""
        return Compound(self.condition(), (self.block(),))

    def foreach(self) -> Statement:
        """Parse `($name in values) {...}` after `foreach`."""
        self.expect("(")
        self.skip(SPACE)
        variable = self.take(VARIABLE)
        if variable is None or not self.accept_keyword("in"):
            raise PowerShellSyntaxError
        values = self.script(")").statements
        self.position += 1
        return Foreach((variable[1] or variable[2] or "").lower(), values, self.block())

    def do_loop(self) -> Statement:
        """Parse `do {...} while (...)` or `until (...)`. The body runs at least once."""
        body = self.block()
        if not self.accept_keyword("while", "until"):
            raise PowerShellSyntaxError
        return Compound((*body.statements, *self.condition()), ())

    def switch(self) -> Statement:
        """Parse `switch [options] (value) { pattern {...} ... }`. `-File PATH` can replace the value."""
        self.skip(SPACE)
        values: tuple[Statement, ...] = ()
        while option := self.take(_OPTION):
            self.skip(SPACE)
            if option[0].lower().startswith("-f"):
                values = (Pipeline((self.argument(),)),)
                self.skip(SPACE)
        if self.next() == "(":
            values = self.condition()
        self.expect("{")
        bodies: list[ScriptBlock] = []
        while True:
            self.skip(SEPARATORS)
            if self.accept("}"):
                return Compound(values, tuple(bodies))
            values = (*values, Pipeline((self.argument(),)))
            bodies.append(self.block())

    def try_statement(self) -> Statement:
        """Parse what follows `try`. The exception types of `catch` clauses are skipped."""
        body = self.block()
        handlers = []
        while self.accept_keyword("catch"):
            self.skip(SPACE)
            while self.take(TYPE):
                self.skip(SPACE)
                self.accept(",")
                self.skip(SPACE)
            handlers.append(self.block())
        if self.accept_keyword("finally"):
            handlers.append(self.block())
        return Compound(body.statements, tuple(handlers))

    def named_block(self) -> Statement:
        """Parse `begin {...}`, `trap [type] {...}` and others that contain one block."""
        self.skip(SPACE)
        if self.next() != "{":
            self.skip(TYPE)
            self.skip(WORD)
            self.skip(SPACE)
        return Compound(self.block().statements, ())

    def jump(self) -> Statement:
        """Parse the value of `return`, `exit` or `throw`."""
        self.skip(BLANK)
        return self.chain() if self.next() and self.next() not in _ENDS_COMMAND else Pipeline(())

    def function(self) -> Statement:
        """Parse a function definition. A scope in its name, as in `global:f`, is dropped."""
        self.skip(SPACE)
        name = self.take(WORD)
        if name is None:
            raise PowerShellSyntaxError
        self.skip(SPACE)
        parameters = self.parameters() if self.next() == "(" else ()
        body = self.block()
        return Function(name[0].rpartition(":")[2].lower(), replace(body, parameters=parameters or body.parameters))

    def ignored(self) -> Statement:
        """Skip the rest of `break`, `continue` or `using`, which only names a loop or a namespace."""
        self.skip(_REST)
        return Pipeline(())

    def enumeration(self) -> Statement:
        """Skip an `enum` definition."""
        closing_brace = self.text.find("}", self.position)
        self.position = closing_brace + 1 if closing_brace >= 0 else len(self.text)
        return Pipeline(())

    def unsupported(self) -> Statement:
        """Refuse `class`, `workflow` and `configuration`, so that the line counts as uncertain."""
        raise PowerShellSyntaxError

    # -- pipelines

    def chain(self) -> Statement:
        """Parse pipelines that are joined by `&&`, `||` or `&`."""
        pipelines = [self.pipeline()]
        while self.accept("&&") or self.accept("||"):
            self.skip(SPACE)
            pipelines.append(self.pipeline())
        if self.accept("&"):
            self.skip(BLANK)
        elif self.next() and self.next() not in "\r\n;)}":
            raise PowerShellSyntaxError
        return pipelines[0] if len(pipelines) == 1 else Compound(tuple(pipelines), ())

    def pipeline(self) -> Statement:
        """Parse a pipeline or an assignment."""
        start = self.position
        first = self.pipeline_element()
        if not isinstance(first, Command):
            operator = self.take(_ASSIGN)
            if operator:
                self.skip(SPACE)
                return VariableAssignment(first, operator[0], self.statement_value())
        elements = [first]
        while self.take(_NEXT_LINE_PIPE):
            self.skip(SPACE)
            element = self.pipeline_element()
            if isinstance(element, Command):  # a message quotes it with the stages that feed it
                element = replace(element, written=self.text[start : self.position].rstrip())
            elements.append(element)
        return Pipeline(tuple(elements))

    def statement_value(self) -> Statement:
        """Parse the value of an assignment, which leaves `&&` to the statement that contains it."""
        return self.statement() if self.keyword() in _STATEMENTS else self.pipeline()

    def pipeline_element(self) -> Command | Expression:
        """Parse a command, or an expression with its redirections."""
        number = NUMBER.match(self.text, self.position)
        if call := self.take(_CALL):
            self.skip(SPACE)
            return self.command(call[0])
        if number or _BEGINS_EXPRESSION.match(self.text, self.position):
            expression = self.expression()
            self.skip(BLANK)
            while redirection := self.take(_REDIRECTION):
                self.skip(BLANK)
                if not redirection["descriptor"]:
                    expression = Statements((Pipeline((expression, self.redirecting(redirection["operator"]))),))
                self.skip(BLANK)
            return expression
        return self.command(call="")

    def redirecting(self, operator: str) -> Command:
        """Parse a redirection's target, and return a nameless command that writes its input there."""
        return Command(call="", elements=(), redirections=(Redirection(operator, self.argument()),), written="")

    # -- commands

    def command(self, call: str) -> Command:
        """Parse a command's name, arguments and redirections. `call` is the `&` or `.` before it, if any."""
        start = self.position
        elements: list[Expression | Option] = []
        redirections = []
        literal = True  # a leading dash starts no option in the program's name, or after `--`
        while True:
            self.skip(BLANK)
            if not self.next() or self.next() in _ENDS_COMMAND:
                break
            if redirection := self.take(_REDIRECTION):
                self.skip(BLANK)
                if not redirection["descriptor"]:
                    redirections.append(Redirection(redirection["operator"], self.argument()))
            elif verbatim := self.take(_VERBATIM):
                elements += [Text((word,)) for word in verbatim[0][3:].split()]
            else:
                elements.append(self.argument_list() if literal else self.option_or_argument())
                literal = (literal and len(elements) > 1) or elements[-1] == _NO_MORE_OPTIONS
        if not elements and not redirections:
            raise PowerShellSyntaxError
        return Command(call, tuple(elements), tuple(redirections), self.text[start : self.position].rstrip())

    def option_or_argument(self) -> Expression | Option:
        """Parse `-Name`, `-Name:value` or an ordinary argument."""
        option = self.take(_OPTION)
        if option is None:
            return self.argument_list()
        if not self.accept(":"):
            return Option(option[0])
        self.skip(BLANK)
        return Option(option[0], self.argument_list()) if self.next() not in _ENDS_COMMAND else Option(f"{option[0]}:")

    def argument_list(self) -> Expression:
        """Parse arguments that are separated by commas: one array."""
        items = [self.argument()]
        while True:
            before = self.position
            self.skip(BLANK)
            if not self.accept(","):
                self.position = before
                return items[0] if len(items) == 1 else Array(tuple(items))
            self.skip(SPACE)
            if not self.next() or self.next() in _ENDS_COMMAND:
                return Array(tuple(items))
            items.append(self.argument())

    def argument(self) -> Expression:
        """Parse one argument of a command. It ends after a string or a parenthesis, as in PowerShell."""
        self.count()
        char = self.next()
        if char in "\"'({" or self.text.startswith(("$(", "@(", "@{", "@'", '@"'), self.position):
            return self.members(self.primary())
        start = self.position
        if variable := self.take(VARIABLE):
            if self.next() == "=" or self.next() == "[" or MEMBER_OPERATOR.match(self.text, self.position):
                return self.members(read_variable(variable))
        else:
            splatted = self.take(_SPLATTED)
            if splatted and not WORD.match(self.text, self.position):
                return Variable(splatted[1].lower(), splatted=True)
        self.position = start
        return self.word()

    def word(self) -> Expression:
        """Parse text without quotes around it. Quotes inside belong to it, as in `a"b c"d`."""
        parts: list[str | Expression] = []
        while char := self.next():
            if plain := self.take(WORD):
                parts.append(plain[0])
            elif char == "`":
                parts.append(self.escape())
            elif char == "'":
                parts.append(self.verbatim_string())
            elif char == '"':
                parts.append(self.expandable_string())
            elif char == "$":
                parts.append(self.dollar())
            else:
                break
        if not parts:
            raise PowerShellSyntaxError
        return join_parts(parts)


_STATEMENTS: dict[str, Callable[[_Parser], Statement]] = {
    "if": _Parser.if_statement,
    **dict.fromkeys(("while", "for"), _Parser.loop),
    "foreach": _Parser.foreach,
    "do": _Parser.do_loop,
    "switch": _Parser.switch,
    "try": _Parser.try_statement,
    **dict.fromkeys(("begin", "process", "end", "clean", "dynamicparam", "trap", "data"), _Parser.named_block),
    **dict.fromkeys(("return", "exit", "throw"), _Parser.jump),
    **dict.fromkeys(("break", "continue", "using"), _Parser.ignored),
    **dict.fromkeys(("function", "filter"), _Parser.function),
    "enum": _Parser.enumeration,
    **dict.fromkeys(("class", "workflow", "configuration"), _Parser.unsupported),
}
