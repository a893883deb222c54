"""The figures of a client, beside their floors and goals."""

from __future__ import annotations

from dataclasses import dataclass, field
from statistics import median
from typing import TYPE_CHECKING

from benchmarks.agents.real_clients.arms import BEFORE, LIMIT, NOW, WITHOUT
from benchmarks.agents.real_clients.cpu import COMMAND_HOOK_CLIENTS, ENDED, PARTS

if TYPE_CHECKING:
    from benchmarks.agents.real_clients.session import SessionTimes

ARMS = (WITHOUT, LIMIT, BEFORE, NOW)
BYTES_PER_TOKEN = 4  # an estimate
TIMES = {"read": "read", "edit": "edit", "shell": "shell call", "start": "session start", "end": "session end"}
LEGEND = (
    "`without` is the client's own time, and the other columns are added to it: the median of the rounds (lowest to\n"
    f"highest). Relative targets need `--before 0b83299a`. A token is estimated as {BYTES_PER_TOKEN} bytes."
)


@dataclass(slots=True)
class ClientResults:
    """The sessions of a client by arm, and the bytes added to a request by kind of agent and by arm."""

    sessions: dict[str, list[SessionTimes]] = field(default_factory=dict)
    added_bytes: dict[str, dict[str, int]] = field(default_factory=dict)


@dataclass(slots=True)
class ClientFigure:
    """A row of the table: the value of each round, by arm. `floor` and `goal` are upper bounds."""

    name: str
    rounds: dict[str, list[float]]
    floor: float | None = None
    goal: float | None = None


def compute_figures(client: str, results: ClientResults) -> list[ClientFigure]:
    """Return the rows of a client's table."""
    figures = []
    if results.sessions:
        figures += _time_figures(results.sessions) + _cpu_figures(client, results.sessions)
    for kind, sizes in results.added_bytes.items():
        tokens = {arm: [size / BYTES_PER_TOKEN] for arm, size in sizes.items()}
        targets = (800, 500) if kind == "unattended" else (None, None)
        figures.append(ClientFigure(f"{kind} request, bytes", {arm: [size] for arm, size in sizes.items()}))
        figures.append(ClientFigure(f"{kind} request, tokens", tokens, *targets))
    return figures


def _time_figures(sessions: dict[str, list[SessionTimes]]) -> list[ClientFigure]:
    def added(kind: str, arm: str, base: str) -> list[float]:
        # Commands differ in their duration, so each is compared with the same command in the same round.
        return [
            median(_subtract(session.wall_ms[kind], base_session.wall_ms[kind]))
            for session, base_session in zip(sessions[arm], sessions[base], strict=True)
        ]

    figures = []
    for kind, name in TIMES.items():
        rounds = {arm: added(kind, arm, WITHOUT) for arm in sessions}
        rounds[WITHOUT] = [median(session.wall_ms[kind]) for session in sessions[WITHOUT]]
        targets = (300, 100) if kind == "end" else (None, None)
        figures.append(ClientFigure(f"{name}, ms", rounds, *targets))
    beyond = {arm: added("shell", arm, LIMIT) for arm in (BEFORE, NOW) if arm in sessions}
    return [*figures, ClientFigure("shell call beyond the limit, ms", beyond, _share_of_before(beyond, 0.5), goal=5)]


def _cpu_figures(client: str, sessions: dict[str, list[SessionTimes]]) -> list[ClientFigure]:
    def used(part: str, arm: str) -> list[float]:
        return [session.cpu_ms.get(part, 0) for session in sessions[arm]]

    arms = [arm for arm in (BEFORE, NOW) if arm in sessions]
    parts = [ClientFigure(f"- {part}", {arm: used(part, arm) for arm in arms}) for part in PARTS]
    if client in COMMAND_HOOK_CLIENTS:
        programs = {arm: _subtract(used(ENDED, arm), used(ENDED, WITHOUT)) for arm in arms}
        parts.append(ClientFigure("- hook programs", programs))
    total = {arm: [sum(values) for values in zip(*(part.rounds[arm] for part in parts), strict=True)] for arm in arms}
    targets = (_share_of_before(total, 0.5), _share_of_before(total, 0.25))
    return [ClientFigure("our CPU for a shell call, ms", total, *targets), *parts]


def _subtract(values: list[float], bases: list[float]) -> list[float]:
    return [value - base for value, base in zip(values, bases, strict=True)]


def _share_of_before(rounds: dict[str, list[float]], share: float) -> float | None:
    return median(rounds[BEFORE]) * share if BEFORE in rounds else None


def format_table(client: str, figures: list[ClientFigure]) -> str:
    """Return a Markdown table with aligned columns."""
    arms = [arm for arm in ARMS if any(arm in figure.rounds for figure in figures)]
    rows = [[client, *arms, "floor", "goal"]]
    for figure in figures:
        values = [_format_rounds(figure.rounds.get(arm, [])) for arm in arms]
        targets = [_format_target(bound, median(figure.rounds[NOW])) for bound in (figure.floor, figure.goal)]
        rows.append([figure.name, *values, *targets])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, row, widths))} |" for row in rows)


def _format_rounds(values: list[float]) -> str:
    if not values:
        return ""
    spread = f" ({_format_number(min(values))} to {_format_number(max(values))})" if len(values) > 1 else ""
    return _format_number(median(values)) + spread


def _format_target(bound: float | None, value: float) -> str:
    if bound is None:
        return ""
    return f"{_format_number(bound)} {'met' if value <= bound else 'MISSED'}"


def _format_number(value: float) -> str:
    return f"{value:.1f}" if abs(value) < 100 else f"{value:,.0f}"
