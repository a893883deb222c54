"""Subscribers of apps: functions declared with `@on`.

The first parameter is the event. Further parameters are filled by type: a `Delivery` and, in async functions, a
`Context` and the store of the app. Functions that are not async run in threads, so they do not block the event loop.
"""

from __future__ import annotations

import inspect
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, get_type_hints

from claudebench.core.delivery.subscription import (
    RESERVED_GROUP_PREFIX,
    RESERVED_GROUPS,
    Delivery,
    SubscriberDeclaration,
    Subscription,
    find_declaration,
)
from claudebench.core.domains.apps.store import AppStore
from claudebench.core.log.event import Event
from claudebench.core.rpc.context import Caller, Context
from claudebench.core.rpc.envelope import Metadata
from claudebench.core.telemetry.app_spans import continue_span
from claudebench.core.threads import ThreadedFunction
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from claudebench.core.delivery.subscription import Handler
    from claudebench.core.log.event import Catalogue
    from claudebench.core.rpc.context import CommandRunner


@dataclass(frozen=True, slots=True)
class Subscriber:
    """A function declared with `@on`, and its parameters after the event."""

    function: Callable[..., Any]
    on: SubscriberDeclaration
    dependencies: Mapping[str, Any]
    source: str

    @property
    def qualified_name(self) -> str:
        return f"{self.function.__module__}.{getattr(self.function, '__qualname__', '?')}"

    @property
    def stores(self) -> list[type[AppStore]]:
        return [type_ for type_ in self.dependencies.values() if issubclass(type_, AppStore)]

    def check(self, catalogue: Catalogue, reserved: Collection[str] = RESERVED_GROUPS) -> None:
        """Raise SettingsError if the consumer group is reserved or an event pattern matches no event."""
        if self.on.group in reserved or self.on.group.startswith(RESERVED_GROUP_PREFIX):
            raise SettingsError(
                f"{self.source}: {self.qualified_name}: the consumer group {self.on.group!r} is reserved; "
                "choose another name"
            )
        for pattern in self.on.patterns:
            if not catalogue.has_match(pattern):
                near = catalogue.nearest(pattern)
                hint = f"; did you mean {near!r}?" if near else ""
                raise SettingsError(f"{self.source}: {self.qualified_name}: no event matches {pattern!r}{hint}")

    def create_subscription(self, stores: Mapping[type, Any], runner: Callable[[], CommandRunner]) -> Subscription:
        """Return the subscription that delivers events to this function.

        `stores` has the app stores by class. `runner` returns what executes the function's `context.call`.
        """
        call = self.function
        if not inspect.iscoroutinefunction(call):
            call = ThreadedFunction(call, self.on.group).call
        return Subscription.from_declaration(self.on, _bind_handler(call, self.dependencies.values(), stores, runner))


def _bind_handler(
    call: Callable[..., Any], types: Collection[Any], stores: Mapping[type, Any], runner: Callable[[], CommandRunner]
) -> Handler:
    """Return an event handler that passes `call` the event, and one argument for each of `types`."""

    async def handle(event: Event, delivery: Delivery) -> None:
        """Call the app's subscriber in the current trace, choosing each further argument by its declared type."""
        arguments: list[Any] = []
        for type_ in types:
            if type_ is Delivery:
                arguments.append(delivery)
            elif type_ is Context:
                arguments.append(Context(runner(), _caller(event, delivery)))
            else:
                arguments.append(stores[type_])
        with continue_span():
            await call(event, *arguments)

    return handle


def _caller(event: Event, delivery: Delivery) -> Caller:
    """Return the caller for a subscriber's commands. Its metadata names the event as their cause."""
    metadata = Metadata(correlation_id=event.correlation_id, causation_id=event.id, traceparent=event.traceparent)
    return Caller(delivery.workspace, metadata=metadata)


def read_subscriber(function: Callable[..., Any], source: str) -> Subscriber:
    """Return the subscriber for a function declared with `@on`.

    Raises:
        SettingsError: a parameter has a type that the server cannot provide.
    """
    on = find_declaration(function)
    assert on, "the loader passes declared functions only"
    location = f"{source}: {function.__module__}.{getattr(function, '__qualname__', '?')}"
    try:
        hints = get_type_hints(function)
        names = list(inspect.signature(function).parameters)
    except (NameError, TypeError, ValueError) as error:
        raise SettingsError(f"{location}: an annotation cannot be resolved: {error}") from None
    if not names or hints.get(names[0], Event) is not Event:
        raise SettingsError(f"{location}: the first parameter must be the event: `async def f(event: Event)`")
    dependencies = {name: hints.get(name) for name in names[1:]}
    for name, type_ in dependencies.items():
        _check_dependency(location, name, type_, is_async=inspect.iscoroutinefunction(function))
    return Subscriber(function, on, dependencies, source)


def _check_dependency(location: str, name: str, type_: Any, *, is_async: bool) -> None:
    """Raise SettingsError unless the server can fill the subscriber's parameter `name` from its type."""
    is_store = isinstance(type_, type) and issubclass(type_, AppStore)
    if type_ is not Delivery and type_ is not Context and not is_store:
        raise SettingsError(
            f"{location}: the parameter {name} has the type {type_!r}. A subscriber can take the event, a Delivery, a "
            "Context and its own store."
        )
    if not is_async and type_ is not Delivery:
        raise SettingsError(f"{location}: only an async function can take {name}: {type_.__name__}")
