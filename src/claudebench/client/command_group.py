"""The base classes of the generated commands."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, TypedDict, TypeVar

from msgspec import convert

if TYPE_CHECKING:
    from typing import Literal as KnownValues
else:

    class KnownValues:
        """A type that is `Literal` for type checkers, and `str` at run time, to accept a newer server's values."""

        def __class_getitem__(cls, _values: object) -> type[str]:
            return str


__all__ = ["AsyncCaller", "AsyncCommandGroup", "BlockingCaller", "CallOptions", "CommandGroup", "KnownValues", "given"]
T = TypeVar("T")


class CallOptions(TypedDict, total=False):
    """Options of each typed method, with the meaning that they have for `call`."""

    timeout_s: float
    idempotency_key: str


class BlockingCaller(ABC):
    """An object that runs the commands of a blocking client."""

    @abstractmethod
    def call(self, method: str, /, **params: Any) -> Any:
        """Run a command, and return its result as decoded JSON."""

    def _call_typed(self, method: str, result_type: type[T], params: dict[str, Any]) -> T:
        return convert(self.call(method, **params), result_type)


class AsyncCaller(ABC):
    """An object that runs the commands of an asyncio client."""

    @abstractmethod
    async def call(self, method: str, /, **params: Any) -> Any:
        """Run a command, and return its result as decoded JSON."""


class CommandGroup:
    """Commands of a blocking client."""

    __slots__ = ("_client",)

    def __init__(self, client: BlockingCaller) -> None:
        """Create the group of a client."""
        self._client = client

    def _run(self, method: str, type_: type[T], options: CallOptions, /, **params: Any) -> T:
        """Call a command with the request fields in `params` that are not None, and return its result as `type_`."""
        return self._client._call_typed(method, type_, given(**options, **params))  # noqa: SLF001 - of this module


class AsyncCommandGroup:
    """Commands of an asyncio client."""

    __slots__ = ("_client",)

    def __init__(self, client: AsyncCaller) -> None:
        """Create the group of a client."""
        self._client = client

    async def _run(self, method: str, type_: type[T], options: CallOptions, /, **params: Any) -> T:
        """Call a command with the request fields in `params` that are not None, and return its result as `type_`."""
        return convert(await self._client.call(method, **given(**options, **params)), type_)


def given(**params: Any) -> dict[str, Any]:
    """Return the parameters that have a value."""
    return {name: value for name, value in params.items() if value is not None}
