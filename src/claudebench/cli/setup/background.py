"""Starts and stops the server in the background: `up --detach`, `status` and `stop`."""

from __future__ import annotations

import os
import re
import signal
import time
from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click.exceptions import Exit

from claudebench.agents.programs.server_start import LOG_FILE, REMEMBERED, ServerStarter
from claudebench.agents.setup.settings_files import BACKUPS, SettingsFiles
from claudebench.cli import output
from claudebench.cli.output import errors
from claudebench.cli.parsing.options import data_dir_option, example, json_option
from claudebench.client.address import find_own_server
from claudebench.core.store.datadir import DataDir
from claudebench.errors import ClaudeBenchError, SettingsError, TimedOut, Unauthorized
from claudebench.machine.build import RESTART, read_last_build, running_build
from claudebench.machine.membership import find_membership
from claudebench.settings import FIELDS, PREFIX, absolute, load, sources

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from claudebench.core.store.datadir import LockHolder
    from claudebench.settings import Settings

NOT_REMEMBERED = frozenset({"data_dir", "adopt_record", "workspace"})  # as variables; the last is set per repository
KEPT_VARIABLES = re.compile(
    r"HOME|PATH|USER|LOGNAME|LANG|TZ|TMPDIR|PYTHONPATH|(WAYLAND_)?DISPLAY|DBUS_SESSION_BUS_ADDRESS|CLAUDE_CONFIG_DIR"
    r"|CODEX_HOME|(LC|XDG|OTEL|SSL_CERT)_\w+|(?i:\w+_proxy)"
)
"""What an automatic start has of the environment of the last start by a person."""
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


def start(data_dir: Path, options: Mapping[str, str] | None = None) -> Started:
    """Start the server of a data directory unless it is running, and return when it is ready.

    From then on it starts automatically. `options` are settings by name, with absolute paths. They are added to the
    remembered ones, and an empty value removes one. The same applies to the `CLAUDEBENCH_*` variables.

    Raises:
        Exit: it did not start. It has printed the reason.
    """
    DataDir(data_dir).create()
    with ServerStarter(data_dir).lock():
        return start_locked(data_dir, options)


def start_locked(data_dir: Path, options: Mapping[str, str] | None = None) -> Started:
    """Like `start`, for a caller that holds `ServerStarter.lock`."""
    directory = DataDir(data_dir)
    starter = ServerStarter(directory.path)
    former = starter.read(REMEMBERED)
    if holder := _wait_for_url(directory):
        if options is not None and not former:  # `up --detach`, which an agent may run with any variables
            return Started(str(holder.url), is_new=False)
        url = str(holder.url)
        kept = former or recall(data_dir, {})
    else:
        kept = recall(data_dir, options or {})
        environment = {**os.environ, **kept["variables"]}
        has_any_port = kept["options"].get("port", environment.get("CLAUDEBENCH_PORT")) == "0"
        port = {"port": former["url"].rpartition(":")[2]} if former and has_any_port else {}  # the agents use it
        url, process = starter.launch(kept["options"] | port, environment)
        if not url:
            code = process.wait()
            if (build := read_last_build(data_dir)) not in {"", running_build()}:
                output.print_note(f"to go back, install the former version ({build}) again and run: {RESTART}")
            raise Exit(code)
    if directory.find_holder():  # a server with an external store locks nothing, so nobody would notice its end
        starter.write(REMEMBERED, {**kept, "url": url, "automatic": True})
        starter.set_state()
    return Started(url, is_new=not holder)


def recall(data_dir: Path, options: Mapping[str, str]) -> dict[str, Any]:
    """Return what a start remembers: the former options and variables, updated with the present ones."""
    former = ServerStarter(data_dir).read(REMEMBERED)
    names = {f"{PREFIX}{name.upper()}": name for name in FIELDS.keys() - NOT_REMEMBERED}
    variables = {each: absolute(name, os.environ[each]) for each, name in names.items() if each in os.environ}
    return {
        "options": {name: value for name, value in {**former.get("options", {}), **options}.items() if value},
        "variables": {name: value for name, value in {**former.get("variables", {}), **variables}.items() if value},
        "environment": {name: value for name, value in os.environ.items() if KEPT_VARIABLES.fullmatch(name)},
    }


def load_remembered() -> tuple[Settings, dict[str, str]]:
    """Return the settings of the next start in the background, and the source of each."""
    kept = ServerStarter(load().data_dir).read(REMEMBERED)
    variables = {each: value for each, value in kept.get("variables", {}).items() if each not in os.environ}
    values = {each.removeprefix(PREFIX).lower(): value for each, value in variables.items()} | kept.get("options", {})
    return load(**values), {name: "up --detach" if name in values else source for name, source in sources().items()}


def start_detached(data_dir: Path, options: Mapping[str, str], *, json: bool) -> None:
    """Do the work of `up --detach`."""
    started = start(data_dir, options)
    if json:
        output.print_json({"ready": True, "url": started.url, "started": started.is_new})
    else:
        output.print_text(f"{'ready' if started.is_new else 'already running'} at {started.url}")
    kept = ServerStarter(data_dir).read(REMEMBERED)
    if not started.is_new and any(kept.get("options", {}).get(name, "") != value for name, value in options.items()):
        output.print_note("its options are unchanged; to use others, run this first: claudebench stop")
    elif names := [*(f"--{name.replace('_', '-')}" for name in kept.get("options", ())), *kept.get("variables", ())]:
        output.print_note(f"remembered for each start: {', '.join(names)}; an empty value removes one")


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
    watching = _describe_watching()
    if json:
        output.print_json(facts | attention | ({"guard": watching} if watching else {}))
    elif other:
        refusal = "" if other["version"] else "; it refuses your token, so ask its operator for a new one"
        origin = f"a shared server that you have joined{refusal}" if find_membership() else ELSEWHERE
        output.print_text(f"running at {other['url']} · version {other['version'] or 'unknown'} · {origin}")
    elif holder:
        several = f", the main one of {holder.processes}" if holder.processes > 1 else ""
        output.print_text(
            f"running at {facts['url'] or 'an unknown address'} · version {facts['version'] or 'unknown'} · "
            f"process {facts['pid']}{several} · log {facts['log']}"
        )
    elif joined := find_membership():
        output.print_text(f"the shared server {joined.url} does not answer; see: claudebench doctor")
    else:
        output.print_text("not running; start it with: claudebench up --detach")
    if "loss" in attention and not json:
        output.print_text(attention["loss"])
    if attention and not json:
        _print_attention(attention["halts"], attention["questions"])
    if watching and not json:
        output.print_text(f"the guard {watching}; to end this: claudebench guard mode standard")
    return 0 if facts["running"] else errors.UNREACHABLE


def _describe_watching() -> str:
    path = load().rules_file
    if not path.is_file() or b"watch" not in path.read_bytes():
        return ""  # loading the rules takes longer than all the rest
    from claudebench.guard.rules.rule_loader import RuleLoader, describe_watching

    return describe_watching(RuleLoader(path).load_sync(None))


def _read_attention(url: str) -> dict[str, Any]:
    """Return the halts, the questions that wait for the user, and a loss; nothing if the server does not reply."""
    from claudebench.cli.client import connect

    client = connect(url, timeout_s=ANSWER_WITHIN_S)
    try:
        found = {**client.call("agent.list_halts"), **client.call("approval.list", allWorkspaces=True)}
        return found | ({"loss": loss} if (loss := client.call("problem.list", limit=1).get("loss")) else {})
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

    client = connect(find_own_server(), timeout_s=ANSWER_WITHIN_S)  # without a URL, it would be started
    try:
        version = client.call("system.health")["version"]
    except Unauthorized:  # it runs, but needs a token
        if client.is_of_another_user():
            return None
        version = None
    except ClaudeBenchError:
        return None
    unknown = dict.fromkeys(("pid", "processes", "dataDir", "log"))
    return {"running": True, "url": client.url, "version": version} | unknown


def _facts(holder: LockHolder, data_dir: Path) -> dict[str, Any]:
    log = data_dir / LOG_FILE
    return {
        "running": True,
        "url": holder.url,
        "version": find_version(holder.url) if holder.url else None,
        "pid": holder.pid,
        "processes": holder.processes,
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
    """Stop the server on this machine. Agents can only read until `claudebench up` or a restart of the machine."""
    path = load(data_dir=data_dir).data_dir
    starter = ServerStarter(path)
    starter.set_state(stopped=True)
    holder = stop_server(path)  # before the lock, which a start that hangs would keep
    if starter.read(REMEMBERED):
        with starter.lock():  # a start may have been under way
            starter.set_state(stopped=True)
            holder = stop_server(path) or holder
    if not holder and (path / "store.lock").exists() and DataDir(path).is_store_running():
        holder = _stop_orphan(path)
    if not holder and data_dir is None:
        refuse_other_server()
    if json:
        output.print_json({"stopped": bool(holder)})
    else:
        hint = GUARDED_HINT if SettingsFiles(path / BACKUPS).has_backups() else ""
        output.print_text(f"stopped{hint}" if holder else "not running")


def _stop_orphan(data_dir: Path) -> bool:
    import asyncio

    from claudebench.backup.restore import stop_orphan

    return asyncio.run(stop_orphan(data_dir))


def refuse_other_server() -> None:
    """Raise SettingsError if a server has the port of the settings. For a data directory that no server uses."""
    if joined := find_membership():
        raise SettingsError(f"you use the shared server {joined.url}; to leave it: claudebench uninstall")
    if other := _find_other():
        raise SettingsError(f"the server at {other['url']} was {ELSEWHERE}; stop it where you started it")


def stop_server(data_dir: Path) -> bool:
    """End the server of a directory; return whether there was one. Hold the start lock, or it starts again at once."""
    directory = DataDir(data_dir)
    holder = directory.find_holder()
    if holder and holder.pid:
        if not _has_open(holder.pid, directory.path / "lock"):
            raise SettingsError(f"the server of {directory.path} runs in a container or as another user; stop it there")
        with suppress(ProcessLookupError):
            os.kill(holder.pid, signal.SIGTERM)
        _wait_until_stopped(directory, holder.pid)
    return bool(holder)


@contextmanager
def replacing_data(data_dir: Path) -> Iterator[None]:
    """Start no server while a data directory is replaced. The new one has the same options, and waits for `up`."""
    starter = ServerStarter(data_dir)
    remembered = starter.read(REMEMBERED)
    with starter.lock() if remembered else nullcontext():
        yield
        if remembered:
            starter.write(REMEMBERED, {**remembered, "automatic": False})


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
