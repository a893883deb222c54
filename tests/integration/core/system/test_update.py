"""Updates: the copy of the data, `restart` and `logs`. `tests/clients/test_week.py` installs real wheels."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command

from claudebench.base.machine import build
from claudebench.cli.setup.logs import _follow
from claudebench.core.store.datadir import DataDir
from claudebench.errors import SettingsError
from claudebench.server.backup import before_update

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine
    from pathlib import Path

    from tests.integration.command_line import CommandResult

    Shell = Callable[..., Coroutine[Any, Any, CommandResult]]

FILES = ("appendonlydir/appendonly.aof.manifest", "record.db", "engine.json")
SYSTEMCTL = f"""#!/bin/sh
case $2 in
  show) echo MainPID=$(cat ~/service.pid);;
  restart) {sys.executable} -m claudebench up >/dev/null 2>&1 & echo $! > ~/service.pid;;
esac
"""


@pytest.fixture
async def shell(tmp_path: Path) -> AsyncIterator[Shell]:
    """Runs command lines in a home of their own, whose server is stopped afterwards."""
    environment = {"HOME": str(tmp_path), "CLAUDEBENCH_DATA_DIR": str(tmp_path / "data"), "CLAUDEBENCH_PORT": "0"}
    run = partial(run_command, tmp_path, environment=environment)
    yield run
    assert (await run("stop")).code == 0


def pretend_update(data: Path) -> int:
    """Make the running server one of another build; return its process."""
    lock = json.loads((data / "lock").read_text())
    (data / "lock").write_text(json.dumps(lock | {"build": "0.0.1+old"}))
    (data / "build").write_text("0.0.1+old")
    return int(lock["pid"])


async def test_init_finishes_an_update(shell: Shell, tmp_path: Path) -> None:
    """Commands report an old server in one line, until `init` has copied the data, restarted and renewed all agents."""
    await shell("init", "--agent", "gemini", "--no-check")
    await shell("init", "--agent", "codex", "--server", "http://far:7420", "--no-check")
    await shell("task", "create", "Fix login")
    gemini = tmp_path / ".gemini" / "settings.json"
    codex = tmp_path / ".codex" / "config.toml"
    written = {file: file.read_text() for file in (gemini, codex)}
    for file, text in written.items():
        file.write_text(text.replace("/bin/python", "/bin/old"))
    (tmp_path / "data/undo").mkdir(exist_ok=True)
    pid = pretend_update(tmp_path / "data")

    listed = await shell("task", "list", "--json")
    elsewhere = await shell("task", "list", "--url", "http://127.0.0.1:9")
    done = await shell("init", "--agent", "claude-code", "--no-check")

    assert (listed.code, listed.err.count("\n")) == (0, 1)
    assert listed.err.endswith("to finish the update, type: claudebench restart\n")
    assert "restart" not in elsewhere.err
    assert "server restarted after the update" in done.out
    assert json.loads((await shell("status", "--json")).out)["pid"] != pid
    assert {file: file.read_text() for file in written} == written
    assert (await shell("task", "list", "--json")).out.count("Fix login") == 1
    (copy,) = before_update.list_backups(tmp_path / "data")
    assert all((copy / name).exists() for name in (*FILES, "token"))
    assert not (copy / "undo").exists()


async def test_a_worker_refuses_an_old_server(shell: Shell, tmp_path: Path) -> None:
    """A worker claims nothing from a server that may reject its calls, so no task loses an attempt."""
    await shell("up", "--detach")
    await shell("task", "create", "Fix login")
    pretend_update(tmp_path / "data")

    refused = await shell("worker", "--until-empty", "--", "true")

    assert refused.code != 0
    assert refused.err.count("to finish the update, type: claudebench restart") == 1
    assert json.loads((await shell("task", "get", "t-1", "--json")).out)["attempts"] == 0


@pytest.mark.skipif(sys.platform == "darwin", reason="imitates systemd")
async def test_restart_under_the_login_service(shell: Shell, tmp_path: Path) -> None:
    """The service gets the new process, and the same build makes no copy. A server in a terminal is left alone."""
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(SYSTEMCTL)
    systemctl.chmod(0o755)
    await shell("up", "--detach")
    pid = json.loads((await shell("status", "--json")).out)["pid"]
    (tmp_path / "service.pid").write_text(str(pid))
    variables = {**shell.keywords["environment"], "PATH": f"{tmp_path}:{os.defpath}"}  # type: ignore[attr-defined]

    command = (sys.executable, "-m", "claudebench", "restart", "--json")
    done = json.loads(await asyncio.to_thread(subprocess.check_output, command, env=variables))
    refused = await shell("restart")  # without systemd

    assert done["backup"] is None
    new_pid = json.loads((await shell("status", "--json")).out)["pid"]
    assert new_pid == int((tmp_path / "service.pid").read_text()) != pid
    assert "runs in a terminal" in refused.err
    assert {"started", "stopping"} <= {*(await shell("logs")).out.split()}


async def start(data: Path, name: str, monkeypatch: pytest.MonkeyPatch, step: Callable[[], object] = list) -> list[str]:
    """Start a build that migrates each file to its name; return what it found."""
    monkeypatch.setattr(before_update, "running_build", lambda: name)
    async with before_update.reversible_start(DataDir(data), AsyncExitStack()):
        (data / "appendonlydir").mkdir(exist_ok=True)
        found = [(data / file).read_text() for file in FILES if (data / file).exists()]
        for file in FILES:
            (data / file).write_text(name)
        step()
    return found


async def test_a_failed_or_killed_start_is_undone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The former build finds its files, and none that the later one has added."""
    data = tmp_path / "data"
    killed = tmp_path / "killed"
    data.mkdir()
    await start(data, "old", monkeypatch)

    def fail() -> None:
        (data / "record.db-wal").touch()
        shutil.copytree(data, killed)
        raise ValueError("a fault")

    with pytest.raises(SettingsError, match=r"the data is unchanged: ValueError: a fault"):
        await start(data, "new", monkeypatch, fail)

    assert (data / "engine.json").read_text() == "old"
    for each in (data, killed):
        assert await start(each, "old", monkeypatch) == ["old"] * 3
        assert not (each / "record.db-wal").exists()


async def test_the_last_two_copies_are_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each other build makes one copy, and the oldest is deleted."""
    for name in "abbcd":
        await start(tmp_path, name, monkeypatch)

    assert [(each / "record.db").read_text() for each in before_update.list_backups(tmp_path)] == ["b", "c"]


def test_the_build_follows_the_code(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An edited file of a checkout changes it, a compiled one does not, and removed files have none."""
    monkeypatch.setattr(build, "PACKAGE", tmp_path / "package")
    assert not build.installed_build()
    (tmp_path / "package" / "scripts" / "__pycache__").mkdir(parents=True)
    (script := tmp_path / "package" / "scripts" / "a.lua").touch()
    first = build.installed_build()
    (script.parent / "__pycache__" / "a.pyc").touch()
    assert build.installed_build() == first
    os.utime(script, (1, 1))
    assert build.installed_build() != first


async def test_logs_prints_the_last_lines(shell: Shell, tmp_path: Path) -> None:
    """The lines come from both files of the log, and `--json` gives an object also for plain text."""
    assert "there is no log" in (await shell("logs")).err
    (tmp_path / "data").mkdir(mode=0o700)
    (tmp_path / "data" / "server.log.1").write_text("first\nplain \x1b[2J\n")
    (tmp_path / "data" / "server.log").write_text('{"tool": "Bash", "event": "denied", "level": "error"}\n')

    assert (await shell("logs", "-n", "2")).out == "plain \\x1b[2J\nerror denied tool=Bash\n"
    lines = (await shell("logs", "--json")).out.splitlines()
    assert [json.loads(line)["event"] for line in lines] == ["first", "plain \x1b[2J", "denied"]


def test_following_goes_on_in_a_new_file(tmp_path: Path) -> None:
    """No line is lost when the server renames a full log."""
    log = tmp_path / "server.log"
    log.write_text("one\ntwo\n")
    with log.open("rb") as file:
        lines = _follow(file, log)
        assert next(lines) == b"one\n"
        log.rename(tmp_path / "server.log.1")
        log.write_text("three\n")
        assert [next(lines), next(lines)] == [b"two\n", b"three\n"]
        lines.close()
