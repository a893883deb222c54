"""Follows what a running agent waits for, and notices when it has been silent for too long."""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from claudebench.work.programs.failure import FailureKind, RunFailure

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

SILENCE_MAX_S = 600.0
SILENCE_CHECKS = 20  # within that time
JOB_CHECK_S = 1.0
STEPS_MAX = 12


@dataclass(slots=True)
class AgentActivity:
    """What the events of a running agent have shown so far.

    Args:
        has_answered: its model has produced output in this run.
        has_open_request: the client has reported a model request that is open or being retried.
        failed_requests: the model requests that have failed since the last output. Only Codex's are counted.
        is_in_turn: a turn has begun and not ended. It is set for clients that report no requests: during a turn, they
            wait for their model unless a tool call is open.
        has_background_job: the client may be waiting for a job that it has started in the background.
        open_calls: the ids of the tool calls that are running.
        progress: a number that grows with each model output, and with each start and end of a tool call.
        last_steps: its latest messages and tool calls, for a conversation that replaces this one.
    """

    has_answered: bool = False
    has_open_request: bool = False
    failed_requests: int = 0
    is_in_turn: bool = False
    has_background_job: bool = False
    open_calls: set[str] = field(default_factory=set)
    progress: int = 0
    last_steps: deque[str] = field(default_factory=lambda: deque(maxlen=STEPS_MAX))

    def record_output(self, *, is_complete: bool = True) -> None:
        """Record output of the model. Unless it `is_complete`, the request stays open."""
        self.has_answered = True
        self.has_open_request = not is_complete
        self.failed_requests = 0
        self.progress += 1

    def open_call(self, call_id: str) -> None:
        """Record that the model has called a tool."""
        self.record_output()
        self.open_calls.add(call_id)

    def close_call(self, call_id: str) -> None:
        """Record that a tool call has ended."""
        self.open_calls.discard(call_id)
        self.progress += 1

    @property
    def waits_for_tool(self) -> bool:
        """Whether a tool call or a background job explains the agent's silence."""
        return not self.has_open_request and bool(self.open_calls or self.has_background_job)

    @property
    def waits_only_for_job(self) -> bool:
        """Whether nothing but a background job keeps the client running."""
        return self.has_background_job and not self.has_open_request and not self.open_calls


async def wait_for_leftover_job(activity: AgentActivity, has_reported: Callable[[], Awaitable[bool]]) -> None:
    """Return once an agent that has reported is kept running only by a job, such as a development server."""
    while True:
        # Looking twice lets a client without any job exit by itself.
        was_waiting = activity.waits_only_for_job
        await asyncio.sleep(JOB_CHECK_S)
        if was_waiting and activity.waits_only_for_job and await has_reported():
            return


async def wait_for_silence(activity: AgentActivity, waits_for_approval: Callable[[], Awaitable[bool]]) -> RunFailure:
    """Return the failure of an agent once it has made no progress for `SILENCE_MAX_S`."""
    # Checks are counted instead of seconds, so that the time for which a laptop has slept does not count.
    silent_checks = 0
    while silent_checks < SILENCE_CHECKS:
        progress = activity.progress
        await asyncio.sleep(SILENCE_MAX_S / SILENCE_CHECKS)
        if activity.progress != progress or activity.waits_for_tool or await waits_for_approval():
            silent_checks = 0
        else:
            silent_checks += 1
    duration = f"{SILENCE_MAX_S / 60:.2g} minutes"
    if activity.has_open_request or activity.is_in_turn:
        return RunFailure(FailureKind.UNREACHABLE, f"no answer for {duration}")
    return RunFailure(FailureKind.STALLED, f"no model output and no tool call for {duration}")
