"""What happens around each task, in the thread, process or asyncio task that runs its function."""

import inspect
import logging
import os
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from copy import copy
from functools import cache
from importlib import import_module
from threading import current_thread, main_thread
from typing import Any

from claudebench.worker.job import Job, current_job

KEEP_UNDEFINED_NAMES: dict[str, Any] = {"annotation_format": 3} if sys.version_info >= (3, 14) else {}  # FORWARDREF


class AroundTasks:
    """Forwards log records, closes the connections of Django, and runs the functions of `Worker.around_task`."""

    def __init__(self) -> None:
        self._managers: list[Callable[[Job], Any]] = []
        _forward_log_records()

    def add(self, function: Callable[[Job], Any]) -> None:
        """Add a generator function, or a function that returns a context manager."""
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(inspect.unwrap(function)):
            raise TypeError("around_task also runs in threads and processes; use `def` instead of `async def`")
        if not inspect.signature(function, **KEEP_UNDEFINED_NAMES).parameters:
            raise TypeError("around_task passes the job; declare the function as `def name(job)`")
        self._managers.append(contextmanager(function) if inspect.isgeneratorfunction(function) else function)

    def run(self, function: Callable[[Job], Any], job: Job) -> Any:
        """Call a blocking function."""
        with ExitStack() as stack:
            stack.callback(current_job.reset, current_job.set(job))
            if db := _find_django_db():
                db.close_old_connections()
                is_kept = current_thread() is main_thread()  # any other thread ends with its task
                stack.callback(db.close_old_connections if is_kept else db.connections.close_all)
            self._enter(stack, job)
            return function(job)

    async def run_async(self, function: Callable[[Job], Awaitable[Any]], job: Job) -> Any:
        """Await an async function, in an asyncio task that ends with it."""
        current_job.set(job)
        if not (db := _find_django_db()) and not self._managers:
            return await function(job)
        async with AsyncExitStack() as stack:
            if db:  # the queries get a thread of their own, so that no connection of another task is closed
                sync = import_module("asgiref.sync")
                context = await stack.enter_async_context(sync.ThreadSensitiveContext())
                stack.push_async_callback(_close_connections, db, sync, context)
            self._enter(stack, job)
            return await function(job)

    def _enter(self, stack: ExitStack | AsyncExitStack, job: Job) -> None:
        for create in self._managers:
            manager = create(job)
            if not hasattr(manager, "__enter__"):
                raise TypeError("a function of around_task is no context manager; add `yield` where the task runs")
            manager.__enter__()
            # It must not suppress the exception: a missing `raise` would complete the tasks that fail.
            stack.push(lambda *error, leave=manager.__exit__: leave(*error) and False)


async def _close_connections(db: Any, sync: Any, context: Any) -> None:
    if context in sync.SyncToAsync.context_to_thread_executor:  # otherwise this would start the thread
        await sync.sync_to_async(db.connections.close_all)()


@cache
def _forward_log_records() -> None:
    """Copy records when they are created. A handler would switch off `basicConfig` and the handler of last resort."""
    create_record = logging.getLogRecordFactory()
    formatter = logging.Formatter("%(levelname)s %(name)s: %(message)s")

    def create_and_forward(*args: Any, **keywords: Any) -> logging.LogRecord:
        record = create_record(*args, **keywords)
        if (job := current_job.get()) and record.name:  # `makeLogRecord` begins with an empty record
            with suppress(Exception):  # the handlers of the program report a faulty message
                job.log(formatter.format(copy(record)))  # a formatter leaves its text in the record
        return record

    logging.setLogRecordFactory(create_and_forward)
    os.register_at_fork(after_in_child=lambda: current_job.set(None))  # two processes must not share a job's pipe


def _find_django_db() -> Any:
    is_used = "django.db" in sys.modules and import_module("django.conf").settings.configured
    return import_module("django.db") if is_used else None
