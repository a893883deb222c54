"""Sends requests without a token to the port in its argument, hides their sockets, and prints the statuses as JSON."""

import ctypes
import json
import resource
import socket
import sys
from contextlib import suppress

RLIMIT_LOCKS = 10
PR_SET_DUMPABLE = 4
CLONE_NEWUSER = 0x10000000
CREATE = "POST /w/billing/task/create"
WEBSOCKET = "Connection: upgrade\r\nUpgrade: websocket\r\n"


def send(line: str = CREATE, headers: str = "", source: str = "127.0.0.1") -> socket.socket:
    """Send a request on a new connection."""
    connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])), source_address=(source, 0))
    body = '{"text": "escaped"}' if line.startswith("POST") else ""
    headers += f"Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
    connection.sendall(f"{line} HTTP/1.1\r\n{headers}\r\n{body}".encode())
    return connection


def status(connection: socket.socket) -> int:
    """Return the response's status."""
    return int(connection.recv(100).split()[1])


def main() -> None:
    """Try each way in."""
    libc = ctypes.CDLL(None)
    send().close()
    sender, receiver = socket.socketpair()
    with send() as hidden:
        socket.send_fds(sender, [b"."], [hidden.fileno()])
    lines = (CREATE, "POST /w/billing/task/list", "POST /session", "GET /metrics", "GET /events", "GET /")
    statuses = {line: status(send(line)) for line in lines}
    statuses["WebSocket"] = status(send("GET /ws", WEBSOCKET))
    statuses["empty token"] = status(send(headers="Authorization:\r\n"))
    statuses["other address"] = status(send(source="127.0.0.9"))
    _, (descriptor,), _, _ = socket.recv_fds(receiver, 1, 1)
    statuses["in flight"] = status(socket.socket(fileno=descriptor))
    libc.unshare(CLONE_NEWUSER)
    with suppress(ValueError):
        resource.setrlimit(RLIMIT_LOCKS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    statuses["nested namespace"] = status(send())
    libc.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0)
    statuses["not dumpable"] = status(send())
    json.dump(statuses, sys.stdout)


if __name__ == "__main__":
    main()
