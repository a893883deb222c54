"""`claudebench up`: runs the server, from binding the port to draining the last request."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import gc
import json as jsonlib
import logging
import os
import resource
import signal
import socket
import sys
import threading
from contextlib import suppress
from threading import Lock
from typing import TYPE_CHECKING, Any, cast

import msgspec
import structlog
import uvloop

from claudebench import __version__
from claudebench.base.machine.build import running_build
from claudebench.base.machine.sandbox_listener import name_sandbox_listener
from claudebench.base.secrets.redaction import masked
from claudebench.base.settings import user_file
from claudebench.core.store.datadir import DataDir
from claudebench.errors import SettingsError
from claudebench.server.app import App
from claudebench.server.processes import ProcessGroup, read_child_spec
from claudebench.server.router import RequestRouter
from claudebench.server.transports.connections import HOOK_RESERVE
from claudebench.server.transports.http_server import BACKLOG, HttpServer

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from claudebench.base.settings import Settings

    Callback = Callable[[], None]

FILE_BYTES_MAX = 8 * 2**20
END_WITHIN_S = 2.0
PORT_ERRORS = frozenset({errno.EADDRINUSE, errno.EACCES})
RESERVED_FILES = 256 + HOOK_RESERVE  # store, record, webhooks, connections that are being closed
MACOS_FILES_MAX = 10_240  # OPEN_MAX: macOS rejects more, although it reports an infinite hard limit
_LOGFMT = structlog.processors.LogfmtRenderer(key_order=("timestamp", "level", "event"))


class LogStream:
    """The log's output stream: standard error. A failed write, such as on a full disk, is ignored."""

    def __init__(self) -> None:
        self._path: Path | None = None
        self._lock = Lock()

    def write(self, text: str) -> None:
        with suppress(OSError):
            sys.stderr.write(text)
            if self._path:
                self._limit_file(self._path)

    def flush(self) -> None:
        with suppress(OSError):
            sys.stderr.flush()

    def move_to(self, path: Path) -> None:
        """Write everything that this process prints to a file. A full file is renamed to `PATH.1`."""
        self._path = path
        _redirect_to(path)

    def _limit_file(self, path: Path) -> None:
        """Rotate the log file if it is full."""
        with self._lock:
            open_file = os.fstat(sys.stderr.fileno())
            if open_file.st_size > FILE_BYTES_MAX:
                if os.path.samestat(open_file, path.stat()):  # else another process of the server has renamed it
                    path.replace(f"{path}.1")
                _redirect_to(path)


def _redirect_to(path: Path) -> None:
    """Append this process's stdout and stderr to a file from now on."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
        os.dup2(fd, stream.fileno())
    os.close(fd)


def run(
    settings: Settings | None, *, json: bool, on_ready: Callback = lambda: None, on_stop: Callback = lambda: None
) -> None:
    """Serve until SIGINT, SIGTERM or SIGHUP, then drain and return. `on_stop` is called at the first two.

    Raises:
        ClaudeBenchError: the address is in use, or the store cannot be started or reached.
    """
    os.umask(0o077)  # commands and their output, which can contain secrets, are in most files
    _freeze_imports()
    child = None
    if not settings:  # this is a child of `--processes`
        settings, child = read_child_spec()
    log = LogStream()
    _configure_logs(log, to_terminal=sys.stderr.isatty() and not settings.log_file)
    if child and settings.log_file:
        log.move_to(settings.log_file)
    settings = _fit_file_limit(settings)
    with contextlib.ExitStack() as closing:
        listeners = []
        if not child:  # a child receives its connections from the main process
            listener = closing.enter_context(_inherit_listener(settings) or _listen(settings))
            listeners.append(listener)
            if for_sandboxes := _listen_for_sandboxes(listener):
                listeners.append(closing.enter_context(for_sandboxes))
        uvloop.run(_serve(App(settings, child=child), listeners, log, on_ready, on_stop, json=json))


def _fit_file_limit(settings: Settings) -> Settings:
    """Raise the limit of open files to what the connections need. If the system permits less, allow fewer connections.

    Raises:
        SettingsError: the limit is too low for any server.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    # `max_connections` counts twice, because the same number of connections again may wait for tasks.
    connections = 2 * settings.max_connections + settings.max_streams
    limit = connections + RESERVED_FILES
    permitted = MACOS_FILES_MAX if sys.platform == "darwin" else limit
    if hard != resource.RLIM_INFINITY:
        permitted = min(permitted, hard)
    if soft < min(limit, permitted):
        soft = min(limit, permitted)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    if soft >= limit:
        return settings
    if soft <= RESERVED_FILES:
        raise SettingsError(f"this process may open only {soft} files; raise the limit with: ulimit -n {limit}")
    share = (soft - RESERVED_FILES) / connections
    fitting = msgspec.structs.replace(
        settings,
        max_connections=max(1, int(settings.max_connections * share)),
        max_streams=int(settings.max_streams * share),
    )
    structlog.get_logger("claudebench").warning(
        f"this process may open only {soft} files, so it accepts fewer connections; raise it with: ulimit -n {limit}",
        max_connections=fitting.max_connections,
        max_streams=fitting.max_streams,
    )
    return fitting


async def _serve(
    app: App, listeners: list[socket.socket], log: LogStream, on_ready: Callback, on_stop: Callback, *, json: bool
) -> None:
    """Start the app and the HTTP server, report when they are ready, and stop both after a signal or an error.

    The first of `listeners` is the TCP listener. A child process has none.
    """
    settings = app.settings
    listener = listeners[0] if listeners else None
    router = RequestRouter(app)
    server = HttpServer(router.answer, router.http_connections, settings)
    processes = ProcessGroup(app, server)
    stopping: list[asyncio.Task[None]] = []

    def stop(number: int) -> None:
        stopping.append(asyncio.create_task(_drain_and_stop(router, server, processes)))
        if number != signal.SIGHUP:
            on_stop()

    hangup = () if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else (signal.SIGHUP,)  # `nohup` ignores it
    for number in (signal.SIGINT, signal.SIGTERM, *hangup):
        asyncio.get_running_loop().add_signal_handler(number, stop, number)

    async def serve() -> None:
        # In the background or behind a proxy, accept connections only after the start. Early hooks then wait, or go to
        # another server; an error would block their tool calls.
        if (settings.log_file and not settings.redis_url) or settings.trusted_proxies:
            await asyncio.wait((starting,))
        await server.serve(listeners)

    starting = asyncio.create_task(processes.start())
    serving = asyncio.create_task(serve())
    try:
        await asyncio.wait((serving, starting), return_when=asyncio.FIRST_COMPLETED)
        if starting.done():
            await starting
            _tune_gc()
            if listener and not server.stopping.is_set():  # else the listener is closed
                listener.listen(BACKLOG)
                url = _url(settings, listener)
                app.save_url(url)
                on_ready()
                _print_ready(app, url, json=json)
                if settings.log_file:  # errors of the start are printed, so that a user sees them
                    log.move_to(settings.log_file)
                    structlog.get_logger("claudebench").info("started", url=url, build=running_build())
            await serving
            if listener and settings.log_file:
                structlog.get_logger("claudebench").info("stopping")
    finally:
        server.stopping.set()
        starting.cancel()
        await asyncio.wait((serving, starting))
        await processes.stop()
        await app.stop()
        _exit_after_timeout(code=0 if sys.exception() is None else 1)


def _freeze_imports() -> None:
    """Exclude imported modules from garbage collection, and enable it again."""
    gc.freeze()
    gc.enable()


def _tune_gc() -> None:
    """Exclude long-lived objects from garbage collection: a full collection of them takes 28 ms."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 50, 100)


def _exit_after_timeout(code: int) -> None:
    """Start a timer that forces the process to exit, in case a function of a user's app never returns."""

    def end() -> None:
        structlog.get_logger("claudebench").warning("a function of an app did not return; exiting without it")
        os._exit(code)

    timer = threading.Timer(END_WITHIN_S, end)
    timer.daemon = True
    timer.start()


async def _drain_and_stop(router: RequestRouter, server: HttpServer, processes: ProcessGroup) -> None:
    """Close open streams, which never end on their own, then stop the server."""
    try:
        await router.drain()
    finally:
        server.stopping.set()
    await processes.stop()


def _inherit_listener(settings: Settings) -> socket.socket | None:
    """Return the socket that an automatic start passes as standard input, if it has the address of the settings."""
    with suppress(OSError), socket.socket(fileno=os.dup(0)) as inherited:
        address = inherited.getsockname()  # host and port, or the path of a Unix socket
        has_our_port = address[1:2] == (settings.port,)
        if has_our_port:
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # else the store would keep the port after a crash
            *_, our_address = socket.getaddrinfo(settings.host, None, inherited.family)[0]
            if address[0] == our_address[0]:
                return inherited.dup()
    return None


def _listen(settings: Settings) -> socket.socket:
    """Return a socket that is bound to the configured address. Behind a proxy, it starts to listen only later.

    If binding fails, the error explains that another server uses the data directory, or how to choose another address.
    """
    family = socket.AF_INET6 if ":" in settings.host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listener.bind((settings.host, settings.port))
        if not settings.trusted_proxies:  # a load balancer tries another server only if the connection is refused
            listener.listen(BACKLOG)  # until then, another process can bind the same port
    except OSError as error:
        listener.close()
        if (settings.data_dir / "lock").exists():
            with DataDir(settings.data_dir):
                pass  # raises DataDirInUse if another server runs here: a better message than a port in use
        if error.errno in PORT_ERRORS:
            name = "port"
            example = str(settings.port % 65_535 + 1)
        else:
            name = "host"
            example = '"127.0.0.1"'
        action = "update" if user_file().exists() else "create"
        raise SettingsError(
            f"cannot listen on {settings.host}:{settings.port} ({error.strerror}); to choose another, "
            f"{action} {user_file()} with the line `{name} = {example}`, "
            f"or type: claudebench up --detach --{name} {example}"
        ) from None
    return listener


def _listen_for_sandboxes(tcp_listener: socket.socket) -> socket.socket | None:
    """Return the socket on which only task tokens are accepted, or None if this machine cannot provide it."""
    if os.uname().sysname != "Linux":
        return None
    address, port, *_ = tcp_listener.getsockname()
    name = name_sandbox_listener(address, port)
    try:
        return socket.create_server(name, family=socket.AF_UNIX, backlog=BACKLOG)
    except OSError as error:
        structlog.get_logger("claudebench").warning(
            "this server has no listener for sandboxes", socket=f"@{name[1:]}", reason=os.strerror(error.errno or 0)
        )
        return None


def _url(settings: Settings, listener: socket.socket) -> str:
    host = f"[{settings.host}]" if ":" in settings.host else settings.host
    return f"http://{host}:{listener.getsockname()[1]}"


def _print_ready(app: App, url: str, *, json: bool) -> None:
    """Print the line by which users and programs learn that the server is ready, and whether deliveries are paused."""
    facts: dict[str, Any] = {
        "url": url,
        "server": app.services.process,
        "durability": app.store.durability,
        "dataDir": str(app.data_dir.path),
        "version": __version__,
    }
    if app.paused_reason:
        facts["paused"] = app.paused_reason
    text = f"ready at {url} · durability {app.store.durability} · dashboard: claudebench open"
    print(jsonlib.dumps({"ready": True, **facts}) if json else _escape_controls(text), flush=True)
    if app.paused_reason and not json:
        paused = f"webhooks, subscribers and schedules are paused: {_escape_controls(app.paused_reason)}"
        print(f"{paused}; see: claudebench event delivery resume --dry-run", flush=True)


def _configure_logs(stream: LogStream, *, to_terminal: bool) -> None:
    """Log JSON to a file or pipe, and `key=value` lines to a terminal; both from structlog and from `logging`."""
    render: Any = _render_line if to_terminal else structlog.processors.JSONRenderer()
    processors: list[Any] = [
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso"),
        structlog.processors.format_exc_info,
        _mask_secrets,
    ]
    handler = logging.StreamHandler(cast("Any", stream))
    formatter = structlog.stdlib.ProcessorFormatter
    handler.setFormatter(formatter(processors=[formatter.remove_processors_meta, render], foreign_pre_chain=processors))
    logging.basicConfig(level=logging.WARNING, handlers=[handler])
    structlog.configure(
        processors=[structlog.contextvars.merge_contextvars, *processors, render],
        logger_factory=structlog.PrintLoggerFactory(cast("Any", stream)),
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        cache_logger_on_first_use=True,
    )


def _mask_secrets(_logger: Any, _method: str, event: Any) -> Any:
    """Mask the secrets in a log entry, because errors and tracebacks may quote an agent's input."""
    return {name: masked(value) if isinstance(value, str) else value for name, value in event.items()}


def _render_line(logger: Any, method: str, event: Any) -> str:
    """Return `key=value` pairs, followed by the traceback on separate lines."""
    trace = event.pop("exception", "")
    line = _LOGFMT(logger, method, event)
    return _escape_controls(f"{line}\n{trace}" if trace else line)


def _escape_controls(text: str) -> str:
    return "".join(char if char.isprintable() or char in "\n\t" else repr(char)[1:-1] for char in text)
