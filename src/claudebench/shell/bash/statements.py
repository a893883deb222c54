"""Compound statements: `if`, `case`, loops, groups, subshells and tests.

A variable that is set in a branch is uncertain afterwards, because the branch may not run.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.shell.bash.alternatives import each_alternative
from claudebench.shell.bash.arrays import arguments
from claudebench.shell.bash.words import expand_word
from claudebench.shell.command_builder import ExpandedWord, substitutions_of
from claudebench.shell.limits import LOOP_VALUES_MAX
from claudebench.shell.model import UNKNOWN, UNKNOWN_NONEMPTY
from claudebench.shell.scope import UNKNOWN_VALUE
from claudebench.shell.unparsed import begins_comment, has_adjacent_words, spans_lines

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tree_sitter import Node

    from claudebench.shell.scope import VariableValue
    from claudebench.shell.visitor import Visitor

_EXPRESSIONS = frozenset(
    {"binary_expression", "unary_expression", "ternary_expression", "postfix_expression", "parenthesized_expression"}
)
_IN_TEST = frozenset({"[", "]", "=", "==", "!=", "=~", "!"})
_AFTER_BRACE = (b" ", b"\t", b"\n", b"(", b"\\")  # `{a` is an ordinary word
_CONSUMED = ("", ())
_EXIT = re.compile(r"exit( \d+)?")
_QUOTED_SUBSCRIPT = re.compile(r"\w\[[^\]\s]*(\$\(|`)")


def visit_comment(visitor: Visitor, node: Node) -> None:
    if not begins_comment(visitor.source, node.start_byte):
        visitor.state.mark_uncertain("the start of a comment is unclear")


def visit_test(visitor: Visitor, node: Node) -> None:
    visitor.find_commands_in_children(node)
    if node.children[0].type == "[" and _may_end_inside(visitor, node):
        visitor.state.mark_uncertain("the end of a [ test is unclear")
    if _QUOTED_SUBSCRIPT.search(visitor.text(node)[2:]):
        visitor.state.mark_uncertain("an array subscript contains a quoted substitution")


def _may_end_inside(visitor: Visitor, node: Node) -> bool:
    """`[` is an ordinary command, so bash ends it at a shell operator or at the end of a line. tree-sitter does not."""
    return (visitor.is_multiline and spans_lines(visitor.source, node)) or any(
        _may_end_inside(visitor, child)
        if child.type in _EXPRESSIONS
        else not (child.is_named or child.type in _IN_TEST)
        for child in node.children
    )


def visit_compound(visitor: Visitor, node: Node) -> None:
    if node.children and node.children[0].type == "((":
        visitor.find_commands_in_children(node)
        return
    if visitor.source[node.start_byte + 1 : node.start_byte + 2] not in _AFTER_BRACE:
        visitor.state.mark_uncertain("a command contains an unquoted brace")
    visitor.visit_statements(node)


def visit_negated(visitor: Visitor, node: Node) -> None:
    for child in node.named_children:
        visitor.visit_statement(child)


def visit_subshell(visitor: Visitor, node: Node) -> None:
    with visitor.subshell():
        visitor.visit_statements(node)


def visit_conditional(visitor: Visitor, node: Node) -> None:
    with visitor.conditional_branch():
        for child in node.named_children:
            visitor.visit_part(child)
            visitor.mark_changes_uncertain()


def visit_if(visitor: Visitor, node: Node) -> None:
    """Visit each branch with the variables and the directory from before it."""
    scope = visitor.scope
    start, directory = dict(scope.variables), scope.directory
    ends: list[dict[str, VariableValue]] = []
    directories: list[str] = []
    clauses = [child for child in node.children if child.type in ("elif_clause", "else_clause")]
    for clause in (node, *clauses):
        scope.variables, scope.directory = dict(start), directory
        for child in clause.children:
            if child.type == "then":
                start, directory = dict(scope.variables), scope.directory
            elif child.is_named and child not in clauses:
                visitor.visit_part(child)
                visitor.mark_changes_uncertain()
        last = [child for child in clause.named_children if child not in clauses][-1:]
        if not last or not _EXIT.fullmatch(visitor.text(last[0])):
            ends.append(scope.variables)
            directories.append(scope.directory)
    if not clauses or clauses[-1].type != "else_clause":
        ends.append(start)
    scope.variables = _merge_branches(ends or [scope.variables])
    scope.directory = next((each for each in directories if each != directory), directory)


def visit_case(visitor: Visitor, node: Node) -> None:
    """Visit each branch with the variables and the directory from before it."""
    items = [child for child in node.named_children if child.type == "case_item"]
    if any(item.children[-1].type in (";&", ";;&") for item in items):
        visit_conditional(visitor, node)
        return
    for child in node.named_children:
        if child.type != "case_item":
            visitor.visit_part(child)
    scope = visitor.scope
    start, directory = scope.variables, scope.directory
    ends: list[dict[str, VariableValue]] = []
    for item in items:
        scope.variables, scope.directory = dict(start), directory
        visitor.visit_statement(item)
        ends.append(scope.variables)
    matches_all = bool(items) and visitor.text(items[-1]).lstrip("( ").startswith("*)")
    scope.variables = _merge_branches(ends if matches_all else [*ends, start])


def _merge_branches(branches: Sequence[dict[str, VariableValue]]) -> dict[str, VariableValue]:
    """Return the variables after one of several branches. One that a branch does not set is uncertain."""
    merged = dict(branches[0])
    for variables in branches[1:]:
        for name in merged.keys() | variables.keys():
            value, before = variables.get(name), merged.get(name)
            if value != before:
                merged[name] = value.or_earlier(before) if value else (before or UNKNOWN_VALUE).as_uncertain
    return merged


def visit_case_item(visitor: Visitor, node: Node) -> None:
    body = False
    for child in node.children:
        if child.type == ")":
            body = True
        elif child.is_named and body:
            visitor.visit_statement(child)
            visitor.mark_changes_uncertain()
        elif child.is_named:
            visitor.find_commands(child)


def visit_loop(visitor: Visitor, node: Node) -> None:
    """Visit the loop again while it consumes input or arguments, with `read` or `shift`."""
    visitor.scope.mark_mentioned_uncertain(visitor.text(node))
    for _ in range(LOOP_VALUES_MAX):
        before, files = visitor.scope.remaining_input(), set(visitor.state.files)
        visit_conditional(visitor, node)
        after = visitor.scope.remaining_input()
        if all(new == old or new in _CONSUMED for old, new in zip(before, after, strict=True)):
            if _runs_what_it_writes(visitor, node, files):
                visit_conditional(visitor, node)
            return
    visitor.state.mark_uncertain("a loop has too many iterations")


def _runs_what_it_writes(visitor: Visitor, node: Node, files: set[str]) -> bool:
    """Whether a loop wrote a file that an earlier line of it may run in the next iteration."""
    new = visitor.state.files.keys() - files
    return bool(new) and any(visitor.text(node).count(name) > 1 for name in new)


def visit_for(visitor: Visitor, node: Node) -> None:
    visitor.scope.mark_mentioned_uncertain(visitor.text(node))
    names = [child for child in node.named_children if child.type == "variable_name"]
    bodies = [child for child in node.named_children if child.type == "do_group"]
    words = [child for child in node.named_children if child.type not in ("variable_name", "do_group")]
    if has_adjacent_words(words):
        visitor.state.mark_uncertain("the end of a word is unclear")
    before, visitor.value_sources = visitor.value_sources, {}
    with visitor.collect_ambiguous() as ambiguous:
        values = [value for word in words for value in expand_word(visitor, word)] if words else arguments(visitor)
    for _ in each_alternative(visitor, ambiguous) if ambiguous else ():
        values += [value for word in words for value in expand_word(visitor, word)]
    list_sources = visitor.take_value_sources(before)
    if not values or len(values) > LOOP_VALUES_MAX:
        if values:
            visitor.state.mark_uncertain("a loop has too many values")
        values = [ExpandedWord(UNKNOWN, sure=False)]
    name = visitor.text(names[0]) if names else ""
    with visitor.conditional_branch(runs=all(value.sure for value in values)):
        for value in values:
            text = value.text.replace(UNKNOWN, UNKNOWN_NONEMPTY)
            visitor.scope.assign(name, text, sure=value.sure, sources=list_sources + substitutions_of([value]))
            for body in bodies:
                visitor.visit_statement(body)
