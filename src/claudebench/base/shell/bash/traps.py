"""`trap`: its code is judged with the values that variables have when it runs, not when it is set."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.shell.bash.nested_shells import visit_nested_script
from claudebench.base.shell.limits import TRAP_RUNS_MAX

if TYPE_CHECKING:
    from claudebench.base.shell.command_builder import CommandBuilder
    from claudebench.base.shell.model import ScriptLine
    from claudebench.base.shell.scope import VariableValue
    from claudebench.base.shell.visitor import Visitor

_AFTER_COMMANDS = frozenset({"DEBUG", "ERR", "RETURN"})
_WORD = re.compile(r"\w+")


class Trap:
    """The code of a trap, and the values with which it was judged."""

    def __init__(self, code: str, command: CommandBuilder, signals: list[str], origin: ScriptLine | None) -> None:
        self.runs_after_commands = not _AFTER_COMMANDS.isdisjoint(
            signal.upper().removeprefix("SIG") for signal in signals
        )
        self._code = code
        self._origin = origin
        self._command = command
        self._visited_values: list[dict[str, VariableValue]] = []

    def run(self, visitor: Visitor) -> None:
        """Visit the code, unless it was visited with the same values."""
        variables = visitor.scope.variables
        values = {name: variables[name] for name in self._possible_variable_names(visitor) & variables.keys()}
        if values in self._visited_values:
            return
        if len(self._visited_values) >= TRAP_RUNS_MAX:
            visitor.state.mark_uncertain("a trap runs with too many different values")
            return
        if self.runs_after_commands and "trap" in self._code:
            visitor.state.mark_uncertain("a trap that runs after commands changes a trap")
        self._visited_values.append(values)
        with visitor.state.at_origin(self._origin):
            visit_nested_script(visitor, self._code, self._command, same_shell=True)

    def _possible_variable_names(self, visitor: Visitor) -> set[str]:
        """Return the names of the variables that the trap may read: `@`, and all words in its code and functions."""
        functions = visitor.state.functions
        names = {"@"}
        texts = [self._code]
        while texts:
            new = set(_WORD.findall(texts.pop())) - names
            names |= new
            texts += [function.source for name in new & functions.keys() for _, function in functions[name]]
        return names


def trap(visitor: Visitor, command: CommandBuilder) -> None:
    """Handle `trap`: register its code, unless the command only lists or resets traps."""
    operands = [word.text for word in command.words[1:] if word.text not in ("-", "--", "-p", "-l")]
    if len(operands) > 1 or (operands and len(operands[0].split()) > 1):
        new_trap = Trap(operands[0], command, operands[1:], visitor.state.origin)
        visitor.scope.traps = (*visitor.scope.traps, new_trap)
        if new_trap.runs_after_commands:
            new_trap.run(visitor)


def exit_shell(visitor: Visitor, _command: CommandBuilder) -> None:
    """Visit the shell's traps at an `exit`, or at a `kill`, which may also trigger them."""
    visitor.run_traps(at_exit=True)
