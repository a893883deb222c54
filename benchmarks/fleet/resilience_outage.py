"""What callers see while the store stands still for ten seconds, second by second, under each strategy.

    python -m benchmarks.fleet.resilience_outage [--pause 10] [--json]

Three servers on one store. Callers of each strategy add orders, which needs the store, and read prices, which does not;
both commands have a full policy with a timeout of 5 s. The exit code is 1 if a call took longer, if an order was
confirmed twice or got lost, or if a circuit opened because the store was away.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import os
import signal
import sys
from collections import Counter, defaultdict
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from time import perf_counter
from typing import TYPE_CHECKING, Any, NamedTuple

from benchmarks.fleet.resilience import start_fleet

from claudebench.bench.machine import describe_machine
from claudebench.core.patterns.label import Pattern
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from benchmarks.fleet.resilience import Fleet

SERVERS, CALLERS, DELAY_S = 3, 3, 0.1  # callers of each command on each server
BEFORE_S = 3.0
AFTER_S = 7.0
TIMEOUT_S = 5.0
TOLERANCE_S = 1.0
ADD = "order.add_full"
PRICE = "order.price_full"


class Call(NamedTuple):
    """A call of a caller. `outcome` is `ok` or why the call failed; times are seconds since the pause began."""

    pattern: str
    command: str
    server: int
    began_s: float
    took_s: float
    outcome: str


@dataclass
class Outage:
    """The calls of all callers, and the orders that were confirmed."""

    fleet: Fleet
    began_s: float = 0.0
    calls: list[Call] = field(default_factory=list)
    confirmed: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    unknown: Counter[str] = field(default_factory=Counter)
    is_over: bool = False

    async def run(self, patterns: list[Pattern], pause_s: float) -> None:
        """Pause the store while callers call."""
        self.began_s = perf_counter() + BEFORE_S
        callers = [
            asyncio.create_task(self.keep_calling(pattern.value, command, server, number))
            for pattern in patterns
            for command in (ADD, PRICE)
            for server in range(SERVERS)
            for number in range(CALLERS)
        ]
        await asyncio.sleep(BEFORE_S)
        os.kill(self.fleet.store_pid, signal.SIGSTOP)
        try:
            await asyncio.sleep(pause_s)
        finally:
            os.kill(self.fleet.store_pid, signal.SIGCONT)
        await asyncio.sleep(AFTER_S)
        self.is_over = True
        await asyncio.gather(*callers)

    async def keep_calling(self, pattern: str, command: str, server: int, number: int) -> None:
        """Send one call after the other."""
        metadata = {"sessionId": f"caller-{server}-{number}"}
        async with self.fleet.servers[server].client(workspace=pattern) as client:
            for attempt in itertools.count():
                if self.is_over:
                    return
                began = perf_counter()
                outcome = "ok"
                try:
                    result = await client.call(command, metadata)
                except ClaudeBenchError as error:
                    outcome = str(error.data.get("reason") or type(error).__name__)
                    self.unknown[pattern] += command == ADD and error.outcome == "unknown"
                else:
                    if command == ADD:
                        self.confirmed[pattern].append(result)
                took = perf_counter() - began
                self.calls.append(Call(pattern, command, server, began - self.began_s, took, outcome))
                await asyncio.sleep(DELAY_S * (0.5 + (attempt * 7 + number) % 10 / 10))

    async def find_faults(self, patterns: list[Pattern], pause_s: float) -> list[str]:
        """Return what must not happen, and did."""
        faults = []
        for pattern in patterns:
            async with self.fleet.servers[0].client(workspace=pattern.value) as client:
                orders = await client.call("order.count_bare")
            confirmed = self.confirmed[pattern]
            calls = [each for each in self.calls if each.pattern == pattern]
            if len(set(confirmed)) < len(confirmed):
                faults.append(f"{pattern}: an order was confirmed twice")
            most = len(confirmed) + self.unknown[pattern] + SERVERS  # one order of each server from the start
            if not len(confirmed) <= orders <= most:
                faults.append(f"{pattern}: {orders} orders are stored, {len(confirmed)} to {most} were expected")
            if (slowest := max(each.took_s for each in calls)) > TIMEOUT_S + TOLERANCE_S:
                faults.append(f"{pattern}: a call took {slowest:.1f} s")
            if refused := sum(each.outcome == "circuit" for each in calls):
                faults.append(f"{pattern}: an open circuit refused {refused} calls")
            if late := sum(each.outcome != "ok" and each.began_s > pause_s + 2 for each in calls):
                faults.append(f"{pattern}: {late} calls failed more than 2 s after the pause")
        return faults


def seconds(calls: list[Call], pattern: str, command: str) -> list[dict[str, Any]]:
    """Return what the callers of one command saw in each second in which their calls ended."""
    by_second: dict[int, list[Call]] = defaultdict(list)
    for call in calls:
        if (call.pattern, call.command) == (pattern, command):
            by_second[int((call.began_s + call.took_s) // 1)].append(call)
    return [
        {
            "second": second,
            "outcomes": dict(Counter(each.outcome for each in ended).most_common()),
            "slowest_ms": round(max(each.took_s for each in ended) * 1000),
        }
        for second, ended in sorted(by_second.items())
    ]


def recovery_ms(calls: list[Call], pattern: str, command: str, pause_s: float) -> int:
    """Return how long after the pause the last server answered its first call of a command with success."""
    first: dict[int, float] = {}
    for call in calls:
        ended_s = call.began_s + call.took_s
        if (call.pattern, call.command, call.outcome) == (pattern, command, "ok") and ended_s > pause_s:
            first[call.server] = min(first.get(call.server, ended_s), ended_s)
    return round((max(first.values()) - pause_s) * 1000) if len(first) == SERVERS else -1


async def measure(options: argparse.Namespace) -> dict[str, Any]:
    """Run one pause for all strategies."""
    async with AsyncExitStack() as stack:
        fleet = await start_fleet(stack, options, SERVERS)
        outage = Outage(fleet)
        await outage.run(options.patterns, options.pause)
        faults = await outage.find_faults(options.patterns, options.pause)
    rows = [
        {
            "strategy": pattern.value,
            "command": command,
            "recovery_ms": recovery_ms(outage.calls, pattern.value, command, options.pause),
            "seconds": seconds(outage.calls, pattern.value, command),
        }
        for pattern in options.patterns
        for command in (ADD, PRICE)
    ]
    return {"machine": str(describe_machine()), "pause_s": options.pause, "faults": faults, "rows": rows}


def show(report: dict[str, Any]) -> None:
    """Print a table for each strategy and command."""
    print(report["machine"])
    for row in report["rows"]:
        print(f"\n{row['strategy']}, {row['command']}: all servers answer {row['recovery_ms']} ms after the pause")
        for second in row["seconds"]:
            outcomes = ", ".join(f"{name} {number}" for name, number in second["outcomes"].items())
            mark = "|" if 0 <= second["second"] < report["pause_s"] else " "
            print(f"{second['second']:>4} s {mark} slowest {second['slowest_ms']:>5} ms  {outcomes}")
    print("\n" + ("\n".join(report["faults"]) or "no faults"))


def main() -> int:
    """Measure and print; return 1 after a fault."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--pause", type=float, default=10.0)
    parser.add_argument("--patterns", nargs="+", type=Pattern, default=list(Pattern))
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    report = asyncio.run(measure(options))
    if options.json:
        print(json.dumps(report, indent=1))
    else:
        show(report)
    return bool(report["faults"])


if __name__ == "__main__":
    sys.exit(main())
