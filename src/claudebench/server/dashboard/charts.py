"""Small charts as SVG. A screen reader gets the label of a chart and a description in words."""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, Protocol

from markupsafe import Markup

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

SPARK_WIDTH = 112
SPARK_HEIGHT = 32
SPARK_MARGIN = 3
LANE_WIDTH = 300
BARS_WIDTH = 600
BARS_HEIGHT = 48
SPANS = {
    "working": ("work", 4, 8, 2),
    "asking": ("wait", 2, 12, 4),
    "denied": ("fail", 2, 12, 4),
    "silent": ("lost", 7, 2, 3),
}
"""The CSS class, the top, the height and the least width of each state."""
STEP_WIDTH = 1000
STEP_WIDTH_MIN = 3
STEP_CLASSES = {"wait": "lost", "event": "wait"}  # the classes of other charts that have the right colour
WORDS = {"working": "worked", "asking": "waited for an answer", "denied": "denied", "silent": "silent"}
TREND_MIN = 0.25
MINUTE_MS = 60_000


class StateSpan(Protocol):
    """A time in one of the states of `SPANS`, in Unix milliseconds."""

    @property
    def state(self) -> str: ...
    @property
    def from_ms(self) -> int: ...
    @property
    def to_ms(self) -> int: ...


def sparkline(values: Sequence[float | None], label: str) -> Markup:
    """Return a line from the oldest value to the newest one, with a gap where a value is unknown."""
    known = [value for value in values if value is not None]
    highest = max(known, default=0) or 1
    step = SPARK_WIDTH / max(len(values) - 1, 1)
    height = SPARK_HEIGHT - 2 * SPARK_MARGIN
    points = [
        None if value is None else f"{at * step:.4g},{SPARK_HEIGHT - SPARK_MARGIN - height * value / highest:.3g}"
        for at, value in enumerate(values)
    ]
    lines = Markup()
    for is_known, group in groupby(enumerate(points), key=lambda each: each[1] is not None):
        if is_known:
            lines += _line([str(point) for _, point in group])
    return Markup(
        '<svg class="spark" viewBox="0 0 {} {}" preserveAspectRatio="none" role="img" aria-label="{}">{}</svg>'
    ).format(SPARK_WIDTH, SPARK_HEIGHT, f"{label}, {_trend(known)}", lines)


def _line(points: list[str]) -> Markup:
    first, last = (point.partition(",")[0] for point in (points[0], points[-1]))
    line = " ".join(points if len(points) > 1 else points * 2)  # a single value is a dot
    area = f"M{line} {last},{SPARK_HEIGHT} {first},{SPARK_HEIGHT}z"
    return Markup('<path class="area" d="{}"/><path d="M{}"/>').format(area, line)


def _trend(values: Sequence[float]) -> str:
    """Describe values in a word: those of the last third against those of the first."""
    if not values:
        return "unknown"
    third = max(len(values) // 3, 1)
    before = sum(values[:third]) / third
    after = sum(values[-third:]) / third
    highest = max(values)
    if not highest:
        return "none"
    if abs(after - before) < TREND_MIN * highest:
        return "steady"
    return "rising" if after > before else "falling"


def lane(  # noqa: PLR0917 - called from templates
    spans: Iterable[StateSpan], begin_ms: int, end_ms: int, label: str, idle_ms: int = 0, silent_ms: int = 0
) -> Markup:
    """Return a time axis from `begin_ms` to `end_ms` with the states of an agent.

    `idle_ms` is the time since the agent ended its turn, `silent_ms` the time since its last sign if it should work.
    """
    scale = LANE_WIDTH / max(end_ms - begin_ms, 1)
    times = dict.fromkeys(SPANS, 0)
    drawn = Markup()
    parts = [(each.state, each.from_ms, min(each.to_ms, end_ms - idle_ms)) for each in spans]
    if silent_ms:
        parts.append(("silent", end_ms - silent_ms, end_ms))
    for state, from_ms, to_ms in sorted(parts, key=lambda each: each[0] != "working"):  # short marks stay visible
        begin = max(from_ms, begin_ms)
        end = min(to_ms, end_ms)
        if end >= begin:
            times[state] += end - begin
            css_class, top, height, width_min = SPANS[state]
            width = max((end - begin) * scale, width_min)
            left = min((begin - begin_ms) * scale, LANE_WIDTH - width)
            drawn += Markup('<rect class="{}" x="{:.4g}" y="{}" width="{:.4g}" height="{}"/>').format(
                css_class, left, top, width, height
            )
    found = [f"{WORDS[state]} {_minutes(total)}" for state, total in times.items() if total]
    return Markup(
        '<svg class="lane" viewBox="0 0 {} 16" preserveAspectRatio="none" role="img" aria-label="{}">'
        '<rect class="base" y="7.5" width="{}" height="1"/>{}</svg>'
    ).format(LANE_WIDTH, f"{label}: {', '.join(found) or 'no activity'}", LANE_WIDTH, drawn)


def legend(state: str, text: str) -> Markup:
    """Return the meaning of a state in lanes. `idle` is the line of a lane without activity."""
    css_class, top, height, _ = SPANS.get(state, ("base", 7.5, 1, 0))
    return Markup(
        '<span><svg viewBox="0 2 16 12" preserveAspectRatio="none" aria-hidden="true">'
        '<rect class="{}" y="{}" width="16" height="{}"/></svg>{}</span>'
    ).format(css_class, top, height, text)


def _minutes(milliseconds: int) -> str:
    return f"{milliseconds // MINUTE_MS} min" if milliseconds >= MINUTE_MS else "less than a minute"


def bars(values: Sequence[int | None], marked: Sequence[int | None], label: str, highest: int = 0) -> Markup:
    """Return a bar for each value, with a line above those that are `marked`. The scale reaches at least `highest`."""
    highest = max(highest, 1, *(value or 0 for value in values))
    step = BARS_WIDTH / len(values)
    drawn = Markup()
    for at, (value, mark) in enumerate(zip(values, marked, strict=True)):
        top = BARS_HEIGHT - round((BARS_HEIGHT - 6) * (value or 0) / highest)
        drawn += _bar("work", at, step, top, BARS_HEIGHT - top) if value else ""
        drawn += _bar("fail", at, step, top - 4, 3) if mark else ""
    known = [value for value in values if value is not None]
    return Markup('<svg viewBox="0 0 {} {}" preserveAspectRatio="none" role="img" aria-label="{}">{}</svg>').format(
        BARS_WIDTH, BARS_HEIGHT, f"{label}, {_trend(known)}", drawn
    )


def _bar(css_class: str, index: int, step: float, top: int, height: int) -> Markup:
    return Markup('<rect class="{}" x="{:g}" y="{}" width="{:g}" height="{}"/>').format(
        css_class, index * step + 1, top, step - 2, height
    )


def step_bar(begin: float, end: float, kind: str, *, has_failed: bool) -> Markup:
    """Return the place of a step on the time axis of a trace, where 0 is its begin and 1 its end."""
    css_class = "fail" if has_failed else STEP_CLASSES.get(kind, "work")
    width = max((end - begin) * STEP_WIDTH, STEP_WIDTH_MIN)
    left = min(begin * STEP_WIDTH, STEP_WIDTH - width)
    return Markup(
        '<svg class="lane" viewBox="0 0 {} 16" preserveAspectRatio="none" aria-hidden="true">'
        '<rect class="{}" x="{:.4g}" y="4" width="{:.4g}" height="8"/></svg>'
    ).format(STEP_WIDTH, css_class, left, width)
