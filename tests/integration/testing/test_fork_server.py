"""A server that the tests fork behaves like one started from the command line."""

from __future__ import annotations

import os
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import psutil
import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support.fork_launcher import ForkedProcess, ForkLauncher

from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

SOURCE = Path(__file__).parents[3] / "src"
pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module", params=[False, True], ids=["forked", "fresh"])
async def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server, forked or started from the command line, which each test leaves running."""
    async with serve(tmp_path_factory.mktemp("fork") / "data", fresh=request.param) as running:
        yield running


def open_files(server: Server) -> set[str]:
    """Return the files and sockets that a server has open, as named in /proc."""
    return {str(each.readlink()) for each in Path(f"/proc/{server.process.pid}/fd").iterdir()}


async def test_the_process_is_the_server(server: Server) -> None:
    """The process of a test's server is the one that holds the data directory."""
    assert isinstance(server.process, ForkedProcess) is not server.fresh
    assert f'"pid": {server.process.pid}' in (server.data_dir / "lock").read_text()
    assert (psutil.Process(server.process.pid).ppid() == os.getpid()) is server.fresh
    assert server.process.returncode is None


async def test_sigterm_and_sigint_stop_a_server(server: Server) -> None:
    """SIGTERM and SIGINT stop a server and its store with exit code 0."""
    for number in (signal.SIGTERM, signal.SIGINT):
        store = server.store_pid
        server.process.send_signal(number)
        assert await server.process.wait() == 0
        with pytest.raises(ProcessLookupError):
            server.process.send_signal(number)
        with pytest.raises(ProcessLookupError):
            os.kill(store, 0)
        await server.start()


async def test_sigkill_leaves_the_store_running(server: Server) -> None:
    """After SIGKILL the exit code is -9 without waiting for it, and the store keeps running."""
    store = server.store_pid
    pid = server.process.pid
    server.process.kill()

    assert await eventually(lambda: server.process.returncode) == -signal.SIGKILL
    assert await server.process.wait() == -signal.SIGKILL
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)
    assert psutil.Process(store).status() != psutil.STATUS_ZOMBIE
    await server.start()
    assert server.store_pid == store


async def test_sigstop_pauses_and_sigcont_resumes(server: Server) -> None:
    """SIGSTOP pauses a server, and SIGCONT resumes it."""
    server.process.send_signal(signal.SIGSTOP)
    await eventually(lambda: psutil.Process(server.process.pid).status() == psutil.STATUS_STOPPED)
    server.process.send_signal(signal.SIGCONT)
    async with server.client() as client:
        assert await client.is_healthy()


async def test_a_failed_start_has_an_exit_code_and_an_error(tmp_path: Path) -> None:
    """A start that fails raises its exit code and its standard error."""
    with pytest.raises(RuntimeError, match=r"the server ended with 2: claudebench: --workspace cannot be 'No'"):
        async with serve(tmp_path / "data", "--workspace", "No"):
            pass


async def test_settings_affect_one_server(tmp_path: Path) -> None:
    """An environment variable of one server does not affect another."""
    async with (
        serve(tmp_path / "one", env={"CLAUDEBENCH_WORKSPACE": "theirs"}) as first_server,
        serve(tmp_path / "two") as second_server,
        first_server.client() as first,
        second_server.client() as second,
    ):
        await first.call("task.create", text="in the workspace of plain paths")
        await second.call("task.create", text="in the default one")
        async with (
            first_server.client(workspace="theirs") as theirs,
            second_server.client(workspace="default") as default,
        ):
            assert [(await each.call("task.count"))["pending"] for each in (theirs, default)] == [1, 1]


@pytest.mark.skipif(sys.platform != "linux", reason="sockets are identified by their names in /proc")
async def test_a_server_inherits_no_open_files(tmp_path: Path, server: Server) -> None:
    """A server has no open file or socket of a server that started before it."""
    async with serve(tmp_path / "other", fresh=server.fresh) as other:
        assert not any(str(server.data_dir) in name for name in open_files(other))
        assert not {name for name in open_files(other) & open_files(server) if name.startswith("socket:")}
        assert await server.stop() == 0
    await server.start()


async def test_a_command_runs_in_its_folder(tmp_path: Path) -> None:
    """A command runs in its folder, which is not on the module path."""
    (tmp_path / "here.py").touch()
    (tmp_path / "mine.toml").touch()
    created = await run_command(tmp_path, "command", "new", "here")
    checked = await run_command(tmp_path, "guard", "rules", "check", "mine.toml")

    assert (created.code, (tmp_path / "here" / "README.md").exists()) == (0, True)
    assert (checked.code, "ok, 0 rules" in checked.out, checked.err) == (0, True, "")


async def test_another_claudebench_is_not_forked(tmp_path: Path) -> None:
    """A start is forked only if it would import the same ClaudeBench package."""
    (tmp_path / "apps").mkdir()
    (tmp_path / "other" / "claudebench").mkdir(parents=True)
    environment = {**os.environ, "PYTHONPATH": f"{tmp_path}/apps:{SOURCE}"}
    assert Server.launcher

    assert Server.launcher.can_start(environment)
    assert not Server.launcher.can_start({**environment, "PYTHONPATH": f"{tmp_path}/other:{SOURCE}"})


async def test_forked_servers_outlive_the_fork_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A forked server keeps running when the fork server ends."""
    with ForkLauncher() as forks:
        monkeypatch.setattr(Server, "launcher", forks)
        running = Server(tmp_path / "data")
        await running.start()
    try:
        async with running.client() as client:
            assert await client.is_healthy()
    finally:
        os.kill(running.process.pid, signal.SIGTERM)
        with pytest.raises(RuntimeError, match="the fork server has ended"):
            await running.process.wait()
