"""The page that compares the three strategies of each component, and switches between them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import NotFound
from claudebench.machine.workspace import without_hash
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.agents import read_workers
from claudebench.server.dashboard.pages.pattern_charts import draw_latency, draw_map, draw_series, round_up
from claudebench.server.dashboard.pages.pattern_facts import COMPONENTS, NAMES, PUBLISHED_MS, Fact
from claudebench.server.dashboard.pattern_figures import PATTERNS, load_figures

if TYPE_CHECKING:
    from collections.abc import Sequence

    from markupsafe import Markup

    from claudebench.domains.system.model import ComponentStatus
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.dashboard.pattern_figures import PatternFigures, StrategyFigures

NAMES_SHOWN = 2
FIGURES = (
    ("Recovery", "recovery_s", "{:.1f} s"),
    ("Lost", "lost", "{:,.0f}"),
    ("Done twice", "repeated", "{:,.0f}"),
    ("Busiest to least busy", "imbalance", "{:.1f} to 1"),
    ("Admitted over the limit", "excess", "{:.1%}"),
    ("Requests to the store", "store_calls", "{:.2g}"),
    ("CPU per 1,000", "cpu_ms", "{:,.0f} ms"),
)
"""Name, field of `StrategyFigures` and format. Less is better."""


class Column(NamedTuple):
    """A strategy. `state` lists the workspaces that use it or switch to it, and is '' without any."""

    letter: str
    name: str
    strategy: str
    summary: str
    state: str
    is_switching: bool


async def read_patterns(page: PageRequest) -> PageContent:
    """Return the page `/patterns`, or `/patterns/COMPONENT` for another component than the first.

    Raises:
        NotFound: there is no such component.
    """
    component = page.path.removeprefix("/patterns").strip("/") or next(iter(COMPONENTS))
    if component not in COMPONENTS:
        raise NotFound(f"There is no component {component[:40]!r}.")
    facts = COMPONENTS[component]
    shown, nodes, figures = await asyncio.gather(
        page.read_each("pattern.show", component=component),
        _read_workers(page) if component == "scheduler" else _read_servers(page),
        asyncio.to_thread(load_figures, page.app.settings.data_dir),
    )
    statuses: dict[str, ComponentStatus] = {name: each.components[0] for name, each in shown.items()}
    measured = _find_measured(figures, component)
    values = {
        "component": component,
        "components": COMPONENTS,
        "facts": facts,
        "columns": [read_column(at, facts.summaries[at], statuses) for at in range(len(PATTERNS))],
        "statuses": statuses,
        "maps": [draw_map(facts, at, nodes) for at in range(len(PATTERNS))],
        "figures": figures if measured else None,
        "series": _draw_series(figures, measured) if figures else [],
        "latencies": _draw_latencies(measured),
        "rows": _measured_rows(measured),
    }
    return PageContent("patterns.html", "Patterns", values)


async def _read_workers(page: PageRequest) -> list[str]:
    """Return the names of the programs to which a leader can assign tasks."""
    return [each.session.instance_id for each in await read_workers(page)] or ["worker"]


async def _read_servers(page: PageRequest) -> list[str]:
    """Return a name for each server that others can reach."""
    found = await page.read("system.gossip.view")
    count = sum(each.status != "unreachable" for each in found.servers)
    return [f"server {number}" for number in range(1, max(count, 1) + 1)]


def read_column(at: int, summary: str, statuses: dict[str, ComponentStatus]) -> Column:
    strategy = PATTERNS[at]
    switching = [name for name, each in statuses.items() if _destination(each) == strategy]
    in_force = [name for name, each in statuses.items() if each.phase == "steady" and each.strategy == strategy]
    names = switching or in_force
    state = "Switching to it" if switching else "In force" if in_force else ""
    if len(names) < len(statuses) and names:
        others = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
        state += f" in {', '.join(map(without_hash, names[:NAMES_SHOWN]))}{others}"
    return Column("ABC"[at], NAMES[at], strategy, summary, state, bool(switching))


def _destination(status: ComponentStatus) -> object:
    """Return the strategy that will be in force after a switchover, or '' if none is running."""
    return "" if status.phase == "steady" else status.former if status.phase == "rolling_back" else status.target


def _find_measured(figures: PatternFigures | None, component: str) -> list[StrategyFigures]:
    """Return the figures of A, B and C, or nothing if one is missing: then there is nothing to compare."""
    found = figures.components.get(component, {}) if figures else {}
    return [found[each] for each in PATTERNS] if len(found) == len(PATTERNS) else []


def _draw_series(figures: PatternFigures, measured: Sequence[StrategyFigures]) -> list[Markup]:
    if not measured or not all(each.per_second for each in measured):
        return []
    highest = round_up(max(max(each.per_second) for each in measured))
    return [draw_series(each.per_second, highest, figures.seconds, figures.server_killed_s) for each in measured]


def _draw_latencies(measured: Sequence[StrategyFigures]) -> list[Markup]:
    latencies = [each.latency_ms for each in measured if each.latency_ms]
    if len(latencies) < len(PATTERNS):
        return []
    highest = round_up(max(each[-1] for each in (*latencies, *PUBLISHED_MS)))
    return [draw_latency(each, claim, highest) for each, claim in zip(latencies, PUBLISHED_MS, strict=True)]


def _measured_rows(measured: Sequence[StrategyFigures]) -> list[Fact]:
    """Return a row for each figure that was measured for all strategies. The lowest ones are the best."""
    rows = []
    latencies = [each.latency_ms for each in measured if each.latency_ms]
    if len(latencies) == len(PATTERNS):
        texts = [f"{', '.join(map(_round, each))} ms" for each in latencies]
        rows.append(Fact("p50, p95, p99", texts, _lowest([each[-1] for each in latencies])))
    for name, field, form in FIGURES:
        values = [getattr(each, field) for each in measured]
        if values and None not in values:
            rows.append(Fact(name, [form.format(value) for value in values], _lowest(values)))
    return rows


def _round(milliseconds: float) -> str:
    return f"{float(f'{milliseconds:.3g}'):,g}"


def _lowest(values: Sequence[float]) -> Sequence[int]:
    best = [at for at, value in enumerate(values) if value == min(values)]
    return best if len(best) < len(values) else ()
