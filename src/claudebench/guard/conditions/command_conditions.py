"""Checks whether a command matches a `[[rule.command]]` table."""

from __future__ import annotations

from functools import cache
from itertools import compress
from operator import ne
from typing import TYPE_CHECKING

import msgspec

from claudebench.guard.conditions.file_conditions import FILE_CONDITIONS
from claudebench.guard.conditions.place_conditions import PLACE_CONDITIONS
from claudebench.guard.conditions.rule_tables import CommandMatch
from claudebench.guard.conditions.word_conditions import WORD_CONDITIONS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.guard.conditions.script_context import Condition, ScriptContext
    from claudebench.shell import ShellCommand


OTHER_CONDITIONS = PLACE_CONDITIONS + FILE_CONDITIONS
_KEYS = CommandMatch.__struct_fields__
_DEFAULTS = tuple(field.default for field in msgspec.structs.fields(CommandMatch))


def conditions_of(match: CommandMatch) -> tuple[Condition, ...]:
    """Return the conditions that a table sets, the cheapest first."""
    on_words, others = split_conditions(match)
    return on_words + others


def split_conditions(match: CommandMatch) -> tuple[tuple[Condition, ...], tuple[Condition, ...]]:
    """Return the conditions of `WORD_CONDITIONS` that a table sets, and all others."""
    is_set = map(ne, msgspec.structs.astuple(match), _DEFAULTS)
    return _conditions_on(frozenset(compress(_KEYS, is_set)))


@cache  # most tables set the same few keys
def _conditions_on(is_set: frozenset[str]) -> tuple[tuple[Condition, ...], tuple[Condition, ...]]:
    on_words = tuple(condition for keys, condition in WORD_CONDITIONS if not is_set.isdisjoint(keys))
    return on_words, tuple(condition for keys, condition in OTHER_CONDITIONS if not is_set.isdisjoint(keys))


def matches_command(
    match: CommandMatch, conditions: Sequence[Condition], command: ShellCommand, context: ScriptContext
) -> bool:
    """Whether a command meets all `conditions`, which are those of `match`."""
    for condition in conditions:  # noqa: SIM110 - a generator costs more than most conditions
        if not condition(match, command, context):
            return False
    return True
