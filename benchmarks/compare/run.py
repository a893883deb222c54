"""Runs `python -m benchmarks.compare`: measures two commits, and reports which layer needs more CPU time."""

from __future__ import annotations

import asyncio
import json as jsonlib
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from benchmarks.compare.commit import CommitNotRunnable, load_commit
from benchmarks.compare.measured_server import PROCESSES
from benchmarks.compare.measurement import CYCLES, measure_round
from benchmarks.compare.verdict import (
    QUICK,
    THOROUGH,
    Comparison,
    Round,
    SlowdownRule,
    SlowerLayer,
    compare_commands,
    find_slower_layers,
    noticed_increase,
)
from rich.console import Console
from rich.table import Table

from claudebench.bench.machine import Machine, describe_machine
from claudebench.bench.progress import create_progress
from claudebench.bench.scenarios import WrongAnswer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from benchmarks.compare.commit import CommitSource

SLOWER = 1
ROUNDS_MIN = 2  # the noise is the difference between rounds
WIDTH = 120  # of the output in a file


def run(before: str, after: str | None, *, quick: bool = False, json: bool = False) -> int:
    """Compare two commits and print the result. Return 1 if the later one is slower, or else 0.

    Raises:
        CommitNotRunnable: a commit is unknown, or cannot run the workload.
    """
    machine = describe_machine()
    rule = QUICK if quick else THOROUGH
    try:
        commits, rounds = _measure(before, after, rule)
    except (OSError, WrongAnswer) as error:  # exit code 1 would mean that a command is slower
        raise CommitNotRunnable(f"the comparison could not be finished: {error or 'a server did not reply'}") from error
    comparisons = compare_commands(rounds)
    slower = find_slower_layers(rounds, comparisons, rule)
    if json:
        document = _build_document(commits, machine, comparisons, slower) | {"rounds": len(rounds)}
        sys.stdout.write(jsonlib.dumps(document) + "\n")
    else:
        _print_report(commits, machine, comparisons, slower, rule)
    return SLOWER if slower else 0


def _measure(before: str, after: str | None, rule: SlowdownRule) -> tuple[list[CommitSource], list[Round]]:
    with tempfile.TemporaryDirectory(prefix="claudebench-compare-") as folder, create_progress() as progress:
        bar = progress.add_task("reading the commits", total=rule.rounds * (CYCLES + 1))
        commits = [
            load_commit(name, Path(folder), lambda text: progress.update(bar, description=text))
            for name in (before, after)
        ]
        rounds: list[Round] = []
        while len(rounds) < ROUNDS_MIN or (
            len(rounds) < rule.rounds and any(each.may_be_slower(rule) for each in compare_commands(rounds))
        ):
            progress.update(bar, description=f"round {len(rounds) + 1} of at most {rule.rounds}")
            measurement = measure_round(commits, len(rounds), Path(folder), lambda: progress.advance(bar))
            rounds.append(asyncio.run(measurement))
    return commits, rounds


def _build_document(
    commits: Sequence[CommitSource], machine: Machine, comparisons: Sequence[Comparison], slower: Sequence[SlowerLayer]
) -> dict[str, Any]:
    return {
        "before": commits[0].id,
        "after": commits[1].id,
        "slower": [
            {"layer": each.layer, "name": each.name, "commands": [command.command for command in each.commands]}
            for each in slower
        ],
        "commands": [
            {
                "command": each.command,
                "process": each.process,
                "beforeUs": round(each.before_us, 1),
                "afterUs": round(each.after_us, 1),
                "increases": [round(increase, 4) for increase in each.increases],
            }
            for each in comparisons
        ],
        "machine": msgspec.to_builtins(machine),
    }


def _print_report(
    commits: Sequence[CommitSource],
    machine: Machine,
    comparisons: Sequence[Comparison],
    slower: Sequence[SlowerLayer],
    rule: SlowdownRule,
) -> None:
    console = Console(highlight=False, markup=False) if sys.stdout.isatty() else Console(width=WIDTH)
    console.print(f"before  {commits[0]}\nafter   {commits[1]}\n", soft_wrap=True)
    table = Table("CPU time per request", box=None, pad_edge=False)
    for process in PROCESSES:
        table.add_column(f"{process} µs", justify="right")
        table.add_column("change", justify="right")
    cells = {(each.command, each.process): each for each in comparisons}
    for command in dict.fromkeys(each.command for each in comparisons):
        figures = [cells[command, process] for process in PROCESSES]
        table.add_row(
            command,
            *(
                text
                for each in figures
                for text in (f"{each.before_us:,.0f} -> {each.after_us:,.0f}", f"{each.increase:+.0%}")
            ),
        )
    console.print(table)
    console.print()
    for each in slower:
        changes = ", ".join(f"{command.command} {command.increase:+.0%}" for command in each.commands)
        console.print(f"SLOWER  {each.layer}: {changes}", soft_wrap=True)
        if each.name:
            console.print(f"        mostly in {each.name}", soft_wrap=True)
    if not slower:
        limit = noticed_increase(comparisons, rule)
        console.print(f"No command is slower. An increase of {limit:.0%} or more would have been noticed here.")
    console.print(str(machine), soft_wrap=True)
