"""Registration, heartbeats and the list of instances."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.base.identity import EVERYBODY, OWNER, member_of
from claudebench.core.cluster.members import Members
from claudebench.core.domains.instances import model
from claudebench.core.domains.instances.model import InstanceSpec
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import COSTLY, UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import Unauthorized

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

REGISTER = LuaScript(__package__, "register")
UNREGISTER = LuaScript(__package__, "unregister")
HEARTBEAT = LuaScript(__package__, "heartbeat")
SET_PAUSE = LuaScript(__package__, "set_pause")
SWEEP = LuaScript(__package__, "sweep", is_routine=True)
LIST = LuaScript(__package__, "list")
SCRIPTS = (REGISTER, UNREGISTER, HEARTBEAT, SET_PAUSE, SWEEP, LIST)
LINEARIZABLE = Consistency.LINEARIZABLE
_encode = msgspec.json.Encoder().encode


class InstanceRegistered(EventPayload):
    """The incarnation of the instance, and its registration (`doc`)."""

    instance_id: str
    incarnation: int
    doc: InstanceSpec


class InstanceOnline(EventPayload):
    """The new incarnation of the instance."""

    instance_id: str
    incarnation: int


class InstanceOffline(EventPayload):
    """The tasks that were released at once. If the instance held more, each has its own `task.released`."""

    instance_id: str
    released: list[str]


class InstanceUnregistered(EventPayload):
    """The id of the instance. For an agent session, `reason` is why it ended, such as `clear` or `process ended`."""

    instance_id: str
    reason: str | UnsetType = UNSET


class InstancePause(EventPayload):
    """The id of the instance, and while it is paused the reason."""

    instance_id: str
    reason: str | UnsetType = UNSET


EVENTS = (
    EventType("instance.registered", "an instance was registered", InstanceRegistered),
    EventType("instance.online", "an offline instance sent a request and is active again", InstanceOnline),
    EventType(
        "instance.offline",
        "an instance died, or was silent for its deadAfterMs; its tasks are released",
        InstanceOffline,
    ),
    EventType("instance.unregistered", "an instance was unregistered; its tasks are released", InstanceUnregistered),
    EventType("instance.paused", "a worker, or one of its programs, takes no tasks for a while", InstancePause),
    EventType("instance.resumed", "the pause of a worker has ended", InstancePause),
)


@dataclass(frozen=True, slots=True)
class SweepResult:
    """What a sweep found out about a workspace."""

    is_idle: bool  # it needs no further sweep for now
    has_too_many_keys: bool  # it deletes idempotency keys early
    waiting_batch: str  # the id of a batch without a processor, or ''
    is_scheduled: bool  # servers must reserve tasks for workers, or return reserved tasks to their queues
    has_loss: bool  # the store has lost changes, and the operator has not accepted that
    is_postponed: bool  # nothing in it is due for minutes


@dataclass(frozen=True, slots=True)
class InstanceStore:
    """The instances of all workspaces."""

    connection: Connection

    async def register(
        self,
        origin: Origin,
        spec: model.InstanceSpec,
        boot_id: str,
        retry_policies: Mapping[str, model.TaskRetryPolicy] | None = None,
    ) -> Change[model.RegisterResult]:
        """Register the instance `origin.actor`. A new `boot_id` means a restart, which releases its earlier tasks.

        `retry_policies` replace the stored ones for all types of the instance.
        """
        doc = check_size("metadata", _encode(spec), model.DOC_MAX)
        declared = retry_policies or {}
        policies = {type_: _encode(declared.get(type_, {})).decode() for type_ in spec.types}
        position, incarnation, boot, released, held = await self.connection.change(
            REGISTER,
            origin,
            doc,
            spec.script_roles,
            spec.capacity,
            *spec.timeouts_ms,
            boot_id,
            member_of(origin.actor),
            _encode(policies),
        )
        result = model.RegisterResult(
            registered=True,
            incarnation=incarnation,
            boot_id=boot.decode(),
            released=_task_ids(released),
            held=_held_tasks(held),
        )
        return Change(position.decode(), result)

    async def unregister(self, origin: Origin, instance: str, *, died: bool = False) -> Change[model.UnregisterResult]:
        """Remove an instance and release its tasks. With `died`, each task counts this as a lost worker."""
        position, *released = await self.connection.change(UNREGISTER, origin, instance, int(died))
        return Change(position.decode(), model.UnregisterResult(unregistered=True, released=_task_ids(released)))

    async def heartbeat(self, origin: Origin) -> model.HeartbeatResult:
        """Extend the deadline of the actor of `origin`, and return the tasks that it holds."""
        incarnation, paused, *fields = await self.connection.run(HEARTBEAT, origin.workspace, *origin.script_arguments)
        if not incarnation:
            return model.HeartbeatResult(alive=False, held=[])
        return model.HeartbeatResult(
            alive=True, held=_held_tasks(fields), incarnation=incarnation, paused=bool(paused) or UNSET
        )

    async def set_pause(
        self, origin: Origin, instance: str, reason: str, *, claims: bool, agents: tuple[str, ...] = ()
    ) -> Change[model.SetPauseResult]:
        """Mark a worker as paused, or end its pause if `reason` is ''. With `claims`, it still claims some tasks."""
        paused_roles = "".join(f"!{choice}," for choice in agents)
        (position,) = await self.connection.change(SET_PAUSE, origin, instance, reason, int(claims), paused_roles)
        return Change(position.decode(), model.SetPauseResult(paused=bool(reason)))

    async def sweep(self, origin: Origin, *, may_postpone: bool = False) -> SweepResult:
        """Expire a workspace's dead instances, leases and votes, and return what further maintenance it needs."""
        remaining, has_too_many_keys, batch, is_scheduled, has_loss, is_postponed = await self.connection.run(
            SWEEP, origin.workspace, *origin.script_arguments, int(may_postpone)
        )
        return SweepResult(
            not remaining,
            bool(has_too_many_keys),
            batch.decode(),
            bool(is_scheduled),
            bool(has_loss),
            bool(is_postponed),
        )

    async def list(self, workspace: str, given_ms: str, limit: int) -> list[model.Instance]:
        """Return up to `limit` instances, those that went offline in the last 24 hours at the end."""
        now_ms, *fields = await self.connection.run(LIST, workspace, given_ms, limit)
        rows = (fields[start : start + 6] for start in range(0, len(fields), 6))
        return [
            model.Instance(
                instance_id=id_.decode(),
                state=model.derive_state(int(float(deadline)), now_ms, int(dead_after)),
                incarnation=int(incarnation),
                held=held,
                dead_after_ms=int(dead_after),
                registration=msgspec.Raw(doc),
            )
            for id_, deadline, held, doc, incarnation, dead_after in rows
        ]


def _held_tasks(fields: list[int]) -> list[model.HeldTask]:
    """Parse a flat list with three values per task: its number, its claim's epoch, and its lease's end or 0."""
    rows = zip(fields[::3], fields[1::3], fields[2::3], strict=True)
    return [model.HeldTask(f"t-{n}", epoch, iso(lease_ms) if lease_ms else UNSET) for n, epoch, lease_ms in rows]


def _task_ids(numbers: list[int]) -> list[str]:
    return [f"t-{n}" for n in numbers]


@handler("system.register", right="work", consistency=LINEARIZABLE, idempotent=True)
async def register(
    request: model.RegisterRequest, context: Context, instances: InstanceStore, workspaces: Workspaces, members: Members
) -> model.RegisterResult:
    """Register an instance and return the tasks that it holds. A new `bootId` releases its last process's tasks."""
    origin = context.origin(request.instance)
    member = context.identity.member
    if member and member_of(origin.actor) != member:  # an operator, whose worker would run the tasks of the owner
        raise Unauthorized(
            f"register {origin.actor} with the token of your agents, not with an operator's", about="token"
        )
    for name in sorted(set(request.from_members) - {OWNER, EVERYBODY}):
        await members.find(name)  # raises for an unknown member
    workspaces.add(context.workspace)
    spec = model.InstanceSpec(
        roles=sorted(set(request.roles)),
        capacity=request.capacity,
        dead_after_ms=request.dead_after_ms,
        capabilities=request.capabilities,
        metadata=request.metadata,
        types=sorted(set(request.types)),
        from_members=sorted(set(request.from_members)),
        machine=context.identity.machine,
        agents=sorted(set(request.agents)),
    )
    result = context.record_change(await instances.register(origin, spec, request.boot_id, request.retry_policies))
    result.instance_id = origin.actor if members.by_name else UNSET
    return result


@handler("instance.unregister", right="work", consistency=LINEARIZABLE)
async def unregister(
    request: model.UnregisterRequest, context: Context, instances: InstanceStore
) -> model.UnregisterResult:
    """Unregister an instance and release its tasks."""
    change = await instances.unregister(context.origin(request.instance_id), request.instance_id, died=request.died)
    return context.record_change(change)


@handler("system.heartbeat", right="work", consistency=LINEARIZABLE, changes=False, policy=UNLIMITED)
async def heartbeat(
    request: model.InstanceIdRequest, context: Context, instances: InstanceStore
) -> model.HeartbeatResult:
    """Report that an instance is alive, and return the tasks that it holds.

    An instance that registered without `deadAfterMs` must send a command every 5 seconds from its first heartbeat on.
    """
    return await instances.heartbeat(context.origin(request.instance_id))


@handler("instance.set_pause", right="work", consistency=LINEARIZABLE, idempotent=True)
async def set_pause(request: model.SetPauseRequest, context: Context, instances: InstanceStore) -> model.SetPauseResult:
    """Show that a worker is paused, for as long as it is alive. Without a reason, end its pause.

    The worker itself stops claiming. Its next heartbeat shows that a user has ended the pause.
    """
    change = await instances.set_pause(
        context.origin(), request.instance_id, request.reason, claims=request.claims, agents=tuple(request.agents)
    )
    return context.record_change(change)


@handler("instance.list", right="read", consistency=LINEARIZABLE, changes=False, policy=COSTLY)
async def list_(
    request: model.ListInstances, context: Context, instances: InstanceStore, members: Members
) -> model.Instances:
    """Return the registered instances, including those that went offline in the last 24 hours."""
    listed = await instances.list(context.workspace, context.given_ms, request.limit)
    if members.by_name:  # a shared server
        for instance in listed:
            instance.person = member_of(instance.instance_id) or OWNER
            instance.machine = msgspec.json.decode(instance.registration).get("machine", UNSET)
    return model.Instances(listed)


COMMANDS = (register, unregister, heartbeat, set_pause, list_)

_BOOT_ID = "4f0e1c9a-58d7-4b0e-9d5e-0a6f3f1b2c7d"
_REGISTER = ("system.register", {"instanceId": "worker-1", "roles": ["python"]})
_HOLDS_TASK = (
    _REGISTER,
    ("task.create", {"text": "Write the release notes"}),
    ("task.claim", {"instanceId": "worker-1"}),
)

EXAMPLES = {
    "system.register": CommandDocs(
        (
            Example(
                "a worker that holds up to two tasks",
                {"instanceId": "worker-1", "roles": ["python"], "capacity": 2, "bootId": _BOOT_ID},
                {"registered": True, "incarnation": 1, "bootId": _BOOT_ID, "released": [], "held": []},
            ),
        )
    ),
    "instance.unregister": CommandDocs(
        (
            Example(
                "a worker that holds a task",
                {"instanceId": "worker-1"},
                {"released": ["t-1"], "unregistered": True},
                given=_HOLDS_TASK,
            ),
        )
    ),
    "system.heartbeat": CommandDocs(
        (
            Example(
                "a worker that holds a task",
                {"instanceId": "worker-1"},
                {"alive": True, "held": [{"id": "t-1", "epoch": 1}], "incarnation": 1},
                given=_HOLDS_TASK,
            ),
            Example("an unregistered instance", {"instanceId": "worker-1"}, {"alive": False, "held": []}),
        )
    ),
    "instance.set_pause": CommandDocs(
        (Example("a paused worker", {"instanceId": "worker-1", "reason": "no quota"}, {"paused": True}, (_REGISTER,)),)
    ),
    "instance.list": CommandDocs(
        (
            Example(
                "one active instance",
                {},
                {
                    "instances": [
                        {
                            "instanceId": "worker-1",
                            "state": "ACTIVE",
                            "incarnation": 1,
                            "held": 0,
                            "deadAfterMs": 600_000,
                            "registration": {"roles": ["python"], "capacity": 10},
                        }
                    ]
                },
                given=(_REGISTER,),
            ),
        )
    ),
}
