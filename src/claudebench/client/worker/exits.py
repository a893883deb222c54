"""Keeps `sys.exit` in a task's function from ending the worker.

asyncio lets `SystemExit` and `KeyboardInterrupt` out of the event loop, whichever asyncio task raises them. So they
become ordinary errors in the function itself, and in each asyncio task that it creates.
"""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

_is_in_function = ContextVar("is_in_function", default=False)  # asyncio tasks inherit it


async def run_in_event_loop(function: Callable[[], Awaitable[Any]]) -> Any:
    """Await an async function. An exit in it, or in an asyncio task that it creates, raises `RuntimeError`."""
    loop = asyncio.get_running_loop()
    factory = loop.get_task_factory()
    if not isinstance(factory, SubtaskFactory):
        loop.set_task_factory(SubtaskFactory(factory))
    _is_in_function.set(True)
    return await _contain_exit(function())


def to_ordinary_error(error: SystemExit | KeyboardInterrupt) -> RuntimeError:
    """Return an exception that ends only the function, and not the event loop."""
    return RuntimeError(f"the function raised {error!r}")


async def _contain_exit(awaitable: Awaitable[Any]) -> Any:
    try:
        return await awaitable
    except (SystemExit, KeyboardInterrupt) as error:
        raise to_ordinary_error(error) from error


class SubtaskFactory:
    """An event loop's task factory. It changes only the asyncio tasks that a task's function creates."""

    def __init__(self, previous: Callable[..., asyncio.Future[Any]] | None) -> None:
        """Wrap the loop's `previous` factory, which belongs to the program that runs the worker."""
        self._previous = previous

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> Any:
        """Create an asyncio task."""
        if not _is_in_function.get() or not asyncio.iscoroutine(coroutine):
            return self._create(loop, coroutine, options)
        task = self._create(loop, _contain_exit(coroutine), options)
        # If the task is cancelled before it begins, Python would warn that the coroutine was never awaited.
        task.add_done_callback(lambda _: coroutine.close())
        return task

    def _create(self, loop: asyncio.AbstractEventLoop, coroutine: Any, options: dict[str, Any]) -> asyncio.Future[Any]:
        if self._previous:
            return self._previous(loop, coroutine, **options)
        return asyncio.Task(coroutine, loop=loop, **options)
