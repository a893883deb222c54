"""The address of a store: the forms of `--redis-url`, and how a socket is opened."""

from __future__ import annotations

import asyncio
import random
import ssl
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, Final, Literal
from urllib.parse import parse_qsl, unquote, urlsplit

from claudebench.core.store.sentinel import Sentinels, follow_primary
from claudebench.errors import ClaudeBenchError, SettingsError

if TYPE_CHECKING:
    from urllib.parse import SplitResult

    from claudebench.core.store.resp import CommandArguments, StoreSocket

Kind = Literal["plain", "sentinel", "cluster"]
KINDS: Final[dict[str, Kind]] = {"": "plain", "sentinel": "sentinel", "cluster": "cluster"}
TLS_OPTIONS: Final = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
SENTINEL_OPTIONS: Final = ("sentinel_username", "sentinel_password")
URL_FORM: Final = (
    "--redis-url must look like redis://127.0.0.1:6379/0, redis://user:password@host:6379/0 with the password "
    "percent-encoded, redis+sentinel://HOST:PORT,HOST:PORT/NAME, redis+cluster://HOST:PORT,HOST:PORT, the same with "
    "rediss:// for TLS, or unix:///path/of/the.sock"
)
TRUST_HINT: Final = "use the host name in the certificate, and name its authority with ?ssl_ca_certs=FILE"
CERTIFICATE_HINT: Final = "does it need a client certificate, or another one? Set ssl_certfile and ssl_keyfile"
_REJECTIONS: Final = (ssl.SSLError, ConnectionResetError)


@dataclass(frozen=True)
class StoreAddress:
    """The address and credentials of a store: a Unix socket, a host and port, or Sentinel or Cluster `seeds`.

    `service` is the name under which the Sentinels know the primary. The options have the names that redis-py uses.
    """

    socket: str = ""
    host: str = "127.0.0.1"
    port: int = 6379
    username: str = ""
    password: str = field(default="", repr=False)
    database: int = 0
    tls: bool = False
    kind: Kind = "plain"
    seeds: tuple[tuple[str, int], ...] = ()
    service: str = ""
    ssl_ca_certs: str = ""
    ssl_certfile: str = ""
    ssl_keyfile: str = ""
    sentinel_username: str = ""
    sentinel_password: str = field(default="", repr=False)
    nodes: list[tuple[str, int]] = field(default_factory=list, init=False, compare=False, repr=False)  # the primaries
    _sockets: set[StoreSocket] = field(default_factory=set, init=False, compare=False, repr=False)

    @classmethod
    def from_url(cls, url: str) -> StoreAddress:
        """Parse one of the forms in `URL_FORM`. With Sentinel, the number of a database can follow the name.

        Raises:
            SettingsError: the URL is invalid. The message does not contain it, because of the password.
        """
        try:
            parts = urlsplit(url.replace("[", "%5B").replace("]", "%5D"))  # it rejects a list of IPv6 addresses
            if parts.scheme == "unix" and parts.path.startswith("/") and not parts.hostname:
                address = cls(socket=unquote(parts.path), password=unquote(parts.password or ""))
            elif "://" in url:
                address = cls._from_tcp_url(parts)
            else:
                raise SettingsError(URL_FORM)
        except (ValueError, KeyError):
            raise SettingsError(URL_FORM) from None
        options = dict(parse_qsl(parts.query.replace("+", "%2B"), keep_blank_values=True))
        allowed: list[str] = []
        if address.tls:
            allowed += TLS_OPTIONS
        if address.service:
            allowed += SENTINEL_OPTIONS
        if options.keys() - allowed:
            raise SettingsError(
                f"--redis-url has an option that does not apply; rediss takes {', '.join(TLS_OPTIONS)}, and Sentinel "
                f"takes {' and '.join(SENTINEL_OPTIONS)}. A `?` in a password must be written as %3F"
            )
        return replace(address, **options)  # type: ignore[arg-type]

    @classmethod
    def _from_tcp_url(cls, parts: SplitResult) -> StoreAddress:
        """Parse a plain, Sentinel or Cluster URL without its query. `from_url` handles `ValueError` and `KeyError`."""
        scheme, _, suffix = parts.scheme.partition("+")
        kind = KINDS[suffix]
        path = parts.path.strip("/")
        service = ""
        if kind == "sentinel":
            service, _, path = path.partition("/")
        default_port = 26379 if service else 6379
        _login, _, host_list = parts.netloc.rpartition("@")
        hosts = [urlsplit(f"//{unquote(host)}") for host in host_list.split(",")]
        seeds = tuple((host.hostname or "127.0.0.1", host.port or default_port) for host in hosts)
        first_host, first_port = seeds[0]
        database = int(path or 0)
        is_valid = {"plain": len(seeds) == 1, "sentinel": bool(service), "cluster": database == 0}[kind]
        if scheme not in {"redis", "rediss"} or database < 0 or not is_valid:
            raise SettingsError(URL_FORM)
        return cls(
            host=first_host,
            port=first_port,
            username=unquote(parts.username or ""),
            password=unquote(parts.password or ""),
            database=database,
            tls=scheme == "rediss",
            kind=kind,
            seeds=() if kind == "plain" else seeds,
            service=unquote(service),
        )

    def node(self, host: str, port: int) -> StoreAddress:
        """Return the plain address of one node, with the same credentials."""
        return replace(self, host=host, port=port, kind="plain", seeds=(), service="")

    def list_tcp_addresses(self) -> list[tuple[str, int]]:
        """Return the URL's hosts and ports, and the address of each primary that a connection has found."""
        if self.socket:
            return []
        return [(self.host, self.port), *self.seeds, *self.nodes]

    @cached_property
    def tls_context(self) -> ssl.SSLContext | None:
        """The certificates for `rediss`. Raises `SettingsError` if a file cannot be used."""
        if not self.tls:
            return None
        hint = "ssl_ca_certs in --redis-url must be a readable PEM file with certificates"
        try:
            context = ssl.create_default_context(cafile=self.ssl_ca_certs or None)
            hint = "ssl_certfile and ssl_keyfile in --redis-url must be readable PEM files that match, not encrypted"
            if self.ssl_certfile or self.ssl_keyfile:
                context.load_cert_chain(self.ssl_certfile, self.ssl_keyfile or None, password="")
        except OSError as error:
            raise SettingsError(f"{hint} ({error.strerror})") from None
        return context

    def explain(self, error: BaseException) -> str:
        """Return why a connection failed, with the likely cause. A store rejects a client's certificate by a reset."""
        message = str(error) or "no reply in time"
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"its certificate is not trusted ({error.verify_message}); {TRUST_HINT}"
        names_its_cause = isinstance(error, ClaudeBenchError) and error.data.get("reason") != "store"
        is_network_error = isinstance(error, OSError) and error.errno and not isinstance(error, _REJECTIONS)
        if self.socket or names_its_cause or is_network_error:
            return message
        if not self.tls:
            return f"{message}; is it a Redis or Valkey without TLS?"
        return f"{message}; {'does it use TLS?' if isinstance(error, TimeoutError) else CERTIFICATE_HINT}"

    async def connect(self, socket: StoreSocket) -> None:
        """Open a socket. With Sentinel it leads to the present primary, and is closed when another one is chosen.

        Raises:
            OSError: there is no connection.
            ClaudeBenchError: no Sentinel names a primary.
        """
        loop = asyncio.get_running_loop()
        host = self.host
        port = self.port
        if self.kind == "sentinel":
            login = (self.sentinel_username, self.sentinel_password)
            sentinels = Sentinels(self.seeds, self.service, *login, self.tls_context, self.explain)
            host, port = await follow_primary(sentinels, socket)
            self.nodes[:] = [(host, port)]
        elif self.kind == "cluster":
            host, port = random.choice(self.nodes or self.seeds)  # noqa: S311 - any node receives all messages
        if self.socket:
            await loop.create_unix_connection(lambda: socket, self.socket)
        else:
            await loop.create_connection(lambda: socket, host, port, ssl=self.tls_context)
        self._sockets.add(socket)
        socket.closed.add_done_callback(lambda _: self._sockets.discard(socket))

    def close_sockets(self) -> None:
        """Close all sockets that were opened by this object, because the address may now lead to another node."""
        for socket in list(self._sockets):
            socket.abort()

    def handshake_commands(self) -> list[CommandArguments]:
        commands: list[CommandArguments] = []
        if self.password or self.username:
            commands.append(("AUTH", self.username or "default", self.password))
        if self.database:
            commands.append(("SELECT", self.database))
        return commands

    def __str__(self) -> str:
        if self.seeds:
            hosts = ",".join(f"{host}:{port}" for host, port in self.seeds)
            return f"{hosts}/{self.service}" if self.service else hosts
        return self.socket or f"{self.host}:{self.port}/{self.database}"
