"""Limits the cost of one decision, and searches texts within that limit.

Steps are counted, not timed, so equal calls get equal decisions.
A step takes about a microsecond: one table compared with one command, or 256 characters searched.
"""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING

from claudebench.base import regex

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.agents.guard.paths.globs import Globs

STEPS_MAX = 30_000
SEARCH_SHIFT = 8  # one step for 2**8 characters, times the size of the expression
LINK_STEPS = 30  # to resolve the symbolic links in a path


class BudgetExceeded(Exception):
    """Checking this call against all rules takes more steps than allowed."""


class DecisionBudget:
    """The steps that remain for one decision."""

    def __init__(self, remaining: int = STEPS_MAX) -> None:
        self.remaining = remaining

    def spend(self, steps: int) -> None:
        """Subtract steps. Call this before the work, so that it does not start when it is too expensive.

        Raises:
            BudgetExceeded: fewer steps remain.
        """
        self.remaining -= steps
        if self.remaining < 0:
            raise BudgetExceeded

    def spend_search(self, weight: int, text: str, fixed: int = 1) -> None:
        """Subtract the steps of a search. `weight` is the cost per character, `fixed` the cost of any text."""
        self.remaining -= fixed + (weight * len(text) >> SEARCH_SHIFT)
        if self.remaining < 0:  # repeats `spend`, because a call costs more than this
            raise BudgetExceeded


def matches_glob(globs: Globs, text: str, budget: DecisionBudget) -> bool:
    """Whether a text matches one of the globs. The cost, zero for a few simple globs, is taken from `budget`."""
    if globs.weight or globs.fixed_cost:
        budget.spend_search(globs.weight, text, globs.fixed_cost)
    return globs.match(text)


def matches_any(globs: Globs, texts: Iterable[str], budget: DecisionBudget) -> bool:
    """Whether one of the texts matches one of the globs."""
    return any(map(matches_glob, repeat(globs), texts, repeat(budget)))


def finds(pattern: str, text: str, budget: DecisionBudget) -> bool:
    """Whether a regular expression is found in a text. The search's cost is taken from `budget`."""
    budget.spend_search(regex.weight(pattern), text)
    return regex.search(pattern, text)
