"""Runs the handlers of apps so that a faulty handler fails its own request only.

The policy of the command cancels a handler that takes too long, and cancels it again after each further timeout period.
After the third cancellation, the handler is ended by force, even if it catches all exceptions. A handler that blocks
the event loop cannot be cancelled; the log names it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from functools import wraps
from time import perf_counter
from typing import TYPE_CHECKING, Annotated, Any

import msgspec

from claudebench.core.telemetry.app_spans import continue_span
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, Outcome

if TYPE_CHECKING:
    from collections.abc import Coroutine, Generator

    from claudebench.core.rpc.command import CommandSpec

_log_blocking = ThrottledLog.to_log("warning")
_log_ignored_cancel = ThrottledLog.to_log("warning")
_encode = msgspec.json.Encoder().encode
_Status = Annotated[int, msgspec.Meta(ge=400, le=599)]
_error_decoder = msgspec.json.Decoder(tuple[str, Outcome, dict[str, Any], int, _Status])
RESULT_BYTES_MAX = 1_048_576
CANCELS_MAX = 3  # a handler that continues after this many cancellations is ended
BLOCKING_MAX_S = 0.1  # a longer step of a handler is logged


class AppHandlerError(ValueError):
    """A handler of an app broke its contract. The caller receives a reference to the log entry."""


def isolate_command(command: CommandSpec) -> CommandSpec:
    """Return the command with a handler that checks results and errors.

    An invalid result or error, a `BaseException` such as SystemExit, and a handler's cancellation of its own task all
    become `AppHandlerError`. A cancellation from outside passes through.
    """
    decode = msgspec.json.Decoder(command.output).decode
    function = command.function

    @wraps(function)
    async def call(request: Any, *dependencies: Any) -> Any:
        """Run the app's handler, and check that its result or error can be sent to the caller."""
        coroutine = _MonitoredCoroutine(function(request, *dependencies), command.name)  # type: ignore[arg-type]
        try:
            with continue_span():
                result = await coroutine
        except BaseException as error:
            if coroutine.is_call_cancelled(error):
                coroutine.uncancel()
                raise
            await coroutine.undo_cancellation()
            if isinstance(error, ClaudeBenchError):
                _check_error(command.name, error)
            if isinstance(error, Exception):
                raise
            raise AppHandlerError(f"{command.name} raised {type(error).__name__}; raise an Exception") from error
        if await coroutine.undo_cancellation():
            raise AppHandlerError(f"{command.name} cancelled its own task")
        _check_result(command.name, result, decode)
        return result

    return replace(command, function=call)


def _check_error(name: str, error: ClaudeBenchError) -> None:
    """Raise AppHandlerError if a handler's error cannot be sent to the caller."""
    try:
        encoded = _encode((error.message, error.outcome, error.data, error.code, error.status))
        _error_decoder.decode(encoded)
    except Exception as cause:
        raise AppHandlerError(f"{name} raised a {type(error).__name__} that cannot be encoded as JSON") from cause
    if len(encoded) > RESULT_BYTES_MAX:
        raise AppHandlerError(f"{name} raised an error of {len(encoded)} bytes; the limit is {RESULT_BYTES_MAX}")


def _check_result(name: str, result: Any, decode: Any) -> None:
    """Raise AppHandlerError if a handler's result is too large or does not have its declared type."""
    try:
        encoded = _encode(result)
        if len(encoded) > RESULT_BYTES_MAX:
            raise AppHandlerError(f"{name} returned {len(encoded)} bytes; the limit is {RESULT_BYTES_MAX}")
        decode(encoded)
    except (TypeError, ValueError, RecursionError, msgspec.MsgspecError) as error:
        raise AppHandlerError(f"{name} returned a value that is not of its declared type: {error}") from error


class _MonitoredCoroutine:
    """Times each step of a coroutine, and detects whether the coroutine cancelled its own task.

    The coroutine runs in the task of its request, so that the requests of a batch start in order. A cancellation that
    appears during a step, not while the coroutine is suspended, came from the coroutine.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, Any], name: str) -> None:
        self._coroutine = coroutine
        self._name = name
        self._task: asyncio.Task[Any] | None = None
        self._own_cancels = 0  # how many of the task's pending cancellations the coroutine requested itself

    def __await__(self) -> Generator[Any, Any, Any]:
        """Drive the coroutine as `await` would, one step at a time, and close it if it ignores cancellation."""
        self._task = asyncio.current_task()
        step = self._coroutine.send
        value = None
        while True:
            started = perf_counter()
            cancels_before = self._cancel_count()
            try:
                awaited = step(value)
            except StopIteration as end:
                return end.value
            finally:
                self._log_blocking(perf_counter() - started)
                cancels_in_step = self._cancel_count() - cancels_before
                self._own_cancels = max(0, self._own_cancels + cancels_in_step)
            try:
                value = yield awaited
                step = self._coroutine.send
            except BaseException as error:
                outside_cancels = self._cancel_count() - self._own_cancels
                if outside_cancels >= CANCELS_MAX:
                    del step  # it refers to the coroutine, which `_close` must be able to free
                    self._close()
                    raise
                value = error
                step = self._coroutine.throw

    def is_call_cancelled(self, error: BaseException) -> bool:
        """Return whether the request itself was cancelled, or closed after the event loop ended."""
        if not isinstance(error, asyncio.CancelledError | GeneratorExit):
            return False
        try:
            task = asyncio.current_task()
        except RuntimeError:
            return True
        return task is not self._task or self._cancel_count() > self._own_cancels

    def uncancel(self) -> bool:
        """Remove the coroutine's cancellations of its own task from its count; return whether there were any."""
        cancels = self._own_cancels
        self._own_cancels = 0
        if not cancels or self._task is None:
            return False
        for _ in range(cancels):
            self._task.uncancel()
        return True

    async def undo_cancellation(self) -> bool:
        """Undo the coroutine's cancellations of its own task; return whether there were any."""
        if not self.uncancel():
            return False
        try:
            await asyncio.sleep(0)  # receives the CancelledError that may still be pending
        except asyncio.CancelledError:
            if self._cancel_count():
                raise
        return True

    def _close(self) -> None:
        """Log that the coroutine ignores cancellation, and end it by force."""
        _log_ignored_cancel("an app handler ignored its cancellation", command=self._name)
        with suppress(Exception):  # it can ignore this, too
            self._coroutine.close()
        # Finalising the coroutine runs it once more. Do that now: at shutdown, it might never end.
        del self._coroutine

    def _cancel_count(self) -> int:
        return self._task.cancelling() if self._task else 0

    def _log_blocking(self, duration_s: float) -> None:
        if duration_s > BLOCKING_MAX_S:
            _log_blocking("an app handler blocked the event loop", command=self._name, seconds=round(duration_s, 3))
