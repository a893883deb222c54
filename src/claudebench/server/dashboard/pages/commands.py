"""The page of all commands, with their measurements and a form for each."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import NotFound, nearest
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.command_form import form_fields

if TYPE_CHECKING:
    from claudebench.domains.resilience.model import CommandLimits, LimitPage
    from claudebench.domains.system.model import CommandInfo, CommandMetrics
    from claudebench.server.dashboard.page import PageRequest

DEFAULT = "task.create"
PERCENTILE_CALLS_MIN = 100
"""A 99th percentile needs this number of calls."""
LETTERS = {"centralized": "A", "distributed": "B", "hybrid": "C"}
UNITS = {"s": "second", "m": "minute", "h": "hour", "d": "day"}
SORTS = {"calls": "Calls", "p50": "p50 ms", "p99": "p99 ms", "errors": "Errors"}
"""The columns by which the list can be sorted, highest first; else it is sorted by name."""


class CommandRow(NamedTuple):
    """A command. `metrics` is None if it has not been called since the server started."""

    info: CommandInfo
    metrics: CommandMetrics | None
    circuit: str

    @property
    def calls(self) -> int:
        return self.metrics.calls if self.metrics else 0

    @property
    def p50(self) -> float | None:
        return self.metrics.p50_ms if self.metrics else None

    @property
    def p99(self) -> float | None:
        return self.metrics.p99_ms if self.metrics and self.metrics.calls >= PERCENTILE_CALLS_MIN else None

    @property
    def errors(self) -> int:
        return sum(self.metrics.errors.values()) if self.metrics else 0


async def read_commands(page: PageRequest) -> PageContent:
    """Return the page `/commands` or `/commands/NAME`."""
    found, metrics, circuits = await asyncio.gather(
        page.read("system.discover"), page.read("system.metrics"), page.read("circuit.list")
    )
    measured = {each.command: each for each in metrics.commands if each.calls}
    open_circuits = {each.circuit: each.state for each in circuits.circuits if each.state != "closed"}
    rows = {
        info.name: CommandRow(info, measured.get(info.name), open_circuits.get(info.name, ""))
        for info in found.commands
        if "http" in info.transports
    }
    name = page.path.removeprefix("/commands").strip("/")
    selected = rows.get(name or DEFAULT)
    if selected is None:
        near = nearest(name, rows)
        raise NotFound(f"there is no command {name[:60]!r}" + (f"; did you mean {near}?" if near else ""))
    words = page.query.get("q", "").lower().split()
    sort = page.query.get("sort", "")
    fields = form_fields(selected.info.input)
    values = {
        "rows": _sort([row for row in rows.values() if all(word in _text(row) for word in words)], sort),
        "sort": sort,
        "sorts": SORTS,
        "url": partial(_url, page),
        "total": len(rows),
        "words": page.query.get("q", ""),
        "is_chosen": bool(name),
        "selected": selected,
        "letter": LETTERS[selected.info.pattern],
        "limits": _describe_limits(await page.read("limit.list", command=selected.info.name)),
        "fields": fields,
        "has_workspace": not any(field.name == "workspace" for field in fields),
        "names": await page.workspaces(),
    }
    return PageContent("commands.html", "Commands", values)


def _url(page: PageRequest, name: str, sort: str) -> str:
    """Return the path of a command, with the search of the page."""
    return page.url(f"/commands/{name}", q=page.query.get("q", ""), sort=sort)


def _sort(rows: list[CommandRow], column: str) -> list[CommandRow]:
    return sorted(rows, key=lambda row: getattr(row, column) or 0, reverse=True) if column in SORTS else rows


def _text(row: CommandRow) -> str:
    return f"{row.info.name} {row.info.summary}".lower()


def _describe_limits(page: LimitPage) -> str:
    limits: list[CommandLimits] = page.commands
    if not page.enabled:
        return "This server applies no rate limits."
    rules = [
        f"{count} a {UNITS.get(unit, unit)} {'for each caller' if rule.key == 'caller' else 'in all'}"
        for command in limits
        for rule in command.limits
        for count, unit in [rule.rate.split("/")]
    ]
    return f"At most {' and '.join(rules)}." if rules else "No rate limit."
