"""Opens the dashboard in the user's browser."""

from __future__ import annotations

import os
import secrets
import socket
import webbrowser
from contextlib import suppress
from threading import Thread
from urllib.parse import urlsplit

OPEN_WITHIN_S = 30.0
REQUEST_WITHIN_S = 2.0


def open_browser(url: str) -> bool:
    """Open a login URL in the browser without letting other local users use its code. Return whether it opened.

    Every user can read a browser's command line. That is harmless for the user's own server on loopback, which refuses
    the code from other users. For any other server, the browser gets the address of a temporary local listener, which
    redirects only this user to the login URL. A private file would not work, because a snap browser cannot read it.
    """
    from claudebench.base.machine.lock_file import read_server_url
    from claudebench.base.machine.peer_user import find_peer_user
    from claudebench.base.settings import LOOPBACK, load

    own_server = urlsplit(read_server_url(load().data_dir) or "")
    if own_server.hostname in LOOPBACK and own_server.netloc == urlsplit(url).netloc:
        return webbrowser.open(url)
    with suppress(webbrowser.Error, TimeoutError), socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(OPEN_WITHIN_S)
        path = secrets.token_hex(8)  # so that pages of other sites cannot request it
        _, port = listener.getsockname()
        Thread(target=webbrowser.get().open, args=(f"http://127.0.0.1:{port}/{path}",)).start()
        while True:
            connection, _ = listener.accept()
            with connection, suppress(OSError):
                connection.settimeout(REQUEST_WITHIN_S)  # browsers open spare connections
                is_user_or_root = find_peer_user(connection) in {os.geteuid(), 0}
                if is_user_or_root and path.encode() in connection.recv(65_536):
                    connection.sendall(f"HTTP/1.0 303 See Other\r\nLocation: {url}\r\n\r\n".encode())
                    return True
    return False
