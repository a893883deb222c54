"""Runs functions in processes of their own.

A process imports the program of the worker again, as `multiprocessing` does with `spawn`, and is kept for later jobs.
Tasks, output and results are JSON on a pipe. The worker sends `[function address, task]`, or an empty message to end
the process. The process acknowledges a task with an empty message. It then sends any number of `[method, *arguments]`,
which call that method of the worker's `Job`, and finally the outcome (see `_run_job`).

SIGTERM does not cancel a job, because a service manager sends it to all processes of a worker that is to stop.
"""

from __future__ import annotations

import inspect
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from contextvars import copy_context
from functools import partial
from math import inf
from multiprocessing import Pipe
from pathlib import Path
from threading import Event, Lock, Thread
from typing import TYPE_CHECKING, Any, NoReturn

import msgspec

from claudebench.base.retry import doubled_s
from claudebench.base.trace_context import continue_trace
from claudebench.client.worker.job import FailTask, Job, OutputKind, ReleaseTask, encode_result, last_line, to_utf8
from claudebench.client.worker.outcome import log, log_exception
from claudebench.client.worker.task_function import TaskFunction, find_function
from claudebench.client.worker.threads import JobCancelled, run_in_thread
from claudebench.client.worker.watchdog import pool_mark

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

KILL_AFTER_S = 10.0
EXIT_WITHIN_S = 5.0
WORKER_CHECK_S = 0.25
# A task whose process did not start is released with a delay, which doubles with each release.
RELEASE_DELAY_FIRST_S = 1.0
RELEASE_DELAY_MAX_S = 60.0
CANCEL = signal.SIGUSR1
MAIN = Path(__file__).with_name("process_main.py")

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode


class ProcessEndedBeforeJob(Exception):
    """The process ended before it began the job, so the job can safely run in another process."""


class ProcessPool:
    """The processes for functions with `process=True`. The pool grows whenever all of them are busy."""

    def __init__(self, directory: Path, max_tasks: int | None, max_memory_mb: float | None) -> None:
        """Create a pool without processes. They start in `directory`, and are replaced when they reach a limit."""
        self._directory = directory
        self._max_tasks = max_tasks
        self._max_memory_mb = max_memory_mb
        self._idle_processes: list[FunctionProcess] = []
        self._processes: list[FunctionProcess] = []  # idle and busy ones, so that `close` can end them all

    async def run(self, function: TaskFunction[..., Any, Any], job: Job) -> Any:
        """Run a job in an idle process, or in a new one if none is left, and return the function's result.

        When this is cancelled, `JobCancelled` is raised in the function, and the process gets SIGKILL after 10 seconds.

        Raises:
            FailTask: the function failed, or the process ended without a result.
            ReleaseTask: the function raised it, or no process could be started.
        """
        while self._idle_processes:
            with suppress(ProcessEndedBeforeJob):  # it died while it was idle, so try the next one
                return await self._run_in(self._idle_processes.pop(), function, job)
        try:
            process = FunctionProcess(self._directory)
            alive = [other for other in self._processes if not other.has_ended.is_set()]
            self._processes = [process, *alive]
            return await self._run_in(process, function, job)
        except (OSError, ProcessEndedBeforeJob) as error:
            log.warning("%s is released, because its process did not start: %s", job.id, error)
            release_number = (job.task.releases or 0) + 1
            raise ReleaseTask(doubled_s(RELEASE_DELAY_FIRST_S, RELEASE_DELAY_MAX_S, release_number)) from None

    async def _run_in(self, process: FunctionProcess, function: TaskFunction[..., Any, Any], job: Job) -> Any:
        """Run a job in a process. Afterwards keep the process for reuse, or close it if it has reached a limit.

        A process that has died, or whose job was cancelled, never counts as idle again, and so is not reused.
        """
        try:
            return await run_in_thread(partial(process.run, function, job), process.cancel)
        finally:
            if process.is_idle and self._has_reached_limit(process):
                process.close()
            elif process.is_idle:
                self._idle_processes.append(process)

    def _has_reached_limit(self, process: FunctionProcess) -> bool:
        """Return whether a process must be replaced, because it uses too much memory or has run enough tasks."""
        if self._max_memory_mb:
            memory_mb = process.memory_mb()
            if memory_mb > self._max_memory_mb:
                log.info("process %d uses %d MB and is replaced", process.pid, memory_mb)
                return True
        return process.job_count >= (self._max_tasks or inf)

    def close(self) -> None:
        """End the idle processes, kill those that have a job, and wait for all."""
        while self._idle_processes:
            self._idle_processes.pop().close()
        for process in self._processes:
            if not process.is_idle:
                process.kill()
            process.has_ended.wait(KILL_AFTER_S)


class FunctionProcess:
    """A process that runs one job at a time. It leads a session, so that a signal reaches the programs it starts."""

    def __init__(self, directory: Path) -> None:
        """Start the process, and a thread that cleans up when it exits."""
        self.job_count = 0
        self.has_ended = Event()
        self._has_job = False
        self._is_cancelled = False
        self._pipe, other_end = Pipe()
        flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]  # noqa: SLF001 - such as -O
        self._process = subprocess.Popen(  # noqa: S603 - this interpreter
            (sys.executable, *flags, "-P", MAIN, str(other_end.fileno()), pool_mark()),
            stdin=subprocess.DEVNULL,
            pass_fds=(other_end.fileno(),),
            cwd=directory,
            start_new_session=True,
        )
        self.pid = self._process.pid
        Thread(target=self._watch, args=(other_end,), daemon=True).start()

    @property
    def is_idle(self) -> bool:
        """Whether its last job has ended without being cancelled."""
        return not (self._has_job or self._is_cancelled)

    def memory_mb(self) -> float:
        """Return its resident memory, without the memory of the programs that it started."""
        import psutil  # noqa: PLC0415 - slow to import in each process

        try:
            return int(psutil.Process(self.pid).memory_info().rss) / 1e6
        except psutil.Error:  # it has ended
            return 0

    def cancel(self) -> None:
        """End the job and the process. The programs that it started get SIGTERM."""
        self._is_cancelled = True
        self._process.send_signal(CANCEL)
        self._signal_all(signal.SIGTERM)
        Thread(target=self.kill, args=(KILL_AFTER_S,), daemon=True).start()

    def close(self) -> None:
        """Let a process that has no job end, without waiting for it."""
        with suppress(OSError):  # it has ended
            self._pipe.send_bytes(b"")
        Thread(target=self.kill, args=(EXIT_WITHIN_S,), daemon=True).start()

    def kill(self, after_s: float = 0) -> None:
        """Kill the process and those that it started, unless it ends within this time."""
        self.has_ended.wait(after_s)
        self._signal_all(signal.SIGKILL)

    def run(self, function: TaskFunction[..., Any, Any], job: Job) -> Any:
        """Run a job and return its result. If it is cancelled, this returns when the process has ended.

        This blocks, and passes the function's progress and output on to `job`. If the process dies during the job, the
        attempt fails with `FailTask`. If it dies earlier, `ProcessEndedBeforeJob` is raised.
        """
        self._has_job = True
        has_begun = False
        self.job_count += 1
        try:
            if self.job_count == 1:  # a new process must first import the worker's program
                self._pipe.send((os.getpid(), _describe_program()))
            self._pipe.send_bytes(_encode((function.address, job.task_json)))
            self._pipe.recv_bytes()  # the acknowledgement
            has_begun = True
            while True:
                kind, *values = _decode(self._pipe.recv_bytes())
                if kind not in {"progress", "log", "set_waiting"}:
                    break  # this is the outcome
                getattr(job, kind)(*values)
        except (EOFError, OSError):
            self.kill(KILL_AFTER_S)
            error = f"the process of the function ended with exit code {self._process.wait()}"
            if has_begun:
                raise FailTask(error, retryable=True) from None
            raise ProcessEndedBeforeJob(error) from None
        if self._is_cancelled:
            self.close()
            self.has_ended.wait()
        self._has_job = False
        return _finish(kind, *values)

    def _watch(self, other_end: Connection) -> None:
        """Wait until the process exits, then kill its children and shut down the pipe, which wakes up `run`.

        The pipe would not close by itself, because children can inherit it.
        """
        self._process.wait()
        self.kill()
        self.has_ended.set()
        with other_end, socket.socket(fileno=os.dup(other_end.fileno())) as shared, suppress(OSError):
            shared.shutdown(socket.SHUT_RDWR)  # also for children that have left the session

    def _signal_all(self, number: signal.Signals) -> None:
        if not self.has_ended.is_set():  # otherwise the pid can belong to another process
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, number)


def _describe_program() -> dict[str, Any]:
    """Return what `multiprocessing.spawn.prepare` needs to import the program of this process."""
    main = sys.modules["__main__"]
    program: dict[str, Any] = {"sys_path": sys.path, "sys_argv": sys.argv}
    if spec := getattr(main, "__spec__", None):
        program["init_main_from_name"] = spec.name
    elif hasattr(main, "__file__"):
        program["init_main_from_path"] = main.__file__
    return program


def _finish(kind: str, *values: Any) -> Any:
    """Turn an outcome of `_run_job` back into the function's result or exception."""
    if kind == "release":
        raise ReleaseTask(*values)
    if kind == "fail":
        error, retryable = values
        raise FailTask(error, retryable=retryable)
    return values[0]


class ProcessJob(Job):
    """The job in the process that runs it. What it reports goes to the worker."""

    __slots__ = ("_lock", "_pipe")

    def __init__(self, task_json: dict[str, Any], pipe: Connection) -> None:
        """Create the job from the task of the worker."""
        super().__init__(task_json)
        self._pipe = pipe
        self._lock = Lock()

    def progress(self, share: float, message: str = "") -> None:
        """Send the progress to the worker."""
        self.send("progress", float(share), to_utf8(message))

    def log(self, text: str, kind: OutputKind = "log") -> None:
        """Send a line of output to the worker."""
        self.send("log", to_utf8(text), kind)

    def set_waiting(self, id_: str, is_waiting: bool) -> None:  # noqa: FBT001 - as in Job
        """Send the worker the task for which the function waits."""
        self.send("set_waiting", id_, is_waiting)

    def send(self, *message: Any) -> None:
        """Send a message to the worker."""
        data = _encode(message)
        with self._lock:
            self._pipe.send_bytes(data)


def run_jobs(pipe: Connection, worker_pid: int) -> None:
    """Run jobs in the new process until the worker closes it or cancels one."""
    Thread(target=_end_with_worker, args=(worker_pid,), daemon=True).start()
    signal.signal(signal.SIGTERM, lambda *_: None)  # programs would inherit SIG_IGN
    os.register_at_fork(after_in_child=partial(signal.signal, signal.SIGTERM, signal.SIG_DFL))
    is_first = True
    with ExitStack() as stack, suppress(EOFError, JobCancelled):
        while message := pipe.recv_bytes():
            address, task = _decode(message)
            job = ProcessJob(task, pipe)
            signal.signal(CANCEL, partial(_cancel, job))
            if is_first:
                _enter_process(find_function(*address), stack)
            is_first = False
            pipe.send_bytes(b"")  # from now on, the end of this process uses an attempt of the task
            job.send(*copy_context().run(_run_job, job, address))


def _enter_process(function: Any, stack: ExitStack) -> None:
    """Run the worker's synchronous `around_process` hooks up to their `yield`. Closing `stack` runs the rest."""
    for hook in function._worker._around_process:  # noqa: SLF001 - of this package
        generator = hook()
        if inspect.isgenerator(generator):
            next(generator)
            stack.callback(next, generator, None)


def _cancel(job: Job, *_: object) -> NoReturn:
    """Handle the `CANCEL` signal in a pool process, by raising `JobCancelled` inside the running function."""
    job.mark_cancelled("stopped")
    raise JobCancelled


def _run_job(job: Job, address: list[str]) -> tuple[Any, ...]:
    """Run a job and return `("complete", result)`, `("release", delay_s)` or `("fail", error, retryable)`."""
    try:
        function = find_function(*address)
        with continue_trace(job.traceparent):
            return "complete", encode_result(function.run_in_process(job))
    except ReleaseTask as release:
        return "release", release.delay_s
    except FailTask as error:
        return "fail", to_utf8(str(error)), error.retryable
    except Exception as error:  # noqa: BLE001 - the worker reports it
        log_exception(job, error)
        return "fail", to_utf8(last_line(error)), True


def _end_with_worker(worker_pid: int) -> None:
    """Kill this process and those that it started if the worker was killed together with its watchdog."""
    while os.getppid() == worker_pid:
        time.sleep(WORKER_CHECK_S)
    os.killpg(0, signal.SIGKILL)
