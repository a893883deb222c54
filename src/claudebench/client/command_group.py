"""The base classes of the generated commands."""

from __future__ import annotations

from typing import Any, TypedDict, TypeVar

from msgspec import convert

T = TypeVar("T")


class CallOptions(TypedDict, total=False):
    """Options of each typed method, with the meaning that they have for `call`."""

    timeout_s: float
    idempotency_key: str


class CommandGroup:
    """Commands of a blocking client."""

    __slots__ = ("_client",)

    def __init__(self, client: Any) -> None:
        """Create the group of a client."""
        self._client = client

    def _run(self, method: str, type_: type[T], options: CallOptions, /, **params: Any) -> T:
        """Call a command with the request fields in `params` that are not None, and return its result as `type_`."""
        return convert(self._client.call(method, **options, **given(**params)), type_)


class AsyncCommandGroup:
    """Commands of an asyncio client."""

    __slots__ = ("_client",)

    def __init__(self, client: Any) -> None:
        """Create the group of a client."""
        self._client = client

    async def _run(self, method: str, type_: type[T], options: CallOptions, /, **params: Any) -> T:
        """Call a command with the request fields in `params` that are not None, and return its result as `type_`."""
        return convert(await self._client.call(method, **options, **given(**params)), type_)


def given(**params: Any) -> dict[str, Any]:
    """Return the parameters that have a value."""
    return {name: value for name, value in params.items() if value is not None}
