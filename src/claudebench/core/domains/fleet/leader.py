"""`fleet.get_leader`: the leader of a workspace. The election itself is in `core/cluster/leadership.py`."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.cluster.leadership import Leadership
from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest


class LeaderResult(msgspec.Struct, rename="camel", kw_only=True):
    """The leader, its term and the rest of its lease. Without `leader`, no server leads the workspace now."""

    leader: Annotated[str, Meta(description="Name of the server")] | UnsetType = UNSET
    term: Annotated[int, Meta(description="Higher than the terms of all earlier leaders; 0 if there was none")]
    lease_ms: Annotated[int, Meta(description="Milliseconds until another server can take over")]


@handler("fleet.get_leader", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def get_leader(request: EmptyRequest, context: Context, leadership: Leadership) -> LeaderResult:  # noqa: ARG001
    """Return the server that leads the workspace. A workspace has a leader while it has work for one."""
    current = await leadership.election.show(context.workspace)
    return LeaderResult(leader=current.server or UNSET, term=current.term, lease_ms=current.left_ms)


COMMANDS = (get_leader,)
EXAMPLES = {
    "fleet.get_leader": CommandDocs((Example("a workspace without work for a leader", {}, {"term": 0, "leaseMs": 0}),))
}
