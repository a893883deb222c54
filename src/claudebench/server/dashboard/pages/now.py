"""The first page: what needs a person, who works on what, and numbers."""

from __future__ import annotations

import asyncio
from collections import Counter
from datetime import date, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.supported import AGENTS
from claudebench.domains.activity.model import TIMELINE_MS
from claudebench.domains.usage.model import UsageRow
from claudebench.errors import count_noun, join_names
from claudebench.guard.rules.rule_loader import RuleLoader, describe_watching
from claudebench.server.dashboard.agent_rows import PROGRAMS, running_agents
from claudebench.server.dashboard.attention import FAILED_MAX, halted_agents
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.agents import read_workers

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.server.dashboard.agent_rows import AgentRow
    from claudebench.server.dashboard.attention import Attention
    from claudebench.server.dashboard.page import PageRequest

HOUR_MS = 3_600_000
USAGE_DAYS = 14


class Pending(NamedTuple):
    """The pending tasks of the workspaces of a page. `oldest_ms` is how long one of them has been ready."""

    tasks: int
    oldest_ms: int


async def read_now(page: PageRequest) -> PageContent:
    """Return the page `/`."""
    health, backlogs, activity, timeline, answered, workers, usage = await asyncio.gather(
        page.read("system.health"),
        page.read_each("task.backlog"),
        page.read_all("event.activity"),
        page.read_all("session.timeline"),
        page.read_all("approval.list_answered"),
        read_workers(page),
        page.read_all("usage.list", by=["agent", "day"], days=USAGE_DAYS),
    )
    pending = Pending(
        sum(each.pending for each in backlogs.values()), max((each.waiting_ms for each in backlogs.values()), default=0)
    )
    is_new = not (
        page.identity.is_guest  # the first steps are those of the owner, and describe the machine
        or any(each.in_progress or each.completed or each.failed or each.cancelled for each in backlogs.values())
        or await _had_agents(page)
    )
    days = [str(date.fromisoformat(usage.today) - timedelta(ago)) for ago in reversed(range(USAGE_DAYS))]
    values = {
        "is_new": is_new,
        "installed_agents": await asyncio.to_thread(_find_agents) if is_new else [],
        "data_dir": page.app.settings.data_dir,
        "watching": describe_watching(await page.app.services[RuleLoader].load(None)),
        "settled": answered.calls,
        "workers": workers,
        "usage": usage,
        "days": days,
        "fill_days": lambda rows: [next((r for r in rows if r.group["day"] == day), UsageRow.empty()) for day in days],
        "programs": PROGRAMS,
        "health": health,
        "pending": pending,
        "activity": activity,
        "lanes": {(each.workspace, each.instance_id): each.spans for each in timeline.lanes},
        "lanes_begin_ms": page.now_ms - TIMELINE_MS,
        "total": total,
        "summarise": summarise,
        "describe_work": describe_work,
        "running_agents": running_agents,
        "halted_agents": halted_agents,
    }
    return PageContent("now.html", "Now", values)


async def _had_agents(page: PageRequest) -> bool:
    """Return whether the logs contain, or have contained, a registered agent."""
    found = await page.read_each("event.search", types=["instance.registered"], limit=1)
    return any(each.events or each.has_more or each.trimmed for each in found.values())


def _find_agents() -> list[str]:
    return [PROGRAMS.get(each.name, each.name) for each in AGENTS.values() if each.is_installed(Path.home())]


def total(series: Sequence[int | None]) -> int | None:
    """Return the sum of a series, or None if a value is unknown: the sum would be too small."""
    known = [each for each in series if each is not None]
    return sum(known) if len(known) == len(series) else None


def summarise(attention: Attention, *, is_past: bool = False) -> str:
    """Return what needs a person as one sentence. With `is_past`, it continues "At 14:31, "."""
    is_, are = ("was", "were") if is_past else ("is", "are")
    asking = len({(each.workspace, each.instance_id) for each in attention.questions}) + len(attention.asking_agents)
    parts = [f"{_halted(attention)} {are} halted"] if attention.halts else []
    at_budget = sum(each.question.kind == "budget" for each in attention.problems.asking)
    parts += [f"a budget {is_} used up"] if attention.budgets or at_budget else []
    parts += [f"a loss {is_} not yet accepted"] if attention.problems.loss else []
    if destroyed := len(attention.problems.destroyed):
        parts.append(f"{count_noun(destroyed, 'call')} destroyed uncommitted work")
    if asking:
        verb = "waited" if is_past else "waits" if asking == 1 else "wait"
        parts.append(f"{count_noun(asking, 'agent')} {verb} for your answer")
    if asked := len(attention.problems.asking) - at_budget:
        parts.append(f"{count_noun(asked, 'task')} {'had' if is_past else 'has' if asked == 1 else 'have'} a question")
    if blocked := sum(len(session.deadlock or ()) for session, _ in attention.deadlocked):
        parts.append(f"{blocked} agents {'waited' if is_past else 'wait'} for each other's files")
    if circuits := len(attention.problems.circuits):
        parts.append(f"{count_noun(circuits, 'circuit')} {is_ if circuits == 1 else are} open")
    if pauses := len(attention.problems.pauses):
        parts.append(f"{count_noun(pauses, 'worker')} {is_ if pauses == 1 else are} paused")
    if tasks := attention.problems.tasks:
        window = "hour" if tasks[-1].age_ms <= HOUR_MS else "day"
        more = "+" if max(Counter(each.workspace for each in tasks).values()) == FAILED_MAX else ""
        parts.append(f"{len(tasks)}{more} task{'' if len(tasks) == 1 else 's'} failed in the last {window}")
    if silent := len(attention.silent_agents):
        parts.append(f"{count_noun(silent, 'agent')} {is_ if silent == 1 else are} silent")
    if dead_letters := sum(each.dead_letters for each in attention.problems.deliveries):
        parts.append(f"{count_noun(dead_letters, 'event')} could not be delivered")
    text = join_names(parts) or ("nothing needed you" if is_past else "nothing needs you")
    return text[0].lower() + text[1:] if is_past else text[0].upper() + text[1:]


def _halted(attention: Attention) -> str:
    """Return whose agents are halted. A halt of all agents includes the others."""
    first = min(attention.halts, key=lambda each: each.workspace)
    several = first.workspace and len(attention.halts) > 1
    return f"The agents of {len(attention.halts)} repositories" if several else halted_agents(first)


def describe_work(rows: Sequence[AgentRow]) -> str:
    """Return how many of the running agents work, as a sentence. People do not count."""
    agents = [each for each in rows if not each.is_person]
    if not agents:
        return "No agent is running"
    working = sum(
        each.session.state == "working" and not (each.question or each.asks or each.is_silent) for each in agents
    )
    of_all = "" if working == len(agents) else f"{working} of "
    text = f"{of_all}{count_noun(len(agents), 'agent')} {'is' if working == 1 else 'are'} working"
    unguarded = sum(not each.session.guarded for each in agents)
    more = f", and {unguarded} {'is' if unguarded == 1 else 'are'} not guarded" if unguarded else ""
    return f"{text if working else 'No agent is working'}{more}"
