"""Counts the requests that hook events carry, and those in the transcripts that they name.

Counting begins after the reply to the hook, unless a budget waits for it. An agent writes its transcript with a delay,
and no hook follows the last request of a turn, so the files are read again a second after the last hook. Offsets are in
memory only: the store ignores a request that it has counted.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.agents.transcripts import MISSING, Transcript, find_reader
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, InvalidParams
from claudebench.known_agents import KNOWN_AGENTS
from claudebench.timeouts import DEFAULT_TIMEOUTS, Timeouts

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.agents.adapter import HookCall
    from claudebench.core.rpc.context import Caller

EVENT_FIELD = "claudebench_usage"
AGAIN_AFTER_S = 1.0
SESSIONS_MAX = 2_000
FILES_MAX = REPORTS_MAX = 200  # of each session
PATH_MAX = 4096
REMOTE = "it runs on another machine, which has reported no counts"
NO_COUNTS = "its transcript has no counts"
NOTHING_COUNTED = (MISSING, REMOTE, NO_COUNTS)
"""Reasons that no longer hold when a request of the session has been counted."""
INVALID = {"unknown": "it has reported counts of an unknown form"}
_READERS = {agent: find_reader(agent) for agent in KNOWN_AGENTS}
_warn = ThrottledLog.to_log("warning")


@dataclass(slots=True)
class CountedSession:
    """`named` are the files that hooks have named since the last pause, and `due` those to read now."""

    caller: Caller
    params: dict[str, Any] = field(default_factory=dict)
    transcripts: dict[str, Transcript] = field(default_factory=dict)
    named: set[Transcript] = field(default_factory=set)
    due: set[Transcript] = field(default_factory=set)
    reports: deque[dict[str, Any]] = field(default_factory=deque)  # until the store has taken them
    why_nothing: str = NO_COUNTS  # '' after the first request
    has_stopped: bool = False
    counting: asyncio.Task[None] | None = None
    again: asyncio.TimerHandle | None = None


class UsageCounter:
    def __init__(
        self, dispatch: Callable[[str, bytes, Caller], Awaitable[object]], timeouts: Timeouts = DEFAULT_TIMEOUTS
    ) -> None:
        self._dispatch = dispatch
        self._wait_s = timeouts.usage_count_s
        self._sessions: dict[str, CountedSession] = {}  # the most recent one last

    def note(self, event: dict[str, Any], call: HookCall, caller: Caller) -> CountedSession | None:
        """Remember what an event has to count. If it has something, pass the result to `start` after the decision."""
        agent = call.params["agent"]
        carried = event.get(EVENT_FIELD)
        reader = _READERS[agent]
        is_remote = carried is None and not caller.is_local
        paths = reader.find_transcripts(event) if reader and carried is None and not is_remote else ()
        if not (paths or carried or is_remote) or not caller.metadata.session_id:
            return None  # only the id separates the sessions of members
        if caller.workspace == CHECK_WORKSPACE or not caller.identity.has_right("work"):  # a check has a scripted model
            return None
        session = self._sessions.pop(caller.metadata.session_id, None) or CountedSession(caller)
        self._sessions[caller.metadata.session_id] = session
        if len(self._sessions) > SESSIONS_MAX:
            del self._sessions[next(iter(self._sessions))]
        if caller.metadata.instance_id:
            session.caller = caller
        worker_task = call.params.get("workerTask") or session.params.get("workerTask")
        session.params = {"agent": agent, "workerTask": worker_task}
        session.has_stopped |= call.command == "hook.stop"
        if isinstance(carried, dict) and len(session.reports) < REPORTS_MAX:
            session.reports.append(carried)
        if is_remote:
            session.why_nothing = session.why_nothing and REMOTE
        elif reader:
            for path in (each for each in paths if len(each) <= PATH_MAX):
                known = session.transcripts.pop(path, None)
                transcript = session.transcripts[path] = known or Transcript(path, reader)
                session.named.add(transcript)
                session.due.add(transcript)
                if len(session.transcripts) > FILES_MAX:
                    session.named.discard(session.transcripts.pop(next(iter(session.transcripts))))
        return session

    def start(self, session: CountedSession) -> None:
        """Count in the background, now and after a pause."""
        self._begin(session)
        self._schedule(session)

    async def wait(self, session_id: str, within_s: float | None = None) -> bool:
        """Count what the hooks of a session have named, and return whether all was stored in time."""
        if session := self._sessions.get(session_id):
            await asyncio.wait((self._begin(session),), timeout=within_s or self._wait_s)
            return not session.reports and bool(session.counting and session.counting.done())
        return True

    async def run(self) -> None:
        """Count the last requests when the server stops."""
        try:
            await asyncio.Future()
        finally:
            if last := [self._read_again(each) for each in self._sessions.values() if each.again]:
                await asyncio.wait(last, timeout=self._wait_s)
            for session in self._sessions.values():
                for running in session.again, session.counting:
                    if running:
                        running.cancel()

    def _begin(self, session: CountedSession) -> asyncio.Task[None]:
        if not session.counting or session.counting.done():
            # In a new context, because the trace of the hook ends earlier.
            session.counting = asyncio.create_task(self._count(session), context=contextvars.Context())
        return session.counting

    def _schedule(self, session: CountedSession) -> None:
        if session.again:
            session.again.cancel()
        session.again = asyncio.get_running_loop().call_later(AGAIN_AFTER_S, self._read_again, session)

    def _read_again(self, session: CountedSession) -> asyncio.Task[None]:
        if session.again:
            session.again.cancel()
        session.due |= session.named
        session.again, session.named = None, set()
        return self._begin(session)

    async def _count(self, session: CountedSession) -> None:
        while True:
            if session.reports:
                if not await self._report(session):
                    return self._schedule(session)
            elif session.due:
                await self._read(session, session.due.pop())
            elif session.has_stopped and session.why_nothing and not session.again:
                session.reports.append({"unknown": session.why_nothing})
                session.has_stopped = False
            else:
                return None

    async def _read(self, session: CountedSession, transcript: Transcript) -> None:
        report = await asyncio.to_thread(transcript.read)
        if transcript.has_more:
            session.due.add(transcript)
        if report.get("unknown") == MISSING:  # usual before the first reply
            session.why_nothing = session.why_nothing and MISSING
            return
        session.why_nothing = session.why_nothing and NO_COUNTS
        if report:
            session.reports.append(report)

    async def _report(self, session: CountedSession) -> bool:
        """Send the oldest report, and return False if that has to be repeated later."""
        report = session.reports[0]
        try:
            await self._dispatch("usage.report", msgspec.json.encode(report | session.params), session.caller)
        except InvalidParams as error:
            _warn("the usage of a session was not counted", error=error.message)
            if report is not INVALID:
                session.reports.append(INVALID)
        except ClaudeBenchError:
            return False
        else:
            if report.get("requests") or report.get("unknown") not in (None, *NOTHING_COUNTED):
                session.why_nothing = ""
        session.reports.popleft()
        return True
