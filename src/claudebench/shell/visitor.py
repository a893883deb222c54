"""Visits the syntax tree of one text and collects its commands.

Statements contain words, words contain substitutions, and substitutions contain statements. To avoid import cycles,
handlers return to the visitor for nested nodes, and the visitor finds the next handler in the `Grammar` it is given.
"""

from __future__ import annotations

from bisect import bisect_left
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec
from tree_sitter import Node

from claudebench.shell.command_builder import CommandBuilder, Stdin
from claudebench.shell.limits import (
    COMMANDS_MAX,
    DEPTH_MAX,
    LINE_BYTES_MAX,
    NODES_MAX,
    SOURCE_BYTES_MAX,
    STEPS_MAX,
    VALUE_SOURCES_MAX,
)
from claudebench.shell.model import EMPTY_RANGE, UNKNOWN, IndexRange, ShellCommand, WrittenFile, resolve_directory
from claudebench.shell.quoting import mark_braces, mark_separators
from claudebench.shell.scope import UNKNOWN_VALUE, VariableValue
from claudebench.shell.syntax import find_split_words, insert_braces, parse_tree
from claudebench.shell.unparsed import has_escaped_blank, has_lone_escaped_blank, has_substitution

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from claudebench.shell.scope import Scope

_INERT = frozenset({"raw_string", "comment", "ansi_c_string", "`", "$(", "<(", ">(", "heredoc_end", "heredoc_start"})
_PARTS_WITH_COMMANDS = frozenset(
    {"command_substitution", "process_substitution", "string", "expansion", "word", "concatenation"}
)


class WordPartExpander(Protocol):
    """Returns the expanded text of a part of a word, with quoted special characters marked."""

    def __call__(self, visitor: Visitor, node: Node, /, *, quoted: bool) -> str: ...


class Grammar(NamedTuple):
    statements: Mapping[str, Callable[[Visitor, Node], None]]
    word_parts: Mapping[str, WordPartExpander]
    programs: Mapping[str, Callable[[Visitor, CommandBuilder], None]]
    visit_simple_line: Callable[[Visitor], bool]  # returns False if a syntax tree is needed


class ParseState(msgspec.Struct):
    """Results and counters of a line, shared with all scripts nested in it."""

    commands: list[ShellCommand] = []
    uncertain: dict[str, None] = {}
    unchecked: dict[str, None] = {}
    functions: dict[str, list[tuple[Visitor, Node]]] = {}
    visited_functions: set[int] = set()
    nodes: int = 0  # this and the next three are compared with limits
    steps: int = 0
    chars: int = 0
    bytes: int = 0
    aliases: set[str] = set()
    variables_with_attributes: set[str] = set()  # readonly, integer and the like: an assignment may fail or convert
    active_calls: list[tuple[int, tuple[VariableValue, ...]]] = []  # id of the body, arguments
    call_stack: list[str] = []
    depth: int = 0
    files: dict[str, WrittenFile] = {}  # by name, see `written_files`
    active_scripts: list[tuple[str, ...]] = []  # see `follow_written_script`

    def mark_uncertain(self, reason: str) -> None:
        self.uncertain[reason] = None

    def mark_unchecked(self, part: str) -> None:
        """Add a part that runs and was not read to `ShellScript.unchecked`."""
        self.unchecked[part] = None

    @contextmanager
    def unchecked_if_uncertain(self, part: str) -> Iterator[None]:
        """Turn all reasons for uncertainty in this block into one unchecked part.

        If the block exceeds a limit, the rest of the line may still use half of what was left before.
        """
        before, self.uncertain = self.uncertain, {}
        steps, nodes, size = self.steps, self.nodes, self.bytes
        yield
        if self.uncertain:
            self.mark_unchecked(part)
            self.steps = min(self.steps, (steps + STEPS_MAX) // 2)
            self.nodes = min(self.nodes, (nodes + NODES_MAX) // 2)
            self.bytes = min(self.bytes, (size + SOURCE_BYTES_MAX - LINE_BYTES_MAX) // 2)
        self.uncertain = before

    def exceeds_step_limit(self) -> bool:
        self.steps += 1
        if self.steps <= STEPS_MAX:
            return False
        self.mark_uncertain("it is too complex")
        return True

    def commands_since(self, first: int) -> IndexRange:
        return (first, len(self.commands)) if len(self.commands) > first else EMPTY_RANGE


class Visitor:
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
        """`nested` counts the shells around the text. Its commands inherit the wrappers and sources of `outer`."""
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
        self.source = b""  # this and the next four are set when a syntax tree is needed
        self.is_ascii = self.is_multiline = self.has_escaped_blank = self.has_braces = False
        self.inserted: list[int] = []  # positions of braces that the text did not have

    def _read(self, source: bytes) -> None:
        self.source = source
        self.is_ascii = source.isascii()
        self.has_escaped_blank = has_escaped_blank(source)
        self.is_multiline = b"\n" in source
        self.has_braces = b"{" in source or b"}" in source
        self.code = source.decode("utf-8", "surrogatepass")

    def original_offset(self, offset: int) -> int:
        """Return the position in the text as it was written."""
        return offset - bisect_left(self.inserted, offset)

    def text(self, node: Node) -> str:
        if self.is_ascii:
            return self.code[node.start_byte : node.end_byte]
        return self.source[node.start_byte : node.end_byte].decode("utf-8", "surrogatepass")

    def stdin_of(self, command: CommandBuilder) -> Stdin:
        """Return what a command reads: its own input, or that of the shell."""
        return command.stdin or self.scope.stdin

    def add_value_sources(self, sources: Iterable[IndexRange]) -> None:
        for source in sources:
            if len(self.value_sources) < VALUE_SOURCES_MAX:
                self.value_sources[source] = None

    def take_value_sources(self, before: dict[IndexRange, None]) -> tuple[IndexRange, ...]:
        """Return the sources collected so far. Restore the collection `before` and add them to it."""
        sources, self.value_sources = self.value_sources, before
        self.add_value_sources(sources)
        return tuple(sources)

    @contextmanager
    def collect_ambiguous(self) -> Iterator[dict[str, VariableValue]]:
        """Collect the variables used in this block that may have another value."""
        before, self.ambiguous_variables = self.ambiguous_variables, {}
        yield self.ambiguous_variables
        self.ambiguous_variables = before

    def visit_script(self) -> None:
        if not self.grammar.visit_simple_line(self):
            self._visit_tree()

    def _visit_tree(self) -> None:
        self._read(self.code.encode("utf-8", "surrogatepass"))
        root = parse_tree(self.source)
        if root is not None and (positions := find_split_words(self.source, root)):
            self._read(insert_braces(self.source, positions))
            self.inserted = [position + count for count, position in enumerate(positions)]
            root = parse_tree(self.source)
        if root is None:
            self.state.mark_uncertain("it takes too long to parse")
            return
        if self.has_escaped_blank and has_lone_escaped_blank(self.source):
            self.state.mark_uncertain("a word begins with an escaped space")
        if root.has_error:
            self.state.mark_uncertain("it cannot be parsed")
        self.state.nodes += root.descendant_count
        if self.state.nodes > NODES_MAX:
            self.state.mark_uncertain("it is too complex")
        else:
            self.visit_statement(root)

    def visit_statement(self, node: Node) -> None:
        handle = self.grammar.statements.get(node.type)
        if handle is None:
            self.state.mark_uncertain(f"it contains an unsupported construct ({node.type})")
            self.find_commands(node)
            return
        if self.state.depth > DEPTH_MAX or len(self.state.commands) > COMMANDS_MAX:
            self.state.mark_uncertain("it is nested too deeply or runs too many commands")
            return
        if self.state.exceeds_step_limit():
            return
        self.state.depth += 1
        handle(self, node)
        self.state.depth -= 1

    def visit_statements(self, node: Node) -> None:
        children = node.children
        for index, child in enumerate(children):
            if len(self.state.commands) > COMMANDS_MAX:
                self.state.mark_uncertain("it is nested too deeply or runs too many commands")
                return
            if child.is_named:
                if index + 1 < len(children) and children[index + 1].type == "&":
                    self._visit_in_background(child)
                else:
                    self.visit_statement(child)
                if self.conditional_changes:
                    self.mark_changes_uncertain()
            elif child.is_missing:
                self._report_missing(child)

    def _visit_in_background(self, node: Node) -> None:
        with self.subshell():
            self.scope.background = True
            self.visit_statement(node)

    def expand_part(self, node: Node, *, quoted: bool) -> str:
        if self.state.exceeds_step_limit():
            return UNKNOWN
        handle = self.grammar.word_parts.get(node.type)
        if handle is None:
            self.find_commands(node)
            if node.is_named or node.is_missing:
                self.state.mark_uncertain(f"it contains an unsupported construct ({node.type})")
            return UNKNOWN
        return handle(self, node, quoted=quoted)

    def find_commands(self, node: Node) -> None:
        """Find commands in a node whose own value is not needed."""
        if node.type in _PARTS_WITH_COMMANDS:
            self.expand_part(node, quoted=True)
        elif node.type == "ERROR":
            self.visit_error(node)
        elif node.type in self.grammar.statements:
            self.visit_statement(node)
        elif node.child_count == 0:
            self._check_leaf(node)
        else:
            for child in node.children:
                self.find_commands(child)

    def find_commands_in_children(self, *nodes: Node) -> None:
        for node in nodes:
            for child in node.children or [node]:
                self.find_commands(child)

    def visit_error(self, node: Node) -> None:
        self.state.mark_uncertain("it cannot be parsed")
        for child in node.named_children:
            self.visit_part(child)

    def visit_part(self, node: Node) -> None:
        if node.type in self.grammar.statements:
            self.visit_statement(node)
        else:
            self.find_commands(node)

    def _check_leaf(self, node: Node) -> None:
        if node.is_missing:
            self._report_missing(node)
        elif node.type not in _INERT and has_substitution(self.text(node)):
            self.state.mark_uncertain("it contains a substitution that cannot be parsed")

    def _report_missing(self, node: Node) -> None:
        self.state.mark_uncertain(f"it is incomplete: {node.type} is missing")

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
        """Make variables uncertain that are set in this block, and keep their earlier values.

        With `whole`, the block runs to its end or not at all, so all values are known. With `runs`, it begins in any
        case, so the earlier values are gone.
        """
        before = dict(self.scope.variables)
        yield
        now = self.scope.variables
        for name, value in now.items():
            if before.get(name) != value:
                either = value if runs else value.or_earlier(before.get(name))
                now[name] = either if whole else either.as_uncertain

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
        self.scope.traps = ()
        for trap in traps:
            if at_exit or trap.runs_after_commands:
                trap.run(self)
        self.scope.traps = traps


class _Subshell:
    """A class, because it is entered for each member of a pipeline, and `contextmanager` takes three times as long."""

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
