"""An HTTP server in a thread, whose replies come from a function."""

from __future__ import annotations

import json
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, urlsplit

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Iterator


@dataclass(frozen=True)
class WebRequest:
    """A request. The names of its headers are in lower case."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @property
    def path(self) -> str:
        """The target without its query."""
        return urlsplit(self.target).path

    @property
    def query(self) -> dict[str, str]:
        """The query's parameters."""
        return dict(parse_qsl(urlsplit(self.target).query))


@dataclass(frozen=True)
class WebReply:
    """A reply. A body other than bytes is sent as JSON. Status 0 closes the connection without a reply."""

    body: object = b""
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)


class ScriptedWebServer(ThreadingHTTPServer):
    """Records `requests`, and replies with `answer`. With `tls`, it is also a proxy whose tunnels lead to itself."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _ScriptedWebHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[WebRequest] = []
        self.answer: Callable[[WebRequest], WebReply] = lambda _: WebReply([])
        self.tls: ssl.SSLContext | None = None

    def always(self, reply: WebReply) -> None:
        """Send this reply to every request."""
        self.answer = lambda _: reply


class _ScriptedWebHandler(BaseHTTPRequestHandler):
    server: ScriptedWebServer

    def do_GET(self) -> None:
        """Record a request and reply to it."""
        reply = self.server.answer(self._record())
        if not reply.status:
            return
        body = reply.body if isinstance(reply.body, bytes) else json.dumps(reply.body).encode()
        self.send_response_only(reply.status)
        for name, value in {"Content-Length": str(len(body)), **reply.headers}.items():
            self.send_header(name, value)
        with suppress(OSError):  # the client has read enough
            self.end_headers()
            self.wfile.write(body)

    do_POST = do_PATCH = do_GET  # noqa: N815 - the names that the base class calls

    def do_CONNECT(self) -> None:
        """Serve one request through a tunnel."""
        self._record()
        self.send_response_only(200)
        self.end_headers()
        assert self.server.tls
        with suppress(OSError), self.server.tls.wrap_socket(self.connection.dup(), server_side=True) as tunnel:
            _ScriptedWebHandler(tunnel, self.client_address, self.server)

    def _record(self) -> WebRequest:
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = WebRequest(self.command, self.path, headers, self.rfile.read(int(headers.get("content-length", 0))))
        self.server.requests.append(request)
        return request


@contextmanager
def scripted_web_server() -> Iterator[ScriptedWebServer]:
    """Run a server for the duration of a `with` block."""
    with ScriptedWebServer() as server:
        Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
