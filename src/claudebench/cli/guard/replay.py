"""Decides recorded tool calls again with another rules file."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import msgspec
from rich.console import Console
from rich.progress import Progress, SpinnerColumn, TextColumn

from claudebench.cli import output
from claudebench.cli.guard.explain import show_params
from claudebench.cli.guard.user_rules import load_user_rules
from claudebench.cli.parsing.values import parse_duration
from claudebench.guard.engine import Guard
from claudebench.guard.rules.rule_file import parse_rule_file
from claudebench.guard.rules.rule_layers import RuleLayer, compose
from claudebench.guard.rules.rule_loader import read_rule_text
from claudebench.guard.secrets.call_summary import call_from_summary
from claudebench.guard.secrets.redaction import mask_json

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.cli.client import Client


PAGE_SIZE = 1_000
CHANGES_SHOWN_MAX = 100
NOT_REPEATABLE = frozenset({"leased-file", "halted"})  # decisions that depend on what others did at that time
ASKING = frozenset({"unsure", "unchecked", "too-much", "rules-unreadable"})  # decisions of no rule that ask


class ChangedDecision(msgspec.Struct, frozen=True):
    before: str
    after: str
    rule_id: str | None
    call: str
    time: str  # of the last such call
    times: int = 1


def replay(client: Client, file: Path, since: str, *, json: bool) -> None:
    """Print which calls the built-in rules and those of `file` would decide differently."""
    rules = compose([RuleLayer(str(file), parse_rule_file(read_rule_text(file), str(file)), may_loosen=True)])
    guard, shared_rules = Guard(rules), {rule.id for rule in rules.all_rules if rule.shared}
    asking = ASKING | {rule.id for rule in load_user_rules().all_rules if rule.action == "ask"}
    counts: Counter[tuple[str, str]] = Counter()
    changes: dict[tuple[str, str, str], ChangedDecision] = {}
    for event in _with_progress(recorded_events(client, start_position(since), ["hook.decided"]), json=json):
        call, rule_id = call_from_summary(event["payload"]), event["payload"]["ruleId"]
        if call is None or rule_id in NOT_REPEATABLE:
            continue
        # of a question, the log has the answer
        before, decision = "ask" if rule_id in asking else event["payload"]["decision"], guard.decide(call)
        if decision.effects and decision.effects.if_shared and rule_id in shared_rules:
            decision = decision.effects.if_shared
        counts[before, decision.decision] += 1
        if before != decision.decision:
            shown = show_params(mask_json(call.params))
            key = (before, decision.decision, shown)
            times = changes[key].times + 1 if key in changes else 1
            changes[key] = ChangedDecision(before, decision.decision, decision.rule_id, shown, event["time"], times)
    _print_report(counts, list(changes.values()), rules.version, json=json)


def start_position(since: str) -> str:
    """Return the log position of a moment in the past: positions begin with milliseconds since 1970."""
    start = datetime.now(UTC) - parse_duration(since, "--since")
    return f"{max(0, int(start.timestamp() * 1000))}-0"


def recorded_events(client: Client, after: str, types: list[str]) -> Iterator[dict[str, Any]]:
    """Yield the events of some types after a position, the oldest first."""
    more = True
    while more:
        page = client.call("event.list", after=after, types=types, limit=PAGE_SIZE)
        yield from page["events"]
        after, more = page["nextAfter"], page["hasMore"]


def _with_progress(events: Iterator[dict[str, Any]], *, json: bool) -> Iterator[dict[str, Any]]:
    console = Console(stderr=True)
    if json or not console.is_terminal:
        yield from events
        return
    with Progress(SpinnerColumn(), TextColumn("{task.completed} calls"), console=console, transient=True) as progress:
        task = progress.add_task("replay", total=None)
        for event in events:
            yield event
            progress.advance(task)


def _print_report(
    counts: Counter[tuple[str, str]], changes: list[ChangedDecision], version: str, *, json: bool
) -> None:
    total = sum(counts.values())
    if json:
        decisions = [{"before": before, "after": after, "calls": calls} for (before, after), calls in counts.items()]
        changed = msgspec.to_builtins(changes)
        output.print_json({"calls": total, "rulesVersion": version, "decisions": decisions, "changed": changed})
        return
    for change in changes[:CHANGES_SHOWN_MAX]:
        rule = f" by {change.rule_id}" if change.rule_id else ""
        times = f" ({change.times} times)" if change.times > 1 else ""
        output.print_text(f"{change.before} -> {change.after}{rule}{times}: {change.call}")
    if len(changes) > CHANGES_SHOWN_MAX:
        output.print_text(f"... and {len(changes) - CHANGES_SHOWN_MAX} more; use --json to see all")
    same = sum(calls for (before, after), calls in counts.items() if before == after)
    output.print_text(
        f"{total} recorded calls checked with rules {version}: {same} unchanged, {total - same} decided differently"
    )
