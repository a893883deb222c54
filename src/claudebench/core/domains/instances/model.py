"""Instance requests and results."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, Raw, UnsetType

from claudebench.base.agent_choice import parse_agent
from claudebench.core.rpc.empty_request import IGNORED
from claudebench.core.rpc.envelope import InstanceId

Role = Annotated[
    str,
    Meta(pattern=r"^[A-Za-z0-9._-]{1,64}$(?!\n)", description="a role of 1 to 64 letters, digits, dots, hyphens and _"),
]
TaskType = Annotated[
    str,
    Meta(pattern=r"^[A-Za-z0-9._-]{1,64}$(?!\n)", description="a type of 1 to 64 letters, digits, dots, hyphens and _"),
]
DELAY_MAX_MS = 366 * 86_400_000
AttemptLimit = Annotated[int, Meta(ge=1, le=100)]
AttemptTimeout = Annotated[int, Meta(ge=100, le=DELAY_MAX_MS)]
RetryDelay = Annotated[int, Meta(ge=0, le=DELAY_MAX_MS)]
State = Literal["ACTIVE", "SUSPECT", "OFFLINE"]

HEARTBEATS = 5  # an instance should send this many per `deadAfterMs`
MISSED_MAX = 2  # after more missed heartbeats it is SUSPECT
DOC_MAX = 24_576  # bytes of JSON; small, because a full store accepts registrations, too
PAUSE_MAX = 2_000  # characters
HEARTBEAT_TIMEOUT_MS = 5_000  # of an instance that sends heartbeats
SILENT_TIMEOUT_MS = 600_000  # of an instance that sends none, since it may be silent while it works


class SystemRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """Base class with the fields that clients of the 2025 API send."""

    session_id: Annotated[str | None, IGNORED] = None
    timestamp: Annotated[int | float | str | None, IGNORED] = None
    metadata: Annotated[dict[str, Any], Meta(description="Custom data; only system.register stores it")] = {}


class TaskRetryPolicy(msgspec.Struct, rename="camel", forbid_unknown_fields=True, omit_defaults=True):
    """The fields of `task.create` that limit a task's attempts, as a worker's function declares them."""

    max_attempts: AttemptLimit | None = None
    timeout_ms: AttemptTimeout | None = None
    retry_delay_ms: RetryDelay | None = None


class RegisterRequest(SystemRequest):
    roles: Annotated[list[Role], Meta(max_length=32, description="Roles of the instance, which tasks can require")]
    instance_id: Annotated[InstanceId | None, Meta(description="Id of the instance")] = None
    id: Annotated[InstanceId | None, Meta(description="Alias of `instanceId`, from the 2025 API")] = None
    types: Annotated[
        list[TaskType],
        Meta(
            max_length=256,
            description="Types of the tasks that the instance can do. With types, it gets only tasks of these types; "
            "without, only tasks without a type",
        ),
    ] = []
    retry_policies: Annotated[
        dict[TaskType, TaskRetryPolicy],
        Meta(max_length=256, description="For some of the `types`, the defaults that this user's schedules use"),
    ] = {}
    from_members: Annotated[
        list[Annotated[str, Meta(max_length=64)]],
        Meta(max_length=100, description="Other users whose tasks it takes: members, `owner`, or `all`"),
    ] = []
    agents: Annotated[
        list[Role], Meta(max_length=16, description="Coding agents that it runs for tasks that name one, such as codex")
    ] = []
    capacity: Annotated[int, Meta(ge=1, le=1000, description="Maximum number of tasks to hold at once")] = 10
    dead_after_ms: Annotated[
        Annotated[int, Meta(ge=500, le=86_400_000)] | None,
        Meta(
            description="Time without a command until it is OFFLINE and loses its tasks, in milliseconds; default: "
            "600000, or 5000 from its first system.heartbeat on"
        ),
    ] = None
    boot_id: Annotated[
        str,
        Meta(
            max_length=128,
            description="Id of the process, such as a UUID made at its start. Another id releases the tasks of the "
            "previous process",
        ),
    ] = ""
    capabilities: Annotated[Any, Meta(description="Custom data to store with the instance")] = None

    def __post_init__(self) -> None:
        if (self.instance_id is None) == (self.id is None):
            raise ValueError("Send either `instanceId` or `id`")

    @property
    def instance(self) -> str:
        return self.instance_id or self.id or ""


class InstanceIdRequest(SystemRequest):
    instance_id: Annotated[InstanceId, Meta(description="Id of the instance")]


class UnregisterRequest(InstanceIdRequest):
    died: Annotated[bool, Meta(description="Its process has died: its tasks count a lost worker")] = False


class SetPauseRequest(InstanceIdRequest):
    reason: Annotated[str, Meta(max_length=PAUSE_MAX, description="Why it is paused; empty to end the pause")] = ""
    claims: Annotated[bool, Meta(description="Whether it still claims tasks, as only a part of it is paused")] = False
    agents: Annotated[
        list[str],
        Meta(max_length=100, description="It gets no task whose `agent` is one of these, such as claude:opus"),
    ] = []

    def __post_init__(self) -> None:
        self.agents = [str(parse_agent(choice)) for choice in self.agents]


class ListInstances(SystemRequest):
    limit: Annotated[int, Meta(ge=1, le=1000, description="Maximum number of instances")] = 100


class InstanceSpec(msgspec.Struct, rename="camel", omit_defaults=True):
    """The data of a registration, stored as JSON."""

    roles: list[str]
    capacity: int
    dead_after_ms: int | None = None
    capabilities: Any = None
    metadata: dict[str, Any] = {}
    types: list[str] = []
    from_members: list[str] = []
    machine: str = ""
    agents: list[str] = []

    @property
    def script_roles(self) -> str:
        """The roles, types, agents and members as `core/ledger/queue.lua` reads them: `,role,@type,+agent,~member,`."""
        types = (f"@{type_}" for type_ in self.types)
        members = (f"~{member}" for member in self.from_members)
        agents = [f"+{agent}" for agent in self.agents]
        names = [*self.roles, *types, *agents, *members]
        return f",{','.join(names)},"

    @property
    def timeouts_ms(self) -> tuple[int, int]:
        """The timeout before the first heartbeat, and the one after it."""
        return (self.dead_after_ms or SILENT_TIMEOUT_MS, self.dead_after_ms or HEARTBEAT_TIMEOUT_MS)


class UnregisterResult(msgspec.Struct):
    unregistered: bool
    released: list[str]


class SetPauseResult(msgspec.Struct):
    paused: bool


class HeldTask(msgspec.Struct, rename="camel"):
    """A task that the instance holds. Later requests about it should contain its epoch."""

    id: str
    epoch: int
    lease_until: Annotated[str, Meta(description="When the task is released unless it is renewed")] | UnsetType = UNSET


class RegisterResult(msgspec.Struct, rename="camel"):
    """The result of a registration. `released` contains the ids of the tasks that the previous process held.

    `held` contains the tasks that the instance still holds: continue them, or release them with `task.release`. Send
    `bootId` when the same process registers again. Without it, a reconnect looks like a restart, and the held tasks are
    released at `leaseUntil` unless they are renewed or completed.
    """

    registered: bool
    incarnation: int
    boot_id: str
    released: list[str]
    held: list[HeldTask]
    instance_id: Annotated[str, Meta(description="Its full name, if the server has members")] | UnsetType = UNSET


class HeartbeatResult(msgspec.Struct):
    """The tasks of the instance. `alive` is false if it is not registered."""

    alive: bool
    held: list[HeldTask]
    incarnation: int | UnsetType = UNSET
    paused: Annotated[bool, Meta(description="Whether the pause of instance.set_pause lasts")] | UnsetType = UNSET


class Instance(msgspec.Struct, rename="camel"):
    """An instance. `held` is the number of its tasks; `incarnation` is incremented whenever it restarts or comes back.

    The state is SUSPECT if two fifths of `deadAfterMs` have passed without a command, and OFFLINE after all of it.
    """

    instance_id: str
    state: State
    incarnation: int
    held: int
    dead_after_ms: int
    registration: Raw
    person: Annotated[str, Meta(description="On a shared server: its member, or `owner`")] | UnsetType = UNSET
    machine: str | UnsetType = UNSET


class Instances(msgspec.Struct):
    instances: list[Instance]


def derive_state(deadline_ms: int, now_ms: int, dead_after_ms: int) -> State:
    """Return an instance's state from its deadline, which is 0 once it has expired.

    Each request sets the deadline to `dead_after_ms` later, so it also shows how long the instance has been silent.
    """
    if not deadline_ms:
        return "OFFLINE"
    silent_ms = now_ms - (deadline_ms - dead_after_ms)
    return "SUSPECT" if silent_ms > MISSED_MAX * dead_after_ms / HEARTBEATS else "ACTIVE"
