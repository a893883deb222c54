"""Access control: checks of the headers Host and Origin, tokens, and the identity of a caller.

The user who runs the server needs no token on loopback, so that hooks and `curl` work. Everybody else needs one.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable
from functools import lru_cache
from ipaddress import ip_address
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

import msgspec

from claudebench.agents.domains.sessions.directory import SessionDirectory
from claudebench.agents.domains.usage.counter import UsageCounter
from claudebench.base.identity import OWN_AGENT, Identity
from claudebench.base.machine.member_token import parse_token
from claudebench.base.machine.peer_user import UNKNOWN_USER
from claudebench.base.settings import FILE, LOOPBACK, PREFIX
from claudebench.core.domains.members.task_tokens import TASK_PREFIX, TaskTokens
from claudebench.core.rpc.context import ClientConnection
from claudebench.core.rpc.dispatcher import Dispatcher
from claudebench.errors import Unauthorized
from claudebench.server.transports.http import Refused

if TYPE_CHECKING:
    from claudebench.agents.domains.sessions.store import Session
    from claudebench.agents.protocol.adapter import SessionClues
    from claudebench.base.settings import Settings
    from claudebench.core.cluster.members import Members
    from claudebench.server.transports.http import Header

SINGLE_HEADERS = (
    b"host", b"origin", b"content-length", b"authorization",
    b"idempotency-key", b"claudebench-instance", b"claudebench-session",
    b"mcp-protocol-version", b"mcp-method", b"mcp-name",
)  # fmt: skip
PROXY_HEADERS = frozenset(
    {b"forwarded", b"via", b"x-forwarded-for", b"x-forwarded-host", b"x-forwarded-proto", b"x-real-ip"}
)
OTHER_SITES = frozenset({b"cross-site", b"same-site"})
"""Browsers report a page of another port as `same-site`. It could measure how long a search takes."""
HOOKS_PREFIX = "/hooks/"
MCP_PATH = "/mcp"
TOKEN_FILES = ("token", "hook-token")


class ServerTokens(NamedTuple):
    """The tokens in the data directory. `hook` gives the role of an agent, for hooks and MCP only."""

    operator: str
    hook: str

    def secret(self, settings: Settings) -> bytes:
        """Return a key for signatures, which no agent knows and which changes with each token."""
        return f"{self.operator} {self.hook} {settings.token}".encode()


class CallerAccess(msgspec.Struct, frozen=True):
    """The services, workspace and identity with which a caller's commands run.

    `is_local` is whether the caller's process ids and directories are valid on this machine.
    """

    dispatcher: Dispatcher
    session_directory: SessionDirectory
    usage: UsageCounter
    workspace: str
    identity: Identity
    address: str = ""
    is_local: bool = False
    connection: ClientConnection | None = None

    async def find_session(self, clues: SessionClues, *, is_late: bool = False) -> Session:
        """Return the caller's agent session, found by clues such as its session id, process ids and directory.

        `is_late` marks an event that can arrive after its session has ended.
        """
        is_remote_or_shared = self.identity.address or self.identity.machine
        could_name_member = "/" in clues.session_id or "/" in clues.tool_use_id
        if is_remote_or_shared or could_name_member:
            clues = self._restrict(clues)
        return await self.session_directory.find(clues, self.workspace, self.identity, is_late=is_late)

    async def find_caller(self, clues: SessionClues) -> Session:
        """Return the session that is about to call a tool of ours; see `SessionDirectory.find_caller`."""
        self.identity.check_right("hook.pre_tool", "work")
        return await self.session_directory.find_caller(self._restrict(clues), self.workspace, self.identity)

    def _restrict(self, clues: SessionClues) -> SessionClues:
        """Return clues that lead only to the caller's sessions and workspaces.

        A member's ids get the prefix `MEMBER/`. Slashes in an id are escaped, so that nobody can forge that prefix.
        The ids of a task token also get its attempt as a prefix.
        """
        prefix = f"{self.identity.member}/" if self.identity.member else ""
        call = clues.tool_use_id
        if self.identity.task:
            prefix += f"{self.identity.attempt}:"
            call = call or "latest"  # for agents whose calls have no id
            # An id with `@` would register a user's terminal, under any name.
            clues = msgspec.structs.replace(clues, session_id=clues.session_id.replace("@", "%40"))
        if not call and clues.pids and self.identity.address:  # in Gemini and OpenCode 1, a call has only its process
            call = f"{self.identity.machine} {self.identity.address} {clues.pids[0]}"
        return msgspec.structs.replace(
            clues,
            session_id=prefix + clues.session_id.replace("/", "%2F") if clues.session_id else "",
            tool_use_id=prefix + call.replace("/", "%2F") if call else "",
            workspace=clues.workspace if self.identity.may_use(clues.workspace) else "",
            machine=self.identity.machine,
        )


GrantAccess = Callable[[], CallerAccess]
"""Returns the access of the caller, or raises a ClaudeBenchError."""


class AccessPolicy:
    """The rules that decide which Host and Origin headers are accepted, and which identity a token grants.

    `tokens` is called for each check. It returns None until the starting server has loaded them.
    """

    def __init__(self, settings: Settings, tokens: Callable[[], ServerTokens | None], task_tokens: TaskTokens) -> None:
        self.members: Members | None = None  # until the server has started
        self._default_workspace = settings.workspace
        self._accepts_ip_as_host = not settings.is_loopback
        advertised = urlsplit(settings.advertise or "").hostname or ""
        allowed = settings.allowed_hosts.lower().replace(",", " ").split()
        self._host_names = LOOPBACK | {settings.host.lower(), advertised, *allowed} - {""}
        # The `token` setting; if it is set, local callers need a token too.
        self._configured_token = settings.token or ""
        self._read_tokens = tokens
        self._task_tokens = task_tokens
        self._own_user_id = os.geteuid()

    def check_headers(self, pairs: list[Header]) -> dict[bytes, bytes]:
        """Return the headers by name.

        Raises:
            Refused: 403 for the Host of another site or a request of its pages, 400 for a repeated header that must be
                unique.
        """
        by_name = dict(pairs)
        if len(by_name) != len(pairs):
            repeated = _find_repeated(pairs, SINGLE_HEADERS)
            if repeated:
                raise Refused(400, f"the header {repeated} is repeated; send it once")
        host, name = _read_host(by_name.get(b"host", b""))
        # Any IP address is accepted, unless on loopback: DNS rebinding needs a name.
        is_known = name in self._host_names or (self.members and name in self.members.hosts)
        if not (is_known or (self._accepts_ip_as_host and _is_address(name))):
            raise Refused(403, _wrong_host_message(host), kind="host")
        origin = by_name.get(b"origin")
        if origin is not None and origin.decode("latin-1").lower() not in (f"http://{host}", f"https://{host}"):
            raise Refused(403, _wrong_origin_message(origin.decode("latin-1"), host), kind="origin")
        if by_name.get(b"sec-fetch-site") in OTHER_SITES and by_name.get(b"sec-fetch-dest") != b"document":
            raise Refused(403, "a page of another site requested this; open it in a tab of its own", kind="origin")
        return by_name

    def authenticate(self, headers: dict[bytes, bytes], path: str, peer_user: int | None, address: str) -> Identity:
        """Return the identity of the caller.

        Args:
            headers: the headers by name.
            path: the path without the workspace.
            peer_user: the user who opened the connection, as `find_peer_user` returns it.
            address: the address of the client.

        Raises:
            Unauthorized: the token is wrong, or missing although the server needs one.
        """
        reason = _why_untrusted(headers, peer_user, self._own_user_id)
        machine = self.members.own_machine if self.members else ""  # this machine's name on a shared server, else ''
        if reason:
            owner_agent = Identity(machine="unnamed" if machine else "", address=address)
        else:
            owner_agent = Identity(machine=machine) if machine else OWN_AGENT
        if header := headers.get(b"authorization"):
            return self._check_token(header.decode("latin-1"), path, owner_agent, address)
        if self._configured_token:
            reason = "this server needs a token"
        if reason:
            source = self._describe_token_source(path)
            raise Unauthorized(
                f"{reason}; send it as 'Authorization: Bearer TOKEN'. The token is {source}",
                reason="token",
                about="token",
            )
        return owner_agent

    def _describe_token_source(self, path: str) -> str:
        """Return where a caller gets the token for a path, for an error message."""
        if self.members and self.members.by_name:
            return "from claudebench member add"
        if self._configured_token:
            return f"the value of {PREFIX}TOKEN"
        file = "hook-token" if _accepts_hook_token(path) else "token"
        return f"in the file {file} of its data directory"

    def is_own_user(self, headers: dict[bytes, bytes], peer_user: int | None) -> bool:
        """Return whether the user of the server sent a request, directly and on loopback."""
        return not _why_untrusted(headers, peer_user, self._own_user_id)

    def _check_token(self, header: str, path: str, owner_agent: Identity, address: str) -> Identity:
        """Return the identity that an Authorization header grants, or raise Unauthorized.

        `owner_agent` is the identity that the caller has as an agent of the server's owner.
        """
        scheme, _, token = header.partition(" ")
        tokens = self._read_tokens()
        if scheme.lower() == "bearer" and tokens:
            if member_token := parse_token(token):
                identity = self.members.identify(member_token, address) if self.members else None
                if identity:
                    return identity
                raise Unauthorized(
                    f"the token of {member_token.member} is not valid, or was revoked; the user can get a new one from "
                    "the operator and run `claudebench join`, or leave this server with `claudebench uninstall`"
                )
            identity = self._task_tokens.read(token) if token.startswith(TASK_PREFIX) else None
            if identity:
                # With an address, the caller is remote: its process ids and paths are not used on this machine.
                return msgspec.structs.replace(identity, address=address or "unknown")
            if _is_equal(token, tokens.operator):
                return msgspec.structs.replace(owner_agent, role="operator")
            if self._configured_token and _is_equal(token, self._configured_token):
                return owner_agent
            if _is_equal(token, tokens.hook):
                if _accepts_hook_token(path):
                    # Settings of agents contain it, so a copy on another machine must not open every workspace.
                    workspaces = (self._default_workspace,) if owner_agent.address else ()
                    return msgspec.structs.replace(owner_agent, workspaces=workspaces)
                raise Unauthorized("the hook token is valid for /hooks and /mcp only; use another token", about="token")
        raise Unauthorized("the token is not valid for this server", about="token")


def _accepts_hook_token(path: str) -> bool:
    return path == MCP_PATH or path.startswith(HOOKS_PREFIX)


def _why_untrusted(headers: dict[bytes, bytes], peer_user: int | None, own_user: int) -> str:
    """Return why a request without a token is refused, or '' for the user of the server.

    A proxy connects as its own user, who can be the user of the server, for clients who are not.
    """
    _, host = _read_host(headers[b"host"])
    if host not in LOOPBACK:
        return f"requests for {host[:100]} need a token"
    if not PROXY_HEADERS.isdisjoint(headers):
        return "requests through a proxy need a token"
    if peer_user == own_user:
        return ""
    if peer_user in {None, UNKNOWN_USER}:
        return "the user of this connection cannot be determined, so it needs a token"
    return "this server belongs to another user, so it needs a token"


def _wrong_host_message(host: str) -> str:
    if not host:
        return "the Host header is missing; send the name or address of the server"
    return (
        f"the Host header {host[:100]!r} is not allowed; if it names this server, start it with "
        f"{PREFIX}ALLOWED_HOSTS={host_name(host)[:100]}, or allowed_hosts in {FILE}"
    )


def _wrong_origin_message(origin: str, host: str) -> str:
    return (
        f"the Origin header {origin[:100]!r} is not allowed; open the page at "
        f"http://{host[:100]}, or omit the header if the client is not a browser"
    )


def _find_repeated(headers: list[Header], names: tuple[bytes, ...]) -> str:
    """Return the first of `names` that occurs more than once in the headers, or ''."""
    received_names = [name for name, _ in headers]
    repeated = (name for name in names if received_names.count(name) > 1)
    return next(repeated, b"").decode().title()


def _is_equal(token: str, expected: str) -> bool:
    return secrets.compare_digest(token.encode(), expected.encode())


@lru_cache(maxsize=16)
def _read_host(header: bytes) -> tuple[str, str]:
    """Return a Host header in lower case, with and without its port."""
    host = header.decode("latin-1").lower()
    return host, host_name(host)


def host_name(host: str) -> str:
    """Return the name or address in a Host header, without the port."""
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.partition(":")[0]


def _is_address(name: str) -> bool:
    """Return whether a host name is a literal IPv4 or IPv6 address."""
    try:
        ip_address(name)
    except ValueError:
        return False
    return True
