"""The floors and goals of ClaudeBench beside other task queues, as ratios."""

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

    def format_limits(self) -> list[str]:
        """Return the floor and the goal as table cells."""
        return ["" if limit is None else f"{limit:g}" for limit in (self.floor, self.goal)]


# A key is `FIGURE/PEER`: ClaudeBench's figure, divided by the peer's figure of the same round.
PEER_TARGETS = (
    SpeedTarget("CPU of a task / taskiq", "cpu_ms/taskiq", floor=1.1, goal=1),
    SpeedTarget("CPU of a task / BullMQ", "cpu_ms/bullmq", goal=1.2),
    SpeedTarget("tasks done a second / BullMQ", "done_per_s/bullmq"),
    SpeedTarget("tasks enqueued a second / BullMQ", "enqueued_per_s/bullmq"),
    SpeedTarget("from enqueue to start while idle / BullMQ", "latency_ms/bullmq"),
)
