"""The user's HTTP proxy. The gate connects through it, so no sandbox needs its password."""

from __future__ import annotations

import asyncio
import base64
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit

from claudebench.work.programs.sandbox.network.destinations import USUAL_PORTS, Destination, normalise_host, parse_entry
from claudebench.work.programs.sandbox.network.streams import BUFFER_BYTES, ByteStream

if TYPE_CHECKING:
    from collections.abc import Mapping

PROXY_VARIABLES = ("https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY")
HEAD_END = b"\r\n\r\n"
STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})\b")
REQUEST_LINE = re.compile(rb"(?P<method>[A-Z]+) (?P<target>[!-~]+) HTTP/1\.[01]\r\n")
CONNECTION_HEADERS = (b"connection:", b"proxy-")
TUNNEL_OPEN = b"HTTP/1.1 200 OK\r\n\r\n"
FORBIDDEN = b"HTTP/1.1 403 Refused by the sandbox\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class ProxyFailed(Exception):
    """The proxy has opened no tunnel. The message has nothing that the proxy has sent, except a status code."""


@dataclass(frozen=True, slots=True)
class HttpProxy:
    """An HTTP proxy. `login` is `USER:PASSWORD` or '', and `direct_hosts` is the value of NO_PROXY."""

    address: Destination
    uses_tls: bool = False
    login: str = field(default="", repr=False)
    direct_hosts: str = ""

    def is_bypassed(self, destination: Destination) -> bool:
        """Return whether NO_PROXY names a destination."""
        from urllib import request  # noqa: PLC0415 - slow to import

        address = f"{destination.host}:{destination.port}"
        direct_hosts = self.direct_hosts.replace("*.", ".")
        return bool(request.proxy_bypass_environment(address, {"no": direct_hosts}))  # type: ignore[attr-defined]

    async def open_tunnel(self, destination: Destination) -> ByteStream:
        """Connect to a destination with CONNECT (RFC 9110, 9.3.6). Raises `ProxyFailed`.

        Plain HTTP takes a tunnel too. A proxy's own error pages can quote the request, and with it the password.
        """
        host = f"[{destination.host}]" if ":" in destination.host else destination.host
        lines = [f"CONNECT {host}:{destination.port} HTTP/1.1", f"Host: {host}:{destination.port}"]
        if self.login:
            lines.append(f"Proxy-Authorization: Basic {base64.b64encode(self.login.encode()).decode()}")
        try:
            reader, writer = await asyncio.open_connection(*self.address, ssl=self.uses_tls, limit=BUFFER_BYTES)
        except OSError:
            raise ProxyFailed(f"{self.address} cannot be reached") from None
        try:
            writer.write("\r\n".join(lines).encode() + HEAD_END)
            await _require_success(reader)
        except BaseException:
            writer.transport.abort()
            raise
        return ByteStream(reader, writer)


async def _require_success(reader: asyncio.StreamReader) -> None:
    try:
        status = STATUS_LINE.match(await reader.readuntil(HEAD_END))
    except (OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
        status = None
    if not status:
        raise ProxyFailed("its response is not HTTP")
    if not status[1].startswith(b"2"):
        raise ProxyFailed(f"status {status[1].decode()}")


def find_proxy(environment: Mapping[str, str]) -> HttpProxy | None:
    """Return the first HTTP proxy that the usual variables name. A SOCKS proxy is ignored."""
    direct_hosts = environment.get("no_proxy") or environment.get("NO_PROXY", "")
    proxies = (parse_proxy(environment.get(name, ""), direct_hosts) for name in PROXY_VARIABLES)
    return next(filter(None, proxies), None)


def parse_proxy(url: str, direct_hosts: str = "") -> HttpProxy | None:
    """Return the proxy at a URL, whose scheme is optional, or None if that is no HTTP proxy."""
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.scheme not in {"http", "https"} or not parts.hostname:
            return None
        address = Destination(normalise_host(parts.hostname), parts.port or USUAL_PORTS[parts.scheme])
    except ValueError:
        return None
    login = f"{unquote(parts.username)}:{unquote(parts.password or '')}" if parts.username else ""
    return HttpProxy(address, parts.scheme == "https", login, direct_hosts)


class ProxyRequest(NamedTuple):
    """The request of a program that takes the gate for the user's proxy.

    Args:
        head: for plain HTTP, the request's head as the destination gets it. It is empty for a tunnel.
    """

    destination: Destination
    head: bytes = b""


def parse_proxy_request(head: bytes) -> ProxyRequest:
    """Read the head of a request to a proxy (RFC 9112, 3.2). Raises `ValueError`."""
    line = REQUEST_LINE.match(head)
    if not line:
        raise ValueError("the request is not HTTP")
    target = line["target"].decode()
    if line["method"] == b"CONNECT":
        return ProxyRequest(_parse_authority(target))
    url = urlsplit(target)
    if url.scheme != "http":
        raise ValueError("the request names no server")
    authority = url.netloc if url.port else f"{url.netloc}:80"
    path = target.partition(url.netloc)[2] or "/"
    headers = head[line.end() :].removesuffix(HEAD_END).split(b"\r\n")
    kept = [header for header in headers if not header.lower().startswith(CONNECTION_HEADERS)]
    # The program would send its next request on the same connection, also if that is for another host.
    lines = [b"%b %b HTTP/1.1" % (line["method"], path.encode()), *kept, b"Connection: close"]
    return ProxyRequest(_parse_authority(authority), b"\r\n".join(lines) + HEAD_END)


def _parse_authority(text: str) -> Destination:
    destination = parse_entry(text)
    if destination.is_wildcard or not destination.port:
        raise ValueError("the request names no server")
    return destination
