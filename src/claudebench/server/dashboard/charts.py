"""Small charts as SVG. A screen reader gets the label of a chart and a description in words."""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple, Protocol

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
TREND_MIN = 0.25  # a change below this share of the highest value counts as steady
MINUTE_MS = 60_000


class StateSpan(Protocol):
    """A time in one of the states of `SPANS`, in Unix milliseconds."""

    @property
    def state(self) -> str: ...
    @property
    def from_ms(self) -> int: ...
    @property
    def to_ms(self) -> int: ...


class LaneSpan(NamedTuple):
    """A `StateSpan` as it is drawn in a lane."""

    state: str
    from_ms: int
    to_ms: int


def sparkline(values: Sequence[float | None], label: str) -> Markup:
    """Return a line from the oldest value to the newest one, with a gap where a value is unknown."""
    known = [value for value in values if value is not None]
    highest = max(known, default=0) or 1
    step = SPARK_WIDTH / max(len(values) - 1, 1)
    height = SPARK_HEIGHT - 2 * SPARK_MARGIN
    points = [
        None if value is None else f"{index * step:.4g},{SPARK_HEIGHT - SPARK_MARGIN - height * value / highest:.3g}"
        for index, value in enumerate(values)
    ]
    lines = Markup()
    for is_known, group in groupby(points, key=lambda point: point is not None):
        if is_known:
            lines += _line([str(point) for point in group])
    return Markup(
        '<svg class="spark" viewBox="0 0 {} {}" preserveAspectRatio="none" role="img" aria-label="{}">{}</svg>'
    ).format(SPARK_WIDTH, SPARK_HEIGHT, f"{label}, {_trend(known)}", lines)


def _line(points: list[str]) -> Markup:
    """Return the SVG paths of a line through `x,y` points, and of the area below it."""
    first_x, _, _ = points[0].partition(",")
    last_x, _, _ = points[-1].partition(",")
    line = " ".join(points if len(points) > 1 else points * 2)  # a single value is a dot
    area = f"M{line} {last_x},{SPARK_HEIGHT} {first_x},{SPARK_HEIGHT}z"
    return Markup('<path class="area" d="{}"/><path d="M{}"/>').format(area, line)


def _trend(values: Sequence[float]) -> str:
    """Return the trend in one word, by comparing the mean of the last third of the values with the first third."""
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
    parts = [LaneSpan(span.state, span.from_ms, min(span.to_ms, end_ms - idle_ms)) for span in spans]
    if silent_ms:
        parts.append(LaneSpan("silent", end_ms - silent_ms, end_ms))
    # Draw the work first, so that it does not hide the short marks.
    for state, from_ms, to_ms in sorted(parts, key=lambda span: span.state != "working"):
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
    durations = [f"{WORDS[state]} {_minutes(total)}" for state, total in times.items() if total]
    return Markup(
        '<svg class="lane" viewBox="0 0 {} 16" preserveAspectRatio="none" role="img" aria-label="{}">'
        '<rect class="base" y="7.5" width="{}" height="1"/>{}</svg>'
    ).format(LANE_WIDTH, f"{label}: {', '.join(durations) or 'no activity'}", LANE_WIDTH, drawn)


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
    for index, (value, mark) in enumerate(zip(values, marked, strict=True)):
        top = BARS_HEIGHT - round((BARS_HEIGHT - 6) * (value or 0) / highest)
        if value:
            drawn += _bar("work", index, step, top, BARS_HEIGHT - top)
        if mark:
            drawn += _bar("fail", index, step, top - 4, 3)
    known = [value for value in values if value is not None]
    return Markup('<svg viewBox="0 0 {} {}" preserveAspectRatio="none" role="img" aria-label="{}">{}</svg>').format(
        BARS_WIDTH, BARS_HEIGHT, f"{label}, {_trend(known)}", drawn
    )


def _bar(css_class: str, index: int, step: float, top: int, height: int) -> Markup:
    return Markup('<rect class="{}" x="{:g}" y="{}" width="{:g}" height="{}"/>').format(
        css_class, index * step + 1, top, step - 2, height
    )


def step_bar(begin: float, end: float, kind: str, *, has_failed: bool) -> Markup:
    """Return a step's bar on the time axis of a trace. `begin` and `end` are shares of the axis, from 0 to 1."""
    css_class = "fail" if has_failed else STEP_CLASSES.get(kind, "work")
    width = max((end - begin) * STEP_WIDTH, STEP_WIDTH_MIN)
    left = min(begin * STEP_WIDTH, STEP_WIDTH - width)
    return Markup(
        '<svg class="lane" viewBox="0 0 {} 16" preserveAspectRatio="none" aria-hidden="true">'
        '<rect class="{}" x="{:.4g}" y="4" width="{:.4g}" height="8"/></svg>'
    ).format(STEP_WIDTH, css_class, left, width)
