"""Programs that use locks, votes, shared state and batches during a drill.

In each turn, three programs compete for one lock. The holder adds 1 to a counter, and then each votes for a colour. In
every tenth turn, the holder keeps the lock as if it had crashed, and starts a batch. A fourth program only sends
heartbeats. Three agents compete for the same file, and end their sessions after ten turns.
"""

from __future__ import annotations

import asyncio
import json
import secrets
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from time import time
from typing import TYPE_CHECKING

from claudebench.errors import Stale

if TYPE_CHECKING:
    from claudebench.bench.drill.fleet import DrillFleet

NAMES = ("ada", "bob", "eve")
LISTENER = "listener"
LOCK = "press"
COUNTER = "printed"
LEASE_MS = 1_000
TURN_S = 0.2
HEARTBEAT_S = 1.0
CRASH_EVERY = 10
BATCH_ITEMS = 100
ITEM_EVENT = "x.drill.item"
AGENTS = 3
SESSION_TURNS = 10
HOOK_TIMEOUT_S = 5.0


@dataclass
class Contenders:
    """The programs that compete for locks, votes and files during a drill.

    `written`, `heartbeats` and `terms` record what the fleet confirmed to them; see `DrillLog`.
    """

    fleet: DrillFleet
    is_over: bool = False
    written: list[tuple[int, int]] = field(default_factory=list)
    heartbeats: list[tuple[float, float]] = field(default_factory=list)
    terms: list[int] = field(default_factory=list)

    async def run(self, name: str) -> None:
        """Compete for the lock and vote as the instance `name`, once in each turn, until `is_over`."""
        held_term = 0  # of the lock that we kept; acquiring it again returns the same term, which is no new grant
        for turn in count(1):
            if self.is_over:
                return
            lock = await self.fleet.lock.acquire(name=LOCK, instance_id=name, lease_ms=LEASE_MS, timeout_ms=LEASE_MS)
            if lock.held:
                if lock.term != held_term:
                    self.terms.append(lock.term)
                held_term = lock.term
                with suppress(Stale):  # the lease has ended during an outage, and another one has the lock
                    await self._add_one(f"{name}-{turn}")
                    if turn % CRASH_EVERY != 0:
                        await self.fleet.lock.release(name=LOCK, instance_id=name, term=lock.term)
                        held_term = 0
                    else:
                        await self._process_batch(name, f"{name}-{turn}")
            colour = self.fleet.chance.choice(("red", "blue"))
            decision = f"colour-{turn}"
            await self.fleet.system.quorum_vote(decision=decision, electorate=NAMES, instance_id=name, value=colour)
            await asyncio.sleep(TURN_S)

    async def listen(self) -> None:
        """Do nothing but send heartbeats until `is_over`."""
        await self.fleet.system.register(instance_id=LISTENER, roles=[], types=["none"])
        while not self.is_over:
            sent_s = time()
            await self.fleet.system.heartbeat(LISTENER)
            self.heartbeats.append((sent_s, time()))
            await asyncio.sleep(HEARTBEAT_S)

    async def edit(self) -> None:
        """Change files in one agent session after the other, until `is_over`. Each turn has a new file."""
        while not self.is_over:
            session = secrets.token_hex(8)
            for _ in range(SESSION_TURNS):
                # The name depends on the time, so that all agents want the same file in a turn.
                file = {"file_path": f"/srv/drill/{int(time() / TURN_S)}.py", "content": ""}
                await self._send_hook("PreToolUse", session, tool_name="Write", tool_input=file)
                await asyncio.sleep(TURN_S)
            await self._send_hook("SessionEnd", session, reason="other")

    async def _send_hook(self, event: str, session: str, **fields: object) -> None:
        """Send a hook event to a random server. Like a real agent, continue if it does not reply.

        `fields` are further fields of the hook's JSON input.
        """
        body = json.dumps({"hook_event_name": event, "session_id": session, "cwd": "/srv/drill", **fields})
        server = self.fleet.chance.choice(self.fleet.servers).process
        with suppress(OSError, EOFError, TimeoutError):
            async with server.client(timeout_s=HOOK_TIMEOUT_S) as client:
                await client.post("/hooks/claude-code", body.encode())

    async def _process_batch(self, name: str, batch: str) -> None:
        """Let the servers write an event for each item, and wait until they have."""
        items = [{"type": ITEM_EVENT, "subject": f"{batch}/{number}"} for number in range(BATCH_ITEMS)]
        process = partial(self.fleet.system.batch_process, batch, instance_id=name, timeout_ms=LEASE_MS)
        while not (await process(items=items, method="event.emit")).processed:
            pass

    async def _add_one(self, change: str) -> None:
        """Increment the shared counter with compare-and-swap. `change` is the idempotency key."""
        counter = await self.fleet.state.get(COUNTER)
        value = (counter.data or 0) + 1
        version = counter.version
        reply = await self.fleet.state.sync(idempotency_key=change, key=COUNTER, data=value, expected_version=version)
        self.written.append((reply.version, value))
