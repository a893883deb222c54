"""The tokens of members. Servers and clients both read them.

The token of a person is `cbm_NAME_SECRET`. That of the person's agents is `cba_NAME_SECRET`, with a secret that follows
from the first one, but does not reveal it. Either can end in `.MACHINE`, which names the machine in events.
"""

from __future__ import annotations

import hmac
import re
import secrets
from hashlib import sha256
from typing import NamedTuple

NAME_PATTERN = r"[a-z][a-z0-9-]{0,23}"
_TOKEN = re.compile(rf"cb([ma])_({NAME_PATTERN})_([0-9a-f]{{48}})(?:\.([a-z0-9-]{{1,40}}))?\Z")


class MemberToken(NamedTuple):
    """`str` returns the text of the token."""

    member: str
    secret: str
    is_agent: bool = False
    machine: str = ""

    def __str__(self) -> str:
        token = f"cb{'a' if self.is_agent else 'm'}_{self.member}_{self.secret}"
        return f"{token}.{self.machine}" if self.machine else token

    @property
    def hash(self) -> str:
        """What the store keeps. The secret has 192 random bits, so a fast hash is enough."""
        return sha256(self.secret.encode()).hexdigest()

    def for_agents(self) -> MemberToken:
        """Return the token for the agents and workers of this member."""
        secret = hmac.digest(self.secret.encode(), b"agents", "sha256").hex()[: len(self.secret)]
        return self if self.is_agent else self._replace(secret=secret, is_agent=True)


def create_token(member: str) -> MemberToken:
    """Return a new token for a person."""
    return MemberToken(member, secrets.token_hex(24))


def parse_token(text: str) -> MemberToken | None:
    """Return None if the text is not the token of a member."""
    found = _TOKEN.match(text)
    return MemberToken(found[2], found[3], found[1] == "a", found[4] or "") if found else None


def name_machine(hostname: str) -> str:
    """Return the name of a machine as a token can contain it."""
    return re.sub(r"[^a-z0-9]+", "-", hostname.partition(".")[0].lower())[:40] or "unnamed"


def prove_token(token: str, client_port: int, server_port: int) -> bytes:
    """Return how a server shows that it has a token. It is of no use on another connection."""
    return hmac.digest(token.encode(), f"proof {client_port} {server_port}".encode(), "sha256").hex().encode()
