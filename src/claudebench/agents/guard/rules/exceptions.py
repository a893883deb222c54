"""Exceptions of rules: commands that the user allows although a rule would ask about them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.guard.conditions.command_conditions import conditions_of, matches_command
from claudebench.agents.guard.conditions.rule_tables import CommandMatch
from claudebench.agents.guard.facts.action_words import chooses_target
from claudebench.agents.guard.paths.globs import globs_of
from claudebench.base.shell.model import EMPTY_RANGE

if TYPE_CHECKING:
    from claudebench.agents.guard.conditions.script_context import ScriptContext
    from claudebench.base.shell import ShellCommand


def reads_input(command: ShellCommand) -> bool:
    """Whether the line passes input to a command: from a file, a heredoc or another command."""
    return (
        bool(command.stdin)
        or command.upstream != EMPTY_RANGE
        or any(redirect.operator[:1] == "<" and redirect.target != "/dev/null" for redirect in command.redirects)
    )


class RuleException(CommandMatch, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Commands that a rule does not apply to. All keys of `[[rule.command]]` can describe them.

    An exception covers no command that another program runs, such as `sudo`, unless `wrapped` names that program.
    It covers a command with a variable, such as `A=1 make`, only if `variables` names it. With `words`, it covers no
    command that reads a file or another command's output, such as `psql shop < drop.sql`, and none after
    `kubectl config use-context`.
    """

    rule: str  # the id of the rule, which must not be one that denies

    def covers(self, command: ShellCommand, context: ScriptContext) -> bool:
        """Whether this exception exempts a command from its rule."""
        variables = globs_of(self.variables)
        if not self.fits_program(command.program) or not set(command.wrappers) <= set(self.wrapped):
            return False
        if not all(variables.match(f"{name}={value}") for name, value in context.variables(command)):
            return False
        # With input, or after a change of target, the same words can do something else.
        if self.words and (reads_input(command) or any(map(chooses_target, context.commands_before(command)))):
            return False
        if context.is_argument:  # an unknown program could run the command anywhere, or as another user
            return False
        return matches_command(self, conditions_of(self), command, context)
