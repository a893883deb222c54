"""The last hour of one workspace in slots of ten seconds: the number of its events, and what its sessions did."""

from __future__ import annotations

from array import array
from collections import Counter
from functools import lru_cache
from itertools import groupby
from typing import TYPE_CHECKING, Literal

from claudebench.agents.domains.activity.model import INTERVAL_MS, INTERVALS, TIMELINE_MS, ActivitySpan, TimelinePart
from claudebench.core.log.kinds import KINDS
from claudebench.core.log.position import parse_position
from claudebench.core.log.type_filter import compile_filter

if TYPE_CHECKING:
    from claudebench.agents.domains.activity.log_summary import EventSummary, LogSummary
    from claudebench.agents.domains.activity.model import Series

SLOT_MS = 10_000
"""A slot is a Unix time divided by this length."""
INTERVAL_SLOTS = INTERVAL_MS // SLOT_MS
SERIES = {"created": "task.created", "completed": "task.completed", "failed": "task.failed"}
"""Event types with a series of their own. The other series are `events`, `pending` and the series in `KINDS`."""
PENDING = {"task.created": 1, "task.reopened": 1, "task.released": 1, "task.claimed": -1}
"""How events change the number of pending tasks."""
SIGNIFICANT_BITS = 5  # durations are rounded up by 6 % at most, so that few different ones are stored
QUANTILE = 0.99
SAMPLES_MIN = 100
SLOTS = TIMELINE_MS // SLOT_MS
THINKING_SLOTS = 120_000 // SLOT_MS  # a model can think for this long between two calls
# The bits that describe what a session did in a slot.
WORKED = 1
EDITED = 2
RAN = 4
DENIED = 8
ASKED = 16
SILENT = 32
THINKING = 64
CALL_BITS = {"paths": WORKED | EDITED, "command": WORKED | RAN}
"""The bits of a tool call, by the field of `hook.decided` that describes it."""
State = Literal["working", "asking", "denied", "silent"]
STATES: tuple[tuple[int, State], ...] = ((ASKED, "asking"), (DENIED, "denied"), (WORKED, "working"), (SILENT, "silent"))
"""If several bits of a slot are set, the first of these states is shown."""
PARTS: tuple[tuple[Literal["edits", "commands", "questions"], int], ...] = (
    ("edits", EDITED),
    ("commands", RAN),
    ("questions", ASKED),
)
ACTOR_EVENT_TYPES = {"hook.decided", "hook.tool_used", "hook.prompted", "task.claimed", "task.completed", "task.failed"}
"""The event types that count as activity of their actor."""
WINDOW_MS = INTERVALS * INTERVAL_MS
SESSIONS_MAX = 200


class SlotRing:
    """A ring buffer with one integer for each of the last `length` time slots."""

    __slots__ = ("_newest_slot", "_values")

    def __init__(self, length: int) -> None:
        self._newest_slot = 0
        self._values = array("l", [0]) * length

    def move_to(self, slot: int, value: int = 0) -> None:
        """Advance the ring to `slot`, and fill the new slots with `value`."""
        if slot > self._newest_slot:
            length = len(self._values)
            for new_slot in range(max(self._newest_slot, slot - length) + 1, slot + 1):
                self._values[new_slot % length] = value
            self._newest_slot = slot

    def add(self, slot: int, count: int) -> None:
        """Add to the number of a slot. Old slots are ignored."""
        self.move_to(slot)
        if slot > self._newest_slot - len(self._values):
            self._values[slot % len(self._values)] += count

    def set_bits(self, slot: int, bits: int) -> None:
        """Set bits in the number of a slot, which must not be older than the newest one."""
        self.move_to(slot)
        self._values[slot % len(self._values)] |= bits

    def until(self, slot: int, value: int = 0) -> array[int]:
        """Return the values as if the ring had advanced to `slot` with the fill `value`, oldest first."""
        length = len(self._values)
        begin = (self._newest_slot + 1) % length
        missing = array("l", [value]) * min(max(slot - self._newest_slot, 0), length)
        return (self._values[begin:] + self._values[:begin] + missing)[-length:]


class EventCounts:
    """The last hour's event counts per series and slot, and a histogram of the guard's decision times per interval."""

    def __init__(self) -> None:
        self._durations: dict[int, Counter[int]] = {}  # interval -> histogram of the guard's decision times
        self._series = {name: SlotRing(INTERVALS * INTERVAL_SLOTS) for name in ("events", "pending", *SERIES, *KINDS)}

    def add(self, event: EventSummary) -> None:
        """Count an event in its series. Also record a guard decision's duration, or a change of the pending tasks."""
        slot = event.at_ms // SLOT_MS
        for name in _series_of(event.type):
            self._series[name].add(slot, 1)
        if event.type == "hook.decided" and event.values:
            decision, took_us, _ = event.values
            self._series["denied"].add(slot, 1 if decision == "deny" else 0)
            self._add_duration(event.at_ms // INTERVAL_MS, _round_up(int(took_us)))
        elif change := _pending_change(event):
            self._series["pending"].add(slot, change)

    def _add_duration(self, interval: int, duration: int) -> None:
        """Count a decision time, in microseconds, in an interval's histogram. Drop the oldest surplus histogram."""
        self._durations.setdefault(interval, Counter())[duration] += 1
        if len(self._durations) > INTERVALS + 1:
            oldest_interval = next(iter(self._durations))
            del self._durations[oldest_interval]

    def durations(self, now_ms: int) -> list[Counter[int]]:
        """Return a histogram of the guard's decision times in microseconds for each interval, the newest last."""
        newest = now_ms // INTERVAL_MS
        return [self._durations.get(interval, Counter()) for interval in range(newest + 1 - INTERVALS, newest + 1)]

    def intervals(self, now_ms: int) -> dict[str, list[int]]:
        """Return the sums of each interval until now, the newest last. `pending` is the change in the interval."""
        starts = range(0, INTERVALS * INTERVAL_SLOTS, INTERVAL_SLOTS)
        sums = {}
        for name, ring in self._series.items():
            slot_counts = ring.until(now_ms // SLOT_MS)
            sums[name] = [sum(slot_counts[start : start + INTERVAL_SLOTS]) for start in starts]
        return sums


def find_p99(durations: Counter[int]) -> int | None:
    """Return the 99th percentile of a histogram (duration -> count), or None if it has fewer than 100 values."""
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
    """Return the series that count an event type, except `denied`, which also depends on the decision."""
    kinds = [kind for kind, patterns in KINDS.items() if compile_filter(frozenset(patterns)).match(type_)]
    task_series = [name for name, counted_type in SERIES.items() if counted_type == type_]
    return ["events", *task_series, *(kind for kind in kinds if kind != "denied")]


def _round_up(value: int) -> int:
    """Round a number up so that only its first `SIGNIFICANT_BITS` bits can be set."""
    step = 1 << max(value.bit_length() - SIGNIFICANT_BITS, 0)
    return (value + step - 1) // step * step


def _pending_change(event: EventSummary) -> int:
    """Return how an event changes the number of pending tasks: by 1, -1 or 0.

    `event.values` holds a deleted task's status, or the holder of a completed, failed or cancelled task.
    """
    if event.type in PENDING:
        return PENDING[event.type]
    if event.type == "task.deleted":
        was_pending = event.values == ["pending"]
        return -1 if was_pending else 0
    # A task that ends without a holder was pending. One that was only reserved is not recognised.
    ended_without_holder = event.values == [""]
    return -1 if ended_without_holder else 0


def session_of(event: EventSummary) -> str:
    """Return the instance whose activity an event shows, or ''."""
    if event.type in ACTOR_EVENT_TYPES or event.values == ["Interrupt"]:  # the latter: the user interrupted the agent
        return event.actor
    if event.values and event.type.startswith(("approval.", "instance.")):
        # The actor can be someone else, so use the instance id from the payload.
        return event.values[0]
    return ""


class SessionSlots:
    """One session's timeline: the activity bits and call counts of each slot in the last 30 minutes."""

    def __init__(self) -> None:
        self._newest_slot = 0
        self._ongoing_bits = 0  # what the session does until its next event: activity bits, or THINKING
        self._open_questions = 0
        self._bits = SlotRing(SLOTS)
        self._counts = {bit: SlotRing(SLOTS) for bit in (WORKED, EDITED, RAN, ASKED)}

    def add(self, event: EventSummary) -> None:
        """Add an event of the session. Events must be in log order.

        The slots since the previous event are filled with the activity that was going on. The event then determines
        what goes on from now.
        """
        slot = max(event.at_ms // SLOT_MS, self._newest_slot)
        self._bits.move_to(slot, self._bits_until(slot))
        self._newest_slot = slot
        match event.type, event.values:
            case "hook.decided", [decision, _, call]:
                bits = CALL_BITS.get(call, WORKED)
                is_denied = decision == "deny"
                self._count(bits | DENIED if is_denied else bits)
                self._ongoing_bits = THINKING if is_denied else bits
            case "approval.requested", _:
                self._count(ASKED)
                self._open_questions += 1
            case "approval.answered" | "approval.closed", _:
                self._open_questions = max(self._open_questions - 1, 0)
            case "hook.received", _:  # the user has interrupted it
                self._ongoing_bits = 0
            case "instance.registered" | "instance.online" | "instance.offline" | "instance.unregistered", _:
                self._ongoing_bits = SILENT if event.type == "instance.offline" else 0
                self._open_questions = 0
            case _:
                self._bits.set_bits(slot, WORKED)
                self._ongoing_bits = WORKED if event.type == "task.claimed" else THINKING

    def _count(self, bits: int) -> None:
        """Set activity bits in the newest slot, and increment the counter of each of them."""
        self._bits.set_bits(self._newest_slot, bits)
        for bit, counts in self._counts.items():
            if bits & bit:
                counts.add(self._newest_slot, 1)

    def _bits_until(self, slot: int) -> int:
        """Return the activity bits for the time between the last event and `slot`.

        A pause between calls (`THINKING`) counts as work if it lasts at most two minutes, and otherwise as idle time.
        """
        bits = self._ongoing_bits
        if bits == THINKING:
            bits = WORKED if slot - self._newest_slot <= THINKING_SLOTS else 0
        return bits | (ASKED if self._open_questions else 0)

    def calls(self, now_ms: int) -> int:
        """Return the number of the session's tool calls in the last 30 minutes."""
        return sum(self._counts[WORKED].until(now_ms // SLOT_MS))

    def spans(self, now_ms: int, part: int = 0) -> list[ActivitySpan]:
        """Return what the session did until now; with `part`, only the slots in which this bit is set."""
        now = max(now_ms // SLOT_MS, self._newest_slot)
        spans: list[ActivitySpan] = []
        begin = now + 1 - SLOTS
        for bits, group in groupby(self._bits.until(now, self._bits_until(now))):
            end = begin + len(list(group))
            state = _state_of(bits, part)
            continues_last_span = spans and spans[-1].state == state and spans[-1].to_ms == begin * SLOT_MS
            if continues_last_span:
                spans[-1].to_ms = end * SLOT_MS
            elif state:
                spans.append(ActivitySpan(state, begin * SLOT_MS, end * SLOT_MS))
            begin = end
        return spans

    def parts(self, now_ms: int) -> list[TimelinePart]:
        """Return a separate timeline and a count for each of the session's edits, commands and questions."""
        now = now_ms // SLOT_MS
        return [TimelinePart(name, self.spans(now_ms, bit), sum(self._counts[bit].until(now))) for name, bit in PARTS]


def _state_of(bits: int, part: int) -> State | None:
    """Return the state to show for a slot's bits. If `part` is a bit, slots without that bit have no state."""
    if not part:
        return next((state for bit, state in STATES if bits & bit), None)
    if not bits & part:
        return None
    if part == ASKED:
        return "asking"
    return "denied" if bits & DENIED else "working"


class WorkspaceActivity:
    """A workspace's event counts, and the timelines of its most recently active sessions.

    They cover the events from `known_from_ms` to `known_to_ms`, or until now if `is_complete`.
    """

    def __init__(self) -> None:
        self.position = ""  # the log position of the last event that was read
        self.now_ms = 0  # the store's time at the last read
        self.known_from_ms = 0
        self.known_to_ms = 0
        self.pending = 0  # the number of pending tasks at that time
        self.is_complete = False
        self.used_s = 0.0  # the monotonic time of the last request
        self.needs_read = False  # whether `ActivityReader` must read the log again
        self.counts = EventCounts()
        self.sessions: dict[str, SessionSlots] = {}
        self._series_cache: dict[str, Series] = {}
        self._series_cache_key: tuple[str, bool, int] | None = None

    def add(self, summary: LogSummary) -> None:
        """Add the next page of the log to the counts and timelines, and update the time range that they cover."""
        trimmed = parse_position(summary.trimmed)
        if not self.position:
            self.known_from_ms = summary.now_ms - WINDOW_MS
        if trimmed > parse_position(self.position):
            # Events were deleted before they were read.
            trimmed_ms, _ = trimmed
            self.known_from_ms = max(self.known_from_ms, trimmed_ms + 1)
        for event in summary.events:
            self.counts.add(event)
            self._add_to_session(event)
        self.now_ms = summary.now_ms
        self.position = summary.position
        self.pending = summary.pending
        self.known_to_ms, _ = parse_position(summary.position)
        self.is_complete = not summary.has_more

    def _add_to_session(self, event: EventSummary) -> None:
        """Add an event to its session's timeline, if it has one. Evict the least recently active surplus session."""
        name = session_of(event)
        if not name:
            return
        session = self.sessions.pop(name) if name in self.sessions else SessionSlots()
        session.add(event)
        self.sessions[name] = session  # inserted again, so the least recently active session comes first
        if len(self.sessions) > SESSIONS_MAX:
            del self.sessions[next(iter(self.sessions))]

    def series(self, now_ms: int) -> dict[str, Series]:
        """Return the series of `EventCounts` for each interval until now. `pending` is the number at its end."""
        cache_key = (self.position, self.is_complete, now_ms // SLOT_MS)
        if self._series_cache_key != cache_key:
            self._series_cache = self._compute_series(now_ms)
            self._series_cache_key = cache_key
        return self._series_cache

    def _compute_series(self, now_ms: int) -> dict[str, Series]:
        """Return each series with one value per interval. An interval that was not read completely has None."""
        first_ms = (now_ms // SLOT_MS + 1) * SLOT_MS - WINDOW_MS
        known_to_ms = now_ms if self.is_complete else self.known_to_ms
        is_known = [
            self.known_from_ms <= begin_ms and min(begin_ms + INTERVAL_MS, now_ms) <= known_to_ms
            for begin_ms in range(first_ms, first_ms + WINDOW_MS, INTERVAL_MS)
        ]
        counts = self.counts.intervals(now_ms)
        # Convert the changes of `pending` to totals: start with the current total, and undo one interval at a time.
        pending = self.pending
        for interval in reversed(range(INTERVALS)):
            change = counts["pending"][interval]
            counts["pending"][interval] = pending
            pending = max(pending - change, 0)
        return {
            name: [value if known else None for value, known in zip(values, is_known, strict=True)]
            for name, values in counts.items()
        }
