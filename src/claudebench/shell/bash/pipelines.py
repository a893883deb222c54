"""Lists and pipelines, with their redirections.

tree-sitter attaches some redirections and operators to the wrong node. The functions here restore the order of bash.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.shell.bash.commands import follow_command, visit_simple_command
from claudebench.shell.bash.redirects import REDIRECTS, add_redirect
from claudebench.shell.bash.stdout import piped_input
from claudebench.shell.bash.written_files import note_output
from claudebench.shell.command_builder import CommandBuilder
from claudebench.shell.model import resolve_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from tree_sitter import Node

    from claudebench.shell.scope import VariableValue
    from claudebench.shell.visitor import Visitor

    Member = tuple[Node | None, Sequence[Node]]  # a statement and its redirections


def visit_list(visitor: Visitor, node: Node, redirects: Sequence[Node] = ()) -> None:
    """Visit a list. Its redirections belong to its last command."""
    _visit_list(visitor, node, partial(_visit_list_item, visitor, node.named_children[-1], redirects))


def _visit_list(visitor: Visitor, node: Node, visit_last: Callable[[], None]) -> None:
    operator = ""
    last = node.named_children[-1]
    for child in node.children:
        if child.is_named:
            visit = visit_last if child == last else partial(_visit_list_item, visitor, child, ())
            visit_list_member(visitor, operator, visit)
        else:
            operator = child.type


def visit_list_member(visitor: Visitor, operator: str, member: Callable[[], None]) -> None:
    if operator == "||":
        visitor.mark_changes_uncertain()
        with visitor.conditional_branch(whole=True):
            _visit_after_failure(visitor, member)
    elif operator == "&&":
        before = dict(visitor.scope.variables)
        member()
        if visitor.scope.variables != before:
            _note_changes(visitor, before)
    else:
        member()


def _visit_after_failure(visitor: Visitor, member: Callable[[], None]) -> None:
    """Visit what runs if the command before it has failed. If that was `cd`, the directory is still the former one."""
    after = visitor.scope.directory
    last = visitor.state.commands[-1] if visitor.state.commands else None
    if last is None or last.program != "cd" or after != resolve_directory(last.directory, last.words[-1]):
        member()
        return
    visitor.scope.directory = last.directory
    member()
    if visitor.scope.directory == last.directory:
        visitor.scope.directory = after


def _visit_list_item(visitor: Visitor, node: Node, redirects: Sequence[Node]) -> None:
    if redirects:
        _visit_with_redirects(visitor, node, redirects)
    else:
        _visit_member(visitor, node, ())


def _note_changes(visitor: Visitor, before: dict[str, VariableValue]) -> None:
    changed = {name for name, value in visitor.scope.variables.items() if before.get(name) != value}
    for name in changed:
        earlier, value = visitor.conditional_changes.get(name), before.get(name)
        visitor.conditional_changes[name] = value.or_earlier(earlier) if earlier and value else value


def visit_pipeline(visitor: Visitor, node: Node) -> None:
    for child in node.named_children:
        if child.type == "comment":
            visitor.grammar.statements["comment"](visitor, child)
    _visit_pipeline_members(visitor, node, ())


def _visit_pipeline_members(visitor: Visitor, node: Node, redirects: Sequence[Node]) -> None:
    """Visit a pipeline. `a | b && c` may be parsed as `a | (b && c)`; `c` is then visited after the pipeline."""
    members = [child for child in node.named_children if child.type != "comment"]
    following: list[tuple[str, Node]] = []
    while members[-1].type in ("list", "pipeline"):
        last = members.pop()
        if last.type == "list":
            operator = next((child.type for child in last.children if not child.is_named), "")
            following.insert(0, (operator, last.named_children[-1]))
        members += last.named_children[:-1] if last.type == "list" else last.named_children
    _visit_from_list(visitor, members, () if following else redirects)
    for index, (operator, child) in enumerate(following, 1):
        own_redirects = redirects if index == len(following) else ()
        visit_list_member(visitor, operator, partial(_visit_list_item, visitor, child, own_redirects))


def _visit_from_list(visitor: Visitor, members: Sequence[Node], redirects: Sequence[Node]) -> None:
    """Visit the members of a pipeline. `a && b >x | c` may be parsed as `(a && b >x) | c`; `a` is visited before it."""
    first, *others = members
    body = first.named_children[0] if first.type == "redirected_statement" else first
    if body.type != "list" or not others:
        _visit_with_heredocs(visitor, [(child, ()) for child in members[:-1]], members[-1], redirects)
        return
    own_redirects = [child for child in first.children if child.type in REDIRECTS]
    last = body.named_children[-1]
    *piped, redirected = last.named_children if last.type == "pipeline" else [last]
    before: list[Member] = [(child, ()) for child in piped]
    before += [(redirected, own_redirects), *((child, ()) for child in others[:-1])]
    _visit_list(visitor, body, partial(_visit_with_heredocs, visitor, before, others[-1], redirects))


def visit_redirected(visitor: Visitor, node: Node) -> None:
    redirects = [child for child in node.children if child.type in REDIRECTS]
    bodies = [child for child in node.named_children if child.type not in REDIRECTS]
    for child in bodies[1:]:
        visitor.visit_statement(child)
    if bodies and bodies[0].type == "list":
        visit_list(visitor, bodies[0], redirects)
    else:
        _visit_with_redirects(visitor, bodies[0] if bodies else None, redirects)


def _visit_with_redirects(visitor: Visitor, body: Node | None, redirects: Sequence[Node]) -> None:
    if body is not None and body.type == "pipeline":
        _visit_pipeline_members(visitor, body, redirects)
    else:
        _visit_with_heredocs(visitor, [], body, redirects)


def _visit_with_heredocs(
    visitor: Visitor, before: Sequence[Member], last: Node | None, redirects: Sequence[Node]
) -> None:
    """Visit a pipeline whose last member is redirected, then the rest of the line after each heredoc operator."""
    members: list[Member] = [*before, (last, redirects)]
    rest: list[Node] = []
    for redirect in redirects:
        if redirect.type == "heredoc_redirect":
            piped, others = _rest_of_heredoc_line(visitor, redirect)
            members += [(child, ()) for child in piped]
            rest += others
    visit_piped(visitor, [partial(_visit_member, visitor, node, own_redirects) for node, own_redirects in members])
    for child in rest:
        visitor.visit_statement(child)


def _rest_of_heredoc_line(visitor: Visitor, heredoc: Node) -> tuple[list[Node], list[Node]]:
    piped: list[Node] = []
    others: list[Node] = []
    for child in heredoc.named_children:
        if child.type == "pipeline":
            piped += child.named_children
        elif child.type in visitor.grammar.statements and child.type not in REDIRECTS and child.type != "comment":
            others.append(child)
    return piped, others


def visit_bare_redirect(visitor: Visitor, node: Node) -> None:
    _visit_compound(visitor, None, [node])


def visit_piped(visitor: Visitor, members: Sequence[Callable[[], None]]) -> None:
    """Visit the members of a pipeline, each with the output of those before it as standard input."""
    if len(members) == 1:
        members[0]()
        return
    commands = visitor.state.commands
    start = begin = len(commands)
    stdin = visitor.scope.stdin
    for index, member in enumerate(members):
        if index:
            stdin = piped_input(commands[begin:], (start, len(commands)))
        begin = len(commands)
        with visitor.subshell():
            visitor.scope.background = True
            visitor.scope.stdin = stdin
            if begin > start:
                visitor.scope.upstream = (start, begin)
            member()


def _visit_member(visitor: Visitor, node: Node | None, redirects: Sequence[Node]) -> None:
    if node is not None and node.type == "command":
        visit_simple_command(visitor, node, redirects)
    elif node is not None and node.type == "negated_command":
        _visit_member(visitor, node.named_children[-1], redirects)
    elif redirects:
        _visit_compound(visitor, node, redirects)
    elif node is not None:
        visitor.visit_statement(node)


def _visit_compound(visitor: Visitor, node: Node | None, redirects: Sequence[Node]) -> None:
    first = len(visitor.state.commands)
    command = CommandBuilder()
    with visitor.collect_ambiguous() as ambiguous:
        for redirect in redirects:
            add_redirect(visitor, redirect, command)
    if ambiguous and command.stdin is not None:  # with another value, it reads another text
        command.stdin = replace(command.stdin, text=None, unknown=True)
    command.substitutions = visitor.state.commands_since(first)
    if node is not None and command.words:
        visitor.state.mark_uncertain("words follow the redirection of a compound command")
    follow_command(visitor, command)
    if node is None:
        return
    before = visitor.scope.stdin
    visitor.scope.stdin = command.stdin or before
    first = len(visitor.state.commands)
    visitor.visit_statement(node)
    visitor.scope.stdin = before
    if command.redirects:
        note_output(visitor.state, command.redirects, visitor.state.commands[first:])
