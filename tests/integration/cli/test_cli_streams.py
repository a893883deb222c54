"""The command line with standard streams that are closed, full or limited, and without a home directory."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from claudebench.errors import ClaudeBenchError
from claudebench.testing import Server, eventually, serve

CLAUDEBENCH = (sys.executable, "-P", "-m", "claudebench")
EXPLAIN = ("guard", "explain", "echo 'zażółć ☃'")
COMMANDS = (("--version",), ("task", "--help"), ("config", "show"), EXPLAIN)
TIMEOUT_S = 240
INTERRUPTED_IMPORT = """
import signal, sys

class Interrupter:
    def find_spec(self, name, *_):
        if name == "click":
            signal.raise_signal(signal.SIGINT)

sys.meta_path.insert(0, Interrupter())
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell ignores it for jobs in the background
from runpy import run_module
run_module("claudebench")
"""
FAILING_APP = """
from claudebench import handler
from claudebench.core.rpc.empty_request import EmptyRequest

@handler("broken.call")
async def call(request: EmptyRequest) -> EmptyRequest:
    raise RuntimeError("always")
"""


def environment(**variables: str) -> dict[str, str]:
    """Return an environment without the variables that select an encoding."""
    return {name: value for name, value in os.environ.items() if name not in {"LC_ALL", "LANG"}} | variables


@pytest.mark.parametrize("encoding", ["ascii", "iso8859-2"])
def test_a_missing_character_is_replaced(tmp_path: Path, encoding: str) -> None:
    """A character that the encoding of the terminal does not have is printed as a question mark."""
    result = subprocess.run(
        [*CLAUDEBENCH, *EXPLAIN], cwd=tmp_path, env=environment(PYTHONIOENCODING=encoding),
        capture_output=True, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip

    assert (result.returncode, result.stderr) == (0, b"")
    assert "zażółć ☃".encode(encoding, errors="replace") in result.stdout


@pytest.mark.parametrize("command", COMMANDS)
def test_a_closed_output_ends_a_command_like_sigpipe(tmp_path: Path, command: tuple[str, ...]) -> None:
    """If the reader of the output has ended, as after `| head -1`, the command ends by SIGPIPE without a message."""
    read, write = os.pipe()
    os.close(read)
    with os.fdopen(write, "wb") as output:
        result = subprocess.run(
            [*CLAUDEBENCH, *command],
            cwd=tmp_path,
            stdout=output,
            stderr=subprocess.PIPE,
            timeout=TIMEOUT_S,
            check=False,
        )

    assert (result.returncode, result.stderr) == (-signal.SIGPIPE, b"")


@pytest.mark.parametrize("command", COMMANDS)
def test_streams_can_be_closed(tmp_path: Path, command: tuple[str, ...]) -> None:
    """A command works without standard streams, and an error message never goes to the output."""
    closed = subprocess.run(
        ["/bin/sh", "-c", '"$@" <&- >&- 2>&-', "sh", *CLAUDEBENCH, *command],
        cwd=tmp_path, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip
    refused = subprocess.run(
        ["/bin/sh", "-c", '"$@" 2>&-', "sh", *CLAUDEBENCH, *command, "--wrong"],
        cwd=tmp_path, stdout=subprocess.PIPE, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip

    assert closed.returncode == 0
    assert (refused.returncode, refused.stdout) == (2, b"")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="only Linux has /dev/full")
@pytest.mark.parametrize("command", COMMANDS)
def test_a_full_disk_is_an_error(tmp_path: Path, command: tuple[str, ...]) -> None:
    """Output that cannot be written is one error line and exit code 1."""
    with Path("/dev/full").open("wb") as output:
        result = subprocess.run(
            [*CLAUDEBENCH, *command],
            cwd=tmp_path,
            stdout=output,
            stderr=subprocess.PIPE,
            timeout=TIMEOUT_S,
            check=False,
        )

    assert (result.returncode, result.stderr) == (1, b"claudebench: No space left on device\n")


def test_ctrl_c_during_the_imports_prints_no_traceback() -> None:
    """An interrupt while the command line is imported ends the process by the signal, without output."""
    result = subprocess.run(
        [sys.executable, "-P", "-c", INTERRUPTED_IMPORT], capture_output=True, timeout=TIMEOUT_S, check=False
    )
    assert (result.returncode, result.stdout, result.stderr) == (-signal.SIGINT, b"", b"")


def test_a_deleted_working_directory_is_reported(tmp_path: Path) -> None:
    """A command that needs the working directory reports that it was deleted."""
    program = f"import os, runpy; os.rmdir({str(tmp_path)!r}); runpy.run_module('claudebench')"
    result = subprocess.run(
        [sys.executable, "-P", "-c", program, *EXPLAIN],
        cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip
    assert (result.returncode, "the working directory was deleted" in result.stderr) == (1, True)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
async def test_a_terminated_demo_stops_its_server(tmp_path: Path, number: signal.Signals) -> None:
    """A demo that is terminated stops its server and removes its files."""
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    program = f"import runpy, signal; signal.signal({number:d}, signal.SIG_DFL); runpy.run_module('claudebench')"
    demo = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-c", program, "demo"),  # the tests may run under `nohup`
        env=environment, stdout=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        await eventually(lambda: any(tmp_path.glob("claudebench-demo-*/data/lock")))
        (server,) = psutil.Process(demo.pid).children()
    finally:
        demo.send_signal(number)
        code = await demo.wait()

    assert code == 128 + number
    assert not server.is_running()
    await eventually(lambda: not list(tmp_path.glob("claudebench-demo-*")))


async def test_a_server_under_nohup_ignores_a_hangup(tmp_path: Path) -> None:
    """A server that `nohup` has started survives the end of its terminal."""
    async with serve(tmp_path / "data", program=("nohup", sys.executable, "-P", "-m", "claudebench")) as server:
        server.process.send_signal(signal.SIGHUP)

        for _ in range(3):  # a server that has received the signal still serves the first requests
            async with server.client() as client:
                assert await client.is_healthy()


def test_a_user_without_home_directory(tmp_path: Path) -> None:
    """A user without a home directory can run commands, and `up` asks for a data directory."""
    program = "import pwd; pwd.getpwuid = {}.__getitem__; from claudebench.cli.main import run; run()"
    bare = {name: value for name, value in os.environ.items() if name != "HOME" and not name.startswith("XDG_")}
    explained, started, completed = (
        subprocess.run(
            [sys.executable, "-P", "-c", program, *command], cwd=tmp_path, env=bare,
            capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
        )
        for command in (EXPLAIN, ("up", "--port", "0"), ("config", "completion", "bash", "--install"))
    )  # fmt: skip

    assert (explained.returncode, explained.stderr) == (0, "")
    assert (started.returncode, "choose another --data-dir" in started.stderr) == (2, True)
    assert (completed.returncode, "set HOME" in completed.stderr) == (2, True)
    assert not list(tmp_path.iterdir())


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="only Linux has /dev/full")
async def test_a_server_works_without_a_log(tmp_path: Path) -> None:
    """If the log cannot be written, the server starts, and an error that it would log reaches the caller."""
    (tmp_path / "broken.py").write_text(FAILING_APP)
    server = Server(tmp_path / "data", "--app", str(tmp_path / "broken.py"))
    server.log_path.symlink_to("/dev/full")
    await server.start()
    try:
        async with server.client() as client:
            with pytest.raises(ClaudeBenchError) as error:
                await client.call("broken.call")
            assert error.value.code == -32603
            assert "reference" in error.value.data
    finally:
        assert await server.stop() == 0


async def test_each_line_of_the_log_is_json(tmp_path: Path) -> None:
    """The log of a server is one JSON object per line, including the messages about its store."""
    async with serve(tmp_path / "data") as server:
        await server.kill()
        await server.start()
        lines = [json.loads(line) for line in server.log_path.read_text().splitlines()]

    assert any("adopted store" in line["event"] for line in lines)
    assert all({"level", "timestamp"} <= line.keys() for line in lines)
