"""What a client knows before it connects: its server, workspace, token and time limit."""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from claudebench.base.machine.membership import find_membership
from claudebench.client import address, calls
from claudebench.errors import ClaudeBenchError, TimedOut, Unavailable, from_wire

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from claudebench.base.machine.peer_user import ConnectedSocket
    from claudebench.client.connection import Response

T = TypeVar("T")
TIMEOUT_S = 30.0
OK = 200
LOOPBACK_HOSTS = ("127.0.0.1", "localhost", "::1")
DEGRADED_HEADER = b"claudebench-degraded"
TRACE_HEADER = b"claudebench-trace"
WORKSPACE_HEADER = b"claudebench-workspace"
logger = logging.getLogger("claudebench.client")


class BaseClient:
    """The base class of both clients. It holds their settings, builds requests and interprets responses."""

    def __init__(
        self,
        url: str = "",
        *,
        workspace: str | None = None,
        token: str | None = None,
        token_file: Path | str | None = None,
        instance_id: str = "",
        timeout_s: float = TIMEOUT_S,
        retries: bool = True,
        on_degraded: Callable[[int], None] | None = None,
    ) -> None:
        """Create a client without connecting.

        Args:
            url: the server. Default: `CLAUDEBENCH_URL`, else the one that this user has joined, else their own.
            workspace: '' is the server's default workspace. Default: `CLAUDEBENCH_WORKSPACE`, else the workspace of the
                repository in the working directory, else ''. If the name lacks its hash suffix, the first reply
                replaces it with the full name.
            token: '' is none. Default: the content of `token_file` or of `CLAUDEBENCH_TOKEN_FILE`, else
                `CLAUDEBENCH_TOKEN`. The client never reads the operator token by itself.
            token_file: a file that contains the token.
            instance_id: the instance in whose name all commands run.
            timeout_s: time limit of a call with all its attempts. The time that the server is asked to wait is added.
            retries: False reports each failure at once, instead of repeating the call.
            on_degraded: receives the age in seconds of a degraded result, before the call returns it. The server has
                no current result then, and returns the last one. Of a batch, it receives the greatest age. Default:
                log a warning.

        Raises:
            SettingsError: an argument or a `CLAUDEBENCH_` variable is not valid.
        """
        address.check_environment()
        self.timeout_s = timeout_s
        self._address = address.parse_url(url or os.environ.get(address.URL_VARIABLE) or address.find_own_server())
        if joined := find_membership(self._address.url):
            self._address = self._address._replace(ca_file=joined.ca_file)
        if token is None:
            token = address.find_token(token_file)
            if not token and joined:
                token = address.read_token_file(joined.agent_token_file)
        self._token = address.check_token(token)
        self._instance_id = instance_id
        self._retries = retries
        self._on_degraded = on_degraded or _log_degraded
        self._header_fields = {"Host": self._address.authority, "Content-Type": "application/json"}
        if instance_id:
            self._header_fields["ClaudeBench-Instance"] = instance_id
        self._headers = encode_headers(self._header_fields)
        self._base_path = self._address.path.encode("latin-1")
        self._health_request_line = b"GET %b/health?live" % self._base_path
        self._select_workspace(find_default_workspace() if workspace is None else workspace)
        self._was_reached = False  # whether the server has ever replied; until then, retries give up early

    @property
    def url(self) -> str:
        """The URL of the server."""
        return self._address.url

    @property
    def workspace_url(self) -> str:
        """The URL of the workspace, such as `http://127.0.0.1:7420/w/shop`."""
        return f"{self.url}/w/{self.workspace}" if self.workspace else self.url

    def _select_workspace(self, name: str) -> None:
        """Direct further requests to a workspace, or with '' to the server's default.

        A final `.` in `name` stops the server from expanding it as an abbreviation. URLs keep it; `workspace` does not.
        """
        self.workspace = address.check_workspace(name)
        self._name_in_url = name
        self._workspace_path = self._base_path + (f"/w/{name}".encode() if name else b"")
        self._rpc_request_line = b"POST %b/rpc" % self._workspace_path

    def _prepare(
        self,
        method: str,
        metadata: Mapping[str, Any] | None,
        params: Mapping[str, Any],
        timeout_s: float | None,
        idempotency_key: str | None,
    ) -> tuple[bytes, calls.Attempts]:
        """Return a call's encoded request and its retry state. A key of None is generated if needed; '' is no key."""
        if idempotency_key:
            metadata = {**(metadata or {}), "idempotencyKey": idempotency_key}
        elif idempotency_key is None and self._retries:
            metadata = calls.add_key(method, params, metadata)
        limit_s = self.timeout_s + calls.waiting_s(method, params) if timeout_s is None else timeout_s
        attempts = calls.Attempts(limit_s, is_repeatable=idempotency_key != "", retries=self._retries)
        return calls.encode_call(method, params, metadata), attempts

    def _authorize(self, connection: ConnectedSocket, response: Response) -> bytes:
        """Return the headers with the token, after checking that the server may receive it.

        `response` answers a health request that was sent on `connection` without the token. Only after a response can
        the system report which user runs the server.
        """
        if response.status != OK:
            raise self._refusal(response)
        address.check_server_user(self.url, connection)
        return b"%bAuthorization: Bearer %b\r\n" % (self._headers, self._token.encode())

    def options(self) -> dict[str, Any]:
        """Return the arguments for another client with the same settings, of either class."""
        return {
            "url": self.url,
            "workspace": self._name_in_url,
            "token": self._token,
            "instance_id": self._instance_id,
            "timeout_s": self.timeout_s,
            "retries": self._retries,
            "on_degraded": self._on_degraded,
        }

    def _read(self, response: Response, read: Callable[[bytes], T]) -> T:
        """Decode a response's body with `read`. Raise Unavailable if it does not come from a ClaudeBench server.

        This also records that the server was reached, adopts the workspace's full name if the server sent it, and calls
        `on_degraded` if the result is an outdated one from a cache.
        """
        try:
            result = read(response.body)
        except (msgspec.DecodeError, ValueError, TypeError, AttributeError, KeyError):
            # A proxy can answer instead of a server that is restarting.
            problem = "its proxy got no reply" if response.status in {502, 504} else "this is not a ClaudeBench server"
            raise self._unavailable(f"{problem} (HTTP status {response.status})", outcome="unknown") from None
        except ClaudeBenchError as error:
            self._was_reached = True
            error.trace_id = response.headers.get(TRACE_HEADER, b"").decode()
            raise
        self._was_reached = True
        if WORKSPACE_HEADER in response.headers:  # switch to the full name, since an abbreviation may become ambiguous
            self._select_workspace(response.headers[WORKSPACE_HEADER].decode("latin-1"))
        if DEGRADED_HEADER in response.headers:
            self._on_degraded(int(response.headers.get(b"age", b"0")))
        return result

    def _refusal(self, response: Response) -> ClaudeBenchError:
        """Return the error in a response. A successful response here is an event stream that has ended."""
        if response.status == OK:
            return self._unavailable("the server closed the stream")
        return self._read(response, lambda body: from_wire(msgspec.json.decode(body)))

    def _unreachable(self, error: Exception) -> ClaudeBenchError:
        """Return the error for a connection that could not be opened."""
        reason = getattr(error, "strerror", None) or error or "time-out"
        return self._unavailable(f"no server answers ({reason})")

    def _no_reply(self, error: Exception) -> ClaudeBenchError:
        """Return the error for a request without a response."""
        if isinstance(error, TimeoutError):
            return TimedOut(f"{self.url}: no reply within the time limit", outcome="unknown", reason="server")
        return self._unavailable(f"the connection was lost ({error})", outcome="unknown")

    def _unavailable(self, problem: str, outcome: Any = "not_done") -> Unavailable:
        """Return an error that states `problem` and the most likely fix."""
        fix = "start a server with: claudebench up --detach"
        if self._address.host not in LOOPBACK_HOSTS:
            fix = f"check the URL, and that a server runs on {self._address.host}"
        if self._address.is_encrypted:  # a server has no TLS of its own
            fix = "check the proxy and its servers"
        if find_membership(self.url):
            fix = "ask its operator, or leave it with: claudebench uninstall"
        if "CERTIFICATE_VERIFY_FAILED" in problem:
            fix = "for a private authority, run claudebench join with --ca-file, or set SSL_CERT_FILE"
        return Unavailable(f"{self.url}: {problem}; {fix}", outcome=outcome, reason="server")


def _log_degraded(age_s: int) -> None:
    logger.warning("the server has no current result; this one is %d s old", age_s)


def encode_headers(headers: Mapping[str, str]) -> bytes:
    """Return the lines of HTTP headers."""
    return "".join(f"{name}: {value}\r\n" for name, value in headers.items()).encode("latin-1")


def find_default_workspace(directory: Path | None = None) -> str:
    """Return the workspace that the environment names, else the workspace of `directory` or the working directory."""
    if name := os.environ.get(address.WORKSPACE_VARIABLE):
        return name
    from claudebench.base.machine.workspace import as_exact  # noqa: PLC0415 - not needed with a workspace

    name, notes = address.find_current_workspace(directory)
    for note in notes:
        logger.warning("%s", "".join(char if char.isprintable() else "?" for char in note))
    return as_exact(name)
