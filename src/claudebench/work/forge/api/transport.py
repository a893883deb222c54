"""Sends single HTTP requests with httpcore2, which follows no redirect and repeats no request.

Certificates are checked as for webhooks, so SSL_CERT_FILE and SSL_CERT_DIR apply. So do HTTPS_PROXY and NO_PROXY.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import ssl
from contextlib import aclosing
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

import httpcore2

from claudebench.work.forge.api.model import ForgeError, ForgeListTooLong

if TYPE_CHECKING:
    from collections.abc import Mapping

CONNECT_TIMEOUT_S = 10.0
REQUEST_TIMEOUT_S = 60.0
KEEP_ALIVE_S = 4.0  # shorter than a server's, so that a write is not sent on a connection that is being closed
REPLY_BYTES_MAX = 32 * 2**20
NETWORK_ERRORS = (OSError, httpcore2.NetworkError, httpcore2.TimeoutException, httpcore2.ProtocolError)

# Its debug log quotes headers.
logging.getLogger("httpcore2.http11").setLevel(logging.INFO)


@dataclass(frozen=True, slots=True)
class ForgeReply:
    """An HTTP response. The names of its headers are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class ForgeTransport:
    """The connections to a forge and to the hosts that store its logs."""

    def __init__(self) -> None:
        self._pools: dict[str, httpcore2.AsyncConnectionPool] = {}  # by proxy; '' is for direct connections

    async def send(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes | None = None, *, tail_bytes: int = 0
    ) -> ForgeReply:
        """Send one request. With `tail_bytes`, the reply may have any length, and only its end is kept."""
        host = _secure_host(url)
        all_headers = [("Host", host), ("User-Agent", "claudebench"), *headers.items()]
        extensions = {"timeout": {"connect": CONNECT_TIMEOUT_S}}
        pool = self._pool_for(url)
        try:
            async with (
                asyncio.timeout(REQUEST_TIMEOUT_S),
                pool.stream(method, url, headers=all_headers, content=body, extensions=extensions) as response,
            ):
                return await _read(response, url, tail_bytes)
        except httpcore2.ProxyError:
            raise ForgeError(f"The proxy in HTTPS_PROXY refuses to connect to {host}.", is_temporary=True) from None
        except NETWORK_ERRORS as error:
            raise _explain(error, host) from None  # the original error can quote the request or the response

    async def aclose(self) -> None:
        """Close all connections."""
        for pool in self._pools.values():
            await pool.aclose()

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return ssl.create_default_context()

    def _pool_for(self, url: str) -> httpcore2.AsyncConnectionPool:
        is_direct = is_loopback(url) or proxy_bypass(urlsplit(url).netloc)
        proxy_url = "" if is_direct else getproxies().get("https", "")
        if proxy_url not in self._pools:
            proxy = _parse_proxy(proxy_url) if proxy_url else None
            self._pools[proxy_url] = httpcore2.AsyncConnectionPool(self._tls, proxy, keepalive_expiry=KEEP_ALIVE_S)
        return self._pools[proxy_url]


def is_loopback(url: str) -> bool:
    """Return whether a URL's host is this machine."""
    host = urlsplit(url).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _secure_host(url: str) -> str:
    """Return a URL's host with its port. Raise ForgeError if the request would leave this machine unencrypted."""
    try:
        httpcore2.URL(url)
    except (TypeError, ValueError):
        raise ForgeError("The forge's address is not a valid URL.") from None
    parts = urlsplit(url)
    host = parts.netloc.rpartition("@")[2]
    if parts.scheme == "https" or (parts.scheme == "http" and is_loopback(url)):
        return host
    raise ForgeError(f"A token is not sent to {host} without encryption; use its https:// address.")


def _parse_proxy(url: str) -> httpcore2.Proxy:
    parts = urlsplit(url if "://" in url else f"http://{url}")
    if parts.scheme not in {"http", "https"}:
        raise ForgeError("HTTPS_PROXY must name an http:// or https:// proxy; change it, or add the forge to NO_PROXY.")
    login = None
    if parts.username:
        login = (unquote(parts.username).encode(), unquote(parts.password or "").encode())
    host = parts.netloc.rpartition("@")[2]
    return httpcore2.Proxy(f"{parts.scheme}://{host}", login)


async def _read(response: httpcore2.Response, url: str, tail_bytes: int) -> ForgeReply:
    body = bytearray()
    async with aclosing(response.aiter_stream()) as chunks:
        async for chunk in chunks:
            body += chunk
            if tail_bytes:
                del body[:-tail_bytes]
            elif len(body) > REPLY_BYTES_MAX:
                raise ForgeListTooLong(urlsplit(url).path, f"{REPLY_BYTES_MAX // 2**20} MB")
    headers = {name.decode("latin-1").lower(): value.decode("latin-1") for name, value in response.headers}
    return ForgeReply(response.status, headers, bytes(body))


def _explain(error: Exception, host: str) -> ForgeError:
    cause = error.args[0] if error.args else None
    if isinstance(cause, ssl.SSLCertVerificationError):
        return ForgeError(
            f"The certificate of {host} is not trusted ({cause.verify_message}); "
            "set SSL_CERT_FILE to a file with its certificate authority."
        )
    return ForgeError(f"{host} cannot be reached.", is_temporary=True)
