"""The watchdog: a process that acts for a worker which cannot act itself.

Standard input has a line of JSON with the settings, and then a byte twice a second while the worker's event loop runs.
The last byte of a worker that stops is `x`.

- If the worker is blocked, for example by a call that holds the interpreter lock, this process sends its heartbeats.
- If the worker is suspended, this process sends no heartbeats.
- If the worker has died, this process kills the worker's pool processes, reports the death to the server and exits.

Most watchdogs never make a request, so the client is imported only for the first one.
"""

import json
import os
import signal
import sys
from contextlib import suppress
from select import select

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, TypedDict, TypeVar

    from claudebench.client.client import Client
    from claudebench.client.generated.types import UnregisterResult

    Reply = TypeVar("Reply")

    class WatchdogSettings(TypedDict):
        """The settings that the worker sends as the first line of standard input."""

        client: dict[str, Any]  # arguments of `Client`
        instance: str
        path: list[str]  # the worker's `sys.path`
        pid: int
        pool_mark: str  # the command-line argument that identifies the worker's pool processes
        end_after_s: float  # how long the worker may stay blocked after it has lost a task
        may_end: bool  # whether the watchdog may end the worker's process


TICK_S = 0.25  # silence is counted in ticks, because a clock would include the time in which the machine was suspended
BLOCKED_S = 1.5  # a worker that is silent for this long counts as blocked
HEARTBEAT_EVERY_S = 0.5
WARN_S = 3.0
TIMEOUT_S = 1.5
NOT_RUNNING = ("stopped", "tracing-stop", "zombie")


def watch(settings: "WatchdogSettings") -> None:
    """Watch the worker until it stops, dies, or stays blocked for too long after losing a task."""
    silent_s = 0.0  # the time since the worker's last byte
    end_at_s = float("inf")  # the value of `silent_s` at which to give up on the worker
    held = set[str]()  # all tasks that the worker has held during this silence
    status = ""
    while _exists(settings["pid"]) and status != "zombie":  # a forked child of a dead worker keeps the pipe open
        has_input, _, _ = select([0], [], [], TICK_S)
        if has_input:
            data = os.read(0, 4096)
            if not data:
                break
            if b"x" in data:
                return
            silent_s = 0.0
            end_at_s = float("inf")
            held = set()
            continue
        silent_s += TICK_S
        if silent_s < BLOCKED_S:
            continue
        status = _find_status(settings["pid"])
        if status in NOT_RUNNING:
            continue
        still_held = _cover_for_blocked_worker(settings, silent_s)
        if still_held is None:
            continue
        held |= still_held
        lost = held - still_held  # cancelled, or past their time limit
        if lost:
            end_at_s = min(end_at_s, silent_s + settings["end_after_s"])
        if silent_s >= end_at_s:
            _give_up(settings, ", ".join(sorted(lost)))
            return
    _report_death(settings)


def _cover_for_blocked_worker(settings: "WatchdogSettings", silent_s: float) -> set[str] | None:
    """Warn and send a heartbeat when these are due. Return the ids of the worker's tasks, or None without a reply."""
    # These comparisons are exact, because `silent_s` is a multiple of `TICK_S`, which is a power of two.
    if silent_s == WARN_S:
        _log("a function holds the interpreter lock or blocks the event loop; declare it with process=True")
    if silent_s % HEARTBEAT_EVERY_S != 0:
        return None
    reply = _call(settings, lambda server: server.system.heartbeat(settings["instance"], timeout_s=TIMEOUT_S))
    return {task.id for task in reply.held} if reply else None


def _report_death(settings: "WatchdogSettings") -> None:
    """Kill a dead worker's pool processes, and unregister it, so that the server releases its tasks at once."""
    _kill_pool(settings["pool_mark"])
    if reply := _unregister(settings, died=True):
        _log(f"{settings['instance']} has died; released tasks: {', '.join(reply.released) or 'none'}")


def _give_up(settings: "WatchdogSettings", lost: str) -> None:
    """Release all tasks of a worker that stays blocked, and end its process if that is allowed."""
    ending = "ends so that it can be restarted" if settings["may_end"] else "releases its tasks"
    _log(f"{lost} cannot be interrupted: a call holds the interpreter lock or the event loop; the worker {ending}")
    if settings["may_end"]:
        _kill_pool(settings["pool_mark"])
    _unregister(settings, died=False)  # this uses no attempt of the other tasks
    if settings["may_end"] and _exists(settings["pid"]):
        os.kill(settings["pid"], signal.SIGXCPU)


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def _kill_pool(mark: str) -> None:
    """Kill the worker's pool processes. They cannot exit by themselves while a function holds the interpreter lock."""
    import psutil  # noqa: PLC0415 - slow to import

    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if process.cmdline()[-1:] == [mark]:
                os.killpg(process.pid, signal.SIGKILL)


def _find_status(pid: int) -> str:
    """Return a process's status, such as `running` or `stopped`, or '' if it cannot be read."""
    import psutil  # noqa: PLC0415 - slow to import

    try:
        return str(psutil.Process(pid).status())
    except psutil.Error:
        return ""


def _unregister(settings: "WatchdogSettings", *, died: bool) -> "UnregisterResult | None":
    instance = settings["instance"]
    return _call(settings, lambda server: server.instance.unregister(instance, died=died, timeout_s=TIMEOUT_S))


def _call(settings: "WatchdogSettings", command: "Callable[[Client], Reply]") -> "Reply | None":
    """Run a command with the worker's token. Return its result, or None if it fails."""
    from claudebench.client.client import Client  # noqa: PLC0415 - see above
    from claudebench.errors import ClaudeBenchError  # noqa: PLC0415

    try:
        with Client(**settings["client"]) as client:
            return command(client)
    except ClaudeBenchError:
        return None


def _log(text: str) -> None:
    with suppress(OSError):
        os.write(2, f"claudebench watchdog: {text}\n".encode())


if __name__ == "__main__":
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):  # the worker may still have tasks to finish
        signal.signal(number, signal.SIG_IGN)
    if os.fork():  # no longer a child of the worker, it survives a program that kills the worker and its children
        os._exit(0)
    with open(0, "rb", buffering=0, closefd=False) as pipe:  # a buffer would swallow the bytes after the line
        received = json.loads(pipe.readline())
    sys.path[:] = received["path"]
    watch(received)
