"""Typed calls without a client of their own: through another function, or as part of a batch."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar, cast

from msgspec import convert, to_builtins

from claudebench.client.generated.async_commands import AsyncCommands
from claudebench.client.generated.commands import BlockingCommands

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

T = TypeVar("T")


class ForwardedCommands(AsyncCommands):
    """The typed commands, run by a function with the parameters of `AsyncClient.call`. It may retry, for example."""

    def __init__(self, call: Callable[..., Awaitable[Any]]) -> None:
        self._call = call

    async def call(self, method: str, /, **params: Any) -> Any:
        """Run a command, and return its result as decoded JSON."""
        return await self._call(method, **params)


def as_async(client: BlockingCommands) -> AsyncCommands:
    """Return a blocking client's commands for async code. A call blocks the event loop until it is answered."""

    async def call(method: str, /, **params: Any) -> Any:
        return client.call(method, **to_builtins(params))

    return ForwardedCommands(call)


def with_timeout(server: AsyncCommands, timeout_s: float) -> AsyncCommands:
    """Return the same commands with another default time limit."""
    return ForwardedCommands(partial(server.call, timeout_s=timeout_s))


class PreparedCall(NamedTuple, Generic[T]):
    """A call that has not been sent. `params` has the request's fields under their names in JSON."""

    method: str
    params: dict[str, Any]
    result_type: type[T]

    def read(self, reply: Any) -> T:
        """Convert the decoded JSON of the call's result."""
        return convert(reply, self.result_type)


class _CallPreparer(BlockingCommands):
    """Commands whose methods return their call instead of sending it."""

    def call(self, method: str, /, **params: Any) -> Any:
        raise NotImplementedError

    def _call_typed(self, method: str, result_type: type[T], params: dict[str, Any]) -> T:
        return cast("T", PreparedCall(method, params, result_type))


_PREPARER = _CallPreparer()


def prepare(make_call: Callable[[BlockingCommands], T]) -> PreparedCall[T]:
    """Return a typed call without sending it, such as `prepare(lambda server: server.task.get("t-7"))`.

    Use it for a batch, for a call with metadata, or to keep the raw JSON of the result.
    """
    return cast("PreparedCall[T]", make_call(_PREPARER))
