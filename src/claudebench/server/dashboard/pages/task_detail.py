"""The page of one task."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from claudebench.core.telemetry.timestamps import unix_ms
from claudebench.domains.tasks.history import LEFT_OUT
from claudebench.errors import ClaudeBenchError, NotFound, Unavailable
from claudebench.machine.workspace import is_workspace
from claudebench.server.dashboard.formats import describe_json
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.task_history import describe_events, read_attempts, read_path
from claudebench.server.dashboard.pages.task_rows import TaskRow
from claudebench.server.dashboard.record_reads import read_record

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.log.event import Event
    from claudebench.domains.sessions.model import SessionDetails
    from claudebench.domains.tasks.history import TaskHistory
    from claudebench.domains.tasks.model import Task
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.dashboard.pages.task_history import Attempt

ATTEMPTS_SHOWN = 20
EVENTS_MAX, EVENTS_SHOWN = 1000, 200
SESSIONS_READ = 5
SEARCHES_MAX = 10  # each reads 2,000 events
OUTPUT_LINES = 40
OUTPUT_PAGES = 8
OUTPUT_WAIT_MS = 300
AXIS_MIN_MS = 60_000


class AttemptSpan(NamedTuple):
    """A part of an attempt in a chart, see `charts.lane`."""

    state: str
    from_ms: int
    to_ms: int


async def read_task(page: PageRequest) -> PageContent:
    """Return the page `/tasks/WORKSPACE/ID`.

    Raises:
        NotFound: there is no such task.
    """
    _, _, workspace, id_, *rest = [*page.path.split("/"), ""]
    if rest != [""] or not is_workspace(workspace):
        raise NotFound(f"there is no page at {page.path[:100]}")
    task = await _read_task(page, workspace, id_)
    events, output = await asyncio.gather(_read_events(page, workspace, task), _read_output(page, workspace, task))
    all_attempts = read_attempts(events)
    attempts = all_attempts[-ATTEMPTS_SHOWN:]
    agents = list(dict.fromkeys(each.agent for each in reversed(attempts) if each.agent))[:SESSIONS_READ]
    sessions = await _read_sessions(page, workspace, agents)
    holder = sessions.get(task.assigned_to or "") if task.status == "in_progress" else None
    is_open = task.status in {"pending", "in_progress"}
    values = {
        "row": TaskRow(workspace, task),
        "task": task,
        "created_ms": unix_ms(task.created_at),
        "why": await page.read("task.why", workspace, id=id_) if is_open else None,
        "holder": holder.session if holder else None,
        "path": read_path(events),
        "attempts": attempts,
        "first_attempt": len(all_attempts) - len(attempts) + 1,
        "spans": _read_spans(page, attempts, holder),
        "history": list(describe_events(events[-EVENTS_SHOWN:])),
        "is_complete": bool(events) and events[-EVENTS_SHOWN:][0].type == "task.created",
        "files": _find_files(page, attempts, sessions),
        "output": output,
        "result": describe_json(task.result) if task.result else "",
    }
    if attempts:
        begin_ms, end_ms = attempts[0].begin_ms, attempts[-1].end_ms or page.now_ms
        values["axis"] = (begin_ms, max(end_ms, begin_ms + AXIS_MIN_MS))
    return PageContent("task.html", id_, values)


async def _read_task(page: PageRequest, workspace: str, id_: str) -> Task:
    """Return a task from the store, or from the SQL record if it has finished long ago."""
    try:
        return cast("Task", await page.read("task.get", workspace, id=id_))
    except NotFound:
        with suppress(Unavailable):
            return cast("Task", await page.read("task.get", workspace, id=id_, archived=True))
        raise


async def _read_events(page: PageRequest, workspace: str, task: Task) -> list[Event]:
    """Return the events of a task, oldest first, from the SQL record or else from the newest part of the log."""
    history: TaskHistory | None = await read_record(page, "task.history", workspace, id=task.id, limit=EVENTS_MAX)
    if history:
        return history.events
    events: list[Event] = []
    search = {
        "subject": task.id,
        "types": ["task.*"],
        "after": f"{unix_ms(task.created_at) - 1}-0",
        "limit": EVENTS_MAX,
    }
    before = ""
    for _ in range(SEARCHES_MAX):
        found = await page.read("event.search", workspace, before=before, **search)
        events += (event for event in found.events if event.type not in LEFT_OUT)
        before = found.next_before
        if not found.has_more:
            break
    return events[::-1]


async def _read_output(page: PageRequest, workspace: str, task: Task) -> str:
    """Return the last lines of the output."""
    text, after = "", ""
    if not task.attempts:
        return text
    with suppress(ClaudeBenchError):
        for _ in range(OUTPUT_PAGES):
            part = await page.read("task.output", workspace, id=task.id, after=after, timeoutMs=OUTPUT_WAIT_MS)
            text, after = "\n".join((text + part.text).splitlines()[-OUTPUT_LINES:]), part.next_after
            if not part.has_more:
                break
    return text


async def _read_sessions(page: PageRequest, workspace: str, agents: Sequence[str]) -> dict[str, SessionDetails]:
    async def read(agent: str) -> Any:
        with suppress(NotFound):
            return await page.read("session.get", workspace, id=agent)

    found = await asyncio.gather(*map(read, agents))
    return {agent: details for agent, details in zip(agents, found, strict=True) if details}


def _read_spans(
    page: PageRequest, attempts: Sequence[Attempt], holder: SessionDetails | None
) -> list[list[AttemptSpan]]:
    """Return the spans of each attempt: work, then a failure or the silence of the holder."""
    spans = []
    for each in attempts:
        end_ms = each.end_ms or page.now_ms
        work = AttemptSpan("working", each.begin_ms, end_ms)
        if each.outcome == "Failed":
            spans.append([work, AttemptSpan("denied", end_ms, end_ms)])
        elif not each.end_ms and holder and holder.session.silent and holder.session.seen_ms:
            seen_ms = max(page.now_ms - holder.session.seen_ms, each.begin_ms)
            spans.append([work._replace(to_ms=seen_ms), AttemptSpan("silent", seen_ms, end_ms)])
        else:
            spans.append([work])
    return spans


def _find_files(page: PageRequest, attempts: Sequence[Attempt], sessions: dict[str, SessionDetails]) -> list[str]:
    """Return the files that agents changed while they had the task, newest first."""
    files = {
        item.text: page.now_ms - item.ago_ms
        for each in attempts
        if each.agent in sessions
        for item in sessions[each.agent].memory
        if item.kind == "file" and each.begin_ms <= page.now_ms - item.ago_ms <= (each.end_ms or page.now_ms)
    }
    return sorted(files, key=files.__getitem__, reverse=True)
