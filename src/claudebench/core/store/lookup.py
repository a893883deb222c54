"""Values that belong to no workspace, such as the workspace of a session. Unused ones expire."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.errors import Conflict

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

LOOKUP = LuaScript(__package__, "lookup")
NEXT_NUMBER = LuaScript(__package__, "next_number")
SCRIPTS = (LOOKUP, NEXT_NUMBER)
NUMBERS_MAX = 100  # how many numbers are tried, since a worker may have registered under the resulting name


async def change_with_number(
    connection: Connection, counter: str, script: LuaScript, origin: Origin, *rest: Any
) -> Any:
    """Run a script that may create a name such as `q-7`, whose number is its last argument and unique in the store.

    The counter is in another cluster slot than the workspace. So the script first runs without a number, and refuses if
    it needs one. The sessions of `claudebench doctor` count apart, so that the user's first agent has number 1.
    """
    if origin.workspace == CHECK_WORKSPACE:
        counter = f"check {counter}"
    number = ""
    for _ in range(NUMBERS_MAX):
        try:
            return await connection.change(script, origin, *rest, number)
        except Conflict as error:
            if "above" not in error.data:
                raise
            number = await connection.run(NEXT_NUMBER, NO_WORKSPACE, counter, str(error.data["above"]))
            if counter == "question":
                await connection.witness.reserve(NO_WORKSPACE, number)
    return await connection.change(script, origin, *rest, number)


@dataclass(frozen=True, slots=True)
class Lookup:
    """A table of expiring values by name, which all workspaces share."""

    connection: Connection
    given_ms: Callable[[], str]

    async def find(self, name: str) -> bytes:
        """Return a value, or b'' if there is none."""
        return await self._run(name, value=b"", kept_ms=0)

    async def set_default(self, name: str, value: bytes, kept_ms: int) -> bytes:
        """Return the value of a name. If it has none, it gets `value`."""
        return await self._run(name, value, kept_ms)

    async def set(self, name: str, value: bytes, kept_ms: int) -> None:
        """Replace the value of a name."""
        await self._run(name, value, kept_ms, replaces=1)

    async def _run(self, name: str, value: bytes, kept_ms: int, replaces: int = 0) -> bytes:
        stored: bytes = await self.connection.run(LOOKUP, NO_WORKSPACE, self.given_ms(), name, value, kept_ms, replaces)
        return stored
