"""Measures the CPU time of decisions: with more rules, and on everyday, long and hostile lines.

    python -m benchmarks.agents.guard --save benchmarks/results/guard.json
    python -m benchmarks.agents.guard --against ../other/src

Each line is checked in a folder of its own, so that no cached decision helps. A decision blocks the event loop for at
least the time that is printed.

`--against` compares with the sources of another checkout. Processes of both take turns, and the shortest time of each
line counts, so other programs on the machine matter little.
"""

from __future__ import annotations

import argparse
import gc
import json
import os
import platform
import subprocess
import sys
import tomllib
from pathlib import Path
from statistics import fmean, quantiles
from time import thread_time_ns
from typing import TYPE_CHECKING, Any

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_file, builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet

if TYPE_CHECKING:
    from collections.abc import Iterable

CORPUS = Path(__file__).parents[2] / "tests" / "unit" / "agents" / "guard" / "corpus.toml"
LENGTH = 16 * 1024
RULES = (10, 100, 1_000)
HOSTILE = {
    "one long word": "echo " + "x" * (LENGTH - 10),
    "words": "echo " + "ab " * (LENGTH // 3 - 10),
    "pipes": "cat a" + " | c" * (LENGTH // 4 - 10),
    "substitutions": "echo " + "$(" * 200 + "ls" + ")" * 200,
    "many substitutions": "echo " + "$(ls) " * (LENGTH // 6 - 10),
    "braces": "echo " + "{a,b}" * (LENGTH // 5 - 10),
    "quotes": "echo " + "'a' " * (LENGTH // 4 - 10),
    "unbalanced quotes": "echo " + "'a\" " * (LENGTH // 4 - 10),
    "redirections": "ls " + ">a " * (LENGTH // 3 - 10),
    "heredocs": "cat <<E\n" + "$(ls) `ls`\n" * (LENGTH // 11 - 10) + "E",
    "functions": "".join(f"f{n}() {{ f{n + 1}; f{n + 1}; }}; " for n in range(300)) + "f0",
    "open groups": "(" * LENGTH,
    "statements": "ls;" * (LENGTH // 3),
    "nested shells": "bash -c '" * 100 + "ls" + "'" * 100,
    "variables": "".join(f"v{n}=$v{n - 1}x; " for n in range(900)) + "$v899",
    "escapes": "echo " + "\\a" * (LENGTH // 2 - 10),
    "backticks": "echo " + "`ls` " * (LENGTH // 5 - 10),
}

LONG = {  # lines of 2 KB, as agents write them
    "git commit": "git commit -m \"$(cat <<'EOF'\n" + "Renew the lease before it ends.\n" * 60 + 'EOF\n)"',
    "node": "node <<'EOF'\n" + "console.log(`total ${items.length}`);\n" * 50 + "EOF",
    "psql": "psql shop <<'EOF'\n" + "select id, created_at from orders limit 5;\n" * 45 + "EOF",
    "python": "python3 - <<'EOF'\n" + "text = text.replace('old', str(len(text)))\n" * 45 + "EOF",
}


def timed(guard: Guard, lines: Iterable[str]) -> list[float]:
    """Return the time of each decision in microseconds."""
    found = []
    for number, line in enumerate(lines):
        call = ToolCall("Bash", {"command": line}, cwd=f"/srv/shop-{number}", home="/home/dev")
        started = thread_time_ns()
        guard.decide(call)
        found.append((thread_time_ns() - started) / 1000)
    return found


def row(name: str, times: list[float]) -> dict[str, Any]:
    """Return the quantiles of some times, rounded."""
    cuts = quantiles(times, n=100)
    return {"what": name, "lines": len(times), "p50_us": round(cuts[49], 1), "p99_us": round(cuts[98], 1),
            "max_us": round(max(times), 1)}  # fmt: skip


def rules_of(count: int) -> RuleSet:
    """Return the built-in rules with more of every kind, or the first few of them."""
    shipped = builtin_file().rules
    kinds = ('program = ["tool{n}", "t{n}-*"]\nflags = ["-x"]', 'program = ["git"]\nverb = ["verb{n}"]',
             'program = ["rm", "cp"]\noperands = "file{n}.*"', 'text = "needle{n}"\nprogram = ["python*"]')  # fmt: skip
    more = "".join(
        f'[[rule]]\nid = "r{n}"\nseverity = "low"\naction = "ask"\nreason = "r"\n[[rule.command]]\n'
        + kinds[n % len(kinds)].replace("{n}", str(n)) + "\n"
        for n in range(max(0, count - len(shipped)))
    )  # fmt: skip
    return RuleSet([*shipped, *parse_rule_file(more, "more").rules][:count])


def everyday(rounds: int) -> list[str]:
    """Return the everyday lines of the corpus, again and again."""
    return [case["line"] for case in tomllib.loads(CORPUS.read_text())["pass"]] * rounds


def measure_pass() -> None:
    """Print the times of everyday lines, each with one more word that makes it new, and again as they are."""
    lines = everyday(1)
    timed(Guard(builtin_rules()), lines)  # warms up
    new = [timed(Guard(builtin_rules()), [f"{line} a{number}" for line in lines]) for number in range(3)]
    again = [timed(Guard(builtin_rules()), lines) for _ in range(3)]
    long = [timed(Guard(builtin_rules()), [f"{line}\n# {number}" for line in LONG.values()]) for number in range(20)]
    print(json.dumps([[min(times) for times in zip(*each, strict=True)] for each in (new, again, long)]))


def compare(sources: Path, rounds: int) -> None:
    """Print the mean time per decision of other sources and of these, and the ratio."""
    trees = (sources.resolve(), Path(__file__).parents[2] / "src")
    passes: dict[Path, list[list[list[float]]]] = {tree: [] for tree in trees}
    for _ in range(rounds):
        for tree in trees:
            command = [sys.executable, __file__, "--pass"]
            output = subprocess.check_output(command, env={**os.environ, "PYTHONPATH": str(tree)})
            passes[tree].append(json.loads(output))
    for index, name in enumerate(("a new line", "a line seen before, in a new folder", "a new line of 2 KB")):
        before, after = (
            fmean(min(times) for times in zip(*(each[index] for each in passes[tree]), strict=True)) for tree in trees
        )
        print(f"{name:<40} {before:7.1f} us -> {after:7.1f} us  {after / before:.2f}")


def main() -> None:
    """Measure, print, and save."""
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--rounds", type=int, default=20)
    options.add_argument("--save", type=Path)
    options.add_argument("--against", type=Path, metavar="SRC", help="compare with the sources of another checkout")
    options.add_argument("--pass", action="store_true", dest="one_pass", help=argparse.SUPPRESS)
    asked = options.parse_args()
    if asked.against:
        compare(asked.against, asked.rounds)
        return
    gc.collect()
    gc.freeze()
    if asked.one_pass:
        measure_pass()
        return
    timed(Guard(builtin_rules()), everyday(1))
    rows = [row(f"everyday, {count} rules", timed(Guard(rules_of(count)), everyday(asked.rounds))) for count in RULES]
    rows.append(
        row(
            f"everyday, the {len(builtin_rules().rules)} built-in rules",
            timed(Guard(builtin_rules()), everyday(asked.rounds)),
        )
    )
    for name, line in HOSTILE.items():
        rows.append(
            row(f"16 KiB: {name}", timed(Guard(builtin_rules()), [f"{line[: LENGTH - 8]} #{n}" for n in range(20)]))
        )
    for each in rows:
        p50 = each["p50_us"]
        p99 = each["p99_us"]
        worst = each["max_us"]
        print(f"{each['what']:<40} p50 {p50:>9,.1f} us  p99 {p99:>9,.1f}  max {worst:>9,.1f}")
    if asked.save:
        machine = {"python": sys.version.split()[0], "machine": platform.machine()}
        asked.save.write_text(json.dumps({"machine": machine, "rows": rows}, indent=1) + "\n")


if __name__ == "__main__":
    main()
