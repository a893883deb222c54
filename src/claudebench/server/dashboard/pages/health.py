"""The page of the state of the server: its services, the checks of `claudebench doctor`, and how far readers lag."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from time import time
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from msgspec import UNSET

from claudebench.core.cluster.servers import Servers
from claudebench.core.domains.events import events as event_commands
from claudebench.core.domains.events.model import EventLag
from claudebench.core.domains.system import system as system_commands
from claudebench.core.domains.system.model import MetricsRequest
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.errors import ClaudeBenchError
from claudebench.server.dashboard.formats import begin_sentence
from claudebench.server.dashboard.page import PageContent
from claudebench.server.health.derived_views import measure_views
from claudebench.server.health.installation import InstallationChecks, InstallationReport

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domains.events.model import GroupLag
    from claudebench.core.domains.system.model import Health
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.health.derived_views import ViewLag
    from claudebench.server.health.installation import InstallationCheck

MAX_AGE_MS = 60_000
LATE_MS = 10_000
SHOWN_FROM_S = 0.1
STORE = ("store", "durability", "clock", "data", "data dir", "token", "disk", "memory")
MACHINE = ("python", "packages", "open files", "settings", "notify")
LEFT_OUT = frozenset({"server", "port", "lock", "tasks"})  # doctor's checks that the page omits
ONLY_PROBLEMS = frozenset({"settings", "packages"})  # they matter when the server starts again
SERVICES = {"redis": "Store"}


@dataclass(frozen=True, slots=True)
class HealthRow:
    """A check and its result. A level of '' means that the result is unknown."""

    level: str
    name: str
    message: str
    why: str = ""
    fix: str = ""


async def read_health(page: PageRequest) -> PageContent:
    """Return the page `/health`. With `?check` it makes the checks again; its updates use the last report."""
    health, report, lags, servers = await asyncio.gather(
        page.read(system_commands.health, EmptyRequest()),
        _check_installation(page),
        _read_lags(page),
        _read_servers(page),
    )
    checks = {check.name: check for check in report.checks if _is_shown(check)}
    agents = [name for name in checks if name not in (*STORE, *MACHINE)]
    groups = {
        "Store": _rows(checks, STORE),
        "Machine": _rows(checks, MACHINE),
        "Agents": _rows(checks, agents),
        "How far readers lag": lags,
        "Copies of the store's data": [_view_row(lag) for lag in measure_views(page.app)],
        "Servers": servers,
    }
    rows = [*_describe_services(health), *(row for group in groups.values() for row in group)]
    problems = sorted((row for row in rows if row.level in {"error", "warning"}), key=lambda row: row.level)
    checked_ms = 0
    if report.checked_ms:
        age_ms = int(time() * 1000) - report.checked_ms
        checked_ms = page.now_ms - age_ms  # relative to the page's time, which was taken before the checks ran
    values = {
        "status": health.status,
        "problems": problems,
        "passed": sum(row.level == "ok" for row in rows),
        "count": len(rows),
        "groups": groups,
        "checked_ms": checked_ms,
    }
    return PageContent("health.html", "Health", values, needs_store=False)


async def _check_installation(page: PageRequest) -> InstallationReport:
    """Return the report of `claudebench doctor`. It describes the owner's machine, so a guest gets an empty one."""
    if page.identity.is_guest:
        return InstallationReport(checks=[])
    return await page.app.services[InstallationChecks].check(0 if "check" in page.query else MAX_AGE_MS)


def _is_shown(check: InstallationCheck) -> bool:
    return check.name not in LEFT_OUT and not (check.level == "ok" and check.name in ONLY_PROBLEMS)


def _describe_services(health: Health) -> list[HealthRow]:
    """Return a row for each service of the server that does not work."""
    rows = [
        HealthRow("error", SERVICES.get(name, begin_sentence(name)), reason)
        for name, reason in health.reasons.items()
        if name != "views"  # each late one has a row of its own
    ]
    if health.paused:
        message = f"Paused: {health.paused}"
        why = "Webhooks, subscribers and schedules send nothing"
        rows.append(HealthRow("warning", "Deliveries", message, why, "claudebench event delivery resume"))
    return rows


def _rows(checks: dict[str, InstallationCheck], names: Iterable[str]) -> list[HealthRow]:
    """Return a table row for each of the named checks that has a result, in the order of `names`."""
    selected = (checks[name] for name in names if name in checks)
    return [
        HealthRow(
            check.level, begin_sentence(check.name), begin_sentence(check.message), begin_sentence(check.why), check.fix
        )
        for check in selected
    ]


async def _read_lags(page: PageRequest) -> list[HealthRow]:
    """Return the lag of each consumer group in the workspace where it is furthest behind."""
    try:
        replies = await page.read_each(event_commands.lag, EventLag())
    except ClaudeBenchError:
        return [HealthRow(level="", name="Readers", message="Unknown")]
    lags_by_group: dict[str, dict[str, GroupLag]] = {}
    for workspace, reply in replies.items():
        for lag in reply.groups:
            lags_by_group.setdefault(lag.group, {})[workspace] = lag
    return [_worst_lag_row(lags) for lags in lags_by_group.values()]


def _worst_lag_row(lags: dict[str, GroupLag]) -> HealthRow:
    """Return the row for the largest of a consumer group's lags, which are given by workspace."""
    workspace = max(lags, key=lambda name: lags[name].behind_ms)
    lag = lags[workspace]
    if lag.dead_letters:
        fix = f"claudebench event dead list {lag.group} --workspace {workspace}"
        message = f"{lag.dead_letters:,} events could not be delivered"
        return HealthRow("warning", lag.group, message, "They are kept until you retry or drop them", fix)
    if lag.behind_ms > LATE_MS:
        return HealthRow("warning", lag.group, f"{lag.behind_ms / 1000:.0f} s behind", "What it shows is old")
    return HealthRow("ok", lag.group, f"{lag.behind_ms / 1000:.1f} s behind" if lag.behind_ms else "Up to date")


def _view_row(lag: ViewLag) -> HealthRow:
    """Return the row that shows how far one copy of the store's data lags behind."""
    view = lag.view
    level = "warning" if lag.is_late else "ok"
    why = lag.advice if lag.is_late else ""
    age = f"{lag.lag_s:.1f} s behind" if lag.lag_s >= SHOWN_FROM_S else "Up to date"
    return HealthRow(level, begin_sentence(view.content), f"{age}; up to {view.bound_s:g} s is normal", why)


async def _read_servers(page: PageRequest) -> list[HealthRow]:
    """Return a row for each server of the store, with a warning for those that did not send their metrics in time."""
    try:
        fleet = (await page.read(system_commands.metrics, MetricsRequest(scope="fleet"))).fleet
    except ClaudeBenchError:
        fleet = UNSET
    if not fleet:
        return [HealthRow(level="", name="Servers", message="Unknown")]
    servers = page.app.services[Servers]
    rows = [HealthRow("ok", _host(server.url), f"{server.memory_usage:.0f} MB of memory") for server in fleet.servers]
    for name in fleet.missing:
        host = _host(servers.known[name].url) if name in servers.known else name
        if name == servers.name:  # under load it can be late for itself
            rows.append(HealthRow("ok", host, "Sent this page"))
        else:
            rows.append(HealthRow("warning", host, "No answer within a second", "It is slow, dead or cut off"))
    return rows


def _host(url: str) -> str:
    return urlsplit(url).netloc
