"""Runs a program, passes on its output, and ends all of its processes when it is cancelled."""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from signal import SIGKILL
from tempfile import TemporaryFile
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.bubblewrap import PYTHON, Confinement, SandboxNotStarted, confine

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

SUPERVISOR = Path(__file__).with_name("supervisor.py")
SANDBOX_ERROR_BYTES_MAX = 400
TAKE_TERMINAL = """\
import os, signal, sys
os.login_tty(os.dup(0))
signal.signal(signal.SIGPIPE, signal.SIG_DFL)
try:
    os.execvp(sys.argv[1], sys.argv[1:])
except OSError as error:
    sys.exit(f"{sys.argv[1]}: {error.strerror}")
"""
"""A program that makes its input the terminal of a new session, and then becomes the program in its arguments."""
CHUNK_BYTES = 65_536
PIPE_CHUNKS_MAX = 16  # Linux limits a pipe to 1 MiB


async def run_program(
    command: Sequence[str],
    *,
    stdin: bytes | int | None,
    on_output: Callable[[bytes], None],
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    kept_open: Sequence[int] = (),
    confinement: Confinement | None = None,
) -> int:
    """Run a program without a shell and return its exit code, or 128 + N after signal N.

    Processes that it leaves behind are ended. If this is cancelled, it ends all processes before it returns: with
    SIGTERM, and SIGKILL after ten seconds or a second cancellation. If this process is killed, they are killed too.

    Args:
        command: the program and its arguments.
        stdin: what the program can read. With None, its input stays open, because many development servers end with
            it. A number is a pseudo-terminal, which becomes its controlling terminal and also gets its output.
        on_output: receives stdout and stderr in the order in which they were written.
        cwd: the working directory.
        env: the environment.
        kept_open: file descriptors, such as locks, that stay open until all processes have ended.
        confinement: the sandbox in which it runs, from `Sandbox.open`. None: no sandbox.

    Raises:
        OSError: the program cannot be started, for example because its arguments are too long.
        SandboxNotStarted: bubblewrap has failed.
    """
    if isinstance(stdin, int):
        command = (PYTHON, "-I", "-S", "-c", TAKE_TERMINAL, *command)
    if not confinement:
        return await _run(command, stdin=stdin, on_output=on_output, cwd=cwd, env=env, kept_open=kept_open)
    output_end = bytearray()

    def add(output: bytes) -> None:
        output_end[:] = (output_end + output)[-SANDBOX_ERROR_BYTES_MAX:]
        on_output(output)

    async with confine(command, confinement, cwd or Path.cwd(), env or {}) as confined:
        code = await _run(
            ("--block-sigterm", *confined.arguments),
            stdin=stdin,
            on_output=add,
            cwd=Path("/"),
            env=confined.environment,
            kept_open=(*kept_open, *confined.descriptors),
        )
        if not confined.has_started:
            raise SandboxNotStarted(" ".join(output_end.decode(errors="replace").split()) or f"exit code {code}")
        return code


async def _run(
    command: Sequence[str],
    *,
    stdin: bytes | int | None,
    on_output: Callable[[bytes], None],
    cwd: Path | None,
    env: Mapping[str, str] | None,
    kept_open: Sequence[int],
) -> int:
    with ExitStack() as files:
        worker_pipe, _ = _open_pipe(files)  # closed when this process ends, for whatever reason
        output, output_writer = _open_pipe(files)
        process = await asyncio.create_subprocess_exec(
            *_supervise(command, worker_pipe),
            stdin=_open_input(stdin, files),
            stdout=output_writer,
            stderr=output_writer,
            pass_fds=(worker_pipe, *kept_open),
            start_new_session=True,
            cwd=cwd,
            env=env,
        )
        reader = _OutputReader(output, on_output)
        try:
            return await _wait(process)
        finally:
            reader.close()


async def run_attached(command: Sequence[str], env: Mapping[str, str]) -> int:
    """Run a program like `run_program`, but with the streams of this process.

    On Linux it is in the foreground of the terminal.
    """
    with ExitStack() as files:
        worker_pipe, _ = _open_pipe(files)
        process = await asyncio.create_subprocess_exec(
            *_supervise(command, worker_pipe),
            pass_fds=(worker_pipe,),
            start_new_session=sys.platform != "linux",  # where the supervisor ends the processes of its group
            env=env,
        )
        return await _wait(process)


def _supervise(command: Sequence[str], pipe: int) -> tuple[str, ...]:
    """Return the command line that runs a command under `supervisor.py`."""
    return (sys.executable, "-I", "-S", str(SUPERVISOR), str(pipe), *command)


async def _wait(process: asyncio.subprocess.Process) -> int:
    """Wait for a supervisor, and return its exit code as a shell would. If this is cancelled, stop it first."""
    try:
        code = await process.wait()
    except asyncio.CancelledError:
        await _end(process)
        raise
    if code < 0:  # the supervisor was killed; the system has then killed the program
        with suppress(ProcessLookupError):
            os.killpg(process.pid, SIGKILL)
        return 128 + abs(code)
    return code


async def _end(process: asyncio.subprocess.Process) -> None:
    """Stop a supervisor and wait for it. A cancellation sends a second SIGTERM, on which it kills its processes."""
    for _ in range(2):
        with suppress(ProcessLookupError):
            process.terminate()
        with suppress(asyncio.CancelledError):
            await process.wait()
            return


def _open_input(stdin: bytes | int | None, files: ExitStack) -> int:
    if isinstance(stdin, int):
        return stdin
    if stdin is None:
        return _open_pipe(files)[0]
    file = files.enter_context(TemporaryFile())  # noqa: SIM115 - a pipe would block if the program does not read it
    file.write(stdin)
    file.seek(0)
    return file.fileno()


def _open_pipe(files: ExitStack) -> tuple[int, int]:
    ends = os.pipe()
    for descriptor in ends:
        files.callback(os.close, descriptor)
    return ends


class _OutputReader:
    """Reads a pipe whenever it has content, so that the program never waits for a reader."""

    def __init__(self, pipe: int, on_output: Callable[[bytes], None]) -> None:
        self._pipe = pipe
        self._on_output = on_output
        os.set_blocking(pipe, False)
        asyncio.get_running_loop().add_reader(pipe, self._read)

    def _read(self) -> bool:
        """Pass on one chunk of output. Return False if there is none."""
        try:
            chunk = os.read(self._pipe, CHUNK_BYTES)
        except BlockingIOError:
            return False
        self._on_output(chunk)
        return True

    def close(self) -> None:
        """Read what is left. The pipe can still be open in a process that has escaped."""
        asyncio.get_running_loop().remove_reader(self._pipe)
        for _ in range(PIPE_CHUNKS_MAX):
            if not self._read():
                break
