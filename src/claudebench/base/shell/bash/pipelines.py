"""Lists, pipelines, background jobs, and the redirections of compound commands."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.shell.bash.commands import follow_command
from claudebench.base.shell.bash.redirects import add_redirect
from claudebench.base.shell.bash.stdout import piped_input
from claudebench.base.shell.bash.written_files import note_output
from claudebench.base.shell.command_builder import CommandBuilder, Stdin
from claudebench.base.shell.model import resolve_directory

if TYPE_CHECKING:
    from claudebench.base.shell.scope import VariableValue
    from claudebench.base.shell.syntax.nodes import (
        AndOrList,
        BackgroundJob,
        RedirectedStatement,
        ShellPipeline,
        Statement,
    )
    from claudebench.base.shell.visitor import Visitor


def visit_list(visitor: Visitor, node: AndOrList) -> None:
    """Visit commands joined by `&&` and `||`, tracking the assignments that may be skipped."""
    for operator, command in node.commands:
        if operator == "||":
            visitor.mark_changes_uncertain()
            with visitor.conditional_branch(whole=True):
                _visit_after_failure(visitor, command)
            continue
        before = dict(visitor.scope.variables)
        visitor.visit_statement(command)
        if operator and visitor.scope.variables != before:
            _record_conditional_changes(visitor, before)


def _visit_after_failure(visitor: Visitor, command: Statement) -> None:
    """Visit the statement after `||`. If the failed command was `cd`, it runs in the previous directory."""
    cd_target = visitor.scope.directory
    last = visitor.state.commands[-1] if visitor.state.commands else None
    if last is None or last.program != "cd" or cd_target != resolve_directory(last.directory, last.words[-1]):
        visitor.visit_statement(command)
        return
    visitor.scope.directory = last.directory
    visitor.visit_statement(command)
    if visitor.scope.directory == last.directory:
        visitor.scope.directory = cd_target


def _record_conditional_changes(visitor: Visitor, before: dict[str, VariableValue]) -> None:
    """Remember the previous values of variables set after `&&`. They still apply if the list stops early.

    After `v=a; test -f x && v=b`, for example, `v` can be `a` or `b`.
    """
    changed = {name for name, value in visitor.scope.variables.items() if before.get(name) != value}
    for name in changed:
        earlier = visitor.conditional_changes.get(name)
        value = before.get(name)
        visitor.conditional_changes[name] = value.or_earlier(earlier) if earlier and value else value


def visit_pipeline(visitor: Visitor, node: ShellPipeline) -> None:
    """Visit the stages of a pipeline, each with the output of those before it as standard input."""
    commands = visitor.state.commands
    pipeline_start = len(commands)
    stage_start = pipeline_start
    stdin = visitor.scope.stdin
    for index, stage in enumerate(node.stages):
        if index:
            stdin = piped_input(commands[stage_start:], (pipeline_start, len(commands)))
        stage_start = len(commands)
        with visitor.subshell():
            visitor.scope.background = True
            visitor.scope.stdin = stdin
            if stage_start > pipeline_start:
                visitor.scope.upstream = (pipeline_start, stage_start)
            visitor.visit_statement(stage)


def visit_background_job(visitor: Visitor, node: BackgroundJob) -> None:
    """Visit `command &` or `coproc command` in a subshell. A coprocess reads input that the line does not show."""
    visitor.state.has_background_job = True
    with visitor.subshell():
        visitor.scope.background = True
        if node.is_coprocess:
            visitor.scope.stdin = Stdin(unknown=True)
        visitor.visit_statement(node.statement)


def visit_redirected(visitor: Visitor, node: RedirectedStatement) -> None:
    """Visit a statement such as `{ a; b; } > file`. Its redirections are recorded as a command without words."""
    first = len(visitor.state.commands)
    # "{" distinguishes this from a bare `> file`, which empties the file.
    command = CommandBuilder(wrappers=(*visitor.outer.wrappers, "{"))
    with visitor.collect_ambiguous() as ambiguous:
        for redirect in node.redirections:
            add_redirect(visitor, redirect, command)
    if ambiguous and command.stdin is not None:  # with another value, it reads another text
        command.stdin = replace(command.stdin, text=None, unknown=True)
    command.substitutions = visitor.state.commands_since(first)
    follow_command(visitor, command)
    before = visitor.scope.stdin
    visitor.scope.stdin = command.stdin or before
    first = len(visitor.state.commands)
    visitor.visit_statement(node.statement)
    visitor.scope.stdin = before
    if command.redirects:
        note_output(visitor.state, command.redirects, visitor.state.commands[first:])
