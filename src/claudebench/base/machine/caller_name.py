"""Formats the caller of an event or an audit row, for the command line and the dashboard."""

from __future__ import annotations

from typing import Any


def describe_caller(row: dict[str, Any]) -> str:
    """Return a text such as `ada/w1 (ada on laptop, 10.0.0.9)`, leaving out the parts that the row lacks."""
    member_on_machine = f"{row['member']} on {row['machine']}" if row.get("machine") else ""
    actor = row.get("actor", "")
    origin = ", ".join(filter(None, (member_on_machine, row.get("address"))))
    if actor and origin:
        return f"{actor} ({origin})"
    return actor or origin
