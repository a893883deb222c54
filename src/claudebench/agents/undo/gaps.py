"""Tracks where undo does not work, so that the status screen and the dashboard can show it without waiting.

The snapshot process sends the server a report whenever the state of a checkout changes. The server adds what that
process cannot know: the calls that never reached it. Only places in which an agent has worked recently are shown.
"""

from __future__ import annotations

import os
from enum import Enum
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.identity import member_of
from claudebench.base.machine.workspace import without_hash
from claudebench.core.protection import ProtectionGap
from claudebench.errors import quote_name

if TYPE_CHECKING:
    from asyncio import Future
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from claudebench.agents.undo.model import CallStart, CheckoutProtection

SHOWN_S = 3_600.0  # how long a gap is shown after an agent's last call there
REPORT_EVERY_S = 1.0
STALLED_AFTER_WAITS = 2  # a reply that is only a little late shows a busy machine, not a process that hangs
FOLDERS_NAMED = 3
MISSES_MAX = 1_000
NAME_MAX = 100  # characters


class MissCause(Enum):
    """Why a call got no snapshot at all: the reason and the remedy."""

    OFF = ("undo is switched off", "")
    REMOTE = ("the server runs on another machine, or as another user", "")
    SANDBOX = ("files in a sandbox are not saved", "")
    FAILED = ("the snapshot process failed during the last call", "run `claudebench doctor` to see why")
    STALLED = ("the snapshot process does not reply", "run `claudebench doctor` if this lasts")

    def __init__(self, reason: str, remedy: str) -> None:
        self.reason = reason
        self.remedy = remedy


class MissedSnapshots(NamedTuple):
    """The calls of one member in one workspace that got no snapshot for the same cause."""

    workspace: str
    member: str
    cause: MissCause

    @classmethod
    def of_call(cls, start: CallStart, cause: MissCause) -> MissedSnapshots:
        return cls(start.workspace, member_of(start.agent), cause)

    def as_gap(self) -> ProtectionGap:
        name = without_hash(self.workspace)
        return ProtectionGap(
            workspace=self.workspace,
            feature="undo",
            subject=f"the task worktrees of {name}" if self.cause is MissCause.SANDBOX else name,
            reason=self.cause.reason,
            remedy=self.cause.remedy,
            is_expected=not self.cause.remedy,
            member=self.member,
        )


class UndoGaps:
    """The server's view of the gaps. `reported` is the latest report of the snapshot process."""

    def __init__(self) -> None:
        self.reported: list[ProtectionGap] = []
        self._misses: dict[MissedSnapshots, float] = {}  # -> the monotonic time of the last call; the latest is last

    def note_miss(self, start: CallStart, cause: MissCause) -> None:
        """Record that a call runs without a snapshot."""
        miss = MissedSnapshots.of_call(start, cause)
        self._misses.pop(miss, None)
        self._misses[miss] = monotonic()
        if len(self._misses) > MISSES_MAX:
            del self._misses[next(iter(self._misses))]

    def follow(self, start: CallStart, reply: Future[object], wait_s: float) -> None:
        """Track a call's snapshot request until its reply, which can arrive long after the call's wait of `wait_s`."""
        timer = reply.get_loop().call_later(wait_s * STALLED_AFTER_WAITS, self.note_miss, start, MissCause.STALLED)

        def note_reply(_: object) -> None:
            timer.cancel()
            if self._misses:
                for cause in (MissCause.STALLED, MissCause.FAILED):
                    self._misses.pop(MissedSnapshots.of_call(start, cause), None)
            if isinstance(reply.result(), Exception):
                self.note_miss(start, MissCause.FAILED)

        reply.add_done_callback(note_reply)

    async def find(self, workspaces: Sequence[str]) -> list[ProtectionGap]:
        """Return the current gaps in some workspaces, from memory."""
        missed = [miss.as_gap() for miss, at_s in self._misses.items() if monotonic() - at_s < SHOWN_S]
        return [gap for gap in missed + self.reported if gap.workspace in workspaces]


class CheckoutUse(NamedTuple):
    """The workspace and the monotonic time of an agent's last call in a checkout."""

    workspace: str
    at_s: float


class GapReporter:
    """Builds the snapshot process's reports. `is_pending` means that a check was put off, and must be repeated soon."""

    def __init__(self, list_protection: Callable[[], list[CheckoutProtection]]) -> None:
        self._list_protection = list_protection
        self._uses: dict[str, CheckoutUse] = {}  # by checkout
        self._sent: list[ProtectionGap] = []
        self._next_check_s = 0.0
        self.is_pending = False

    def note_use(self, workspace: str, roots: Iterable[bytes]) -> None:
        """Record that an agent works in some checkouts."""
        for root in roots:
            self._uses[root.decode(errors="replace")] = CheckoutUse(workspace, monotonic())

    def report(self, send: Callable[[list[ProtectionGap]], None]) -> None:
        """Send the gaps if they have changed. They are checked at most once in `REPORT_EVERY_S`."""
        self.is_pending = monotonic() < self._next_check_s
        if self.is_pending:
            return
        gaps = list(self._find_gaps())
        self._next_check_s = monotonic() + REPORT_EVERY_S
        if gaps != self._sent:
            self._sent = gaps
            send(gaps)

    def _find_gaps(self) -> Iterator[ProtectionGap]:
        self._uses = {checkout: use for checkout, use in self._uses.items() if monotonic() - use.at_s < SHOWN_S}
        for protection in self._list_protection():
            if use := self._uses.get(protection.checkout):
                yield from describe_gaps(protection, use.workspace)


def describe_gaps(protection: CheckoutProtection, workspace: str = "") -> Iterator[ProtectionGap]:
    """Yield a checkout's gaps: one if source files are not saved, and one for each reason to leave out folders."""
    name = os.path.basename(protection.checkout)[:NAME_MAX]
    if protection.reason:
        yield ProtectionGap(
            workspace=workspace,
            feature="undo",
            subject=quote_name(name),
            reason=protection.reason,
            remedy=protection.remedy,
        )

    folders_by_reason: dict[str, list[str]] = {}
    for folder in protection.left_out:
        folders_by_reason.setdefault(folder.reason, []).append(quote_name(f"{name}/{folder.path[:NAME_MAX]}"))
    for reason, folders in folders_by_reason.items():
        subject = ", ".join(folders[:FOLDERS_NAMED])
        if len(folders) > FOLDERS_NAMED:
            subject += f" and {len(folders) - FOLDERS_NAMED} more"
        yield ProtectionGap(workspace=workspace, feature="undo", subject=subject, reason=reason, is_expected=True)
