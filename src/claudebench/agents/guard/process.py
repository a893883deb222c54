"""Decides expensive calls, and parses the rules files of repositories, in a second process.

A thread would share the server's interpreter lock, and so delay other clients.

The process starts with the first expensive call, and its messages are msgpack.
It ends itself when one decision takes `DECISION_CPU_S`, and the next call starts a new one.
Sessions take turns, so that a session that sends many calls delays only itself.

After an update, a new process would run other code than the server. Until the server restarts, a thread does the work
instead.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import chain
from traceback import format_exception

import msgspec

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.facts.tools import is_quick
from claudebench.agents.guard.model import Decision, Mode, ToolCall
from claudebench.agents.guard.rules.exceptions import RuleException
from claudebench.agents.guard.rules.rule import Rule
from claudebench.agents.guard.rules.rule_file import RuleFile, parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_loader import CACHED_SETS_MAX
from claudebench.agents.guard.rules.rule_set import RuleSet
from claudebench.base.machine.build import was_replaced
from claudebench.core.offload_process import OffloadProcess, read_request, write_reply
from claudebench.errors import SettingsError

DECISION_CPU_S = 2.0
ANSWER_WITHIN_S = 4.0
END_WITHIN_S = 1.0
START_WITHIN_S = 30.0  # on a busy machine; usually 0.3 s
WAITING_MAX = 256  # calls
WAITING_PER_SESSION_MAX = 32
PARSING = "rules"  # the key of the queue for rules files; each session has its own queue
NICE = 5  # ordinary calls come first when the machine is busy

BUSY = Decision(
    "deny", "too many calls wait for the guard. Repeat this call when the others are answered.", "guard-busy"
)
TOO_SLOW = Decision(
    "deny",
    "the guard could not check this call in time, so it is denied. Split it into smaller calls.",
    "guard-timeout",
)


class GuardBusy(Exception):
    """Too many calls wait for the process."""


class _DecisionRequest(msgspec.Struct, array_like=True, tag=True):
    """A request to decide a call. It includes the rules only if the process does not know their version."""

    call: ToolCall
    version: str
    rules: tuple[Rule, ...] | None = None
    repository_rules: tuple[Rule, ...] = ()
    load_error: str = ""
    mode: Mode = "standard"
    exceptions: tuple[RuleException, ...] = ()


class _ParseRequest(msgspec.Struct, array_like=True, tag=True):
    """A request to parse a repository's rules file. `path` is its name in errors."""

    text: str
    path: str


class _Reply(msgspec.Struct, array_like=True):
    """The second process's reply to either kind of request."""

    decision: Decision | None = None  # None: send the request again, with the rules
    file: RuleFile | None = None
    error: str = ""  # why the file is invalid, or the traceback of an internal error


class _Job(msgspec.Struct):
    """A queued request: the function that sends it, and the future that its caller awaits."""

    work: Callable[[], Awaitable[_Reply]]
    reply: asyncio.Future[_Reply]


class GuardProcess:
    """Decides quick calls at once, and other calls in the second process while `run` is active."""

    def __init__(
        self,
        guard: Guard,
        *,
        own_directories: tuple[str, ...] = (),
        on_error: Callable[[ToolCall, Exception], None] = lambda *_: None,
    ) -> None:
        """Wrap a guard. Pass the same `own_directories` and `on_error` as to the guard."""
        self._guard = guard
        self._own_directories = own_directories
        self._on_error = on_error
        self._jobs_by_session: dict[str, deque[_Job]] = {}  # in serving order; no queue is empty
        self._has_jobs = asyncio.Event()
        self._process = OffloadProcess("-m", "claudebench.agents.guard.process", *own_directories)
        self._thread_handler: _RequestHandler | None = None  # replaces the process after an update

    @property
    def pid(self) -> int | None:
        """The id of the process, or None if none runs."""
        return self._process.pid or None

    def decide(self, call: ToolCall, rules: RuleSet | None = None) -> Decision | Awaitable[Decision]:
        """Return the decision of the guard on a call, or an awaitable one. Never raises."""
        rules = rules or self._guard.rules
        if rules.is_quick and not call.scripts and is_quick(call):
            return self._guard.decide(call, rules)
        return self._decide(call, rules)

    async def _decide(self, call: ToolCall, rules: RuleSet) -> Decision:
        """Queue a call for the second process and await its decision. A full queue or any failure denies the call."""
        try:
            reply = await self._enqueue_and_wait(
                call.session_id or call.instance_id or "", partial(self._request_decision, call, rules)
            )
        except GuardBusy:
            return BUSY
        except Exception as error:  # noqa: BLE001 - no error may allow a call
            self._on_error(call, error)
            return TOO_SLOW
        if reply.error:
            self._on_error(call, RuntimeError(reply.error))
        return reply.decision or TOO_SLOW

    async def parse(self, text: str, path: str) -> RuleFile:
        """Parse the text of a rules file, which can take 20 ms.

        Raises:
            SettingsError: the file is invalid, or cannot be parsed now.
        """
        try:
            reply = await self._enqueue_and_wait(PARSING, partial(self._send, _ParseRequest(text, path)))
        except Exception as error:
            raise SettingsError(f"{path}: cannot be parsed now ({type(error).__name__}); repeat the call") from error
        if reply.file is None:
            raise SettingsError(reply.error)
        return reply.file

    async def _enqueue_and_wait(self, session: str, work: Callable[[], Awaitable[_Reply]]) -> _Reply:
        """Add a job to the session's queue and wait for its reply.

        At the overall limit, a job of the longest queue is rejected to make room.

        Raises:
            GuardBusy: there is no room for this job, or it was later rejected to make room for another.
        """
        queue_length = len(self._jobs_by_session.get(session, ()))
        if queue_length >= WAITING_PER_SESSION_MAX:
            raise GuardBusy
        if sum(map(len, self._jobs_by_session.values())) >= WAITING_MAX:
            longest = max(self._jobs_by_session.values(), key=len)
            if len(longest) <= queue_length + 1:
                raise GuardBusy
            _reject(longest.pop())  # the newest call of the session with the most calls
        job = _Job(work, asyncio.get_running_loop().create_future())
        self._jobs_by_session.setdefault(session, deque()).append(job)
        self._has_jobs.set()
        return await job.reply

    async def run(self) -> None:
        """Work on the waiting calls, one at a time. The process is killed when this is cancelled."""
        try:
            while True:
                await self._has_jobs.wait()
                job = self._next_job()
                if not job.reply.done():  # done means that the caller has cancelled it
                    await self._run_job(job)
        finally:
            await self._process.kill(END_WITHIN_S)

    def _next_job(self) -> _Job:
        """Remove and return the next job, serving the sessions round-robin."""
        session = next(iter(self._jobs_by_session))
        jobs = self._jobs_by_session.pop(session)
        job = jobs.popleft()
        if jobs:
            self._jobs_by_session[session] = jobs  # now the last one
        if not self._jobs_by_session:
            self._has_jobs.clear()
        return job

    async def _run_job(self, job: _Job) -> None:
        """Run a job, starting the process if necessary, and resolve its future unless the caller has cancelled it.

        After an error the process is killed, so that a late reply cannot be mistaken for the next job's.
        """
        try:
            if self.pid is None:
                await self._start()
            async with asyncio.timeout(ANSWER_WITHIN_S):
                reply = await job.work()
            if not job.reply.done():
                job.reply.set_result(reply)
        except Exception as error:  # noqa: BLE001 - the caller handles it
            await self._process.kill(END_WITHIN_S)
            if not job.reply.done():
                job.reply.set_exception(error)

    async def _request_decision(self, call: ToolCall, rules: RuleSet) -> _Reply:
        """Request a decision by the rules' version. If the process does not know it, send the full rules."""
        reply = await self._send(_DecisionRequest(call, rules.version))
        if reply.decision is not None:
            return reply
        repository_rules = rules.repository.rules if rules.repository else ()
        exceptions = tuple(chain.from_iterable(rules.exceptions.values()))
        return await self._send(
            _DecisionRequest(
                call, rules.version, rules.rules, repository_rules, rules.load_error, rules.mode, exceptions
            )
        )

    async def _send(self, request: _DecisionRequest | _ParseRequest) -> _Reply:
        """Send a request to the process, or to the thread that replaces it, and return the reply.

        Replies need no ids, because only one job runs at a time.
        """
        if self._thread_handler:
            return await asyncio.to_thread(self._thread_handler.handle, request)
        self._process.send(msgspec.msgpack.encode(request))
        return msgspec.msgpack.decode(await self._process.receive(), type=_Reply)

    async def _start(self) -> None:
        """Start the process and wait until it is ready. If the installed code has changed, use a thread instead."""
        if self._thread_handler or was_replaced():
            self._thread_handler = self._thread_handler or _RequestHandler(self._own_directories)
            return
        await self._process.start()
        await self._process.receive(START_WITHIN_S)  # an empty message means that it is ready


def _reject(job: _Job) -> None:
    """Make a queued job's caller fail with `GuardBusy`, unless it has already stopped waiting."""
    if not job.reply.done():
        job.reply.set_exception(GuardBusy())


# -- in the second process


class _RequestHandler:
    """Handles decision and parse requests, and caches the rule sets that it receives by version."""

    def __init__(self, own_directories: tuple[str, ...]) -> None:
        self._traceback = ""
        self._guard = Guard(builtin_rules(), own_directories=own_directories, on_error=self._keep_error)
        self._rule_sets = {builtin_rules().version: builtin_rules()}

    def handle(self, request: _DecisionRequest | _ParseRequest) -> _Reply:
        """Parse a rules file or decide a call. An empty reply requests the rules of an unknown version."""
        if isinstance(request, _ParseRequest):
            try:
                return _Reply(file=parse_rule_file(request.text, request.path))
            except SettingsError as error:
                return _Reply(error=error.message)
        if request.rules is not None:
            self._add_rule_set(request.version, request.rules, request)
        rules = self._rule_sets.get(request.version)
        if rules is None:
            return _Reply()
        self._traceback = ""
        return _Reply(self._guard.decide(request.call, rules), error=self._traceback)

    def _add_rule_set(self, version: str, rules: tuple[Rule, ...], request: _DecisionRequest) -> None:
        """Build a request's rule set and cache it. A full cache is emptied, since the server resends on request."""
        if len(self._rule_sets) >= CACHED_SETS_MAX:
            self._rule_sets.clear()
        repository = RuleSet(request.repository_rules) if request.repository_rules else None
        self._rule_sets[version] = RuleSet(
            rules, request.load_error, repository=repository, mode=request.mode, exceptions=request.exceptions
        )

    def _keep_error(self, _: ToolCall, error: Exception) -> None:
        """Store the traceback of the guard's internal error, which `handle` returns with the decision."""
        self._traceback = "".join(format_exception(error))


def main() -> None:
    """Handle requests until the standard input is closed. `DECISION_CPU_S` ends the process by a signal."""
    os.nice(NICE)
    handler = _RequestHandler(tuple(sys.argv[1:]))
    decoder = msgspec.msgpack.Decoder(_DecisionRequest | _ParseRequest)
    write_reply(b"")  # ready
    while message := read_request():
        signal.setitimer(signal.ITIMER_PROF, DECISION_CPU_S)
        reply = msgspec.msgpack.encode(handler.handle(decoder.decode(message)))
        signal.setitimer(signal.ITIMER_PROF, 0)
        write_reply(reply)


if __name__ == "__main__":
    main()
