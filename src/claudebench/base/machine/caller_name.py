"""Formats the caller of an event or an audit row, for the command line and the dashboard."""

from __future__ import annotations


def describe_caller(actor: str, member: str, machine: str, address: str = "") -> str:
    """Return a text such as `ada/w1 (ada on laptop, 10.0.0.9)`, leaving out the parts that are empty."""
    member_on_machine = f"{member} on {machine}" if machine else ""
    origin = ", ".join(filter(None, (member_on_machine, address)))
    if actor and origin:
        return f"{actor} ({origin})"
    return actor or origin
