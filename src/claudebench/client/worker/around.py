"""Setup and cleanup for each task, in the thread, process or asyncio task that runs its function."""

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

from claudebench.client.worker.job import Job, current_job

# Keywords for `inspect.signature`. Python 3.14 evaluates annotations there; format 3 (FORWARDREF) allows unknown names.
KEEP_UNDEFINED_NAMES: dict[str, Any] = {"annotation_format": 3} if sys.version_info >= (3, 14) else {}


class AroundTasks:
    """The wrapper of every task: forwards log records, closes Django's connections and runs `around_task` hooks."""

    def __init__(self) -> None:
        self._context_manager_factories: list[Callable[[Job], Any]] = []
        _forward_log_records()

    def add(self, function: Callable[[Job], Any]) -> None:
        """Add a generator function, or a function that returns a context manager."""
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(inspect.unwrap(function)):
            raise TypeError("around_task also runs in threads and processes; use `def` instead of `async def`")
        if not inspect.signature(function, **KEEP_UNDEFINED_NAMES).parameters:
            raise TypeError("around_task passes the job; declare the function as `def name(job)`")
        self._context_manager_factories.append(
            contextmanager(function) if inspect.isgeneratorfunction(function) else function
        )

    def run(self, function: Callable[[Job], Any], job: Job) -> Any:
        """Call a blocking function inside all hooks, with `job` as the current job."""
        with ExitStack() as stack:
            token = current_job.set(job)
            stack.callback(current_job.reset, token)
            if db := _find_django_db():
                db.close_old_connections()
                is_thread_reused = current_thread() is main_thread()  # any other thread ends with its task
                stack.callback(db.close_old_connections if is_thread_reused else db.connections.close_all)
            self._enter_hooks(stack, job)
            return function(job)

    async def run_async(self, function: Callable[[Job], Awaitable[Any]], job: Job) -> Any:
        """Await an async function inside all hooks. Call it in a new asyncio task: `current_job` is not reset."""
        current_job.set(job)
        db = _find_django_db()
        if not db and not self._context_manager_factories:
            return await function(job)
        async with AsyncExitStack() as stack:
            if db:  # the queries get a thread of their own, so that no connection of another task is closed
                sync = import_module("asgiref.sync")
                context = await stack.enter_async_context(sync.ThreadSensitiveContext())
                stack.push_async_callback(_close_connections, db, sync, context)
            self._enter_hooks(stack, job)
            return await function(job)

    def _enter_hooks(self, stack: ExitStack | AsyncExitStack, job: Job) -> None:
        """Enter each `around_task` hook for a job. Closing `stack` exits them in reverse order."""
        for create in self._context_manager_factories:
            manager = create(job)
            if not hasattr(manager, "__enter__"):
                raise TypeError("a function of around_task is no context manager; add `yield` where the task runs")
            manager.__enter__()

            def leave(*error: Any, exit_manager: Callable[..., object] = manager.__exit__) -> None:
                # Drop the return value. A hook that suppressed the exception would complete a failed task.
                exit_manager(*error)

            stack.push(leave)


async def _close_connections(db: Any, sync: Any, context: Any) -> None:
    """Close an async task's Django connections in the thread that ran its queries. `sync` is `asgiref.sync`."""
    if context in sync.SyncToAsync.context_to_thread_executor:  # otherwise this would start the thread
        await sync.sync_to_async(db.connections.close_all)()


@cache
def _forward_log_records() -> None:
    """Copy every log record of this process to the current job's output from now on.

    This replaces the record factory, because adding a handler would disable `basicConfig` and `logging.lastResort`.
    """
    create_record = logging.getLogRecordFactory()
    formatter = logging.Formatter("%(levelname)s %(name)s: %(message)s")

    def create_and_forward(*args: Any, **keywords: Any) -> logging.LogRecord:
        """Create a log record by passing all arguments to the previous factory, and copy it to the job's log."""
        record = create_record(*args, **keywords)
        job = current_job.get()
        if job and record.name:  # `makeLogRecord` begins with an empty record
            with suppress(Exception):  # the program's own handlers report a malformed message
                job.log(formatter.format(copy(record)))  # a formatter leaves its text in the record
        return record

    logging.setLogRecordFactory(create_and_forward)
    os.register_at_fork(after_in_child=lambda: current_job.set(None))  # two processes must not share a job's pipe


def _find_django_db() -> Any:
    """Return the module `django.db` if the program has configured Django, or None."""
    is_used = "django.db" in sys.modules and import_module("django.conf").settings.configured
    return import_module("django.db") if is_used else None
