"""Sessions of web browsers, which cannot send a token.

`claudebench open` exchanges a token for a code. The browser exchanges the code for a cookie with the identity of the
token, and for a session key. Browsers send cookies to all ports of a host, also to the development server of an agent.
So the cookie alone grants only an agent's rights: to read, and to change what an agent may change. For a user's
commands, a page also sends the session key, which is in the local storage of the browser: only pages of the same port
can read that.

Codes, cookies and session keys are signatures with the tokens of the server and of the member. They are valid for all
servers with the same tokens, and end when one of these tokens changes. The store has the hashes of unused codes, so
each works once in a fleet. It also lists the sessions that were not ended, and only their cookies are valid.
"""

from __future__ import annotations

import hmac
import secrets
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.base.identity import Identity

if TYPE_CHECKING:
    from collections.abc import Callable

CODE_WITHIN_S = 60
SESSION_S = 12 * 3600
PHONE_CODE_WITHIN_S = 300
PHONE_SESSION_S = 7 * 24 * 3600
KEY_HEADER = b"claudebench-session-key"
ROOT = 0  # the user id


class BrowserSession(NamedTuple):
    """The credentials of a browser that has signed in, and how long they are valid."""

    cookie: str
    key: str
    valid_s: int
    identity: Identity


class BrowserSessions:
    """Issues and verifies login codes and cookies, both of the form `member.expiry.user.identity.nonce.signature`.

    `secret` returns the key that signs for a member, or with '' for the owner. `is_active` returns whether the
    session with an id is still listed. `clock` returns seconds.
    """

    def __init__(
        self, secret: Callable[[str], bytes], is_active: Callable[[str], bool], clock: Callable[[], float] = time.time
    ) -> None:
        self._secret_for = secret
        self._is_active = is_active
        self._clock = clock

    def create_code(self, user: int | None, identity: Identity) -> str:
        """Return a code that starts a session.

        `user` is the id of the local user who requested it; None through a proxy, from another machine or for a phone.
        """
        return self._issue("code", PHONE_CODE_WITHIN_S if identity.is_phone else CODE_WITHIN_S, user, identity)

    def start(self, code: str, user: int | None) -> BrowserSession | None:
        """Return a new session, or None if the code is forged or expired, or another local user requested it."""
        if not (identity := self.read_identity(code, user, "code")):
            return None
        valid_s = PHONE_SESSION_S if identity.is_phone else SESSION_S
        _member, _expires, owner, *_ = code.split(".")
        cookie = self._issue("cookie", valid_s, user if owner else None, identity)
        return BrowserSession(cookie, self._sign("key", cookie), valid_s, identity)

    def find_identity(self, headers: dict[bytes, bytes], user: int | None, *, is_read: bool) -> Identity | None:
        """Return the identity of the session of a request, or None if there is no session or also a token.

        Browsers send cookies with requests that other pages cause. They add the Origin header to changes and
        WebSockets, which `AccessPolicy` compares with the Host header.
        """
        if b"authorization" in headers or not (is_read or b"origin" in headers):
            return None
        for cookie in read_cookies(headers):
            identity = self.read_identity(cookie, user)
            if identity and self._is_active(session_id(cookie)):
                has_key = hmac.compare_digest(headers.get(KEY_HEADER, b""), self._sign("key", cookie).encode())
                keeps_role = is_read or has_key or identity.role == "viewer"
                return identity if keeps_role else msgspec.structs.replace(identity, role="agent")
        return None

    def read_identity(self, text: str, user: int | None, purpose: str = "cookie") -> Identity | None:
        """Return the identity in a cookie or code, or None if it is forged, expired, or of another local user."""
        content, _, signature = text.rpartition(".")
        if not hmac.compare_digest(signature.encode(), self._sign(purpose, content).encode()):
            return None
        _, expires, owner, identity, _ = content.split(".")
        if int(expires) <= self._clock() or not _may_use(user, int(owner) if owner else None):
            return None
        return msgspec.json.decode(urlsafe_b64decode(identity + "=="), type=Identity)

    def _issue(self, purpose: str, valid_s: int, user: int | None, identity: Identity) -> str:
        """Return a signed code or cookie that contains the identity."""
        encoded = urlsafe_b64encode(msgspec.json.encode(identity)).decode().rstrip("=")
        expires = int(self._clock()) + valid_s
        owner = "" if user is None else user
        content = f"{identity.member}.{expires}.{owner}.{encoded}.{secrets.token_hex(8)}"
        return f"{content}.{self._sign(purpose, content)}"

    def _sign(self, purpose: str, content: str) -> str:
        member, _, _ = content.partition(".")
        return hmac.digest(self._secret_for(member), f"{purpose} {content}".encode(), "sha256").hex()


def read_cookies(headers: dict[bytes, bytes]) -> list[str]:
    """Return a request's unverified session cookies. A page on another port can add some with the same name."""
    start = f"{cookie_name(headers)}="
    pairs = map(str.strip, headers.get(b"cookie", b"").decode("latin-1").split(";"))
    return [pair.removeprefix(start) for pair in pairs if pair.startswith(start)]


def session_id(cookie: str) -> str:
    """Return the id of a verified cookie's session, which is its nonce."""
    *_, nonce, _signature = cookie.split(".")
    return nonce


def cookie_name(headers: dict[bytes, bytes]) -> str:
    """Return a name with the port, since servers on all ports of a host share their cookies."""
    _, _, after_ipv6_address = headers[b"host"].decode("latin-1").rpartition("]")
    _, _, port = after_ipv6_address.partition(":")
    return f"claudebench-session-{port}" if port.isdigit() else "claudebench-session"


def _may_use(user: int | None, owner: int | None) -> bool:
    """Return whether a user may use the code or cookie of `owner`.

    Other users of this machine may not: they can read a code in the command line of the browser, and receive cookies on
    their own ports. Root may, because some programs forward connections as root. Unknown users may not: a client could
    close the connection before the server determines its user, or connect to another address of this machine (None).
    Without an owner, everybody may: a proxy on this machine connects as a user of its own.
    """
    return owner is None or user in {ROOT, owner}
