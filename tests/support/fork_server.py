"""A server that has imported everything and forks `claudebench` processes, which saves most of their start-up time.

    python -m tests.support.fork_server FD

A request is one byte with four file descriptors: the standard streams and a control socket. The client sends command
line, folder and environment on the control socket as one line of JSON, and receives the pid and later the exit code.
The fork server ends when its own socket is closed; the processes that it forked continue.
"""

from __future__ import annotations

import atexit
import gc
import json
import os
import selectors
import signal
import socket
import sys
from contextlib import suppress
from functools import cache
from importlib import import_module
from importlib.metadata import EntryPoints, entry_points
from pkgutil import walk_packages
from runpy import run_module
from typing import NamedTuple

import msgspec

PRELOADED = (
    "claudebench.cli.main",
    "claudebench.cli.setup.up",
    "claudebench.server.run",
    "sqlalchemy.dialects.sqlite",
    "sqlalchemy.ext.asyncio",
    "asyncpg",
    "alembic.command",
    "rich.console",
    "rich.table",
    "tomlkit",
)
PRELOADED_PACKAGES = (
    "claudebench.server.backup",
    "claudebench.cli",
    "claudebench.client",
    "claudebench.server.dashboard",
)
STREAMS = 3


class ForkRequest(NamedTuple):
    """A command line with its folder and environment. `-m NAME ...` runs another module than `claudebench`."""

    words: list[str]
    folder: str
    environment: dict[str, str]

    def run(self) -> None:
        """Run the command line in this process, with the module path of the `claudebench` program."""
        from claudebench.cli.main import run
        from claudebench.cli.output import streams

        signal.signal(signal.SIGINT, signal.default_int_handler)
        sys.stdin = sys.stdout = sys.stderr = None  # `run` opens them on the new files
        os.chdir(self.folder)
        sys.path[:1] = [*filter(None, self.environment.get("PYTHONPATH", "").split(os.pathsep))]
        os.environ.clear()
        os.environ.update(self.environment)
        sys.argv = ["claudebench", *self.words]
        if module := os.environ.get("PYTEST_PLANTED"):  # it plants bugs for a test
            import_module(module).plant()
        if self.words[:1] == ["-m"]:
            streams.prepare()
            sys.argv = self.words[1:]
            run_module(self.words[1], run_name="__main__")
        else:
            run()


class FastExit:
    """Ends this process without the clean-up of the interpreter, which copies shared memory: 60 ms of CPU time."""

    def __init__(self) -> None:
        """Register with `atexit`. Functions that were registered earlier do not run."""
        self.status = 1
        atexit.register(self._end)

    def run(self, request: ForkRequest) -> None:
        """Run a request and keep its exit code."""
        try:
            request.run()
            self.status = 0
        except SystemExit as end:
            self.status = end.code if isinstance(end.code, int) else int(bool(end.code))
            raise

    def _end(self) -> None:
        for stream in (sys.stdout, sys.stderr):
            if stream:
                stream.flush()
        os._exit(self.status)


class ForkedChild(NamedTuple):
    """A forked process and its control socket."""

    pid: int
    client: socket.socket

    def has_ended(self) -> bool:
        """Return whether the process has ended, and if so send its exit code to the client."""
        pid, status = os.waitpid(self.pid, os.WNOHANG)
        if pid:
            with suppress(OSError), self.client:
                self.client.sendall(b"%d\n" % os.waitstatus_to_exitcode(status))
        return bool(pid)


class ForkServer:
    """The loop that receives requests and watches the forked processes."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._children: list[ForkedChild] = []
        self._ends, self._signals = socket.socketpair()
        self._signals.setblocking(False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._signals.fileno(), warn_on_full_buffer=False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(requests, selectors.EVENT_READ)
        self._selector.register(self._ends, selectors.EVENT_READ)

    def run(self) -> ForkRequest | None:
        """Return the request in each forked process, and None in the server once its socket is closed."""
        while True:
            for key, _ in self._selector.select():
                if key.fileobj is self._ends:
                    self._ends.recv(4096)
                    self._children = [child for child in self._children if not child.has_ended()]
                    continue
                message, files, _, _ = socket.recv_fds(self._requests, 1, STREAMS + 1)
                if not message:
                    return None
                if request := self._fork(files):
                    return request

    def _fork(self, files: list[int]) -> ForkRequest | None:
        """Return the request in the forked process, and None in the server."""
        *streams, control = files
        client = socket.socket(fileno=control)
        with client.makefile("rb") as lines:
            message = lines.readline()
        pid = os.fork()
        if pid:
            for file in streams:
                os.close(file)
            self._children.append(ForkedChild(pid, client))
            client.sendall(b"%d\n" % pid)
            return None
        client.close()
        self._close_inherited()
        for number, file in enumerate(streams):
            os.dup2(file, number)
            os.close(file)
        return ForkRequest(*json.loads(message))

    def _close_inherited(self) -> None:
        """Close in a forked process what belongs to the fork server."""
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        self._selector.close()
        for each in (self._requests, self._ends, self._signals, *(child.client for child in self._children)):
            each.close()
        self._children.clear()


@cache
def _read_entry_points(group: str, _module_path: tuple[str, ...]) -> EntryPoints:
    return entry_points(group=group)


def _remember_entry_points() -> None:
    """Look for installed apps once, which is a tenth of a start. A process with another module path looks again."""
    loader = import_module("claudebench.core.domains.apps.loader")
    _read_entry_points(loader.ENTRY_POINT_GROUP, tuple(sys.path[1:]))
    vars(loader)["entry_points"] = lambda group: _read_entry_points(group, tuple(sys.path))


def preload() -> None:
    """Import all modules and prepare what each process would, and freeze the collector so that memory stays shared."""
    gc.disable()
    for name in PRELOADED:
        import_module(name)
    for name in PRELOADED_PACKAGES:
        for module in walk_packages(import_module(name).__path__, f"{name}."):
            import_module(module.name)
    import_module("claudebench.agents.guard.rules.rule_layers").builtin_rules()
    server = import_module("claudebench.server.app")
    for command in server.COMMANDS:
        msgspec.json.Decoder(command.input)  # msgspec keeps what it finds out about the type
    assert all(script.texts for script in server.SCRIPTS)  # which each server would make for itself
    _remember_entry_points()
    if (coverage := sys.modules.get("coverage")) and (measurement := coverage.Coverage.current()):
        measurement.save()  # or each forked process would write the lines of all imports again
    gc.freeze()
    gc.enable()


def main() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    requests = socket.socket(fileno=int(sys.argv[1]))
    fast_exit = FastExit()
    preload()
    if request := ForkServer(requests).run():
        fast_exit.run(request)


if __name__ == "__main__":
    main()
