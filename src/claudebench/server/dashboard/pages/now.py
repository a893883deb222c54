"""The first page: what needs the user, who works on what, and numbers."""

from __future__ import annotations

import asyncio
from collections import Counter
from datetime import date, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.doctor.supported import AGENTS
from claudebench.agents.domains.activity import activity as activity_commands
from claudebench.agents.domains.activity.model import TIMELINE_MS, ActivityRequest, TimelineRequest
from claudebench.agents.domains.approvals import approvals as approval_commands
from claudebench.agents.domains.approvals.model import ListRequest
from claudebench.agents.domains.usage import usage as usage_commands
from claudebench.agents.domains.usage.model import ListUsage, UsageRow
from claudebench.agents.guard.rules.rule_loader import RuleLoader, describe_watching
from claudebench.core.domains.events import events as event_commands
from claudebench.core.domains.events.model import EventSearchRequest
from claudebench.core.domains.system import system as system_commands
from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.model import TaskCountRequest
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.errors import count_noun, join_names
from claudebench.server.dashboard.agent_rows import PROGRAMS, running_agents
from claudebench.server.dashboard.attention import FAILED_MAX, halted_agents
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.agents import read_workers
from claudebench.server.dashboard.workerless import find_workerless
from claudebench.work.background_runs import BackgroundRun, list_runs
from claudebench.work.review.status import QUEUE_COLUMNS, ChangeStatus
from claudebench.work.review.waiting import ChangeGroup, ChangeTitle, count_waiting, describe_waiting

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.server.dashboard.agent_rows import AgentRow
    from claudebench.server.dashboard.attention import Attention
    from claudebench.server.dashboard.page import PageRequest

HOUR_MS = 3_600_000
USAGE_DAYS = 14
CHANGES_SHOWN = 4  # in a column


class QueueColumn(NamedTuple):
    """A column of the merge queue. `changes` are the first of `total`, each with its workspace."""

    status: ChangeStatus
    total: int
    changes: list[tuple[str, ChangeTitle]]


class Pending(NamedTuple):
    """The pending tasks of the workspaces of a page. `oldest_ms` is how long one of them has been ready."""

    tasks: int
    oldest_ms: int


async def read_now(page: PageRequest) -> PageContent:
    """Return the page `/`."""
    health, backlogs, activity, timeline, answered, usage = await asyncio.gather(
        page.read(system_commands.health, EmptyRequest()),
        page.read_each(task_commands.backlog, TaskCountRequest()),
        page.read(activity_commands.activity, ActivityRequest(all_workspaces=page.covers_all)),
        page.read(activity_commands.timeline, TimelineRequest(all_workspaces=page.covers_all)),
        page.read(approval_commands.list_answered, ListRequest(all_workspaces=page.covers_all)),
        page.read(
            usage_commands.list_usage, ListUsage(all_workspaces=page.covers_all, by=["agent", "day"], days=USAGE_DAYS)
        ),
    )
    workers = await read_workers(page)
    pending = Pending(
        sum(backlog.pending for backlog in backlogs.values()),
        max((backlog.waiting_ms for backlog in backlogs.values()), default=0),
    )
    has_worked = any(
        backlog.in_progress or backlog.completed or backlog.failed or backlog.cancelled for backlog in backlogs.values()
    )
    # A new installation shows the first steps. Guests never see them, because they describe the owner's machine.
    is_new = not (page.identity.is_guest or has_worked or await _had_agents(page))
    days = [str(date.fromisoformat(usage.today) - timedelta(ago)) for ago in reversed(range(USAGE_DAYS))]
    values = {
        "is_new": is_new,
        "installed_agents": await asyncio.to_thread(_find_agents) if is_new else [],
        "data_dir": page.app.settings.data_dir,
        "watching": describe_watching(await page.app.services[RuleLoader].load(cwd=None)),
        "ended_runs": await _read_ended_runs(page),
        "settled": answered.calls,
        "workers": workers,
        "workerless": await find_workerless(page, [name for name, backlog in backlogs.items() if backlog.pending]),
        "usage": usage,
        "days": days,
        "fill_days": lambda rows: [_find_usage(rows, day) for day in days],
        "programs": PROGRAMS,
        "health": health,
        "pending": pending,
        "activity": activity,
        "lanes": {(lane.workspace, lane.instance_id): lane.spans for lane in timeline.lanes},
        "lanes_begin_ms": page.now_ms - TIMELINE_MS,
        "total": total,
        "queue_columns": queue_columns,
        "describe_waiting": describe_waiting,
        "summarise": summarise,
        "describe_work": describe_work,
        "running_agents": running_agents,
        "halted_agents": halted_agents,
    }
    return PageContent("now.html", "Now", values)


def queue_columns(all_groups: Sequence[ChangeGroup]) -> list[QueueColumn]:
    """Return the columns of the merge queue, or none if it is empty."""
    columns = {}
    for status in QUEUE_COLUMNS:
        groups = [group for group in all_groups if _choose_column(group.status) is status]
        changes = [(group.workspace, change) for group in groups for change in group.oldest]
        columns[status] = QueueColumn(status, sum(group.count for group in groups), changes[:CHANGES_SHOWN])
    if not any(column.total for column in columns.values()):
        return []
    # A project uses either the landing branch or pull requests, and many never send a change back.
    unused_end = ChangeStatus.LANDED if columns[ChangeStatus.PULL_REQUEST].total else ChangeStatus.PULL_REQUEST
    optional = {unused_end, ChangeStatus.SENT_BACK}
    return [column for column in columns.values() if column.total or column.status not in optional]


def _choose_column(status: ChangeStatus) -> ChangeStatus:
    return status if status in QUEUE_COLUMNS else status.heading


def _find_usage(rows: Sequence[UsageRow], day: str) -> UsageRow:
    """Return the row of a day, or an empty row if nothing was used on it."""
    return next((row for row in rows if row.group["day"] == day), UsageRow.empty())


async def _read_ended_runs(page: PageRequest) -> list[BackgroundRun]:
    """Return the background runs of the server's own machine whose end no terminal has shown."""
    if page.identity.is_guest:
        return []
    runs = await asyncio.to_thread(list_runs, page.app.settings.data_dir)
    return [run for run in runs if run.was_cut_short and page.workspace in {"", run.workspace}]


async def _had_agents(page: PageRequest) -> bool:
    """Return whether the logs contain, or have contained, a registered agent."""
    replies = await page.read_each(event_commands.search, EventSearchRequest(types=["instance.registered"], limit=1))
    return any(reply.events or reply.has_more or reply.trimmed for reply in replies.values())


def _find_agents() -> list[str]:
    return [PROGRAMS.get(agent.name, agent.name) for agent in AGENTS.values() if agent.is_installed(Path.home())]


def total(series: Sequence[int | None]) -> int | None:
    """Return the sum of a series, or None if a value is unknown: the sum would be too small."""
    known = [value for value in series if value is not None]
    return sum(known) if len(known) == len(series) else None


def summarise(attention: Attention, *, is_past: bool = False) -> str:
    """Return what needs the user as one sentence. With `is_past`, it continues "At 14:31, "."""
    clauses = [*_describe_waiting(attention, is_past=is_past), *_describe_failures(attention, is_past=is_past)]
    if changes := sum(map(count_waiting, attention.reviews.values())):
        clauses.append(f"{count_noun(changes, 'change')} waited for review" if is_past else describe_waiting(changes))
    text = join_names(clauses) or ("nothing needed you" if is_past else "nothing needs you")
    first_letter = text[0].lower() if is_past else text[0].upper()
    return first_letter + text[1:]


def _describe_waiting(attention: Attention, *, is_past: bool) -> Iterator[str]:
    """Yield a clause for each kind of item that waits for the user's decision."""
    problems = attention.problems
    if attention.halts:
        yield f"{_halted(attention)} {'were' if is_past else 'are'} halted"
    # A task that has used up its budget also asks a question, but is reported only in the budget's clause.
    at_budget = sum(task.status is ChangeStatus.OVER_BUDGET for task in problems.asking)
    if attention.budgets or at_budget:
        yield f"a budget {_to_be(1, is_past=is_past)} used up"
    if problems.loss:
        yield f"a loss {_to_be(1, is_past=is_past)} not yet accepted"
    if problems.destroyed:
        verb = "destroyed" if any(work.is_certain for work in problems.destroyed) else "may have destroyed"
        yield f"{count_noun(len(problems.destroyed), 'call')} {verb} uncommitted work"
    awaiting_approval = {(question.workspace, question.instance_id) for question in attention.questions}
    if asking_agents := len(awaiting_approval) + len(attention.asking_agents):
        waits = "waits" if asking_agents == 1 else "wait"
        yield f"{count_noun(asking_agents, 'agent')} {'waited' if is_past else waits} for your answer"
    statuses = [task.status for task in problems.asking if task.status is not ChangeStatus.OVER_BUDGET]
    yield from _describe_asking(statuses, is_past=is_past)
    if blocked := sum(len(session.deadlock or ()) for session, _ in attention.deadlocked):
        yield f"{blocked} agents {'waited' if is_past else 'wait'} for each other's files"


def _describe_asking(statuses: Sequence[ChangeStatus], *, is_past: bool) -> Iterator[str]:
    """Yield the clauses about the tasks that have a question."""
    if taken_over := statuses.count(ChangeStatus.TAKEN_OVER):
        yield f"{count_noun(taken_over, 'task')} {_to_be(taken_over, is_past=is_past)} taken over"
    if issues := statuses.count(ChangeStatus.OUTSIDER):
        yield f"{count_noun(issues, 'issue')} {_to_be(issues, is_past=is_past)} waiting for your approval"
    if unfinished := sum(status.is_unfinished for status in statuses):
        yield f"{count_noun(unfinished, 'task')} {_to_be(unfinished, is_past=is_past)} unfinished"
    if asking_tasks := len(statuses) - taken_over - issues - unfinished:
        has = "has" if asking_tasks == 1 else "have"
        yield f"{count_noun(asking_tasks, 'task')} {'had' if is_past else has} a question"


def _describe_failures(attention: Attention, *, is_past: bool) -> Iterator[str]:
    """Yield a clause for each kind of failure, such as "2 workers are paused"."""
    problems = attention.problems
    gaps = Counter(gap.feature for gap in attention.unprotected.values())
    if checkouts := gaps["undo"]:
        yield f"{count_noun(checkouts, 'checkout')} {_to_be(checkouts, is_past=is_past)} not protected"
    if uncounted := gaps["budget"]:
        yield f"the budget {'could not' if is_past else 'cannot'} stop {count_noun(uncounted, 'agent')}"
    if circuits := len(problems.circuits):
        yield f"{count_noun(circuits, 'circuit')} {_to_be(circuits, is_past=is_past)} open"
    if pauses := len(problems.pauses):
        yield f"{count_noun(pauses, 'worker')} {_to_be(pauses, is_past=is_past)} paused"
    if unserved := sum(queue.count for queue in problems.unserved):
        yield f"{count_noun(unserved, 'task')} {_to_be(unserved, is_past=is_past)} waiting for a missing agent"
    if tasks := problems.tasks:
        window = "hour" if tasks[-1].age_ms <= HOUR_MS else "day"
        by_workspace = Counter(task.workspace for task in tasks)
        more = "+" if max(by_workspace.values()) == FAILED_MAX else ""
        yield f"{len(tasks)}{more} task{'' if len(tasks) == 1 else 's'} failed in the last {window}"
    if silent := len(attention.silent_agents):
        yield f"{count_noun(silent, 'agent')} {_to_be(silent, is_past=is_past)} silent"
    if dead_letters := sum(group.dead_letters for group in problems.deliveries):
        yield f"{count_noun(dead_letters, 'event')} could not be delivered"


def _to_be(count: int, *, is_past: bool = False) -> str:
    """Return the form of the verb "to be" for a number of things."""
    if is_past:
        return "was" if count == 1 else "were"
    return "is" if count == 1 else "are"


def _halted(attention: Attention) -> str:
    """Return whose agents are halted. A halt of all agents includes the others."""
    first = min(attention.halts, key=lambda halt: halt.workspace)  # a halt of all workspaces has '', so it is first
    several = first.workspace and len(attention.halts) > 1
    return f"The agents of {len(attention.halts)} repositories" if several else halted_agents(first)


def describe_work(rows: Sequence[AgentRow]) -> str:
    """Return how many of the running agents work, as a sentence. People do not count."""
    agents = [row for row in rows if not row.is_person]
    if not agents:
        return "No agent is running"
    working = sum(
        agent.session.state == "working" and not (agent.question or agent.asks or agent.is_silent) for agent in agents
    )
    if not working:
        text = "No agent is working"
    elif working == len(agents):
        text = f"{count_noun(working, 'agent')} {_to_be(working)} working"
    else:
        text = f"{working} of {count_noun(len(agents), 'agent')} {_to_be(working)} working"
    if unguarded := sum(not agent.session.guarded for agent in agents):
        text += f", and {unguarded} {_to_be(unguarded)} not guarded"
    return text
