"""The guarantees of the three schedulers, as the tests check them and the reference page lists them."""

from __future__ import annotations

from typing import Final

from tests.conformance.delivery_guarantees import ALL, CENTRALIZED, DISTRIBUTED, DeliveryGuarantee

GUARANTEES: Final = {
    guarantee.name: guarantee
    for guarantee in (
        DeliveryGuarantee("one-worker", "Each task goes to one worker."),
        DeliveryGuarantee("roles", "A worker gets only tasks whose type and roles it has."),
        DeliveryGuarantee("capacity", "No worker holds more tasks than its capacity."),
        DeliveryGuarantee("dead-worker", "A dead worker's tasks go to other workers, including unstarted tasks."),
        DeliveryGuarantee("leaving", "A task never fails because workers left before they had started it."),
        DeliveryGuarantee("fenced-worker", "A worker that lost a task cannot complete it."),
        DeliveryGuarantee("joining", "A worker that joins gets a share of other workers' waiting tasks."),
        DeliveryGuarantee("ignored", "A task that its worker does not start goes to another one."),
        DeliveryGuarantee("sessions", "An agent session gets a task when its user asks for one."),
        DeliveryGuarantee("overruled", "Users can assign, cancel and delete each task that no worker has started."),
        DeliveryGuarantee("switching", "After a switchover, every waiting task can be claimed at once."),
        DeliveryGuarantee("fenced-server", "A server that missed a new leader or a switchover cannot assign tasks."),
        DeliveryGuarantee(
            "even", "Waiting tasks are spread by load, even if one worker asks for all.", ALL - {DISTRIBUTED}
        ),
        DeliveryGuarantee("leaderless", "Workers get tasks while no server leads the workspace.", ALL - {CENTRALIZED}),
        DeliveryGuarantee(
            "urgent", "A worker always gets the most urgent task that it can do.", frozenset({DISTRIBUTED})
        ),
    )
}
