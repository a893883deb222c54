"""What happens around each task, in the thread, process or asyncio task that runs its function.

From the outside in: log records go to the output of the task, Django's connections are closed, and the functions of
`Worker.around_task` run.
"""

from __future__ import annotations

import inspect
import logging
import os
import sys
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from copy import copy
from functools import cache
from importlib import import_module
from threading import current_thread, main_thread
from typing import TYPE_CHECKING, Any

from claudebench.worker.job import current_job

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from claudebench.worker.job import Job

_formatter = logging.Formatter("%(levelname)s %(name)s: %(message)s")


class AroundTasks:
    """The functions that a worker declared with `around_task`."""

    def __init__(self) -> None:
        self._managers: list[Callable[[Job], Any]] = []
        _forward_log_records()

    def add(self, function: Callable[[Job], Any]) -> None:
        """Add a generator function, or a function that returns a context manager."""
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(inspect.unwrap(function)):
            raise TypeError("around_task also runs in threads and processes; use `def` instead of `async def`")
        try:
            inspect.signature(function).bind(None)
        except TypeError:
            raise TypeError("around_task passes the job; declare the function as `def name(job)`") from None
        self._managers.append(contextmanager(function) if inspect.isgeneratorfunction(function) else function)

    def run(self, function: Callable[[Job], Any], job: Job) -> Any:
        """Call a blocking function."""
        token = current_job.set(job)
        try:
            if not self._managers and not _uses_django():
                return function(job)
            with _closing_connections(), self._entered(job):
                return function(job)
        finally:
            current_job.reset(token)

    async def run_async(self, function: Callable[[Job], Awaitable[Any]], job: Job) -> Any:
        """Await an async function, in an asyncio task that ends with it."""
        current_job.set(job)
        if not self._managers and not _uses_django():
            return await function(job)
        async with _closing_connections_async():
            with self._entered(job):
                return await function(job)

    @contextmanager
    def _entered(self, job: Job) -> Iterator[None]:
        with ExitStack() as stack:
            for create in self._managers:
                stack.enter_context(_passing_errors_on(create(job)))
            yield


@contextmanager
def _passing_errors_on(manager: Any) -> Iterator[None]:
    """Keep a manager from suppressing an exception: a missing `raise` would complete the tasks that fail."""
    if not hasattr(manager, "__enter__"):
        raise TypeError("a function of around_task returned no context manager; add `yield` where the task runs")
    failure = None
    with manager:
        try:
            yield
        except BaseException as error:
            failure = error
            raise
    if failure:
        raise failure


@cache
def _forward_log_records() -> None:
    """Copy records when they are created. A handler would switch off `basicConfig` and the handler of last resort."""
    create_record = logging.getLogRecordFactory()

    def create_and_forward(*args: Any, **keywords: Any) -> logging.LogRecord:
        record = create_record(*args, **keywords)
        if (job := current_job.get()) and record.name:  # `makeLogRecord` begins with an empty record
            with suppress(Exception):  # the handlers of the program report a faulty message
                job.log(_formatter.format(copy(record)))  # a formatter leaves its text in the record
        return record

    logging.setLogRecordFactory(create_and_forward)
    os.register_at_fork(after_in_child=lambda: current_job.set(None))  # two processes must not share a job's pipe


def _uses_django() -> bool:
    return "django.db" in sys.modules and import_module("django.conf").settings.configured


@contextmanager
def _closing_connections() -> Iterator[None]:
    """Do what Django does around a request. A connection belongs to a thread, and only the main one is kept."""
    if not _uses_django():
        yield
        return
    db = import_module("django.db")
    db.close_old_connections()
    try:
        yield
    finally:
        (db.close_old_connections if current_thread() is main_thread() else db.connections.close_all)()


@asynccontextmanager
async def _closing_connections_async() -> AsyncIterator[None]:
    """Give the queries of a task a thread of their own, so that its end closes no connection of another task."""
    if not _uses_django():
        yield
        return
    from asgiref.sync import ThreadSensitiveContext, sync_to_async  # noqa: PLC0415 - comes with Django

    async with ThreadSensitiveContext():  # type: ignore[no-untyped-call]
        try:
            yield
        finally:
            await sync_to_async(import_module("django.db").connections.close_all)()
