"""Gossip: which servers and instances reach each other over the network, and whether it is partitioned.

Servers probe each other (`probes.py`). Instances, which have no port, can report which servers they reach.

The store is authoritative. It has the last report of each observer for two seconds, and the state of the partition:

    connected -> separate -> partitioned    some observers do not reach others for 2 s; partition.detected
    partitioned -> connected                all of them reach each other for 1 s; partition.healed

An observer that died sends no reports, so its death is no partition. A server that reaches neither the others nor the
store cannot report either, and counts as dead. A partition takes no task from anybody: all sides still use the store.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from claudebench.core.cluster.servers import ServerInfo, Servers
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.envelope import InstanceId
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import InvalidParams, LimitReached

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

REPORT = LuaScript(__package__, "gossip_report", is_frequent=True)
VIEW = LuaScript(__package__, "gossip_view")
SCRIPTS = (REPORT, VIEW)
SUBJECTS_MAX = 50
NAMES_MAX = 10


class PartitionEvent(EventPayload):
    """The observers on each side, and when the first of them was lost."""

    since_ms: int
    sides: list[list[str]]


EVENTS = (
    EventType("partition.detected", "servers or instances do not reach each other for 2 seconds", PartitionEvent),
    EventType("partition.healed", "they reach each other again, or one side has ended", PartitionEvent),
)


class SubjectView(msgspec.Struct, array_like=True, frozen=True):
    """What an observer reports about a server or instance."""

    subject: str
    is_reached: bool
    incarnation: int = 1


class Partition(NamedTuple):
    """A detected partition; without one, `sides` is empty."""

    since_ms: int = 0
    sides: Sequence[Sequence[str]] = ()


NO_PARTITION = Partition()
ReachStatus = Literal["reachable", "unreachable", "disputed", "unknown"]
Reports = dict[str, list[SubjectView]]
_encode_views = msgspec.msgpack.Encoder().encode
_decode_views = msgspec.msgpack.Decoder(list[SubjectView]).decode
_decode_sides = msgspec.json.Decoder(list[list[str]]).decode


@dataclass(frozen=True, slots=True)
class GossipStore:
    """The reports of all workspaces. The servers' reports are in `workspace`, their default one."""

    connection: Connection
    workspace: str

    async def report(self, origin: Origin, observer: str, views: Sequence[SubjectView]) -> Partition:
        """Replace the report of an observer, and return the partition. The origin of a server has no actor.

        Raises:
            LimitReached: the observer is an instance, and the workspace has 50 observers.
        """
        lost = len([view for view in views if not view.is_reached])
        has_event, since_ms, sides = await self.connection.run(
            REPORT, origin.workspace, *origin.script_arguments, observer, _encode_views(views), lost
        )
        return self._read_partition(origin, has_event, since_ms, sides)

    async def read(self, origin: Origin) -> tuple[Partition, Reports]:
        """Return the partition and the valid reports by observer."""
        has_event, since_ms, sides, *fields = await self.connection.run(
            VIEW, origin.workspace, *origin.script_arguments
        )
        reports = {name.decode(): _decode_views(views) for name, views in zip(fields[::2], fields[1::2], strict=True)}
        return self._read_partition(origin, has_event, since_ms, sides), reports

    def _read_partition(self, origin: Origin, has_event: int, since_ms: int, sides: bytes) -> Partition:
        """Parse the partition in a script's reply. If the script appended an event, announce that on this server."""
        if has_event:
            self.connection.on_change(origin.workspace)
        return Partition(since_ms, _decode_sides(sides)) if since_ms else NO_PARTITION


class ReportedView(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    subject: Annotated[InstanceId, Meta(description="Name of a server, or id of an instance")]
    status: Annotated[Literal["reachable", "unreachable"], Meta(description="Whether the observer reaches it")]
    incarnation: Annotated[
        int,
        Meta(
            ge=1,
            le=2**53,
            description="Incarnation of an instance; a view of an earlier one than others have is ignored",
        ),
    ] = 1


class GossipReport(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    observer: Annotated[InstanceId, Meta(description="Your instance id")]
    views: Annotated[
        list[ReportedView], Meta(max_length=SUBJECTS_MAX, description="One for each server or instance that you tried")
    ]


class GossipAccepted(msgspec.Struct, frozen=True):
    accepted: bool


ACCEPTED = GossipAccepted(accepted=True)


class FleetNode(msgspec.Struct, rename="camel", omit_defaults=True):
    """A server or instance. `status` is `disputed` if some observers reach it and others do not.

    `unreachableFrom` has at most 10 of the observers that do not reach it. Only servers have a `url`.
    """

    id: str
    status: ReachStatus
    incarnation: int = 1
    unreachable_from: list[str] = []
    url: str | UnsetType = UNSET


class PartitionState(msgspec.Struct):
    """A partition. Observers on different sides do not reach each other."""

    since: str
    sides: Sequence[Sequence[str]]


class GossipView(msgspec.Struct):
    """The running servers, the instances in reports, and the partitions. `converged` is whether all observers agree."""

    servers: list[FleetNode]
    instances: list[FleetNode]
    partitions: list[PartitionState]
    converged: bool


@handler("fleet.report", right="work", consistency=Consistency.DERIVED, changes=False)
async def report(request: GossipReport, context: Context, gossip: GossipStore, servers: Servers) -> GossipAccepted:
    """Report which servers and instances you reach. A report is valid for 2 seconds, so send one per second."""
    if request.observer in servers.known:
        raise InvalidParams(f"{request.observer} is a server, which sends its own reports; use your instance id")
    views = []
    for reported in request.views:
        is_reached = reported.status == "reachable"
        if reported.subject in servers.known:
            views.append(SubjectView(reported.subject, is_reached))
        else:
            views.append(SubjectView(context.identity.full_name(reported.subject), is_reached, reported.incarnation))
    origin = context.origin(request.observer)
    await gossip.report(origin, origin.actor, views)
    return ACCEPTED


@handler("fleet.get", right="read", consistency=Consistency.DERIVED, changes=False)
async def view(request: EmptyRequest, context: Context, gossip: GossipStore, servers: Servers) -> GossipView:  # noqa: ARG001
    """Return which servers and instances are reached by others, and the partitions between them."""
    await servers.refresh()
    partition, reports = await gossip.read(context.origin())
    partitions = [partition]
    if context.workspace != gossip.workspace:
        partition, server_reports = await gossip.read(replace(context.origin(), workspace=gossip.workspace))
        if context.identity.may_use(gossip.workspace):  # the sides can contain its instances
            partitions.append(partition)
        reports |= {name: views for name, views in server_reports.items() if name in servers.known}
    nodes = list_nodes(reports, servers.known)
    return GossipView(
        servers=[node for node in nodes if node.id in servers.known],
        instances=[node for node in nodes if node.id not in servers.known],
        partitions=[
            PartitionState(iso(partition.since_ms), partition.sides) for partition in partitions if partition.sides
        ],
        converged=all(node.status != "disputed" for node in nodes),
    )


def list_nodes(reports: Reports, servers: Mapping[str, ServerInfo]) -> list[FleetNode]:
    """Return all servers, observers and subjects. Only the views of the newest incarnation of a subject count."""
    views = [(observer, view) for observer, observer_views in reports.items() for view in observer_views]
    newest: dict[str, int] = {}
    for _, view in views:
        newest[view.subject] = max(view.incarnation, newest.get(view.subject, 1))
    reached_by = defaultdict[str, list[str]](list)
    missed_by = defaultdict[str, list[str]](list)
    for observer, view in views:
        if view.incarnation == newest[view.subject]:
            observers = reached_by if view.is_reached else missed_by
            observers[view.subject].append(observer)
    return [
        FleetNode(
            name,
            _status(reached_by[name], missed_by[name]),
            newest.get(name, 1),
            sorted(missed_by[name])[:NAMES_MAX],
            servers[name].url if name in servers else UNSET,
        )
        for name in sorted(servers.keys() | reports.keys() | newest.keys())
    ]


def _status(reached_by: list[str], missed_by: list[str]) -> ReachStatus:
    """Return whether an instance is reachable, given the observers that did and did not reach it."""
    if reached_by and missed_by:
        return "disputed"
    if reached_by:
        return "reachable"
    return "unreachable" if missed_by else "unknown"


COMMANDS = (report, view)
_REPORT = {"observer": "worker-1", "views": [{"subject": "worker-2", "status": "unreachable"}]}
EXAMPLES = {
    "fleet.report": CommandDocs(
        (Example("a worker that does not reach another one", _REPORT, {"accepted": True}),), errors=(LimitReached,)
    ),
    "fleet.get": CommandDocs(
        (
            Example(
                "one server, and the report of a worker",
                {},
                {
                    "servers": [{"id": "9f2c61d04b7a3e58", "status": "unknown", "url": "http://127.0.0.1:7420"}],
                    "instances": [
                        {"id": "worker-1", "status": "unknown"},
                        {"id": "worker-2", "status": "unreachable", "unreachableFrom": ["worker-1"]},
                    ],
                    "partitions": [],
                    "converged": True,
                },
                given=(("fleet.report", _REPORT),),
            ),
        )
    ),
}
