"""How many checks may run at once. The user states the number, or a trial finds it out and the clone remembers it."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

import msgspec

from claudebench.errors import count_noun
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.programs.sandbox.policy import SANDBOX_RULES

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.base.machine.project import Project

PARALLEL_CHECKS = 4
SLOWDOWN_MIN = 1.5  # a smaller factor can be noise
SLOWDOWN_MIN_S = 2.0
TRY_AGAIN = "to try again, type: claudebench work --parallel-checks auto"


class OverlapEffect(StrEnum):
    """What happens to checks that run at the same time."""

    UNTRIED = "untried"
    NONE = "none"
    SLOWDOWN = "slowdown"
    FAILURE = "failure"


class CheckLimit(msgspec.Struct, frozen=True):
    """The number of checks that may run at once, and its reason."""

    effect: OverlapEffect = OverlapEffect.UNTRIED
    checks: int = 1

    @property
    def trusts_overlap(self) -> bool:
        """Whether a failure counts although an agent or another check ran at the same time."""
        return self.effect in {OverlapEffect.NONE, OverlapEffect.SLOWDOWN}

    def describe(self) -> str:
        """Return a trial's result as a sentence for the user."""
        number = "one check runs at a time" if self.checks == 1 else f"at most {self.checks} checks run at once"
        if self.effect is OverlapEffect.FAILURE:
            reason = "runs of the check break each other, for example through a shared test database"
            return f"{reason}, so {number}, and agents are asked not to run it · {TRY_AGAIN}"
        if self.effect is OverlapEffect.SLOWDOWN:
            return f"in a trial, the check took longer beside other checks, so {number} · {TRY_AGAIN}"
        return f"the check can run side by side, so {number}"


class CheckLimits:
    """What one clone knows about its setup and check. All its processes share these notes."""

    def __init__(self, state_dir: Path, project: Project) -> None:
        self._limits = LocalNotes(state_dir / "check-limits", CheckLimit)
        self._passes = LocalNotes(state_dir / "latest-passes", str)
        self._key = ascii(
            (project.setup, project.check, project.directory, SANDBOX_RULES if project.sandbox else False)
        )
        self._chosen = project.parallel_checks

    @property
    def is_chosen(self) -> bool:
        """Whether the user has stated the number, so that no trial runs."""
        return self._chosen > 0

    def read(self) -> CheckLimit:
        """Return the user's number, or else the result of the latest trial."""
        if self.is_chosen:
            return CheckLimit(OverlapEffect.FAILURE if self._chosen == 1 else OverlapEffect.NONE, self._chosen)
        return self._limits.get(self._key) or CheckLimit()

    def save(self, limit: CheckLimit) -> None:
        """Remember a trial's result."""
        self._limits.put(self._key, limit)

    def describe(self) -> str:
        """Return what a worker that starts reports about the limit, or '' if it is the usual one."""
        if self.is_chosen:
            return f"at most {count_noun(self._chosen, 'check')} at once, as set with --parallel-checks"
        limit = self.read()
        return limit.describe() if limit.effect in {OverlapEffect.SLOWDOWN, OverlapEffect.FAILURE} else ""

    def read_passing_commit(self) -> str:
        """Return the commit that has passed most recently, or ''. A trial runs on it."""
        return self._passes.get(self._key) or ""

    def save_passing_commit(self, commit: str) -> None:
        """Remember the commit that has just passed."""
        self._passes.put(self._key, commit)


def limit_for_slowdown(alone_s: float, together_s: float, running: float) -> CheckLimit:
    """Return the limit for a check that has passed in `together_s`, while `running` checks ran on average."""
    if not alone_s or together_s < max(SLOWDOWN_MIN * alone_s, alone_s + SLOWDOWN_MIN_S):
        return CheckLimit(OverlapEffect.NONE, PARALLEL_CHECKS)
    # Four checks that each take twice as long do the work of two.
    useful = round(running * alone_s / together_s)
    return CheckLimit(OverlapEffect.SLOWDOWN, max(useful, 1))
