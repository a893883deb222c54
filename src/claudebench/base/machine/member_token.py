"""The format of member tokens, which both servers and clients read.

A member's own token is `cbm_NAME_SECRET`. Their agents use `cba_NAME_SECRET`, whose secret is derived from the member's
own secret but does not reveal it. Either token can end in `.MACHINE`, which names the machine in events.
"""

from __future__ import annotations

import hmac
import re
import secrets
from hashlib import sha256
from typing import NamedTuple

NAME_PATTERN = r"[a-z][a-z0-9-]{0,23}"
_TOKEN = re.compile(
    rf"cb(?P<kind>[ma])_(?P<member>{NAME_PATTERN})_(?P<secret>[0-9a-f]{{48}})(?:\.(?P<machine>[a-z0-9-]{{1,40}}))?\Z"
)


class MemberToken(NamedTuple):
    """A parsed token of a member or of their agents. `str()` returns its text."""

    member: str
    secret: str
    is_agent: bool = False
    machine: str = ""

    def __str__(self) -> str:
        token = f"cb{'a' if self.is_agent else 'm'}_{self.member}_{self.secret}"
        return f"{token}.{self.machine}" if self.machine else token

    @property
    def hash(self) -> str:
        """The secret's hash, which the store keeps. The secret has 192 random bits, so a fast hash is enough."""
        return sha256(self.secret.encode()).hexdigest()

    def for_agents(self) -> MemberToken:
        """Return the token for the agents and workers of this member."""
        secret = hmac.digest(self.secret.encode(), b"agents", "sha256").hex()[: len(self.secret)]
        return self if self.is_agent else self._replace(secret=secret, is_agent=True)


def create_token(member: str) -> MemberToken:
    """Return a new personal token for a member."""
    return MemberToken(member, secrets.token_hex(24))


def parse_token(text: str) -> MemberToken | None:
    """Parse a member token, or return None if the text is not one."""
    match = _TOKEN.match(text)
    if not match:
        return None
    return MemberToken(match["member"], match["secret"], is_agent=match["kind"] == "a", machine=match["machine"] or "")


def name_machine(hostname: str) -> str:
    """Convert a host name to a machine name that is valid in a token."""
    return re.sub(r"[^a-z0-9]+", "-", hostname.partition(".")[0].lower())[:40] or "unnamed"


def prove_token(token: str, client_port: int, server_port: int) -> bytes:
    """Return a proof that a server knows a token. It covers both ports, so it is useless on another connection."""
    return hmac.digest(token.encode(), f"proof {client_port} {server_port}".encode(), "sha256").hex().encode()
