"""Functions that do tasks, and the tasks that call them."""

from __future__ import annotations

import asyncio
import inspect
from copy import copy
from functools import partial, update_wrapper
from inspect import Parameter
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, Self, TypedDict, Unpack

from claudebench.core.telemetry.secret_names import MASK, names_secret
from claudebench.worker.job import FailTask, encode_json
from claudebench.worker.outcome import log
from claudebench.worker.threads import is_importing, run_in_event_loop, run_in_thread

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from datetime import datetime

    from claudebench.worker.job import Job
    from claudebench.worker.worker import Worker

WAIT_MAX_S = 60.0  # of one call
SHARED_WAIT_MAX_S = 1.0  # of one call that takes turns with others
REPLY_WITHIN_S = 5.0  # after the time that the server was asked to wait
EXPLAIN_AFTER_S = 5.0  # a worker that was started at the same time is registered by then
UNSERVED = frozenset({"no_worker", "type", "roles", "halted"})
"""The reasons of `task.why` for which a task can wait forever."""

BATCH_MAX = 100  # tasks in a request
TEXT_MAX = 200
NAMED = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY, Parameter.VAR_KEYWORD)


class TaskFailed(Exception):
    """The task failed for good or was cancelled."""


class EnqueuedTask:
    """A task that was created. `id` is such as `t-7`."""

    def __init__(self, id_: str, worker: Worker) -> None:
        """Refer to a task, also to one that another process created."""
        self.id = id_
        self._worker = worker

    def __repr__(self) -> str:
        return f"EnqueuedTask({self.id!r})"

    def result(self, timeout_s: float | None = None) -> Any:
        """Wait for the end of the task and return the result of its function.

        After 5 seconds it logs a warning if no worker can do the task.

        Raises:
            TaskFailed: the task failed for good or was cancelled.
            TimeoutError: it has not ended within this time. It continues. None waits without limit.
            ClaudeBenchError: the task was deleted, or the server cannot be reached.
        """
        deadline = inf if timeout_s is None else monotonic() + timeout_s
        wait_max_s = EXPLAIN_AFTER_S
        while True:
            task = self._worker.client.call("task.wait", **self._wait_request(deadline, wait_max_s))
            if _has_ended(task, deadline):
                return task.get("result")
            if wait_max_s == EXPLAIN_AFTER_S:
                self._warn_if_unserved()
                wait_max_s = WAIT_MAX_S

    async def result_async(self, timeout_s: float | None = None) -> Any:
        """Do the same as `result` without blocking the event loop.

        Any number of results can be awaited at once. If they are more than 100, they take turns.
        """
        client = self._worker.async_client
        deadline = inf if timeout_s is None else monotonic() + timeout_s
        wait_max_s = SHARED_WAIT_MAX_S  # at first, since others may begin to wait now
        async with asyncio.timeout(None if timeout_s is None else timeout_s + REPLY_WITHIN_S):
            while True:
                task = await client.call("task.wait", **self._wait_request(deadline, wait_max_s))
                if _has_ended(task, deadline):
                    return task.get("result")
                wait_max_s = SHARED_WAIT_MAX_S if client.is_crowded else WAIT_MAX_S

    def _warn_if_unserved(self) -> None:
        found = self._worker.client.call("task.why", id=self.id)
        if found["reason"] in UNSERVED:
            log.warning("%s waits: %s", self.id, found["explanation"])

    def _wait_request(self, deadline: float, wait_max_s: float) -> dict[str, Any]:
        left_s = max(deadline - monotonic(), 0.0)
        limit = {} if left_s == inf else {"timeout_s": left_s + REPLY_WITHIN_S}
        return {"id": self.id, "timeoutMs": round(1000 * min(left_s, wait_max_s)), **limit}


def _has_ended(task: dict[str, Any], deadline: float) -> bool:
    if task["status"] == "failed":
        raise TaskFailed(f"{task['id']}: {task['error']}")
    if task["status"] == "cancelled":
        raise TaskFailed(f"{task['id']} was cancelled")
    if task["status"] != "completed" and monotonic() >= deadline:
        status = task["status"].replace("_", " ")
        raise TimeoutError(f"{task['id']} has not ended yet; it is {status} (see: claudebench task why {task['id']})")
    return bool(task["status"] == "completed")


class TaskOptions(TypedDict, total=False):
    """How a task is queued and retried. Times are in seconds."""

    text: str
    """What lists of tasks show. Default: the call, such as `image.resize(width=640)`."""
    priority: int
    """0 to 100, highest first; default 50."""
    delay_s: float
    """The task cannot start before this time has passed."""
    run_at: datetime
    """The task cannot start before this time, which needs a time zone."""
    timeout_s: float
    """Time limit of an attempt. An attempt that exceeds it has failed."""
    retries: int
    """How often a failed task is tried again, 0 to 99; default 2."""
    retry_delay_s: float
    """Delay before the first retry, doubled for each further one, up to an hour; default 1. With 0, other workers are
    preferred for 30 seconds."""
    requires: Sequence[str]
    """Roles that the worker must have."""
    depends_on: Sequence[str]
    """Ids of tasks that must be completed before."""
    labels: Sequence[str]
    """Labels to find the task by."""


def _milliseconds(seconds: float) -> int:
    return round(seconds * 1000)


def _iso(time: datetime) -> str:
    if time.tzinfo is None:
        raise ValueError("run_at needs a time zone, such as datetime(2027, 1, 31, 9, tzinfo=ZoneInfo('Europe/Berlin'))")
    return time.isoformat()


FIELDS: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "text": ("text", str),
    "priority": ("priority", int),
    "delay_s": ("delayMs", _milliseconds),
    "run_at": ("runAt", _iso),
    "timeout_s": ("timeoutMs", _milliseconds),
    "retries": ("maxAttempts", lambda retries: retries + 1),
    "retry_delay_s": ("retryDelayMs", _milliseconds),
    "requires": ("requires", list),
    "depends_on": ("dependsOn", list),
    "labels": ("labels", list),
}
"""The field of `task.create` for each option, and the function that converts its value."""


class TaskFunction:
    """A function that does the tasks of one type. Calling it runs it directly, as in a unit test."""

    def __init__(
        self, function: Callable[..., Any], type_: str, worker: Worker, options: TaskOptions, *, process: bool
    ) -> None:
        """Create it with `Worker.task`.

        Raises:
            TypeError: the function has parameters that a task cannot fill.
        """
        self.type = type_
        self._function = function
        self._worker = worker
        self._options = options
        self._needs_process = process
        self._is_async = inspect.iscoroutinefunction(function)
        self._signature = inspect.signature(function)
        parameters = list(self._signature.parameters.values())[1:]
        self._names = {parameter.name for parameter in parameters}
        if not self._signature.parameters or any(parameter.kind not in NAMED for parameter in parameters):
            raise TypeError(
                f"{type_}: declare the function as `def name(job, width, ...)`, with a name for each argument"
            )
        if process and "<locals>" in function.__qualname__:
            raise TypeError(f"{type_}: a function with process=True must be at the top level of its module")
        update_wrapper(self, function)

    def __call__(self, job: Job, /, *args: Any, **arguments: Any) -> Any:
        """Call the function."""
        return self._function(job, *args, **arguments)

    async def execute(self, job: Job) -> Any:
        """Run a job where this function belongs: in the event loop, in a thread, or in a process of its own."""
        if self._needs_process:
            return await self._worker.processes.run(self._function, job)
        if self._is_async:
            return await run_in_event_loop(partial(self._worker.around.run_async, self.run, job))
        return await run_in_thread(partial(self._worker.around.run, self.run, job))

    def run_in_process(self, job: Job) -> Any:
        """Run a job in the process that was started for it."""
        return self._worker.around.run(self.run, job)

    def run(self, job: Job) -> Any:
        """Call the function with the arguments of a task.

        Raises:
            FailTask: the arguments do not match its parameters.
        """
        try:
            return self._function(job, **job.arguments)
        except TypeError:
            self._check(job.arguments)
            raise

    def _check(self, arguments: dict[str, Any]) -> None:
        try:
            self._signature.bind(None, **arguments)
        except TypeError as error:
            raise FailTask(f"the arguments do not match {self.type}{self._signature}: {error}") from None

    def options(self, **options: Unpack[TaskOptions]) -> Self:
        """Return this function with other options for the tasks that it enqueues.

        Raises:
            TypeError: there is no such option.
        """
        if unknown := options.keys() - FIELDS.keys():
            raise TypeError(f"{min(unknown)} is not an option of a task; use {', '.join(FIELDS)}")
        changed = copy(self)
        changed._options = {**self._options, **options}  # noqa: SLF001 - of the same class
        return changed

    def enqueue(self, /, *args: Any, **arguments: Any) -> EnqueuedTask:
        """Create a task that calls this function with these arguments.

        A keyword that is no parameter of the function can be one of `TaskOptions`: `resize.enqueue(width=640,
        delay_s=60)`. If the function has a parameter of the same name, use `resize.options(delay_s=60).enqueue(...)`.

        Raises:
            TypeError: the arguments do not match the parameters, or are not JSON.
            ClaudeBenchError: the server refused the task or cannot be reached.
        """
        return self._enqueued(self._worker.client.call("task.create", **self.request(*args, **arguments)))

    async def enqueue_async(self, /, *args: Any, **arguments: Any) -> EnqueuedTask:
        """Do the same as `enqueue` without blocking the event loop."""
        return self._enqueued(await self._worker.async_client.call("task.create", **self.request(*args, **arguments)))

    def enqueue_many(self, calls: Iterable[Mapping[str, Any]]) -> list[EnqueuedTask]:
        """Create a task for each mapping of arguments and options, with one request for up to 100 tasks.

        Raises:
            TypeError: some arguments do not match, or are not JSON. No task was created.
            ClaudeBenchError: the server refused a task or cannot be reached. Others may exist.
        """
        requests = [("task.create", self.request(**call)) for call in calls]
        tasks = []
        for start in range(0, len(requests), BATCH_MAX):
            for reply in self._worker.client.batch(requests[start : start + BATCH_MAX]):
                if isinstance(reply, Exception):
                    raise reply
                tasks.append(self._enqueued(reply))
        return tasks

    def request(self, /, *args: Any, **arguments: Any) -> dict[str, Any]:
        """Return the parameters of `task.create` for a call."""
        if is_importing():
            raise RuntimeError(
                "this process only imports the function of a task; enqueue below `if __name__ == '__main__':`"
            )
        options: dict[str, Any] = {"retry_delay_s": 1.0, **self._options}
        for name in FIELDS.keys() & arguments.keys() - self._names:
            options[name] = arguments.pop(name)
        bound = dict(list(self._signature.bind(None, *args, **arguments).arguments.items())[1:])
        for parameter in self._signature.parameters.values():
            if parameter.kind is Parameter.VAR_KEYWORD:
                bound |= bound.pop(parameter.name, {})
        shown = (f"{name}={MASK if names_secret(name) else repr(value)}" for name, value in bound.items())
        call = f"{self.type}({', '.join(shown)})"
        try:
            encoded = encode_json(bound)
        except TypeError as error:
            raise TypeError(f"the arguments of {self.type} are not JSON: {error}") from None
        return {
            "text": call if len(call) <= TEXT_MAX else call[: TEXT_MAX - 3] + "...",
            "type": self.type,
            "arguments": encoded,
            **{FIELDS[name][0]: FIELDS[name][1](value) for name, value in options.items()},
        }

    def _enqueued(self, task: dict[str, Any]) -> EnqueuedTask:
        return EnqueuedTask(task["id"], self._worker)
