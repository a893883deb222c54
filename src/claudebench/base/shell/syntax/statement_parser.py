"""A recursive parser for the statements of bash.

It continues after a syntax error, so that the commands around it are still judged. It may accept a line that bash
refuses, since bash then runs fewer commands, but it must never read a command as something else.
"""

from __future__ import annotations

import re

from claudebench.base.shell.syntax.nodes import (
    AndOrList,
    BackgroundJob,
    BashTree,
    CaseItem,
    CaseStatement,
    ConditionalExpression,
    DeclarationCommand,
    ForLoop,
    FunctionDefinition,
    IfStatement,
    RedirectedStatement,
    ShellAssignment,
    ShellPipeline,
    ShellRedirection,
    ShellWord,
    SimpleCommand,
    Statement,
    StatementGroup,
    WhileLoop,
)
from claudebench.base.shell.syntax.word_parser import BashWordParser

DECLARATIONS = frozenset({"export", "declare", "typeset", "local", "readonly"})
_WORD_END = r"(?=(?:\\\n)*(?:[ \t\n;&|<>()]|\Z))"
_TOKEN = re.compile(
    r"[ \t]*(?:#[^\n]*)?(\\\n|&&|\|[|&]?|;;?&?|&(?!>)|[()\n]|(?:if|then|elif|else|fi|while|until|for|select|in|do|done"
    rf"|case|esac|function|coproc|time|[{{}}!]|\[\[|\]\]){_WORD_END}|)"
)
_OPENING = frozenset({"(", "{", "[[", "if", "while", "until", "for", "select", "case", "function", "coproc"})
_BEGINS_PIPELINE = _OPENING | {"", "!", "time"}
_CASE_ENDS = (";;", ";&", ";;&")
_TIME = re.compile(rf"time(?:[ \t]+-p{_WORD_END})?(?:[ \t]+--{_WORD_END})?(?![ \t]+-[^p]|[ \t]+-p{_WORD_END})")
_COPROCESS_NAME = re.compile(rf"\w+[ \t]*(?=\(|(?<=\s)(?:\{{|\[\[|if|while|until|for|select|case){_WORD_END})")
_REDIRECTION = re.compile(
    r"(?P<descriptor>[0-9]{1,9}|\{[A-Za-z_]\w*\}|)(?P<operator><<[<-]?|<[&>]|>[>&|]|[<>](?!\())|(?P<both_outputs>&>>?)"
)
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)(\+?=|\[(?=[^ \t\n;&|<]*\]\+?=))", re.ASCII)
_PARENTHESES = re.compile(r"\([ \t]*\)")
_TEST_OPERATOR = re.compile(r"&&|\|\||[()]|[<>](?!\()")
_COMMAND_END = re.compile(rf"[\n;|()]|&(?!>)|\}}{_WORD_END}|\Z")  # for zsh, `}` ends a command as well


def parse_bash(text: str, work: int = 0) -> BashTree:
    """Return the syntax tree of a text. `work` was already spent on other texts of the same line."""
    parser = _StatementParser(text, work)
    statements = parser.read_statements()
    parser.read_heredocs()
    return BashTree(statements, parser.error, parser.work)


class _StatementParser(BashWordParser):
    """A recursive parser for lists, pipelines, and simple and compound commands.

    A token is an operator or a reserved word, and "" for any other word. `_peek` also skips blanks. `fail` stores an
    error without raising. `spend` counts work, and returns False at the end of the text or at the work limit.
    """

    def _peek(self) -> str:
        """Skip blanks, line continuations and a comment. Return the operator or reserved word that follows, or ""."""
        while match := _TOKEN.match(self.text, self.index):
            self.index = match.start(1)
            if match[1] != "\\\n":
                return match[1]
            self.skip_continuation()
        return ""

    def _peek_after_newlines(self) -> str:
        """Skip newlines, reading the heredocs that begin after them, and return the next token as `_peek` does."""
        token = self._peek()
        while token == "\n" and self.spend():
            self.index += 1
            self.read_heredocs()
            token = self._peek()
        return token if self.index < len(self.text) else ""

    def _take(self, *tokens: str) -> str:
        """Read and return the next token, if it is one of these."""
        token = self._peek()
        return token if token in tokens and self.accept(token) else ""

    def _require(self, token: str) -> None:
        if not self._take(token):
            self.fail(f"`{token}` is missing")

    def _require_word(self) -> ShellWord:
        """Skip blanks and read a word. Report a syntax error if there is none."""
        self._peek()
        word = self.read_word()
        if not word.parts:
            self.fail("a word is missing")
        return word

    # -- lists

    def read_statements(self, *ends: str) -> list[Statement]:
        """Read statements up to one of the tokens `ends`, which is not consumed, or to the end of the text."""
        statements: list[Statement] = []
        while True:
            token = self._peek_after_newlines()
            if token in ends or not self.spend():
                break
            if token not in _BEGINS_PIPELINE:
                self.fail(f"`{token}` is misplaced")
                self.index += len(token)
                continue
            statement, token = self._read_list(token)
            if token in ("&", ";"):
                self.index += 1
            elif token != "\n" and token not in ends and self.index < len(self.text):
                self.fail(f"`{token}` is misplaced" if token else "a word follows the end of a command")
            statements.append(BackgroundJob(statement) if token == "&" else statement)
        return statements

    def _read_list(self, token: str) -> tuple[Statement, str]:
        """Read pipelines, beginning at `token`. Also return the token after them."""
        commands: list[tuple[str, Statement]] = []
        operator = ""
        while True:
            pipeline, token = self._read_pipeline(token)
            commands.append((operator, pipeline))
            if token not in ("&&", "||"):
                statement = AndOrList(commands) if operator else pipeline
                return statement, token
            self.index += len(token)
            operator = token
            token = self._peek_after_newlines()

    def _read_pipeline(self, token: str) -> tuple[Statement, str]:
        """Read a pipeline, skipping a leading `!` or `time`. Also return the token after it."""
        while token == "!" or (token == "time" and self._peek_text(_TIME)):  # with other options, `time` is the program
            self.index += len(self._peek_text(_TIME) or token)
            token = self._peek() if self.spend() else ""
        stages = [self._read_command(token)]
        while (token := self._peek()) in ("|", "|&"):
            self.index += len(token)
            stages.append(self._read_command(self._peek_after_newlines()))
        statement = ShellPipeline(stages) if len(stages) > 1 else stages[0]
        return statement, token

    def _read_command(self, token: str) -> Statement:
        """Read the simple or compound command that begins at `token`, with its redirections."""
        if token not in _OPENING:
            return self._read_simple_command()
        self.depth += 1
        statement = self._read_compound(token) if self.spend() else StatementGroup([])
        self.depth -= 1
        redirections: list[ShellRedirection] = []
        while self.spend() and not self._peek() and self._read_redirection(redirections):
            pass
        return RedirectedStatement(statement, redirections) if redirections else statement

    # -- simple commands

    def _read_simple_command(self) -> Statement:
        """Read a simple command, a declaration such as `export A=b`, or a function definition `name() ...`."""
        command = SimpleCommand([], [], [])
        words = command.words
        declares = False
        while self.spend():
            # Assignments precede the program name, or follow a declaration such as `export`.
            name = _ASSIGNMENT.match(self.text, self.index) if declares or not words else None
            if name:
                command.assignments.append(self._read_assignment(name))
            elif word := self.read_plain_word():
                declares = declares if words else word.plain in DECLARATIONS and not command.assignments
                words.append(word)
            elif _COMMAND_END.match(self.text, self.index):
                break
            elif self.text.startswith((" ", "\t", "#", "\\\n"), self.index):
                self._peek()  # skips blanks, a comment or a line continuation
            elif not self._read_redirection(command.redirections):
                words.append(self.read_word())
        if len(words) == 1 and not command.assignments and _PARENTHESES.match(self.text, self.index):
            return self._read_function(words[0])
        if not (words or command.assignments or command.redirections):
            self.fail("a command is missing")
        if not declares:
            return command
        declaration = DeclarationCommand(command.assignments, words)
        return RedirectedStatement(declaration, command.redirections) if command.redirections else declaration

    def _read_assignment(self, name: re.Match[str]) -> ShellAssignment:
        """Read `NAME=value` or `NAME=(a b)`. The groups of `name` are the variable and the operator."""
        self.index = name.end()
        assignment = ShellAssignment(name[1], name[2], self.read_word())
        if not assignment.value.parts and self.accept("("):
            assignment.elements = []
            while self._peek_after_newlines() != ")":
                word = self.read_word()
                if not word.parts:
                    break
                assignment.elements.append(word)
            self.expect(")")
            if self.read_word().parts:
                self.fail("text follows an array")
        return assignment

    def _read_redirection(self, redirections: list[ShellRedirection]) -> bool:
        """Append the next redirection to `redirections`, and return whether there was one."""
        match = _REDIRECTION.match(self.text, self.index)
        if match is None:
            return False
        self.index = match.end()
        operator = match["operator"] or match["both_outputs"]
        self._peek()
        if operator in ("<&", ">&") and self.text.startswith("-", self.index):  # `>&-rm x` runs `rm x`
            dash = self._literal("-", self.index + 1, quoted=False)
            target = ShellWord([dash], dash.start, dash.end)
        else:
            target = self._require_word()
        redirections.append(ShellRedirection(match["descriptor"] or "", operator, target))
        if operator in ("<<", "<<-"):
            self.pending_heredocs.append(redirections[-1])
            if target.literal is None:
                self.fail("the delimiter of a heredoc contains an expansion")
        return True

    # -- compound commands

    def _read_compound(self, token: str) -> Statement:
        """Read the compound command that `token` opens, such as `if`, `{` or `((`."""
        if arithmetic := self.read_arithmetic():
            return arithmetic
        start = self.index
        self.accept(token)
        statement: Statement
        match token:
            case "(" | "{":
                is_subshell = token == "("
                statement = StatementGroup(self._read_until(")" if is_subshell else "}"), is_subshell)
            case "if":
                statement = self._read_if()
            case "while" | "until":
                statements = self._read_until("do") + self._read_until("done")
                statement = WhileLoop(statements, self.text[start : self.index])
            case "for" | "select":
                statement = self._read_for(start)
            case "case":
                statement = self._read_case()
            case "[[":
                statement = self._read_conditional()
            case "function":
                statement = self._read_function(self._require_word())
            case _:  # `coproc`
                if self._peek() not in _OPENING:
                    self.index += len(self._peek_text(_COPROCESS_NAME))
                statement = BackgroundJob(self._read_command(self._peek()), is_coprocess=True)
        return statement

    def _read_until(self, end: str) -> list[Statement]:
        statements = self.read_statements(end)
        self._require(end)
        return statements

    def _read_if(self) -> IfStatement:
        """Read what follows `if` as pairs of condition and body. An `else` branch has an empty condition."""
        branches = [(self._read_until("then"), self.read_statements("elif", "else", "fi"))]
        while self._take("elif"):
            branches.append((self._read_until("then"), self.read_statements("elif", "else", "fi")))
        if self._take("else"):
            branches.append(([], self.read_statements("fi")))
        self._require("fi")
        return IfStatement(branches)

    def _read_for(self, start: int) -> Statement:
        """Read a loop after its `for` or `select`, which is at `start`. `for ((...))` becomes a while loop."""
        self._peek()
        if arithmetic := self.read_arithmetic():
            statements = [arithmetic, *self._read_loop_body()]
            return WhileLoop(statements, self.text[start : self.index])
        name = self._require_word().literal or ""
        words: list[ShellWord] | None = None
        if self._peek_after_newlines() == "in" and self.accept("in"):
            words = []
            while self._peek() not in (";", "\n"):
                word = self.read_word()
                if not word.parts:
                    break
                words.append(word)
        statements = self._read_loop_body()
        return ForLoop(name, words, statements, self.text[start : self.index])

    def _read_loop_body(self) -> list[Statement]:
        """Read a `for` loop's `do ... done`, or the `{ ... }` that bash also accepts."""
        self._take(";")
        if self._peek_after_newlines() == "{" and self.accept("{"):
            return self._read_until("}")
        self._require("do")
        return self._read_until("done")

    def _read_case(self) -> CaseStatement:
        """Read what follows `case`, including `esac`. A branch that ends with `;&` or `;;&` falls through."""
        statement = CaseStatement(self._require_word(), [])
        self._peek_after_newlines()
        self._require("in")
        while self._peek_after_newlines() != "esac" and self.spend():
            self._take("(")
            patterns = [self._require_word()]
            while self._take("|"):
                patterns.append(self._require_word())
            self._require(")")
            statements = self.read_statements(*_CASE_ENDS, "esac")
            falls_through = "&" in self._take(*_CASE_ENDS)
            statement.items.append(CaseItem(patterns, statements, falls_through))
        self._require("esac")
        return statement

    def _read_conditional(self) -> ConditionalExpression:
        """Read the words of a test after its opening `[[`."""
        words: list[ShellWord] = []
        is_pattern = False
        while self._peek_after_newlines() != "]]" and self.spend():
            operator = "" if is_pattern else self._peek_text(_TEST_OPERATOR)
            if operator:
                self.index += len(operator)
                continue
            word = self.read_word(is_pattern=is_pattern)
            if word.end == word.start and not is_pattern:
                break
            words.append(word)
            is_pattern = word.literal in ("=~", "==", "=", "!=") and not word.parts[0].is_quoted
        self._require("]]")
        return ConditionalExpression(words)

    def _read_function(self, name: ShellWord) -> FunctionDefinition:
        """Read a function definition after its name: an optional `()`, then the body."""
        self._peek()
        self.index += len(self._peek_text(_PARENTHESES))
        if self._peek_after_newlines() not in _OPENING or name.literal is None:
            self.fail("a function needs a plain name and a body in braces")
        start = self.index
        self.depth += 1
        body = self._read_command(self._peek()) if self.spend() else StatementGroup([])
        self.depth -= 1
        return FunctionDefinition(name.literal or "", body, self.text[start : self.index])
