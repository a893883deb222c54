"""The page of one task: its conversation and changed files, and below them its attempts, states and events."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from itertools import dropwhile
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.agents.domains.sessions import sessions as session_commands
from claudebench.agents.domains.sessions.model import GetSession
from claudebench.agents.domains.usage import usage as usage_commands
from claudebench.agents.domains.usage.model import ListUsage
from claudebench.base.machine.workspace import is_workspace
from claudebench.client.generated import types
from claudebench.core.domains.events import events as event_commands
from claudebench.core.domains.events.model import EventSearchRequest
from claudebench.core.domains.tasks import history as history_commands
from claudebench.core.domains.tasks import output as output_commands
from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.history import LEFT_OUT
from claudebench.core.domains.tasks.model import TaskGetRequest, TaskHistoryRequest, TaskIdRequest
from claudebench.core.domains.tasks.output import TaskOutputRequest
from claudebench.core.telemetry.timestamps import unix_ms
from claudebench.errors import ClaudeBenchError, NotFound, Unavailable
from claudebench.server.dashboard.conversation import (
    ENTRIES_MAX,
    ENTRIES_SHOWN,
    Conversation,
    ConversationEntry,
    build_conversation,
)
from claudebench.server.dashboard.formats import describe_json, describe_value
from claudebench.server.dashboard.page import PageContent, SavedCallsSection, read_record, read_saved_calls
from claudebench.server.dashboard.workerless import needs_worker
from claudebench.server.transports.http import encode_json
from claudebench.work.domains.backlog import explanation as explanation_commands
from claudebench.work.domains.changes import changes as change_commands
from claudebench.work.domains.changes.model import ChangeGetRequest
from claudebench.work.merge_queue.builds_on import BuildGraph, Dependants
from claudebench.work.model import SUBMITTER_PREFIX, TAKEN_OVER, TaskFiles, read_metadata
from claudebench.work.review.items import add_forge_records, read_item
from claudebench.work.review.status import UNFINISHED, describe_obstacle

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.agents.domains.sessions.model import SessionDetails
    from claudebench.client.records.change import ChangeRecord, CodeChange
    from claudebench.core.domains.tasks.model import Task
    from claudebench.core.domains.tasks.output import TaskOutputPart
    from claudebench.core.log.event import Event
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.work.review.items import ReviewItem

STATES = {
    "failed": "Failed",
    "in_progress": "In progress",
    "pending": "Pending",
    "completed": "Completed",
    "blocked": "Blocked",
    "reserved": "Reserved",
    "cancelled": "Cancelled",
}
"""The name of each state. Blocked and reserved tasks are pending."""

REASONS = {
    "released": "gave it back",
    "owner left": "left",
    "session ended": "ended its session",
    "owner died": "was silent for too long",
    "owner restarted": "was restarted",
    "lease over": "did not renew its lease",
    "time limit": "exceeded the time limit",
    "unassigned": "had to give it back",
    "scheduler switched": "lost its reservation, since the scheduler changed",
    "failed": "failed",
    TAKEN_OVER: "was stopped for a takeover",
}
"""What the former holder did, by the `reason` of `task.released`."""
OUTCOMES = {
    "task.completed": "Completed",
    "task.failed": "Failed",
    "task.cancelled": "Cancelled",
    "task.released": "Released",
    "task.asked": "Asked the user",
}
BOUNDARIES = {*OUTCOMES, "task.reopened"} - {"task.asked"}  # the events that also appear in the conversation
ICONS = {
    "task.created": ("pending", "quiet"),
    "task.claimed": ("in_progress", ""),
    "task.assigned": ("reserved", ""),
    "task.completed": ("completed", ""),
    "task.failed": ("failed", "is-danger"),
    "task.cancelled": ("cancelled", "quiet"),
    "task.released": ("pending", "quiet"),
    "task.reopened": ("pending", "quiet"),
    "task.blocked": ("blocked", "is-danger"),
}

ATTEMPTS_SHOWN = 20
EVENTS_MAX = 1000
EVENTS_SHOWN = 200
TASKS_READ = 500  # of each status, to find those that build on the task
SESSIONS_READ = 5
SEARCHES_MAX = 10  # each reads 2,000 events
OUTPUT_PAGES = 30
OUTPUT_WAIT_MS = 300
AXIS_MIN_MS = 60_000


class TaskRow(NamedTuple):
    """A task with its workspace, as the pages show it. `item` is set where the page has read its change."""

    workspace: str
    task: Task
    item: ReviewItem | None = None

    @property
    def state(self) -> str:
        """The key of its state in `STATES`."""
        if self.task.status != "pending":
            return self.task.status
        if self.task.assigned_to:
            return "reserved"
        return "blocked" if self.task.waits_for else "pending"

    @property
    def state_name(self) -> str:
        return STATES[self.state]

    @property
    def is_in_review(self) -> bool:
        """Whether it is completed, but its change is neither merged nor dropped."""
        status = self.item.status if self.item else None
        return self.task.status == "completed" and status is not None and not status.traits.is_done

    @property
    def status_tag(self) -> str:
        """The words of its change's status, unless its own state says the same."""
        return self.item.label_beside_task if self.item else ""

    @property
    def since_ms(self) -> int:
        """When it ended, its attempt began, or it was created."""
        return unix_ms(self.task.completed_at or self.task.started_at or self.task.created_at)

    @property
    def error(self) -> str:
        return describe_json(self.task.error) if self.task.error else ""


@dataclass(slots=True)
class Attempt:
    """A period in which an agent held the task. `agent` is '' if it had no id, and `end_ms` is 0 while it lasts."""

    agent: str
    begin_ms: int
    end_ms: int = 0
    outcome: str = ""
    reason: str = ""
    has_failed: bool = False


class TaskPath(NamedTuple):
    """How often each change of state happened since the task was created or reopened."""

    claimed: int
    released: int
    reserved: int


class HistoryLine(NamedTuple):
    """An event in words: `agent` did `text`. `detail` is what it wrote."""

    id: str
    at_ms: int
    icon: tuple[str, str]
    agent: str
    text: str
    detail: str
    is_in_conversation: bool


def as_client_task(task: Task) -> types.Task:
    """Return a task as a client receives it, for the code that the command line shares."""
    return msgspec.json.decode(encode_json(task), type=types.Task)


def read_attempts(events: Sequence[Event]) -> list[Attempt]:
    """Return all attempts, oldest first."""
    attempts: list[Attempt] = []
    for event in events:
        if event.type == "task.claimed":
            attempts.append(Attempt(event.data["assignedTo"], unix_ms(event.time)))
        elif event.type in OUTCOMES and attempts and not attempts[-1].end_ms:
            last = attempts[-1]
            data = event.data
            last.end_ms = unix_ms(event.time)
            has_error = event.type == "task.failed" or "error" in data
            last.has_failed = has_error and event.type in {"task.failed", "task.released"}
            last.outcome = OUTCOMES["task.failed" if last.has_failed else event.type]
            last.reason = describe_value(data["error"]) if has_error else REASONS.get(data.get("reason", ""), "")
    return attempts


def read_path(events: Sequence[Event]) -> TaskPath:
    """Count how often a task was claimed, released and reserved since it was created or last reopened."""
    types = [event.type for event in events]
    last_start = max(
        (index for index, type_ in enumerate(types) if type_ in {"task.created", "task.reopened"}), default=0
    )
    types = types[last_start:]
    return TaskPath(types.count("task.claimed"), types.count("task.released"), types.count("task.assigned"))


def describe_events(events: Sequence[Event], user: str = "You") -> Iterator[HistoryLine]:
    """Yield a line for each event, newest first. `user` is what the reader calls the task's user."""
    submitters = _find_submitters(events)
    for event in reversed(events):
        data = event.data
        agent, text, detail = DESCRIBE.get(event.type, _describe_other)(event, data)
        is_in_conversation = event.type in BOUNDARIES and data.get("reason") != TAKEN_OVER
        if _is_takeover(event):
            text = "got the work back" if data["result"].get("by") in submitters else "took over"
            agent = user
            is_in_conversation = True
        elif agent in submitters:
            agent = user
            if event.type == "task.claimed":
                text = "submitted the work"
                is_in_conversation = True
        icon = ICONS.get(event.type, ("events", "quiet"))
        yield HistoryLine(event.id, unix_ms(event.time), icon, agent, text, detail, is_in_conversation)


def _is_takeover(event: Event) -> bool:
    return event.type == "task.asked" and event.data.get("result", {}).get("kind") == TAKEN_OVER


def _find_submitters(events: Sequence[Event]) -> set[str]:
    """Return the instances through which the user has submitted work after a takeover."""
    since_takeover = dropwhile(lambda event: not _is_takeover(event), events)
    holders = (event.data["assignedTo"] for event in since_takeover if event.type == "task.claimed")
    return {holder for holder in holders if SUBMITTER_PREFIX in holder}


def _actor(event: Event) -> str:
    """Return who caused an event, as the subject of a sentence."""
    return event.actor or event.member or ("The operator" if event.role == "operator" else "Somebody")


def _describe_end(event: Event, data: dict[str, Any]) -> tuple[str, str, str]:
    """Return the agent, text and detail of the history line for an event that ends an attempt."""
    agent = data.get("from") or data.get("assignedTo") or _actor(event)
    error = describe_value(data["error"]) if "error" in data else ""
    if event.type == "task.cancelled":
        return _actor(event), "cancelled the task", error
    if event.type == "task.completed":
        return agent, "completed the task", describe_value(data["result"]) if data.get("result") else ""
    reason = REASONS.get(data.get("reason", ""), "failed" if error else "gave it back")
    is_free = event.type == "task.released" and data.get("reason") != TAKEN_OVER
    return agent, reason + ("; the task is free again" if is_free else ""), error


def _describe_dependency(_: Event, data: dict[str, Any]) -> tuple[str, str, str]:
    """Return the subject, text and detail of the history line for a change in a task that this one depends on."""
    status = data["dependencyStatus"].replace("_", " ")
    return data["dependencyId"], f"is {'deleted' if status == 'gone' else status}; this task waits for it", ""


def _describe_other(event: Event, _: dict[str, Any]) -> tuple[str, str, str]:
    return _actor(event), event.type.removeprefix("task.").replace("_", " "), ""


# By event type: a function that returns the `agent`, `text` and `detail` of a `HistoryLine`.
DESCRIBE: dict[str, Callable[[Event, dict[str, Any]], tuple[str, str, str]]] = {
    "task.created": lambda event, _: (_actor(event), "created the task", ""),
    "task.claimed": lambda event, data: (data["assignedTo"] or _actor(event), "claimed the task", ""),
    "task.assigned": lambda _, data: (data["assignedTo"], "got a reservation", ""),
    "task.completed": _describe_end,
    "task.failed": _describe_end,
    "task.cancelled": _describe_end,
    "task.released": _describe_end,
    "task.reopened": lambda event, _: (_actor(event), "reopened the task", ""),
    "task.updated": lambda event, data: (_actor(event), f"changed {', '.join(data.get('changed', ['the task']))}", ""),
    "task.commented": lambda _, data: (data["by"], "commented", data["text"]),
    "task.blocked": _describe_dependency,
    "task.dependency_updated": _describe_dependency,
    "task.unblocked": lambda _, data: (data["dependencyId"], "is completed; this task can start", ""),
    "task.delay_ended": lambda *_: ("Its delay", "ended", ""),
}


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
    match page.path.split("/")[2:]:
        case [workspace, id_] if is_workspace(workspace):
            task = await _read_task(page, workspace, id_)
        case _:
            raise NotFound(f"there is no page at {page.path[:100]}")
    events, record, usage = await asyncio.gather(
        _read_events(page, workspace, task),
        _read_change(page, workspace, id_),
        page.read(usage_commands.list_usage, ListUsage(by=["model"], tasks=[id_]), workspace),
    )
    client_task = as_client_task(task)
    item = read_item(client_task, record)
    await add_forge_records(page.reader(workspace), [item])
    is_open = task.status in {"pending", "in_progress"}
    why = await page.read(explanation_commands.why, TaskIdRequest(id=id_), workspace) if is_open else None
    user = "You" if (task.member or "") == page.identity.member else task.member or "The owner"
    history = list(describe_events(events, user))
    row = TaskRow(workspace, task, item)
    values = {
        "user": user,
        "submitters": _find_submitters(events),
        "usage": usage.total,
        "obstacle": describe_obstacle(record) if record else "",
        "dependants": await _read_dependants(page, workspace, id_) if item.is_mergeable else None,
        "row": row,
        "task": task,
        "item": item,
        "created_ms": unix_ms(task.created_at),
        "why": why,
        "needs_worker": needs_worker(why),
        "path": read_path(events),
        "history": history[:EVENTS_SHOWN],
        "is_complete": bool(events) and events[-EVENTS_SHOWN:][0].type == "task.created",
        "missing_images": read_metadata(client_task).missing_images,
        "conversation": await _read_conversation(page, workspace, task, history),
        "result": describe_json(task.result) if task.result else "",
    }
    used_models = [used.group["model"] for used in usage.rows if used.requests and used.group["model"]]
    values |= await _read_attempt_values(page, row, read_attempts(events), used_models)
    return PageContent("task.html", id_, values)


async def _read_attempt_values(
    page: PageRequest, row: TaskRow, all_attempts: Sequence[Attempt], used_models: Sequence[str]
) -> dict[str, Any]:
    """Return the template's values about the task's attempts, their agents, and the files that these have changed."""
    task = as_client_task(row.task)
    change = row.item.change if row.item else None
    attempts = all_attempts[-ATTEMPTS_SHOWN:]
    # The agents that attempted the task, the latest first and each only once.
    agents = list(dict.fromkeys(attempt.agent for attempt in reversed(attempts) if attempt.agent))[:SESSIONS_READ]
    sessions = await _read_sessions(page, row.workspace, agents)
    holder = sessions.get(task.assigned_to or "") if task.status == "in_progress" else None
    saved = await read_saved_calls(page, row.workspace, task.id) if attempts else None
    session = sessions.get(agents[0]) if agents else None
    program = read_metadata(task).agent or (change.agent if change else "")
    agent, _, chosen_model = (session.session.agent if session else program).partition(":")
    values: dict[str, Any] = {
        "agent": agent,
        "model": ", ".join(used_models) or chosen_model,
        "holder": holder.session if holder else None,
        "attempts": attempts,
        "first_attempt": len(all_attempts) - len(attempts) + 1,
        "spans": _read_spans(page, attempts, holder),
        "files": _collect_files(task, change, saved, _find_files(page, attempts, sessions)),
        "saved": saved,
    }
    if attempts:
        # The time axis spans all shown attempts, up to now if the last one is still running.
        begin_ms = attempts[0].begin_ms
        end_ms = attempts[-1].end_ms or page.now_ms
        values["axis"] = (begin_ms, max(end_ms, begin_ms + AXIS_MIN_MS))
    return values


async def _read_task(page: PageRequest, workspace: str, id_: str) -> Task:
    """Return a task from the store, or from the SQL record if it has finished long ago."""
    try:
        return await page.read(task_commands.get, TaskGetRequest(id=id_), workspace)
    except NotFound:
        with suppress(Unavailable):
            return await page.read(task_commands.get, TaskGetRequest(id=id_, archived=True), workspace)
        raise


async def _read_events(page: PageRequest, workspace: str, task: Task) -> list[Event]:
    """Return the events of a task, oldest first, from the SQL record or else from the newest part of the log."""
    history = await read_record(
        page, history_commands.history, TaskHistoryRequest(id=task.id, limit=EVENTS_MAX), workspace
    )
    if history:
        return history.events
    events: list[Event] = []
    after = f"{unix_ms(task.created_at) - 1}-0"
    before = ""
    for _ in range(SEARCHES_MAX):
        reply = await page.read(
            event_commands.search,
            EventSearchRequest(before=before, after=after, subject=task.id, types=["task.*"], limit=EVENTS_MAX),
            workspace,
        )
        events += (event for event in reply.events if event.type not in LEFT_OUT)
        before = reply.next_before
        if not reply.has_more:
            break
    return events[::-1]


async def _read_change(page: PageRequest, workspace: str, id_: str) -> ChangeRecord | None:
    with suppress(NotFound):
        return await page.read(change_commands.get, ChangeGetRequest(id=id_), workspace)
    return None


async def _read_dependants(page: PageRequest, workspace: str, id_: str) -> Dependants:
    server = page.reader(workspace)
    changes = await server.change.list()
    task_pages = [await server.task.list(status=status, limit=TASKS_READ) for status in UNFINISHED]
    tasks = [task for task_page in task_pages for task in task_page.tasks]
    return BuildGraph(changes.changes, tasks).list_dependants(id_)


async def _read_conversation(
    page: PageRequest, workspace: str, task: Task, history: Sequence[HistoryLine]
) -> Conversation | None:
    """Return the task's conversation, or None if the SQL record has not replied in time."""
    try:
        parts = await _read_output(page, workspace, task) if task.epoch else []
    except ClaudeBenchError:
        return None
    boundaries = [line for line in history if line.is_in_conversation]
    notes = [
        ConversationEntry(f"note-{line.id}", line.at_ms, "note", f"{line.agent} {line.text}") for line in boundaries
    ]
    limit = ENTRIES_MAX if "all" in page.query else ENTRIES_SHOWN
    return build_conversation(parts, task, reversed(notes), limit)


async def _read_output(page: PageRequest, workspace: str, task: Task) -> list[TaskOutputPart]:
    parts: list[TaskOutputPart] = []
    after = ""
    for _ in range(OUTPUT_PAGES):
        reply = await page.read(
            output_commands.output,
            TaskOutputRequest(id=task.id, after=after, parts=True, timeout_ms=OUTPUT_WAIT_MS),
            workspace,
        )
        parts += reply.parts or []
        after = reply.next_after
        if not reply.has_more:
            break
    return parts


def _collect_files(
    task: types.Task, change: CodeChange | None, saved: SavedCallsSection | None, edited: list[str]
) -> TaskFiles:
    """Return the task's changed files. A worker has them from git; for a session, hooks and snapshots show them."""
    paths = [file.path for file in change.files] if change else []
    count = change.file_count if change else 0
    if paths and task.status == "completed":
        return TaskFiles(paths, count)
    if running := read_metadata(task).changed_files:
        paths += running.paths
        count = max(count, running.count)
    elif not paths:
        calls = saved.calls if saved and saved.calls else []
        paths = [*edited, *(path for call in calls for path in call.paths)]
    unique = sorted(set(paths))
    return TaskFiles(unique, max(count, len(unique)))


async def _read_sessions(page: PageRequest, workspace: str, agents: Sequence[str]) -> dict[str, SessionDetails]:
    """Return the details of each agent's session. Agents without one, such as workers, are left out."""

    async def read(agent: str) -> SessionDetails | None:
        with suppress(NotFound):
            return await page.read(session_commands.get, GetSession(id=agent), workspace)
        return None

    replies = await asyncio.gather(*map(read, agents))
    return {agent: details for agent, details in zip(agents, replies, strict=True) if details and details.session.agent}


def _read_spans(
    page: PageRequest, attempts: Sequence[Attempt], holder: SessionDetails | None
) -> list[list[AttemptSpan]]:
    """Return the spans of each attempt: work, then a failure or the silence of the holder."""
    spans = []
    for attempt in attempts:
        end_ms = attempt.end_ms or page.now_ms
        work = AttemptSpan("working", attempt.begin_ms, end_ms)
        if attempt.has_failed:
            # The state `denied` is used only for its red mark.
            spans.append([work, AttemptSpan("denied", end_ms, end_ms)])
        elif not attempt.end_ms and holder and holder.session.silent and holder.session.seen_ms:
            seen_ms = max(page.now_ms - holder.session.seen_ms, attempt.begin_ms)
            spans.append([work._replace(to_ms=seen_ms), AttemptSpan("silent", seen_ms, end_ms)])
        else:
            spans.append([work])
    return spans


def _find_files(page: PageRequest, attempts: Sequence[Attempt], sessions: dict[str, SessionDetails]) -> list[str]:
    """Return the files that agents changed while they had the task, newest first."""
    changed_ms: dict[str, int] = {}  # by path
    for attempt in attempts:
        if attempt.agent not in sessions:
            continue
        end_ms = attempt.end_ms or page.now_ms
        for entry in sessions[attempt.agent].memory:
            at_ms = page.now_ms - entry.ago_ms
            if entry.kind == "file" and attempt.begin_ms <= at_ms <= end_ms:
                changed_ms[entry.text] = at_ms
    return sorted(changed_ms, key=lambda path: changed_ms[path], reverse=True)
