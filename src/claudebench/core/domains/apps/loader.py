"""Loads apps from the modules and files named at start, and from the entry points of installed distributions.

The working directory is never added to `sys.path`: it may contain a module with the name of an installed one.
Importing a module registers nothing: the loader collects the declared values of each module.
"""

from __future__ import annotations

import inspect
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from importlib import import_module
from importlib.metadata import entry_points
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.settings import is_path
from claudebench.core.delivery.subscription import find_declaration
from claudebench.core.domains.apps.runner import isolate_command
from claudebench.core.domains.apps.store import APP_NAME, AppStore, load_scripts
from claudebench.core.domains.apps.subscribers import Subscriber, read_subscriber
from claudebench.core.rpc.command import CommandSpec
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.tool_schema import input_schema
from claudebench.core.store.script import LuaScript, ScriptError
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator
    from importlib.metadata import EntryPoint

    from claudebench.core.log.event import EventType
    from claudebench.core.store.connection import Connection

ENTRY_POINT_GROUP = "claudebench.handlers"
COMMANDS_MAX = 1_000
SUBSCRIBERS_MAX = 24
# The first segments of the HTTP paths of the server: a command is also served at /<app>/<verb>.
RESERVED_PATHS = frozenset({"events", "health", "hooks", "mcp", "metrics", "rpc", "w", "ws", "x"})
APP_PREFIX = "x."


class AppExport(NamedTuple):
    """A declared command, hook, subscriber or store, and the module or entry point it came from."""

    value: Any
    source: str


@dataclass(slots=True)
class LoadedApps:
    """Everything that the server's apps declare. `scripts` has each store class's Lua scripts by name."""

    commands: list[CommandSpec] = field(default_factory=list)
    hooks: list[Callable[..., Any]] = field(default_factory=list)
    subscribers: list[Subscriber] = field(default_factory=list)
    scripts: dict[type[AppStore], dict[str, LuaScript]] = field(default_factory=dict)

    @property
    def events(self) -> list[EventType]:
        return [event for store in self.scripts for event in store.events]

    def stores(self, connection: Connection) -> dict[type, AppStore]:
        """Create an instance of each app's store class."""
        return {store: _create_store(store, connection, scripts) for store, scripts in self.scripts.items()}

    def all_scripts(self) -> list[LuaScript]:
        return [script for scripts in self.scripts.values() for script in scripts.values()]


def _create_store(store: type[AppStore], connection: Connection, scripts: dict[str, LuaScript]) -> AppStore:
    try:
        return store(connection, scripts)
    except Exception as error:
        raise SettingsError(f"{_store_name(store)} cannot be created: {type(error).__name__}: {error}") from error


def load_apps(names: str, reserved: Collection[str], is_hook: Callable[[object], bool]) -> LoadedApps:
    """Load the apps in `names`, separated by commas, and the apps of all entry points.

    A name is an installed module, or the path of a Python file or package. `reserved` holds the names of the
    server's own commands.

    Raises:
        SettingsError: an app is invalid; the message begins with its module or entry point.
    """
    apps = LoadedApps()
    sources: dict[str, str] = {}
    for value, source in _unique_exports(_find_exports(names, is_hook)):
        if isinstance(value, CommandSpec):
            _add_command(apps, value, source, sources, reserved)
        elif isinstance(value, type):
            _add_store(apps, value, source)
        elif find_declaration(value):
            _add_subscriber(apps, read_subscriber(value, source))
        else:
            apps.hooks.append(value)
    return apps


def _unique_exports(exports: Iterable[AppExport]) -> Iterator[AppExport]:
    """Yield each exported object once, with the first source that has it."""
    seen = set()  # an entry point may name a module that `--app` names too
    for export in exports:
        if id(export.value) not in seen:
            seen.add(id(export.value))
            yield export


def _find_exports(names: str, is_hook: Callable[[object], bool]) -> Iterator[AppExport]:
    """Import the comma-separated apps in `names`, then all entry points, and yield what they declare."""
    for name in filter(None, map(str.strip, names.split(","))):
        source = f"--app {name}"
        module_name = _add_package(Path(name).resolve(), source) if is_path(name) else name
        _check_module(module_name, source)
        module = _import(lambda name=module_name: import_module(name), source)  # type: ignore[misc]
        yield from _exports_of(module, source, is_hook)
    for entry_point in sorted(entry_points(group=ENTRY_POINT_GROUP), key=lambda entry_point: entry_point.name):
        source = _describe_entry_point(entry_point)
        yield from _exports_of(_import(entry_point.load, source), source, is_hook)


def _add_package(path: Path, source: str) -> str:
    """Make the top-level package of a file or package importable, and return the module name of `path`."""
    if not path.exists() or not (path.suffix == ".py" or (path / "__init__.py").is_file()):
        raise SettingsError(f"{source}: this is not a Python file or package; use a path such as ./notes/handlers.py")
    # Climb to the outermost package, and collect the parts of the dotted module name.
    top = path
    parts = [path.stem]
    while (top.parent / "__init__.py").is_file():
        top = top.parent
        parts.insert(0, top.name)
    file = top / "__init__.py" if top.is_dir() else top
    _check_module(parts[0], source)
    # Load the package from its file, unless Python already finds this very file under that name.
    installed = find_spec(parts[0])
    if installed is None:
        _import(lambda: _load_file(parts[0], file), source)
    elif Path(installed.origin or "").resolve() != file:
        raise SettingsError(
            f"{source}: another module {parts[0]!r} is installed, {installed.origin}; uninstall it or rename yours"
        )
    return ".".join(parts)


def _load_file(name: str, file: Path) -> None:
    """Import a top-level module or package from its file."""
    spec = spec_from_file_location(name, file)
    assert spec
    assert spec.loader
    module = module_from_spec(spec)
    sys.modules[name] = module
    spec.loader.exec_module(module)


def _check_module(name: str, source: str) -> None:
    if not all(part.isidentifier() for part in name.split(".")):
        raise SettingsError(f"{source}: {name!r} is not a module name; use letters, digits and _, such as my_notes")


def _describe_entry_point(entry_point: EntryPoint) -> str:
    distribution = (
        f"{entry_point.dist.name} {entry_point.dist.version}" if entry_point.dist else "an installed distribution"
    )
    return f"{distribution} (entry point {entry_point.name} = {entry_point.value})"


def _import(load: Callable[[], Any], source: str) -> Any:
    """Call `load`, and convert any failure to a SettingsError that names the app."""
    try:
        return load()
    except (Exception, SystemExit) as error:
        reason = f"{type(error).__name__}: {error}".rstrip(": ")
        if isinstance(error, ModuleNotFoundError):
            reason += "; install it, or give the path of a file: --app ./notes/handlers.py"
        elif "relative import" in reason:
            reason += "; create an empty __init__.py next to the file"
        raise SettingsError(f"{source}: cannot be imported: {reason}") from error


def _exports_of(target: Any, source: str, is_hook: Callable[[object], bool]) -> Iterator[AppExport]:
    """Yield the exports of a module, of one declared value, or of a list of declared values."""
    if isinstance(target, ModuleType):
        values = [
            value for value in vars(target).values() if _is_declared(value, is_hook) and _is_defined_in(target, value)
        ]
        if all(isinstance(value, type) for value in values):  # there are only store classes, or nothing
            raise SettingsError(f"{source}: declares nothing with @handler, @hook or @on")
    else:
        values = list(target) if isinstance(target, (list, tuple)) else [target]
    for value in values:
        if not _is_declared(value, is_hook):
            raise SettingsError(
                f"{source}: {value!r:.100} is neither a module nor declared with @handler, @hook or @on"
            )
        yield AppExport(value, source)


def _is_declared(value: Any, is_hook: Callable[[object], bool]) -> bool:
    """Return whether a value is a command, a store class, a hook or a subscriber."""
    with suppress(Exception):  # any attribute access on a third-party value may raise
        is_store = isinstance(value, type) and issubclass(value, AppStore) and value is not AppStore
        if is_store or isinstance(value, CommandSpec):
            return True
        if callable(value):
            return is_hook(value) or bool(find_declaration(value))
    return False


def _is_defined_in(module: ModuleType, value: Any) -> bool:
    """Whether a value is defined in this module or below it. A store may be anywhere in the same top-level package."""
    defined_in = value.function.__module__ if isinstance(value, CommandSpec) else value.__module__
    package = module.__name__.partition(".")[0] if isinstance(value, type) else module.__name__
    return defined_in == package or defined_in.startswith(f"{package}.")


def _add_command(
    apps: LoadedApps, command: CommandSpec, source: str, sources: dict[str, str], reserved: Collection[str]
) -> None:
    """Validate a command and add it to `apps`. `sources` maps the commands added so far to their origins."""
    if command.name in sources:
        raise SettingsError(
            f"{source}: {command.name} is declared twice: {_qualified_name(command)}, and in {sources[command.name]}"
        )
    _check_name(command.name, source, reserved)
    _check_types(command, source)
    for dependency in command.dependencies.values():
        if isinstance(dependency, type) and issubclass(dependency, AppStore):
            _add_store(apps, dependency, source)
        elif dependency is not Context:
            raise SettingsError(
                f"{source}: {command.name} has a parameter of type {dependency!r}. A handler of an app can take a "
                "Context and its own store; use context.commands for other domains."
            )
    sources[command.name] = source
    apps.commands.append(isolate_command(command))
    if len(apps.commands) > COMMANDS_MAX:
        raise SettingsError(f"{source}: the apps declare more than {COMMANDS_MAX} commands")


def _add_subscriber(apps: LoadedApps, subscriber: Subscriber) -> None:
    """Add a subscriber and the stores that it uses to `apps`. A consumer group can have only one subscriber."""
    for other in apps.subscribers:
        if other.on.group == subscriber.on.group:
            raise SettingsError(
                f"{subscriber.source}: the consumer group {other.on.group!r} has two subscribers, "
                f"{other.qualified_name} for {', '.join(other.on.patterns)} and {subscriber.qualified_name} for "
                f"{', '.join(subscriber.on.patterns)}; use another group for one of them"
            )
    for store in subscriber.stores:
        _add_store(apps, store, subscriber.source)
    apps.subscribers.append(subscriber)
    if len(apps.subscribers) > SUBSCRIBERS_MAX:
        raise SettingsError(f"{subscriber.source}: the apps declare more than {SUBSCRIBERS_MAX} subscribers")


def _qualified_name(command: CommandSpec) -> str:
    function = inspect.unwrap(command.function)
    return f"{function.__module__}.{getattr(function, '__qualname__', '?')}"


def _check_name(name: str, source: str, reserved: Collection[str]) -> None:
    """Raise SettingsError if a command's name is malformed, or collides with the built-in commands in `reserved`.

    The domain is the name's first segment. With the prefix `x.`, an app may use any domain.
    """
    short_name = name.removeprefix(APP_PREFIX)
    domain = short_name.partition(".")[0]
    if "." not in short_name or not APP_NAME.match(domain):
        raise SettingsError(f"{source}: {name} must be named <app>.<verb>, <app>.<noun>.<verb> or x.<app>.<verb>")
    if name in reserved:
        raise SettingsError(f"{source}: {name} is a command of ClaudeBench; choose another name")
    if name.startswith(APP_PREFIX):
        return
    if domain in reserved_domains(reserved):
        raise SettingsError(
            f"{source}: {name}: the domain {domain!r} is reserved; use the name of your app, or x.{domain}.<verb>"
        )


def reserved_domains(names: Iterable[str]) -> frozenset[str]:
    """Return the domains that no app may use: the domains of `names`, and the first segments of HTTP paths."""
    return RESERVED_PATHS | {name.partition(".")[0] for name in names}


def _check_types(command: CommandSpec, source: str) -> None:
    """Raise SettingsError unless the command's request and result types have a JSON decoder and schema."""
    try:
        for type_ in (command.input, command.output):
            msgspec.json.Decoder(type_)
        msgspec.json.schema_components((command.input, command.output))
        if "mcp" in command.transports:
            input_schema(command.input)
    except (TypeError, NameError) as error:
        raise SettingsError(f"{source}: {command.name}: a request or result type has no JSON form: {error}") from None


def _add_store(apps: LoadedApps, store: type[AppStore], source: str) -> None:
    """Load and check a store class's Lua scripts, and add them to `apps` once. An app can have only one store."""
    if store in apps.scripts:
        return
    for other in apps.scripts:
        if other.app == store.app:
            raise SettingsError(
                f"{source}: the app {store.app!r} has two stores: {_store_name(other)} and {_store_name(store)}"
            )
    try:
        apps.scripts[store] = load_scripts(store)
    except ScriptError as error:
        raise SettingsError(f"{source}: {_store_name(store)}: {error}") from None


def _store_name(store: type[AppStore]) -> str:
    return f"{store.__module__}.{store.__qualname__}"
