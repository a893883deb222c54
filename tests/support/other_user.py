"""Connections and servers of another user of this machine.

python -m tests.support.other_user BODY

This runs a server as that user. It prints its port, and then each line that it receives.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from contextlib import contextmanager
from http.client import HTTPConnection
from threading import Thread
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator

USER = 1_234
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can open a connection as another user")


def open_socket(family: int = socket.AF_INET) -> socket.socket:
    """Return a new socket that belongs to another user."""
    os.seteuid(USER)
    try:
        return socket.socket(family)
    finally:
        os.seteuid(0)


@contextmanager
def connect(port: int) -> Iterator[HTTPConnection]:
    """Open a connection to a server of this machine as another user."""
    with open_socket() as opened:
        opened.settimeout(20)
        opened.connect(("127.0.0.1", port))
        connection = HTTPConnection("127.0.0.1", port)
        connection.sock = opened
        yield connection


@contextmanager
def run_server(body: str = "{}") -> Iterator[tuple[int, subprocess.Popen[str]]]:
    """Run a server of another user, which answers every request. Return its port and the process."""
    command = (sys.executable, "-m", __name__, body)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        try:
            yield int(process.stdout.readline()), process
        finally:
            process.kill()


def main() -> None:
    """Answer requests as another user."""
    body = sys.argv[1].encode()
    os.setuid(USER)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        os.write(1, b"%d\n" % listener.getsockname()[1])
        while True:
            Thread(target=_answer, args=(listener.accept()[0], body)).start()


def _answer(connection: socket.socket, body: bytes) -> None:
    head = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nClaudebench-Data-Dir: /tmp\r\n\r\n" % len(body)
    with connection, connection.makefile("rb") as lines:
        for line in lines:
            os.write(1, line)
            if line == b"\r\n":
                connection.sendall(head + body)


if __name__ == "__main__":
    main()
