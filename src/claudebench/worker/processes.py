"""Runs functions in processes of their own.

A process imports the program of the worker again, as `multiprocessing` does with `spawn`, and is kept for later jobs.
Tasks, output and results are JSON on a pipe.
"""

from __future__ import annotations

import importlib
import multiprocessing
import os
import signal
import time
import traceback
from contextlib import suppress
from functools import partial, reduce
from multiprocessing.connection import wait
from threading import Lock, Thread
from time import monotonic
from typing import TYPE_CHECKING, Any, NoReturn

import msgspec

from claudebench.trace_context import continue_trace
from claudebench.worker.job import FailTask, Job, ReleaseTask, encode_result, last_line, to_utf8
from claudebench.worker.threads import JobCancelled, run_in_thread

if TYPE_CHECKING:
    from collections.abc import Callable
    from multiprocessing.connection import Connection

KILL_AFTER_S = 10.0
EXIT_WITHIN_S = 2.0

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode
_spawn = multiprocessing.get_context("spawn")


class ProcessPool:
    """Starts a process whenever all others have a job."""

    def __init__(self) -> None:
        """Create a pool without processes."""
        self._idle: list[FunctionProcess] = []
        self._busy: set[FunctionProcess] = set()

    async def run(self, function: Callable[..., Any], job: Job) -> Any:
        """Run a job. `function` is the function that a worker declared at the top level of a module.

        When this is cancelled, the process gets SIGTERM, which raises `JobCancelled` in the function, and SIGKILL after
        10 seconds.

        Raises:
            FailTask: the function failed, or the process ended without a result.
            ReleaseTask: the function raised it.
        """
        process = self._idle.pop() if self._idle else FunctionProcess()
        self._busy.add(process)
        try:
            return await run_in_thread(partial(process.run, function, job), process.stop)
        finally:
            self._busy.discard(process)
            if process.is_idle:
                self._idle.append(process)

    def close(self) -> None:
        """End the idle processes and kill the others."""
        for process in self._busy:
            process.stop(signal.SIGKILL)
        while self._idle:
            self._idle.pop().close()


class FunctionProcess:
    """A process that runs one job at a time. It leads a session, so that a signal reaches the programs it starts."""

    def __init__(self) -> None:
        """Create the process without starting it."""
        self.is_idle = False
        self._pipe, self._other_end = _spawn.Pipe()
        self._stop_requests, self._stop_sender = _spawn.Pipe(duplex=False)
        self._process = _spawn.Process(target=_run_jobs, args=(self._other_end,))

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        """End the job and the process with a signal, and with SIGKILL after 10 seconds."""
        with suppress(OSError):  # it has ended
            self._stop_sender.send_bytes(number.name.encode())

    def close(self) -> None:
        """End a process that has no job."""
        self._pipe.close()
        if not wait([self._process.sentinel], EXIT_WITHIN_S):
            self._signal(signal.SIGKILL)
        self._process.join()
        self._stop_requests.close()
        self._stop_sender.close()

    def run(self, function: Callable[..., Any], job: Job) -> Any:
        """Run a job and return its result. The process is idle afterwards, unless it was stopped or has ended."""
        self.is_idle = False
        if not self._process.pid:
            # The process inherits the mask: before it leads a session, Ctrl+C in a terminal must not end it.
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
            self._process.start()
            self._other_end.close()
        try:
            self._pipe.send_bytes(_encode((function.__module__, function.__qualname__, job.task)))
            outcome = self._read_outcome(job)
        except (EOFError, OSError):
            wait([self._process.sentinel], KILL_AFTER_S)
            self._kill()
            message = f"the process of the function ended with exit code {self._process.exitcode}"
            raise FailTask(message, retryable=True) from None
        if self._stop_requests.poll():
            self._kill()
        self.is_idle = self._process.is_alive()
        return outcome()

    def _read_outcome(self, job: Job) -> Callable[[], Any]:
        """Pass on what the function reports, until it ends. Return a function that returns its result or raises."""
        kill_at = None
        while True:
            ready = wait([self._pipe, self._stop_requests], kill_at and max(0.0, kill_at - monotonic()))
            if self._stop_requests in ready:
                self._signal(signal.Signals[self._stop_requests.recv_bytes().decode()])
                kill_at = monotonic() + KILL_AFTER_S
            elif not ready:
                self._signal(signal.SIGKILL)
                raise EOFError
            else:
                kind, *values = _decode(self._pipe.recv_bytes())
                if kind in {"progress", "log"}:
                    getattr(job, kind)(*values)
                else:
                    return partial(_finish, kind, *values)

    def _kill(self) -> None:
        """Kill the process and those that it started."""
        self._signal(signal.SIGKILL)
        self.close()

    def _signal(self, number: signal.Signals) -> None:
        """Send a signal to the session of the process. Its pid is not reused before `join`."""
        pid = self._process.pid or 0
        try:
            os.killpg(pid, number)
        except ProcessLookupError:  # it is still importing and has no session yet
            with suppress(ProcessLookupError):
                os.kill(pid, number)


def _finish(kind: str, *values: Any) -> Any:
    if kind == "release":
        raise ReleaseTask(*values)
    if kind == "fail":
        error, retryable = values
        raise FailTask(error, retryable=retryable)
    return values[0]


class ProcessJob(Job):
    """The job in the process that runs it. What it reports goes to the worker."""

    __slots__ = ("_lock", "_pipe")

    def __init__(self, task: dict[str, Any], pipe: Connection) -> None:
        """Create the job from the task of the worker."""
        super().__init__(task)
        self._pipe = pipe
        self._lock = Lock()

    def progress(self, share: float, message: str = "") -> None:
        """Send the progress to the worker."""
        self.send("progress", float(share), to_utf8(message))

    def log(self, text: str) -> None:
        """Send a line of output to the worker."""
        self.send("log", to_utf8(text))

    def send(self, *message: Any) -> None:
        """Send a message to the worker."""
        data = _encode(message)
        with self._lock:
            self._pipe.send_bytes(data)


def _run_jobs(pipe: Connection) -> None:
    """Run jobs in the new process until the worker closes the pipe or cancels one."""
    os.setsid()
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
    Thread(target=_end_with_worker, daemon=True).start()
    with suppress(EOFError, JobCancelled):
        while True:
            module, name, task = _decode(pipe.recv_bytes())
            job = ProcessJob(task, pipe)
            signal.signal(signal.SIGTERM, partial(_cancel, job))
            job.send(*_run_job(job, module, name))
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _cancel(job: Job, *_: object) -> NoReturn:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    job.cancel_reason = "stopped"
    raise JobCancelled


def _run_job(job: Job, module: str, name: str) -> tuple[Any, ...]:
    """Run a job and return its outcome for `_finish`."""
    try:
        function = reduce(getattr, name.split("."), importlib.import_module(module))
        with continue_trace(job.traceparent):
            return "complete", encode_result(function.run_in_process(job))
    except ReleaseTask as release:
        return "release", release.delay_s
    except FailTask as error:
        return "fail", to_utf8(str(error)), error.retryable
    except Exception as error:  # noqa: BLE001 - the worker reports it
        traceback.print_exc()
        return "fail", to_utf8(last_line(error)), True


def _end_with_worker() -> None:
    """End this process and those that it started if the worker was killed, because another one gets the task."""
    if worker := multiprocessing.parent_process():
        wait([worker.sentinel])
        os.killpg(0, signal.SIGTERM)
        time.sleep(KILL_AFTER_S)
        os.killpg(0, signal.SIGKILL)
