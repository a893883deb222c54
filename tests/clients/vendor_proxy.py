"""An HTTP proxy with a password, behind which the scripted model answers under the vendors' real names."""

from __future__ import annotations

import ssl
import subprocess
from base64 import b64encode
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.clients.scripted_apis import ScriptedApi

PASSWORD = "canary-of-the-proxy"
LOGIN = b64encode(f"ada:{PASSWORD}".encode()).decode()
NEW_CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


class VendorProxy(ThreadingHTTPServer):
    """Leads each tunnel to the model. `hosts` has the tunnels' hosts, and `trust` the variables for its certificate."""

    def __init__(self, folder: Path, api: ScriptedApi, names: Sequence[str]) -> None:
        super().__init__(("127.0.0.1", 0), _TunnelHandler)
        # Codex accepts no authority's certificate as a server's own.
        subject_names = ",".join(f"DNS:{name}" for name in names)
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName={subject_names}"
        for options in (
            "-keyout ca.key -out ca.pem -subj /CN=authority",
            f"-keyout vendor.key -out vendor.pem -subj /CN=vendor -CA ca.pem -CAkey ca.key {extensions}",
        ):
            subprocess.run(f"{NEW_CERTIFICATE} {options}".split(), cwd=folder, check=True, capture_output=True)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(folder / "vendor.pem", folder / "vendor.key")
        self.api = api
        self.hosts: set[str] = set()
        self.url = f"http://ada:{PASSWORD}@127.0.0.1:{self.server_port}"
        self.trust = dict.fromkeys(("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE"), str(folder / "ca.pem"))


@contextmanager
def serve_vendors(folder: Path, api: ScriptedApi, *names: str) -> Iterator[VendorProxy]:
    """Run the proxy, with a certificate for these names in a folder."""
    with VendorProxy(folder, api, names) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()


class _TunnelHandler(BaseHTTPRequestHandler):
    server: VendorProxy

    def do_CONNECT(self) -> None:
        has_password = self.headers.get("proxy-authorization") == f"Basic {LOGIN}"
        self.send_response(200 if has_password else 407)
        self.end_headers()
        if has_password:
            self.server.hosts.add(self.path.removesuffix(":443"))
            with suppress(OSError), self.server.tls.wrap_socket(self.connection, server_side=True) as connection:
                self.server.api.serve_connection(connection)

    def log_message(self, *_: object) -> None:
        """Print nothing."""
