"""Claims that wait until there is a task for their instance.

A script that makes a task ready publishes its required roles. Each server with waiting claims subscribes to these
messages. For each message, the claim that has waited the longest, of those whose instance has the roles, tries again.

Messages can get lost, and an instance that failed a task cannot claim it again for a while. So once a second, one
script for each workspace returns the queues of ready tasks, which wake claims like messages do. The same script keeps
the waiting instances alive, and returns their roles, which can change while they wait.

While the leader assigns all tasks (`schedulers.py`), a claim is woken when a task is reserved for its
instance.

`required` is the name of a task's queue, such as `@resize,gpu,~ada`: its type, roles and member. An instance's `roles`
are written likewise, with a comma at each end.
"""

from __future__ import annotations

import asyncio
from bisect import insort
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count
from operator import attrgetter
from time import monotonic
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from claudebench.base.agent_choice import split_agent
from claudebench.base.identity import EVERYBODY, OWNER
from claudebench.core.domains.tasks.model import TaskClaimResult, script_fence, task_number
from claudebench.core.rpc.context import Change
from claudebench.core.store.idle import align_pause
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import ClaudeBenchError, Conflict, LimitReached, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from claudebench.core.domains.tasks.store import TaskStore
    from claudebench.core.rpc.context import Context
    from claudebench.core.store.pubsub import PubSub

    ClaimAttempt = Callable[[], Awaitable[Change[TaskClaimResult]]]

CHECK_EVERY_S = 1.0
LINGER_S = 10.0  # a workspace stays subscribed for this long after its last waiting claim
CLAIMS_MAX = 5_000  # waiting claims of a workspace on one server
INSTANCES_MAX = 500  # in one call of the script
# Prefixes of messages, followed by an instance id. Any other message names a queue that has a new task.
INSTANCE = "instance "  # a task was reserved for this instance
IDLE = "idle "  # this worker found no task; only the scheduler reads it


@dataclass(eq=False, slots=True)
class WaitingClaim:
    """A `task.claim` call that waits for a task."""

    number: int  # the order of arrival
    instance: str
    group: RoleGroup
    woken: asyncio.Future[None]
    required: str | None = None  # the roles of the task for which the claim was woken, until it tries
    is_over: bool = False  # the claim must stop waiting
    is_replaced: bool = False  # the instance has sent a newer claim

    def wake(self) -> None:
        if not self.woken.done():
            self.woken.set_result(None)

    def end(self) -> None:
        """Let the call return without a task."""
        self.is_over = True
        self.wake()


@dataclass(eq=False, slots=True, weakref_slot=True)
class RoleGroup:
    """The waiting claims of instances with the same roles.

    `idle` contains the claims that can be woken, by their arrival. `missed` counts the messages that found no idle
    claim: a claim that was trying at that moment must try again.
    """

    roles: str
    idle: list[WaitingClaim] = field(default_factory=list)
    missed: int = 0

    def covers(self, required: str) -> bool:
        """Return whether these instances can claim from the queue `required`, like `covers` in `queue.lua`."""
        needs, _, member = required.partition("~")
        needs, _, choice = needs.rstrip(",").partition("+")
        if choice and not self._runs_agent(choice):
            return False
        has_roles = all(f",{role}," in self.roles for role in needs.split(",") if role)
        takes_from = f",~{member or OWNER}," in self.roles or f",~{EVERYBODY}," in self.roles
        # Task types begin with `@`. An instance with types gets no task without a type.
        return has_roles and takes_from and ("@" in needs) == (",@" in self.roles)

    def _runs_agent(self, choice: str) -> bool:
        is_paused = f",!{choice}," in self.roles
        return f",+{split_agent(choice).agent}," in self.roles and not is_paused

    @contextmanager
    def add_idle(self, claim: WaitingClaim) -> Iterator[None]:
        """Make the claim available for waking while the block runs."""
        insort(self.idle, claim, key=attrgetter("number"))
        try:
            yield
        finally:
            if claim in self.idle:
                self.idle.remove(claim)


@dataclass(eq=False, slots=True)
class ClaimQueue:
    """The waiting claims of a workspace, by instance. `subscribing` ends once the subscription is active.

    `listener` receives all messages. If `is_assigned` is set, the leader assigns all tasks. `expected` is a message for
    which a claim was woken in advance, so the message itself wakes no second claim.
    """

    workspace: str
    claims: dict[str, WaitingClaim] = field(default_factory=dict)
    groups: WeakValueDictionary[str, RoleGroup] = field(default_factory=WeakValueDictionary)
    subscribing: asyncio.Task[None] = field(init=False)
    used_s: float = 0.0  # monotonic time of the last use; see LINGER_S
    listener: Callable[[str], object] | None = None
    is_assigned: bool = False
    expected: str | None = None

    def group(self, roles: str) -> RoleGroup:
        return self.groups.setdefault(roles, RoleGroup(roles))

    def handle_message(self, data: bytes) -> None:
        """Wake the claim that a published message concerns."""
        message = data.decode()
        if self.listener:
            self.listener(message)
        if message.startswith(INSTANCE):
            claim = self.claims.get(message.removeprefix(INSTANCE))
            if claim:
                claim.group.missed += 1  # makes the claim try again if it is in an attempt right now
                claim.wake()
        elif self.claims and not self.is_assigned and not message.startswith(IDLE):
            if message == self.expected:
                self.expected = None
            elif self.wake(message):
                return
            # No claim was woken. One that is trying right now may have missed the task, and must try again.
            for group in self.groups.values():
                if group.covers(message):
                    group.missed += 1

    def wake(self, required: str, after: int = -1) -> bool:
        """Wake the first idle claim for a task with these required roles. `after` excludes claims up to this number."""
        groups = (group for group in self.groups.values() if group.covers(required))
        oldest_per_group = (next((claim for claim in group.idle if claim.number > after), None) for group in groups)
        first = min(filter(None, oldest_per_group), key=attrgetter("number"), default=None)
        if first is None:
            return False
        first.group.idle.remove(first)
        first.required = required
        first.wake()
        return True


class WaitingClaims:
    """The waiting claims of this server."""

    def __init__(self, tasks: TaskStore, pubsub: PubSub, given_ms: Callable[[], str]) -> None:
        self._tasks = tasks
        self._pubsub = pubsub
        self._given_ms = given_ms
        self._arrival_numbers = count()
        self._queues: dict[str, ClaimQueue] = {}
        self._is_stopping = False

    @property
    def idle_count(self) -> int:
        """The number of claims that wait for a task."""
        return sum(len(group.idle) for queue in self._queues.values() for group in queue.groups.values())

    async def claim(
        self, attempt: ClaimAttempt, context: Context, instance: str, wait_s: float
    ) -> Change[TaskClaimResult]:
        """Repeat `attempt` whenever there may be a task, until it claims one or `wait_s` seconds have passed.

        It ends early, without a task, if the client closes its connection or if the server stops.

        Raises:
            Conflict: the instance has sent another waiting claim.
            LimitReached: 5,000 claims of the workspace wait on this server.
            ClaudeBenchError: an attempt failed.
        """
        queue = self._find_queue(context.workspace)
        if previous_claim := queue.claims.pop(instance, None):
            previous_claim.is_replaced = True
            previous_claim.end()
        if len(queue.claims) >= CLAIMS_MAX:
            message = "too many claims wait for a task; use fewer workers, or claim without waitMs"
            raise LimitReached(message, reason="waiting", limit=CLAIMS_MAX)
        woken = asyncio.get_running_loop().create_future()
        # The instance's roles are not known yet: `_update` sets the claim's real group.
        claim = WaitingClaim(next(self._arrival_numbers), instance, queue.group(roles=""), woken)
        queue.claims[instance] = claim
        claim.is_over = self._is_stopping
        try:
            change = await self._repeat(attempt, context, queue, claim, monotonic() + wait_s)
        finally:
            queue.expected = None
            if queue.claims.get(instance) is claim:
                del queue.claims[instance]
            if claim.required is not None:  # it was woken, but did not try
                queue.wake(claim.required)
            queue.used_s = monotonic()
        # The client has gone. Only with an idempotency key could it repeat the call and still receive its tasks.
        if change.result.claimed and context.is_closed and not context.metadata.idempotency_key:
            await self._release(context, instance, change.result)
        return change

    def expect(self, workspace: str, required: str) -> None:
        """Wake a claim for a task that is being created, so that its script runs right after the creation."""
        queue = self._queues.get(workspace)
        if not queue or not queue.claims or queue.is_assigned:
            return
        if queue.expected is None and queue.wake(required):
            queue.expected = required

    def listen(self, workspace: str, listener: Callable[[str], object] | None) -> None:
        """Call `listener` with each message about ready tasks, until this is called with None."""
        self._find_queue(workspace).listener = listener

    def stop(self) -> None:
        """End all waiting claims, and those that follow."""
        self._is_stopping = True
        for queue in self._queues.values():
            for claim in queue.claims.values():
                claim.end()

    async def run(self) -> None:
        """Once a second, keep the waiting instances alive and wake claims for tasks whose message was lost."""
        while True:
            await asyncio.sleep(align_pause(CHECK_EVERY_S))
            for queue in list(self._queues.values()):
                with suppress(ClaudeBenchError):
                    await self._check(queue)

    async def _repeat(
        self, attempt: ClaimAttempt, context: Context, queue: ClaimQueue, claim: WaitingClaim, end_s: float
    ) -> Change[TaskClaimResult]:
        """Alternate between trying to claim and waiting to be woken, until there is a task or the claim ends."""
        await asyncio.wait((queue.subscribing,), timeout=min(end_s - monotonic(), CHECK_EVERY_S))
        await self._update(queue, claim)
        while not claim.is_over and not context.is_closed:
            missed = claim.group.missed
            claim.required = None
            claim.woken = asyncio.get_running_loop().create_future()
            change = await attempt()
            queue.expected = None  # a refused or repeated `task.create` sends no message
            if change.result.claimed or monotonic() >= end_s:
                return change
            is_full = await self._update(queue, claim)
            if is_full:  # only commands of the instance itself can change that
                await context.wait(claim.woken, min(end_s - monotonic(), CHECK_EVERY_S))
            elif claim.group.missed == missed:  # otherwise a task arrived during the attempt, so try again at once
                with claim.group.add_idle(claim):
                    await context.wait(claim.woken, end_s - monotonic())
        if claim.is_replaced:  # an empty reply would let two processes with the same id replace each other without end
            raise Conflict(
                f"{claim.instance} has sent another waiting claim; use a different instance id for each process",
                reason="replaced",
            )
        return Change(position="", result=TaskClaimResult(claimed=False, tasks=[]))

    async def _update(self, queue: ClaimQueue, claim: WaitingClaim) -> bool:
        """Update the roles of an instance, and return whether it has reached its capacity.

        If there are ready tasks that it cannot claim although it has their roles, the next claims try to get them.
        """
        state = await self._tasks.describe_waiting(queue.workspace, self._given_ms(), [claim.instance])
        ((roles, is_full),) = state.instances
        claim.group = queue.group(roles)
        queue.is_assigned = state.is_assigned
        if not queue.is_assigned:
            for required in filter(claim.group.covers, state.ready):
                queue.wake(required, after=claim.number)
        return is_full

    async def _check(self, queue: ClaimQueue) -> None:
        """Keep the waiting instances alive, wake one claim for each ready task, and drop the queue if it is unused."""
        instances = list(queue.claims)
        ready = Counter[str]()
        for start in range(0, len(instances), INSTANCES_MAX):
            part = instances[start : start + INSTANCES_MAX]
            state = await self._tasks.describe_waiting(queue.workspace, self._given_ms(), part)
            ready = state.ready
            queue.is_assigned = state.is_assigned
            for instance, (roles, _) in zip(part, state.instances, strict=True):
                claim = queue.claims.get(instance)
                if claim and claim.group.roles != roles:  # it registered again, or is not registered any more
                    claim.wake()
        for required, size in ready.items():
            for _ in range(size):
                if not queue.wake(required):
                    break
        if not queue.claims and not queue.listener and monotonic() - queue.used_s > LINGER_S:
            self._pubsub.unsubscribe(_channel(queue.workspace))
            del self._queues[queue.workspace]

    def _find_queue(self, workspace: str) -> ClaimQueue:
        """Return the workspace's queue. The first use creates it and subscribes to its messages."""
        queue = self._queues.get(workspace)
        if queue is None:
            queue = ClaimQueue(workspace)
            self._queues[workspace] = queue
            queue.subscribing = asyncio.create_task(self._subscribe(queue), name="subscribe to ready tasks")
        queue.used_s = monotonic()
        return queue

    async def _subscribe(self, queue: ClaimQueue) -> None:
        with suppress(Unavailable):  # the subscription stays pending, and meanwhile `run` wakes the claims
            await self._pubsub.subscribe(_channel(queue.workspace), queue.handle_message)

    async def _release(self, context: Context, instance: str, result: TaskClaimResult) -> None:
        """Release tasks that were claimed while the client closed its connection."""
        for task in result.tasks:
            fence = script_fence(instance, task.epoch)
            await self._tasks.release(context.origin(instance), task_number(task.id), fence)


def _channel(workspace: str) -> str:
    return f"{prefix(workspace)}{KEYS['wake'].tail}"
