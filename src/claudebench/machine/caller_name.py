"""How the command line and the dashboard name the caller of an event or of a row of the audit."""

from __future__ import annotations

from typing import Any


def describe_caller(row: dict[str, Any]) -> str:
    """Return a text such as `ada/w1 (ada on laptop, 10.0.0.9)`. For one person on one machine, it is the actor."""
    person = row.get("machine") and f"{row['member']} on {row['machine']}"
    actor = row.get("actor", "")
    origin = ", ".join(filter(None, (person, row.get("address"))))
    return f"{actor} ({origin})" if actor and origin else actor or origin
