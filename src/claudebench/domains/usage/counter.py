"""Counts model requests, from the usage reports in hook events and from the transcript files that hook events name.

Counting begins after the hook's reply, unless a budget check waits for it. An agent writes its transcript with a delay,
and no hook follows a turn's last request, so the files are read again a second after the last hook. Read offsets are
kept only in memory, which is safe because the store ignores a request that it has already counted.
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
    from collections.abc import Awaitable, Callable, Iterable

    from claudebench.agents.adapter import HookCall
    from claudebench.agents.transcripts import UsageReader
    from claudebench.core.rpc.context import Caller

EVENT_FIELD = "claudebench_usage"  # the field in which a hook event carries its own usage report
REREAD_AFTER_S = 1.0
SESSIONS_MAX = 2_000
FILES_MAX = 200  # transcripts per session
REPORTS_MAX = 200  # queued reports per session
PATH_MAX = 4096
REMOTE = "it runs on another machine, which has reported no counts"
NO_COUNTS = "its transcript has no counts"
NOTHING_COUNTED = (MISSING, REMOTE, NO_COUNTS)
"""Reasons for unknown usage that become obsolete once one of the session's requests has been counted."""
INVALID = {"unknown": "it has reported counts of an unknown form"}
_READERS = {agent: find_reader(agent) for agent in KNOWN_AGENTS}
_warn = ThrottledLog.to_log("warning")


@dataclass(slots=True)
class CountedSession:
    """The state of usage counting for one agent session."""

    caller: Caller
    params: dict[str, Any] = field(default_factory=dict)  # added to every `usage.report` request
    transcripts: dict[str, Transcript] = field(default_factory=dict)  # by path, most recently used last
    to_read: set[Transcript] = field(default_factory=set)
    to_reread: set[Transcript] = field(default_factory=set)  # read once more when `reread_timer` fires
    reports: deque[dict[str, Any]] = field(default_factory=deque)  # not yet accepted by the store
    unknown_reason: str = NO_COUNTS  # why nothing has been counted so far; '' for good after the first request
    has_stopped: bool = False  # a turn has ended, so there should be some usage by now
    counting: asyncio.Task[None] | None = None
    reread_timer: asyncio.TimerHandle | None = None

    def queue_transcripts(self, paths: Iterable[str], reader: UsageReader) -> None:
        """Queue transcript files to be read now and again later. Beyond `FILES_MAX`, forget the least recently used."""
        for path in paths:
            if len(path) > PATH_MAX:
                continue
            transcript = self.transcripts.pop(path, None) or Transcript(path, reader)
            self.transcripts[path] = transcript
            self.to_read.add(transcript)
            self.to_reread.add(transcript)
            if len(self.transcripts) > FILES_MAX:
                oldest_path = next(iter(self.transcripts))
                self.to_reread.discard(self.transcripts.pop(oldest_path))


class UsageCounter:
    """Collects each session's usage in the background, and sends it to the `usage.report` command."""

    def __init__(
        self, dispatch: Callable[[str, bytes, Caller], Awaitable[object]], timeouts: Timeouts = DEFAULT_TIMEOUTS
    ) -> None:
        """Create the counter. `dispatch` runs a command, given its name, its JSON parameters and the caller."""
        self._dispatch = dispatch
        self._wait_s = timeouts.usage_count_s
        self._sessions: dict[str, CountedSession] = {}  # the most recent one last

    def note(self, event: dict[str, Any], call: HookCall, caller: Caller) -> CountedSession | None:
        """Queue a hook event's usage report or transcripts. Return its session, or None if there is nothing to count.

        Pass the session to `start` once the hook's decision is made.
        """
        agent = call.params["agent"]
        reader = _READERS[agent]
        attached_report = event.get(EVENT_FIELD)
        # A task's token can come from a sandbox, whose paths mean other files here.
        shares_files = caller.is_local and not caller.identity.task
        is_unreachable = attached_report is None and not shares_files
        reads_transcripts = attached_report is None and not is_unreachable
        paths = reader.find_transcripts(event) if reader and reads_transcripts else ()
        if not (paths or attached_report or is_unreachable):
            return None
        session_id = caller.metadata.session_id
        if not session_id:  # without it, different members' sessions would be mixed up
            return None
        is_setup_check = caller.workspace == CHECK_WORKSPACE  # its scripted model costs nothing
        if is_setup_check or not caller.identity.has_right("work"):
            return None

        # The sessions form an LRU cache: a used entry moves to the end, and the first entry is evicted.
        session = self._sessions.pop(session_id, None) or CountedSession(caller)
        self._sessions[session_id] = session
        if len(self._sessions) > SESSIONS_MAX:
            del self._sessions[next(iter(self._sessions))]
        if caller.metadata.instance_id:
            session.caller = caller
        worker_task = call.params.get("workerTask") or session.params.get("workerTask")
        session.params = {"agent": agent, "workerTask": worker_task}
        session.has_stopped |= call.command == "hook.stop"
        if isinstance(attached_report, dict) and len(session.reports) < REPORTS_MAX:
            session.reports.append(attached_report)
        if is_unreachable and session.unknown_reason:
            session.unknown_reason = NO_COUNTS if caller.identity.task else REMOTE
        if reader and paths:
            session.queue_transcripts(paths, reader)
        return session

    def start(self, session: CountedSession) -> None:
        """Count a session's queued usage in the background, and read its transcripts again after a pause."""
        self._ensure_counting(session)
        self._schedule_reread(session)

    async def wait(self, session_id: str, within_s: float | None = None) -> bool:
        """Count a session's queued usage now, and return whether all of it was stored in time."""
        if session := self._sessions.get(session_id):
            await asyncio.wait((self._ensure_counting(session),), timeout=within_s or self._wait_s)
            return not session.reports and bool(session.counting and session.counting.done())
        return True

    async def run(self) -> None:
        """Wait until the server stops, then count the last requests and cancel all background work."""
        try:
            await asyncio.Future()
        finally:
            final_counts = [self._reread(session) for session in self._sessions.values() if session.reread_timer]
            if final_counts:
                await asyncio.wait(final_counts, timeout=self._wait_s)
            for session in self._sessions.values():
                if session.reread_timer:
                    session.reread_timer.cancel()
                if session.counting:
                    session.counting.cancel()

    def _ensure_counting(self, session: CountedSession) -> asyncio.Task[None]:
        """Return the session's counting task, starting one if none is running."""
        if not session.counting or session.counting.done():
            # Use a new context, because the task outlives the hook's trace.
            session.counting = asyncio.create_task(self._count(session), context=contextvars.Context())
        return session.counting

    def _schedule_reread(self, session: CountedSession) -> None:
        if session.reread_timer:
            session.reread_timer.cancel()
        session.reread_timer = asyncio.get_running_loop().call_later(REREAD_AFTER_S, self._reread, session)

    def _reread(self, session: CountedSession) -> asyncio.Task[None]:
        """Queue the recently used transcripts once more, and return the task that counts them."""
        if session.reread_timer:
            session.reread_timer.cancel()
        session.to_read |= session.to_reread
        session.to_reread = set()
        session.reread_timer = None
        return self._ensure_counting(session)

    async def _count(self, session: CountedSession) -> None:
        """Send the session's queued reports and read its queued transcripts, until none are left."""
        while True:
            if session.reports:
                if not await self._send_report(session):
                    self._schedule_reread(session)  # the timer also retries the report
                    return
            elif session.to_read:
                await self._read(session, session.to_read.pop())
            elif session.has_stopped and session.unknown_reason and not session.reread_timer:
                # A turn has ended and even the second read found nothing, so record that the usage is unknown.
                session.reports.append({"unknown": session.unknown_reason})
                session.has_stopped = False
            else:
                return

    async def _read(self, session: CountedSession, transcript: Transcript) -> None:
        """Read the next part of a transcript, and queue a report of the usage in it."""
        report = await asyncio.to_thread(transcript.read)
        if transcript.has_more:
            session.to_read.add(transcript)
        is_missing = report.get("unknown") == MISSING  # normal before the model's first reply, so not reported yet
        if session.unknown_reason:
            session.unknown_reason = MISSING if is_missing else NO_COUNTS
        if report and not is_missing:
            session.reports.append(report)

    async def _send_report(self, session: CountedSession) -> bool:
        """Send the oldest report, and return False if it must be retried. An invalid one is replaced by INVALID."""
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
            # After real counts or a more specific reason, there is no need to report that nothing was counted.
            if report.get("requests") or report.get("unknown") not in (None, *NOTHING_COUNTED):
                session.unknown_reason = ""
        session.reports.popleft()
        return True
