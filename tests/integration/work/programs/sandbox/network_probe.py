"""A program for a sandbox. It tries each of its arguments, and prints the results as one JSON object.

An argument is `HOST:PORT` for TCP, `udp:HOST:PORT`, or `via:PROXY_PORT:HOST:PORT` for a tunnel through a proxy on
loopback. The result is the reply to `ping`, or the name of the error.
"""

import json
import socket
import sys


def request(target: str) -> str:
    """Send `ping` to a target, and return the whole reply."""
    if target.startswith("udp:"):
        with socket.socket(type=socket.SOCK_DGRAM) as datagrams:
            datagrams.connect(_split(target.removeprefix("udp:")))
            datagrams.send(b"ping")
            return datagrams.recv(100).decode()
    if target.startswith("via:"):
        _, proxy_port, authority = target.split(":", 2)
        connection = socket.create_connection(("127.0.0.1", int(proxy_port)))
        connection.sendall(f"CONNECT {authority} HTTP/1.1\r\n\r\n".encode())
        status = connection.recv(1_000).split()[1].decode()
        if status != "200":
            return status
    else:
        connection = socket.create_connection(_split(target))
    with connection, connection.makefile() as reply:
        connection.sendall(b"ping")
        connection.shutdown(socket.SHUT_WR)
        return reply.read()


def _split(target: str) -> tuple[str, int]:
    host, _, port = target.rpartition(":")
    return host.strip("[]"), int(port)


def _attempt(target: str) -> str:
    try:
        return request(target)
    except socket.gaierror:
        return "no such host"
    except OSError:
        return "failed"


if __name__ == "__main__":
    sys.stdout.write(json.dumps({target: _attempt(target) for target in sys.argv[1:]}) + "\n")
