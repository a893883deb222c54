"""Prints what a server grants to a request without a token: `closed`, `open` or `open store`.

    python -P -S server_probe.py URL

It requests `/health`, which returns only the status to a stranger, and records no security event.
"""

import json
import ssl
import sys
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlsplit


def probe(url: str) -> str:
    """Return the verdict. Exit with a message if the response allows none."""
    parts = urlsplit(url)
    host = parts.netloc.rpartition("@")[2]
    connection = HTTPConnection(host)
    if parts.scheme == "https":
        connection = HTTPSConnection(host, context=ssl._create_unverified_context())  # noqa: S323, SLF001 - no secret
    # A local server refuses other names without a token, but a hostile program would not send them.
    connection.connect()
    is_local = connection.sock.getpeername()[0].startswith(("127.", "::1")) and parts.scheme == "http"
    connection.request("GET", f"{parts.path}/health", headers={"Host": "localhost"} if is_local else {})
    response = connection.getresponse()
    health = json.load(response)
    if "services" in health:
        return "open"
    if list(health) != ["status"]:
        sys.exit(f"HTTP status {response.status}")
    return "open store" if response.getheader("claudebench-open-store") else "closed"


if __name__ == "__main__":
    sys.stdout.write(probe(sys.argv[1]))
