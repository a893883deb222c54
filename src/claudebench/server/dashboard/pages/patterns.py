"""The page that compares the three strategies of each component, and switches between them.

All three are drawn on the same scale. The tests in `tests/conformance` check the guarantees that the page states.
"""

from __future__ import annotations

import asyncio
from itertools import pairwise
from math import floor, log10
from typing import TYPE_CHECKING, NamedTuple

from markupsafe import Markup

from claudebench.base.machine.workspace import without_hash
from claudebench.core.domains.fleet import gossip as gossip_commands
from claudebench.core.domains.system import strategies as strategy_commands
from claudebench.core.domains.system.model import PatternShow
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.errors import NotFound
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.agents import read_workers
from claudebench.server.dashboard.pattern_figures import PATTERNS, SHIPPED_DIR, load_figures

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.domains.system.model import ComponentStatus
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.dashboard.pattern_figures import PatternFigures, StrategyFigures

# The diagram of a strategy has three columns and three rows of boxes. Sizes are in SVG units.
NODES = 3
NAME_MAX = 11
BOX_WIDTH = 76
BOX_HEIGHT = 28
LEFT = 1
MIDDLE = 122
RIGHT = 243
TOPS = (1, 52, 103)
# The plot area of the charts.
WIDTH = 320
TOP = 8.5
BOTTOM = 84.5
SCALE_STEPS = (1, 1.2, 1.6, 2, 3, 4, 6, 8, 10)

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


class Fact(NamedTuple):
    """A row: a text for each of A, B and C, and the positions of the best ones."""

    name: str
    texts: Sequence[str]
    best: Sequence[int] = ()


class ComponentFacts(NamedTuple):
    """A component that has three strategies.

    Args:
        title: its name on the page.
        purpose: what it does, for people who do not know the term.
        operation: what the benchmark counts, such as `Delivered`.
        source: the first box of its pictures.
        center: the one process on which A depends. In C, the leader of the scheduler exists too, but only suggests.
        summaries: how A, B and C work.
        guarantees: the rows without measurements.
    """

    title: str
    purpose: str
    operation: str
    source: str
    center: str
    summaries: tuple[str, str, str]
    guarantees: tuple[Fact, ...]


NAMES = ("Centralized", "Distributed", "Hybrid")
COMPONENTS = {
    "events": ComponentFacts(
        "Event delivery",
        "How events reach the programs and webhooks that subscribe to them.",
        "Delivered",
        "log",
        "notifier",
        (
            "One server reads the log and pushes each event.",
            "Each event is published once. Who listens gets it.",
            "Each server reads its own part of the log.",
        ),
        (
            Fact("Order", ("Whole log", "Per task", "Per task"), (0,)),
            Fact("A server is killed", ("All wait some seconds", "Its events are lost", "Its events come later"), (2,)),
            Fact("After a crash", ("Can come twice", "Never twice", "Can come twice"), (1,)),
            Fact("A handler fails", ("Tried again", "Not tried again", "Tried again"), (0, 2)),
            Fact("Choose it when", ("Order matters most", "Only new events matter", "You are not sure")),
        ),
    ),
    "scheduler": ComponentFacts(
        "Scheduling",
        "How tasks reach worker programs. Coding agents are not affected: they take a task when you ask them to.",
        "Tasks started",
        "queue",
        "leader",
        (
            "The leader assigns tasks by the least load.",
            "Each worker takes the next task itself.",
            "The leader suggests tasks. Workers also take others.",
        ),
        (
            Fact("Urgent tasks first", ("Not always", "Always", "Not always"), (1,)),
            Fact("Even load", ("Yes", "No", "Yes"), (0, 2)),
            Fact("The leader is killed", ("No task starts for some seconds", "No effect", "Workers continue"), (1, 2)),
            Fact("Choose it when", ("Work must be spread evenly", "You are not sure", "Spread it, but never wait")),
        ),
    ),
    "resilience": ComponentFacts(
        "Limits and breakers",
        "Who counts calls, so that no caller uses more than its rate limit, and commands that keep failing pause.",
        "Decisions",
        "limit",
        "owner",
        (
            "One server decides for all.",
            "Each decision is part of a script in the store.",
            "Each server decides about a part of the limit.",
        ),
        (
            Fact("Over the limit", ("Never", "Never", "Up to 5 % for each server"), (0, 1)),
            Fact("Extra requests", ("One to the owner", "None for most commands", "None for most callers"), (1, 2)),
            Fact("A server is killed", ("Another one takes over", "No effect", "No effect"), (1, 2)),
            Fact("Choose it when", ("Only one server may count", "A limit must hold exactly", "You are not sure")),
        ),
    ),
}
PUBLISHED_MS = ((8, 25, 50), (15, 60, 120), (12, 45, 90))
"""p50, p95 and p99 of A, B and C in the assessment of the 2025 system."""


def draw_map(facts: ComponentFacts, column: int, nodes: Sequence[str]) -> Markup:
    """Return a strategy's diagram with these servers or workers. Faint placeholders fill the unused boxes."""
    names = [node if len(node) <= NAME_MAX else f"{node[: NAME_MAX - 1]}…" for node in nodes[:NODES]]
    if len(nodes) > NODES:
        names[-1] = f"{len(nodes) - NODES + 1} more"
    drawn = Markup().join(_edges(facts, column))
    for index, top in enumerate(TOPS):
        if index < len(names):
            drawn += _box(RIGHT, top, names[index])
        else:
            drawn += _box(RIGHT, top, "one more", "ghost")
    label = f"{facts.summaries[column]} Here: {', '.join(names)}"
    return Markup('<svg class="map" viewBox="0 0 320 132" role="img" aria-label="{}">{}</svg>').format(label, drawn)


def _edges(facts: ComponentFacts, column: int) -> list[Markup]:
    """Return the lines of a strategy's diagram, and all boxes except the servers or workers on the right.

    `column` is the strategy's index in `PATTERNS`. Dashed lines are suggestions, takeovers, and events that can get
    lost.
    """
    first, center, last = TOPS
    if PATTERNS[column] == "centralized":
        to_center = Markup('<path d="M{} {}H{}"/>').format(LEFT + BOX_WIDTH, center + BOX_HEIGHT / 2, MIDDLE)
        edges = [to_center, *(_edge(MIDDLE, center, top) for top in TOPS)]
        return [*edges, _box(LEFT, center, facts.source), _box(MIDDLE, center, facts.center, "main")]
    if PATTERNS[column] == "distributed":
        style = "dash" if facts.source == "log" else ""
        return [*(_edge(LEFT, center, top, style) for top in TOPS), _box(LEFT, center, facts.source)]
    # The hybrid strategy: the scheduler has a leader that suggests tasks; other components split their source.
    if facts.center == "leader":
        edges = [_edge(LEFT, last, top) for top in TOPS] + [_edge(LEFT, first, top, "dash") for top in TOPS]
        return [*edges, _box(LEFT, first, facts.center), _box(LEFT, last, facts.source)]
    edges = [_edge(LEFT, top, top) for top in TOPS] + [_edge(LEFT, top, below, "dash") for top, below in pairwise(TOPS)]
    return [*edges, *(_box(LEFT, top, f"{facts.source} part {number}") for number, top in enumerate(TOPS, 1))]


def _box(left: int, top: int, name: str, css_class: str = "") -> Markup:
    return Markup(
        '<g class="box {}"><rect x="{}" y="{}" width="{}" height="{}" rx="6"/><text x="{}" y="{}">{}</text></g>'
    ).format(css_class, left, top, BOX_WIDTH, BOX_HEIGHT, left + BOX_WIDTH // 2, top + 18, name)


def _edge(left: int, top: int, end_top: int, css_class: str = "") -> Markup:
    """Return a curve from the box at `left` to one on the right side."""
    begin = left + BOX_WIDTH
    middle = (left + BOX_WIDTH + RIGHT) / 2
    y = top + BOX_HEIGHT / 2
    end_y = end_top + BOX_HEIGHT / 2
    curve = f"M{begin} {y:g}C{middle:g} {y:g} {middle:g} {end_y:g} {RIGHT} {end_y:g}"
    return Markup('<path class="{}" d="{}"/>').format(css_class, curve)


def round_up(value: float) -> float:
    """Return the next value at which a scale can end."""
    if value <= 0:
        return 1
    power: float = 10.0 ** floor(log10(value))
    return next(step * power for step in SCALE_STEPS if step * power >= value * 0.999)


def draw_series(values: Sequence[float], highest: float, seconds: float, killed_s: float | None) -> Markup:
    """Return a line chart of the operations in each second. `highest` is the end of the scale."""
    step = WIDTH / max(len(values) - 1, 1)
    points = " ".join(
        f"{index * step:.1f} {BOTTOM - (BOTTOM - TOP) * value / highest:.1f}" for index, value in enumerate(values)
    )
    killed = Markup()
    if killed_s is not None:
        x = WIDTH * killed_s / seconds
        killed = Markup(
            '<path class="kill" d="M{:.1f} 4v80"/><text class="axis" x="{:.1f}" y="95">server killed</text>'
        ).format(x, x + 3)
    label = f"Between {min(values):,.0f} and {max(values):,.0f} a second"
    return Markup(
        '<svg class="series" viewBox="0 -4 320 102" role="img" aria-label="{}">'
        '<path class="grid" d="M0 8.5h320M0 46.5h320M0 84.5h320"/>{}<text class="axis" x="0" y="5">{:,.0f}</text>'
        '<text class="axis end" x="320" y="95">{:g} s</text><path class="line" d="M{}"/></svg>'
    ).format(label, killed, highest, seconds, points)


def draw_latency(measured: Sequence[float], published: Sequence[float], highest: float) -> Markup:
    """Return a chart of p50, p95 and p99 in milliseconds: the measured values above the published ones."""
    measured_x = [WIDTH * value / highest for value in measured]
    published_x = [WIDTH * value / highest for value in published]
    dots = Markup().join(
        Markup('<circle class="{}" cx="{:.1f}" cy="12" r="4"/>').format(name, x)
        for name, x in zip(("p50", "p95", "p99"), measured_x, strict=True)
    )
    ticks = "".join(f"M{x:.1f} 26v8" for x in published_x)
    names = "half within {:g}, 95 % within {:g}, 99 % within {:g} milliseconds"
    return Markup(
        '<svg class="range" viewBox="0 0 320 56" role="img" aria-label="Measured: {}. Published: {}.">'
        '<path class="grid" d="M.5 0v40M80.5 0v40M160.5 0v40M240.5 0v40M319.5 0v40"/><text class="axis" x="0" y="54">0'
        '</text><text class="axis mid" x="160" y="54">{:g}</text><text class="axis end" x="320" y="54">{:g} ms</text>'
        '<path class="line" d="M{:.1f} 12H{:.1f}"/>{}<path class="claim" d="M{:.1f} 30H{:.1f}{}"/></svg>'
    ).format(
        names.format(*measured),
        names.format(*published),
        highest / 2,
        highest,
        measured_x[0],
        measured_x[-1],
        dots,
        published_x[0],
        published_x[-1],
        ticks,
    )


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
    replies, nodes, local_figures = await asyncio.gather(
        page.read_each(strategy_commands.show, PatternShow(component=component)),
        _read_workers(page) if component == "scheduler" else _read_servers(page),
        asyncio.to_thread(load_figures, page.app.settings.data_dir),
    )
    statuses: dict[str, ComponentStatus] = {name: reply.components[0] for name, reply in replies.items()}
    figures = local_figures or await asyncio.to_thread(load_figures, SHIPPED_DIR)
    measured = _find_measured(figures, component)
    values = {
        "component": component,
        "components": COMPONENTS,
        "facts": facts,
        "columns": [read_column(index, facts.summaries[index], statuses) for index in range(len(PATTERNS))],
        "statuses": statuses,
        "maps": [draw_map(facts, index, nodes) for index in range(len(PATTERNS))],
        "figures": figures if measured else None,
        "is_shipped": not local_figures,
        "series": _draw_series(figures, measured) if figures else [],
        "latencies": _draw_latencies(measured),
        "rows": _measured_rows(measured),
    }
    return PageContent("patterns.html", "Patterns", values)


async def _read_workers(page: PageRequest) -> list[str]:
    """Return the names of the programs to which a leader can assign tasks."""
    return [worker.session.instance_id for worker in await read_workers(page)] or ["worker"]


async def _read_servers(page: PageRequest) -> list[str]:
    """Return a name for each server that others can reach."""
    fleet = await page.read(gossip_commands.view, EmptyRequest())
    count = sum(server.status != "unreachable" for server in fleet.servers)
    return [f"server {number}" for number in range(1, max(count, 1) + 1)]


def read_column(index: int, summary: str, statuses: dict[str, ComponentStatus]) -> Column:
    """Return the column heading of the strategy `PATTERNS[index]`. `statuses` has each workspace's status."""
    strategy = PATTERNS[index]
    switching = [name for name, status in statuses.items() if _destination(status) == strategy]
    in_force = [name for name, status in statuses.items() if status.phase == "steady" and status.strategy == strategy]
    names = switching or in_force
    state = ""
    if switching:
        state = "Switching to it"
    elif in_force:
        state = "In force"
    if len(names) < len(statuses) and names:
        others = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
        state += f" in {', '.join(map(without_hash, names[:NAMES_SHOWN]))}{others}"
    return Column("ABC"[index], NAMES[index], strategy, summary, state, bool(switching))


def _destination(status: ComponentStatus) -> object:
    """Return the strategy that will be in force after a switchover, or '' if none is running."""
    if status.phase == "steady":
        return ""
    return status.former if status.phase == "rolling_back" else status.target


def _find_measured(figures: PatternFigures | None, component: str) -> list[StrategyFigures]:
    """Return the figures of A, B and C, or nothing if one is missing: then there is nothing to compare."""
    by_pattern = figures.components.get(component, {}) if figures else {}
    return [by_pattern[pattern] for pattern in PATTERNS] if len(by_pattern) == len(PATTERNS) else []


def _draw_series(figures: PatternFigures, measured: Sequence[StrategyFigures]) -> list[Markup]:
    """Return a throughput chart for each strategy, all on one scale, or none if a measurement is missing."""
    if not measured or not all(strategy.per_second for strategy in measured):
        return []
    highest = round_up(max(max(strategy.per_second) for strategy in measured))
    return [
        draw_series(strategy.per_second, highest, figures.seconds, figures.server_killed_s) for strategy in measured
    ]


def _draw_latencies(measured: Sequence[StrategyFigures]) -> list[Markup]:
    """Return a latency chart for each strategy, all on one scale, or none if a measurement is missing."""
    latencies = [strategy.latency_ms for strategy in measured if strategy.latency_ms]
    if len(latencies) < len(PATTERNS):
        return []
    highest = round_up(max(p99 for _, _, p99 in (*latencies, *PUBLISHED_MS)))
    return [
        draw_latency(latency, published, highest) for latency, published in zip(latencies, PUBLISHED_MS, strict=True)
    ]


def _measured_rows(measured: Sequence[StrategyFigures]) -> list[Fact]:
    """Return a row for each figure that was measured for all strategies. The lowest ones are the best."""
    rows = []
    latencies = [strategy.latency_ms for strategy in measured if strategy.latency_ms]
    if len(latencies) == len(PATTERNS):
        texts = [f"{', '.join(map(_round, percentiles))} ms" for percentiles in latencies]
        rows.append(Fact("p50, p95, p99", texts, _lowest([p99 for _, _, p99 in latencies])))
    for name, field, form in FIGURES:
        values = [getattr(strategy, field) for strategy in measured]
        if values and None not in values:
            rows.append(Fact(name, [form.format(value) for value in values], _lowest(values)))
    return rows


def _round(milliseconds: float) -> str:
    """Return a number with three significant digits and thousands separators."""
    rounded = float(f"{milliseconds:.3g}")
    return f"{rounded:,g}"


def _lowest(values: Sequence[float]) -> Sequence[int]:
    """Return the indexes of the lowest values, or none if all values are equal."""
    best = [index for index, value in enumerate(values) if value == min(values)]
    return best if len(best) < len(values) else ()
