"""What the page of patterns states about each strategy. The tests in `tests/conformance` check the guarantees."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence


class Fact(NamedTuple):
    """A row: a text for each of A, B and C, and the positions of the best ones."""

    name: str
    texts: Sequence[str]
    best: Sequence[int] = ()


class ComponentFacts(NamedTuple):
    """A component that has three strategies.

    Args:
        title: its name on the page.
        purpose: what it does, for people who do not know the term.
        operation: what the benchmark counts, such as `Delivered`.
        source: the first box of its pictures.
        center: the one process on which A depends. In C, the leader of the scheduler exists too, but only suggests.
        summaries: how A, B and C work.
        guarantees: the rows without measurements.
    """

    title: str
    purpose: str
    operation: str
    source: str
    center: str
    summaries: tuple[str, str, str]
    guarantees: tuple[Fact, ...]


NAMES = ("Centralized", "Distributed", "Hybrid")
COMPONENTS = {
    "events": ComponentFacts(
        "Event delivery",
        "How events reach the programs and webhooks that subscribe to them.",
        "Delivered",
        "log",
        "notifier",
        (
            "One server reads the log and pushes each event.",
            "Each event is published once. Who listens gets it.",
            "Each server reads its own part of the log.",
        ),
        (
            Fact("Order", ("Whole log", "Per task", "Per task"), (0,)),
            Fact("A server is killed", ("All wait some seconds", "Its events are lost", "Its events come later"), (2,)),
            Fact("After a crash", ("Can come twice", "Never twice", "Can come twice"), (1,)),
            Fact("A handler fails", ("Tried again", "Not tried again", "Tried again"), (0, 2)),
            Fact("Choose it when", ("Order matters most", "Only new events matter", "You are not sure")),
        ),
    ),
    "scheduler": ComponentFacts(
        "Scheduling",
        "How tasks reach worker programs. Coding agents are not affected: they take a task when you ask them to.",
        "Tasks started",
        "queue",
        "leader",
        (
            "The leader assigns tasks by the least load.",
            "Each worker takes the next task itself.",
            "The leader suggests tasks. Workers also take others.",
        ),
        (
            Fact("Urgent tasks first", ("Not always", "Always", "Not always"), (1,)),
            Fact("Even load", ("Yes", "No", "Yes"), (0, 2)),
            Fact("The leader is killed", ("No task starts for some seconds", "No effect", "Workers go on"), (1, 2)),
            Fact("Choose it when", ("Work must be spread evenly", "You are not sure", "Spread it, but never wait")),
        ),
    ),
    "resilience": ComponentFacts(
        "Limits and breakers",
        "Who counts calls, so that no caller uses more than its rate limit, and commands that keep failing pause.",
        "Decisions",
        "limit",
        "owner",
        (
            "One server decides for all.",
            "Each decision is part of a script in the store.",
            "Each server decides about a part of the limit.",
        ),
        (
            Fact("Over the limit", ("Never", "Never", "Up to 5 % for each server"), (0, 1)),
            Fact("Extra requests", ("One to the owner", "None for most commands", "None for most callers"), (1, 2)),
            Fact("A server is killed", ("Another one takes over", "No effect", "No effect"), (1, 2)),
            Fact("Choose it when", ("Only one server may count", "A limit must hold exactly", "You are not sure")),
        ),
    ),
}
PUBLISHED_MS = ((8, 25, 50), (15, 60, 120), (12, 45, 90))
"""p50, p95 and p99 of A, B and C in the assessment of the 2025 system."""
