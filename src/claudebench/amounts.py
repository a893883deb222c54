"""How tokens and dollars are written for people."""

from __future__ import annotations

UNKNOWN = "unknown"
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
