"""The people who share this server with its owner. The store has the hashes of their tokens, and each server a copy.

All running servers confirm a change, as for halts. A server that missed the message finds the change by polling.
"""

from __future__ import annotations

import asyncio
import hmac
import platform
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal
from urllib.parse import urlsplit

import msgspec

from claudebench.base.identity import Identity
from claudebench.base.machine.member_token import name_machine
from claudebench.core.background import every
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.store.workspaces import CHECK_WORKSPACE
from claudebench.errors import ClaudeBenchError, NotFound, nearest

if TYPE_CHECKING:
    from claudebench.base.machine.member_token import MemberToken
    from claudebench.core.cluster.halts import HaltEvent, Halts
    from claudebench.core.cluster.servers import Servers
    from claudebench.core.store.connection import Connection

MEMBERS = LuaScript(__package__, "members")
SIGN_INS = LuaScript(__package__, "sign_ins")
SCRIPTS = (MEMBERS, SIGN_INS)
TOPIC = "members"
READ_EVERY_S = 1.0
MemberRole = Literal["viewer", "member", "operator"]


class StoredMember(msgspec.Struct, rename="camel", frozen=True):
    """A member's entry in the store.

    `workspaces` is empty if the member may use all workspaces. `token_hash` is the hash of the member's own token, and
    `agent_hash` is the hash of their agents' token. `url` is where the member reaches the server.
    """

    name: str
    role: MemberRole
    workspaces: tuple[str, ...]
    token_hash: str
    agent_hash: str
    url: str = ""


_decode = msgspec.json.Decoder(StoredMember).decode


@dataclass(slots=True)
class Members:
    """This server's copy of the members. `own_machine` is this machine's name, or '' while there are no members.

    `hosts` has the host names of their URLs. The hosts of removed members stay, so that their requests still reach the
    token check, which reports the removal.

    `sign_ins` has the ids of all users' browser sessions that were not ended, including the owner's. `salt` is part of
    every signing key, and changes with each restore.
    """

    connection: Connection
    servers: Servers
    halts: Halts
    by_name: dict[str, StoredMember] = field(default_factory=dict)
    own_machine: str = ""
    hosts: set[str] = field(default_factory=set)
    sign_ins: set[str] = field(default_factory=set)
    salt: bytes = b""
    _stored: dict[str, bytes] = field(default_factory=dict)
    _reading: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def public_url(self) -> str:
        """The URL at which members reach the server, or ''."""
        return max((member.url for member in self.by_name.values()), default="")  # prefers https

    def identify(self, token: MemberToken, address: str) -> Identity | None:
        """Return the identity that a token gives, or None if it is not valid."""
        member = self.by_name.get(token.member)
        if not member:
            return None
        expected_hash = member.agent_hash if token.is_agent else member.token_hash
        if not hmac.compare_digest(token.hash, expected_hash):
            return None
        role = "agent" if token.is_agent and member.role != "viewer" else member.role
        # Agents also work in repositories that are not shared, and must be guarded there too.
        workspaces = (f"member-{member.name}", *member.workspaces, CHECK_WORKSPACE) if member.workspaces else ()
        return Identity(role, member.name, token.machine or "unnamed", address, workspaces)

    async def find(self, name: str) -> StoredMember:
        """Return a member as the store has it now.

        Raises:
            NotFound: there is none.
        """
        await self.refresh()
        if name not in self.by_name:
            raise NotFound(f"there is no member {name}", nearest=nearest(name, self.by_name))
        return self.by_name[name]

    async def change(
        self, step: Literal["add", "replace", "remove"], member: StoredMember, event: HaltEvent
    ) -> list[str]:
        """Store a change, and return the servers that did not confirm it.

        Raises:
            ClaudeBenchError: the change was refused, or the store did not reply.
        """
        last_read = self._stored.get(member.name, b"")
        await self._run(step, member.name, msgspec.json.encode(member), last_read, event.encode())
        unconfirmed = await self.servers.confirm(TOPIC)
        # The event is stored with the events of halts, so `poll` appends it. If that fails, any server does so later.
        with suppress(ClaudeBenchError):
            await self.halts.poll()
        return unconfirmed

    async def change_sign_in(self, step: Literal["start", "end"], user: Identity, session_id: str) -> None:
        """Start or end a browser session on all servers.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        device = "phone" if user.is_phone else "browser"  # a week of browser sessions must not displace a phone
        await self.connection.run(SIGN_INS, NO_WORKSPACE, step, f"{user.member}/{device}", session_id, confirm=True)
        await self.refresh()
        await self.servers.confirm(TOPIC)

    async def start(self) -> None:
        """Read the members before the first request, and again when another server reports a change."""
        self.servers.handle(TOPIC, self._confirm)
        await self.refresh()

    async def follow(self) -> None:
        """Apply changes whose message was lost, until cancelled."""
        await every(READ_EVERY_S, self.refresh, self.connection.idle.sleep)

    async def refresh(self) -> None:
        """Read the members from the store into this server's copy."""
        await self._run("read", "", b"", b"", b"")  # a read needs no name, member, previous entry or event

    async def _confirm(self, _: bytes) -> bytes:
        """Handle a server's report of a change: read the members again. The empty reply is the confirmation."""
        await self.refresh()
        return b""

    async def _run(self, step: str, *arguments: str | bytes) -> None:
        """Run a step of the script `members`, and update this server's copy from the reply."""
        async with self._reading:  # an earlier reply must not be applied after a later one
            reply = await self.connection.run(MEMBERS, NO_WORKSPACE, step, *arguments, confirm=step != "read")
            stored, sign_ins, self.salt = reply
            self.sign_ins = set(b" ".join(sign_ins).decode().split())
            self.by_name = {member.name: member for member in map(_decode, stored)}
            self._stored = dict(zip(self.by_name, stored, strict=True))
            self.own_machine = name_machine(platform.node()) if stored else ""
            self.hosts.update(urlsplit(member.url).hostname or "" for member in self.by_name.values())
