"""The store of an app: a class that declares keys and events, and runs the app's Lua scripts."""

from __future__ import annotations

import re
import sys
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from claudebench.core.domains.apps.lua_check import AppLuaScope, read_script
from claudebench.core.log.event import EventType
from claudebench.core.store.keys import Key
from claudebench.core.store.resp import unexpected_reply
from claudebench.core.store.script import LuaScript, ScriptError
from claudebench.errors import Unavailable, nearest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterator, Mapping
    from importlib.resources.abc import Traversable

    from claudebench.core.delivery.subscription import Delivery
    from claudebench.core.rpc.context import Context
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.resp import Argument

APP_NAME = re.compile(r"[a-z][a-z0-9_]{0,39}\Z")
SCRIPTS_MAX = 200
# The first ARGV of a script that `AppStore.effect` can run.
EFFECT_ARGUMENTS = ("given_ms", "actor", "meta", "group", "partition", "holder", "fence", "position")
_KEY_NAME = re.compile(r"[a-z][a-z0-9_]*\Z")
_EVENT_NAME = re.compile(r"(?:\.[a-z][a-z0-9_]*)+\Z")
_TAIL = re.compile(r"(?:[A-Za-z0-9_.:-]|{[a-z][a-z0-9_]*})+\Z")


class AppStore:
    """The state of an app: its keys, its events, and one method for each Lua script in `scripts/`.

    Subclass it and set `app`, `keys` and `events`. A handler with a parameter of this class receives the instance.
    """

    app: ClassVar[str] = ""
    keys: ClassVar[tuple[Key, ...]] = ()
    events: ClassVar[tuple[EventType, ...]] = ()

    def __init__(self, connection: Connection, scripts: Mapping[str, LuaScript]) -> None:
        """Create the store; the server does this. `scripts` maps file names without `.lua` to scripts."""
        self._connection = connection
        self._scripts = scripts

    async def change(self, script: str, context: Context, *arguments: Argument) -> list[Any]:
        """Run a script that writes, and return its reply without the position.

        Its ARGV begin with `given_ms actor meta` and it returns `{position, ...}`.

        Raises:
            ClaudeBenchError: the script called `refuse`, or the store is unavailable.
            TypeError: there is no such script, or it has another signature.
        """
        lua = self._find(script)
        if not lua.changes:
            raise TypeError(f"{lua.title} only reads; call `run`, or let its ARGV begin with given_ms actor meta")
        reply = await _await_reply(self._connection.change(lua, context.origin(), *arguments))
        result = _reply_result(lua, reply)
        context.position = reply[0].decode() or context.position
        context.has_changed = True
        return result

    async def effect(self, script: str, delivery: Delivery, *arguments: Argument) -> list[Any]:
        """Run a script that handles an event, and mark the event as processed in the same atomic step.

        Its ARGV begin with `given_ms actor meta group partition holder fence position`, and it returns
        `{position, ...}`. The result is the reply without the position.

        Raises:
            Stale: another process has taken over the partition and will handle the event.
            ClaudeBenchError: the script called `refuse`, or the store is unavailable.
            TypeError: there is no such script, it has another signature, or the delivery has no partition lease.
        """
        lua = self._find(script)
        if tuple(lua.argv[: len(EFFECT_ARGUMENTS)]) != EFFECT_ARGUMENTS:
            raise TypeError(
                f"{lua.title} cannot be run with `effect`: ARGV must begin with {' '.join(EFFECT_ARGUMENTS)}"
            )
        if delivery.lease is None:
            raise TypeError(f"{lua.title} needs a partition lease, which at-most-once delivery does not have")
        reply = self._connection.change(lua, delivery.origin, *delivery.lease.arguments, *arguments)
        return _reply_result(lua, await _await_reply(reply))

    async def run(self, script: str, context: Context, *arguments: Argument) -> Any:
        """Run a script that only reads, and return its reply: bytes, integers or lists of them.

        Raises:
            ClaudeBenchError: the script called `refuse`, or the store is unavailable.
            TypeError: there is no such script, or it writes.
        """
        lua = self._find(script)
        if lua.changes:
            raise TypeError(f"{lua.title} writes; call `change`")
        return await _await_reply(self._connection.run(lua, context.workspace, *arguments))

    def _find(self, script: str) -> LuaScript:
        if script not in self._scripts:
            near = nearest(script, self._scripts)
            raise TypeError(f"{self.app} has no script {script!r}" + (f"; did you mean {near!r}?" if near else ""))
        return self._scripts[script]


def _reply_result(script: LuaScript, reply: Any) -> list[Any]:
    """Check that a writing script's reply begins with a log position, and return the rest."""
    if not isinstance(reply, list) or not reply or not isinstance(reply[0], bytes):
        raise TypeError(f"{script.title} must return {{position, ...}}, not {reply!r:.100}")
    return reply[1:]


async def _await_reply(reply: Awaitable[Any]) -> Any:
    """Await a script's reply. Report a key of the wrong type as a bug instead of an unavailable store."""
    try:
        return await reply
    except Unavailable as error:
        # In ClaudeBench's own scripts a key of the wrong type means another store format. In an app it is a bug.
        if error.data.get("reason") == "format" and error.outcome == "unknown":
            raise unexpected_reply(error.message) from error
        raise


def app_key_prefix(app: str) -> str:
    """Return the part of a key between the workspace and the tail that the app declares."""
    return f"x:{app}:"


def load_scripts(store: type[AppStore]) -> dict[str, LuaScript]:
    """Read and check the scripts of an app.

    Raises:
        ScriptError: the store class or one of its scripts is invalid.
    """
    scope = _lua_scope(store)
    scripts = {
        name: LuaScript.from_source(f"x.{store.app}", read_script(name, text, scope))
        for name, text in _lua_files(_scripts_folder(store.__module__))
    }
    if len(scripts) > SCRIPTS_MAX:
        raise ScriptError(f"{store.app} has {len(scripts)} scripts; the limit is {SCRIPTS_MAX}")
    return scripts


def _lua_scope(store: type[AppStore]) -> AppLuaScope:
    """Validate a store class, and return the keys and events that its scripts may use."""
    if not APP_NAME.match(store.app):
        raise ScriptError(f"app = {store.app!r} must be a name of at most 40 letters, digits and _, such as 'notes'")
    if not isinstance(store.keys, (tuple, list)) or not isinstance(store.events, (tuple, list)):
        raise ScriptError("keys and events must be tuples; write a single element as (Key(...),)")
    for key in store.keys:
        if not isinstance(key, Key) or not _KEY_NAME.match(key.name) or not _TAIL.match(key.tail):
            raise ScriptError(f"{key!r} must be a Key whose tail has only letters, digits, _.:- and {{parts}}")
    for event in store.events:
        if not isinstance(event, EventType) or not _EVENT_NAME.match(event.name.removeprefix(f"x.{store.app}")):
            raise ScriptError(f"{event!r} must be an EventType whose name is 'x.{store.app}.<fact>'")
    keys = {key.name: Key(key.name, app_key_prefix(store.app) + key.tail, key.type, key.meaning) for key in store.keys}
    if len(keys) != len(store.keys):
        raise ScriptError("two keys have the same name")
    return AppLuaScope(store.app, keys, frozenset(event.name for event in store.events))


def _scripts_folder(module: str) -> Traversable:
    """Return the `scripts` folder beside a module, which may be in a package or a single file."""
    package = sys.modules[module].__package__
    if package:
        return files(package) / "scripts"
    return Path(sys.modules[module].__file__ or ".").parent / "scripts"


def _lua_files(folder: Traversable) -> Iterator[tuple[str, str]]:
    """Yield the name, without `.lua`, and the text of each script in a folder."""
    if not folder.is_dir():
        return
    for file in sorted(folder.iterdir(), key=lambda file: file.name):
        if file.name.endswith(".lua"):
            try:
                yield file.name.removesuffix(".lua"), file.read_text(encoding="utf-8")
            except (OSError, UnicodeDecodeError) as error:
                raise ScriptError(f"{file.name} cannot be read: {error}") from None
