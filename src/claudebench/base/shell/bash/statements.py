"""Compound statements: `if`, `case`, loops, groups, subshells and tests.

A variable that is set in a branch is uncertain afterwards, because the branch may not run.
"""

from __future__ import annotations

import re
from contextlib import nullcontext
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.alternatives import each_alternative
from claudebench.base.shell.bash.arrays import arguments
from claudebench.base.shell.bash.commands import follow_command
from claudebench.base.shell.bash.words import expand_unsplit, expand_word
from claudebench.base.shell.command_builder import CommandBuilder, ExpandedWord, substitutions_of
from claudebench.base.shell.limits import LOOP_VALUES_MAX
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY
from claudebench.base.shell.scope import UNKNOWN_VALUE
from claudebench.base.shell.syntax.nodes import SimpleCommand

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.shell.scope import VariableValue
    from claudebench.base.shell.syntax.nodes import (
        CaseItem,
        CaseStatement,
        ConditionalExpression,
        ForLoop,
        IfStatement,
        Statement,
        StatementGroup,
        WhileLoop,
    )
    from claudebench.base.shell.visitor import Visitor

_PLAIN_WORD = re.compile(r"[\w:-]+")
_CONSUMED = ("", ())  # standard input and the arguments when nothing is left of them


def visit_conditional(visitor: Visitor, node: ConditionalExpression) -> None:
    """Record `[[` as `[`, so that rules know which files the line has tested."""
    words = [expand_unsplit(visitor, word) for word in node.words]
    command = CommandBuilder([ExpandedWord("["), *words], wrappers=visitor.outer.wrappers)
    follow_command(visitor, command)


def visit_group(visitor: Visitor, node: StatementGroup) -> None:
    with visitor.subshell() if node.is_subshell else nullcontext():
        visitor.visit_statements(node.statements)


def _visit_branch(visitor: Visitor, statements: Sequence[Statement]) -> None:
    """Visit statements that may not run, so that the variables that they set become uncertain."""
    with visitor.conditional_branch():
        visitor.visit_statements(statements)


def visit_if(visitor: Visitor, node: IfStatement) -> None:
    """Visit each branch with the variables and the directory from before it."""
    scope = visitor.scope
    variables_before = dict(scope.variables)
    directory = scope.directory
    outcomes: list[dict[str, VariableValue]] = []
    directories: list[str] = []
    for condition, body in node.branches:
        scope.variables = dict(variables_before)
        scope.directory = directory
        visitor.visit_statements(condition)
        variables_before = dict(scope.variables)
        directory = scope.directory
        visitor.visit_statements(body)
        if not _exits(body):
            outcomes.append(scope.variables)
            directories.append(scope.directory)
    last_condition, _ = node.branches[-1]
    if last_condition:  # there is no `else`, so it is possible that no branch runs
        outcomes.append(variables_before)
    scope.variables = _merge_branches(outcomes or [scope.variables])
    # If a branch changes the directory, assume that the first such branch runs.
    scope.directory = next((changed for changed in directories if changed != directory), directory)


def _exits(statements: Sequence[Statement]) -> bool:
    """Whether the last statement is a plain `exit`."""
    match statements[-1:]:
        case [SimpleCommand(assignments=[], words=[name, *status], redirections=[])]:
            return name.literal == "exit" and len(status) <= 1
    return False


def visit_case(visitor: Visitor, node: CaseStatement) -> None:
    """Visit each branch with the variables and the directory from before it."""
    with visitor.collect_ambiguous() as ambiguous:
        subject = expand_unsplit(visitor, node.word)
    # Expand the patterns only to record the commands that they run.
    for pattern in (pattern for item in node.items for pattern in item.patterns):
        expand_unsplit(visitor, pattern)
    if any(item.falls_through for item in node.items):
        _visit_branch(visitor, [statement for item in node.items for statement in item.statements])
        return
    scope = visitor.scope
    variables_before = scope.variables
    directory = scope.directory
    outcomes: list[dict[str, VariableValue]] = []
    # A script with subcommands is judged by the one that is called: `dev.sh start` does not run `reset)`.
    is_decided = visitor.state.find_scripts and subject.sure and not ambiguous
    for item in node.items:
        if is_decided and not _may_match(item, subject.text):
            continue
        scope.variables = dict(variables_before)
        scope.directory = directory
        visitor.visit_statements(item.statements)
        outcomes.append(scope.variables)
    # Without a final `*)`, possibly no branch runs, and the variables keep their earlier values.
    last_pattern = node.items[-1].patterns[0] if node.items else None
    matches_all = last_pattern is not None and last_pattern.literal == "*" and not last_pattern.parts[0].is_quoted
    scope.variables = _merge_branches(outcomes if matches_all else [*outcomes, variables_before])


def _may_match(item: CaseItem, text: str) -> bool:
    """Whether a branch of `case` may be chosen. Only patterns that are plain words are compared."""
    return any(pattern.literal == text or not _PLAIN_WORD.fullmatch(pattern.literal or "") for pattern in item.patterns)


def _merge_branches(branches: Sequence[dict[str, VariableValue]]) -> dict[str, VariableValue]:
    """Return the variables after one of several branches. One that a branch does not set is uncertain."""
    merged = dict(branches[0])
    for variables in branches[1:]:
        for name in merged.keys() | variables.keys():
            value = variables.get(name)
            before = merged.get(name)
            if value == before:
                continue
            if value:
                merged[name] = value.or_earlier(before)
            else:
                merged[name] = (before or UNKNOWN_VALUE).as_uncertain
    return merged


def visit_loop(visitor: Visitor, node: WhileLoop) -> None:
    """Visit the loop again while it consumes input or arguments, with `read` or `shift`."""
    visitor.scope.mark_mentioned_uncertain(node.source)
    for _ in range(LOOP_VALUES_MAX):
        before = visitor.scope.remaining_input()
        files = set(visitor.state.files)
        _visit_branch(visitor, node.statements)
        after = visitor.scope.remaining_input()
        if all(new == old or new in _CONSUMED for old, new in zip(before, after, strict=True)):
            if _runs_what_it_writes(visitor, node, files):
                _visit_branch(visitor, node.statements)
            return
    visitor.state.mark_uncertain("a loop has too many iterations")


def _runs_what_it_writes(visitor: Visitor, node: WhileLoop, files: set[str]) -> bool:
    """Whether a loop wrote a file that an earlier line of it may run in the next iteration.

    `files` are the names written before this iteration. A new name that occurs twice in the loop is taken as such a
    file.
    """
    new = visitor.state.files.keys() - files
    return bool(new) and any(node.source.count(name) > 1 for name in new)


def visit_for(visitor: Visitor, node: ForLoop) -> None:
    """Visit the body of a `for` loop once for each value that its variable may take."""
    # An earlier iteration may have changed any variable that the body sets.
    visitor.scope.mark_mentioned_uncertain(node.source)
    words = node.words or []
    # While expanding the list, collect the commands whose output it contains.
    outer_sources = visitor.value_sources
    visitor.value_sources = {}
    with visitor.collect_ambiguous() as ambiguous:
        values = [value for word in words for value in expand_word(visitor, word)] if words else arguments(visitor)
    if ambiguous:
        for _ in each_alternative(visitor, ambiguous):
            values += [value for word in words for value in expand_word(visitor, word)]
    list_sources = visitor.take_value_sources(outer_sources)
    values = values or [ExpandedWord(UNKNOWN, sure=False)]
    with visitor.conditional_branch(runs=all(value.sure for value in values)):
        for value in values:
            text = value.text.replace(UNKNOWN, UNKNOWN_NONEMPTY)
            visitor.scope.assign(node.name, text, sure=value.sure, sources=list_sources + substitutions_of([value]))
            visitor.visit_statements(node.statements)
