"""Starts and stops the server in the background: `up --detach`, `status` and `stop`.

The holder is the server process that has locked the data directory. The remembered settings are those of the last
manual start. `ServerStarter` saves them, and uses them when a hook or a command starts the server automatically.
"""

from __future__ import annotations

import os
import re
import signal
import socket
import time
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, NotRequired, TypedDict, cast

import click
import msgspec
from click.exceptions import Exit

from claudebench.agents.programs.server_start import LOG_FILE, REMEMBERED, ServerStarter
from claudebench.agents.setup.settings_files import BACKUPS, SettingsFiles
from claudebench.base.machine.build import RESTART, read_last_build, running_build
from claudebench.base.machine.file_locks import has_open
from claudebench.base.machine.forge_tokens import environment_without_tokens
from claudebench.base.machine.membership import find_membership
from claudebench.base.settings import DEFAULT, FIELDS, PREFIX, absolute, load, sources
from claudebench.cli import output
from claudebench.cli.output import errors
from claudebench.cli.parsing.options import data_dir_option, example, json_option
from claudebench.client.address import find_own_server, on_loopback
from claudebench.core.store.datadir import DataDir
from claudebench.errors import ClaudeBenchError, SettingsError, TimedOut, Unauthorized
from claudebench.work.background_runs import list_runs, stop_runs

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from claudebench.base.settings import Settings
    from claudebench.cli.client import CommandReply
    from claudebench.client.generated.types import HaltList, QuestionList
    from claudebench.core.store.datadir import LockHolder

# Settings whose environment variables are not saved for later starts. The workspace differs between repositories.
NOT_REMEMBERED = frozenset({"data_dir", "adopt_record", "workspace"})
KEPT_VARIABLES = re.compile(
    r"HOME|PATH|USER|LOGNAME|LANG|TZ|TMPDIR|PYTHONPATH|(WAYLAND_)?DISPLAY|DBUS_SESSION_BUS_ADDRESS|CLAUDE_CONFIG_DIR"
    r"|CODEX_HOME|(LC|XDG|OTEL|SSL_CERT)_\w+|(?i:\w+_proxy)"
)
"""The environment variables that an automatic start inherits from the user's last manual start."""
ELSEWHERE = "started with an external store or another --data-dir"
GUARDED_HINT = "; the agents that it guards can only read until you run: claudebench up --detach"
STOP_WITHIN_S = 30.0
URL_WITHIN_S = 60.0
ANSWER_WITHIN_S = 2.0
POLL_S = 0.05
SPARE_PORTS = 100


class Started(NamedTuple):
    """A server that is ready. `is_new` is False if it was running before."""

    url: str
    is_new: bool


class StartSettings(TypedDict):
    """The settings that are saved in the data directory, so that later starts can reuse them."""

    options: dict[str, str]
    variables: dict[str, str]  # `CLAUDEBENCH_*`
    environment: dict[str, str]  # `KEPT_VARIABLES`


class LocalServerStatus(TypedDict):
    """The server's state, as `status --json` prints it. A stopped server has only the required keys."""

    running: bool
    url: NotRequired[str | None]
    version: NotRequired[str | None]
    pid: NotRequired[int | None]
    processes: NotRequired[int | None]
    dataDir: str | None
    log: NotRequired[str | None]


def start(data_dir: Path, options: Mapping[str, str] | None = None) -> Started:
    """Start a data directory's server unless it is running, and return when it is ready.

    From then on it starts automatically. `options` are settings by name, with absolute paths. They are added to the
    remembered ones, and an empty value removes one. The same applies to the `CLAUDEBENCH_*` variables.

    Raises:
        Exit: the server did not start. It has printed the reason.
    """
    DataDir(data_dir).create()
    with ServerStarter(data_dir).lock():
        return start_locked(data_dir, options)


def choose_spare_port(data_dir: Path) -> int:
    """Return a free port if another program has the default one and the user has never chosen one. Otherwise 0."""
    has_started_before = ServerStarter(data_dir).read(REMEMBERED) or DataDir(data_dir).find_holder()
    if has_started_before or sources()["port"] != DEFAULT:
        return 0
    settings = load()
    if _is_free(settings.host, settings.port) or _find_other_server():  # that is the user's, with other options
        return 0
    spare_ports = range(settings.port + 1, settings.port + 1 + SPARE_PORTS)
    return next((port for port in spare_ports if _is_free(settings.host, port)), 0)


def _is_free(host: str, port: int) -> bool:
    try:
        socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()
    except OSError:
        return False
    return True


def start_locked(data_dir: Path, options: Mapping[str, str] | None = None) -> Started:
    """Start the server unless it is running, and return when it is ready. The caller holds `ServerStarter.lock`.

    It also saves the settings and enables automatic starts. `options` are as for `start`; only `up --detach` and a
    first `init` pass them.
    """
    directory = DataDir(data_dir)
    starter = ServerStarter(directory.path)
    remembered = starter.read(REMEMBERED)
    if holder := _wait_for_url(directory):
        url = str(holder.url)
        if remembered:
            settings = cast("StartSettings", remembered)
        elif options is None:
            settings = _merge_start_settings(data_dir, options={})
        else:  # `up --detach`: save nothing, because an agent may have run it with any variables
            return Started(url, is_new=False)
    else:
        settings = _merge_start_settings(data_dir, options or {})
        environment = {**environment_without_tokens(), **settings["variables"]}
        launch_options = dict(settings["options"])
        wants_any_port = launch_options.get("port", environment.get("CLAUDEBENCH_PORT")) == "0"
        if remembered and wants_any_port:  # keep the previous port, which is in the agents' settings
            _, _, previous_port = remembered["url"].rpartition(":")
            launch_options["port"] = previous_port
        url, process = starter.launch(launch_options, environment)
        if not url:
            code = process.wait()
            last_build = read_last_build(data_dir)
            if last_build not in {"", running_build()}:
                output.print_note(f"to go back, install the former version ({last_build}) again and run: {RESTART}")
            raise Exit(code)
    # Automatic starts rely on the directory's lock to detect a stopped server. One with an external store has no lock.
    if directory.find_holder():
        starter.write(REMEMBERED, {**settings, "url": url, "automatic": True})
        starter.set_state()  # clear an earlier `stop` or failure, which would block automatic starts
    return Started(url, is_new=not holder)


def _merge_start_settings(data_dir: Path, options: Mapping[str, str]) -> StartSettings:
    """Return the saved options and variables, updated with the current ones. An empty value removes an entry."""
    remembered = ServerStarter(data_dir).read(REMEMBERED)
    all_options = {**remembered.get("options", {}), **options}
    variables = dict(remembered.get("variables", {}))
    for setting in FIELDS.keys() - NOT_REMEMBERED:
        variable = f"{PREFIX}{setting.upper()}"
        if variable in os.environ:
            variables[variable] = absolute(setting, os.environ[variable])
    return StartSettings(
        options={name: value for name, value in all_options.items() if value},
        variables={name: value for name, value in variables.items() if value},
        environment={name: value for name, value in os.environ.items() if KEPT_VARIABLES.fullmatch(name)},
    )


def load_remembered() -> tuple[Settings, dict[str, str]]:
    """Return the settings that the next background start will use, and the source of each setting."""
    remembered = ServerStarter(load().data_dir).read(REMEMBERED)
    values = {}
    for variable, value in remembered.get("variables", {}).items():
        if variable not in os.environ:  # the current environment overrides a saved variable
            values[variable.removeprefix(PREFIX).lower()] = value
    values |= remembered.get("options", {})
    settings = load(**values)
    setting_sources = {name: "up --detach" if name in values else source for name, source in sources().items()}
    return settings, setting_sources


def start_detached(data_dir: Path, options: Mapping[str, str], *, json: bool) -> None:
    """Start the server for `up --detach`, and print its URL and the options that later starts will reuse."""
    started = start(data_dir, options)
    if json:
        output.print_json({"ready": True, "url": started.url, "started": started.is_new})
    else:
        output.print_text(f"{'ready' if started.is_new else 'already running'} at {started.url}")
    remembered = ServerStarter(data_dir).read(REMEMBERED)
    saved_options = remembered.get("options", {})
    options_differ = any(saved_options.get(name, "") != value for name, value in options.items())
    if not started.is_new and options_differ:
        output.print_note("its options are unchanged; to use others, run this first: claudebench stop")
        return
    names = [f"--{name.replace('_', '-')}" for name in saved_options]
    names += remembered.get("variables", ())
    if names:
        output.print_note(f"remembered for each start: {', '.join(names)}; an empty value removes one")


class NeededAttention(NamedTuple):
    """What needs the user, as `claudebench status` reports it."""

    halts: CommandReply[HaltList]
    questions: CommandReply[QuestionList]
    unprotected: list[str]
    pauses: list[str]
    reviews: list[str]
    loss: str
    asking: list[str]

    def to_json(self) -> dict[str, Any]:
        optional = {"unprotected": self.unprotected, "pauses": self.pauses, "reviews": self.reviews, "loss": self.loss}
        optional["asking"] = self.asking
        return {**self.halts.json, **self.questions.json, **{name: value for name, value in optional.items() if value}}


@click.command(epilog=example("claudebench status"))
@data_dir_option
@json_option
def status(data_dir: str | None, json: bool) -> int:
    """Show the server and the background runs on this machine. Exits with 3 if no server is running."""
    path = load(data_dir=data_dir).data_dir
    holder = DataDir(path).find_holder()
    # A server with an external store locks no directory, but it listens on the configured port.
    other_server = _find_other_server() if data_dir is None and not holder else None
    if holder:
        server = _read_status(holder, path)
    elif other_server:
        server = other_server
    else:
        server = LocalServerStatus(running=False, dataDir=str(path))
    url = server.get("url")
    attention = _read_attention(url) if url else None
    watching = _describe_watching()
    missing_target = _describe_missing_target()
    runs = list_runs(path)
    if json:
        document = {**server, **(attention.to_json() if attention else {})}
        optional = {"guard": watching, "target": missing_target, "runs": msgspec.to_builtins(runs)}
        output.print_json(document | {name: value for name, value in optional.items() if value})
    else:
        output.print_text(_describe_server(server, holder))
        for run in runs:
            output.print_text(run.describe())
        if attention:
            _print_attention(attention)
        if watching:
            output.print_text(f"the guard {watching}; to end this: claudebench guard mode standard")
        if missing_target:
            output.print_text(missing_target)
    return 0 if server["running"] else errors.UNREACHABLE


def _describe_server(server: LocalServerStatus, holder: LockHolder | None) -> str:
    """Return the first line of `claudebench status`. `holder` is the process that has locked the data directory."""
    if holder:
        several = f", the main one of {holder.processes}" if holder.processes > 1 else ""
        return (
            f"running at {server['url'] or 'an unknown address'} · version {server['version'] or 'unknown'} · "
            f"process {server['pid']}{several} · log {server['log']}"
        )
    membership = find_membership()
    if server["running"]:
        refusal = "" if server["version"] else "; it refuses your token, so ask its operator for a new one"
        origin = f"a shared server that you have joined{refusal}" if membership else ELSEWHERE
        return f"running at {server['url']} · version {server['version'] or 'unknown'} · {origin}"
    if membership:
        return f"the shared server {membership.url} does not answer; see: claudebench doctor"
    return "not running; start it with: claudebench up --detach"


def _describe_watching() -> str:
    """Describe the guard's watch mode, in which it does not enforce its rules. Return '' if that mode is off."""
    path = load().rules_file
    if not path.is_file() or b"watch" not in path.read_bytes():
        return ""  # loading the rules takes longer than all the rest
    from claudebench.agents.guard.rules.rule_loader import RuleLoader, describe_watching

    return describe_watching(RuleLoader(path).load_sync(cwd=None))


def _describe_missing_target() -> str:
    """Describe the working directory's target if it is gone, or return ''. The remote is not contacted."""
    from claudebench.base.machine import project
    from claudebench.base.machine.git import run_git
    from claudebench.base.machine.repository import find_repository

    with suppress(ClaudeBenchError, OSError):  # `claudebench work` reports these
        repository = find_repository(Path.cwd())
        saved = project.load(Path(repository.path)) if repository else None
        if repository and saved:
            name = f"{saved.remote}/{saved.target}".removeprefix("/")
            ref = f"refs/remotes/{name}" if saved.remote else f"refs/heads/{name}"
            if run_git(repository.path, "show-ref", "--verify", "--quiet", ref).returncode == 1:
                return project.describe_missing_target(name)
    return ""


def _read_attention(url: str) -> NeededAttention | None:
    """Return what needs the user, or None after an error."""
    from claudebench.cli.client import connect
    from claudebench.cli.screen import pages

    client = connect(url, timeout_s=ANSWER_WITHIN_S)
    try:
        halts = client.fetch(lambda server: server.agent.list_halts())
        questions = client.fetch(lambda server: server.approval.list(all_workspaces=True))
        problems = pages.read_problems(client, limit=pages.ALERTS_PER_KIND_MAX)
        asking = pages.describe_task_questions(client, problems)
        reviews = pages.describe_reviews(client, problems)
        unprotected = pages.describe_unprotected(client, problems).alerts
    except ClaudeBenchError:
        return None
    pauses = [pages.describe_pause(pause) for pause in problems.pauses]
    return NeededAttention(halts, questions, unprotected, pauses, reviews, problems.loss, asking)


def _print_attention(attention: NeededAttention) -> None:
    from claudebench.cli.screen.pages import describe_halt
    from claudebench.core.telemetry.timestamps import format_duration

    if attention.loss:
        output.print_text(attention.loss)
    for halt in attention.halts.result.halts:
        output.print_text(describe_halt(halt))
    if questions := attention.questions.result.questions:
        noun = "approval request waits" if len(questions) == 1 else "approval requests wait"
        oldest = format_duration(questions[0].age_ms)
        output.print_text(
            f"{len(questions)} {noun} for your answer (the oldest for {oldest}): claudebench approval watch"
        )
    for line in (*attention.unprotected, *attention.pauses, *attention.asking, *attention.reviews):
        output.print_text(line)


def _find_other_server() -> LocalServerStatus | None:
    """Return the status of whichever server replies at the URL that commands use by default, or None."""
    from claudebench.cli.client import connect

    client = connect(find_own_server(), timeout_s=ANSWER_WITHIN_S)  # without a URL, it would be started
    try:
        version = client.system.health().version
    except Unauthorized:  # it runs, but needs a token
        if client.is_of_another_user():
            return None
        version = None
    except ClaudeBenchError:
        return None
    return LocalServerStatus(
        running=True, url=client.url, version=version, pid=None, processes=None, dataDir=None, log=None
    )


def _read_status(holder: LockHolder, data_dir: Path) -> LocalServerStatus:
    """Return the status of the running server, which is the `holder` of the data directory's lock."""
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
        return connect(url, timeout_s=ANSWER_WITHIN_S).system.health().version
    except ClaudeBenchError:
        return None


@click.command(epilog=example("claudebench stop"))
@data_dir_option
@json_option
def stop(data_dir: str | None, json: bool) -> None:
    """Stop the server on this machine, and its background runs.

    Agents can only read until `claudebench up` or a restart of the machine.
    """
    path = load(data_dir=data_dir).data_dir
    holder = DataDir(path).find_holder()
    if holder and holder.url:  # first, because they need the server to release their tasks
        stop_runs(path, output.print_note, url=on_loopback(holder.url))
    starter = ServerStarter(path)
    starter.set_state(stopped=True)  # blocks automatic starts
    was_running = stop_server(path)  # before taking `start.lock`, which a hanging start would never release
    if starter.read(REMEMBERED):
        with starter.lock():  # a start may have been under way
            starter.set_state(stopped=True)
            if stop_server(path):
                was_running = True
    if not was_running and (path / "store.lock").exists() and DataDir(path).is_store_running():
        was_running = _stop_orphan(path)
    if not was_running and data_dir is None:
        refuse_other_server()
    if json:
        output.print_json({"stopped": was_running})
    else:
        hint = GUARDED_HINT if SettingsFiles(path / BACKUPS).has_backups() else ""
        output.print_text(f"stopped{hint}" if was_running else "not running")


def _stop_orphan(data_dir: Path) -> bool:
    """Stop a store that has outlived its server. Return whether there was one."""
    import asyncio

    from claudebench.server.backup.restore import stop_orphan

    return asyncio.run(stop_orphan(data_dir))


def refuse_other_server() -> None:
    """Raise SettingsError if commands use a server that cannot be stopped from here, such as a shared one.

    Call this only if no server holds the default data directory.
    """
    if membership := find_membership():
        raise SettingsError(f"you use the shared server {membership.url}; to leave it: claudebench uninstall")
    if other := _find_other_server():
        raise SettingsError(f"the server at {other['url']} was {ELSEWHERE}; stop it where you started it")


def stop_server(data_dir: Path) -> bool:
    """Stop a data directory's server, and return whether one was running.

    The caller should hold the start lock, or an automatic start may bring the server back at once.
    """
    directory = DataDir(data_dir)
    holder = directory.find_holder()
    if holder and holder.pid:
        if not has_open(holder.pid, directory.path / "lock"):
            raise SettingsError(f"the server of {directory.path} runs in a container or as another user; stop it there")
        with suppress(ProcessLookupError):
            os.kill(holder.pid, signal.SIGTERM)
        _wait_until_stopped(directory, holder.pid)
    return bool(holder)


@contextmanager
def replacing_data(data_dir: Path) -> Iterator[None]:
    """Block server starts while a data directory is being replaced.

    The new directory inherits the saved options, but its server does not start automatically until the next `up`.
    """
    starter = ServerStarter(data_dir)
    remembered = starter.read(REMEMBERED)
    with starter.lock() if remembered else nullcontext():
        yield
        if remembered:
            starter.write(REMEMBERED, {**remembered, "automatic": False})


def _wait_until_stopped(directory: DataDir, pid: int) -> None:
    """Wait until process `pid` has released the data directory's lock, or raise TimedOut."""
    deadline = time.monotonic() + STOP_WITHIN_S
    while True:
        holder = directory.find_holder()
        if not holder or holder.pid != pid:
            return
        if time.monotonic() > deadline:
            raise TimedOut(f"server {pid} has not stopped after {STOP_WITHIN_S:.0f} s; end it with: kill -9 {pid}")
        time.sleep(POLL_S)


def _wait_for_url(directory: DataDir) -> LockHolder | None:
    """Return the server that uses the directory, as soon as it is ready; None if there is none."""
    deadline = time.monotonic() + URL_WITHIN_S
    while True:
        holder = directory.find_holder()
        if not holder or holder.url:
            return holder
        if time.monotonic() > deadline:
            raise TimedOut(f"server {holder.pid} is starting, but is not ready after {URL_WITHIN_S:.0f} s")
        time.sleep(POLL_S)
