"""`TaskFunction`, a function declared with `@worker.task`, and `EnqueuedTask`, the handle of one call to it."""

from __future__ import annotations

import asyncio
import inspect
import re
from contextlib import contextmanager
from copy import copy
from datetime import datetime, timedelta
from functools import partial, update_wrapper
from importlib import import_module
from inspect import Parameter
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, ParamSpec, Protocol, Self, TypedDict, TypeVar, Unpack

import msgspec

from claudebench.base.secrets.secret_names import MASK, names_secret
from claudebench.client.command_group import CallOptions
from claudebench.client.generated.types import TaskRetryPolicy
from claudebench.client.worker.around import KEEP_UNDEFINED_NAMES
from claudebench.client.worker.exits import run_in_event_loop
from claudebench.client.worker.job import FailTask, Job, ReleaseTask, create_local_job, current_job
from claudebench.client.worker.outcome import log
from claudebench.client.worker.threads import is_importing, run_in_thread
from claudebench.client.worker.values import ValueType, find_dropped_field

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.client import Client
    from claudebench.client.generated.types import Task, TaskExplanation
    from claudebench.client.worker.around import AroundTasks

SHARED_WAIT_MAX_S = 1.0  # the longest `task.wait` call while other callers need the connection
REPLY_WITHIN_S = 5.0  # extra time for the reply, after the server's own wait has ended
EXPLAIN_AFTER_S = 5.0  # when to call `task.why`; also the longest `task.wait`, which a thread cannot interrupt
UNSERVED = frozenset({"no_worker", "type", "roles", "member", "halted"})
"""The reasons of `task.why` for which a task can wait forever."""

BATCH_MAX = 100  # tasks in a request
TEXT_MAX = 200
NAMED_KINDS = {Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY, Parameter.VAR_KEYWORD}
# During a deployment, a task waits 14 minutes in total for a newer worker. A 20th release would dead-letter it.
DEPLOY_RELEASES_MAX = 19
DEPLOY_DELAY_MAX_S = 60
# Errors of msgspec and pydantic about an enum value or a field that newer code may have added.
NEW_VALUE = re.compile(r"Invalid enum value|unknown field|\[type=(enum|literal_error|extra_forbidden)]")
JSON_KEY = re.compile(r'"([\w-]{1,200})":')

Arguments = ParamSpec("Arguments")
Returned = TypeVar("Returned")  # by a direct call, so a coroutine for an async function
Result = TypeVar("Result")
_process_functions: dict[tuple[str, str, str], TaskFunction[..., Any, Any]] = {}
"""The functions with `process=True`, by their address: module, qualified name and task type."""


class ProcessRunner(Protocol):
    """An object that runs a task function in another process. `ProcessPool` implements it."""

    async def run(self, function: TaskFunction[..., Any, Any], job: Job) -> Any:
        """Run the job and return its result."""


class TaskHost(Protocol):
    """The services that a task function needs to enqueue and run tasks. `Worker` implements it."""

    @property
    def client(self) -> Client:
        """The blocking client."""

    @property
    def async_client(self) -> AsyncClient:
        """The asyncio client."""

    @property
    def around(self) -> AroundTasks:
        """The setup and cleanup for each task."""

    @property
    def processes(self) -> ProcessRunner:
        """The runner for functions with `process=True`."""


class TaskFailed(Exception):
    """The task failed for good, was cancelled, or cannot start because of its dependencies."""


class EnqueuedTask(Generic[Result]):
    """A handle of a created task, with which you can wait for its result. `id` is the task's id, such as `t-7`."""

    def __init__(self, id_: str, worker: TaskHost, convert: Callable[[Any], Result] = lambda json: json) -> None:
        """Refer to a task, also to one that another process created."""
        self.id = id_
        self._convert = convert  # converts the JSON result to the function's return type
        self._worker = worker
        self._has_warned = False  # whether the reason for a long wait was logged

    def __repr__(self) -> str:
        return f"EnqueuedTask({self.id!r})"

    def result(self, timeout_s: float | None = None) -> Result:
        """Wait for the end of the task and return the result of its function.

        After 5 seconds it logs a warning if no worker can do the task. When called inside another task's function, the
        worker may run this task in the waiting function's slot.

        Raises:
            TaskFailed: the task or one of its dependencies failed for good or was cancelled.
            TimeoutError: it has not ended within this time. It continues. None waits without limit.
            TypeError: the result does not match the return annotation of the function.
            ClaudeBenchError: the task was deleted, or the server cannot be reached.
        """
        deadline = inf if timeout_s is None else monotonic() + timeout_s
        with _waiting_for(self.id):
            while True:
                wait_ms, options = _plan_wait(deadline, EXPLAIN_AFTER_S)
                task = self._worker.client.task.wait(self.id, timeout_ms=wait_ms, **options)
                if _check_completed(task, deadline):
                    return self._convert(task.result)
                if task.status == "pending":
                    self._check_reason(task, self._worker.client.task.why(self.id))

    async def result_async(self, timeout_s: float | None = None) -> Result:
        """Do the same as `result` without blocking the event loop.

        Any number of results can be awaited at once. If they are more than 100, they take turns.
        """
        client = self._worker.async_client
        deadline = inf if timeout_s is None else monotonic() + timeout_s
        wait_max_s = SHARED_WAIT_MAX_S  # at first, since others may begin to wait now
        explain_at = monotonic() + EXPLAIN_AFTER_S
        with _waiting_for(self.id):
            async with asyncio.timeout(None if timeout_s is None else timeout_s + REPLY_WITHIN_S):
                while True:
                    wait_ms, options = _plan_wait(deadline, wait_max_s)
                    task = await client.task.wait(self.id, timeout_ms=wait_ms, **options)
                    if _check_completed(task, deadline):
                        return self._convert(task.result)
                    if task.status == "pending" and monotonic() >= explain_at:
                        self._check_reason(task, await client.task.why(self.id))
                    wait_max_s = SHARED_WAIT_MAX_S if client.is_crowded else EXPLAIN_AFTER_S

    def _check_reason(self, task: Task, why: TaskExplanation) -> None:
        """Raise `TaskFailed` if the reply of `task.why` shows that the task cannot start. Warn once if it may not."""
        job = current_job.get()
        if why.reason == "blocked":
            raise TaskFailed(f"{self.id} cannot start. {why.explanation} (see: claudebench task why {self.id})")
        if job and job.id in (task.open_dependencies or ()):
            raise TaskFailed(f"{self.id} cannot start, because it depends on {job.id}, which waits for its result")
        if (job or why.reason in UNSERVED) and not self._has_warned:
            log.warning("%s waits: %s", self.id, why.explanation)
            self._has_warned = True


def _plan_wait(deadline: float, wait_max_s: float) -> tuple[int, CallOptions]:
    """Return the milliseconds and the options for a `task.wait` that ends at the deadline, or after `wait_max_s`."""
    left_s = max(deadline - monotonic(), 0.0)
    options = CallOptions() if left_s == inf else CallOptions(timeout_s=left_s + REPLY_WITHIN_S)
    return round(1000 * min(left_s, wait_max_s)), options


@contextmanager
def _waiting_for(id_: str) -> Iterator[None]:
    """Mark the current job as waiting for a task during the block, so that the worker can lend out its slot."""
    job = current_job.get() or create_local_job()  # outside of a task, nobody is notified
    job.set_waiting(id_, is_waiting=True)
    try:
        yield
    finally:
        job.set_waiting(id_, is_waiting=False)


def _check_completed(task: Task, deadline: float) -> bool:
    """Return whether the task is completed. Raise if it failed, was cancelled, or is still open at the deadline."""
    if task.status == "failed":
        raise TaskFailed(f"{task.id}: {task.error}")
    if task.status == "cancelled":
        raise TaskFailed(f"{task.id} was cancelled")
    if task.status != "completed" and monotonic() >= deadline:
        status = task.status.replace("_", " ")
        raise TimeoutError(f"{task.id} has not ended yet; it is {status} (see: claudebench task why {task.id})")
    return task.status == "completed"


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


def _strings(values: Iterable[object]) -> list[object]:
    strings = list(values)
    if isinstance(values, str) or not all(isinstance(value, str) for value in strings):
        raise TypeError(f"{values!r} is not a list of strings; write it like labels=['nightly'], depends_on=[task.id]")
    return strings


def _milliseconds(seconds: float | timedelta) -> int:
    if isinstance(seconds, timedelta):
        raise TypeError("an option that ends in _s is a number of seconds; call total_seconds() on the timedelta")
    return round(seconds * 1000)


def _iso(time: datetime) -> str:
    if time.tzinfo is None:
        raise ValueError("run_at needs a time zone, such as datetime(2027, 1, 31, 9, tzinfo=ZoneInfo('Europe/Berlin'))")
    return time.isoformat()


class OptionField(NamedTuple):
    """The field of `task.create` that an option sets, and the function that converts the option's value."""

    name: str
    convert: Callable[[Any], Any]


FIELDS = {
    "text": OptionField("text", str),
    "priority": OptionField("priority", int),
    "delay_s": OptionField("delayMs", _milliseconds),
    "run_at": OptionField("runAt", _iso),
    "timeout_s": OptionField("timeoutMs", _milliseconds),
    "retries": OptionField("maxAttempts", lambda retries: retries + 1),
    "retry_delay_s": OptionField("retryDelayMs", _milliseconds),
    "requires": OptionField("requires", _strings),
    "depends_on": OptionField("dependsOn", _strings),
    "labels": OptionField("labels", _strings),
}
RETRY_OPTIONS = ("retries", "retry_delay_s", "timeout_s")


class TaskFunction(Generic[Arguments, Returned, Result]):
    """A function that does the tasks of one type. Calling it runs it directly, as in a unit test."""

    def __init__(self, function: Callable[..., Any], type_: str, worker: TaskHost, *, process: bool) -> None:
        """Create it with `Worker.task`.

        Raises:
            TypeError: the function cannot do tasks.
        """
        update_wrapper(self, function)  # first, because it copies the attributes of the function
        self.type = type_
        self._function = function
        self._worker = worker
        self._options: TaskOptions = {}
        self._needs_process = process
        self._signature = inspect.signature(function, **KEEP_UNDEFINED_NAMES)
        self._checked_shape: tuple[object, ...] = ()  # the last valid call's number of arguments, and its keywords
        self._has_warned = False  # whether it was logged that tasks wait for a newer worker
        original = _find_original(function)
        if problem := _find_problem(original, list(self._signature.parameters.values()), process=process):
            raise TypeError(f"{type_}: {problem}")
        self._is_async = inspect.iscoroutinefunction(original) or inspect.iscoroutinefunction(function)
        self._async_call = self._call if inspect.iscoroutinefunction(function) else self._call_wrapper
        namespace = getattr(original, "__globals__", {})
        self._result_type = ValueType(f"the result of {type_}", self._signature.return_annotation, namespace)
        self._parameter_types: dict[str, ValueType] = {}
        self._kwargs_type: Any = None  # the type of a `**` parameter, if there is one
        for name, parameter in list(self._signature.parameters.items())[1:]:
            label = f"the argument {name} of {type_}"
            is_optional = parameter.default is None
            self._parameter_types[name] = ValueType(label, parameter.annotation, namespace, is_optional=is_optional)
            if parameter.kind is Parameter.VAR_KEYWORD:
                self._kwargs_type = self._parameter_types.pop(name)
        if process:
            # The key by which a pool process finds this function. It imports the main module under another name.
            self.address = (original.__module__.replace("__mp_main__", "__main__"), original.__qualname__, type_)
            _process_functions[self.address] = self

    def __call__(self, job: Job | None, /, *args: Arguments.args, **arguments: Arguments.kwargs) -> Returned:
        """Call the function. For None, it receives a job with the id `t-0`, whose log and progress are not sent."""
        if job is None:
            job = create_local_job(self.type)
        return self._function(job, *args, **arguments)  # type: ignore[no-any-return]

    async def execute(self, job: Job) -> Any:
        """Run a job where this function belongs: in the event loop, in a thread, or in a process of its own."""
        if self._needs_process:
            return await self._worker.processes.run(self, job)
        if self._is_async:
            return await run_in_event_loop(partial(self._worker.around.run_async, self._async_call, job))
        return await run_in_thread(partial(self._worker.around.run, self._call_blocking, job))

    def run_in_process(self, job: Job) -> Any:
        """Run a job in the process that was started for it."""
        if self._is_async:
            return asyncio.run(self._worker.around.run_async(self._async_call, job))
        return self._worker.around.run(self._call_blocking, job)

    def _call_blocking(self, job: Job) -> Any:
        """Call the function in this thread. If it returns a coroutine, run that in a new event loop."""
        result = self._call(job)
        return asyncio.run(result) if inspect.iscoroutine(result) else result

    async def _call_wrapper(self, job: Job) -> Any:
        """Call a plain wrapper of an async function. It either returns the coroutine, or blocks until that ends."""
        result = await run_in_thread(partial(self._call, job))
        return await result if inspect.isawaitable(result) else result

    def _call(self, job: Job) -> Any:
        """Convert the job's JSON arguments to their annotated types, and call the function.

        An unknown parameter, field or enum value may come from newer code, so the task is released instead of failed.
        """
        arguments = {}
        for name, value in job.arguments.items():
            type_ = self._parameter_types.get(name, self._kwargs_type)
            if not type_:
                # If a required argument is missing as well, the call is simply wrong, and fails here.
                self._check_arguments({name: None for name in job.arguments if name in self._parameter_types})
                raise self._leave_to_newer_worker(job, f"{self.type}{self._signature} has no parameter {name[:100]!r}")
            try:
                arguments[name] = type_.decode(value)
            except TypeError as error:
                if NEW_VALUE.search(str(error)):
                    raise self._leave_to_newer_worker(job, str(error)) from None
                raise FailTask(str(error)) from None
            if arguments[name] is not value:
                field = find_dropped_field(value, arguments[name])
                if field:
                    raise self._leave_to_newer_worker(job, f"{name} of {self.type} has no field {field[:100]!r}")
        try:
            return self._function(job, **arguments)
        except TypeError:
            self._check_arguments(arguments)  # if they match, the error came from inside the function
            raise

    def _check_arguments(self, arguments: dict[str, Any]) -> None:
        """Raise `FailTask` if the function cannot be called with these argument names."""
        try:
            self._signature.bind(None, **arguments)  # None stands in for the job
        except TypeError as error:
            raise FailTask(f"the arguments do not match {self.type}{self._signature}: {error}") from None

    def _leave_to_newer_worker(self, job: Job, problem: str) -> Exception:
        """Return the exception that releases the task with a growing delay, or fails it after too many releases."""
        releases = job.task.releases or 0
        if releases >= DEPLOY_RELEASES_MAX:
            return FailTask(f"{problem}, and no newer worker took the task; correct the call or update the workers")
        if not self._has_warned:
            self._has_warned = True
            log.warning("%s: %s; such tasks wait for a newer worker, for about 14 minutes", job.id, problem)
        job.log(f"{problem}; waiting for a newer worker")
        return ReleaseTask(min(2**releases, DEPLOY_DELAY_MAX_S))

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

    @property
    def retry_policy(self) -> TaskRetryPolicy:
        """The fields of `task.create` that `retries`, `retry_delay_s` and `timeout_s` set."""
        options = self._options.items()
        fields = {FIELDS[name].name: FIELDS[name].convert(value) for name, value in options if name in RETRY_OPTIONS}
        return msgspec.convert(fields, TaskRetryPolicy)

    def enqueue(self, /, *args: Arguments.args, **arguments: Arguments.kwargs) -> EnqueuedTask[Result]:
        """Create a task that calls this function with these arguments.

        Set options with `resize.options(delay_s=60).enqueue(width=640)`. A keyword that is no parameter of the function
        can be an option too, but type checkers report it.

        Raises:
            TypeError: the arguments do not match the parameters, or would not arrive unchanged.
            ClaudeBenchError: the server refused the task or cannot be reached.
        """
        return self._enqueued(self._worker.client.call("task.create", **self.request(*args, **arguments)))

    async def enqueue_async(self, /, *args: Arguments.args, **arguments: Arguments.kwargs) -> EnqueuedTask[Result]:
        """Do the same as `enqueue` without blocking the event loop."""
        return self._enqueued(await self._worker.async_client.call("task.create", **self.request(*args, **arguments)))

    def enqueue_many(self, calls: Iterable[Mapping[str, Any]]) -> list[EnqueuedTask[Result]]:
        """Create a task for each mapping of arguments and options, with one request for up to 100 tasks.

        Raises:
            TypeError: some arguments do not match, or would not arrive unchanged. No task was created.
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
        """Return the parameters of `task.create` for a call.

        The task's default text shows the call. An argument is masked there if its name, or a key in it, suggests a
        secret.
        """
        if is_importing():
            raise RuntimeError(
                "this process only imports the function of a task; enqueue below `if __name__ == '__main__':`"
            )
        options: dict[str, Any] = {"retry_delay_s": 1.0, **self._options}
        # A keyword is an option only if the function has no parameter of that name.
        for name in FIELDS.keys() & (arguments.keys() - self._parameter_types.keys()):
            options[name] = arguments.pop(name)
        call_shape = (len(args), *arguments)
        if call_shape != self._checked_shape:  # `bind` is slow, and ignores the values
            try:
                self._signature.bind(None, *args, **arguments)  # None stands in for the job
            except TypeError as error:
                raise TypeError(f"{self.type}({', '.join(self._parameter_types)}): {error}") from None
            self._checked_shape = call_shape
        shown = []
        encoded = {}
        named_arguments = dict(zip(self._parameter_types, args, strict=False)) | arguments
        for name, value in named_arguments.items():
            encoded[name] = self._parameter_types.get(name, self._kwargs_type).encode(value)
            names = {name, *JSON_KEY.findall(str(encoded[name], "utf-8"))}
            has_secret = any(map(names_secret, names))
            shown.append(f"{name}={MASK if has_secret else repr(value)}")
        call = f"{self.type}({', '.join(shown)})"
        return {
            "text": call if len(call) <= TEXT_MAX else call[: TEXT_MAX - 3] + "...",
            "type": self.type,
            "arguments": encoded,
            **{FIELDS[option].name: FIELDS[option].convert(value) for option, value in options.items()},
        }

    def _enqueued(self, task: dict[str, Any]) -> EnqueuedTask[Result]:
        return EnqueuedTask(task["id"], self._worker, self._result_type.decode)


def _find_original(function: Any) -> Any:
    """Return the function behind wrappers, `partial` and callable objects."""
    function = inspect.unwrap(function)
    if isinstance(function, partial):
        return _find_original(function.func)
    return function if inspect.isroutine(function) or inspect.isclass(function) else _find_original(function.__call__)


def _find_problem(original: Any, parameters: list[Parameter], *, process: bool) -> str:
    """Return why a function cannot be declared as a task, or '' if it can."""
    if inspect.isclass(original) or inspect.isgeneratorfunction(original) or inspect.isasyncgenfunction(original):
        return "a class or a generator cannot do tasks; declare a function that returns its result"
    takes_job = bool(parameters) and parameters[0].kind in {Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD}
    others_are_named = all(parameter.kind in NAMED_KINDS for parameter in parameters[1:])
    if not takes_job or not others_are_named:
        return "declare it as `def name(job, width, ...)`, with a name for each argument; wrappers need functools.wraps"
    first = parameters[0]
    if first.name in {"self", "cls"}:
        return "a method needs its object; declare it with `worker.task(mailer.send)`, or name the first parameter job"
    if first.annotation is not Parameter.empty and not re.search(r"(?i)job\b|Any\b|object", str(first)):
        return f"the first parameter receives the job; add `job` before `{first}`"
    if process and "<locals>" in original.__qualname__:
        return "a function with process=True must be at the top level of its module"
    return ""


def find_function(module: str, name: str, type_: str) -> TaskFunction[..., Any, Any]:
    """Import a module in a pool process, and return the function with this address. Raise `FailTask` if it has none."""
    import_module(module)
    if function := _process_functions.get((module, name, type_)):
        return function
    raise FailTask(f"importing {module} does not declare {type_}; with process=True, declare it at its top level")
