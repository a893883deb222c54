"""Starts and stops the server in the background: `up --detach`, `status` and `stop`."""

from __future__ import annotations

import fcntl
import json as jsonlib
import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click.exceptions import Exit

from claudebench.agents.setup.settings_files import BACKUPS, SettingsFiles
from claudebench.cli import output
from claudebench.cli.output import errors
from claudebench.cli.parsing.options import OWN_SERVER, data_dir_option, example, json_option
from claudebench.core.store.datadir import DataDir
from claudebench.errors import ClaudeBenchError, SettingsError, TimedOut, Unauthorized
from claudebench.settings import load

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from claudebench.core.store.datadir import LockHolder

LOG_FILE = "server.log"
ELSEWHERE = "started with an external store or another --data-dir"
GUARDED_HINT = "; the agents that it guards can only read until you run: claudebench up --detach"
STOP_WITHIN_S = 30.0
URL_WITHIN_S = 60.0
ANSWER_WITHIN_S = 2.0
POLL_S = 0.05


class Started(NamedTuple):
    """A server that is ready. `is_new` is False if it was running before."""

    url: str
    is_new: bool


def start(data_dir: Path, options: Sequence[str] = (), cwd: Path | None = None) -> Started:
    """Start the server of a data directory unless it is running, and return when it is ready.

    Args:
        data_dir: the directory that `options` select.
        options: further options of `claudebench up`.
        cwd: the working directory of the server, which relative paths in the options start from.

    Raises:
        Exit: it did not start. It has printed the reason.
    """
    directory = DataDir(data_dir)
    directory.create()
    with _exclusive(directory.path):
        if holder := _wait_for_url(directory):
            return Started(str(holder.url), is_new=False)
        log = ("--log-file", str(directory.path / LOG_FILE))
        process = subprocess.Popen(  # noqa: S603 - the options are those of the user
            (sys.executable, "-P", "-m", "claudebench", "up", *options, *log, "--json"),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            cwd=cwd,
            start_new_session=True,  # the terminal can be closed
        )
        assert process.stdout
        with process.stdout:
            line = process.stdout.readline()
        if not line:
            raise Exit(process.wait())
        return Started(jsonlib.loads(line)["url"], is_new=True)


def start_detached(data_dir: Path, *, json: bool) -> None:
    """Run this command again without `--detach`, in the background."""
    options = [each for each in sys.argv[sys.argv.index("up") + 1 :] if each not in {"--detach", "-d", "--json"}]
    started = start(data_dir, options)
    if json:
        output.print_json({"ready": True, "url": started.url, "started": started.is_new})
    else:
        output.print_text(f"{'ready' if started.is_new else 'already running'} at {started.url}")
    if options and not started.is_new:
        output.print_note("its options are unchanged; to use others, run this first: claudebench stop")


@click.command(epilog=example("claudebench status"))
@data_dir_option
@json_option
def status(data_dir: str | None, json: bool) -> int:
    """Show the server on this machine. Exits with 3 if none is running."""
    path = load(data_dir=data_dir).data_dir
    holder = DataDir(path).find_holder()
    # A server with an external store locks no directory, but it has the port of the settings.
    other = _find_other() if data_dir is None and not holder else None
    facts = _facts(holder, path) if holder else other or {"running": False, "dataDir": str(path)}
    attention = _read_attention(facts["url"]) if facts.get("url") else {}
    if json:
        output.print_json(facts | attention)
    elif other:
        output.print_text(f"running at {other['url']} · version {other['version'] or 'unknown'} · {ELSEWHERE}")
    elif holder:
        output.print_text(
            f"running at {facts['url'] or 'an unknown address'} · version {facts['version'] or 'unknown'} · "
            f"process {facts['pid']} · log {facts['log']}"
        )
    else:
        output.print_text("not running; start it with: claudebench up --detach")
    if attention and not json:
        _print_attention(attention["halts"], attention["questions"])
    return 0 if facts["running"] else errors.UNREACHABLE


def _read_attention(url: str) -> dict[str, Any]:
    """Return the halts and the questions that wait for the user; nothing if the server does not reply."""
    from claudebench.cli.client import connect

    client = connect(url, timeout_s=ANSWER_WITHIN_S)
    try:
        return {**client.call("agent.list_halts"), **client.call("approval.list", allWorkspaces=True)}
    except ClaudeBenchError:
        return {}


def _print_attention(halts: list[dict[str, Any]], questions: list[dict[str, Any]]) -> None:
    from claudebench.cli.screen.pages import describe_halt
    from claudebench.core.telemetry.timestamps import format_duration

    for halt in halts:
        output.print_text(describe_halt(halt))
    if questions:
        noun = "question waits" if len(questions) == 1 else "questions wait"
        oldest = format_duration(questions[0]["ageMs"])
        output.print_text(
            f"{len(questions)} {noun} for your answer (the oldest for {oldest}): claudebench approval watch"
        )


def _find_other() -> dict[str, Any] | None:
    """Describe the server at the port of the settings, which all commands use; return None without one."""
    from claudebench.cli.client import connect

    client = connect(OWN_SERVER, timeout_s=ANSWER_WITHIN_S)
    try:
        version = client.call("system.health")["version"]
    except Unauthorized:  # it runs, but needs a token
        version = None
    except ClaudeBenchError:
        return None
    return {"running": True, "url": client.url, "version": version, "pid": None, "dataDir": None, "log": None}


def _facts(holder: LockHolder, data_dir: Path) -> dict[str, Any]:
    log = data_dir / LOG_FILE
    return {
        "running": True,
        "url": holder.url,
        "version": find_version(holder.url) if holder.url else None,
        "pid": holder.pid,
        "dataDir": str(data_dir),
        "log": str(log) if log.exists() else None,
    }


def find_version(url: str) -> str | None:
    """Return the version of a server, or None if it does not answer."""
    from claudebench.cli.client import connect

    try:
        return str(connect(url, timeout_s=ANSWER_WITHIN_S).call("system.health")["version"])
    except ClaudeBenchError:
        return None


@click.command(epilog=example("claudebench stop"))
@data_dir_option
@json_option
def stop(data_dir: str | None, json: bool) -> None:
    """Stop the server on this machine. The agents cannot run commands until it is started again."""
    path = load(data_dir=data_dir).data_dir
    directory = DataDir(path)
    holder = directory.find_holder()
    if holder and holder.pid:
        if not _has_open(holder.pid, directory.path / "lock"):
            raise SettingsError(f"the server of {directory.path} runs in a container or as another user; stop it there")
        with suppress(ProcessLookupError):
            os.kill(holder.pid, signal.SIGTERM)
        _wait_until_stopped(directory, holder.pid)
    elif data_dir is None and (other := _find_other()):
        raise SettingsError(f"the server at {other['url']} was {ELSEWHERE}; stop it where you started it")
    if json:
        output.print_json({"stopped": bool(holder)})
    else:
        hint = GUARDED_HINT if SettingsFiles(path / BACKUPS).has_backups() else ""
        output.print_text(f"stopped{hint}" if holder else "not running")


def _has_open(pid: int, file: Path) -> bool:
    """Whether a process has a file open. In a container, the same process id means another process."""
    import psutil

    try:
        return any(each.path == str(file) for each in psutil.Process(pid).open_files())
    except psutil.Error:
        return False


def _wait_until_stopped(directory: DataDir, pid: int) -> None:
    deadline = time.monotonic() + STOP_WITHIN_S
    while (holder := directory.find_holder()) and holder.pid == pid:
        if time.monotonic() > deadline:
            raise TimedOut(f"server {pid} has not stopped after {STOP_WITHIN_S:.0f} s; end it with: kill -9 {pid}")
        time.sleep(POLL_S)


def _wait_for_url(directory: DataDir) -> LockHolder | None:
    """Return the server that uses the directory, as soon as it is ready; None if there is none."""
    deadline = time.monotonic() + URL_WITHIN_S
    while (holder := directory.find_holder()) and not holder.url:
        if time.monotonic() > deadline:
            raise TimedOut(f"server {holder.pid} is starting, but is not ready after {URL_WITHIN_S:.0f} s")
        time.sleep(POLL_S)
    return holder


@contextmanager
def _exclusive(folder: Path) -> Iterator[None]:
    """Exclude other commands that start the server of this directory."""
    fd = os.open(folder / "start.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield
    finally:
        os.close(fd)
