"""`lease.*`: takes leases for the files that a tool call changes, and explains conflicts to the agent.

Agents in one repository can have different workspaces: one was started in the directory above, or with another setting.
To detect conflicts, all their leases are stored in one workspace: the repository's own, or else the workspace of the
first agent that edits it.

A lease reserves a file for one session, such as `claude-1`, and its subagents, such as `claude-1.2`. Absolute locations
have the form `HOST:/path`. A workplace is the pair (repository, checkout).
"""

from __future__ import annotations

import asyncio
import os.path
import posixpath
import re
from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from claudebench.agents.domains.hooks.model import HookProcessed
from claudebench.agents.domains.leases import conflicts, model
from claudebench.agents.domains.leases.authors import keep_uncommitted
from claudebench.agents.domains.leases.model import NOT_CHECKED, LeaseAnswer
from claudebench.agents.domains.leases.store import HeldFile, LeaseStore, TakenLeases
from claudebench.agents.domains.sessions.model import SessionTask, read_text_start
from claudebench.agents.guard.paths.globs import globs_of
from claudebench.agents.repository.checkouts import CheckoutFinder
from claudebench.base.identity import IN_WORKSPACE, member_of
from claudebench.base.machine.workspace import find_workspace
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.threads import ThreadedFunction, ThreadsBusy
from claudebench.errors import ClaudeBenchError, Stale, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.agents.domains.leases.model import TakeLeases
    from claudebench.agents.domains.leases.store import AuthoredFile
    from claudebench.agents.repository.checkouts import FileLocation
    from claudebench.core.store.lookup import Lookup
    from claudebench.core.store.origin import Origin
    from claudebench.core.store.workspaces import Workspaces

WORKSPACE_KEPT_MS = 7_200_000  # by then, no lease is valid any more
WORKSPACE_CACHED_S = 3_600.0  # shorter than WORKSPACE_KEPT_MS, so the store has every workspace that is cached
WORKSPACES_CACHED_MAX = 10_000
TAKE_WITHIN_S = 3.0
AUTHORS_WITHIN_S = 5.0
ACTIVE_S = 600.0  # how long the last answer stays valid while the store does not reply
REMEMBERED_MAX = 10_000
MATCHED_MAX = 1_000  # leased files that are compared with a glob
SHOWN_MAX = 10  # leased files that a denial is based on
_WILDCARD = re.compile(r"[*?\[]")


class PathsLeased(EventPayload):
    """The session, a checkout (host and top directory) and files in it."""

    instance_id: str
    checkout: str
    paths: list[str]


class PathsReleased(PathsLeased):
    """Files whose leases have ended, and their former holder.

    `reason` is `session ended`, `task ended`, `turn ended`, `inactive`, `released` by a user, or `handed over` by the
    holder, or to an agent that it has started.
    """

    reason: str


class PathConflict(PathsLeased):
    """A session that was not allowed to change files, and their holders."""

    holders: list[str]


EVENTS = (
    EventType("path.leased", "only this session can change the files", PathsLeased),
    EventType("path.released", "other sessions can change the files", PathsReleased),
    EventType("path.changed", "files of a session were changed, but not by its tool calls", PathsLeased),
    EventType("path.conflict", "a call was denied because other sessions are changing its files", PathConflict),
)


class RepositoryWorkspaces:
    """Finds and caches the workspace that stores each repository's leases."""

    def __init__(self, lookup: Lookup) -> None:
        self._lookup = lookup
        self._cached: dict[str, tuple[float, str]] = {}  # place -> (monotonic time of the lookup, workspace)

    async def find(self, place: str, session_workspace: str, directory: str = "") -> str:
        """Return the workspace with the leases of a place.

        The first call assigns it for all servers: the workspace of `directory`, or else the session's.

        Args:
            place: a repository, or a directory outside of repositories.
            session_workspace: the workspace of the session.
            directory: a path in the place, if the session works elsewhere and the path is on this machine.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        since_s, workspace = self._cached.get(place, (-WORKSPACE_CACHED_S, ""))
        if monotonic() - since_s < WORKSPACE_CACHED_S:
            return workspace
        default = session_workspace
        if directory:
            default = await asyncio.to_thread(find_workspace, directory) or session_workspace
        workspace = (await self._lookup.set_default(f"leases {place}", default.encode(), WORKSPACE_KEPT_MS)).decode()
        self._cached.pop(place, None)
        self._cached[place] = monotonic(), workspace
        if len(self._cached) > WORKSPACES_CACHED_MAX:
            del self._cached[next(iter(self._cached))]
        return workspace


class LeasedGlob(NamedTuple):
    """A glob that a call changes: its directory, and the names and wildcards below it."""

    directory: FileLocation
    wildcards: list[str]


@dataclass(frozen=True, slots=True)
class CallPart:
    """What a call changes in the repositories of one workspace, and the directories whose active agents count."""

    files: dict[FileLocation, None] = field(default_factory=dict)  # an ordered set
    globs: list[LeasedGlob] = field(default_factory=list)
    directories: list[FileLocation] = field(default_factory=list)

    @property
    def workplace(self) -> tuple[str, str]:
        """A repository and a checkout that the call changes."""
        places = (*(file.parent for file in self.files), *(glob.directory for glob in self.globs), *self.directories)
        return places[0].workplace


class FoundLease(NamedTuple):
    """A leased file, the workspace that has the lease, and its age."""

    workspace: str
    age_ms: int
    held: HeldFile


class PathLeases:
    """The path leases of the sessions that use this server."""

    def __init__(
        self, store: LeaseStore, finder: CheckoutFinder, repositories: RepositoryWorkspaces, workspaces: Workspaces
    ) -> None:
        self._store = store
        self._finder = finder
        self._repositories = repositories
        self._workspaces = workspaces
        self._last_seen_others: dict[Any, tuple[float, list[str]]] = {}  # by session: when, and which other agents
        self._denial_counts: dict[Any, int] = {}  # by session and lease
        self._foreign_workspaces: dict[Any, set[str]] = {}  # by session: other workspaces with its leases
        self._keep_uncommitted = ThreadedFunction(keep_uncommitted, "commits").call

    async def take(self, request: TakeLeases, context: Context) -> Change[LeaseAnswer]:
        """Lease files to the calling session. Add a question if the call discards others' uncommitted changes.

        If the leases cannot be checked, the call is denied if the last successful check found other agents here
        recently. Otherwise it is allowed with a warning.
        """
        session = context.workspace, context.metadata.instance_id
        try:
            async with self._store.connection.at(context.workspace).timeout_when_away(TAKE_WITHIN_S):
                change = await self._take(request, context)
        except Stale as error:  # another server has ended the session
            return Change(position="", result=LeaseAnswer(error.message, warnings=[], others=[]))
        except (TimeoutError, ThreadsBusy, ClaudeBenchError):
            answered_s, others = self._last_seen_others.get(session, (0.0, []))
            if others and monotonic() - answered_s < ACTIVE_S:
                return Change(
                    position="", result=LeaseAnswer(conflicts.describe_unchecked(others), warnings=[], others=others)
                )
            return Change(position="", result=LeaseAnswer(denial="", warnings=[NOT_CHECKED], others=[]))
        _remember(self._last_seen_others, session, (monotonic(), change.result.others))
        if request.discarded and not change.result.denial:
            try:
                async with asyncio.timeout(AUTHORS_WITHIN_S):
                    if authored := await self._find_discarded(request, context):
                        change.result.question = conflicts.describe_discarded(authored)
            except (TimeoutError, ThreadsBusy, ClaudeBenchError):
                change.result.warnings.append(NOT_CHECKED)
        return change

    async def report_turn(self, request: model.ReportTurn, context: Context) -> Change[str]:
        """Record a step of the session's turn, and release its files in all workspaces if it is now idle.

        Return instructions if the session must resolve a deadlock before it stops, or else ''.
        """
        change = await self._store.report_turn(context.origin(), request)
        is_idle, deadlock = change.result
        session = context.metadata.instance_id.partition(".")[0]
        if is_idle:
            for workspace in self._foreign_workspaces.pop((context.workspace, session), ()):
                origin = _origin_in(workspace, context)
                await self._store.leave(origin, origin.actor, "turn ended")
        return Change(change.position, conflicts.describe_deadlock(deadlock, session) if deadlock else "")

    async def find(self, path: str | None, limit: int, context: Context, *, for_all: bool = False) -> list[FoundLease]:
        """Return leased files: with a path, or all files of the workspace or, with `for_all`, of all workspaces.

        A relative path starts at the top of any checkout.
        """
        location = None
        relative = posixpath.normpath(path) if path else ""
        names = await self._workspaces.select(context.identity, context.workspace, all_workspaces=for_all)
        if path and path.startswith("/"):
            (location,) = await self._finder.locate_files([path], context.caller.host)
            relative = location.path
            names = [await self._find_workspace(location.parent, context)]
        leases = []
        for name in names:
            now_ms, held = await self._store.list(name, relative, limit)
            leases += [FoundLease(name, max(now_ms - file.since_ms, 0), file) for file in held]
        return [lease for lease in leases if not location or lease.held.location == location][:limit]

    async def _take(self, request: TakeLeases, context: Context) -> Change[LeaseAnswer]:
        """Take a call's leases workspace by workspace, until one is denied. Usually there is only the session's.

        Other workspaces are remembered, so that `report_turn` can release the leases there.
        """
        position = ""
        answer = LeaseAnswer(denial="", warnings=[], others=[])
        cwd, parts = await self._split_by_workspace(request, context)
        for workspace, part in parts.items():
            is_own = workspace == context.workspace
            workplace = cwd.workplace if is_own else part.workplace
            change = await self._take_in(workspace, part, workplace, request, context)
            others = [*dict.fromkeys((*answer.others, *change.result.others))]
            answer = LeaseAnswer(change.result.denial, answer.warnings + change.result.warnings, others)
            if is_own:
                position = change.position
            elif part.files:
                # A subagent's id is its session's id, a dot and a suffix.
                session = context.workspace, context.metadata.instance_id.partition(".")[0]
                _remember(self._foreign_workspaces, session, {workspace, *self._foreign_workspaces.get(session, ())})
            if answer.denial:
                break
        return Change(position, answer)

    async def _split_by_workspace(
        self, request: TakeLeases, context: Context
    ) -> tuple[FileLocation, dict[str, CallPart]]:
        """Return the working directory, and the parts of a call by workspace."""
        address = context.caller.host
        parts = defaultdict[str, CallPart](CallPart)
        cwd, *directories = await self._finder.locate([request.cwd or "/", *request.directories], address)
        for directory in directories or [cwd]:
            parts[await self._find_workspace(directory, context, cwd)].directories.append(directory)
        for file in await self._finder.locate_files(request.files, address):
            parts[await self._find_workspace(file.parent, context, cwd)].files[file] = None
        if request.globs:
            for glob in await self._locate_globs(request.globs, address):
                parts[await self._find_workspace(glob.directory, context, cwd)].globs.append(glob)
        return cwd, parts

    async def _locate_globs(self, globs: Iterable[str], address: str) -> list[LeasedGlob]:
        """Split each glob at its first wildcard, and locate the directory before it."""
        prefixes = []
        wildcards = []
        for glob in globs:
            names = glob.split("/")
            literal_names = [*takewhile(lambda name: not _WILDCARD.search(name), names)]
            prefixes.append("/".join(literal_names) or "/")
            wildcards.append(names[len(literal_names) :])
        directories = await self._finder.locate(prefixes, address)
        return [LeasedGlob(directory, names) for directory, names in zip(directories, wildcards, strict=True)]

    async def _find_discarded(self, request: TakeLeases, context: Context) -> list[AuthoredFile]:
        """Return the files with uncommitted changes of other sessions that a call would discard."""
        (cwd,) = await self._finder.locate([request.cwd or "/"], context.caller.host)
        globs = await self._locate_globs(request.discarded, context.caller.host)
        parts = defaultdict[str, list[tuple[LeasedGlob, str]]](list)
        for glob, kind in zip(globs, request.discarded.values(), strict=True):
            if self._finder.is_local(glob.directory):
                parts[await self._find_workspace(glob.directory, context, cwd)].append((glob, kind))
        discarded = []
        for workspace, part in parts.items():
            prefix = os.path.commonprefix([glob.directory.absolute for glob, _ in part])  # noqa: RUF071 - any prefix
            if leases := await self._store.find_authors(_origin_in(workspace, context), prefix):
                uncommitted = await self._keep_uncommitted(_match_discarded(leases, part))
                discarded += [
                    file._replace(author=_name_for_reader(file.author, workspace, context.workspace))
                    for file in uncommitted
                ]
        return discarded

    async def _find_workspace(self, directory: FileLocation, context: Context, cwd: FileLocation | None = None) -> str:
        """Return the workspace that has a directory's leases, or the caller's own if it may not use that one."""
        place, _ = directory.workplace
        # For a local repository other than the session's, the workspace is looked up on disk.
        is_elsewhere = self._finder.is_local(directory) and (cwd is None or place != cwd.workplace[0])
        path = directory.absolute.partition(":")[2] if is_elsewhere else ""
        workspace = await self._repositories.find(place, context.workspace, path)
        return workspace if context.identity.may_use(workspace) else context.workspace

    async def _take_in(
        self, workspace: str, part: CallPart, workplace: tuple[str, str], request: TakeLeases, context: Context
    ) -> Change[LeaseAnswer]:
        """Take a call's leases in one workspace. Retry once if a session in the way turns out to have ended."""
        origin = _origin_in(workspace, context)
        matches = {match: None for glob in part.globs for match in await self._find_leased(glob, origin)}
        # Files that only a glob matches must be free of other sessions' leases, but are not leased.
        only_checked = [file for file in matches if file not in part.files]
        places = [directory.workplace for directory in part.directories]
        watched = {repository if request.repository_wide else checkout for repository, checkout in places}
        take = partial(self._store.take, origin, [*part.files], only_checked, workplace, watched)
        change = await take(waits=not request.is_watching)
        if await self._forget_ended(origin, change.result):
            change = await take(waits=not request.is_watching)
        taken = _name_sessions(change.result, workspace, context.workspace)
        if taken.denied:
            first = taken.denied[0]
            session = context.metadata.instance_id
            times = self._count_denials((context.workspace, session), first)
            # A worker's agent exits after its turn, so no message could wake it.
            last_resort = conflicts.GIVE_BACK if request.is_unattended else conflicts.WAIT
            is_named = first.location in part.files
            denial = conflicts.describe_denial(taken.denied, session, times, is_named=is_named, last_resort=last_resort)
            if taken.deadlock and first.location in part.files:
                denial = conflicts.describe_deadlock(taken.deadlock, session.partition(".")[0], first, last_resort)
            return Change(change.position, LeaseAnswer(denial, warnings=[], others=taken.others))
        others = dict.fromkeys(taken.others)
        if request.directories:  # agents that work elsewhere can also have leased files in these checkouts
            for _, checkout in places:
                leased = await self._store.find_below(origin, checkout, SHOWN_MAX)
                holders = {_name_for_reader(holder, workspace, context.workspace) for _, holder in leased}
                others |= dict.fromkeys(sorted(holders))
        return Change(change.position, LeaseAnswer(denial="", warnings=_describe_warnings(taken), others=[*others]))

    async def _forget_ended(self, origin: Origin, taken: TakenLeases) -> bool:
        """Release the files of sessions that have ended in another workspace, and return whether there were any."""
        names = {*taken.others, *(file.holder for file in (*taken.denied, *taken.elsewhere))}
        ended = [name for name in names if IN_WORKSPACE in name and not await self._store.is_registered(name)]
        for session in ended:
            await self._store.leave(origin, session)
        return bool(ended)

    async def _find_leased(self, glob: LeasedGlob, origin: Origin) -> list[FileLocation]:
        """Return leased files that a glob matches, or that are below a match."""
        directory, wildcards = glob
        leased = await self._store.find_below(origin, directory.absolute, MATCHED_MAX if wildcards else SHOWN_MAX)
        start = len(directory.absolute) + 1
        return [file for file, _ in leased if _matches(file.absolute[start:].split("/"), wildcards)]

    def _count_denials(self, session: tuple[str, str], held: HeldFile) -> int:
        """Count another denial of a session because of this lease, and return the total."""
        key = session, held.location, held.holder, held.since_ms
        times = self._denial_counts.get(key, 0) + 1
        _remember(self._denial_counts, key, times)
        return times


def _origin_in(workspace: str, context: Context) -> Origin:
    """Return the calling session as the origin of a change in a workspace.

    In a workspace other than its own, the session acts under a name such as `claude-1 in shop`.
    """
    origin = context.origin()
    if workspace == context.workspace:
        return origin
    session = context.metadata.instance_id.partition(".")[0] + IN_WORKSPACE + context.workspace
    return replace(origin, workspace=workspace, actor=session, idempotency=None)


def _name_for_reader(session: str, workspace: str, reader_workspace: str) -> str:
    """Translate a session's name in `workspace` to its name in `reader_workspace`.

    A session is `claude-1` in its own workspace `shop`, and `claude-1 in shop` in any other.
    """
    if workspace == reader_workspace:
        return session
    if IN_WORKSPACE in session:
        return session.removesuffix(IN_WORKSPACE + reader_workspace)
    return session + IN_WORKSPACE + workspace


def _name_sessions(taken: TakenLeases, workspace: str, reader_workspace: str) -> TakenLeases:
    """Translate all session names in a result from `workspace` to the names used in `reader_workspace`."""

    def rename(files: Iterable[HeldFile]) -> list[HeldFile]:
        return [file._replace(holder=_name_for_reader(file.holder, workspace, reader_workspace)) for file in files]

    others = [_name_for_reader(session, workspace, reader_workspace) for session in taken.others]
    deadlock = tuple((_name_for_reader(session, workspace, reader_workspace), file) for session, file in taken.deadlock)
    return TakenLeases(taken.unleased, others, rename(taken.denied), rename(taken.elsewhere), deadlock)


def _match_discarded(
    leases: Iterable[AuthoredFile], globs: list[tuple[LeasedGlob, str]]
) -> Iterator[tuple[AuthoredFile, set[str]]]:
    """Return the leases in repositories that a glob matches, each with the kinds of files that are discarded there."""
    starts = [(f"{glob.directory.absolute}/", glob.wildcards, kind) for glob, kind in globs]
    for lease in leases:
        path = lease.location.absolute
        kinds = {
            kind
            for start, wildcards, kind in starts
            if f"{path}/".startswith(start) and _matches(path[len(start) :].split("/"), wildcards)
        }
        if kinds and not lease.location.checkout.endswith(":"):  # `HOST:` alone means outside any repository
            yield lease, {"tracked", "untracked"} if "all" in kinds else kinds


def _describe_warnings(taken: TakenLeases) -> list[str]:
    """Return warnings about files that others change in other checkouts, and files left unleased at the limit."""
    warnings = [conflicts.describe_other_checkout(held) for held in taken.elsewhere]
    return [*warnings, conflicts.describe_limit(taken.unleased)] if taken.unleased else warnings


def _matches(names: list[str], wildcards: list[str]) -> bool:
    """Return whether a path or one of its parents matches a glob, both as lists of names.

    `**` stands for any number of directories. A second `**` and the rest of the glob match anything.
    """
    if "**" in wildcards:
        at = wildcards.index("**")
        rest = [*takewhile(lambda part: part != "**", wildcards[at + 1 :])]
        return _matches(names, wildcards[:at]) and any(_matches(names[n:], rest) for n in range(at, len(names)))
    pairs = zip(names, wildcards, strict=False)
    return len(names) >= len(wildcards) and all(globs_of((wildcard,)).match(name) for name, wildcard in pairs)


def _remember(values: dict[Any, Any], key: Any, value: Any) -> None:
    """Store a value as the newest entry of a bounded cache, and evict the oldest entry if it is full."""
    values.pop(key, None)
    values[key] = value
    if len(values) > REMEMBERED_MAX:
        del values[next(iter(values))]


@handler("lease.take", right="work", policy=UNLIMITED, idempotent=True)
async def take(request: model.TakeLeases, context: Context, leases: PathLeases) -> model.LeaseAnswer:
    """Lease files to the calling session before it changes them. `hook.pre_tool` does this for agents."""
    return context.record_change(await leases.take(request, context))


@handler("lease.list", right="read", changes=False)
async def list_(request: model.ListLeases, context: Context, leases: PathLeases) -> model.LeaseList:
    """List the files that agent sessions are changing, by repository and path."""
    matching = await leases.find(request.path, request.limit, context, for_all=request.all_workspaces)
    return model.LeaseList([_describe(*lease) for lease in matching])


@handler("lease.release", right="person")
async def release(
    request: model.ReleaseLeases, context: Context, leases: PathLeases, store: LeaseStore
) -> model.ReleasedLeases:
    """Let other sessions change a file, although its holder has not finished. A member releases only their own."""
    matching = await leases.find(request.path, model.LISTED_MAX, context)
    if not matching:  # the path can be one of another machine
        listed = await leases.find(path=None, limit=model.LISTED_MAX, context=context)
        matching = [lease for lease in listed if lease.held.location.path == request.path]
    allowed = [lease for lease in matching if context.identity.may_change(member_of(lease.held.holder))]
    if matching and not allowed:
        raise Unauthorized(f"{matching[0].held.holder} is another user's agent; ask them or an operator")
    if allowed:  # all are in one workspace
        origin = replace(context.origin(), workspace=allowed[0].workspace)
        context.record_change(await store.release(origin, [lease.held for lease in allowed]))
    return model.ReleasedLeases([_describe(*lease) for lease in allowed])


@handler("lease.hand_over", right="work", policy=UNLIMITED)
async def hand_over(
    request: model.ReleaseLeases, context: Context, leases: PathLeases, store: LeaseStore
) -> model.ReleasedLeases:
    """Let other sessions change one file of the calling session. Agents use `handOver` of `session.comment_task`."""
    session = context.metadata.instance_id.partition(".")[0]
    matching = await leases.find(request.path, model.LISTED_MAX, context)
    held_by_caller = [
        lease
        for lease in matching
        if _name_for_reader(lease.held.holder, lease.workspace, context.workspace) == session
    ]
    if held_by_caller:  # all are in one workspace
        origin = _origin_in(held_by_caller[0].workspace, context)
        context.record_change(await store.release(origin, [lease.held for lease in held_by_caller], "handed over"))
    return model.ReleasedLeases([_describe(*lease) for lease in held_by_caller])


@handler("lease.report_turn", right="work", policy=UNLIMITED, idempotent=True)
async def report_turn(request: model.ReportTurn, context: Context, leases: PathLeases) -> model.TurnAdvice:
    """Report the start or the end of a turn of the calling session. The hooks do this for agents.

    A session without a task loses its files when its turn, its subagents and its background commands have ended.
    """
    if not context.metadata.instance_id:
        return model.TurnAdvice(advice="")
    return model.TurnAdvice(context.record_change(await leases.report_turn(request, context)))


@handler("hook.file_changed", right="work", transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def file_changed(
    request: model.FileChanged, context: Context, store: LeaseStore, checkouts: CheckoutFinder
) -> HookProcessed:
    """Report to a session that a file on which it works was changed, but not by its tool calls."""
    (file,) = await checkouts.locate_files([request.path], context.caller.host)
    context.record_change(await store.report_change(context.origin(request.instance_id or ""), file))
    return HookProcessed(processed=True)


def _describe(workspace: str, age_ms: int, held: HeldFile) -> model.PathLease:
    """Convert a lease for a reply. A holder such as `claude-1 in shop` is listed under its own workspace."""
    session, _, home = held.holder.partition(IN_WORKSPACE)
    return model.PathLease(
        workspace=home or workspace,
        path=held.location.path,
        checkout=held.location.checkout,
        instance_id=session,
        since_ms=age_ms,
        task=SessionTask(f"t-{held.task}", read_text_start(held.task_text)) if held.task else UNSET,
    )


COMMANDS = (take, list_, release, hand_over, report_turn, file_changed)

EXAMPLES = {
    "lease.take": CommandDocs(
        (Example("a call that changes no file", {"files": []}, {"denial": "", "warnings": [], "others": []}),)
    ),
    "lease.report_turn": CommandDocs((Example("the end of a turn", {"step": "stop"}, {"advice": ""}),)),
    "lease.hand_over": CommandDocs((Example("a file that it does not have", {"path": "a.py"}, {"released": []}),)),
    "lease.list": CommandDocs((Example("no agent is changing a file", {}, {"leases": []}),)),
    "hook.file_changed": CommandDocs(
        (Example("a file that no agent has", {"path": "/srv/shop/README.md"}, {"processed": True}),)
    ),
    "lease.release": CommandDocs(
        (Example("a file that no agent is changing", {"path": "src/auth.py"}, {"released": []}),)
    ),
}
