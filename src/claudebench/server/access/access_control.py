"""Finds out who sends a request: the user of the server, the holder of a token, or a browser that has signed in.

On the listener for sandboxes, only a task token is accepted.

Refused requests are recorded as events of the type `security.access_denied`. A connection whose token stops being valid
is closed within two seconds, so that its stream or its waiting call ends too.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_address
from time import monotonic
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from claudebench.agents.domains.sessions.directory import SessionDirectory
from claudebench.base.identity import ROLES
from claudebench.base.machine.member_token import prove_token
from claudebench.base.settings import read_networks
from claudebench.core.cluster.members import Members
from claudebench.core.cluster.servers import Servers
from claudebench.core.domains.members.task_tokens import TASK_PREFIX, TaskTokens
from claudebench.errors import Unauthorized, Unavailable
from claudebench.server.access import sign_in_pages
from claudebench.server.access.agent_barrier import UNKNOWN_SESSION, find_calling_session
from claudebench.server.access.browser_sessions import BrowserSessions, cookie_name, read_cookies, session_id
from claudebench.server.store import read_tokens_again
from claudebench.server.transports.access_policy import (
    PROXY_HEADERS,
    AccessPolicy,
    ServerTokens,
)
from claudebench.server.transports.http import HttpResponse, Refused, encode_json

if TYPE_CHECKING:
    from claudebench.base.identity import Identity
    from claudebench.errors import ClaudeBenchError
    from claudebench.server.app import App
    from claudebench.server.transports.http import HttpRequest

READ_METHODS = frozenset({"GET", "HEAD"})
SESSION_PATH = "/session"
CHECK_EVERY_S = 1.0
PERSON_ROLES = ROLES["person"]  # the roles that have a human's rights, such as approving a tool call
UNCHECKED = (b"", UNKNOWN_SESSION)  # a connection whose sender was not checked counts as an agent
LOCAL_PROXIES = read_networks("127.0.0.1,::1")  # trusted by default on a shared server
NEEDS_TASK_TOKEN = (
    "a sandbox of `claudebench work` can use only its task's token; "  # noqa: S105 - a message
    "send the value of CLAUDEBENCH_TOKEN as 'Authorization: Bearer TOKEN'. A setup or a check has no such token"
)


class AccessControl:
    """Authenticates requests, signs browsers in and out, and closes connections whose credential was revoked."""

    def __init__(self, app: App) -> None:
        self._app = app
        self._policy = AccessPolicy(app.settings, self._read_tokens, TaskTokens(app.signing_key))
        self._browser_sessions = BrowserSessions(self._session_secret, self._is_signed_in)
        self._proxies = read_networks(app.settings.trusted_proxies)
        # A mesh's sidecar adds no header, so only its address identifies it. Without the `token` setting, the user's
        # own programs on that address have no token to send, and must stay local.
        self._sidecars = self._proxies if app.settings.token else []
        self._tokens_read_s = monotonic()
        # Both dicts identify a connection by its `closed` future.
        # The last request with a credential on each connection, with its path and identity.
        self._connections_to_recheck: dict[asyncio.Future[None], tuple[HttpRequest, str, Identity]] = {}
        # Each connection's Authorization header, and the agent session that opened the connection ('' for none).
        self._checked_senders: WeakKeyDictionary[asyncio.Future[None], tuple[bytes, str]] = WeakKeyDictionary()

    def check_headers(self, request: HttpRequest) -> None:
        """Give a request its `headers`, and behind a trusted proxy the address of its client.

        Hosts and origins that are refused are recorded as security events.

        Raises:
            Refused: the request is malformed, or comes from a page of another site.
        """
        if not self._policy.members and self._app.ready:
            self._policy.members = self._app.services[Members]
        peer_address = request.address
        is_shared = self._policy.members and self._policy.members.hosts
        proxies = self._proxies
        if is_shared and not proxies:
            proxies = LOCAL_PROXIES
        if proxies and not request.protocol.is_sandboxed:
            with suppress(ValueError):
                # Only the last entry comes from the proxy; a client can forge the others. A loopback address is
                # ignored, because it means the proxy's machine and not this one.
                forwarded = dict(request.header_list).get(b"x-forwarded-for", b"")
                client = ip_address(forwarded.decode().split(",")[-1].strip())
                if not client.is_loopback and any(ip_address(request.address) in network for network in proxies):
                    request.address = str(client)
        if self._sidecars and _is_local_proxy(peer_address, self._sidecars):
            request.peer_user = None  # the sidecar's user is not the caller's
            if request.address == peer_address:
                request.address = f"proxy@{peer_address}"  # paths from a loopback address are resolved on this disk
        try:
            request.headers = self._policy.check_headers(request.header_list)
        except Refused as error:
            # A starting server does not know its members' host names yet, and their workers must retry.
            if error.kind == "host" and not self._app.ready:
                raise Unavailable("the server is starting", reason="starting") from None
            if error.kind:
                self.record_denied(error, error.kind, request)
            raise

    async def check_sender(self, request: HttpRequest, path: str) -> None:
        """Find out whether an agent's process has sent a user's token, and store the result for the connection.

        `find_identity` reads the result, and gives such a caller only an agent's rights. Call this first, and only for
        a request with an Authorization header.
        """
        closed = request.connection.closed
        header = request.headers[b"authorization"]
        if not self._app.ready or request.protocol.is_sandboxed:
            return
        checked_header, _ = self._checked_senders.get(closed, UNCHECKED)
        if checked_header == header:
            return
        self._policy.members = self._app.services[Members]
        with suppress(Unauthorized):  # it is reported later
            session = UNKNOWN_SESSION
            identity = self._policy.authenticate(request.headers, path, request.peer_user, request.address)
            if identity.role in PERSON_ROLES:
                session = await find_calling_session(request.protocol.transport, self._app.services[SessionDirectory])
            self._checked_senders[closed] = header, session

    def authenticate(self, request: HttpRequest, path: str) -> Identity:
        """Return the identity of the caller, or record that it has none.

        Raises:
            Unauthorized: the caller needs a token.
        """
        try:
            return self.find_identity(request, path)
        except Unauthorized as error:
            self.record_denied(error, "token", request)
            raise

    def find_identity(self, request: HttpRequest, path: str) -> Identity:
        """Return the identity of the caller. `path` does not contain the workspace.

        A connection that has sent a token or a session cookie is also registered for `_close_revoked`, which checks the
        credential again every second.

        Raises:
            Unauthorized: the caller needs a token.
        """
        headers = request.headers
        user = request.peer_user
        if request.protocol.is_sandboxed:
            identity: Identity | None = self._find_task(request, path)
        else:
            identity = self._find_session(request) if b"cookie" in headers else None
        has_credential = identity or b"authorization" in headers
        if not identity:
            identity = self._policy.authenticate(headers, path, user, request.address)
            # An agent that sends a user's token still has only an agent's rights. A browser session is exempt, because
            # an agent may have opened the browser for the user.
            if identity.role in PERSON_ROLES:
                _, agent_session = self._checked_senders.get(request.connection.closed, UNCHECKED)
                if agent_session:
                    identity = replace(identity, role="agent", session=agent_session)
        # A task token, which a worker gives to the program that it runs, opens no page, stream or browser session.
        if identity.task and (request.method != "POST" or path == SESSION_PATH or request.is_upgrade):
            raise Unauthorized(f"this token is for commands about the task {identity.task} only", about="token")
        if has_credential:
            # A check is scheduled whenever this dict is not empty, so only the first entry schedules one.
            if not self._connections_to_recheck:
                asyncio.get_running_loop().call_later(CHECK_EVERY_S, self._close_revoked)
            self._connections_to_recheck[request.connection.closed] = request, path, identity
        return identity

    def _find_task(self, request: HttpRequest, path: str) -> Identity:
        """Return the identity in a sandbox's task token. Any other credential is refused, valid or not."""
        _, _, token = request.headers.get(b"authorization", b"").decode("latin-1").partition(" ")
        if token.startswith(TASK_PREFIX):
            identity = self._policy.authenticate(request.headers, path, None, request.address)
            if identity.task:
                return identity
        raise Unauthorized(NEEDS_TASK_TOKEN, reason="token", about="token")

    def _find_session(self, request: HttpRequest) -> Identity | None:
        """Return the identity of the request's browser session, or None if it has none."""
        is_read = request.method in READ_METHODS and not request.is_upgrade  # a WebSocket can run any command
        identity = self._browser_sessions.find_identity(request.headers, _direct_user(request), is_read=is_read)
        if not identity:
            return None
        is_local = not identity.member and self.is_own_user(request)
        return replace(identity, address="" if is_local else request.address)

    def _close_revoked(self) -> None:
        """Close each connection whose last request would no longer get the same rights.

        `find_identity` adds the valid connections to `_connections_to_recheck` again, and schedules the next check.
        """
        admitted = self._connections_to_recheck
        self._connections_to_recheck = {}
        for closed, (request, path, before) in admitted.items():
            with suppress(Unauthorized):  # a second cookie can still be valid, but it has other rights
                now = before if closed.done() else self.find_identity(request, path)
                if (now.member, now.role, now.is_phone) == (before.member, before.role, before.is_phone):
                    continue
            request.protocol.abort()

    def _read_tokens(self) -> ServerTokens | None:
        """Return the tokens in the data directory, where the user can replace them at any time.

        The files are read at most once a second. If this server shares a hash of its tokens with other servers, that
        hash is updated too.
        """
        app = self._app
        if app.ready and monotonic() - self._tokens_read_s >= CHECK_EVERY_S:
            app.tokens = read_tokens_again(app.data_dir.path)
            self._tokens_read_s = monotonic()
            servers = app.services[Servers]
            if servers.tokens:
                servers.set_tokens(app.tokens.secret(app.settings))
        return app.tokens

    def is_own_user(self, request: HttpRequest) -> bool:
        """Return whether the user of the server sent a request, directly and on loopback."""
        return self._policy.is_own_user(request.headers, request.peer_user)

    def prove_operator_token(self, request: HttpRequest) -> bytes:
        """Return a proof that this server knows the operator token, or b'' while it starts.

        The command line requires this proof before it sends the token.
        """
        client = request.protocol.transport.get_extra_info("peername")
        server = request.protocol.transport.get_extra_info("sockname")
        tokens = self._read_tokens()
        if not (tokens and client and server):
            return b""
        client_port = client[1]
        server_port = server[1]
        return prove_token(tokens.operator, client_port, server_port)

    async def create_login_code(self, request: HttpRequest) -> HttpResponse:
        """Return a one-time code with which a browser signs in at `/login`, and register the code in the store.

        The request's cookie is ignored, because a browser session could otherwise extend itself without end.
        """
        request.headers.pop(b"cookie", None)
        identity = self.authenticate(request, SESSION_PATH)
        if identity.session:
            identity.check_right("signing in", "person")
        is_phone = request.query == b"phone"
        if is_phone:
            identity = replace(identity, is_phone=True, machine="phone" if identity.machine else "", address="")
        code = self._browser_sessions.create_code(None if is_phone else _direct_user(request), identity)
        await self._app.services[Servers].change_login_codes("add", code)
        return HttpResponse(200, encode_json({"loginCode": code, "publicUrl": self._public_url()}))

    async def log_in(self, request: HttpRequest) -> HttpResponse:
        """Use up a login code, and return the page that starts a browser session. An invalid code gets a 401 page."""
        self._refuse_sandbox(request)
        code = dict(parse_qsl(request.query.decode("latin-1"))).get("code")
        if not code:
            return sign_in_pages.refused_page(request.headers)  # its script sends a code that is in the fragment
        session = self._browser_sessions.start(code, _direct_user(request))
        if not session or not await self._app.services[Servers].change_login_codes("take", code):
            error = Unauthorized("this link is valid once, for a short time; create a new one with: claudebench open")
            self.record_denied(error, "token", request)
            return sign_in_pages.refused_page(request.headers, "This link has been used or has expired.")
        await self._app.services[Members].change_sign_in("start", session.identity, session_id(session.cookie))
        headers = request.headers
        origin = f"https://{request.headers[b'host'].decode('latin-1')}"
        is_https = headers.get(b"x-forwarded-proto") == b"https" or self._public_url() == origin
        return sign_in_pages.login_page(cookie_name(headers), session, is_https=is_https)

    def _public_url(self) -> str:
        return (self._app.settings.advertise or self._app.services[Members].public_url).rstrip("/")

    async def log_out(self, request: HttpRequest) -> HttpResponse:
        """End the browser's session on all servers, and delete its cookie."""
        self._refuse_sandbox(request)
        headers = request.headers
        for cookie in set(read_cookies(headers)):
            if identity := self._browser_sessions.read_identity(cookie, _direct_user(request)):
                await self._app.services[Members].change_sign_in("end", identity, session_id(cookie))
        return HttpResponse(200, b"{}", ((b"set-cookie", f"{cookie_name(headers)}=; Path=/; Max-Age=0".encode()),))

    def _refuse_sandbox(self, request: HttpRequest) -> None:
        if request.protocol.is_sandboxed:
            error = Unauthorized(NEEDS_TASK_TOKEN, reason="token", about="token")
            self.record_denied(error, "token", request)
            raise error

    def record_denied(self, error: ClaudeBenchError, kind: str, request: HttpRequest) -> None:
        """Record a refused request as a security event. `kind` is what was wrong: `host`, `origin` or `token`."""
        if self._app.security_events:
            self._app.security_events.record_denied_request(error, kind, request.address, request.path)

    def _is_signed_in(self, session: str) -> bool:
        return session in self._app.services[Members].sign_ins

    def _session_secret(self, name: str) -> bytes:
        """Return the key that signs a user's browser sessions. A new token ends them."""
        self._read_tokens()
        return self._app.signing_key(name)


def _is_local_proxy(address: str, proxies: list[IPv4Network | IPv6Network]) -> bool:
    try:
        peer = ip_address(address)
    except ValueError:
        return False
    return peer.is_loopback and any(peer in network for network in proxies)


def _direct_user(request: HttpRequest) -> int | None:
    """Return the local user who sent a request, or None behind a proxy: it can run as root, for any client."""
    return request.peer_user if PROXY_HEADERS.isdisjoint(request.headers) else None
