"""Compares texts with globs and regular expressions, within the budget of a decision."""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING

from claudebench.guard import regex

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.guard.conditions.budget import DecisionBudget
    from claudebench.guard.paths.globs import Globs


def matches_glob(globs: Globs, text: str, budget: DecisionBudget) -> bool:
    """Whether a text matches one of the globs."""
    if globs.weight or globs.fixed:
        budget.spend_search(globs.weight, text, globs.fixed)
    return globs.match(text)


def matches_any(globs: Globs, texts: Iterable[str], budget: DecisionBudget) -> bool:
    """Whether one of the texts matches one of the globs."""
    return any(map(matches_glob, repeat(globs), texts, repeat(budget)))


def finds(pattern: str, text: str, budget: DecisionBudget) -> bool:
    """Whether an expression is found in a text."""
    budget.spend_search(regex.weight(pattern), text)
    return regex.search(pattern, text)
