"""The watchdog: a process that acts for a worker which cannot act itself.

Standard input has a line of JSON with the settings, and then a byte twice a second while the worker's event loop runs.

- If the worker is blocked, for example by a call that holds the interpreter lock, this process sends its heartbeats.
- If the worker is suspended, it sends none.
- If the worker has died, it reports that to the server and exits.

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
    from typing import Any

TICK_S = 0.25  # silence is counted in ticks, because a clock would include the time in which the machine was suspended
BLOCKED_S, WARN_S = 1.5, 3.0
TIMEOUT_S = 1.5


def watch(settings: "dict[str, Any]") -> None:
    """Return when the worker has died or has been given up."""
    silent_s, end_at_s, held = 0.0, float("inf"), set[str]()
    while os.getppid() == settings["pid"]:  # a forked child of a dead worker keeps the pipe open
        if select([0], [], [], TICK_S)[0]:
            if not os.read(0, 4096):
                break
            silent_s, end_at_s, held = 0.0, float("inf"), set()
            continue
        silent_s += TICK_S
        if silent_s < BLOCKED_S or _is_suspended(settings["pid"]):
            continue
        if silent_s == WARN_S:
            _log("a function holds the interpreter lock or blocks the event loop; declare it with process=True")
        if silent_s % 0.5 == 0 and (reply := _call(settings, "system.heartbeat")):
            held |= (still_held := {task["id"] for task in reply["held"]})
            if lost := held - still_held:  # cancelled, or past its time limit
                end_at_s = min(end_at_s, silent_s + settings["end_after_s"])
            if silent_s >= end_at_s:
                _give_up(settings, ", ".join(sorted(lost)))
                return
    _call(settings, "instance.unregister", died=True)


def _give_up(settings: "dict[str, Any]", lost: str) -> None:
    ending = "ends so that it can be restarted" if settings["may_end"] else "releases its tasks"
    _log(f"{lost} cannot be interrupted: a call holds the interpreter lock or the event loop; the worker {ending}")
    _call(settings, "instance.unregister")  # this uses no attempt of the other tasks
    if settings["may_end"] and os.getppid() == settings["pid"]:
        os.kill(settings["pid"], signal.SIGXCPU)


def _is_suspended(pid: int) -> bool:
    import psutil  # noqa: PLC0415 - slow to import

    try:
        return psutil.Process(pid).status() in {psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP}
    except psutil.Error:
        return False


def _call(settings: "dict[str, Any]", method: str, **params: "Any") -> "Any":
    from claudebench.client.client import Client  # noqa: PLC0415 - see above
    from claudebench.errors import ClaudeBenchError  # noqa: PLC0415

    try:
        with Client(**settings["client"]) as client:
            return client.call(method, timeout_s=TIMEOUT_S, instanceId=settings["instance"], **params)
    except ClaudeBenchError:
        return None


def _log(text: str) -> None:
    with suppress(OSError):
        os.write(2, f"claudebench watchdog: {text}\n".encode())


if __name__ == "__main__":
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):  # the worker may still have tasks to finish
        signal.signal(number, signal.SIG_IGN)
    received = json.loads(sys.stdin.buffer.readline())
    sys.path[:] = received["path"]
    watch(received)
