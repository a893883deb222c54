"""The pages of events: the log of all workspaces, and one event.

The log is live: `static/events.js` requests the events after the positions that the page has read, and adds them to
its table.
"""

from __future__ import annotations

import asyncio
import re
import shlex
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.agents.domains.activity import activity as activity_commands
from claudebench.agents.domains.activity.model import ActivityRequest
from claudebench.agents.domains.hooks.hooks import HookDecided
from claudebench.base.machine.caller_name import describe_caller
from claudebench.base.machine.workspace import is_workspace
from claudebench.core.domains.events import events as event_commands
from claudebench.core.domains.events.model import EventSearchRequest
from claudebench.core.domains.tasks import tasks as task_commands
from claudebench.core.domains.tasks.model import TaskGetRequest
from claudebench.core.domains.traces.summary import trace_id_of
from claudebench.core.log.event import APP_PREFIX
from claudebench.core.log.kinds import DENIED_TEXT, KINDS
from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import EventLog
from claudebench.core.record.queries import RecordQueries
from claudebench.core.telemetry.timestamps import unix_ms
from claudebench.errors import InvalidParams, NotFound, count_noun
from claudebench.server.dashboard.formats import begin_sentence, describe_input, describe_value
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.search_text import parse_search

if TYPE_CHECKING:
    from claudebench.core.log.event import Catalogue, Event
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.server.dashboard.search_text import SearchText

DECISIONS = {"allow": "Allowed", "deny": "Denied", "ask": "Asks you:", "rewrite": "Rewrote"}
WOULD_BE = {"deny": "Would have denied", "ask": "Would have asked about", "rewrite": "Would have rewritten"}
CODE_FIELDS = ("paths", "question", "tool", "command", "key")
TEXT_FIELDS = ("text", "message", "error", "reason", "name", "decision", "instanceId", "group")
"""The fields of a payload that describe an event. The first one that exists is shown."""

EVENTS_PER_READ_MIN = 20  # a page needs few events of each workspace if there are many
ROUNDS_MAX = 10
"""A round reads about 2,000 events of a workspace, so a search covers its newest 20,000 events at least."""

_POSITION = re.compile(r"[0-9]{1,13}-[0-9]{1,13}")  # its milliseconds are a valid time
FIELDS = ("type", "subject", "by", "repo")
ROWS = 100
TASK_TEXTS_MAX = 50
KIND_NAMES = {
    "": "All",
    "tasks": "Tasks",
    "calls": "Tool calls",
    "denied": "Denied",
    "agents": "Agents",
    "deliveries": "Deliveries",
    "operator": "Operator",
}
FAILURES = frozenset({"task.failed", "event.dead", "webhook.disabled", "security.access_denied", "circuit.opened"})


class EventText(NamedTuple):
    """An event's description: what happened, the command or the files as `code`, and a `detail` such as an error."""

    words: str
    code: str = ""
    detail: str = ""


def describe_event(event: Event, catalogue: Catalogue, task_text: str) -> EventText:
    """Return an event's description. `task_text` is the text of the task that it is about, or ''."""
    if event.type == "hook.decided":
        return _describe_decision(msgspec.json.decode(event.payload, type=HookDecided))
    payload = event.data
    if event.type.startswith(APP_PREFIX) or not isinstance(payload, dict):
        return EventText(words="", code=describe_value(payload))
    if event.type in {"undo.saved", "undo.applied"}:
        verb = f"Undid {payload['target']} in" if "target" in payload else "Changed"
        files = count_noun(payload["files"], "file") if payload["files"] else "the history of git"
        return EventText(f"{verb} {files}. To undo it:", f"claudebench undo {event.subject}")
    # Show a task's event with the task's text, and any other with its type's description from the catalogue.
    is_about_task = event.type.startswith("task.")
    code = "" if is_about_task else _describe_first_field(payload, CODE_FIELDS)
    detail = "" if code else _describe_first_field(payload, TEXT_FIELDS)
    if is_about_task:
        text = task_text or payload.get("doc", {}).get("text")
        if text:
            return EventText(describe_value(text), code="", detail=detail)
    words = catalogue.types[event.type].description if event.type in catalogue.types else event.type
    return EventText(begin_sentence(words) + (":" if code else ""), code, detail)


def explain_decision(event: Event) -> str:
    """Return why the guard decided on a tool call as it did."""
    call = msgspec.json.decode(event.payload, type=HookDecided)
    took = f"It took {call.took_us / 1000:.1f} ms with the rules {call.rules_version}."
    if not call.rule_id:
        return f"No rule of the guard matches this call. {took}"
    return f"The rule {call.rule_id} ({call.severity}) matches this call: {call.reason} {took}"


def explain_command(event: Event) -> str:
    """Return the command that shows how the guard reads a command line, or '' for other tool calls."""
    call = msgspec.json.decode(event.payload, type=HookDecided)
    return f"claudebench guard explain {shlex.quote(call.command)}" if call.command else ""


def _describe_decision(call: HookDecided) -> EventText:
    """Describe the guard's decision on a tool call. `would_be` is a decision that was recorded but not enforced."""
    paths = " ".join(path.removeprefix(f"{call.cwd}/") for path in call.paths or ())
    what = describe_value(call.command or f"{call.tool} {paths or describe_input(call.input or '')}")
    words = WOULD_BE[call.would_be] if call.would_be else DECISIONS[call.decision]
    return EventText(words, what, describe_value(call.reason or ""))


def _is_denial(event: Event) -> bool:
    if event.type != "hook.decided":
        return False
    call = msgspec.json.decode(event.payload, type=HookDecided)
    return call.decision == "deny" and not call.would_be


def _describe_first_field(payload: dict[str, Any], names: tuple[str, ...]) -> str:
    """Return the value of the first of these fields that is not empty, as one line."""
    value = next((payload[name] for name in names if payload.get(name)), "")
    if isinstance(value, dict) and "call" in value:  # the call of a question
        value = value["call"]
    if isinstance(value, list):
        value = " ".join(map(str, value))
    return describe_value(value)


class WorkspaceEvent(NamedTuple):
    workspace: str
    event: Event


class LogGap(NamedTuple):
    """Events after `begin`, up to `end`, are not in the log: it was trimmed, or the store has lost them."""

    workspace: str
    begin: str
    end: str
    is_trimmed: bool


class LogRows(NamedTuple):
    """Events, newest first. `positions` is where each workspace continues with newer ones.

    Events before the position `searched_to` were not read; it is '' if there are none.
    """

    events: list[WorkspaceEvent]
    gaps: list[LogGap]
    positions: dict[str, str]
    searched_to: str


@dataclass(slots=True)
class _WorkspaceLog:
    """What was read from the log of a workspace so far, from its end back to `oldest`."""

    name: str
    after: str  # reading stops at this position; '' for the start of the log
    oldest: str
    newest: str = ""  # the position at which live updates continue
    has_more: bool = True
    gap: str = ""  # the position up to which events are missing, or ''
    is_trimmed: bool = False  # the missing events were trimmed, not lost
    events: list[WorkspaceEvent] = field(default_factory=list)

    async def read(self, page: PageRequest, filters: EventSearchRequest, limit: int) -> None:
        """Add the next older events that match the filters to `events`, and move `oldest` back past them."""
        request = msgspec.structs.replace(filters, after=self.after, before=self.oldest, limit=limit)
        reply = await page.read(event_commands.search, request, self.name)
        self.events += (WorkspaceEvent(self.name, event) for event in reply.events)
        self.newest = self.newest or reply.next_after
        self.oldest = reply.next_before
        self.has_more = reply.has_more
        self.gap = reply.trimmed or reply.lost or ""
        self.is_trimmed = bool(reply.trimmed)


async def read_log(
    page: PageRequest,
    workspaces: list[str],
    filters: EventSearchRequest,
    limit: int,
    *,
    after: dict[str, str],
    before: str = "",
) -> LogRows:
    """Return the newest events that match the filters of `event.search`.

    Args:
        page: the request that reads them.
        workspaces: the names of the workspaces.
        filters: parameters of `event.search`.
        limit: the maximum number of events.
        after: for each workspace, the position that the page has already read.
        before: only events before this position.
    """
    logs = [_WorkspaceLog(name, after.get(name, ""), before) for name in workspaces]
    unread = logs
    per_read = min(max(2 * limit // max(len(logs), 1), EVENTS_PER_READ_MIN), limit)
    # Read all logs backwards in rounds, and merge their events. A log is read further only while it could still have an
    # event that is newer than the last one on the page.
    for _ in range(ROUNDS_MAX):
        await asyncio.gather(*(log.read(page, filters, per_read) for log in unread))
        events = sorted((logged for log in logs for logged in log.events), key=_position, reverse=True)
        last_on_page = _position(events[limit - 1]) if len(events) >= limit else (0, 0)
        unread = [log for log in logs if log.has_more and parse_position(log.oldest) > last_on_page]
        if not unread:
            break
    # If the rounds have run out, the result is complete only back to where the least advanced log has stopped.
    searched_to = max((log.oldest for log in unread), key=parse_position, default="")
    if not searched_to and (len(events) > limit or any(log.has_more for log in logs)):
        searched_to = events[limit - 1].event.id
    return LogRows(
        [logged for logged in events if _position(logged) >= parse_position(searched_to)],
        [LogGap(log.name, log.after, log.gap, log.is_trimmed) for log in logs if log.gap],
        {log.name: log.newest for log in logs if log.newest},
        searched_to,
    )


def _position(logged: WorkspaceEvent) -> tuple[int, int]:
    return parse_position(logged.event.id)


class EventRow(NamedTuple):
    """An event of a workspace, with a short description."""

    workspace: str
    event: Event
    text: EventText

    @property
    def id(self) -> str:
        return f"{self.workspace}-{self.event.id}"

    @property
    def at_ms(self) -> int:
        return unix_ms(self.event.time)

    @property
    def by(self) -> str:
        """The agent, with its user and machine on a shared server; else `operator`, or ''."""
        return describe_caller(self.event.actor, self.event.member, self.event.machine) or self.event.role

    @property
    def type_class(self) -> str:
        """The CSS class of its type: failures are red, and questions have the accent colour."""
        if self.event.type in FAILURES or _is_denial(self.event):
            return "is-danger"
        return "is-accent" if self.event.type == "approval.requested" else "second"

    @property
    def subject(self) -> str:
        """The subject, unless it is the agent that made the change, or its session."""
        event = self.event
        is_redundant = event.subject in ("-", event.actor, event.session_id) or event.type.startswith("instance.")
        return "" if is_redundant else event.subject

    @property
    def is_about_task(self) -> bool:
        return self.event.type.startswith("task.")


async def read_events(page: PageRequest) -> PageContent:
    """Return the page `/events`, or one event's page: `/events/WORKSPACE/POSITION`."""
    match page.path.split("/")[2:]:
        case [workspace, position] if is_workspace(workspace):
            return await _read_event(page, workspace, position)
        case [_, *_]:
            raise NotFound(f"there is no page at {page.path[:100]}")
    search = parse_search(page.query.get("q", ""), FIELDS)
    kind = page.query.get("kind", "")
    after = parse_positions(page.query.get("after", ""))
    before = page.query.get("before", "")
    if before:
        check_position(before)
    workspaces = await page.workspaces(search.fields.get("repo", ""))
    filters = _filters(search, kind, is_archived="archived" in page.query)
    (log, problem), activity = await asyncio.gather(
        _search(page, workspaces, filters, after, before),
        page.read(activity_commands.activity, ActivityRequest(all_workspaces=page.covers_all)),
    )
    values = {
        "rows": await _describe(page, log.events),
        "log": log,
        "is_newer": bool(after),
        "is_complete": not log.searched_to,
        "older_url": await _older_url(page, workspaces, log),
        "archive_url": partial(_archive_url, page),
        "before": before,
        "search": search,
        "kind": kind,
        "kinds": KIND_NAMES,
        "activity": activity,
        "problem": problem,
        "url": lambda **changes: _url(page, **changes),
        "positions": format_positions(log.positions),
    }
    return PageContent("events.html", "Events", values)


async def _search(
    page: PageRequest, workspaces: list[str], filters: EventSearchRequest, after: dict[str, str], before: str
) -> tuple[LogRows, str]:
    """Return the events that match, or none and what is wrong with the search."""
    try:
        return await read_log(page, workspaces, filters, ROWS, after=after, before=before), ""
    except InvalidParams as error:
        return LogRows(events=[], gaps=[], positions=after, searched_to=""), error.message


async def _older_url(page: PageRequest, workspaces: list[str], log: LogRows) -> str:
    """Return the URL of the events before a page's events, or '' if there are none.

    After the oldest event of the log, the SQL record continues with those that were trimmed.
    """
    if log.searched_to:
        return _url(page, before=log.searched_to)
    if "archived" in page.query or "after" in page.query:
        return ""
    bounds = await asyncio.gather(*(page.app.services[EventLog].bounds(name) for name in workspaces))
    trimmed = max((bound.trimmed for bound in bounds if bound.trimmed), key=parse_position, default="")
    return _archive_url(page, trimmed) if trimmed else ""


def _archive_url(page: PageRequest, trimmed: str) -> str:
    """Return the URL of the events up to a position that the log no longer has, or '' without an SQL record."""
    if page.app.services[RecordQueries].projector is None:
        return ""
    milliseconds, sequence = parse_position(trimmed)
    return _url(page, archived="1", before=f"{milliseconds}-{sequence + 1}")


async def _read_event(page: PageRequest, workspace: str, position: str) -> PageContent:
    """Return one event's page. An event that was trimmed from the log is read from the SQL record, if there is one."""
    event = await _find_event(page, workspace, position, archived=False)
    if not event and page.app.services[RecordQueries].projector:
        event = await _find_event(page, workspace, position, archived=True)
    if not event:
        raise NotFound(f"the log of {workspace} has no event {position}; it may have been trimmed")
    (row,) = await _describe(page, [WorkspaceEvent(workspace, event)])
    json = msgspec.json.format(row.event.payload, indent=2).decode()
    is_decision = row.event.type == "hook.decided"
    values = {
        "row": row,
        "json": json,
        "trace_id": trace_id_of(row.event),
        "explanation": explain_decision(row.event) if is_decision else "",
        "command": explain_command(row.event) if is_decision else "",
    }
    return PageContent("event.html", row.event.type, values)


async def _find_event(page: PageRequest, workspace: str, position: str, *, archived: bool) -> Event | None:
    """Return the event at a position, or None. `archived` searches the SQL record instead of the log."""
    milliseconds, sequence = parse_position(check_position(position))
    before = f"{milliseconds}-{sequence + 1}"  # the bound is exclusive
    reply = await page.read(
        event_commands.search, EventSearchRequest(before=before, limit=1, archived=archived), workspace
    )
    return next((event for event in reply.events if event.id == position), None)


def _filters(search: SearchText, kind: str, *, is_archived: bool) -> EventSearchRequest:
    """Return the parameters of `event.search` for a search text and the selected kind of events."""
    type_ = search.fields.get("type", "")
    text = search.words.split()
    if kind == "denied":
        text.append(DENIED_TEXT)
    types = list(KINDS.get(kind, ()))
    if type_:
        types = [type_ if "." in type_ or type_ == "*" else f"{type_}.*"]
    return EventSearchRequest(
        types=types,
        subject=search.fields.get("subject", ""),
        actor=search.fields.get("by", ""),
        text=text[:10],
        archived=is_archived,
    )


async def _describe(page: PageRequest, events: list[WorkspaceEvent]) -> list[EventRow]:
    """Return a row for each event, with a description that uses the text of the event's task."""
    texts = await _read_task_texts(page, events)
    catalogue = page.app.services[EventLog].catalogue
    return [
        EventRow(workspace, event, describe_event(event, catalogue, texts.get((workspace, event.subject), "")))
        for workspace, event in events
    ]


async def _read_task_texts(page: PageRequest, events: list[WorkspaceEvent]) -> dict[tuple[str, str], str]:
    """Return the texts of the tasks to which the newest events belong, by workspace and id."""
    ids = dict.fromkeys((workspace, event.subject) for workspace, event in events if event.type.startswith("task."))
    wanted = list(ids)[:TASK_TEXTS_MAX]
    tasks = await asyncio.gather(
        *(page.read(task_commands.get, TaskGetRequest(id=id_), workspace) for workspace, id_ in wanted),
        return_exceptions=True,
    )
    return {key: task.text for key, task in zip(wanted, tasks, strict=True) if not isinstance(task, BaseException)}


def _url(page: PageRequest, **changes: str) -> str:
    """Return the path of the page with other parameters; '' removes one.

    `changes` are query parameters that override the current ones.
    """
    current = {name: page.query[name] for name in ("q", "kind", "before", "archived") if page.query.get(name)}
    return page.url("/events", **(current | changes))


def format_positions(positions: dict[str, str]) -> str:
    """Return the positions of workspaces as text for a URL: `shop:1764000000000-0,site:1764000000001-0`."""
    return ",".join(f"{workspace}:{position}" for workspace, position in positions.items())


def parse_positions(text: str) -> dict[str, str]:
    """Return the positions in a URL by workspace."""
    parts = (part.partition(":") for part in text.split(",") if part)
    return {workspace: check_position(position) for workspace, _, position in parts}


def check_position(text: str) -> str:
    """Return a position from a URL.

    Raises:
        InvalidParams: no event can have it.
    """
    if not _POSITION.fullmatch(text):
        raise InvalidParams(f"{text[:40]!r} is not the position of an event, such as 1764000000000-0")
    return text
