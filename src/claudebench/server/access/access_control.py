"""Finds out who sends a request: the user of the server, the holder of a token, or a browser that has signed in.

Refused requests are recorded as events of the type `security.access_denied`.
"""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from secrets import token_bytes
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

from claudebench.core.cluster.servers import Servers
from claudebench.errors import Unauthorized
from claudebench.server.access import sign_in_pages
from claudebench.server.access.browser_sessions import BrowserSessions, cookie_name
from claudebench.server.transports.access_policy import PROXY_HEADERS, AccessPolicy
from claudebench.server.transports.http import HttpResponse, Refused, encode_json
from claudebench.settings import read_networks

if TYPE_CHECKING:
    from claudebench.core.rpc.context import Role
    from claudebench.errors import ClaudeBenchError
    from claudebench.server.app import App
    from claudebench.server.transports.http import HttpRequest

READ_METHODS = frozenset({"GET", "HEAD"})
SESSION_PATH = "/session"


class AccessControl:
    def __init__(self, app: App) -> None:
        self._app = app
        self._policy = AccessPolicy(app.settings, lambda: app.tokens)
        self._sessions = BrowserSessions(self._session_secret)
        self._proxies = read_networks(app.settings.trusted_proxies)

    def check_headers(self, request: HttpRequest) -> None:
        """Give a request its `headers`, and behind a trusted proxy the address of its client.

        Raises:
            Refused: the request is malformed, or comes from a page of another site.
        """
        if self._proxies:
            with suppress(ValueError):
                # Clients can send the earlier entries. The loopback address of a proxy is not that of this machine.
                forwarded = dict(request.header_list).get(b"x-forwarded-for", b"")
                client = ip_address(forwarded.decode().split(",")[-1].strip())
                if not client.is_loopback and any(ip_address(request.address) in each for each in self._proxies):
                    request.address = str(client)
        try:
            request.headers = self._policy.check_headers(request.header_list)
        except Refused as error:
            if error.kind:
                self.record_denied(error, error.kind, request)
            raise

    def authenticate(self, request: HttpRequest, path: str) -> Role:
        """Return the role of the caller, or record that it has none.

        Raises:
            Unauthorized: the caller needs a token.
        """
        try:
            return self.find_role(request, path)
        except Unauthorized as error:
            self.record_denied(error, "token", request)
            raise

    def find_role(self, request: HttpRequest, path: str) -> Role:
        """Return the role of the caller. `path` does not contain the workspace.

        Raises:
            Unauthorized: the caller needs a token.
        """
        headers, user = request.headers, request.peer_user
        is_read = request.method in READ_METHODS and not request.is_upgrade  # a WebSocket can run any command
        role = b"cookie" in headers and self._sessions.find_role(headers, user, is_read=is_read)
        return role or self._policy.authenticate(headers, path, user)

    def is_own_user(self, request: HttpRequest) -> bool:
        """Return whether the user of the server sent a request, directly and on loopback."""
        return self._policy.is_own_user(request.headers, request.peer_user)

    async def create_login_code(self, request: HttpRequest) -> HttpResponse:
        """Return a code for `/login`. A session cannot create one, because it could then extend itself without end."""
        headers, user = request.headers, request.peer_user
        try:
            role = self._policy.authenticate(headers, SESSION_PATH, user)
        except Unauthorized as error:
            self.record_denied(error, "token", request)
            raise
        code = self._sessions.create_code(user if PROXY_HEADERS.isdisjoint(headers) else None, role)
        await self._app.services[Servers].change_login_codes("add", code)
        return HttpResponse(200, encode_json({"loginCode": code}))

    async def log_in(self, request: HttpRequest) -> HttpResponse:
        """Return the page that starts a browser session, or the reason why the code does not."""
        code = dict(parse_qsl(request.query.decode("latin-1"))).get("code", "")
        session = self._sessions.start(code, request.peer_user)
        if not session or not await self._app.services[Servers].change_login_codes("take", code):
            error = Unauthorized("this link is valid once, for one minute; create a new one with: claudebench open")
            self.record_denied(error, "token", request)
            return sign_in_pages.refused_page(request.headers, "This link has been used or is older than a minute.")
        return sign_in_pages.login_page(cookie_name(request.headers), session)

    def log_out(self, headers: dict[bytes, bytes]) -> HttpResponse:
        """Delete the cookie of the browser."""
        return HttpResponse(200, b"{}", ((b"set-cookie", f"{cookie_name(headers)}=; Path=/; Max-Age=0".encode()),))

    def record_denied(self, error: ClaudeBenchError, kind: str, request: HttpRequest) -> None:
        if self._app.security_events:
            self._app.security_events.record_denied_request(error, kind, request.address, request.path)

    def _session_secret(self) -> bytes:
        """Return the secret that signs browser sessions. It contains the tokens: a new token ends all sessions."""
        tokens = self._app.tokens
        return tokens.secret(self._app.settings) if tokens else token_bytes()  # while it starts, no session is valid
