"""How tokens and dollars are written for people."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from claudebench.errors import InvalidParams

UNKNOWN = "unknown"
_AMOUNT = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,6})?)(usd|k|m|g|(?<=[0-9]{4}))")  # `3` alone may mean dollars
_SIZES = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9, "usd": 10**6}
_UNITS = ((10**9, "G"), (10**6, "M"), (10**3, "k"))


def format_number(count: int) -> str:
    """Return a count with at most three digits and a unit: `950`, `4.1 M`, `120 k`."""
    for size, unit in _UNITS:
        if count >= size * 0.9995:  # 999,600 would be rounded to 1000 k
            return f"{round(count / size, 1 if count < 100 * size else None):g} {unit}"
    return str(count)


def format_tokens(count: int) -> str:
    """Return a number of tokens: `4.1 M tokens`."""
    return "1 token" if count == 1 else f"{format_number(count)} tokens"


def format_dollars(dollars: float) -> str:
    """Return an exact amount, such as a budget: `$6.20`. An amount below a cent is not shown as nothing."""
    return "<$0.01" if 0 < dollars < 0.005 else f"${dollars:,.2f}"  # noqa: PLR2004 - half a cent


def format_cost(dollars: float | None) -> str:
    """Return an estimate: `about $6.20`. None stands for a price that is not known."""
    if dollars is None:
        return f"cost {UNKNOWN}"
    text = format_dollars(dollars)
    return text.replace("<", "under ") if text.startswith("<") else f"about {text}"


def describe_usage(row: dict[str, Any]) -> str:
    """Return a row of `usage.list` as `4.1 M tokens, about $6.20`, or '' if no agent has worked."""
    if not row.get("requests"):
        return f"usage {UNKNOWN}" if row.get("unknown") else ""
    is_priced = row.get("unpriced", 0) < row["requests"]
    text = f"{format_tokens(row['total'])}, {format_cost(row['microdollars'] / _SIZES['usd'] if is_priced else None)}"
    return f"{text}, and some {UNKNOWN}" if row.get("unknown") or (is_priced and row.get("unpriced")) else text


class Amount(NamedTuple):
    """A budget. `value` is a number of tokens, or of millionths of a dollar."""

    value: int
    is_dollars: bool

    @classmethod
    def parse(cls, text: str) -> Amount:
        """Return the amount that a person has typed, or raise InvalidParams."""
        found = _AMOUNT.fullmatch(text.lower())
        if not found or not (value := round(float(found[1]) * _SIZES[found[2]])):
            raise InvalidParams(f"{text[:40]!r} is not a budget; write dollars as 3usd, and tokens as 500k or 2M")
        return cls(value, found[2] == "usd")

    def describe(self, used: int) -> str:
        """Return a usage in the unit of this amount."""
        return format_cost(used / _SIZES["usd"]) if self.is_dollars else format_tokens(used)

    def __str__(self) -> str:
        return format_dollars(self.value / _SIZES["usd"]) if self.is_dollars else format_tokens(self.value)
