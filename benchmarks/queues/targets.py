"""The floors and goals of ClaudeBench beside BullMQ, as ratios."""

from __future__ import annotations

from typing import NamedTuple


class SpeedTarget(NamedTuple):
    """The floor and goal of the figure `key`. The floor is required, the goal is wanted."""

    name: str
    key: str
    floor: float | None = None
    goal: float | None = None
    is_higher_better: bool = False

    def level_met(self, value: float) -> str:
        """Return the highest level that a value meets: goal, floor or no; `-` without a floor."""
        for level, limit in (("goal", self.goal), ("floor", self.floor)):
            if limit is not None and (value >= limit if self.is_higher_better else value <= limit):
                return level
        return "-" if self.floor is None else "no"


BULLMQ_TARGETS = (
    SpeedTarget("CPU of a task", "cpu_ms", 1.5, 1.2),
    SpeedTarget("tasks done a second", "done_per_s", 0.6, 0.8, is_higher_better=True),
    SpeedTarget("tasks enqueued a second", "enqueued_per_s", 0.4, 0.5, is_higher_better=True),
    SpeedTarget("from enqueue to start while idle", "latency_ms", 1.2, 1),
)
