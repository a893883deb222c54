"""A request for a page of the dashboard, and what the page contains."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from dataclasses import dataclass, field
from time import time
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, cast
from urllib.parse import urlencode

from msgspec.structs import replace

from claudebench.agents.domains.undo import undo as undo_commands
from claudebench.agents.domains.undo.undo import ListSavedCalls, UndoEvents
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.core.log.masked_copies import mask_copy
from claudebench.core.log.stream import EventLog
from claudebench.core.record.queries import RecordQueries
from claudebench.core.rpc.context import Caller
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import ClaudeBenchError, TimedOut, Unavailable
from claudebench.server.transports.http import encode_json

if TYPE_CHECKING:
    from claudebench.agents.undo.model import SavedCall
    from claudebench.base.identity import Identity, Role
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.core.domains.tasks.model import TaskHistoryRequest, TaskListRequest
    from claudebench.core.rpc.command import RequestT, ResultT, TypedCommand
    from claudebench.server.app import App

RecordQuery = TypeVar("RecordQuery", "TaskHistoryRequest", "TaskListRequest")


class NavigationEntry(NamedTuple):
    """A link in the navigation. `name` selects its icon."""

    name: str
    title: str
    path: str


SECTIONS = (
    NavigationEntry("now", "Now", "/"),
    NavigationEntry("tasks", "Tasks", "/tasks"),
    NavigationEntry("review", "Review", "/review"),
    NavigationEntry("agents", "Agents", "/agents"),
    NavigationEntry("schedules", "Schedules", "/schedules"),
    NavigationEntry("rules", "Rules", "/rules"),
    NavigationEntry("events", "Events", "/events"),
    NavigationEntry("server", "Server", "/health"),
)
KEYS = "ntrasueh"
"""`g` and one of these keys open the entry at the same position."""
SERVER_SECTIONS = (
    NavigationEntry("health", "Health", "/health"),
    NavigationEntry("webhooks", "Webhooks", "/webhooks"),
    NavigationEntry("commands", "Commands", "/commands"),
    NavigationEntry("now", "Traces", "/traces"),
    NavigationEntry("patterns", "Patterns", "/patterns"),
)
"""The pages of the entry Server."""

WAIT_MS = 300  # how long a page waits for the SQL record or the snapshot process


@dataclass(frozen=True, slots=True)
class PageContent:
    """What a page shows: its template with the values, and its title, which also appears in the browser tab.

    Without a store, the browser gets an error instead, unless `needs_store` is false.
    """

    template: str
    title: str
    values: dict[str, Any] = field(default_factory=dict)
    status: int = 200
    needs_store: bool = True


@dataclass(frozen=True, slots=True)
class PageRequest:
    """A request for a page. `workspace` is the only one that the page covers, or '' for all."""

    app: App
    workspace: str
    identity: Identity
    path: str
    query: dict[str, str] = field(default_factory=dict)
    now_ms: int = field(default_factory=lambda: int(time() * 1000))

    @property
    def role(self) -> Role:
        return self.identity.role

    @property
    def is_signed_in(self) -> bool:
        """Whether the browser has signed in. Without that, a local browser has only an agent's role."""
        return self.role != "agent"

    def may(self, command: str, member: str | None = None) -> bool:
        """Return whether the reader may run a command from the page, on something that belongs to `member`."""
        who = self.identity
        right = self.app.dispatcher.registry.find(command).command.right
        return self.is_signed_in and who.has_right(right) and (member is None or who.may_change(member or ""))

    @property
    def root(self) -> str:
        """The prefix of links to pages that cover the same workspaces."""
        return f"/w/{self.workspace}" if self.workspace else ""

    @property
    def section(self) -> str:
        """The path of the page in the navigation to which this one belongs."""
        return "/" + self.path.split("/")[1]

    def url(self, path: str, **params: object) -> str:
        """Return the URL of a page that covers the same workspaces. Empty parameters are left out.

        `params` become the query string.
        """
        query = urlencode({name: value for name, value in params.items() if str(value)})
        return f"{self.root}{path}{'?' if query else ''}{query}"

    @property
    def covers_all(self) -> bool:
        """Whether the page covers all workspaces."""
        return not self.workspace

    async def read(self, command: TypedCommand[RequestT, ResultT], request: RequestT, workspace: str = "") -> ResultT:
        """Return the result of a command that changes nothing, with the reader's rights and without secrets.

        Raises:
            ClaudeBenchError: the command failed.
        """
        return cast("ResultT", await self._query(command.name, request, workspace))

    async def _query(self, command: str, params: object, workspace: str) -> object:
        if not self.app.dispatcher.is_query(command):
            raise ValueError(f"{command} is not a query")
        # '' selects the caller's default workspace.
        caller = Caller(workspace or self.workspace or self.app.resolve_workspace("", self.identity), self.identity)
        result = (await self.app.dispatcher.dispatch(command, encode_json(params), caller)).result
        return await mask_copy(result, command)

    def reader(self, workspace: str) -> AsyncCommands:
        """Return `read` in the form of a client's typed commands, for code that the command line shares."""

        async def call(command: str, /, **params: Any) -> Any:
            given = {name: value for name, value in params.items() if value is not None}
            return json.loads(encode_json(await self._query(command, given, workspace)))

        return ForwardedCommands(call)

    async def read_each(self, command: TypedCommand[RequestT, ResultT], request: RequestT) -> dict[str, ResultT]:
        """Return the result of a command in each workspace of the page."""
        names = await self.workspaces()
        results = await asyncio.gather(*(self.read(command, request, name) for name in names))
        return dict(zip(names, results, strict=True))

    async def workspaces(self, beginning: str = "") -> list[str]:
        """Return the workspaces that the page covers, the last changed first, at most 50.

        With `beginning`, return only those whose name starts with it, in any case.
        """
        names = [self.workspace] if self.workspace else await self.all_workspaces()
        return [name for name in names if name.lower().startswith(beginning.lower())]

    async def all_workspaces(self) -> list[str]:
        """Return the 50 workspaces that changed last, also if the page covers only one."""
        return await self.app.services[Workspaces].recently_changed(self.identity)


async def read_record(
    page: PageRequest, command: TypedCommand[RecordQuery, ResultT], request: RecordQuery, workspace: str
) -> ResultT | None:
    """Return the result of a query that accepts `after`, with all changes up to now.

    Returns None if the server has no SQL record, or the record does not answer or is further behind than WAIT_MS.
    """
    if page.app.services[RecordQueries].projector is None:
        return None
    position, _ = await page.app.services[EventLog].position(workspace)
    with suppress(TimedOut, Unavailable):
        return await page.read(command, replace(request, after=position, timeout_ms=WAIT_MS), workspace)
    return None


class SavedCallsSection(NamedTuple):
    """The values of `saved_calls.html`: the tool calls of an agent or task that can be undone.

    `calls` comes from `undo.list`, and is None without a reply. `at_ms` is when it was read, or 0 if the reply is late.
    """

    workspace: str
    target: str
    calls: list[SavedCall] | None
    at_ms: int


async def read_saved_calls(page: PageRequest, workspace: str, target: str) -> SavedCallsSection | None:
    """Return the calls of an agent or task that can be undone, or None unless the operator requests the page.

    The reply is cached until the next change, so that an open page does not keep the snapshot process running.
    """

    async def read() -> tuple[list[SavedCall] | None, int]:
        with suppress(ClaudeBenchError):
            return (await page.read(undo_commands.list_, ListSavedCalls(target=target), workspace)).calls, page.now_ms
        return None, page.now_ms

    if not page.may("undo.list"):
        return None
    cache = page.app.services[UndoEvents].list_cache
    if (workspace, target) not in cache:
        cache[workspace, target] = asyncio.create_task(read())
    reading = cache[workspace, target]
    # Do not delay the page for a slow read. It continues in the cache, for a later request.
    await asyncio.wait([reading], timeout=WAIT_MS / 1000)
    if not reading.done():
        return SavedCallsSection(workspace, target, calls=None, at_ms=0)
    calls, at_ms = reading.result()
    return SavedCallsSection(workspace, target, calls, at_ms)
