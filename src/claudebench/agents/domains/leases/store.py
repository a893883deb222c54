"""Calls the Lua scripts of path leases."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.domains.leases.model import LEASED_MAX
from claudebench.agents.repository.checkouts import FileLocation
from claudebench.base.identity import IN_WORKSPACE
from claudebench.core.rpc.context import Change
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from claudebench.agents.domains.leases.model import ReportTurn
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

TAKE = LuaScript(__package__, "take", is_confirmed=False, is_routine=True)
LIST = LuaScript(__package__, "list")
CHANGED = LuaScript(__package__, "changed", is_confirmed=False, is_routine=True)
BELOW = LuaScript(__package__, "below")
RELEASE = LuaScript(__package__, "release", is_confirmed=False)
LEAVE = LuaScript(__package__, "leave", is_confirmed=False)
IS_REGISTERED = LuaScript(__package__, "is_registered")
TURN = LuaScript(__package__, "turn", is_confirmed=False)
AUTHORS = LuaScript(__package__, "authors")
SCRIPTS = (TAKE, LIST, BELOW, RELEASE, CHANGED, LEAVE, IS_REGISTERED, TURN, AUTHORS)
_encode = msgspec.json.Encoder().encode


class HeldFile(NamedTuple):
    """A file that a session has leased. `task` is 0 if the session works on none; its text can be cut off.

    `holder` is the session, or `session in workspace` if it belongs to another workspace than the lease.
    """

    location: FileLocation
    holder: str
    since_ms: int
    task: int
    task_text: bytes


class AuthoredFile(NamedTuple):
    """A file that a session has or had leased."""

    location: FileLocation
    author: str
    began_ago_ms: int
    ended_ago_ms: int


Deadlock = tuple[tuple[str, FileLocation], ...]
"""Sessions, each with a file that the one before it waits for. The first has to hand its file over to the last."""


class TakenLeases(NamedTuple):
    """The result of a request for leases. With `denied`, none was taken.

    Args:
        unleased: how many files are not leased because of a limit.
        others: the other active sessions in the watched checkouts.
        denied: the requested files that other sessions have.
        elsewhere: the same files, as other sessions have them in other checkouts.
        deadlock: the sessions that wait for each other, if the denied session is one of them.
    """

    unleased: int
    others: list[str]
    denied: list[HeldFile]
    elsewhere: list[HeldFile]
    deadlock: Deadlock = ()


@dataclass(frozen=True, slots=True)
class LeaseStore:
    """The path leases of all workspaces."""

    connection: Connection
    given_ms: Callable[[], str]  # replaces the store's clock in tests; returns '' in production

    async def take(
        self,
        origin: Origin,
        files: Sequence[FileLocation],
        only_checked: Sequence[FileLocation],
        workplace: tuple[str, str],
        watched: Iterable[str],
        *,
        waits: bool = True,
    ) -> Change[TakenLeases]:
        """Lease files to the session of the actor, all or none. An actor that is not a session gets nothing.

        Args:
            origin: the session or its subagent as actor.
            files: the files that it will change. The first `LEASED_MAX` are leased.
            only_checked: further files that no other session may have.
            workplace: the repository and the checkout in which the session works.
            watched: checkouts and repositories whose active sessions are returned.
            waits: whether the session then waits for the files that another one has.
        """
        keys = [file.key for file in (*files, *only_checked)]
        position, *taken = await self.connection.change(
            TAKE, origin, _encode(keys), min(len(files), LEASED_MAX), *workplace, _encode(list(watched)), int(waits)
        )
        if not taken:  # the session is not registered
            return Change(position="", result=TakenLeases(unleased=0, others=[], denied=[], elsewhere=[]))
        unleased, others, denied, elsewhere, *deadlock = taken
        names = list(dict.fromkeys(map(bytes.decode, others)))
        leases = TakenLeases(
            unleased=unleased,
            others=names,
            denied=[_held_file(*row) for row in denied],
            elsewhere=[_held_file(*row) for row in elsewhere],
            deadlock=_deadlock(deadlock[0]) if deadlock else (),
        )
        return Change(position.decode(), leases)

    async def find_below(self, origin: Origin, directory: str, limit: int) -> list[tuple[FileLocation, str]]:
        """Return files that other sessions than the actor have leased in a directory, each with its holder.

        `directory` is a `FileLocation.absolute`.
        """
        rows = await self.connection.run(BELOW, origin.workspace, self.given_ms(), origin.actor, directory, limit)
        return [(FileLocation.from_key(key), holder.decode()) for key, holder in rows]

    async def find_authors(self, origin: Origin, prefix: str) -> list[AuthoredFile]:
        """Return the leases, also ended ones, of other sessions than the actor whose `absolute` path has a prefix."""
        rows = await self.connection.run(AUTHORS, origin.workspace, self.given_ms(), origin.actor, prefix)
        return [AuthoredFile(FileLocation.from_key(key), name.decode(), *ages) for key, name, *ages in rows]

    async def report_turn(self, origin: Origin, report: ReportTurn) -> Change[tuple[bool, Deadlock]]:
        """Return whether the session of the actor is idle now, and a deadlock that it has to end before it stops."""
        background = "" if report.background_tasks is None else report.background_tasks
        position, is_idle, rows = await self.connection.change(
            TURN, origin, report.step, report.turn_id or "", background
        )
        return Change(position.decode(), (bool(is_idle), _deadlock(rows)))

    async def list(self, workspace: str, path: str, limit: int) -> tuple[int, list[HeldFile]]:
        """Return the time of the store, and the leases in a workspace by repository and path.

        With a `path`, only the leases of files with this path in their checkout are returned.
        """
        now_ms, *rows = await self.connection.run(LIST, workspace, self.given_ms(), path, limit)
        return now_ms, sorted(_held_file(*row) for row in rows)

    async def report_change(self, origin: Origin, file: FileLocation) -> Change[None]:
        """Report to the session of the actor that somebody else has changed a file, if it has leased the file."""
        (position,) = await self.connection.change(CHANGED, origin, file.key)
        return Change(position.decode(), result=None)

    async def release(self, origin: Origin, held: Iterable[HeldFile], reason: str = "released") -> Change[int]:
        """End leases, and return how many had not ended before."""
        leases = [(file.holder, file.location.key) for file in held]
        position, released = await self.connection.change(RELEASE, origin, _encode(leases), reason)
        return Change(position.decode(), released)

    async def leave(self, origin: Origin, session: str, reason: str = "session ended") -> None:
        """Release all files that a session of another workspace has leased here."""
        await self.connection.change(LEAVE, origin, session, reason)

    async def is_registered(self, session: str) -> bool:
        """Return whether the `session in workspace` has not ended."""
        instance, _, workspace = session.partition(IN_WORKSPACE)
        return bool(await self.connection.run(IS_REGISTERED, workspace, instance))


def _deadlock(rows: Iterable[tuple[bytes, bytes]]) -> Deadlock:
    return tuple((session.decode(), FileLocation.from_key(key)) for session, key in rows)


def _held_file(key: bytes, holder: bytes, since_ms: int, task: int, text: bytes) -> HeldFile:
    return HeldFile(FileLocation.from_key(key), holder.decode(), since_ms, task, text)
