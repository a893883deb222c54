"""Counts model requests, from the usage reports in hook events and from the transcript files that hook events name.

Counting begins after the hook's reply, unless a budget check waits for it. An agent writes its transcript with a delay,
and no hook follows a turn's last request, so the files are read again a second after the last hook. Read offsets are
kept only in memory, which is safe because the store ignores a request that it has already counted.

While neither a budget nor a task depends on a session's counts, its tool calls within one second are counted together.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections import deque
from dataclasses import dataclass, field
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.agents.domains.usage.overdue import ExpectedCounts, WatchedTurn
from claudebench.agents.domains.usage.uncounted import NO_COUNTS, NOT_REPORTED, NOTHING_COUNTED, REMOTE, SUBAGENTS
from claudebench.agents.programs.transcript_watch import USAGE_EVENT
from claudebench.agents.protocol.transcripts import MISSING, TEXT_MAX, Transcript, find_reader
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.timeouts import DEFAULT_TIMEOUTS, Timeouts
from claudebench.core.rpc.context import Context
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, InvalidParams

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.agents.domains.usage.uncounted import UncountedAgents
    from claudebench.agents.protocol.adapter import HookCall
    from claudebench.agents.protocol.transcripts import UsageReader
    from claudebench.core.rpc.context import Caller, CommandRunner

EVENT_FIELD = "claudebench_usage"  # the field in which a hook event carries its own usage report
REREAD_AFTER_S = 1.0
COMBINED_S = 1.0
SESSIONS_MAX = 2_000
FILES_MAX = 200  # transcripts per session
REPORTS_MAX = 200  # queued reports per session
PATH_MAX = 4096
POLLS_MIN = 4  # fewer usage events in a row can all belong to one slow reply
FINISH_WITHIN_S = 8.0  # includes the first lookup of a price, on a busy machine
TOKEN_FIELDS = ("input", "cacheRead", "cacheWrite", "output")
INVALID = {"unknown": "it has reported counts of an unknown form"}
_READERS = {agent: find_reader(agent) for agent in KNOWN_AGENTS}
_warn = ThrottledLog.to_log("warning")


class QueuedUsage(NamedTuple):
    """The parameters of a `usage.report`, and the turn in which they were found."""

    report: dict[str, Any]
    turn: WatchedTurn


@dataclass(slots=True)
class CountedSession:
    """The state of usage counting for one agent session."""

    caller: Caller
    expected: ExpectedCounts
    params: dict[str, Any] = field(default_factory=dict)  # added to every `usage.report` request
    transcripts: dict[str, Transcript] = field(default_factory=dict)  # by path, most recently used last
    to_read: set[Transcript] = field(default_factory=set)
    to_reread: set[Transcript] = field(default_factory=set)  # read once more when `reread_timer` fires
    reports: deque[QueuedUsage] = field(default_factory=deque)  # not yet accepted by the store
    unknown_reason: str = NOT_REPORTED  # the best explanation, should a count become overdue
    read_at_s: float = 0  # counts that the agent wrote before this monotonic time are queued or stored
    needs_hook: bool = False  # its hooks read its transcripts, so no count can arrive before the next hook
    polls: int = 0  # how often its transcript has grown since its last hook
    combines_until_s: float = 0  # until this monotonic time, a tool call leaves its transcripts queued
    has_deferred: bool = False  # a tool call has done so since counting last began
    counting: asyncio.Task[None] | None = None
    reread_timer: asyncio.TimerHandle | None = None

    def queue_report(self, report: dict[str, Any]) -> None:
        self.reports.append(QueuedUsage(report, self.expected.turn))

    def expect_counts(self, event: dict[str, Any], command: str) -> None:
        """Record what a hook event proves about the session's model requests."""
        now_s = monotonic()
        if EVENT_FIELD in event or not self.needs_hook:
            self.read_at_s = now_s
        if subagent := event.get("agent_id"):
            self.expected.note_subagent_hook(str(subagent)[:TEXT_MAX], command, now_s)
            return
        # OpenCode ends every turn with Interrupt, also one in which no model has replied.
        is_end = self.expected.agent == "opencode" and event.get("hook_event_name") == "Interrupt"
        has_worked = is_end and self.expected.turn.calls
        self.expected.note_hook("hook.stop" if has_worked else command, now_s)

    def take_overdue_reason(self) -> str:
        """Return why requests are missing if a count has become overdue, or else ''."""
        if self.expected.turn.take_overdue(self.read_at_s):
            return self.unknown_reason
        subagents = [turn for turn in self.expected.subagents.values() if turn.take_overdue(self.read_at_s)]
        return SUBAGENTS if subagents and self.expected.was_ever_counted else ""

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
        self,
        runner: Callable[[], CommandRunner],
        uncounted: UncountedAgents,
        timeouts: Timeouts = DEFAULT_TIMEOUTS,
    ) -> None:
        """Create the counter. `runner` returns the dispatcher."""
        self._runner = runner
        self.uncounted = uncounted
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
        has_source = paths or attached_report is not None or is_unreachable
        if not has_source and not self.uncounted.has_budget:  # under a budget, the lack of a source is reported
            return None
        session_id = caller.metadata.session_id
        is_setup_check = caller.workspace == CHECK_WORKSPACE  # its scripted model costs nothing
        # Without an id, different members' sessions would be mixed up.
        if not session_id or is_setup_check or not caller.identity.has_right("work"):
            return None

        # The sessions form an LRU cache: a used entry moves to the end, and the first entry is evicted.
        session = self._sessions.pop(session_id, None) or CountedSession(caller, ExpectedCounts(agent))
        self._sessions[session_id] = session
        if len(self._sessions) > SESSIONS_MAX:
            del self._sessions[next(iter(self._sessions))]
        if caller.metadata.instance_id:
            session.caller = caller
        worker_task = call.params.get("workerTask") or session.params.get("workerTask")
        session.params = {"agent": agent, "workerTask": worker_task}
        if attached_report and isinstance(attached_report, dict) and len(session.reports) < REPORTS_MAX:
            session.queue_report(attached_report)
        if reader and attached_report is not None:
            session.needs_hook = call.command != "hook.session_end"
        elif is_unreachable and call.command in ("hook.pre_tool", "hook.stop") and reader and not caller.identity.task:
            session.needs_hook = False  # Claude Code has sent it directly, without our hook program
            session.unknown_reason = REMOTE
        session.expect_counts(event, call.command)  # only now, because a prompt carries the previous turn's counts
        if reader and paths:
            session.queue_transcripts(paths, reader)
        if session.polls or (reader and call.params.get("event") == USAGE_EVENT):
            self._update_polls(session, call)
        return session

    def _update_polls(self, session: CountedSession, call: HookCall) -> None:
        if call.params.get("event") == USAGE_EVENT:
            session.polls += 1
            return
        session.polls = 0
        if entry := self.uncounted.find_entry(session.caller):
            entry.polls_over_budget = False

    async def check_polling(self, session: CountedSession) -> None:
        """Record whether a session exceeds a budget while it runs no hook that could stop it."""
        entry = self.uncounted.find_entry(session.caller)
        if not entry or session.polls < POLLS_MIN or not self.uncounted.has_budget:
            return
        if session.params["workerTask"]:  # its worker stops the process
            return
        check = await Context(self._runner(), session.caller).commands.budget.check(task_id=entry.owner.task or None)
        entry.polls_over_budget = bool(check.reached and session.polls)  # a hook can have arrived meanwhile

    def start(self, session: CountedSession) -> None:
        """Count a session's queued usage in the background, and read its transcripts again after a pause."""
        self._ensure_counting(session)
        self._schedule_reread(session)

    def start_or_defer(self, session: CountedSession) -> None:
        """Count as `start` does, unless that has just happened and nothing needs the counts yet."""
        if monotonic() < session.combines_until_s and not self._is_urgent(session):
            session.has_deferred = True
            self._schedule_reread(session)
            return
        session.combines_until_s = monotonic() + COMBINED_S
        self.start(session)

    def _is_urgent(self, session: CountedSession) -> bool:
        if self.uncounted.has_budget or session.reports or session.params["workerTask"] or session.expected.subagents:
            return True
        # A request is charged to the task that is held when it is counted, and a task can end at any time.
        latest = self.uncounted.find_entry(session.caller)
        return not latest or bool(latest.owner.task)

    async def count_deferred(self, session: CountedSession, within_s: float) -> None:
        """Count what `start_or_defer` has left, before the session may receive a task."""
        session.combines_until_s = 0
        if session.has_deferred:
            await asyncio.wait((self._ensure_counting(session),), timeout=within_s)

    async def wait(self, session_id: str, within_s: float | None = None) -> bool:
        """Count a session's queued usage now, and return whether all of it was stored in time."""
        if session := self._sessions.get(session_id):
            await asyncio.wait((self._ensure_counting(session),), timeout=within_s or self._wait_s)
            return not session.reports and bool(session.counting and session.counting.done())
        return True

    async def finish(self, workspace: str, member: str, task: str) -> None:
        """Count the last requests of a worker's agent that has exited, so that its task's usage is complete."""
        counts = []
        for session in self._sessions.values():
            caller = session.caller
            if (caller.workspace, caller.identity.member, session.params["workerTask"]) == (workspace, member, task):
                session.to_reread.update(session.transcripts.values())
                counts.append(self._reread(session))
                session.read_at_s = inf  # it will write nothing more
        if counts:
            await asyncio.wait(counts, timeout=FINISH_WITHIN_S)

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
        session.has_deferred = False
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
        session.reread_timer = None
        if not session.needs_hook:
            session.read_at_s = monotonic()
        if session.expected.is_waiting and not session.needs_hook:
            self._schedule_reread(session)
        else:
            session.to_reread = set()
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
            elif reason := session.take_overdue_reason():
                session.queue_report({"unknown": reason})
            else:
                return

    async def _read(self, session: CountedSession, transcript: Transcript) -> None:
        """Read the next part of a transcript, and queue a report of the usage in it."""
        if transcript.is_unchanged():  # true after most hooks, and much cheaper than waking a thread
            return
        report = await asyncio.to_thread(transcript.read)
        if transcript.has_more:
            session.to_read.add(transcript)
        is_missing = report.get("unknown") == MISSING  # normal before the model's first reply, so not reported yet
        if session.unknown_reason in (NOT_REPORTED, MISSING):
            session.unknown_reason = MISSING if is_missing else NO_COUNTS
        if session.unknown_reason == MISSING and session.expected.turn.calls:
            session.expected.turn.expect_count(monotonic())  # even an agent that counts late has saved its prompt
        if report and not is_missing:
            session.queue_report(report)

    async def _send_report(self, session: CountedSession) -> bool:
        """Send the oldest report, and return False if it must be retried. An invalid one is replaced by INVALID."""
        report, turn = session.reports[0]
        try:
            # The report is the agent's unchecked JSON, which only the command validates.
            await self._runner().dispatch("usage.report", msgspec.json.encode(report | session.params), session.caller)
        except InvalidParams as error:
            _warn("the usage of a session was not counted", error=error.message)
            if report is not INVALID:
                session.queue_report(INVALID)
        except ClaudeBenchError:
            return False
        else:
            # Some gateways return 0 for every count.
            counted = [request for request in report.get("requests", ()) if any(map(request.get, TOKEN_FIELDS))]
            if counted:
                session.expected.note_counts(turn, of_subagent=any(request.get("subagent") for request in counted))
            elif report.get("unknown", "") not in ("", SUBAGENTS, *NOTHING_COUNTED):
                session.unknown_reason = report["unknown"]  # it is more specific
        session.reports.popleft()
        return True
