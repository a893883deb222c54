"""The report of a drill: one HTML page without scripts or other files."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from html import escape
from typing import TYPE_CHECKING

from claudebench import __version__
from claudebench.bench.drill.plan import EFFECTS
from claudebench.bench.drill.recovery import TITLES, format_times, p50_and_p99

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.bench.drill.fleet import InjectedFault
    from claudebench.bench.drill.run import DrillResult

WIDTH = 1000
LABEL_WIDTH = 90
LANE_HEIGHT = 26
CHART_HEIGHT = 90
MARGIN = 14
SHORTEST_BAR = 6
TICKS_MAX = 12
TICK_STEPS_S = (1, 2, 5, 10, 20, 60, 120, 300, 600, 3600)
STYLE = """
:root { color-scheme: light dark; --text: #1f2933; --soft: #61707f; --line: #dde3e9; --card: #f5f7f9; --page: #fff;
  --good: #137a4a; --bad: #c22b2b; --kill: #c8452f; --pause: #d99a1c; --cut: #7355b5; --partition: #b0589c;
  --delay: #2f7fc2; --full-disk: #66788a; --work: #4f9d78; --failover: #1d8f96; --move: #8c6d3f }
@media (prefers-color-scheme: dark) { :root { --text: #e4e9ee; --soft: #9aa8b5; --line: #37424d; --card: #222b33;
  --page: #171d23; --good: #5cc795; --bad: #f07f76 } }
body { font: 15px/1.5 system-ui, sans-serif; color: var(--text); background: var(--page); max-width: 1000px;
  margin: 32px auto; padding: 0 24px }
h1 { font-size: 30px; line-height: 1.2; margin: 0 0 4px } h2 { font-size: 19px; margin: 36px 0 8px }
p { margin: 4px 0 } .soft { color: var(--soft) } .good { color: var(--good) } .bad { color: var(--bad) }
.cards { display: grid; grid-template-columns: repeat(auto-fit, minmax(170px, 1fr)); gap: 12px; margin: 24px 0 }
.cards div { background: var(--card); border-radius: 8px; padding: 12px 16px }
.cards b { display: block; font-size: 26px; line-height: 1.3; font-variant-numeric: tabular-nums }
table { border-collapse: collapse; width: 100% } th { text-align: left; font-weight: 600; color: var(--soft) }
th, td { padding: 6px 10px 6px 0; border-bottom: 1px solid var(--line); vertical-align: top }
.number { text-align: right; font-variant-numeric: tabular-nums; white-space: nowrap }
.mark { width: 24px; font-weight: 700 } ul { margin: 4px 0; padding-left: 18px }
svg { width: 100%; height: auto; display: block } svg text { font-size: 12px; fill: var(--soft) }
.legend span { margin-right: 16px } .legend i { display: inline-block; width: 12px; height: 12px; border-radius: 3px;
  margin-right: 5px; vertical-align: -1px }
"""


def render(result: DrillResult) -> str:
    """Return the page."""
    verdict = "<h1 class=good>Passed: no task was lost or done twice</h1>"
    if result.failures:
        failures = "".join(f"<p class=bad>{escape(failure)}</p>" for failure in result.failures)
        verdict = f"<h1 class=bad>Failed: a promise was broken</h1>{failures}"
    plan = result.plan
    began = datetime.fromtimestamp(result.began_s, UTC).strftime("%d %B %Y, %H:%M UTC")
    summary = (
        f"{plan.servers} servers with {plan.engines} and {plan.workers} workers did {plan.tasks:,} tasks while "
        f"their processes failed. ClaudeBench {escape(__version__)}, {began}, seed {result.seed}"
    )
    parts = [
        "<!doctype html>\n<html lang=en><head><meta charset=utf-8>",
        '<meta name=viewport content="width=device-width"><title>ClaudeBench drill</title>',
        f"<style>{STYLE}</style></head><body>",
        verdict,
        f"<p class=soft>{summary}</p>",
        _cards(result),
        "<h2>What failed, and how the work continued</h2>",
        _timeline(result),
        f"<h2>Promises, checked in the event log{' and in git' if plan.landing else ''}</h2>",
        _promises(result),
        "" if plan.landing else f"<h2>How long each kind of fault was felt</h2>\n{_recovery_table(result)}",
        "</body></html>\n",
    ]
    return "\n".join(parts)


def _cards(result: DrillResult) -> str:
    """Return the HTML tiles with the drill's key figures."""
    percentiles = p50_and_p99(result.takeovers_s)
    cards = {
        "tasks completed exactly once": f"{result.done_once:,} of {len(result.log.acknowledged):,}",
        "faults": len(result.log.faults),
    }
    if not result.plan.landing:
        cards["tasks taken over by another worker"] = f"{len(result.takeovers_s):,}"
        cards["results refused, since their worker had lost the task"] = result.late_results
    if percentiles:
        p50_s, p99_s = percentiles
        cards[f"until another worker had the task (median; 99 % within {p99_s} s)"] = f"{p50_s} s"
    return "<div class=cards>" + "".join(f"<div><b>{value}</b>{name}</div>" for name, value in cards.items()) + "</div>"


def _timeline(result: DrillResult) -> str:
    """Draw the completed tasks of each second, and below them a lane for each process that failed."""
    duration_s = max(result.ended_s - result.began_s, 1.0)
    scale = (WIDTH - LABEL_WIDTH - MARGIN) / duration_s
    faults = sorted(result.log.faults, key=lambda fault: (_lane_order(fault), fault.began_s))
    lanes = list(dict.fromkeys(fault.victim for fault in faults))
    height = CHART_HEIGHT + len(lanes) * LANE_HEIGHT + 30
    parts = [
        f'<svg viewBox="0 0 {WIDTH} {height}" role="img" aria-label="Faults and completed tasks over time">',
        *_axis(duration_s, scale, height - 22),
        *_throughput(result, scale),
    ]
    for number, victim in enumerate(lanes):
        top = CHART_HEIGHT + 8 + number * LANE_HEIGHT
        parts.append(f'<text x="0" y="{top + 14}">{escape(victim)}</text>')
        parts += [_bar(fault, result.began_s, scale, top) for fault in faults if fault.victim == victim]
    injected_kinds = {fault.planned.kind for fault in faults}
    legend = "".join(
        f'<span><i style="background: var(--{kind})"></i>{name}</span>'
        for kind, name in EFFECTS.items()
        if kind in injected_kinds
    )
    return "\n".join([*parts, "</svg>", f"<p class='legend soft'>{legend}</p>"])


def _lane_order(fault: InjectedFault) -> tuple[int, int]:
    """Return the sort key of a fault's timeline lane, from a process name such as `worker 3`."""
    kind, _, number = fault.victim.partition(" ")
    return ("store", "etcd", "server", "worker").index(kind), int(number or 0)


def _axis(duration_s: float, scale: float, bottom: float) -> Iterator[str]:
    """Yield the SVG grid lines and labels of the time axis. `scale` is in pixels per second."""
    step = next(step_s for step_s in TICK_STEPS_S if duration_s / step_s <= TICKS_MAX)
    for second in range(0, int(duration_s) + 1, step):
        x = LABEL_WIDTH + second * scale
        yield f'<line x1="{x:.1f}" x2="{x:.1f}" y1="0" y2="{bottom}" stroke="var(--line)" />'
        yield f'<text x="{x:.1f}" y="{bottom + 16}" text-anchor="middle">{second} s</text>'


def _throughput(result: DrillResult, scale: float) -> Iterator[str]:
    """Yield an SVG bar chart of the tasks completed in each second."""
    seconds = Counter(int(event.time_s - result.began_s) for event in result.log.of_type("task.completed"))
    highest = max(seconds.values(), default=1)
    yield f'<text x="0" y="14">tasks completed</text><text x="0" y="30">up to {highest}/s</text>'
    for second, count in sorted(seconds.items()):
        height = count / highest * (CHART_HEIGHT - 12)
        yield (
            f'<rect x="{LABEL_WIDTH + second * scale + 1:.1f}" y="{CHART_HEIGHT - height:.1f}" width="{scale - 2:.1f}" '
            f'height="{height:.1f}" rx="2" fill="var(--work)"><title>{count} tasks</title></rect>'
        )


def _bar(fault: InjectedFault, began_s: float, scale: float, top: float) -> str:
    """Return a fault's SVG bar. `began_s` is the drill's start, and `scale` is in pixels per second."""
    x = LABEL_WIDTH + (fault.began_s - began_s) * scale
    width = max((fault.ended_s - fault.began_s) * scale, SHORTEST_BAR)
    title = f"{TITLES[fault.planned.kind, fault.planned.target]}: {fault.ended_s - fault.began_s:.1f} s"
    return (
        f'<rect x="{x:.1f}" y="{top}" width="{width:.1f}" height="{LANE_HEIGHT - 8}" rx="4" '
        f'fill="var(--{fault.planned.kind})"><title>{escape(title)}</title></rect>'
    )


def _promises(result: DrillResult) -> str:
    """Return an HTML table that marks each promise as kept, broken or never tested."""
    rows = []
    for invariant in result.invariants:
        if invariant.violations:
            mark = "<td class='mark bad'>✗"
        elif invariant.cases:
            mark = "<td class='mark good'>✓"
        else:
            mark = "<td class=mark>-"
        details = "".join(f"<li>{escape(text)}</li>" for text in invariant.broken)
        details = f"<ul class=bad>{details}</ul>" if details else ""
        noun = "case" if invariant.cases == 1 else "cases"
        cases = f"{invariant.cases:,} {noun}" if invariant.cases else "did not occur"
        rows.append(f"<tr>{mark}<td>{escape(invariant.promise)}{details}<td class='number soft'>{cases}")
    return f"<table>{''.join(rows)}</table>"


def _recovery_table(result: DrillResult) -> str:
    head = (
        "<tr><th>Fault<th class=number>times<th class=number>tasks disturbed<th class=number>noticed after"
        "<th class=number>last disturbed task completed after"
    )
    rows = (
        f"<tr><td>{row.title}<td class=number>{row.faults}<td class=number>{row.disturbed}"
        f"<td class=number>{format_times(row.noticed)}<td class=number>{format_times(row.recovered)}"
        for row in result.recovery_rows
    )
    note = (
        "Median, and the longest time in brackets. A fault is noticed when a worker is declared dead, a partition is "
        "detected or another leader elected. Faults can overlap, and one then prolongs another."
    )
    return f"<table>{head}{''.join(rows)}</table><p class=soft>{note}</p>"
