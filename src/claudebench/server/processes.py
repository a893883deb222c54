"""`up --processes N`: one server that runs commands in several processes (docs/adr/0113).

The main process has the port, the data directory and the embedded store. Its children run commands only. Hooks, MCP,
streams and pages keep state in memory, so between two requests a connection moves to a process that can serve the next
request.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import re
import socket
import sys
import tempfile
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections import deque
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import count
from threading import Thread
from typing import TYPE_CHECKING

from claudebench.base.machine.build import RESTART, was_replaced
from claudebench.core.background import Background, RestartLoop
from claudebench.core.cluster.servers import Servers
from claudebench.core.domains.system.metrics import MetricsCollector
from claudebench.errors import Unavailable
from claudebench.server.store import ChildSpec
from claudebench.server.transports.http_server import HttpProtocol, HttpServer

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.base.settings import Settings
    from claudebench.server.app import App

CHILD = (sys.executable, "-P", "-m", "claudebench", "up", "--child")
READ_BYTES_MAX = 2**18  # of one read of the event loop
STOP_WITHIN_S = 15.0  # longer than the drain of a child
CHILD_MISSING = "A process of this server has ended, and is not running again yet. The log has the reason."
# The start of a request. The group `command` matches a POST to `/rpc` or to a command's path, but not to a hook.
_REQUEST = re.compile(rb"(?P<command>POST (?:/w/[^/ ]+)?+/(?:rpc |(?!hooks/)\w+/))|(?:GET|HEAD|POST|DELETE) /")
# The commands that need state in the main process's memory.
_MAIN_ONLY_COMMAND = re.compile(
    rb"system[./]health|problem[./]list|limit[./](?:set|list)|usage[./]report|[/\"](?:undo|budget)[./]"
)


def read_child_spec() -> tuple[Settings, ChildSpec]:
    """Read a child's settings from standard input, and make the child exit as soon as the main process ends."""
    received: tuple[Settings, ChildSpec] = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the main process
    Thread(target=_exit_at_end_of_input, daemon=True).start()
    return received


def _exit_at_end_of_input() -> None:
    if not os.read(0, 1):  # blocks until the main process closes the pipe
        os._exit(1)


class MovableProtocol(HttpProtocol):
    """An HTTP connection that can move to another process of the server between two requests.

    `choose(is_command)` returns the link to the process that should serve a request, or None for this process.
    `received` is what the previous process has read from the socket.
    """

    def __init__(self, server: HttpServer, choose: Callable[[bool], PeerLink | None], received: bytes = b"") -> None:
        super().__init__(server)
        self._choose = choose
        self._received = received
        self._last_was_command = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        super().data_received(self._received)

    def data_received(self, data: bytes) -> None:
        """Move the connection if `data` begins a request that another process should serve. Otherwise parse it."""
        has_unfinished = self._requests or self._url or self._pending_bytes or self.transport.get_write_buffer_size()
        request = _REQUEST.match(data) if self._parser and not has_unfinished else None
        if request:
            is_command = bool(request["command"]) and not _MAIN_ONLY_COMMAND.search(data)
            stays_here = is_command and self._last_was_command  # consecutive commands use the same process
            channel = None if stays_here else self._choose(is_command)
            if channel and channel.send(self.transport, data):
                return
            self._last_was_command = is_command
        super().data_received(data)


class PeerLink:
    """Moves connections between two processes. A datagram has the socket, and the bytes that were read from it.

    The receiver confirms each connection with an empty datagram. The sender keeps its copy open until then, because
    macOS can shut down a socket that no process has open. The first empty datagram only means that the peer is `ready`.
    """

    def __init__(self, end: socket.socket, server: HttpServer) -> None:
        """Start receiving on `end`, this side of a socket to another server process, and report readiness on it."""
        self._socket = end
        self._create_protocol = server.create_protocol
        self._loop = asyncio.get_running_loop()
        self._unconfirmed = deque[asyncio.Transport]()  # sent, and still open here; oldest first
        self.ready = self._loop.create_future()
        end.setblocking(False)
        for buffer in (socket.SO_SNDBUF, socket.SO_RCVBUF):  # they limit the size of a datagram
            end.setsockopt(socket.SOL_SOCKET, buffer, 2 * READ_BYTES_MAX)
        self._loop.add_reader(end, self._receive)
        end.send(b"")  # reports that this process is ready

    def send(self, transport: asyncio.Transport, data: bytes) -> bool:
        """Move a connection. Return False if the other process has ended, or too many connections wait for it."""
        try:
            socket.send_fds(self._socket, [data], [transport.get_extra_info("socket").fileno()])
        except OSError:
            return False
        transport.pause_reading()
        self._unconfirmed.append(transport)
        return True

    def close(self) -> None:
        """Close the link, and this process's copies of the connections that the peer has not confirmed."""
        self._loop.remove_reader(self._socket)
        self._socket.close()
        while self._unconfirmed:
            self._unconfirmed.pop().abort()

    def _receive(self) -> None:
        """Handle one datagram: a moved connection, the confirmation of one that we sent, or the ready signal."""
        with suppress(OSError):  # without a confirmation, the sender closes its copy as an idle connection
            data, files, *_ = socket.recv_fds(self._socket, READ_BYTES_MAX, 1)
            for file in files:
                os.set_inheritable(file, False)
                create = partial(self._create_protocol, data)
                self._loop.create_task(self._loop.connect_accepted_socket(create, socket.socket(fileno=file)))
            if data:
                self._socket.send(b"")  # confirms the connection
            elif self.ready.done():
                # Confirmations arrive in the order of sending. This closes only our copy of the socket.
                self._unconfirmed.popleft().abort()
            else:
                self.ready.set_result(None)


class ProcessGroup:
    """Connects a process to the others. The main process gives connections with commands to all of them in turn."""

    def __init__(self, app: App, server: HttpServer) -> None:
        self._app = app
        self._server = server
        self._child_numbers = count(1)
        self._round_robin: deque[PeerLink | None] = deque([None])  # a link to each running process; None is this one
        self._children: dict[int, Process] = {}  # the latest of each slot
        self._supervisors = Background()
        self._started = asyncio.get_running_loop().create_future()  # done when all children are ready
        self._link_to_main: PeerLink | None = None  # None in the main process itself
        if app.settings.processes > 1:
            server.create_protocol = partial(MovableProtocol, server, self._choose)

    async def start(self) -> None:
        """Start the app, then the children. Raise Unavailable if one ends before all are ready.

        In a child, this starts the app and connects to the main process. All processes count their HTTP connections in
        one shared file, so that the limits apply to the server as a whole.
        """
        await self._app.start()
        processes = self._app.settings.processes
        child = self._app.child
        if processes == 1:
            return
        from claudebench.server.metrics.prometheus import ProcessSamples  # noqa: PLC0415 - imports psutil

        self._app.services.add(ProcessSamples(self._app))
        if child:
            self._server.connections.share(child.counts, child.slot, processes)
            self._link_to_main = PeerLink(socket.socket(fileno=child.channel), self._server)
            return
        self._connection_counts_file = tempfile.TemporaryFile()  # noqa: SIM115 - open as long as the server runs
        self._connection_counts_file.truncate(16 * processes)  # two 8-byte counters per process
        self._server.connections.share(self._connection_counts_file.fileno(), slot=0, processes=processes)
        checks = self._app.services[MetricsCollector].health_checks
        checks["processes"] = lambda: "" if len(self._round_robin) == processes else CHILD_MISSING
        self._supervisors.start({f"process {slot}": partial(self._supervise, slot) for slot in range(1, processes)})
        await self._started

    async def stop(self) -> None:
        """Let all children drain, and wait for them. One that takes too long is ended."""
        self._finish_start()
        for process in self._children.values():
            with suppress(ProcessLookupError):
                process.terminate()
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*map(Process.wait, self._children.values())), STOP_WITHIN_S)
        await self._supervisors.stop()

    def _choose(self, is_command: bool) -> PeerLink | None:  # noqa: FBT001
        """Return the link to the process that should serve a request, or None for this one. Commands go round-robin.

        Other requests go to the main process. A child's rotation has only the child itself, so it keeps its commands.
        """
        if not is_command or self._server.stopping.is_set():
            return self._link_to_main
        self._round_robin.rotate(-1)
        return self._round_robin[-1]

    async def _supervise(self, slot: int) -> None:
        """Start the child of a slot, give it a share of the commands once it is ready, and wait until it ends.

        If it ends while the server starts, the start fails. Later, `RestartLoop` makes `Background` log the end and
        call this again.
        """
        if self._started.done() and was_replaced():
            raise RestartLoop(f"another version was installed, so an ended process is not replaced; run: {RESTART}")
        with ExitStack() as cleanup:
            process, channel = await self._launch(slot, cleanup)
            ended = asyncio.create_task(process.wait())
            await asyncio.wait((ended, channel.ready), return_when=asyncio.FIRST_COMPLETED)
            self._round_robin.append(channel)
            cleanup.callback(self._round_robin.remove, channel)
            # The server has started once all of its processes are ready.
            if len(self._round_robin) == self._app.settings.processes and not ended.done():
                self._finish_start()
            message = f"process {process.pid} of the server has ended with the code {await ended}"
        if not self._started.done():
            self._started.set_exception(Unavailable(message))
        elif not self._server.stopping.is_set():
            raise RestartLoop(message)

    def _finish_start(self) -> None:
        if not self._started.done():
            self._started.set_result(None)

    async def _launch(self, slot: int, cleanup: ExitStack) -> tuple[Process, PeerLink]:
        """Start a child, and return it with its link. Closing `cleanup` ends and unregisters the child."""
        servers = self._app.services[Servers]
        store_socket = self._app.store.connection.address.socket
        name = f"{servers.name}.{next(self._child_numbers)}"
        (main_end, child_end) = socket.socketpair(type=socket.SOCK_DGRAM)
        channel = cleanup.enter_context(closing(PeerLink(main_end, self._server)))
        servers.children.add(name)
        cleanup.callback(servers.children.remove, name)
        with child_end:
            await servers.refresh()  # first, so that a halt that begins now is also sent to the child
            files = child_end.fileno(), self._connection_counts_file.fileno()
            # uvloop leaves copies of the output open in a child, so a reader of `up --detach` would wait for its end.
            output = DEVNULL if self._app.settings.log_file else None
            process = await asyncio.create_subprocess_exec(
                *CHILD, stdin=PIPE, stdout=output, stderr=output, pass_fds=files, start_new_session=True
            )
        assert process.stdin
        process.stdin.write(pickle.dumps((self._app.settings, ChildSpec(name, slot, store_socket, *files))))
        self._children[slot] = process
        cleanup.callback(process.stdin.close)
        cleanup.callback(self._server.connections.forget, slot)
        return process, channel
