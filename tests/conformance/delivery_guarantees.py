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
        DeliveryGuarantee("one-of-a-group", "Only one process of a consumer group handles each event."),
        DeliveryGuarantee("clean-handover", "No event is lost or repeated when a process joins or stops cleanly."),
        DeliveryGuarantee(
            "dead-letters", "An event that fails permanently becomes a dead letter, and delivery continues."
        ),
        DeliveryGuarantee("back-pressure", "A subscriber that hangs slows no writer and no other subscriber."),
        DeliveryGuarantee("bounded-memory", "A hung subscriber's buffer is bounded in each process."),
        DeliveryGuarantee("effect-once", "An exactly-once effect is never applied twice."),
        DeliveryGuarantee("fenced", "A consumer that resumes after its lease has expired cannot commit."),
        DeliveryGuarantee("at-least-once", "Every event is handled, even if a process is killed.", ALL - {DISTRIBUTED}),
        DeliveryGuarantee(
            "at-most-once", "No handler sees an event twice, even if a process is killed.", frozenset({DISTRIBUTED})
        ),
        DeliveryGuarantee("retries", "A handler that fails is tried again.", ALL - {DISTRIBUTED}),
        DeliveryGuarantee(
            "catches-up", "Events written while no consumer ran are delivered later.", ALL - {DISTRIBUTED}
        ),
        DeliveryGuarantee(
            "log-order", "A group sees all events in the order of the whole log.", frozenset({CENTRALIZED})
        ),
        DeliveryGuarantee(
            "no-single-reader",
            "When a process is killed, the others continue without a pause.",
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
