"""The workspaces of the store, and which of them are active.

A workspace is active for ten seconds after a change by any server, and as long as it has instances or leases.
Background loops visit the active workspaces, and a few idle ones in turn (`Rotation`), so that a round costs the same
for any number of idle workspaces.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Annotated, Any

from msgspec import Meta

from claudebench.base.machine.workspace import expand_workspace, is_workspace, without_hash
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.errors import ClaudeBenchError, NotFound, nearest

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.base.identity import Identity
    from claudebench.core.store.connection import Connection

ADD = LuaScript(__package__, "workspaces")
CHANGED = LuaScript(__package__, "changed_workspaces")
SCRIPTS = (ADD, CHANGED)
REFRESH_EVERY_S = 30.0
ACTIVE_S = 10.0
LOAD_WITHIN_S = 0.25  # a hook may be waiting
IDLE_PER_S = 10
WORKSPACES_MAX = 50
"""A command for all workspaces reads at most this many: those that changed last."""
AllWorkspaces = Annotated[bool, Meta(description=f"Include the {WORKSPACES_MAX} workspaces that changed last")]
"""The parameter of a command that can read several workspaces, see `Workspaces.select`."""
CHECK_WORKSPACE = "setup-check"
"""The workspace of the sessions with which `claudebench init` and `doctor` test the guard. Overviews leave it out."""


@dataclass(slots=True)
class Workspaces:
    """The workspaces in which anything was ever changed, as known to this server.

    `on_foreign_change` is called with each workspace that another server has changed. `default` always exists.
    """

    connection: Connection
    default: str = "default"
    on_foreign_change: Callable[[str], object] = str
    _known: dict[str, float] = field(default_factory=dict)  # when each was last seen active
    _active_until_s: dict[str, float] = field(default_factory=dict)
    _unsaved: set[str] = field(default_factory=set)  # workspaces whose announcement the store has not acknowledged
    _refresh_at_s: float = 0.0  # when all names are loaded next; 0 until they were loaded once
    _newest_change: int | str = ""  # the number of the last announced change that `refresh` has read

    def add(self, name: str) -> None:
        """Mark a workspace as changed, and announce this to other servers before any later call."""
        now_s = monotonic()
        if self._active_until_s.get(name, 0.0) > now_s + ACTIVE_S / 2:
            return  # a change was announced recently
        self._active_until_s[name] = now_s + ACTIVE_S
        self._known[name] = now_s + ACTIVE_S
        self._unsaved.add(name)
        with suppress(ClaudeBenchError):
            self.connection.run(ADD, NO_WORKSPACE, name).add_done_callback(partial(self._on_saved, name))

    def active(self) -> list[str]:
        return list(self._active_until_s)

    def active_since(self, time_s: float) -> list[str]:
        """Return the workspaces that are or were active after `time_s`, for loops whose rounds can be far apart."""
        return [name for name, last_s in self._known.items() if last_s >= time_s or name in self._active_until_s]

    @property
    def is_loaded(self) -> bool:
        """Whether the names of all workspaces were read from the store."""
        return self._refresh_at_s > 0

    def known(self) -> list[str]:
        """Return all workspaces, idle ones included, for the server itself. Replies use `visible_to`."""
        return list(self._known)

    def visible_to(self, who: Identity) -> list[str]:
        """Return all workspaces that a caller may use."""
        return list(who.workspaces or self._known)

    def is_known(self, name: str) -> bool:
        """Return whether this is the full name of a workspace, so that it needs neither `load` nor `expand`."""
        return name == self.default or (name in self._known and name != NO_WORKSPACE)

    def expand(self, name: str) -> str:
        """Return the full name of a workspace that may be given without its hash suffix. Call `load` first."""
        return name if name == self.default else expand_workspace(name, self._known)

    async def load(self, name: str) -> None:
        """Refresh the known workspaces if `name` may be the short form of one. Errors and timeouts are ignored."""
        if self.is_known(name):
            return
        if is_workspace(name) and without_hash(name) == name:
            with suppress(TimeoutError, ClaudeBenchError):
                async with asyncio.timeout(LOAD_WITHIN_S):
                    await self.refresh()

    async def find(self, name: str, who: Identity, consequence: str = "") -> str:
        """Return the full name of a workspace that exists for a caller. `consequence` ends the message if it does not.

        Raises:
            NotFound: there is none. Otherwise a typing error would silently list nothing, or halt no agent.
            Conflict: several workspaces differ in their hash only.
        """
        if name not in self._known:
            await self.refresh()
        if name == self.default and who.may_use(name):
            return name
        names = self.visible_to(who)
        full_name = expand_workspace(name, names)
        if full_name in names:
            return full_name
        similar = nearest(name, {*names, *map(without_hash, names)})
        raise NotFound(f"there is no workspace {name!r}{consequence}", nearest=similar, about="workspace")

    async def select(self, who: Identity, workspace: str, *, all_workspaces: bool) -> list[str]:
        """Return the workspace of a call, or with `all_workspaces` those that changed last."""
        return await self.recently_changed(who) if all_workspaces else [workspace]

    async def recently_changed(self, who: Identity, limit: int = WORKSPACES_MAX) -> list[str]:
        """Return the workspaces of a caller that any server changed last, newest first."""
        key = prefix(NO_WORKSPACE) + KEYS["changes"].tail
        if who.workspaces:
            scores = await self.connection.command("ZMSCORE", key, *who.workspaces)
            changes = [(float(score), name) for score, name in zip(scores, who.workspaces, strict=True) if score]
            names = [name for _, name in sorted(changes, reverse=True)]
        else:
            names = [name.decode() for name in await self.connection.command("ZREVRANGE", key, 0, limit)]
        return [name for name in names if name != CHECK_WORKSPACE][:limit]

    def mark_in_use(self, name: str) -> None:
        """Keep a workspace active that has instances or leases."""
        self._active_until_s.setdefault(name, 0.0)

    def mark_idle(self, name: str) -> None:
        """End the active state of a workspace without instances and leases, unless it was changed recently."""
        now_s = monotonic()
        if name in self._active_until_s and self._active_until_s[name] <= now_s:
            del self._active_until_s[name]
            self._known[name] = now_s

    async def refresh(self) -> None:
        """Read which workspaces other servers have changed. Every 30 s, also save and load the names of all."""
        newest, *changed = await self.connection.run(CHANGED, NO_WORKSPACE, self._newest_change)
        self._newest_change = newest
        for encoded_name in changed:
            name = encoded_name.decode()
            until_s = monotonic() + ACTIVE_S
            self._active_until_s[name] = until_s
            self._known[name] = until_s
            self.on_foreign_change(name)
        self.connection.idle.rotation_s = len(self._known) / IDLE_PER_S
        if monotonic() < self._refresh_at_s:
            return
        for name in list(self._unsaved):
            await self.connection.run(ADD, NO_WORKSPACE, name)
            self._unsaved.discard(name)
        # Without a name, the script only lists the workspaces.
        stored = [name.decode() for name in await self.connection.run(ADD, NO_WORKSPACE, "")]
        self._known = dict.fromkeys(stored, 0.0) | self._known
        if not self._refresh_at_s:  # any of them may have instances
            for name in stored:
                self.mark_in_use(name)
        self._refresh_at_s = monotonic() + REFRESH_EVERY_S

    def _on_saved(self, name: str, reply: asyncio.Future[Any]) -> None:
        """Mark a workspace as saved if the store acknowledged it. Otherwise `refresh` announces it again."""
        if not reply.cancelled() and reply.exception() is None:
            self._unsaved.discard(name)


@dataclass(slots=True)
class Rotation:
    """A callable that selects a loop's next workspaces: all active ones, and `IDLE_PER_S` idle ones a second."""

    workspaces: Workspaces
    _idle: deque[str] = field(default_factory=deque)
    _last_round_s: float = field(default_factory=monotonic)

    def __call__(self) -> list[str]:
        """Return the workspaces for this round: all active ones, and the next few known ones in rotation."""
        if not self._idle:
            self._idle.extend(self.workspaces.known())
        count = min(int((monotonic() - self._last_round_s) * IDLE_PER_S), len(self._idle))
        if not self.workspaces.connection.idle.is_idle:  # else the rounds are too rare for a limit
            count = min(count, IDLE_PER_S)
        if count:
            self._last_round_s = monotonic()
        idle = [self._idle.popleft() for _ in range(count)]
        return list(dict.fromkeys((*self.workspaces.active(), *idle)))
