"""HTTP requests for the small programs that agents start, often one for each event.

This module imports almost nothing: importing `socket` and `json` would double the time that such a program takes.
"""

from __future__ import annotations

import os
import sys
from _socket import MSG_PEEK, SHUT_RDWR, SOCK_STREAM, getaddrinfo, socket
from _thread import allocate_lock, start_new_thread
from time import monotonic

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from typing import Self

DEFAULT_URL = "http://127.0.0.1:7420"
CONNECT_WITHIN_S = 3.0
KEEP_IDLE_S = 60.0  # the server closes an idle connection after 75 s
QUICK_RESPONSE_S = 0.05  # most responses arrive sooner, and need no thread that pings
PING_EVERY_S = 5.0
PING_WITHIN_S = 5.0
APPROVAL_WAIT_S = 300
"""How long hooks before a tool call can be held. A user may have to approve the call."""
PROXY_FAILURES = (502, 504)
SANDBOX_VARIABLE = "CLAUDEBENCH_IN_SANDBOX"  # set for an agent in the sandbox of `claudebench work`
ANCESTORS_MAX = 8
ROOT = 0  # user id
EVENT_BYTES_MAX = 1_048_576  # the server accepts no larger one
HEAD_END = b"\r\n\r\n"
HEAD_BYTES_MAX = 65_536
BODY_BYTES_MAX = 16 * 1_048_576
LOCAL_HOSTS = ("127.0.0.1", "localhost", "[::1]")
_PLAIN = frozenset(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~/")
_CHUNK_BYTES = 65_536
# Constants of Linux, for sock_diag(7).
_AF_INET = 2
_AF_INET6 = 10
_AF_NETLINK = 16
_SOCK_RAW = 3
_IPPROTO_TCP = 6
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_DIAG_REQUEST_BYTES = 72


class IncompleteResponse(OSError):
    """A response whose connection ended early, or whose head is too long."""


def post(
    url: str,
    body: bytes,
    headers: Mapping[str, str],
    timeout_s: float,
    token_file: str = "",
    *,
    begin_wait: Callable[[Callable[[], None]], object] = lambda _: None,
    kept: KeptConnections | None = None,
) -> tuple[int, bytes]:
    """Send a POST request, and return the status and body of the response, which must arrive within `timeout_s`.

    The server can take minutes, for example until a user has answered. Meanwhile, it must answer `/ping`.
    `begin_wait` is called once the request is sent. It receives a function with which another thread can abort it.
    With `kept`, an unencrypted connection stays open for the next request.

    On this machine, any user can listen on the port of a stopped server. Only a server of the same user or of root
    receives requests.

    Raises:
        ConnectionRefusedError: the server cannot be reached; nothing was sent.
        PermissionError: the server belongs to another user; nothing was sent.
        OSError: there is no complete response.
    """
    scheme, _, rest = url.partition("://")
    host, _, path = rest.partition("/")
    if SANDBOX_VARIABLE in os.environ:  # no token file is visible there
        headers = {**headers, "Authorization": f"Bearer {os.environ.get('CLAUDEBENCH_TOKEN', '')}"}
    elif token_file:
        headers = {**headers, "Authorization": f"Bearer {_read_token(token_file)}"}
    if scheme == "https":
        return _post_encrypted(host, f"/{path}", body, headers, timeout_s, token_file=token_file, begin_wait=begin_wait)
    request = _format_request(host, path, body, {"Connection": "keep-alive" if kept else "close", **headers})
    reused = kept.take() if kept else None
    try:
        connection = reused or _connect(host)
    except OSError as error:
        raise ConnectionRefusedError(f"{host} cannot be reached: {error}") from error
    until_s = monotonic() + timeout_s
    is_reusable = False
    try:
        connection.settimeout(timeout_s)
        if not reused:
            _check_server_user(connection, host, until_s, has_token=bool(token_file))
        connection.sendall(request)
        head, reply = _wait_for_response(connection, host, until_s, begin_wait, is_reused=bool(reused))
        is_reusable = b"\r\nconnection: close" not in head.lower()
        return int(head[9:12]), reply  # after `HTTP/1.1 `
    finally:
        if kept and is_reusable:
            kept.put(connection)
        else:
            connection.close()


def _format_request(host: str, path: str, body: bytes, headers: Mapping[str, str]) -> bytes:
    lines = [f"POST /{path} HTTP/1.1", f"Host: {host}", f"Content-Length: {len(body)}"]
    lines += [f"{name}: {value}" for name, value in {"Content-Type": "application/json", **headers}.items()]
    return "\r\n".join([*lines, "", ""]).encode("latin-1") + body


def _wait_for_response(
    connection: socket,
    host: str,
    until_s: float,
    begin_wait: Callable[[Callable[[], None]], object],
    *,
    is_reused: bool,
) -> tuple[bytes, bytes]:
    """Return a response's head and body. Another thread pings a silent server, and aborts the read if that fails."""
    with _PingWatchdog(connection, lambda: _ping(host)) as watchdog:
        begin_wait(watchdog.end)
        if _is_silent(connection, QUICK_RESPONSE_S):
            watchdog.start()
        elif is_reused and not connection.recv(1, MSG_PEEK):  # as after a reset, a hook is then sent again
            raise ConnectionResetError("the server has closed the kept connection")
        return _read_response(connection, until_s)


class KeptConnections:
    """The idle connections to one server, shared by the threads of a program."""

    def __init__(self) -> None:
        self._idle: list[tuple[socket, float]] = []  # each with the time at which it expires
        self._lock = allocate_lock()

    def put(self, connection: socket) -> None:
        with self._lock:
            self._idle.append((connection, monotonic() + KEEP_IDLE_S))

    def take(self) -> socket | None:
        """Return a connection that is still open, if there is one."""
        with self._lock:
            while self._idle:
                connection, expires_s = self._idle.pop()
                try:
                    if monotonic() < expires_s and _is_silent(connection, wait_s=0):
                        return connection
                except OSError:
                    pass  # the server has crashed
                connection.close()
        return None


def _is_silent(connection: socket, wait_s: float) -> bool:
    """Whether a connection stays open and receives nothing for this time. Raise OSError if it was reset."""
    connection.settimeout(wait_s)
    try:
        connection.recv(1, MSG_PEEK)
    except (BlockingIOError, TimeoutError):
        return True
    return False


class _PingWatchdog:
    """Shuts a connection down if `ping` fails while a response is awaited, so that the wait ends."""

    def __init__(self, connection: socket, ping: Callable[[], object]) -> None:
        self._connection: socket | None = connection
        self._ping = ping
        self._held_while_waiting = allocate_lock()  # releasing it stops the thread that pings
        self._ending = allocate_lock()

    def __enter__(self) -> Self:
        self._held_while_waiting.acquire()
        return self

    def __exit__(self, *_: object) -> None:
        with self._ending:
            self._held_while_waiting.release()
            self._connection = None  # it may serve another request, which a late `end` must not abort

    def start(self) -> None:
        start_new_thread(self._run, ())

    def _run(self) -> None:
        """Ping the server until the wait for its response is over, and abort that wait if a ping fails."""
        # The lock serves as an event: `__exit__` releases it, which ends this loop.
        try:
            while not self._held_while_waiting.acquire(timeout=PING_EVERY_S):
                self._ping()
        except Exception:  # noqa: BLE001 - every failure means that the server does not work
            self.end()

    def end(self) -> None:
        """Shut the connection down, which interrupts the thread that waits for the response."""
        try:
            with self._ending:
                if self._connection:
                    self._connection.shutdown(SHUT_RDWR)
        except OSError:
            pass  # the response has just arrived


def _ping(host: str) -> None:
    """Raise OSError unless the server begins to answer `/ping` on a new connection in time."""
    connection = _connect(host)
    try:
        connection.settimeout(PING_WITHIN_S)
        connection.sendall(f"GET /ping HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode("latin-1"))
        if not connection.recv(1):
            raise OSError("the server has closed the connection")
    finally:
        connection.close()


def _connect(host: str) -> socket:
    """Connect to the first reachable address of `name` or `name:port`."""
    name, _, port = host.rpartition(":")
    if not port.isdigit():
        name = host
        port = "80"
    error = OSError(f"{host} has no address")
    for family, kind, protocol, _, address in getaddrinfo(name.strip("[]").encode(), port, type=SOCK_STREAM):
        connection = socket(family, kind, protocol)
        connection.settimeout(CONNECT_WITHIN_S)
        try:
            connection.connect(address)
        except OSError as failure:
            connection.close()
            error = failure
        else:
            return connection
    raise error


def _check_server_user(connection: socket, host: str, until_s: float, *, has_token: bool) -> None:
    """Raise PermissionError if a server on loopback belongs to neither this user nor root."""
    address, port = connection.getpeername()[:2]
    address = address.removeprefix("::ffff:")
    if address != "::1" and not address.startswith("127."):
        return
    trusted_users = {ROOT, os.geteuid()}
    # The quick check looks at the current listener, which may not be our peer. A token needs the slower, exact check.
    if not has_token and (_listening_user(address, port) in trusted_users or sys.platform != "linux"):
        return
    from claudebench.base.machine.peer_user import find_server_user  # noqa: PLC0415 - takes 20 ms

    # Only a response proves that a process has accepted the connection. Before, its user is not known.
    connection.sendall(f"GET /health?live HTTP/1.1\r\nHost: {host}\r\n\r\n".encode("latin-1"))
    _read_response(connection, until_s)
    if find_server_user(connection) not in {None, *trusted_users}:
        raise PermissionError("the server belongs to another user of this machine, so nothing was sent; ask your user")


def _listening_user(address: str, port: int) -> int | None:
    """Return the user who listens on an address of this machine, as sock_diag(7) reports it, or None if unknown."""
    if ":" in address:
        family = _AF_INET6
        packed_address = bytes(15) + b"\1"  # ::1
    else:
        family = _AF_INET
        packed_address = bytes(map(int, address.split(".")))
    # struct inet_diag_req_v2
    all_states = b"\xff" * 4
    ports = port.to_bytes(2, "big") + bytes(2)  # source and destination
    addresses = 2 * packed_address.ljust(16, b"\0")
    any_interface = bytes(4)
    no_cookie = b"\xff" * 8
    body = bytes((family, _IPPROTO_TCP, 0, 0)) + all_states + ports + addresses + any_interface + no_cookie
    # struct nlmsghdr
    head = (
        _DIAG_REQUEST_BYTES.to_bytes(4, sys.byteorder)
        + _SOCK_DIAG_BY_FAMILY.to_bytes(2, sys.byteorder)
        + _NLM_F_REQUEST.to_bytes(2, sys.byteorder)
        + bytes(8)  # sequence number and sender
    )
    try:
        kernel = socket(_AF_NETLINK, _SOCK_RAW, _NETLINK_SOCK_DIAG)
        kernel.setblocking(False)  # the kernel replies before `send` returns
        kernel.send(head + body)
        reply = kernel.recv(4096)
        kernel.close()
    except OSError:
        return None
    reply_type = int.from_bytes(reply[4:6], sys.byteorder)
    if reply_type != _SOCK_DIAG_BY_FAMILY:  # an error, such as no listener
        return None
    return int.from_bytes(reply[80:84], sys.byteorder)  # inet_diag_msg.idiag_uid


def _read_response(connection: socket, until_s: float) -> tuple[bytes, bytes]:
    """Read one HTTP response before the deadline `until_s`, and return its head and body."""
    received = bytearray()
    size = 0  # of the whole response; 0 until the headers are complete
    while not size or len(received) < size:
        connection.settimeout(max(until_s - monotonic(), 0.001))
        chunk = connection.recv(_CHUNK_BYTES)
        is_head_too_long = not size and len(received) >= HEAD_BYTES_MAX
        if not chunk or is_head_too_long:
            raise IncompleteResponse("there is no complete response")
        received += chunk
        if not size:
            head_size = received.find(HEAD_END)
            if head_size >= 0:
                size = head_size + len(HEAD_END) + _body_size(bytes(received[:head_size]))
    head, _, body = bytes(received).partition(HEAD_END)
    return head, body


def _body_size(head: bytes) -> int:
    """Return the Content-Length in a response's headers. Raise OSError if it is missing or above the limit."""
    for line in head.split(b"\r\n"):
        name, _, value = line.partition(b":")
        if name.lower() == b"content-length" and 0 <= int(value) <= BODY_BYTES_MAX:
            return int(value)
    raise OSError("the response has no length, or is too long")


def _post_encrypted(
    host: str,
    path: str,
    body: bytes,
    headers: Mapping[str, str],
    timeout_s: float,
    *,
    token_file: str,
    begin_wait: Callable[[Callable[[], None]], object],
) -> tuple[int, bytes]:
    """Send the request of `post` over HTTPS."""
    from http.client import HTTPException, HTTPSConnection  # noqa: PLC0415 - takes 60 ms
    from ssl import create_default_context  # noqa: PLC0415

    # `claudebench join --ca-file` saves it, because agents remove variables such as SSL_CERT_FILE for their programs.
    ca_file = f"{token_file.rpartition('/')[0]}/ca.pem"
    tls = create_default_context(cafile=ca_file if token_file and os.access(ca_file, os.R_OK) else None)

    def ping() -> None:
        connection = HTTPSConnection(host, timeout=PING_WITHIN_S, context=tls)
        connection.request("GET", "/ping")
        connection.getresponse().close()

    connection = HTTPSConnection(host, timeout=timeout_s, context=tls)
    try:
        connection.request("POST", path, body, {"Content-Type": "application/json", **headers})
        with _PingWatchdog(connection.sock, ping) as watchdog:
            begin_wait(watchdog.end)
            watchdog.start()
            response = connection.getresponse()
        return response.status, response.read(BODY_BYTES_MAX)
    except HTTPException as error:
        raise OSError(f"no valid response: {error}") from error
    finally:
        connection.close()


def is_local(url: str) -> bool:
    """Whether a server is on this machine, and can therefore read the files of a session itself."""
    authority = url.removeprefix("http://").partition("/")[0]
    host = authority.rpartition(":")[0]
    return host in LOCAL_HOSTS


def session_headers(agent: str) -> dict[str, str]:
    """Return the headers that identify the session which has started this process."""
    headers = {"claudebench-agent": agent, "claudebench-pids": " ".join(map(str, _ancestors()))}
    if agent == "claude-code":  # whether the session has a terminal
        headers["claudebench-entrypoint"] = quote(os.environ.get("CLAUDE_CODE_ENTRYPOINT", ""))
    if task := os.environ.get("CLAUDEBENCH_TASK"):  # set by `claudebench worker`
        headers["claudebench-task"] = quote(task)
    if traceparent := os.environ.get("TRACEPARENT"):  # set by `claudebench worker` and by programs with OpenTelemetry
        headers["traceparent"] = quote(traceparent)
    try:
        return {**headers, "claudebench-cwd": quote(os.getcwd())}  # noqa: PTH109 - pathlib is slow to import
    except OSError:  # the directory was deleted
        return headers


def workspace_header(url: str, token_file: str) -> dict[str, str]:
    """Return the workspace of the working directory, for a server that cannot find it itself."""
    if SANDBOX_VARIABLE in os.environ:  # the task token names it
        return {}
    if is_local(url) and not token_file:  # with a token, a local port can be a tunnel to another machine
        return {}
    from claudebench.base.machine.workspace import find_workspace  # noqa: PLC0415 - takes 30 ms

    try:
        return {"claudebench-workspace": quote(find_workspace(os.getcwd()))}  # noqa: PTH109 - see above
    except OSError:  # the directory was deleted
        return {}


def post_event(
    agent: str, url: str, token_file: str, event: bytes, send: Callable[[bytes], tuple[int, bytes]]
) -> tuple[int, bytes]:
    """Pass a hook event to `send`. For a remote server, which cannot read the transcripts, add their token counts.

    With a `token_file` (an access token), even a loopback URL counts as remote. `init` sets one only with `--server`,
    so the local port may be a tunnel to another machine. No server reads the transcripts in a sandbox either.
    """
    if is_local(url) and not token_file and SANDBOX_VARIABLE not in os.environ:
        return send(event)
    from claudebench.agents.programs import remote_usage  # noqa: PLC0415 - takes 30 ms

    return remote_usage.send(agent, url, event, send, EVENT_BYTES_MAX)


def _ancestors() -> list[int]:
    """Return the ids of the parent process and of its parents, nearest first. Without /proc, only the first."""
    pids = [os.getppid()]
    while len(pids) < ANCESTORS_MAX and pids[-1] > 1:
        try:
            with open(f"/proc/{pids[-1]}/stat", "rb") as file:  # noqa: PTH123 - see above
                status = file.read()
        except OSError:
            break
        # The format is `pid (name) state ppid ...`, and the name can contain anything.
        parent = status[status.rindex(b")") :].split()[2]
        pids.append(int(parent))
    return [pid for pid in pids if pid > 1]


def quote(text: str) -> str:
    """Percent-encode a text for a header."""
    return "".join(chr(byte) if byte in _PLAIN else f"%{byte:02X}" for byte in os.fsencode(text))


def _read_token(path: str) -> str:
    with open(path, encoding="ascii") as file:  # noqa: PTH123 - see above
        return file.readline().strip()
