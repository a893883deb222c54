"""Caches the sessions that this server has seen, and ends a session within a second after its process exits.

The store has the process of each session. A server that starts therefore ends the sessions whose process ended in the
meantime, and several servers on one machine watch the processes of each other's sessions.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, TypeVar

from claudebench.agents.domains.sessions.processes import Process, ProcessWatcher, is_running
from claudebench.core.store.origin import Origin
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.agents.domains.sessions.store import Session, SessionStore

KNOWN_MAX = 10_000
CALLS_MAX = 1_000
Key = TypeVar("Key")
Value = TypeVar("Value")
CHECK_EVERY_S = 10.0
POLL_EVERY_S = 0.5
RENEW_EVERY_S = 3_600.0


@dataclass(slots=True)
class KnownSession:
    """A cached session and its process. `foreign_pids` were sent by the client, but are not valid on this machine."""

    session: Session
    process: Process | None = None
    has_ended: bool = False
    foreign_pids: tuple[int, ...] = ()
    renewed_s: float = field(default_factory=monotonic)  # when `_renew` last kept it alive in the store


class KnownSessions:
    """A cache, so that the requests of a known session need no call to the store."""

    def __init__(self, on_end: Callable[[str, str], object] = lambda *_: None) -> None:
        """Create an empty cache. `on_end` gets the workspace and instance of each session or subagent that ends."""
        self._on_end = on_end
        self._by_id: dict[tuple[str, str], KnownSession] = {}  # session and subagent
        self._by_process: dict[Process, KnownSession] = {}  # the session that used a process last
        self._by_call: dict[str, Session] = {}  # by tool use id

    def get(self, session_id: str, subagent_id: str) -> KnownSession | None:
        return self._by_id.get((session_id, subagent_id))

    def add(self, session: Session, process: Process | None = None) -> KnownSession:
        """Cache a session by its ids, and as the latest one of `process`. A full cache drops its oldest entry."""
        known = KnownSession(session, process)
        _add(self._by_id, (session.session_id, session.subagent_id), known, KNOWN_MAX)
        if process:
            self.set_latest(known, process)
        return known

    def set_latest(self, known: KnownSession, process: Process) -> None:
        """Record this session as the most recent one of a process."""
        _add(self._by_process, process, known, KNOWN_MAX)

    def latest_of(self, processes: Iterable[Process], agent: str = "") -> Session | None:
        """Return the latest session of the first process that has one, and only of `agent` if it is not empty."""
        for process in processes:
            known = self._by_process.get(process)
            if known and not known.has_ended and agent in ("", known.session.agent):
                return known.session
        return None

    def list_processes(self) -> dict[Process, Session]:
        return {process: known.session for process, known in self._by_process.items() if not known.has_ended}

    def add_call(self, tool_use_id: str, session: Session) -> None:
        _add(self._by_call, tool_use_id, session, CALLS_MAX)

    def find_by_call(self, tool_use_id: str) -> Session | None:
        return self._by_call.get(tool_use_id)

    def set_ended(self, session: Session) -> None:
        """Mark one session as ended, so that its next request registers it again."""
        if known := self.get(session.session_id, session.subagent_id):
            known.has_ended = True

    def end(self, workspace: str, instance: str) -> list[KnownSession]:
        """Mark a session and its subagents as ended, call `on_end` for each, and return them."""
        ended = [
            known
            for known in self._by_id.values()
            if known.session.workspace == workspace
            and (known.session.instance_id == instance or known.session.instance_id.startswith(f"{instance}."))
        ]
        for known in ended:
            known.has_ended = True
            self._on_end(workspace, known.session.instance_id)
            if known.process and self._by_process.get(known.process) is known:
                del self._by_process[known.process]
        return ended


def _add(cache: dict[Key, Value], key: Key, value: Value, size_max: int) -> None:
    """Add an entry to a cache. A full one loses its oldest entry."""
    if key not in cache and len(cache) >= size_max:
        del cache[next(iter(cache))]
    cache[key] = value


class SessionLiveness:
    """Watches the processes of sessions while `run` is active."""

    def __init__(self, store: SessionStore, known: KnownSessions) -> None:
        self._store = store
        self._known = known
        self._check_needed = asyncio.Event()
        self._watcher = ProcessWatcher(lambda _: self._check_needed.set())

    async def run(self) -> None:
        """Call `check` whenever a watched process ends, and at least every `CHECK_EVERY_S`, until cancelled."""
        try:
            while True:
                self._check_needed.clear()
                with suppress(ClaudeBenchError):
                    await self.check()
                    await self._wait(CHECK_EVERY_S)
                    continue
                await asyncio.sleep(POLL_EVERY_S)  # the store is down
        finally:
            self._watcher.close()

    async def _wait(self, seconds: float) -> None:
        """Wait until a process has ended, at most for some seconds."""
        until_s = monotonic() + seconds
        while monotonic() < until_s and not self._check_needed.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_EVERY_S if self._watcher.polled else until_s - monotonic()):
                    await self._check_needed.wait()
            self._watcher.poll()

    async def check(self) -> None:
        """End the sessions whose process has ended, and watch the processes of all others on this machine."""
        for process, session in await self._store.load_processes():
            if process not in self._watcher and not is_running(process):
                await self._end(session, process)
                continue
            self._watcher.watch(process)
            known = self._known.get(session.session_id, "")
            if known is None or known.process != process:
                known = self._known.add(session, process)
                known.renewed_s = -RENEW_EVERY_S  # renew at once, which shows whether the session has ended
            await self._renew(known)

    async def watch(self, session: Session, process: Process) -> None:
        """Store a session's process and start watching it, so that `run` ends the session when the process exits."""
        await self._store.save_process(session, process)
        was_polling = bool(self._watcher.polled)
        self._watcher.watch(process)
        if self._watcher.polled and not was_polling:
            self._check_needed.set()  # interrupts the long sleep in `_wait`, so that polling begins

    async def _end(self, session: Session, process: Process) -> None:
        """End the session of an exited process and release its tasks, unless it was resumed in another process."""
        origin = Origin(session.workspace)
        change = await self._store.close(origin, session.instance_id, "process ended", process, is_lost=True)
        known = self._known.get(session.session_id, "")
        # No position: it was resumed, or another server ended it.
        if change.position or (known and known.process == process):
            self._known.end(session.workspace, session.instance_id)
        await self._store.delete_process(session, process)

    async def _renew(self, known: KnownSession) -> None:
        """Once an hour, keep a session and its workspace assignment from expiring. Mark it as ended if it is gone."""
        if monotonic() - known.renewed_s > RENEW_EVERY_S:
            known.renewed_s = monotonic()
            is_registered, _ = await asyncio.gather(
                self._store.observe(known.session),
                self._store.assign_workspace(known.session.session_id, known.session.workspace),
            )
            if not is_registered:
                self._known.set_ended(known.session)
