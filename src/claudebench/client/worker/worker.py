"""Workers: `@worker.task` declares functions, `worker.run()` runs them."""

from __future__ import annotations

import asyncio
import inspect
import os
import re
import secrets
import sys
from contextlib import AsyncExitStack, suppress
from functools import cached_property, partial
from pathlib import Path
from threading import Timer, current_thread, main_thread
from typing import TYPE_CHECKING, Any, Concatenate, Protocol, TypeVar, Unpack, overload

from claudebench.base.trace_context import continue_trace
from claudebench.client.address import TOKEN_FILE_VARIABLE
from claudebench.client.async_client import AsyncClient
from claudebench.client.base_client import find_default_workspace
from claudebench.client.client import Client
from claudebench.client.worker.orphans import collect_orphans
from claudebench.client.worker.outcome import log, show_log
from claudebench.client.worker.stop_signals import stopped_by_signals
from claudebench.client.worker.task_function import Arguments, Result, TaskFunction, TaskOptions
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.client.worker.threads import is_importing

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Sequence

    from claudebench.client.worker.around import AroundTasks
    from claudebench.client.worker.job import Job
    from claudebench.client.worker.processes import ProcessPool

    PlainFunction = Callable[Concatenate[Job, Arguments], Result]
    AsyncFunction = PlainFunction[Arguments, Coroutine[Any, Any, Result]]
    PlainTask = TaskFunction[Arguments, Result, Result]
    AsyncTask = TaskFunction[Arguments, Coroutine[Any, Any, Result], Result]

    class TaskDecorator(Protocol):
        """What `Worker.task` returns if it is called without a function."""

        @overload
        def __call__(self, function: AsyncFunction[Arguments, Result], /) -> AsyncTask[Arguments, Result]: ...
        @overload
        def __call__(self, function: PlainFunction[Arguments, Result], /) -> PlainTask[Arguments, Result]: ...


Around = TypeVar("Around", bound="Callable[..., object]")

EXIT_WITHIN_S = 5.0
NAME = re.compile(r'[^\s"\\,{}|\x00-\x20\x7f]{1,100}')
TYPE = re.compile(r"[A-Za-z0-9._-]{1,64}")


class Worker:
    """A set of task functions, declared with `task`, and the means to enqueue and run their tasks.

    Any number of processes can run the same worker. A process that only enqueues tasks uses the same object, and does
    not call `run`.
    """

    def __init__(
        self,
        name: str = "worker",
        *,
        roles: Sequence[str] = (),
        from_members: Sequence[str] = (),
        concurrency: int = 1,
        max_tasks_per_process: int | None = None,
        max_memory_per_process_mb: float | None = None,
        url: str = "",
        workspace: str | None = None,
        token_file: str | None = None,
    ) -> None:
        """Create a worker without connecting.

        Args:
            name: the prefix of each process's instance id.
            roles: the roles that tasks can require.
            from_members: other users whose tasks it runs, like `--from`: members, `owner`, or `all`.
            concurrency: how many tasks a process runs at once, 1 to 1000.
            max_tasks_per_process: replace a process of the functions with `process=True` after this many tasks.
            max_memory_per_process_mb: replace such a process if it has more resident memory after a task.
            url: the server. Default: as for `AsyncClient`.
            workspace: the workspace of its tasks. Default: as for `AsyncClient` in the present working directory.
            token_file: a file that contains the token of the server.

        Raises:
            ValueError: the name, the concurrency or a limit is not valid.
        """
        if not NAME.fullmatch(name):
            raise ValueError(f"{name!r} cannot be the name of a worker; use 1 to 100 letters, digits, dots and hyphens")
        if not 1 <= concurrency <= 1000:  # noqa: PLR2004 - the capacity of an instance
            raise ValueError(f"concurrency is {concurrency}; use 1 to 1000")
        self._process_limits = max_tasks_per_process, max_memory_per_process_mb
        if any(limit is not None and limit < 1 for limit in self._process_limits):
            raise ValueError("max_tasks_per_process and max_memory_per_process_mb must be at least 1, or None")
        self.name = name
        self._owns_process = False  # `run` was called in the main thread, so the worker may end the process
        self.roles = tuple(roles)
        self.from_members = tuple(from_members)
        self.concurrency = concurrency
        self._url = url
        self._workspace = workspace
        self._token_file = token_file
        self._around_process: list[Callable[[], Any]] = []
        self._functions: dict[str, TaskFunction[..., Any, Any]] = {}
        self.directory = Path("/")
        with suppress(FileNotFoundError):  # the working directory was deleted
            self.directory = Path.cwd()

    @cached_property
    def _connection(self) -> dict[str, Any]:
        """The options of all clients. They must not depend on the working directory, which functions can change."""
        workspace = find_default_workspace(self.directory) if self._workspace is None else self._workspace
        file = self._token_file or os.environ.get(TOKEN_FILE_VARIABLE)
        path = self.directory / Path(file).expanduser() if file else file
        return {"url": self._url, "workspace": workspace, "token_file": path}

    @cached_property
    def client(self) -> Client:
        """The blocking client of this worker."""
        return Client(**self._connection)

    @cached_property
    def async_client(self) -> AsyncClient:
        """The asyncio client of this worker."""
        return AsyncClient(**self._connection)

    @cached_property
    def around(self) -> AroundTasks:
        """The setup and cleanup that run around each task."""
        from claudebench.client.worker.around import AroundTasks  # noqa: PLC0415 - not needed to enqueue

        return AroundTasks()

    @cached_property
    def processes(self) -> ProcessPool:
        """The processes for functions with `process=True`."""
        from claudebench.client.worker.processes import ProcessPool  # noqa: PLC0415 - slow to import

        return ProcessPool(self.directory, *self._process_limits)

    @overload
    def task(self, type_: str = "", *, process: bool = False, **options: Unpack[TaskOptions]) -> TaskDecorator: ...
    @overload
    def task(self, function: AsyncFunction[Arguments, Result], /) -> AsyncTask[Arguments, Result]: ...
    @overload
    def task(self, function: PlainFunction[Arguments, Result], /) -> PlainTask[Arguments, Result]: ...
    def task(self, type_: Any = "", *, process: bool = False, **options: Unpack[TaskOptions]) -> Any:
        """Declare the function that does the tasks of a type, as `@worker.task` or `@worker.task(...)`.

        An `async def` runs in the event loop and must not block it. A `def` runs in a thread.

        Args:
            type_: 1 to 64 letters, digits, dots, hyphens and _. Default: the name of the function.
            process: run each task in a process of its own, for functions that compute, crash or cannot be interrupted.
            options: defaults for the tasks that the function enqueues.
        """

        def declare(name: str, function: Callable[..., Any]) -> TaskFunction[..., Any, Any]:
            """Register a function for the task type `name`, which defaults to the function's own name."""
            name = name or getattr(function, "__name__", "")
            if not name:
                raise TypeError(f"{function!r} has no name; state its type, as in `worker.task('mail.send')(mailer)`")
            if not TYPE.fullmatch(name):
                raise ValueError(f"{name!r} cannot be a type; use 1 to 64 letters, digits, dots, hyphens and _")
            if name in self._functions:
                raise ValueError(f"the worker has two functions for {name}; give one of them another type")
            declared = TaskFunction[..., Any, Any](function, name, self, process=process).options(**options)
            self._functions[name] = declared
            return declared

        if isinstance(type_, str):
            return partial(declare, type_)
        return declare(name="", function=type_)  # used without parentheses, so the argument is the function

    def around_task(self, function: Around) -> Around:
        """Declare a hook around every task: a generator function that receives the job and yields while the task runs.

        It runs in the task's thread, process or asyncio task. `yield` raises the task's exception, which the hook can
        replace but not suppress. A function that returns a context manager works too. The first hook is the outermost.
        """
        self.around.add(function)
        return function

    def around_process(self, function: Around) -> Around:
        """Declare a hook around each process: a generator function that sets up, yields once, and then cleans up.

        A `def` runs in the worker and in each process for `process=True`. An `async def` runs only in the worker.
        """
        if not (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)):
            raise TypeError("around_process needs a generator function; add `yield` where the tasks run")
        self._around_process.append(function)
        return function

    def run(self, *, stop_within_s: float = 30.0) -> None:
        """Run tasks until the process receives SIGINT or SIGTERM.

        Running tasks then have `stop_within_s` seconds to end. After that, or with a second signal, they are cancelled
        and other workers get them.
        """
        if is_importing():
            return
        show_log()
        if asyncio._get_running_loop():  # noqa: SLF001 - documented for this
            raise RuntimeError("an event loop runs here already, as in Jupyter; use `await worker.run_async()`")
        import uvloop  # noqa: PLC0415 - a process that only enqueues does not need it

        self._owns_process = current_thread() is main_thread()  # otherwise it belongs to another program
        exit_timer = Timer(EXIT_WITHIN_S, _exit)
        exit_timer.daemon = True
        try:
            with suppress(asyncio.CancelledError), asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
                try:
                    runner.run(self.run_async(stop_within_s=stop_within_s))
                finally:
                    if self._owns_process:  # closing the runner hangs if a function ignores its cancellation
                        exit_timer.start()
        finally:
            exit_timer.cancel()

    async def run_async(self, *, stop_within_s: float = 30.0) -> None:
        """Do the same as `run` in an event loop that runs already. Cancelling this stops the worker at once.

        In a program that handles SIGTERM itself, such as a web server, signals do not stop the worker.
        """
        if not self._functions:
            raise ValueError("the worker has no functions; declare them with @worker.task")
        async with AsyncClient(**self._connection) as client, AsyncExitStack() as stack:
            for hook in self._around_process:
                generator = hook()
                if inspect.isasyncgen(generator):
                    await anext(generator)
                    stack.push_async_callback(anext, generator, None)
                else:
                    next(generator)
                    stack.callback(next, generator, None)
            is_init_process = self._owns_process and os.getpid() == 1
            loop = TaskLoop(
                client,
                f"{self.name}-{secrets.token_hex(4)}",
                collect_orphans(self._execute) if is_init_process else self._execute,
                concurrency=self.concurrency,
                roles=self.roles,
                from_members=self.from_members,
                types=sorted(self._functions),
                retry_policies={type_: function.retry_policy for type_, function in self._functions.items()},
                stop_within_s=stop_within_s,
            )
            if self._owns_process:
                loop.watchdog.allow_to_end_process()
            types = ", ".join(sorted(self._functions))
            url = client.workspace_url
            log.info("%s waits for tasks at %s: %s (concurrency %d)", self.name, url, types, self.concurrency)
            with stopped_by_signals(loop, stop_within_s):
                try:
                    await loop.run()
                finally:
                    if "processes" in vars(self):  # the cached property was used
                        self.processes.close()

    async def _execute(self, job: Job) -> Any:
        with continue_trace(job.traceparent):
            return await self._functions[job.type].execute(job)


def _exit() -> None:
    """Exit at once, without waiting for functions that are still running. Their tasks have been released."""
    log.warning("some functions do not end; the process ends without them")
    with suppress(OSError, ValueError):
        sys.stdout.flush()
    os._exit(1)
