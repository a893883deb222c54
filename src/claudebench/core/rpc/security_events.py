"""Events about denied requests and about commands that only people can run.

Denied requests cannot flood the log. The first one of a caller is recorded at once. Further ones are counted, and
recorded as one event after 1 s, then after 2 s, 4 s and so on up to 60 s. Sixteen callers are counted separately; all
others share one counter. Events are sent through the spool, so they do not delay the reply. While the spool is half
full, denied requests are only counted.

The spool is the event writer that buffers events in memory while the store is unavailable.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.core.log.event import NO_CONTEXT, EventPayload, EventType, TraceContext
from claudebench.core.log.spool import SPOOL_SIZE
from claudebench.core.store.origin import Origin
from claudebench.errors import Blocked, ClaudeBenchError, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.log.spool import Spool
    from claudebench.core.rpc.context import Caller


class SecurityEventPayload(EventPayload, kw_only=True):
    """Requests of one caller. `kinds` counts them by cause, such as `token` or `host`. Empty fields are omitted.

    `caller` is an address. On a shared server it is the user, or `unknown`, and only the audit has the address.
    """

    caller: str
    outcome: str = ""
    count: int
    kinds: dict[str, int]
    code: int = 0
    message: str = ""
    path: str = ""
    command: str = ""


EVENTS = (
    EventType(
        "security.access_denied",
        "requests were denied, because of their Host, Origin, token or role, or by a hook",
        SecurityEventPayload,
    ),
    EventType("operator.command_run", "a user ran commands that agents cannot run", SecurityEventPayload),
)
DENIED_KINDS = ("host", "origin", "token", "role", "hook")
DENIED_CODES = frozenset({Unauthorized.code, Blocked.code})
CALLERS_MAX = 16
OTHERS = "others"
UNKNOWN = "unknown"
FIRST_INTERVAL_S = 1.0
MAX_INTERVAL_S = 60.0
TEXT_MAX = 200
STOP_WITHIN_S = 1.0
_encode = msgspec.json.Encoder().encode


@dataclass(frozen=True, slots=True)
class SecurityEvent:
    """One denied request, or one command that only people can run. `caller` is an address."""

    type: str
    workspace: str
    caller: str
    kind: str
    code: int = 0
    message: str = ""
    path: str = ""
    command: str = ""
    instance: str = ""
    outcome: str = "refused"
    trace: TraceContext = NO_CONTEXT


class _ThrottleKey(NamedTuple):
    """The fields by which events are grouped for throttling. `caller` is `OTHERS` for the shared counter."""

    type: str
    workspace: str
    caller: str


@dataclass(slots=True)
class _CallerThrottle:
    """The events of one caller that were counted since its last recorded event."""

    interval_s: float = FIRST_INTERVAL_S
    last: SecurityEvent | None = None
    kinds: Counter[str] = field(default_factory=Counter)
    timer: asyncio.TimerHandle | None = None


class SecurityEventRecorder:
    """The writer of security events, which throttles them for each caller."""

    def __init__(
        self,
        spool: Spool,
        workspace: str,
        call_later: Callable[[float, Callable[[], None]], Any] | None = None,
        *,
        is_shared: Callable[[], object] = bool,
    ) -> None:
        """Create a recorder; `workspace` receives the events that belong to no workspace.

        `is_shared` returns whether the server has members.
        """
        self._spool = spool
        self._workspace = workspace
        self._call_later = call_later or asyncio.get_running_loop().call_later
        self.denied = Counter(dict.fromkeys(DENIED_KINDS, 0))  # requests by cause
        self._is_shared = is_shared
        self._callers: dict[_ThrottleKey, _CallerThrottle] = {}

    def record_denied_request(self, error: ClaudeBenchError, kind: str, address: str, path: str) -> None:
        """Record an HTTP request that was denied before it reached a command. `kind` is the cause, such as `token`."""
        # Not the workspace of the path: the caller has no access to it.
        event = SecurityEvent("security.access_denied", self._workspace, address, kind, error.code, error.message, path)
        self.record(replace(event, trace=TraceContext(address=address)))

    def record_denied_command(self, command: str, caller: Caller, error: ClaudeBenchError) -> None:
        """Record the error of a command if access was denied; ignore other errors."""
        if error.code in DENIED_CODES and caller.transport:  # a call inside the server has no transport
            kind = "role" if error.code == Unauthorized.code else "hook"
            self.record(
                _command_event("security.access_denied", command, caller, kind, code=error.code, message=error.message)
            )

    def record_operator_command(self, command: str, caller: Caller, code: int, *, changes: bool) -> None:
        """Record every command that changes something; queries are throttled like denied requests."""
        event = _command_event(
            "operator.command_run", command, caller, "command", code=code, outcome="failed" if code else "done"
        )
        if changes:
            self._send(event, Counter({event.kind: 1}))
        else:
            self.record(event)

    def record(self, event: SecurityEvent) -> None:
        """Write a caller's first event at once. Count further ones, to be written as one when the interval ends."""
        if event.outcome == "refused":
            self.denied[event.kind] += 1
        key = _ThrottleKey(event.type, event.workspace, event.trace.person + event.caller)
        # To bound memory, callers beyond the limit share one counter.
        if key not in self._callers and len(self._callers) >= CALLERS_MAX:
            key = _ThrottleKey(event.type, self._workspace, OTHERS)
        throttle = self._callers.get(key)
        if throttle is None:
            throttle = _CallerThrottle()
            self._callers[key] = throttle
            throttle.timer = self._call_later(throttle.interval_s, lambda: self._end_interval(key))
            if not self._is_spool_half_full:
                self._send(event, Counter({event.kind: 1}), key.caller)
                return
        throttle.last = event
        throttle.kinds[event.kind] += 1

    @property
    def _is_spool_half_full(self) -> bool:
        return self._spool.waiting >= SPOOL_SIZE // 2

    async def stop(self) -> None:
        """Record what was only counted, and wait up to 1 s for the store."""
        sent = []
        for key, throttle in self._callers.items():
            if throttle.timer:
                throttle.timer.cancel()
            if throttle.last:
                sent.append(self._send(throttle.last, throttle.kinds, key.caller))
        self._callers.clear()
        if sent:
            await asyncio.wait(sent, timeout=STOP_WITHIN_S)

    def _end_interval(self, key: _ThrottleKey) -> None:
        """Write a caller's counted events as one and double its interval, or forget the caller if it had none."""
        throttle = self._callers[key]
        if throttle.last is None:
            del self._callers[key]
            return
        throttle.interval_s = min(throttle.interval_s * 2, MAX_INTERVAL_S)
        throttle.timer = self._call_later(throttle.interval_s, lambda: self._end_interval(key))
        if not self._is_spool_half_full:
            last = throttle.last
            kinds = throttle.kinds
            throttle.last = None
            throttle.kinds = Counter()
            self._send(last, kinds, key.caller)

    def _send(self, event: SecurityEvent, kinds: Counter[str], caller: str = "") -> asyncio.Future[bool]:
        """Write one event for all requests counted in `kinds`, with the details of `event`.

        `caller` matters only if it is `OTHERS`, the counter that callers beyond `CALLERS_MAX` share.
        """
        trace = event.trace
        name = (event.trace.person or UNKNOWN) if self._is_shared() else event.caller
        if caller == OTHERS:  # the event covers several callers, so it must not name the last one
            trace = TraceContext(role=trace.role)
            name = OTHERS
        origin = Origin(event.workspace, event.instance, trace.encode())
        payload = _encode(_payload(event, kinds, name))
        return self._spool.send(origin, event.type, event.command or event.kind, payload)


def _command_event(type_: str, command: str, caller: Caller, kind: str, **more: Any) -> SecurityEvent:
    """Build a security event about a call of a command. `more` sets further fields of `SecurityEvent`."""
    who = caller.identity
    instance = caller.metadata.instance_id
    # A caller must not be able to cause events in a workspace that it may not use.
    workspace = caller.workspace if who.may_use(caller.workspace) else who.workspaces[0]
    trace = TraceContext.of(who)
    return SecurityEvent(
        type_, workspace, caller.address, kind, command=command, instance=instance, trace=trace, **more
    )


def _payload(event: SecurityEvent, kinds: Counter[str], caller: str) -> dict[str, Any]:
    """Return the payload that summarises a caller's events: their counts by kind, and the details of `event`."""
    fields = {
        "caller": caller,
        "outcome": event.outcome,
        "count": kinds.total(),
        "kinds": kinds,
        "code": event.code,
        "message": event.message[:TEXT_MAX],
        "path": event.path[:TEXT_MAX],
        "command": event.command,
    }
    return {name: value for name, value in fields.items() if value}
