"""Shell functions. A body is visited at each call, and once if there is no call."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.nested_shells import word_values
from claudebench.base.shell.command_builder import substitutions_of
from claudebench.base.shell.limits import RECURSION_MAX
from claudebench.base.shell.scope import ARGUMENTS, Scope, VariableValue, array_value

if TYPE_CHECKING:
    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.syntax.nodes import FunctionDefinition
    from claudebench.base.shell.visitor import ParseState, Visitor

Arguments = tuple[VariableValue, ...]

_USES_ARGUMENTS = re.compile(r"\$\{?[#!]?[@*\d#]|\b(shift|for)\b")


def define(visitor: Visitor, function: FunctionDefinition) -> None:
    """Store a function definition. Earlier ones are kept, because this one may not run."""
    visitor.state.functions.setdefault(function.name, []).append((visitor, function))


def call(caller: Visitor, name: str, command: CommandBuilder) -> None:
    """Visit every definition of a function with the call's arguments, input and environment."""
    arguments = word_values(command.words[1:])
    sources = command.value_sources + substitutions_of(command.words[1:])
    # Assignments before the name, as in `A=1 f`, are exported only during the call.
    exported = {key for key, _ in command.assignments} - caller.scope.exported
    caller.scope.exported |= exported
    stdin = caller.scope.stdin
    caller.scope.stdin = command.stdin or caller.scope.stdin
    for visitor, function in list(caller.state.functions[name]):
        if not caller.state.exceeds_step_limit() and _may_follow(visitor, function, arguments):
            # The visitor that saw the definition visits the body, but with the caller's variables.
            defining_scope = visitor.scope
            visitor.scope = caller.scope
            with caller.scope.local_variables():
                caller.scope.hide(ARGUMENTS)
                caller.scope.set_value(ARGUMENTS, array_value(arguments), sources)
                _visit_body(visitor, function, arguments)
            visitor.scope = defining_scope
    caller.scope.stdin = stdin
    caller.scope.exported -= exported


def _may_follow(visitor: Visitor, function: FunctionDefinition, arguments: Arguments) -> bool:
    """Whether to visit a call. A recursive one needs new arguments, and at most `RECURSION_MAX` levels are visited."""
    active = [values for function_id, values in visitor.state.active_calls if function_id == id(function)]
    if not active:
        return True
    if arguments in active or not _USES_ARGUMENTS.search(function.source):
        return False
    if len(active) >= RECURSION_MAX:
        visitor.state.mark_uncertain("a function recurses too deeply")
        return False
    return True


def visit_uncalled_functions(state: ParseState) -> None:
    """Visit the functions that the line defines but never calls, because a later line may call them."""
    if state.find_scripts and not state.unchecked:  # all calls in the scripts are known
        return
    for name in list(state.functions):
        for visitor, function in state.functions[name]:
            if id(function) not in state.visited_functions:
                visitor.scope = Scope()
                _visit_body(visitor, function, ())
                visitor.run_traps(at_exit=True)


def _visit_body(visitor: Visitor, function: FunctionDefinition, arguments: Arguments) -> None:
    """Record a function's commands, keeping the call on the stacks that detect recursion.

    The variables that it sets become uncertain, because it may return early.
    """
    visitor.state.visited_functions.add(id(function))
    visitor.state.active_calls.append((id(function), arguments))
    visitor.state.call_stack.append(function.name)
    with visitor.conditional_branch(runs=True):
        visitor.visit_statement(function.body)
    visitor.state.call_stack.pop()
    visitor.state.active_calls.pop()
