"""Makes all servers of a store use one engine for the leader, locks, votes and shared state: the store, or one etcd."""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.store.connection import Connection

CHOOSE = LuaScript(__package__, "consensus")
BEGIN = LuaScript(__package__, "etcd_begin")
APPEND = LuaScript(__package__, "etcd_append")
SCRIPTS = (CHOOSE, BEGIN, APPEND)


@dataclass(slots=True)
class ConsensusEngine:
    """The consensus engine of this server, which must be the same as the one saved in the store.

    `reserve` is None if the engine is the store itself. Otherwise it takes the store's id, reserves etcd for that
    store, and returns a name for the etcd. `problem` returns the engine's current error for the health check, or ''.
    """

    connection: Connection
    server: str
    reserve: Callable[[str], Awaitable[str]] | None = None
    problem: Callable[[], str] = str
    _name: str = "store"
    _store_id: str = ""

    async def start(self, *, may_switch: bool) -> None:
        """Save the engine in the store. With `may_switch`, it replaces another one if no other server runs.

        Raises:
            ClaudeBenchError: the store has another engine, or etcd does not reply or belongs to another store.
        """
        if self.reserve:
            _, store_id = await self._choose(engine="", offered_id=secrets.token_hex(8), may_switch=False)
            self._name = await self.reserve(store_id)
            self._store_id = store_id
        await self.check(may_switch=may_switch)

    async def check(self, *, may_switch: bool = False) -> None:
        """Raise `SettingsError` if the store has another engine. If it has none, save this server's engine."""
        saved, _ = await self._choose(self._name, self._store_id, may_switch=may_switch)
        if saved != self._name:
            raise SettingsError(
                f"the servers of this store use --consensus {saved}, but this one uses {self._name}; give all the same "
                "value. To change it, stop all servers, wait 5 s, and start them with the new one, which can be `store`"
            )

    async def _choose(self, engine: str, offered_id: str, *, may_switch: bool) -> tuple[str, str]:
        """Offer an engine and an id to the store, and return the ones that it has afterwards. '' offers nothing."""
        # The empty argument is `given_ms`, and selects the store's clock.
        saved_engine, store_id = await self.connection.run(
            CHOOSE, NO_WORKSPACE, "", self.server, engine, int(may_switch), offered_id
        )
        return saved_engine.decode(), store_id.decode()
