"""A worker's registration with the server: what it offers, and which tasks therefore suit it."""

from __future__ import annotations

import secrets
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from claudebench.base.agent_choice import split_agent
from claudebench.base.identity import EVERYBODY, OWNER, member_of
from claudebench.client.worker.outcome import log
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.types import RegisterResult, Task, TaskRetryPolicy, UnservedTasks

HEARTBEAT_TIMEOUT_S = 1.5


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerProfile:
    """The fields of `system.register`."""

    instance_id: str
    capacity: int
    dead_after_ms: int
    roles: Sequence[str] = ()
    types: Sequence[str] = ()
    retry_policies: Mapping[str, TaskRetryPolicy] = field(default_factory=dict)
    from_members: Sequence[str] = ()
    agents: Sequence[str] = ()
    boot_id: str = field(default_factory=lambda: secrets.token_hex(16))

    def can_do(self, task: Task | UnservedTasks) -> bool:
        """Return whether the worker has the task's type, roles and agent, and accepts its member's tasks."""
        has_type = task.type in self.types if task.type else not self.types
        if not has_type or not set(task.requires) <= set(self.roles):
            return False
        if task.agent and split_agent(task.agent).agent not in self.agents:
            return False
        accepted_members = {member_of(self.instance_id) or OWNER, *self.from_members}
        return EVERYBODY in accepted_members or (task.member or OWNER) in accepted_members


class WorkerRegistration:
    """Registers a worker. On a shared server, `profile` then has the id with the member's name, as tasks do."""

    def __init__(self, client: AsyncClient, profile: WorkerProfile) -> None:
        self.profile = profile
        self._client = client
        self._instance_id = profile.instance_id
        self._is_shared = False  # the server has members
        self._reported_members: set[str] = set()  # members whose waiting tasks were already warned about

    async def begin(self) -> None:
        """Register for the first time."""
        reply = await self.send()
        self._is_shared = reply.instance_id is not None
        self.profile = replace(self.profile, instance_id=reply.instance_id or self._instance_id)

    async def send(self) -> RegisterResult:
        """Send the registration, such as to a server that no longer knows the worker."""
        profile = self.profile
        return await self._client.system.register(
            profile.instance_id,
            profile.roles,
            capacity=profile.capacity,
            dead_after_ms=profile.dead_after_ms,
            boot_id=profile.boot_id,
            types=profile.types or None,
            retry_policies=profile.retry_policies or None,
            agents=profile.agents or None,
            from_members=profile.from_members or None,
        )

    async def end(self) -> None:
        """Unregister if the server can be reached. That releases the worker's tasks."""
        with suppress(ClaudeBenchError):
            await self._client.instance.unregister(self._instance_id, timeout_s=HEARTBEAT_TIMEOUT_S)

    async def warn_of_unserved_members(self) -> None:
        """On a shared server, warn once about each member whose waiting tasks this worker could run with `--from`."""
        if not self._is_shared:
            return
        open_to_all = replace(self.profile, from_members=[EVERYBODY])
        with suppress(ClaudeBenchError):
            queues = (await self._client.task.backlog()).unserved
            foreign = [queue for queue in queues if open_to_all.can_do(queue) and not self.profile.can_do(queue)]
            for member in sorted({queue.member or OWNER for queue in foreign} - self._reported_members):
                log.warning("tasks of %s wait for their own worker; to run them here, pass --from %s", member, member)
                self._reported_members.add(member)
