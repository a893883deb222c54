"""Visits the syntax tree of one text and collects its commands.

Statements contain words, words contain substitutions, and substitutions contain statements. To avoid import cycles,
handlers return to the visitor for nested nodes, and the visitor finds the next handler in the `Grammar` it is given.
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.shell.command_builder import CommandBuilder, Stdin
from claudebench.base.shell.limits import (
    COMMANDS_MAX,
    DEPTH_MAX,
    EXPANDED_CHARS_MAX,
    LINE_BYTES_MAX,
    PARSER_WORK_MAX,
    SCRIPTS_FACTOR,
    SOURCE_BYTES_MAX,
    STEPS_MAX,
    VALUE_SOURCES_MAX,
)
from claudebench.base.shell.model import (
    EMPTY_RANGE,
    UNANALYSED_CODE,
    UNKNOWN,
    DoubtKind,
    IndexRange,
    ScriptFinder,
    ScriptLine,
    ShellCommand,
    WrittenFile,
    resolve_directory,
)
from claudebench.base.shell.quoting import mark_braces, mark_quoted, mark_separators
from claudebench.base.shell.scope import UNKNOWN_VALUE, VariableValue
from claudebench.base.shell.syntax.nodes import FunctionDefinition, LiteralText, start_of
from claudebench.base.shell.syntax.statement_parser import parse_bash

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from claudebench.base.shell.scope import Scope
    from claudebench.base.shell.syntax.nodes import Statement, WordPart


class Grammar(NamedTuple):
    """The handlers for each kind of statement, each kind of expansion and each known program.

    A handler in `statements` or `expansions` receives the visitor and a node of its key's type, and visits it.
    """

    statements: Mapping[type, Callable[[Visitor, Any], object]]
    expansions: Mapping[type, Callable[[Visitor, Any], str]]  # return text with quoted special characters marked
    programs: Mapping[str, Callable[[Visitor, CommandBuilder], None]]


class ParseState(msgspec.Struct):
    """Results and counters of a line, shared with all scripts nested in it."""

    commands: list[ShellCommand] = []
    uncertain: dict[str, DoubtKind] = {}  # by reason
    unchecked: dict[str, None] = {}
    functions: dict[str, list[tuple[Visitor, FunctionDefinition]]] = {}
    visited_functions: set[int] = set()
    parser_work: int = 0  # this and the next three are compared with limits
    steps: int = 0
    chars: int = 0  # the total length of the expanded words
    bytes: int = 0  # the total length of nested code, such as the text for `bash -c`
    aliases: set[str] = set()
    variables_with_attributes: set[str] = set()  # readonly, integer and the like: an assignment may fail or convert
    active_calls: list[tuple[int, tuple[VariableValue, ...]]] = []  # id of the body, arguments
    call_stack: list[str] = []
    has_background_job: bool = False
    depth: int = 0
    files: dict[str, WrittenFile] = {}  # by name, see `written_files`
    active_scripts: list[tuple[str, ...]] = []  # see `follow_written_script`
    find_scripts: ScriptFinder | None = None  # for script files that exist before the line runs
    origin: ScriptLine | None = None  # of the statement that is being visited
    commands_max: int = COMMANDS_MAX

    def extend_limits(self) -> None:
        """Allow `SCRIPTS_FACTOR` times the work of a line, by starting the counters below zero."""
        extra = SCRIPTS_FACTOR - 1
        self.parser_work -= extra * PARSER_WORK_MAX
        self.steps -= extra * STEPS_MAX
        self.chars -= extra * EXPANDED_CHARS_MAX
        self.bytes -= extra * SOURCE_BYTES_MAX
        self.commands_max += extra * COMMANDS_MAX

    @contextmanager
    def at_origin(self, origin: ScriptLine | None) -> Iterator[None]:
        """Attribute the commands of this block to a line of a script."""
        before = self.origin
        self.origin = origin
        yield
        self.origin = before

    def mark_uncertain(self, reason: str, kind: DoubtKind = DoubtKind.OTHER) -> None:
        """Add a reason why the recorded commands may be incomplete or wrong, so that the guard asks the user."""
        self.uncertain[reason] = kind

    def mark_partial(self, reason: str) -> None:
        """Report that a limit leaves commands unread."""
        self.uncertain[reason] = DoubtKind.PARTIAL

    def mark_unanalysed(self) -> None:
        """Report code for PowerShell, cmd or Nushell."""
        self.uncertain[UNANALYSED_CODE] = DoubtKind.UNANALYSED

    def mark_unchecked(self, part: str) -> None:
        """Add a part that runs and was not read to `ShellScript.unchecked`."""
        self.unchecked[part] = None

    @contextmanager
    def unchecked_if_uncertain(self, part: str) -> Iterator[None]:
        """Turn all reasons for uncertainty in this block into one unchecked part. Unanalysed code also remains.

        If the block exceeds a limit, the rest of the line may still use half of what was left before.
        """
        before = self.uncertain
        self.uncertain = {}
        steps = self.steps
        work = self.parser_work
        size = self.bytes
        yield
        if self.uncertain:
            self.mark_unchecked(part)
            self.steps = min(self.steps, (steps + STEPS_MAX) // 2)
            self.parser_work = min(self.parser_work, (work + PARSER_WORK_MAX) // 2)
            self.bytes = min(self.bytes, (size + SOURCE_BYTES_MAX - LINE_BYTES_MAX) // 2)
        has_unanalysed_code = DoubtKind.UNANALYSED in self.uncertain.values()
        self.uncertain = before
        if has_unanalysed_code:
            self.mark_unanalysed()

    def exceeds_step_limit(self) -> bool:
        """Count a step, and return whether the line has used up its work."""
        self.steps += 1
        if self.steps <= STEPS_MAX and self.chars <= EXPANDED_CHARS_MAX and len(self.commands) <= self.commands_max:
            return False
        self.mark_partial("it is too complex")
        return True

    def commands_since(self, first: int) -> IndexRange:
        """Return the range of the commands recorded from index `first` on."""
        return (first, len(self.commands)) if len(self.commands) > first else EMPTY_RANGE


class Visitor:
    """A walker over one text's syntax tree, which records the commands in the shared `ParseState`."""

    def __init__(
        self,
        code: str,
        state: ParseState,
        scope: Scope,
        grammar: Grammar,
        *,
        nested: int = 0,
        outer: CommandBuilder | None = None,
    ) -> None:
        """Create a visitor for code inside `nested` shells. Its commands inherit the wrappers of `outer`."""
        self.state = state
        self.scope = scope
        self.grammar = grammar
        self.nested = nested
        self.outer = outer or CommandBuilder()
        self.sure = True  # cleared while the expansion of a word is only likely
        self.value_sources: dict[IndexRange, None] = {}  # commands that printed the variables used so far
        self.unknown_variables: dict[str, None] = {}  # names of those used so far whose value is unknown
        self.ambiguous_variables: dict[str, VariableValue] = {}  # those used so far that may have another value
        self.conditional_changes: dict[str, VariableValue | None] = {}  # variables set after `&&`, with old values
        self.code = code

    def stdin_of(self, command: CommandBuilder) -> Stdin:
        """Return what a command reads: its own input, or the shell's input."""
        return command.stdin or self.scope.stdin

    def add_value_sources(self, sources: Iterable[IndexRange]) -> None:
        """Note the commands whose output is in the words being expanded: `curl` for `$x` after `x=$(curl u)`."""
        for source in sources:
            if len(self.value_sources) < VALUE_SOURCES_MAX:
                self.value_sources[source] = None

    def take_value_sources(self, before: dict[IndexRange, None]) -> tuple[IndexRange, ...]:
        """End a nested collection, and return the ranges of the commands whose output its variables held.

        The caller began it by saving `value_sources` as `before` and emptying it. This restores `before`, and adds the
        new ranges to it.
        """
        sources = self.value_sources
        self.value_sources = before
        self.add_value_sources(sources)
        return tuple(sources)

    @contextmanager
    def collect_ambiguous(self) -> Iterator[dict[str, VariableValue]]:
        """Collect the variables used in this block that have several possible values, as after `D=a; x && D=b`."""
        before = self.ambiguous_variables
        self.ambiguous_variables = {}
        yield self.ambiguous_variables
        self.ambiguous_variables = before

    def visit_script(self) -> None:
        """Parse this visitor's code and record its commands, even after a syntax error or at the work limit."""
        tree = parse_bash(self.code, self.state.parser_work)
        self.state.parser_work = tree.work
        if tree.work > PARSER_WORK_MAX:
            self.state.mark_partial("it is too complex")
        elif tree.error:
            self.state.mark_uncertain(f"it cannot be parsed ({tree.error})", DoubtKind.SYNTAX)
        self.visit_statements(tree.statements)

    def visit_statement(self, node: Statement) -> bool:
        """Visit a statement, or return False if the line has reached a limit."""
        if self.state.depth > DEPTH_MAX:
            self.state.mark_partial("it is nested too deeply")
        if self.state.exceeds_step_limit() or self.state.depth > DEPTH_MAX:
            return False
        self.state.depth += 1
        self.grammar.statements[type(node)](self, node)
        self.state.depth -= 1
        return True

    def visit_statements(self, statements: Iterable[Statement]) -> None:
        """Visit statements up to the work limit. After each, allow for assignments that its `&&` may have skipped."""
        # Set the enclosing list's changes aside: inside the group of `v=a && { b; $v; }`, `v` is certain.
        outer = self.conditional_changes
        self.conditional_changes = {}
        for statement in statements:
            if not self.visit_statement(statement):
                break
            if self.conditional_changes:
                self.mark_changes_uncertain()
        self.conditional_changes = outer

    def expand_parts(self, parts: Iterable[WordPart]) -> str:
        """Visit the commands in the parts of a word. Return its text, with quoted special characters marked."""
        texts = []
        for part in parts:
            if self.state.exceeds_step_limit():
                return UNKNOWN
            if isinstance(part, LiteralText):
                texts.append(mark_quoted(part.text) if part.is_quoted else part.text)
            else:
                texts.append(self.grammar.expansions[type(part)](self, part))
        return "".join(texts)

    def mark_unquoted(self, value: str) -> str:
        """Mark the result of an unquoted expansion: it is split and globbed, but its braces are not expanded."""
        if self.scope.splits:
            return mark_braces(value)
        self.sure = False
        separators = self.scope.value("IFS")
        return mark_separators(value, separators.text if separators.sure else f"{separators.text} \t\n")

    def mark_changes_uncertain(self) -> None:
        """Mark variables that were set after `&&` as uncertain, because the list may have stopped before."""
        for name, before in self.conditional_changes.items():
            if self.scope.variables.get(name) != before:
                self.scope.variables[name] = self.scope.variables.get(name, UNKNOWN_VALUE).or_earlier(before)
        self.conditional_changes.clear()

    @contextmanager
    def conditional_branch(self, *, whole: bool = False, runs: bool = False) -> Iterator[None]:
        """Visit code that may be skipped or stop early: variables set in it become uncertain and keep earlier values.

        With `whole`, the code runs completely or not at all, so a variable has either its old or its new value. With
        `runs`, the code always starts, so the earlier values are dropped.
        """
        before = dict(self.scope.variables)
        yield
        variables = self.scope.variables
        for name, value in variables.items():
            if before.get(name) != value:
                merged = value if runs else value.or_earlier(before.get(name))
                variables[name] = merged if whole else merged.as_uncertain

    @contextmanager
    def inside_directory(self, directory: str | None) -> Iterator[None]:
        """Run the block in another directory. With None, the block may change the directory of later commands."""
        if directory is None:
            yield
            return
        before = self.scope.directory
        self.scope.directory = resolve_directory(before, directory)
        yield
        self.scope.directory = before

    def subshell(self) -> _Subshell:
        """Return a context whose changes of variables and directory end with it."""
        return _Subshell(self)

    def run_traps(self, *, at_exit: bool) -> None:
        """Visit the code of traps with the current values: all at the end of a shell, some after each command."""
        traps = self.scope.traps
        if not traps:
            return
        self.scope.traps = ()  # so that a trap's own commands do not trigger it again
        for trap in traps:
            if at_exit or trap.runs_after_commands:
                trap.run(self)
        self.scope.traps = traps


class ScriptVisitor(Visitor):
    """A visitor of a script file, which records the line of each command."""

    name = ""  # of the file

    @cached_property
    def _lines(self) -> list[str]:
        return self.code.split("\n")

    def visit_statement(self, node: Statement) -> bool:
        """Visit a statement. One without a position belongs to the line of the statement around it."""
        start = start_of(node)
        if start < 0:
            return super().visit_statement(node)
        index = self.code.count("\n", 0, start)
        with self.state.at_origin(ScriptLine(self.name, index + 1, self._lines[index])):
            return super().visit_statement(node)


class _Subshell:
    """A context manager that gives a block its own copy of the scope.

    It is entered for each stage of a pipeline, and `contextmanager` would take three times as long.
    """

    def __init__(self, visitor: Visitor) -> None:
        self.visitor = visitor
        self.before = visitor.scope
        self.changes_before = visitor.conditional_changes

    def __enter__(self) -> None:
        self.visitor.scope = self.before.copy()
        self.visitor.conditional_changes = {}

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        if error is None:
            self.visitor.run_traps(at_exit=True)
            self.visitor.scope = self.before
            self.visitor.conditional_changes = self.changes_before
