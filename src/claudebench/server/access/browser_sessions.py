"""Sessions of web browsers, which cannot send a token.

`claudebench open` exchanges a token for a code. The browser exchanges the code for a cookie with the role of the token,
and for a session key. Browsers send cookies to all ports of a host, also to the development server of an agent. So the
cookie alone is enough to read, and to change what an agent may change. For the commands of the operator, a page also
sends the session key, which is in the local storage of the browser: only pages of the same port can read that.

Codes are in memory: only the server that created a code accepts it. Cookies and session keys are signatures with the
tokens of the server. They are valid for all servers with the same tokens, and end when one of these changes.
"""

from __future__ import annotations

import hmac
import secrets
import time
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import Unauthorized

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.rpc.context import Role

CODE_WITHIN_S = 60.0
CODES_MAX = 100
SESSION_S = 12 * 3600
COOKIE_ATTRIBUTES = f"Path=/; HttpOnly; SameSite=Strict; Max-Age={SESSION_S}"
KEY_HEADER = b"claudebench-session-key"
ROOT = 0


class LoginCode(NamedTuple):
    """`user` opened the connection that requested the code, as `find_peer_user` returns it."""

    expires: float
    user: int | None
    role: Role


class BrowserSession(NamedTuple):
    cookie: str
    key: str


class BrowserSessions:
    def __init__(self, secret: Callable[[], bytes], clock: Callable[[], float] = time.time) -> None:
        """`secret` signs cookies and session keys. `clock` returns the time in seconds."""
        self._secret = secret
        self._clock = clock
        self._codes: dict[str, LoginCode] = {}  # the oldest first

    def create_code(self, user: int | None, role: Role) -> str:
        """Return a code that starts one session within 60 s. Of more than 100 codes, the oldest is no longer valid."""
        if len(self._codes) >= CODES_MAX:
            del self._codes[next(iter(self._codes))]
        code = secrets.token_urlsafe(32)
        self._codes[code] = LoginCode(self._clock() + CODE_WITHIN_S, user, role)
        return code

    def start(self, code: str, user: int | None) -> BrowserSession:
        """Return a new session.

        Raises:
            Unauthorized: the code is unknown, used or expired, or another local user requested it.
        """
        login = self._codes.get(code)
        if login is None or login.expires <= self._clock() or not _may_use(user, login.user):
            raise Unauthorized("this link is valid once, for one minute; create a new one with: claudebench open")
        del self._codes[code]
        content = f"{int(self._clock()) + SESSION_S}.{'' if user is None else user}.{login.role}"
        cookie = f"{content}.{self._sign('cookie', content)}"
        return BrowserSession(cookie, self._sign("key", cookie))

    def find_role(self, headers: dict[bytes, bytes], user: int | None, *, is_read: bool) -> Role | None:
        """Return the role of the session to which a request belongs, or None if there is no session or also a token.

        Browsers send cookies with requests that other pages cause. They add the Origin header to changes and
        WebSockets, which `AccessPolicy` compares with the Host header.
        """
        cookies = headers.get(b"cookie")
        if cookies is None or b"authorization" in headers or not (is_read or b"origin" in headers):
            return None
        name = cookie_name(headers)
        pairs = (each.strip().partition("=") for each in cookies.decode("latin-1").split(";"))
        for cookie in (value for key, _, value in pairs if key == name):
            if role := self.read_role(cookie, user):
                has_key = hmac.compare_digest(headers.get(KEY_HEADER, b""), self._sign("key", cookie).encode())
                return role if is_read or has_key else "agent"
        return None

    def read_role(self, cookie: str, user: int | None) -> Role | None:
        """Return the role in a cookie, or None if it is forged or expired, or belongs to another local user."""
        content, _, signature = cookie.rpartition(".")
        if not hmac.compare_digest(signature.encode(), self._sign("cookie", content).encode()):
            return None
        expires, owner, role = content.split(".")
        if int(expires) <= self._clock() or not _may_use(user, int(owner) if owner else None):
            return None
        return "operator" if role == "operator" else "agent"

    def _sign(self, purpose: str, content: str) -> str:
        return hmac.digest(self._secret(), f"{purpose} {content}".encode(), "sha256").hex()


def cookie_name(headers: dict[bytes, bytes]) -> str:
    """Return a name with the port, since servers on all ports of a host share their cookies."""
    port = headers[b"host"].decode("latin-1").rpartition("]")[2].partition(":")[2]
    return f"claudebench-session-{port}" if port.isdigit() else "claudebench-session"


def _may_use(user: int | None, owner: int | None) -> bool:
    """Return whether a user may use the code or cookie of `owner`.

    Other users of this machine may not: they can read a code in the command line of the browser, and receive cookies on
    their own ports. Other machines (None) and root may, because some programs forward connections as root. Unknown
    users may not: a client could send a request and close the connection before the server determines its user.
    """
    return user in {None, ROOT, owner}
