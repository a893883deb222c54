"""How often `python -m benchmarks.compare` reports a difference between a commit and itself on this machine.

    python -m benchmarks.compare.false_alarms --rounds 20

Measures rounds of equal commits. Then it draws comparisons from them at random, in which either side can be the earlier
one, and counts those that report a slower command.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import tempfile
from pathlib import Path
from statistics import median, stdev

from benchmarks.compare.commit import load_commit
from benchmarks.compare.measurement import measure_round
from benchmarks.compare.verdict import QUICK, THOROUGH, Round, SlowdownRule, compare_commands

from claudebench.bench.machine import describe_machine

DRAWN = 20_000


def measure(rounds: int) -> list[Round]:
    """Compare HEAD with itself."""
    with tempfile.TemporaryDirectory(prefix="claudebench-alarms-") as folder:
        commit = load_commit("HEAD", Path(folder), print)
        measured = []
        for number in range(rounds):
            measured.append(asyncio.run(measure_round((commit, commit), number, Path(folder), lambda: None)))
            print(f"round {number + 1} of {rounds}", flush=True)
    return measured


def alarm_rate(rounds: list[Round], rule: SlowdownRule) -> float:
    """Return the share of the drawn comparisons that report a slower command."""
    sides = [rounds, [(after, before) for before, after in rounds]]
    increases = [[[each.increases[0] for each in compare_commands([pair])] for pair in side] for side in sides]
    source = random.Random(1)
    alarms = 0
    for _ in range(DRAWN):
        drawn = [source.choice(source.choice(increases)) for _ in range(rule.rounds)]
        alarms += any(
            sum(increase < rule.increase_min for increase in command) <= rule.exceptions
            for command in zip(*drawn, strict=True)
        )
    return alarms / DRAWN


def main() -> None:
    """Print the rates, and write them to a file."""
    parser = argparse.ArgumentParser(description="false alarms of claudebench bench compare")
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--save", type=Path, help="also write the results to this JSON file")
    options = parser.parse_args()
    machine = str(describe_machine())
    rounds = measure(options.rounds)
    noise = median(stdev(each.increases) for each in compare_commands(rounds))
    report = {
        "machine": machine,
        "rounds": len(rounds),
        "noise": round(noise, 4),
        "falseAlarms": {"thorough": alarm_rate(rounds, THOROUGH), "quick": alarm_rate(rounds, QUICK)},
    }
    print(json.dumps(report, indent=2))
    if options.save:
        options.save.write_text(json.dumps(report, indent=2) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
