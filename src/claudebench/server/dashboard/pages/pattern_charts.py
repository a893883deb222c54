"""The pictures of the page of patterns as SVG. All three strategies are drawn on the same scale."""

from __future__ import annotations

from itertools import pairwise
from math import floor, log10
from typing import TYPE_CHECKING

from markupsafe import Markup

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.server.dashboard.pages.pattern_facts import ComponentFacts

NODES, NAME_MAX = 3, 11
BOX_WIDTH, BOX_HEIGHT, LEFT, MIDDLE, RIGHT = 76, 28, 1, 122, 243
TOPS = (1, 52, 103)
WIDTH, TOP, BOTTOM = 320, 8.5, 84.5
SCALE_STEPS = (1, 1.2, 1.6, 2, 3, 4, 6, 8, 10)


def draw_map(facts: ComponentFacts, column: int, nodes: Sequence[str]) -> Markup:
    """Return how a strategy works with these servers or agents. If there are few, the others are drawn faintly."""
    names = [each if len(each) <= NAME_MAX else f"{each[: NAME_MAX - 1]}…" for each in nodes[:NODES]]
    if len(nodes) > NODES:
        names[-1] = f"{len(nodes) - NODES + 1} more"
    drawn = Markup().join(_edges(facts, column))
    for at, top in enumerate(TOPS):
        is_real = at < len(names)
        drawn += _box(RIGHT, top, names[at] if is_real else "one more", "" if is_real else "ghost")
    label = f"{facts.summaries[column]} Here: {', '.join(names)}"
    return Markup('<svg class="map" viewBox="0 0 320 132" role="img" aria-label="{}">{}</svg>').format(label, drawn)


def _edges(facts: ComponentFacts, column: int) -> list[Markup]:
    """Return the left side of a picture. Dashed lines are suggestions, replacements, and events that can get lost."""
    first, center, last = TOPS
    if column == 0:
        to_center = Markup('<path d="M{} {}H{}"/>').format(LEFT + BOX_WIDTH, center + BOX_HEIGHT / 2, MIDDLE)
        edges = [to_center, *(_edge(MIDDLE, center, top) for top in TOPS)]
        return [*edges, _box(LEFT, center, facts.source), _box(MIDDLE, center, facts.center, "main")]
    if column == 1:
        style = "dash" if facts.source == "log" else ""
        return [*(_edge(LEFT, center, top, style) for top in TOPS), _box(LEFT, center, facts.source)]
    if facts.center == "leader":
        edges = [_edge(LEFT, last, top) for top in TOPS] + [_edge(LEFT, first, top, "dash") for top in TOPS]
        return [*edges, _box(LEFT, first, facts.center), _box(LEFT, last, facts.source)]
    edges = [_edge(LEFT, top, top) for top in TOPS] + [_edge(LEFT, top, below, "dash") for top, below in pairwise(TOPS)]
    return [*edges, *(_box(LEFT, top, f"{facts.source} part {at}") for at, top in enumerate(TOPS, 1))]


def _box(left: int, top: int, name: str, css_class: str = "") -> Markup:
    return Markup(
        '<g class="box {}"><rect x="{}" y="{}" width="{}" height="{}" rx="6"/><text x="{}" y="{}">{}</text></g>'
    ).format(css_class, left, top, BOX_WIDTH, BOX_HEIGHT, left + BOX_WIDTH // 2, top + 18, name)


def _edge(left: int, top: int, end_top: int, css_class: str = "") -> Markup:
    """Return a curve from the box at `left` to one on the right side."""
    begin, middle = left + BOX_WIDTH, (left + BOX_WIDTH + RIGHT) / 2
    y, end_y = top + BOX_HEIGHT / 2, end_top + BOX_HEIGHT / 2
    curve = f"M{begin} {y:g}C{middle:g} {y:g} {middle:g} {end_y:g} {RIGHT} {end_y:g}"
    return Markup('<path class="{}" d="{}"/>').format(css_class, curve)


def round_up(value: float) -> float:
    """Return the next value at which a scale can end."""
    if value <= 0:
        return 1
    power: float = 10.0 ** floor(log10(value))
    return next(step * power for step in SCALE_STEPS if step * power >= value * 0.999)


def draw_series(values: Sequence[float], highest: float, seconds: float, killed_s: float | None) -> Markup:
    """Return the operations of each second. `highest` is the end of the scale."""
    step = WIDTH / max(len(values) - 1, 1)
    points = " ".join(
        f"{at * step:.1f} {BOTTOM - (BOTTOM - TOP) * value / highest:.1f}" for at, value in enumerate(values)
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
    """Return p50, p95 and p99 in milliseconds: the measured ones, and below them those of the assessment."""
    x, claim = ([WIDTH * value / highest for value in values] for values in (measured, published))
    dots = Markup().join(
        Markup('<circle class="{}" cx="{:.1f}" cy="12" r="4"/>').format(name, at)
        for name, at in zip(("p50", "p95", "p99"), x, strict=True)
    )
    ticks = "".join(f"M{at:.1f} 26v8" for at in claim)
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
        x[0],
        x[-1],
        dots,
        claim[0],
        claim[-1],
        ticks,
    )
