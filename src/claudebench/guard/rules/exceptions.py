"""Exceptions of rules: commands that the user allows although a rule would ask about them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.guard.conditions.command_conditions import conditions_of, matches_command
from claudebench.guard.conditions.rule_tables import CommandMatch
from claudebench.guard.facts.action_words import chooses_target
from claudebench.guard.paths.globs import globs_of
from claudebench.shell.model import EMPTY_RANGE

if TYPE_CHECKING:
    from claudebench.guard.conditions.script_context import ScriptContext
    from claudebench.shell import ShellCommand


def reads_input(command: ShellCommand) -> bool:
    """Whether the line passes input to a command: from a file, a heredoc or another command."""
    return (
        bool(command.stdin)
        or command.upstream != EMPTY_RANGE
        or any(each.operator[:1] == "<" and each.target != "/dev/null" for each in command.redirects)
    )


class RuleException(CommandMatch, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Commands that a rule does not apply to. All keys of `[[rule.command]]` can describe them.

    An exception covers no command that another program runs, such as `sudo`, unless `wrapped` names that program. The
    same holds for `variables` and those that the line sets for the command. With `words`, it covers no command that
    reads a file or the output of another command, such as `psql shop < drop.sql`, and none after
    `kubectl config use-context`.
    """

    rule: str  # the id of the rule, which must not be one that denies

    def covers(self, command: ShellCommand, context: ScriptContext) -> bool:
        """Whether the rule does not apply to a command."""
        variables = globs_of(self.variables)
        return (
            self.fits_program(command.program)
            and set(command.wrappers) <= set(self.wrapped)
            and all(variables.match(f"{name}={value}") for name, value in context.variables(command))
            and not (
                self.words and (reads_input(command) or any(map(chooses_target, context.commands_before(command))))
            )
            # one that only an unknown program may run is not in the script
            and any(command is each for each in context.script.commands)
            and matches_command(self, conditions_of(self), command, context)
        )
