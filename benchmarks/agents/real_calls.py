"""Replays the shell calls in transcripts of Claude Code, and counts how often the built-in rules would interrupt.

    python -m benchmarks.agents.real_calls ~/.claude/projects
    python -m benchmarks.agents.real_calls --list FOLDER...

The calls are only judged, never run. A transcript does not name the repository, so the working directory of a call
counts as its root. `--list` prints each stopped call, with its secrets. Read them to find the false positives.
"""

from __future__ import annotations

import argparse
import json
import re
from collections import Counter
from contextlib import suppress
from pathlib import Path
from time import thread_time

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import UNCERTAIN, ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules

HOME = re.compile(r"/(Users|home)/[^/]+|/root")


def read_calls(folders: list[Path]) -> list[ToolCall]:
    """Return each shell call once. A resumed session repeats earlier ones."""
    calls = {}
    for file in sorted(file for folder in folders for file in folder.rglob("*.jsonl")):
        for line in file.read_bytes().splitlines():
            with suppress(ValueError, KeyError, TypeError, AttributeError):  # other kinds of entries
                entry = json.loads(line)
                home = HOME.match(entry["cwd"])
                for block in entry["message"]["content"]:
                    if block.get("name") == "Bash":
                        calls[block["id"]] = ToolCall("Bash", block["input"], entry["cwd"], home[0] if home else None)
    return list(calls.values())


def main() -> None:
    """Judge the calls, and print the rates and the rules that stopped some."""
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("folders", type=Path, nargs="+")
    options.add_argument("--list", action="store_true")
    asked = options.parse_args()
    calls = read_calls(asked.folders)
    if not calls:
        options.error("these folders have no transcript with a shell call")
    guard = Guard(builtin_rules())
    started = thread_time()
    decisions = [guard.decide(call) for call in calls]
    cpu_ms = 1000 * (thread_time() - started) / len(calls)
    for call, decision in zip(calls, decisions, strict=True):
        if asked.list and not decision.allow:
            print(f"--- {decision.decision}, {decision.rule_id}: {decision.reason}\n{call.params}")
    stops = Counter(decision.rule_id for decision in decisions if not decision.allow)
    warnings = sum(decision.allow and bool(decision.warnings) for decision in decisions)
    print(f"{len(calls):,} shell calls, {cpu_ms:.2f} ms of CPU each. In 1,000 calls:")
    for name, count in (("stopped", stops.total()), ("unreadable", stops[UNCERTAIN]), ("warned", warnings)):
        print(f"{1000 * count / len(calls):6.1f} {name}")
    print(", ".join(f"{rule} {count}" for rule, count in stops.most_common()))


if __name__ == "__main__":
    main()
