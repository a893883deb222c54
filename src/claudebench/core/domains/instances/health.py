"""`instance.check_health`: which instances are alive, and which tasks the dead ones have lost.

The store is authoritative. Every server already checks for dead instances continuously, so this command finds nothing
that would be missed otherwise. The command runs that check at once, waits until all tasks of dead instances are free,
and reports them.
"""

from __future__ import annotations

from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.core.domains.instances.model import derive_state
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import WAITING
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

CHECK_HEALTH = LuaScript(__package__, "check_health")
SCRIPTS = (CHECK_HEALTH,)
STEP_EVERY_S = 0.06  # the store releases tasks at most every 50 ms


class CheckHealthRequest(EmptyRequest):
    timeout_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=60_000,
            description="How long to wait until the tasks of dead instances are released; 0: not at all",
        ),
    ] = 1_000


class InstanceHealth(msgspec.Struct):
    """The ids of the instances of a workspace by state, at most 1,000 live and 1,000 failed ones.

    `suspect` instances have missed two heartbeats. `failed` ones went offline in the last 24 hours, and `released`
    contains the tasks that each of them lost. `overdue` counts the instances whose tasks are not all released yet,
    `unlisted` the healthy instances that are left out.
    """

    healthy: list[str]
    suspect: list[str]
    failed: list[str]
    released: dict[str, list[str]]
    overdue: int
    unlisted: int


@dataclass(frozen=True, slots=True)
class HealthChecks:
    """Checks the instances of all workspaces."""

    connection: Connection

    async def check(self, origin: Origin) -> InstanceHealth:
        """Release the next tasks of dead instances, and return the state of all instances."""
        now_ms, overdue, unlisted, live, failed = await self.connection.run(
            CHECK_HEALTH, origin.workspace, *origin.script_arguments
        )
        states: dict[str, list[str]] = {"ACTIVE": [], "SUSPECT": []}
        for id_, deadline, dead_after in zip(live[::3], live[1::3], live[2::3], strict=True):
            states[derive_state(int(float(deadline)), now_ms, int(dead_after))].append(id_.decode())
        released = {id_.decode(): _task_ids(tasks) for id_, tasks in zip(failed[::2], failed[1::2], strict=True)}
        lost = {id_: tasks for id_, tasks in released.items() if tasks}
        return InstanceHealth(states["ACTIVE"], states["SUSPECT"], list(released), lost, overdue, unlisted)


def _task_ids(released: bytes) -> list[str]:
    """Split a stored list of quoted task ids, such as `"t-1" "t-2"`."""
    return released.decode().replace('"', "").split()


@handler("instance.check_health", right="read", consistency=Consistency.LINEARIZABLE, changes=False, policy=WAITING)
async def check_health(request: CheckHealthRequest, context: Context, checks: HealthChecks) -> InstanceHealth:
    """Return which instances are healthy, suspect or failed, and release the tasks of the failed ones now."""
    until_s = monotonic() + request.timeout_ms / 1000
    with context.begin_wait("overdue heartbeats"):
        health = await checks.check(context.origin())
        while health.overdue and monotonic() < until_s and not context.is_closed:
            await context.sleep(STEP_EVERY_S)
            health = await checks.check(context.origin())
    return health


COMMANDS = (check_health,)
EXAMPLES = {
    "instance.check_health": CommandDocs(
        (
            Example(
                "one live worker",
                {},
                {
                    "healthy": ["worker-1"],
                    "suspect": [],
                    "failed": [],
                    "released": {},
                    "overdue": 0,
                    "unlisted": 0,
                },
                given=(("system.register", {"instanceId": "worker-1", "roles": ["python"]}),),
            ),
        )
    )
}
