"""The guarantees of the three delivery strategies, as the tests check them and the reference page lists them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from claudebench.core.patterns.label import Pattern

if TYPE_CHECKING:
    from collections.abc import Mapping

CENTRALIZED = Pattern.CENTRALIZED
DISTRIBUTED = Pattern.DISTRIBUTED
HYBRID = Pattern.HYBRID
ALL: Final = frozenset(Pattern)


@dataclass(frozen=True, slots=True)
class DeliveryGuarantee:
    """A guarantee and the strategies that keep it. The tests show that the others do not."""

    name: str
    sentence: str
    kept_by: frozenset[Pattern] = ALL


GUARANTEES: Final = {
    promise.name: promise
    for promise in (
        DeliveryGuarantee("no-invention", "Nothing is delivered that was not written."),
        DeliveryGuarantee("isolation", "Nothing is delivered across workspaces."),
        DeliveryGuarantee(
            "partition-order", "Events of one partition are handled in the order in which they were written."
        ),
        DeliveryGuarantee("one-of-a-group", "Of the processes that serve a group one handles an event, not each."),
        DeliveryGuarantee(
            "clean-handover", "A process that ends in order, and one that joins, cost no event and double none."
        ),
        DeliveryGuarantee(
            "dead-letters", "What a handler fails at for good is a dead letter, and the next event goes on."
        ),
        DeliveryGuarantee("back-pressure", "A subscriber that hangs slows no writer and no other subscriber."),
        DeliveryGuarantee("bounded-memory", "What waits for a subscriber that hangs is bounded in each process."),
        DeliveryGuarantee("effect-once", "An effect that is written with the mark happens at most once."),
        DeliveryGuarantee("fenced", "Who was taken for dead, and wakes, can mark and commit nothing any more."),
        DeliveryGuarantee("at-least-once", "Every event is handled, whoever is killed meanwhile.", ALL - {DISTRIBUTED}),
        DeliveryGuarantee(
            "at-most-once", "No handler sees an event twice, whoever is killed meanwhile.", frozenset({DISTRIBUTED})
        ),
        DeliveryGuarantee("retries", "A handler that fails is tried again.", ALL - {DISTRIBUTED}),
        DeliveryGuarantee(
            "catches-up", "What was written while no process was there is delivered.", ALL - {DISTRIBUTED}
        ),
        DeliveryGuarantee(
            "log-order", "A group sees all events in the order of the whole log.", frozenset({CENTRALIZED})
        ),
        DeliveryGuarantee(
            "no-single-reader",
            "When a process is killed, the others go on with theirs without a pause.",
            ALL - {CENTRALIZED},
        ),
    )
}


def table(observed: dict[tuple[str, Pattern], bool], guarantees: Mapping[str, DeliveryGuarantee] = GUARANTEES) -> str:
    """Return the Markdown table of the guarantees, from the results of a test run.

    Raises:
        KeyError: a guarantee was not tested with one of the strategies.
    """
    head = "| Promise | A centralised | B distributed | C hybrid |\n|---|---|---|---|\n"
    rows = (
        f"| {promise.sentence} | {' | '.join('yes' if observed[name, pattern] else 'no' for pattern in Pattern)} |"
        for name, promise in guarantees.items()
    )
    return head + "\n".join(rows) + "\n"
