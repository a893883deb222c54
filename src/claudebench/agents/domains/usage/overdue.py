"""Detects that a session works although none of its model requests is counted.

A tool call and the end of a turn both prove that a model has replied. The detection compares these hooks with the
counts, so it needs no knowledge of the cause, which can be a transcript format that does not exist yet.
"""

from __future__ import annotations

from dataclasses import dataclass, field

LATE_S = 3.0  # agents buffer their transcripts; Copilot does so for about a second
CALLS_MAX = 3  # tool calls in a turn without a counted request
# These agents can report a request after its tool calls have run, and one request can have many.
CALLS_MAX_BY_AGENT = {"codex": 10, "copilot": 10, "opencode": 30}
SUBAGENT_CALLS_MAX = 10  # agents also run short internal subagents, which have no transcript
CALLS_AFTER_COUNT_MAX = 50  # more than one request has, because its calls can all follow its count
SUBAGENTS_MAX = 200


@dataclass(slots=True)
class WatchedTurn:
    """One turn of a session, or the whole run of a subagent."""

    calls: int = 0
    calls_since_count: int = 0
    is_counted: bool = False
    due_s: float | None = None  # the monotonic time by which a request must be counted

    def note_call(self, calls_max: int, now_s: float) -> None:
        """Record a tool call. A count is expected from the turn's call number `calls_max` on."""
        self.calls += 1
        self.calls_since_count += 1
        if self.calls_since_count >= CALLS_AFTER_COUNT_MAX:
            self.is_counted = False  # a turn can last for hours, and its counts can stop at any time
        if self.calls >= calls_max:
            self.expect_count(now_s)

    def expect_count(self, now_s: float) -> None:
        if not self.is_counted and self.due_s is None:
            self.due_s = now_s + LATE_S

    def mark_counted(self) -> None:
        self.is_counted = True
        self.calls_since_count = 0
        self.due_s = None

    def take_overdue(self, read_at_s: float) -> bool:
        """Return whether a reading at this time should have found a request. Each deadline is returned once."""
        if self.due_s is None or read_at_s < self.due_s:
            return False
        self.due_s = None
        return True


@dataclass(slots=True)
class ExpectedCounts:
    """The turns of one session for which a counted request is expected."""

    agent: str
    turn: WatchedTurn = field(default_factory=WatchedTurn)
    subagents: dict[str, WatchedTurn] = field(default_factory=dict)
    was_ever_counted: bool = False

    @property
    def is_waiting(self) -> bool:
        return any(turn.due_s is not None for turn in (self.turn, *self.subagents.values()))

    def note_hook(self, command: str, now_s: float) -> None:
        """Record a hook of the session itself."""
        if command == "hook.user_prompt":
            # Each turn is judged anew, because a session can be resumed by a version with another format.
            self.turn = WatchedTurn(due_s=self.turn.due_s)
        elif command == "hook.pre_tool":
            self.turn.note_call(CALLS_MAX_BY_AGENT.get(self.agent, CALLS_MAX), now_s)
        elif command == "hook.stop" and (self.turn.calls or not self.was_ever_counted):
            self.turn.expect_count(now_s)

    def note_subagent_hook(self, subagent: str, command: str, now_s: float) -> None:
        """Record a hook of a subagent, which has a transcript of its own in most agents."""
        turn = self.subagents.setdefault(subagent, WatchedTurn())
        if len(self.subagents) > SUBAGENTS_MAX:
            del self.subagents[next(iter(self.subagents))]
        if command == "hook.pre_tool":
            turn.note_call(CALLS_MAX_BY_AGENT.get(self.agent, SUBAGENT_CALLS_MAX), now_s)

    def note_counts(self, turn: WatchedTurn, *, of_subagent: bool) -> None:
        """Record that requests were counted, which had been found during `turn`."""
        self.was_ever_counted = True
        turn.mark_counted()
        self.turn.due_s = None  # it can have inherited the deadline
        if of_subagent:  # hooks and transcripts need not use the same id for a subagent
            for run in self.subagents.values():
                run.mark_counted()
