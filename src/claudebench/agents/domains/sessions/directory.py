"""Finds the session that sent a request, and registers, replaces and ends sessions.

A session is an instance, not a process: one process can have several sessions in turn, and a resumed session has a new
process.

A *late* request is one that can arrive after its session has ended, so it must not register the session again. An
*unnamed* session is known only by its process, because no request has contained its id yet.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakValueDictionary

import msgspec

from claudebench.agents.domains.sessions.activity import ActivityWriter, ObservedHook
from claudebench.agents.domains.sessions.attempts import AttemptSessions
from claudebench.agents.domains.sessions.liveness import KnownSessions, SessionLiveness
from claudebench.agents.domains.sessions.processes import Process, find_agent, find_parents, is_running, read_ancestors
from claudebench.agents.domains.sessions.store import Session, SessionSpec, SessionStore
from claudebench.base.identity import IN_WORKSPACE, OWN_AGENT, Identity
from claudebench.base.machine.workspace import find_workspace, is_workspace
from claudebench.core.log.event import TraceContext
from claudebench.core.store.origin import Origin
from claudebench.errors import ClaudeBenchError, TimedOut

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from claudebench.agents.domains.sessions.liveness import KnownSession
    from claudebench.agents.protocol.adapter import HookCall, Json, SessionClues
    from claudebench.agents.repository.checkouts import CheckoutFinder
    from claudebench.core.rpc.context import Change

ID_MAX = 256  # characters
UNNAMED = "process "  # begins the id of a session that is known by its process only
AGENT_MAX = 32
_INVALID_IN_NAME = re.compile(r"[^a-z0-9]+")  # the name becomes a part of an instance id
FIND_WITHIN_S = 3.0  # then, or when the store is away, the request is handled without an instance
WORKSPACE_WITHIN_S = 0.25


class SessionRequest(NamedTuple):
    """What a request reveals about its session, and the arguments of `SessionDirectory.find`."""

    clues: SessionClues
    workspace: str
    is_local: bool
    is_late: bool = False
    who: Identity = OWN_AGENT

    @property
    def pids(self) -> tuple[int, ...]:
        """The process that sent the request and its parents, if they run on this machine."""
        return self.clues.pids if self.is_local else ()

    @property
    def meta(self) -> bytes:
        """The context of the events that the registration causes."""
        return TraceContext.of(self.who).encode()

    def with_clues(self, **clues: str) -> SessionRequest:
        """Return a copy of the request in which the fields of `self.clues` named in `clues` are replaced."""
        return self._replace(clues=msgspec.structs.replace(self.clues, **clues))

    def without_instance(self) -> Session:
        """Return the session without an instance id, so that the request can be handled without a registration."""
        clues = self.clues
        return Session(
            self.workspace,
            instance_id="",
            session_id=clues.session_id,
            agent=clues.agent,
            subagent_id=clues.subagent_id,
        )


class SessionRegistration:
    """Registers, renames and ends sessions, both in the store and in this server's cache."""

    def __init__(
        self,
        store: SessionStore,
        known: KnownSessions,
        liveness: SessionLiveness,
        checkouts: CheckoutFinder,
        server_workspace: str,
    ) -> None:
        self._store = store
        self._known = known
        self._liveness = liveness
        self._checkouts = checkouts
        self._server_workspace = server_workspace
        # In progress, by session and subagent id.
        self._registrations: dict[tuple[str, str], asyncio.Task[Session]] = {}
        self._process_locks: WeakValueDictionary[Process, asyncio.Lock] = WeakValueDictionary()

    async def register(self, request: SessionRequest) -> Session:
        """Register the session or the subagent that sent a request. Requests that arrive meanwhile share the result."""
        clues = request.clues
        if len(clues.session_id) > ID_MAX or len(clues.subagent_id) > ID_MAX:
            return request.without_instance()
        if request.is_late:
            return await self._register(request)
        key = (clues.session_id, clues.subagent_id)
        if key not in self._registrations:
            self._registrations[key] = asyncio.create_task(self._register(request))
            self._registrations[key].add_done_callback(partial(self._forget_registration, key))
        return await asyncio.shield(self._registrations[key])

    def _forget_registration(self, key: tuple[str, str], task: asyncio.Task[Session]) -> None:
        del self._registrations[key]
        if not task.cancelled():
            task.exception()  # avoids asyncio's warning if all callers have stopped waiting

    async def end(self, origin: Origin, instance: str, reason: str) -> Change[list[str]]:
        """End a session with its subagents, or one subagent, and return the tasks that were released.

        A session that was resumed in another process continues.
        """
        ended = self._known.end(origin.workspace, instance)
        process = next((known.process for known in ended if known.session.instance_id == instance), None)
        change = await self._store.close(origin, instance, reason, process)
        for known in ended:
            if known.process:
                await self._store.delete_process(known.session, known.process)
        return change

    async def find_by_process(self, pids: Iterable[int], agent: str = "") -> Session | None:
        """Return the session that used one of these processes last.

        With `agent`, only its sessions count: an agent can run in the shell of another one.
        """

        def find() -> Session | None:
            return self._known.latest_of((process for process, _ in read_ancestors(pids)), agent)

        if session := find():
            if await self._store.observe(session):
                return session
            self._known.set_ended(session)  # by another server
        await self._liveness.check()  # another server may know it
        return find()

    async def choose_workspace(self, request: SessionRequest) -> str:
        """Return the workspace for a new session.

        A workspace that the agent names comes first. Otherwise a local request to the server's default workspace gets
        the workspace of its directory, and any other request keeps its own.
        """
        clues = request.clues
        if is_workspace(clues.workspace):
            return clues.workspace
        if not request.is_local or not clues.cwd or request.workspace != self._server_workspace:
            return request.workspace
        return await asyncio.to_thread(find_workspace, clues.cwd) or request.workspace

    async def _register(self, request: SessionRequest) -> Session:
        """Register a subagent, a session whose agent process runs on this machine, or a session without a process."""
        if request.clues.subagent_id:
            return await self._register_subagent(request)
        process = find_agent(request.pids) if not request.is_late else None
        if not process:
            workspace = await self._assign_workspace(request, await self.choose_workspace(request))
            return await self._store_session(request, workspace)
        # The tools and the hooks of an agent can connect at the same time.
        async with self._process_locks.setdefault(process, asyncio.Lock()):
            return await self._register_process(request, process)

    async def _register_subagent(self, request: SessionRequest) -> Session:
        """Register a subagent in its session's workspace, after registering that session if necessary."""
        known = self._known.get(request.clues.session_id, "")
        if known and not known.has_ended:
            parent = known.session
        else:
            parent = await self.register(request.with_clues(subagent_id="", subagent_type=""))
        if not parent.instance_id:  # the store did not answer
            return request.without_instance()
        return await self._store_session(request, parent.workspace, parent=parent.instance_id)

    async def _register_process(self, request: SessionRequest, process: Process) -> Session:
        """Register a session whose process may already have one.

        Before the id of a session is known, it is registered with an id made of its process.
        """
        session_id = request.clues.session_id
        previous = await self.find_by_process((process.pid,))
        if previous and session_id.startswith(UNNAMED):
            return previous
        if previous and previous.session_id.startswith(UNNAMED):
            return await self._name_session(request, process, previous)
        if previous and previous.session_id != session_id and request.clues.replaces_former:
            await self.end(Origin(previous.workspace, meta=request.meta), previous.instance_id, "replaced")
        workspace = await self._assign_workspace(request, await self.choose_workspace(request))
        return await self._store_session(request, workspace, process=process)

    async def _name_session(self, request: SessionRequest, process: Process, unnamed: Session) -> Session:
        """Give the session `unnamed`, so far known only by its process, the id from this request."""
        workspace = await self._assign_workspace(request, unnamed.workspace)
        session = await self._store_session(request, workspace, process=process, former_id=unnamed.session_id)
        if session.instance_id:  # it has no id if the store did not answer
            await self._store.delete_process(unnamed, process)
            # The id already had an instance, so the unnamed one is a duplicate.
            if session.instance_id != unnamed.instance_id:
                await self.end(Origin(unnamed.workspace, meta=request.meta), unnamed.instance_id, "replaced")
        return session

    async def _assign_workspace(self, request: SessionRequest, workspace: str) -> str:
        """Return the session's stored workspace. If it has none yet, store and return `workspace`."""
        if request.who.task:  # its token has only one
            return workspace
        return await self._store.assign_workspace(request.clues.session_id, workspace)

    async def _store_session(
        self,
        request: SessionRequest,
        workspace: str,
        *,
        parent: str = "",
        process: Process | None = None,
        former_id: str = "",
    ) -> Session:
        """Register a session in the store, cache it and watch its process. A late request only looks it up.

        `parent` is the instance of a subagent's session. `former_id` is the placeholder id of an unnamed session.
        """
        clues = request.clues
        host = request.who.name_host(request.who.address)
        spec = SessionSpec(
            workspace=workspace,
            agent=_INVALID_IN_NAME.sub("-", clues.agent[:AGENT_MAX].lower()).strip("-") or "agent",
            session_id=clues.session_id,
            subagent_id=clues.subagent_id,
            parent=parent,
            kind=clues.subagent_type,
            directory=clues.cwd,
            machine=clues.machine,
            process=process,
            started_by=self._find_starter(process, workspace) if process else "",
            role=await self._checkouts.find_role(clues.cwd, host) if clues.cwd else "",
            task=request.who.task,
        )
        instance = await self._store.open(spec, request.meta, former_id=former_id, is_late=request.is_late)
        session = Session(workspace, instance, clues.session_id, clues.agent, clues.subagent_id)
        if instance and not request.is_late:
            if process:
                await self._liveness.watch(session, process)  # if this fails, the next request repeats it
            self._known.add(session, process)
        return session

    def _find_starter(self, process: Process, workspace: str) -> str:
        """Return the session in whose shell an agent was started, or ''.

        One that is not in `workspace` is returned as `session in workspace`.
        """
        starter = self._known.latest_of(ancestor for ancestor, _ in read_ancestors(find_parents(process.pid)))
        if not starter:
            return ""
        if starter.workspace == workspace:
            return starter.instance_id
        return starter.instance_id + IN_WORKSPACE + starter.workspace


class SessionDirectory:
    """The agent sessions of all workspaces."""

    def __init__(
        self,
        store: SessionStore,
        server_workspace: str,
        checkouts: CheckoutFinder,
        on_end: Callable[[str, str], object] = lambda *_: None,
    ) -> None:
        """Create a directory. `server_workspace` is the default workspace. For `on_end`, see `KnownSessions`."""
        self._store = store
        self._known = KnownSessions(on_end)
        self._liveness = SessionLiveness(store, self._known)
        self._registration = SessionRegistration(store, self._known, self._liveness, checkouts, server_workspace)
        self._activity = ActivityWriter(store, checkouts, on_gone=self._known.set_ended)
        self.calls = self._activity.running
        self.attempts = AttemptSessions(store, self._known)

    async def run(self) -> None:
        """End sessions when their process ends."""
        await self._liveness.run()

    async def find(
        self, clues: SessionClues, default_workspace: str, who: Identity = OWN_AGENT, *, is_late: bool = False
    ) -> Session:
        """Return the session that sent a request, and register it if it is new.

        The session has no instance id if the store does not reply in time.

        Args:
            clues: what the request reveals about the session.
            default_workspace: the workspace of the request.
            who: the caller. Its process ids and its directory are valid on this machine unless it has an address.
            is_late: whether the request may arrive after the end of its session, and must not register it again.
        """
        request = SessionRequest(clues, default_workspace, not who.address, is_late, who)
        # Without the processes in the store, a late request of a former process could end its session.
        is_unknown = is_late and request.pids and not self._known.get(clues.session_id, "")
        if is_unknown and not await self._load_processes():
            return request.without_instance()
        known = self._known.get(clues.session_id, clues.subagent_id)
        if known and (is_late or _is_of_killed_agent(known, request)):
            return await self._find_late(known, request._replace(is_late=True))
        if known and not known.has_ended and not _has_moved(known, request):
            if known.process and known.process.pid in request.pids:
                self._known.set_latest(known, known.process)
            return known.session
        if not who.has_right("work"):  # a viewer or a phone registers nothing
            return await self._describe_unknown(request)
        try:
            async with self._store.connection.timeout_when_away(FIND_WITHIN_S):
                return await (self._registration.register(request) if clues.session_id else self._find_unnamed(request))
        except (TimeoutError, ClaudeBenchError):
            return known.session if known else await self._describe_unknown(request)

    async def find_caller(self, clues: SessionClues, default_workspace: str, who: Identity = OWN_AGENT) -> Session:
        """Return the session that is about to call a tool of ours, and remember the call, so that any server finds it.

        If another server has ended the session in the meantime, it is registered again.

        Raises:
            ClaudeBenchError: the call was not stored. It must not run: another server could not distinguish a subagent
                from its session, and would give it the task of the session.
        """
        session = await self.find(clues, default_workspace, who)
        try:
            async with self._store.connection.timeout_when_away(FIND_WITHIN_S):
                # A session has no instance id if the store did not answer.
                if session.instance_id and not await self._store.observe(session):
                    self._known.set_ended(session)
                    session = await self.find(clues, default_workspace, who)
                if clues.tool_use_id:
                    self._known.add_call(clues.tool_use_id, session)
                    await self._store.remember_call(clues.tool_use_id, session)
        except TimeoutError:
            raise TimedOut("the store did not reply in time; call the tool again", reason="store") from None
        return session

    async def list_processes(self) -> dict[Process, Session]:
        """Return the sessions of all servers on this machine by their process; without the store, the known ones."""
        with suppress(TimeoutError, ClaudeBenchError):
            async with self._store.connection.timeout_when_away(FIND_WITHIN_S):
                return dict(await self._store.load_processes())
        return self._known.list_processes()

    async def is_registered(self, session: Session) -> bool:
        """Keep a session alive, and return False only if the store reports that it has ended."""
        with suppress(TimeoutError, ClaudeBenchError):
            async with self._store.connection.timeout_when_away(FIND_WITHIN_S):
                return bool(await self._store.observe(session))
        return True

    def observe(self, session: Session, call: HookCall, result: Json, address: str) -> None:
        """Store what a session does, according to a hook and its result. The hook does not wait for it."""
        if session.instance_id:  # it has no id if the store did not answer
            self._activity.add(session, ObservedHook(call.command, call.params, result, address, call.exited))

    async def end(self, origin: Origin, instance: str, reason: str) -> Change[list[str]]:
        """End a session with its subagents, or one subagent, and return the tasks that were released.

        A session that was resumed in another process continues.
        """
        return await self._registration.end(origin, instance, reason)

    async def _find_late(self, known: KnownSession, request: SessionRequest) -> Session:
        """Return a late request's session, without its instance if it has been resumed in another running process."""
        if not _has_moved(known, request):
            return known.session
        await self._load_processes()
        latest = self._known.get(request.clues.session_id, request.clues.subagent_id)
        if not latest or (latest.process and is_running(latest.process) and _has_moved(latest, request)):
            return request.without_instance()
        return latest.session

    async def _load_processes(self) -> bool:
        """Read the processes that all servers on this machine have stored, and return whether the store replied.

        This also ends the sessions whose process has exited, and caches the others.
        """
        with suppress(TimeoutError, ClaudeBenchError):
            async with self._store.connection.timeout_when_away(FIND_WITHIN_S):
                await self._liveness.check()
                return True
        return False

    async def _find_unnamed(self, request: SessionRequest) -> Session:
        """Find the session of a request without a session id: by its tool call, or else by its process.

        An agent process that has no session yet is registered as an unnamed one.
        """
        clues = request.clues
        if clues.tool_use_id:
            session = self._known.find_by_call(clues.tool_use_id) or await self._store.find_call(clues.tool_use_id)
            if session:
                return session
        if not request.pids:
            return request.without_instance()
        if session := await self._registration.find_by_process(request.pids, clues.agent):
            return session
        # Requests from the `claudebench` CLI name no agent. Outside a known session, they come from a user.
        if clues.agent and not request.is_late:
            process = find_agent(request.pids)
            if process:
                return await self._registration.register(request.with_clues(session_id=f"{UNNAMED}{process}"))
        return request.without_instance()

    async def _describe_unknown(self, request: SessionRequest) -> Session:
        """Return an unregistered session with the workspace it would get, so that a halt there still applies to it."""
        with suppress(TimeoutError):  # of a slow disk
            async with asyncio.timeout(WORKSPACE_WITHIN_S):
                request = request._replace(workspace=await self._registration.choose_workspace(request))
        return request.without_instance()


def _is_of_killed_agent(known: KnownSession, request: SessionRequest) -> bool:
    """Return whether a hook was on its way when its agent was killed."""
    process = known.process
    return known.has_ended and process is not None and process.pid in request.pids and not is_running(process)


def _has_moved(known: KnownSession, request: SessionRequest) -> bool:
    """Return whether a request comes from a process other than the session's process.

    That happens after a session was resumed. Process ids that belong to no agent on this machine do not count, and are
    cached in `known.foreign_pids`.
    """
    pids = request.pids
    if not pids or (known.process and known.process.pid in pids):
        return False
    if request.is_late:
        return known.process is not None
    if request.clues.subagent_id or pids == known.foreign_pids:
        return False
    if find_agent(pids):
        return True
    known.foreign_pids = pids  # saves the search the next time
    return False
