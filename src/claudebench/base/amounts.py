"""Formats and parses amounts of tokens and dollars."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from claudebench.errors import InvalidParams

UNCOUNTED_PROGRAM = "uncounted_program"  # a worker's code for unknown usage: a task ran without a counted request
HALF_CENT = 0.005
UNKNOWN = "unknown"
# A number without a suffix needs at least four digits, because `3` alone might be meant as dollars.
_AMOUNT = re.compile(r"(?P<number>[0-9]{1,9}(?:\.[0-9]{1,6})?)(?P<suffix>usd|k|m|g|(?<=[0-9]{4}))")
MICRODOLLARS_PER_DOLLAR = 10**6
_SUFFIX_FACTORS = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9, "usd": MICRODOLLARS_PER_DOLLAR}
_UNITS = ((10**9, "G"), (10**6, "M"), (10**3, "k"))


def format_number(count: int) -> str:
    """Return a count with at most three digits and a unit: `950`, `4.1 M`, `120 k`."""
    for size, unit in _UNITS:
        if count >= size * 0.9995:  # 999,600 would be rounded to 1000 k
            decimals = 1 if count < 100 * size else 0
            return f"{round(count / size, decimals):g} {unit}"
    return str(count)


def format_tokens(count: int) -> str:
    """Return a number of tokens: `4.1 M tokens`."""
    return "1 token" if count == 1 else f"{format_number(count)} tokens"


def format_dollars(dollars: float) -> str:
    """Format an exact amount, such as a budget: `$6.20`. An amount that would round to zero is `<$0.01`."""
    return "<$0.01" if 0 < dollars < HALF_CENT else f"${dollars:,.2f}"


def format_cost(dollars: float | None, *, is_brief: bool = False) -> str:
    """Return an estimate: `about $6.20`, or in brief `$6.20`. None stands for a price that is not known."""
    if dollars is None:
        return f"cost {UNKNOWN}"
    if 0 < dollars < HALF_CENT:
        return "under $0.01"
    return format_dollars(dollars) if is_brief else f"about {format_dollars(dollars)}"


def describe_usage(row: dict[str, Any]) -> str:
    """Return a row of `usage.list` as `4.1 M tokens, about $6.20`, or '' if no agent has worked."""
    if not row.get("requests"):
        return f"usage {UNKNOWN}" if row.get("unknown") else ""
    unpriced = row.get("unpriced", 0)  # the number of requests whose model has no known price
    has_cost = unpriced < row["requests"]
    dollars = row["microdollars"] / MICRODOLLARS_PER_DOLLAR if has_cost else None
    text = f"{format_tokens(row['total'])}, {format_cost(dollars)}"
    is_incomplete = row.get("unknown") or (has_cost and unpriced > 0)
    return f"{text}, and some {UNKNOWN}" if is_incomplete else text


class Amount(NamedTuple):
    """The size of a budget. `value` is a number of tokens, or of millionths of a dollar."""

    value: int
    is_dollars: bool

    @classmethod
    def parse(cls, text: str) -> Amount:
        """Parse an amount such as `3usd` or `500k`. Raises InvalidParams if it is malformed or zero."""
        if match := _AMOUNT.fullmatch(text.lower()):
            value = round(float(match["number"]) * _SUFFIX_FACTORS[match["suffix"]])
            if value > 0:
                return cls(value, is_dollars=match["suffix"] == "usd")
        raise InvalidParams(f"{text[:40]!r} is not a budget; write dollars as 3usd, and tokens as 500k or 2M")

    def describe(self, used: int) -> str:
        """Format `used`, which has the same unit as this amount."""
        return format_cost(used / MICRODOLLARS_PER_DOLLAR) if self.is_dollars else format_tokens(used)

    def __str__(self) -> str:
        return format_dollars(self.value / MICRODOLLARS_PER_DOLLAR) if self.is_dollars else format_tokens(self.value)
