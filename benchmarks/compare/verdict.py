"""Decides whether a commit needs more CPU time than an earlier one, and names the layer.

The rule needs no assumption about the noise of the machine: a command is slower if its CPU time has grown by 3 % or
more in eleven of twelve rounds. Two rounds that contradict this exclude it, so a comparison without a difference ends
early.
"""

from __future__ import annotations

import math
from collections import defaultdict
from statistics import median, stdev
from typing import TYPE_CHECKING, NamedTuple

from benchmarks.compare.measured_server import ALL_COMMANDS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from benchmarks.compare.measured_server import CostPart, Costs, Process

NOTICED_DEVIATIONS = 1.7  # an increase this far above the limit is in eleven of twelve rounds, nine times in ten
EXPLAINED_MIN = 0.1  # of the increase of a command; less can be chance


class SlowdownRule(NamedTuple):
    """A command is slower if its CPU time has grown by `increase_min` in all rounds but `exceptions`."""

    rounds: int
    exceptions: int
    increase_min: float


THOROUGH = SlowdownRule(rounds=12, exceptions=1, increase_min=0.03)
QUICK = SlowdownRule(rounds=5, exceptions=0, increase_min=0.1)

Round = tuple["Costs", "Costs"]
"""The costs of the earlier and the later commit."""


class Comparison(NamedTuple):
    """The CPU time of a command in one process: microseconds per request, and the relative increase in each round."""

    command: str
    process: Process
    before_us: float
    increases: list[float]

    @property
    def increase(self) -> float:
        return median(self.increases)

    @property
    def after_us(self) -> float:
        return self.before_us * (1 + self.increase)

    @property
    def increase_us(self) -> float:
        return self.before_us * self.increase

    def may_be_slower(self, rule: SlowdownRule) -> bool:
        """Whether the rounds so far allow that the later commit is slower."""
        return sum(increase < rule.increase_min for increase in self.increases) <= rule.exceptions


class SlowerLayer(NamedTuple):
    """A layer that needs more CPU time for some commands. `name` is the function or Lua script that has grown most."""

    layer: str
    name: str
    commands: list[Comparison]


def compare_commands(rounds: Sequence[Round]) -> list[Comparison]:
    """Compare the CPU time of each command in the server and in the store."""
    totals = [(_add_parts(before), _add_parts(after)) for before, after in rounds]
    return [
        Comparison(
            command,
            process,
            median(before[command, process] for before, _ in totals),
            [after[command, process] / before[command, process] - 1 for before, after in totals],
        )
        for command, process in totals[0][0]
    ]


def find_slower_layers(
    rounds: Sequence[Round], comparisons: Sequence[Comparison], rule: SlowdownRule
) -> list[SlowerLayer]:
    """Return the reasons why commands are slower; nothing if none is."""
    slower = sorted((each for each in comparisons if each.may_be_slower(rule)), key=lambda each: each.increase_us)
    # If the server or the store is slower, the other one handles fewer calls at once and needs more CPU time for each.
    # So the process with the larger increase is the reason.
    commands = {each.command: each for each in slower}
    if len(commands) > 1:
        commands.pop(ALL_COMMANDS, None)
    # One command has few samples of the server, so those of all slower commands are added up. The store reports the
    # time of each script.
    groups = [[each] for each in commands.values() if each.process == "store"]
    groups.append([each for each in commands.values() if each.process == "server"])
    reasons: dict[tuple[str, str], list[Comparison]] = defaultdict(list)
    for group in groups:
        remaining = group
        while remaining:
            reason = _find_reason(rounds, remaining)
            explained = [each for each in remaining if _explains(rounds, reason[0], each)] or remaining
            reasons[reason] += explained
            remaining = [each for each in remaining if each not in explained]
    return [SlowerLayer(layer, name, commands) for (layer, name), commands in reasons.items()]


def _find_reason(rounds: Sequence[Round], slower: Sequence[Comparison]) -> tuple[str, str]:
    """Return the layer, and the function or script in it, that explain best why these commands are slower."""
    causes = {(each.command, each.process) for each in slower}
    layer = _most_increased(rounds, lambda part: part.layer if part[:2] in causes else None)
    return layer, _most_increased(
        rounds, lambda part: part.name if part[:2] in causes and part.layer == layer else None
    )


def _explains(rounds: Sequence[Round], layer: str, slower: Comparison) -> bool:
    """Whether a layer has a part in the increase of a command."""
    cause = (slower.command, slower.process, layer)
    increase_us = sum(
        sign * cost_us
        for pair in rounds
        for sign, costs in zip((-1, 1), pair, strict=True)
        for part, cost_us in costs.items()
        if part[:3] == cause
    )
    return increase_us / len(rounds) >= EXPLAINED_MIN * slower.increase_us


def _most_increased(rounds: Sequence[Round], group: Callable[[CostPart], str | None]) -> str:
    """Add up the parts that `group` puts under one name, and return the name with the clearest increase."""
    before_us: dict[str, float] = defaultdict(float)
    after_us: dict[str, float] = defaultdict(float)
    for before, after in rounds:
        for totals_us, costs in ((before_us, before), (after_us, after)):
            for part, cost_us in costs.items():
                if (name := group(part)) is not None:
                    totals_us[name] += cost_us

    def significance(name: str) -> float:
        # The number of samples of a function varies by its square root, so large functions differ more by chance.
        return (after_us[name] - before_us[name]) / math.sqrt(abs(before_us[name]) + abs(after_us[name]) + 1)

    return max({**before_us, **after_us}, key=significance)


def _add_parts(costs: Costs) -> dict[tuple[str, Process], float]:
    totals: dict[tuple[str, Process], float] = defaultdict(float)
    for part, cost_us in costs.items():
        totals[part.command, part.process] += cost_us
    return totals


def noticed_increase(comparisons: Sequence[Comparison], rule: SlowdownRule) -> float:
    """Return the smallest increase that this machine shows reliably, from the differences between the rounds."""
    deviation = median(stdev(comparison.increases) for comparison in comparisons)
    return rule.increase_min + NOTICED_DEVIATIONS * deviation
