"""All commands by name, with the dependencies of their handlers bound once at start."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.feed.tailer import Tailer
from claudebench.core.resilience.cache import ResultCache
from claudebench.core.resilience.event_versions import EventVersions
from claudebench.core.resilience.resilience_service import ResilienceService
from claudebench.core.rpc.context import Context
from claudebench.core.telemetry.instrument import Instrument
from claudebench.errors import InvalidParams, SettingsError, UnknownCommand, nearest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from claudebench.core.resilience.enforcement import PolicyEnforcer
    from claudebench.core.rpc.command import CommandSpec, HandlerFunction

NAME_MAX = 100


@dataclass
class BoundCommand:
    """A command with its dependencies and policy.

    The context is passed to the handler between the dependencies `before` and `after` it. `after` is None if the
    handler has no parameter for the context. Arguments without names are much faster.
    """

    command: CommandSpec
    function: HandlerFunction
    before: tuple[Any, ...]
    after: tuple[Any, ...] | None
    instrument: Instrument
    enforcer: PolicyEnforcer

    @cached_property
    def decode(self) -> Callable[[bytes | msgspec.Raw], Any]:
        """The decoder of the parameters. It is created on first use: creating all takes a sixth of the start time."""
        return msgspec.json.Decoder(self.command.input).decode

    def call(self, request: Any, context: Context) -> Awaitable[Any]:
        """Call the handler with its dependencies. Each attempt starts again with the call's first idempotency key."""
        context.begin_attempt()
        if self.after is None:
            return self.function(request, *self.before)
        return self.function(request, *self.before, context, *self.after)


class HandlerRegistry:
    """A server's commands and MCP tools by name."""

    def __init__(self, commands: Iterable[CommandSpec], services: Mapping[type, Any]) -> None:
        """Bind every command to the objects in `services`, keyed by type.

        Without a `ResilienceService` among them, policies are enforced in memory.

        Raises:
            TypeError: a name is declared twice, or no service has the type of a handler's parameter.
            SettingsError: two commands are MCP tools of the same name.
        """
        services = {ResilienceService: ResilienceService(), **services}
        self.bound: dict[str, BoundCommand] = {}
        self.tools: dict[str, CommandSpec] = {}
        for command in commands:
            if command.name in self.bound:
                raise TypeError(f"the command {command.name} is declared twice")
            self.bound[command.name] = _bind(command, services)
            if "mcp" in command.transports:
                self._add_tool(command)

    def _add_tool(self, command: CommandSpec) -> None:
        """Register a command under its MCP tool name, which must be unique."""
        other = self.tools.setdefault(command.tool_name, command)
        if other is not command:
            raise SettingsError(
                f"{command.name} and {other.name} are both the MCP tool {command.tool_name}; rename one of them"
            )

    def find(self, name: str, transport: str = "") -> BoundCommand:
        """Return a command that is available over `transport`; an empty transport is a call inside the server.

        Raises:
            UnknownCommand: it lacks this transport, or does not exist; `nearest` is then the most similar name.
        """
        bound = self.bound.get(name)
        if bound is None:
            name = name[:NAME_MAX]
            raise UnknownCommand(f"unknown command {name!r}", nearest=nearest(name, self.bound))
        if transport and transport not in bound.command.transports:
            raise UnknownCommand(f"{name} is not served over {transport}; add that to the `transports` of its handler")
        return bound

    def find_tool(self, name: str) -> CommandSpec:
        """Return the command that is the MCP tool `name`.

        Raises:
            InvalidParams: there is none, which the protocol treats as an invalid parameter of `tools/call`.
        """
        if name not in self.tools:
            name = name[:NAME_MAX]
            raise InvalidParams(f"there is no tool {name!r}", nearest=nearest(name, self.tools))
        return self.tools[name]

    def is_query(self, name: str) -> bool:
        return name in self.bound and not self.bound[name].command.changes

    def all(self) -> list[BoundCommand]:
        """Return every command, sorted by name."""
        return [self.bound[name] for name in sorted(self.bound)]


def _bind(command: CommandSpec, services: Mapping[type, Any]) -> BoundCommand:
    """Look up the services for a handler's parameters, and create the command's metrics and policy enforcer."""
    dependencies = command.dependencies
    types = list(dependencies.values())
    for name, type_ in dependencies.items():
        if type_ is not Context and type_ not in services:
            raise TypeError(f"{command.name}: no service of this server has the type {type_!r} of `{name}`")
    position = types.index(Context) if Context in types else len(types)
    return BoundCommand(
        command=command,
        function=command.function,
        before=tuple(services[type_] for type_ in types[:position]),
        after=tuple(services[type_] for type_ in types[position + 1 :]) if Context in types else None,
        instrument=Instrument(command.name, command.pattern.value),
        enforcer=services[ResilienceService].make_enforcer(
            command.name, command.policy, changes=command.changes, cache=_make_cache(command, services)
        ),
    )


def _make_cache(command: CommandSpec, services: Mapping[type, Any]) -> ResultCache | None:
    policy = command.policy.cache
    if policy is None:
        return None
    return ResultCache(
        policy,
        events=EventVersions(services[Tailer], policy.events) if policy.events and Tailer in services else None,
        own_changes=services[ResilienceService].own_changes,
        size_of=_encoded_size,
    )


def _encoded_size(result: Any) -> int:
    return len(msgspec.json.encode(result))
