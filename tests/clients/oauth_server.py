"""A stand-in for the vendors' OAuth endpoints, which agents reach as their HTTPS proxy."""

from __future__ import annotations

import json
import ssl
import subprocess
from base64 import urlsafe_b64encode
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

HOSTS = "DNS:platform.claude.com,DNS:auth.openai.com,DNS:oauth2.googleapis.com"


def web_token(expires_at: int) -> str:
    """Return a JSON Web Token without a valid signature."""
    parts = ({"alg": "none"}, {"exp": expires_at}, "signature")
    return ".".join(urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts)


OLD_ACCESS, NEW_ACCESS = web_token(1000), web_token(4_000_000_000)
OLD_REFRESH, NEW_REFRESH = "refresh-token-number-1", "refresh-token-number-2"


class OAuthServer(ThreadingHTTPServer):
    """Answers the first refresh, and refuses all other requests. `variables` lead an agent here."""

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), _OAuthHandler)
        options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out ca.pem -subj /CN=test"
        subprocess.run(["openssl", *options.split(), "-addext", f"subjectAltName={HOSTS}"], cwd=folder, check=True)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(folder / "ca.pem", folder / "key")
        self.refreshes = 0
        url = f"http://127.0.0.1:{self.server_port}"
        self.variables = {
            "HTTPS_PROXY": url,
            "NO_PROXY": "127.0.0.1,localhost",
            "NODE_EXTRA_CA_CERTS": str(folder / "ca.pem"),
            "CODEX_REFRESH_TOKEN_URL_OVERRIDE": f"{url}/token",
        }


@contextmanager
def serve_oauth(folder: Path) -> Iterator[OAuthServer]:
    """Run the server, with its certificate in a folder."""
    with OAuthServer(folder) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


class _OAuthHandler(BaseHTTPRequestHandler):
    server: OAuthServer

    def do_CONNECT(self) -> None:
        self.send_response(200)
        self.end_headers()
        with suppress(OSError), self.server.tls.wrap_socket(self.connection, server_side=True) as connection:
            _OAuthHandler(connection, self.client_address, self.server)

    def do_POST(self) -> None:
        is_refresh = OLD_REFRESH.encode() in self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.refreshes += is_refresh
        is_granted = is_refresh and self.server.refreshes == 1
        grant = {
            "access_token": NEW_ACCESS,
            "refresh_token": NEW_REFRESH,
            "expires_in": 9000,
            "scope": "user:inference",
        }
        body = json.dumps(grant if is_granted else {"error": "invalid_grant"}).encode()
        self.send_response(200 if is_granted else 400)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
