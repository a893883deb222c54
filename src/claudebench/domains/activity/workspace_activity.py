"""The last hour of one workspace in slots of ten seconds: the number of its events, and what its sessions did."""

from __future__ import annotations

from array import array
from collections import Counter
from functools import lru_cache
from itertools import groupby
from typing import TYPE_CHECKING, Literal

from claudebench.core.log.kinds import KINDS
from claudebench.core.log.position import parse_position
from claudebench.core.log.type_filter import compile_filter
from claudebench.domains.activity.model import INTERVAL_MS, INTERVALS, TIMELINE_MS, ActivitySpan, TimelinePart

if TYPE_CHECKING:
    from claudebench.domains.activity.log_summary import EventSummary, LogSummary
    from claudebench.domains.activity.model import Series

SLOT_MS = 10_000
"""A slot is a Unix time divided by this length."""
INTERVAL_SLOTS = INTERVAL_MS // SLOT_MS
SERIES = {"created": "task.created", "completed": "task.completed", "failed": "task.failed"}
"""Event types with a series of their own. The other series are `events`, `pending` and those of `KINDS`."""
PENDING = {"task.created": 1, "task.reopened": 1, "task.released": 1, "task.claimed": -1}
"""How events change the number of pending tasks."""
SIGNIFICANT_BITS = 5  # durations are rounded up by 6 % at most, so that few different ones are stored
QUANTILE = 0.99
SAMPLES_MIN = 100
SLOTS = TIMELINE_MS // SLOT_MS
THINKING_SLOTS = 120_000 // SLOT_MS  # a model can think for this long between two calls
WORKED = 1
EDITED = 2
RAN = 4
DENIED = 8
ASKED = 16
SILENT = 32
THINKING = 64
CALLS = {"paths": WORKED | EDITED, "command": WORKED | RAN}
"""The bits of a tool call, by the member of `hook.decided` that describes it."""
State = Literal["working", "asking", "denied", "silent"]
STATES: tuple[tuple[int, State], ...] = ((ASKED, "asking"), (DENIED, "denied"), (WORKED, "working"), (SILENT, "silent"))
"""If several bits of a slot are set, the first of these states is shown."""
PARTS: tuple[tuple[Literal["edits", "commands", "questions"], int], ...] = (
    ("edits", EDITED),
    ("commands", RAN),
    ("questions", ASKED),
)
CAUSED = {"hook.decided", "hook.tool_used", "hook.prompted", "task.claimed", "task.completed", "task.failed"}
"""Events that show what the instance does that caused them."""
WINDOW_MS = INTERVALS * INTERVAL_MS
SESSIONS_MAX = 200


class SlotRing:
    """The numbers of the last `length` slots."""

    __slots__ = ("_newest", "_values")

    def __init__(self, length: int) -> None:
        self._newest = 0
        self._values = array("l", [0]) * length

    def move_to(self, slot: int, value: int = 0) -> None:
        """Set the numbers after the newest one, up to a slot."""
        if slot > self._newest:
            length = len(self._values)
            for each in range(max(self._newest, slot - length) + 1, slot + 1):
                self._values[each % length] = value
            self._newest = slot

    def add(self, slot: int, count: int) -> None:
        """Add to the number of a slot. Old slots are ignored."""
        self.move_to(slot)
        if slot > self._newest - len(self._values):
            self._values[slot % len(self._values)] += count

    def set_bits(self, slot: int, bits: int) -> None:
        """Set bits in the number of a slot, which must not be older than the newest one."""
        self.move_to(slot)
        self._values[slot % len(self._values)] |= bits

    def until(self, slot: int, value: int = 0) -> array[int]:
        """Return the numbers up to a slot, the newest last; `value` is that of the slots after the newest one."""
        length = len(self._values)
        begin = (self._newest + 1) % length
        missing = array("l", [value]) * min(max(slot - self._newest, 0), length)
        return (self._values[begin:] + self._values[:begin] + missing)[-length:]


class EventCounts:
    """Numbers for each ten seconds, by series, and how long the guard took, for each interval since 1970."""

    def __init__(self) -> None:
        self._durations: dict[int, Counter[int]] = {}
        self._series = {name: SlotRing(INTERVALS * INTERVAL_SLOTS) for name in ("events", "pending", *SERIES, *KINDS)}

    def add(self, event: EventSummary) -> None:
        slot = event.at_ms // SLOT_MS
        for name in _series_of(event.type):
            self._series[name].add(slot, 1)
        if event.type == "hook.decided" and event.values:
            self._series["denied"].add(slot, event.values[0] == "deny")
            self._add_duration(event.at_ms // INTERVAL_MS, _round_up(int(event.values[1])))
        elif change := _pending_change(event):
            self._series["pending"].add(slot, change)

    def _add_duration(self, interval: int, duration: int) -> None:
        self._durations.setdefault(interval, Counter())[duration] += 1
        if len(self._durations) > INTERVALS + 1:
            del self._durations[next(iter(self._durations))]

    def durations(self, now_ms: int) -> list[Counter[int]]:
        """Return how many decisions of the guard took how many microseconds, for each interval, the newest last."""
        newest = now_ms // INTERVAL_MS
        return [self._durations.get(each, Counter()) for each in range(newest + 1 - INTERVALS, newest + 1)]

    def intervals(self, now_ms: int) -> dict[str, list[int]]:
        """Return the sums of each interval until now, the newest last. `pending` is the change in the interval."""
        starts = range(0, INTERVALS * INTERVAL_SLOTS, INTERVAL_SLOTS)
        found = {name: series.until(now_ms // SLOT_MS) for name, series in self._series.items()}
        return {name: [sum(each[at : at + INTERVAL_SLOTS]) for at in starts] for name, each in found.items()}


def find_p99(durations: Counter[int]) -> int | None:
    """Return the 99th percentile; None if there are fewer than 100 values."""
    left = durations.total() * QUANTILE
    if durations.total() < SAMPLES_MIN:
        return None
    for duration, count in sorted(durations.items()):
        left -= count
        if left <= 0:
            return duration
    return None


@lru_cache(maxsize=1_000)
def _series_of(type_: str) -> list[str]:
    """Return the series that count an event type. `denied` also depends on the decision."""
    kinds = [kind for kind, patterns in KINDS.items() if compile_filter(frozenset(patterns)).match(type_)]
    own = [name for name, each in SERIES.items() if each == type_]
    return ["events", *own, *(kind for kind in kinds if kind != "denied")]


def _round_up(value: int) -> int:
    shift = max(value.bit_length() - SIGNIFICANT_BITS, 0)
    return -(-value >> shift) << shift


def _pending_change(event: EventSummary) -> int:
    if event.type in PENDING:
        return PENDING[event.type]
    # A task that ends without a holder was pending. One that was only reserved is not recognised.
    has_left = event.values == ["pending"] if event.type == "task.deleted" else event.values == [""]
    return -has_left


def session_of(event: EventSummary) -> str:
    """Return the instance whose activity an event shows, or ''."""
    if event.type in CAUSED or event.values == ["Interrupt"]:
        return event.actor
    # Others can cause these events.
    return event.values[0] if event.values and event.type.startswith(("approval.", "instance.")) else ""


class SessionSlots:
    def __init__(self) -> None:
        self._newest = 0
        self._running = 0  # the bits from the last event until the next one, or THINKING
        self._questions = 0
        self._bits = SlotRing(SLOTS)
        self._counts = {bit: SlotRing(SLOTS) for bit in (WORKED, EDITED, RAN, ASKED)}

    def add(self, event: EventSummary) -> None:
        """Add an event of the session. Events must be in log order."""
        slot = max(event.at_ms // SLOT_MS, self._newest)
        self._bits.move_to(slot, self._bits_until(slot))
        self._newest = slot
        match event.type, event.values:
            case "hook.decided", [decision, _, call]:
                bits = CALLS.get(call, WORKED)
                is_denied = decision == "deny"
                self._count(bits | DENIED if is_denied else bits)
                self._running = THINKING if is_denied else bits
            case "approval.requested", _:
                self._count(ASKED)
                self._questions += 1
            case "approval.answered" | "approval.closed", _:
                self._questions = max(self._questions - 1, 0)
            case "hook.received", _:  # the user has interrupted it
                self._running = 0
            case "instance.registered" | "instance.online" | "instance.offline" | "instance.unregistered", _:
                self._running = SILENT if event.type == "instance.offline" else 0
                self._questions = 0
            case _:
                self._bits.set_bits(slot, WORKED)
                self._running = WORKED if event.type == "task.claimed" else THINKING

    def _count(self, bits: int) -> None:
        self._bits.set_bits(self._newest, bits)
        for bit, counts in self._counts.items():
            if bits & bit:
                counts.add(self._newest, 1)

    def _bits_until(self, slot: int) -> int:
        """Return what the session did between the last event and a slot."""
        bits = self._running
        if bits == THINKING:
            bits = WORKED if slot - self._newest <= THINKING_SLOTS else 0
        return bits | (ASKED if self._questions else 0)

    def calls(self, now_ms: int) -> int:
        return sum(self._counts[WORKED].until(now_ms // SLOT_MS))

    def spans(self, now_ms: int, part: int = 0) -> list[ActivitySpan]:
        """Return what the session did until now; with `part`, only the slots in which this bit is set."""
        now = max(now_ms // SLOT_MS, self._newest)
        found: list[ActivitySpan] = []
        begin = now + 1 - SLOTS
        for bits, group in groupby(self._bits.until(now, self._bits_until(now))):
            end = begin + len(list(group))
            state = _state_of(bits, part)
            if state and found and (found[-1].state, found[-1].to_ms) == (state, begin * SLOT_MS):
                found[-1].to_ms = end * SLOT_MS
            elif state:
                found.append(ActivitySpan(state, begin * SLOT_MS, end * SLOT_MS))
            begin = end
        return found

    def parts(self, now_ms: int) -> list[TimelinePart]:
        """Return the edits, commands and questions."""
        now = now_ms // SLOT_MS
        return [TimelinePart(name, self.spans(now_ms, bit), sum(self._counts[bit].until(now))) for name, bit in PARTS]


def _state_of(bits: int, part: int) -> State | None:
    if part:
        state: State = "asking" if part == ASKED else "denied" if bits & DENIED else "working"
        return state if bits & part else None
    return next((state for bit, state in STATES if bits & bit), None)


class WorkspaceActivity:
    """Contains the events from `known_from_ms` to `known_to_ms`, or until now if `is_complete`.

    Of the sessions, the last active ones are kept.
    """

    def __init__(self) -> None:
        self.position = ""
        self.now_ms = self.known_from_ms = self.known_to_ms = self.pending = 0
        self.is_complete = False
        self.used_s, self.is_wanted = 0.0, False  # see `ActivityReader`
        self.counts = EventCounts()
        self.sessions: dict[str, SessionSlots] = {}
        self._series: dict[str, Series] = {}
        self._series_state: tuple[str, bool, int] | None = None

    def add(self, summary: LogSummary) -> None:
        """Add the events that follow those added before."""
        trimmed = parse_position(summary.trimmed)
        if not self.position:
            self.known_from_ms = summary.now_ms - WINDOW_MS
        if trimmed > parse_position(self.position):
            self.known_from_ms = max(self.known_from_ms, trimmed[0] + 1)
        for event in summary.events:
            self.counts.add(event)
            self._add_to_session(event)
        self.now_ms, self.position, self.pending = summary.now_ms, summary.position, summary.pending
        self.known_to_ms, self.is_complete = parse_position(summary.position)[0], not summary.has_more

    def _add_to_session(self, event: EventSummary) -> None:
        name = session_of(event)
        if not name:
            return
        session = self.sessions.pop(name) if name in self.sessions else SessionSlots()
        session.add(event)
        self.sessions[name] = session  # the last active one is the last one
        if len(self.sessions) > SESSIONS_MAX:
            del self.sessions[next(iter(self.sessions))]

    def series(self, now_ms: int) -> dict[str, Series]:
        """Return the series of `EventCounts` for each interval until now. `pending` is the number at its end."""
        state = (self.position, self.is_complete, now_ms // SLOT_MS)
        if self._series_state != state:
            self._series_state, self._series = state, self._count(now_ms)
        return self._series

    def _count(self, now_ms: int) -> dict[str, Series]:
        first_ms = (now_ms // SLOT_MS + 1) * SLOT_MS - WINDOW_MS
        known_to_ms = now_ms if self.is_complete else self.known_to_ms
        is_known = [
            self.known_from_ms <= begin_ms and min(begin_ms + INTERVAL_MS, now_ms) <= known_to_ms
            for begin_ms in range(first_ms, first_ms + WINDOW_MS, INTERVAL_MS)
        ]
        counts = self.counts.intervals(now_ms)
        changes = counts["pending"]
        pending = self.pending
        for at in reversed(range(INTERVALS)):
            pending, changes[at] = max(pending - changes[at], 0), pending
        return {
            name: [value if known else None for value, known in zip(each, is_known, strict=True)]
            for name, each in counts.items()
        }
