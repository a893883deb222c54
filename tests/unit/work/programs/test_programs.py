"""Programs of tasks: what they receive, what they print, and that none of their processes survives."""

from __future__ import annotations

import asyncio
import os
import sys
from typing import TYPE_CHECKING

import pytest

from claudebench.testing import eventually
from claudebench.work.programs import process
from claudebench.work.programs.process import run_program

if TYPE_CHECKING:
    from pathlib import Path

# A daemon: it has left the process group of the program, and ignores SIGTERM.
STUBBORN = """
import os, signal, sys, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
if os.fork():
    time.sleep(99)
os.setsid()
print(os.getpid(), os.getppid(), flush=True)
time.sleep(99)
"""
WORKER = """
import asyncio, sys
from claudebench.work.programs.process import run_program
asyncio.run(run_program(sys.argv[1:], stdin=b"", on_output=lambda text: print(text.decode(), end="", flush=True)))
"""


async def run(*command: str, stdin: bytes = b"") -> tuple[int, bytes]:
    """Run a program, and return its exit code and its output."""
    chunks: list[bytes] = []
    code = await run_program(command, stdin=stdin, on_output=chunks.append)
    return code, b"".join(chunks)


def is_alive(pid: int) -> bool:
    """Return whether a process exists."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


async def test_a_program_reads_stdin_and_its_output_is_complete() -> None:
    """Both streams arrive in order, and an input that the program does not read does not matter."""
    text = b"x" * 300_000

    assert await run("cat", stdin=text) == (0, text)
    assert await run("sh", "-c", "echo one; echo two >&2; echo three; exit 7", stdin=text) == (7, b"one\ntwo\nthree\n")


async def test_a_signal_and_a_missing_program_have_the_exit_codes_of_a_shell() -> None:
    """128 + N after signal N, 127 for a program that does not exist."""
    assert await run("sh", "-c", "kill -9 $$") == (137, b"")
    assert await run("./missing") == (127, b"./missing: No such file or directory\n")


async def test_processes_that_a_program_leaves_behind_are_ended() -> None:
    """A program cannot leave a process running, and the process cannot delay the result for ever."""
    code, output = await run("sh", "-c", "setsid sleep 99 & echo $!; exit 3")

    assert code == 3
    assert not is_alive(int(output))


async def test_a_cancelled_program_can_clean_up() -> None:
    """The program receives SIGTERM, and its last output arrives."""
    chunks: list[bytes] = []
    command = ("sh", "-c", "trap 'echo cleaned; exit' TERM; echo started; while :; do :; done")
    running = asyncio.create_task(run_program(command, stdin=b"", on_output=chunks.append))
    await eventually(lambda: bool(chunks))

    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running

    assert b"".join(chunks) == b"started\ncleaned\n"


async def test_no_process_survives_a_cancellation() -> None:
    """Processes that ignore SIGTERM are killed, at once after a second cancellation, also outside the process group."""
    chunks: list[bytes] = []
    command = (sys.executable, "-c", STUBBORN)
    running = asyncio.create_task(run_program(command, stdin=b"", on_output=chunks.append))
    await eventually(lambda: bool(chunks))

    for _ in range(2):
        running.cancel()
        await asyncio.wait((running,), timeout=0.1)
    with pytest.raises(asyncio.CancelledError):
        await running

    assert not any(map(is_alive, map(int, chunks[0].split())))


async def test_a_process_that_ignores_sigterm_is_killed_later(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A process that a program leaves behind delays the result for ten seconds at most. Here it is none."""
    supervisor = tmp_path / "supervisor.py"
    supervisor.write_text(process.SUPERVISOR.read_text().replace("END_WITHIN_S = 10.0", "END_WITHIN_S = 0.0"))
    monkeypatch.setattr(process, "SUPERVISOR", supervisor)

    code, output = await run("sh", "-c", "trap '' TERM; sleep 99 & echo $!; exit 3")

    assert code == 3
    assert not is_alive(int(output))


async def test_no_process_survives_a_killed_worker() -> None:
    """After `kill -9` of the worker, its programs and their processes end without a reader or a signal."""
    worker = await asyncio.create_subprocess_exec(
        sys.executable, "-c", WORKER, sys.executable, "-c", STUBBORN, stdout=asyncio.subprocess.PIPE
    )
    assert worker.stdout
    pids = [int(pid) for pid in (await worker.stdout.readline()).split()]

    worker.kill()
    await worker.wait()

    await eventually(lambda: not any(map(is_alive, pids)))
