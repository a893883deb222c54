"""The API client that the command line uses.

It reports a failure at once, because the user can repeat the command. The exception is a rate limit, where it waits:
some commands make many calls, and a script may not check the exit status.

A command starts with an agent's rights. It uses the user's personal token (the operator's or a member's) only when it
needs to. `TerminalClient.call` and `TerminalClient._client_for_retry` make that decision.
"""

from __future__ import annotations

import getpass
import json
import os
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cached_property
from math import inf
from pathlib import Path
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, cast
from urllib.parse import quote, unquote

import click
from msgspec import Struct, ValidationError, convert, structs

from claudebench.base.machine.member_token import prove_token
from claudebench.base.machine.membership import find_membership
from claudebench.base.machine.peer_user import find_peer_user
from claudebench.base.machine.workspace import as_exact, expand_workspace, read_names, without_hash
from claudebench.cli.caller import current_user_name, current_workspace, is_run_by_agent, is_run_by_worker, require_user
from claudebench.cli.output import format_cell, print_note
from claudebench.client import client
from claudebench.client.address import check_server_user, read_token_file
from claudebench.client.base_client import TIMEOUT_S, encode_headers
from claudebench.client.calls import Attempts
from claudebench.client.events import EventStream
from claudebench.client.generated.kinds import FOR_PERSONS
from claudebench.client.typed_calls import prepare
from claudebench.errors import (
    ClaudeBenchError,
    InvalidParams,
    NotFound,
    RateLimited,
    SettingsError,
    TimedOut,
    Unauthorized,
    Unavailable,
    UnknownCommand,
    from_wire,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from claudebench.client.generated.commands import BlockingCommands

T = TypeVar("T")
Item = TypeVar("Item")
ActsAsUser = Literal["never", "if needed", "always"]
"""When a refused call is repeated with the user's personal token.

`never` is for commands that call any method by name. `always` is for commands that the guard denies to agents.
"""
SESSION_VARIABLE = "CLAUDE_CODE_SESSION_ID"
DATA_DIR_HEADER = b"claudebench-data-dir"
PROOF_HEADER = b"claudebench-token-proof"
PIDS_MAX = 8  # ancestor processes sent to the server, which finds the calling agent's session by them
AGENTS_MAX = 500
RECONNECT_S = 0.5
QUIET_S = 60.0  # failures less than this far apart count as one outage, which is reported once
START_WITHIN_S = 60.0  # for the user's own server; longer than in a hook, where the agent would time out


def connect(
    url: str,
    workspace: str | None = None,
    token_file: Path | str | None = None,
    *,
    timeout_s: float = TIMEOUT_S,
    may_create: bool = False,
    acts_as_user: ActsAsUser = "if needed",
) -> TerminalClient:
    """Return a client for the server at `url`. An empty URL means the user's own server, which is started if needed.

    Raises:
        SettingsError: the URL, the file or the token is invalid, or a variable is not written in capitals.
        NotFound: `workspace` is given and does not exist, without `may_create`.
    """
    if workspace == "":
        raise SettingsError("--workspace is empty; omit it to use the default workspace of the server")
    start_own_server(url)
    name = workspace or as_exact(current_workspace())
    client = TerminalClient(url, workspace=name, token_file=token_file, timeout_s=timeout_s, acts_as_user=acts_as_user)
    if workspace:
        client.select_workspace(as_exact(_find_full_name(client, may_create=may_create)))
    return client


def _find_full_name(client: TerminalClient, *, may_create: bool) -> str:
    """Expand the client's workspace name, which the user may have abbreviated, to the full name.

    The workspaces of the user's repositories count as existing even if the server has no data for them yet.
    """
    name = client.workspace
    local_workspaces = read_names().owners
    has_hash = without_hash(name) != name
    if name in local_workspaces or (may_create and has_hash):
        return name
    client.select_workspace("")  # the server's default workspace
    try:
        found = client.workspaces.get(name)
    except NotFound:
        name = expand_workspace(name, local_workspaces)
        if name in local_workspaces or may_create:
            return name
        raise
    except (Unavailable, TimedOut, UnknownCommand):  # the command itself may work, from a cache or on an older build
        return expand_workspace(name, local_workspaces)
    if similar := found.similar:
        print_note(f"claudebench: {name} is a workspace of its own; for the repository, use --workspace {similar[0]}")
    return found.workspace


def start_own_server(url: str) -> None:
    """Start the user's own server if `url` is empty and one has been set up. If it fails to start, print the reason."""
    if not url and not find_membership():
        from claudebench.agents.programs.server_start import ABSENT, ServerStarter, describe_problem
        from claudebench.base.settings import load

        problem = ServerStarter(load().data_dir).ensure_running(within_s=START_WITHIN_S)
        if problem not in {"", ABSENT}:
            print_note(f"the server {describe_problem(problem)}")


def find_user_token(client: TerminalClient) -> str:
    """Return the user's personal token for the client's server: their member token or the operator token.

    Returns '' if there is none, or if the user passed a token explicitly, which must not be replaced.
    Nothing that a worker runs gets the token.
    """
    if is_run_by_worker():
        return ""
    token = client.options()["token"]
    membership = find_membership(client.url)
    if membership and token in {"", read_token_file(membership.agent_token_file)}:
        return read_token_file(membership.token_file)
    return "" if token else client.find_operator_token()


def _print_age(age_s: int) -> None:
    """Warn that the server has returned a cached result, because it could not produce a current one."""
    print_note(f"the server has no current result; this one is {age_s} s old")


@dataclass(frozen=True)
class CommandReply(Generic[T]):
    """A command's result in two forms: `json` for `--json` to print, and `result` for code that reads its fields.

    `result` cannot be encoded instead: it omits default values, and the fields of a newer server.
    """

    json: Any
    result_type: type[T]

    @cached_property
    def result(self) -> T:
        """The typed result. Raises ClaudeBenchError if the reply lacks a field, as an older server's can."""
        try:
            return convert(self.json, self.result_type)
        except ValidationError as error:
            raise ClaudeBenchError(f"cannot read the server's reply ({error}); see: claudebench doctor") from None

    def items(self, select: Callable[[T], list[Item]]) -> list[CommandReply[Item]]:
        """Return each item of a list field in both forms: `reply.items(lambda page: page.tasks)`."""
        items = select(self.result)
        all_fields = structs.fields(cast("Struct", self.result))
        name = next(field.encode_name for field in all_fields if getattr(self.result, field.name) is items)
        return [CommandReply(json, type(item)) for item, json in zip(items, self.json[name], strict=True)]


class TerminalClient(client.Client):
    """A client that can change its workspace and headers, and that switches to the user's token when needed."""

    _is_following = False
    _user_client: TerminalClient | None = None
    _last_failure_s = -inf

    def __init__(self, url: str, *, acts_as_user: ActsAsUser = "if needed", **options: Any) -> None:
        """Pass `options` to `BaseClient`, by default without retries and with a note on a degraded result's age."""
        super().__init__(url, **{"workspace": "", "retries": False, "on_degraded": _print_age, **options})
        self._acts_as_user = acts_as_user

    def fetch(
        self, make_call: Callable[[BlockingCommands], T], *, idempotency_key: str | None = None
    ) -> CommandReply[T]:
        """Run a typed call and keep the server's JSON too: `client.fetch(lambda server: server.task.get("t-7"))`."""
        call = prepare(make_call)
        metadata = {} if idempotency_key is None else {"idempotencyKey": idempotency_key}
        return CommandReply(self.call(call.method, metadata, **call.params), call.result_type)

    def follow(self) -> None:
        """From now on, wait for a server that has gone away, as commands with `--follow` do."""
        self._is_following = True

    def call(self, method: str, metadata: Mapping[str, Any] | None = None, /, **params: Any) -> Any:
        """Run a command, with the user's personal token if the command is known to need it.

        `params` are the request's fields and the keyword options of `Client.call`.
        """
        # Trying an agent's rights first would leave a refused call in the audit log.
        if method in FOR_PERSONS and self._acts_as_user != "never":
            with suppress(Unavailable, TimedOut):  # the call reports this, or waits for the server
                self._find_user_client()
            if self._user_client:
                return self._user_client.call(method, metadata, **params)
        return super().call(method, metadata, **params)

    def _call_typed(self, method: str, result_type: type[T], params: dict[str, Any]) -> T:
        return CommandReply(self.call(method, **params), result_type).result

    def close(self) -> None:
        """Close the idle connections, including those that use the user's personal token."""
        super().close()
        if user_client := self._user_client:
            self._user_client = None
            user_client.close()

    def find_operator_token(self) -> str:
        """Return the operator token from the server's data directory, or '' unless it runs here as the same user.

        The server must prove that it knows the token, because a tunnel or an agent's program can name any directory.
        """
        until_s = monotonic() + self.timeout_s
        connection = self._connect(until_s)
        try:
            headers = connection.exchange(self._health_request_line, body=b"", until_s=until_s).headers
            if DATA_DIR_HEADER not in headers or find_peer_user(connection.socket) != os.geteuid():
                return ""
            token = read_token_file(Path(unquote(headers[DATA_DIR_HEADER].decode("latin-1")), "token"))
            client_port = connection.socket.getsockname()[1]
            server_port = connection.socket.getpeername()[1]
            proof = prove_token(token, client_port, server_port)
            return token if headers.get(PROOF_HEADER) == proof else ""
        except SettingsError:  # the file cannot be read
            return ""
        except OSError as error:
            raise self._no_reply(error) from None
        finally:
            connection.close()

    def is_of_another_user(self) -> bool:
        """Return whether the server belongs to another user of this machine, who must not receive a token."""
        until_s = monotonic() + self.timeout_s
        with suppress(OSError, Unavailable, TimedOut), closing(self._connect(until_s)) as connection:
            connection.exchange(self._health_request_line, body=b"", until_s=until_s)
            try:
                check_server_user(self.url, connection.socket)
            except SettingsError:
                return True
        return False

    def add_headers(self, headers: dict[str, str]) -> None:
        """Send these headers with all further requests."""
        self._forget_connections()
        self._header_fields |= headers
        self._headers = encode_headers(self._header_fields)

    def select_workspace(self, name: str) -> None:
        """Send the next requests to a workspace; '' is the default workspace of the server."""
        self._forget_connections()
        self._select_workspace(name)

    def _send(self, body: bytes, read: Callable[[bytes], T], attempts: Attempts) -> T:
        """Send a request. Retry after a rate limit, after an outage while following, or with the user's token."""
        rate_limit_attempts = Attempts(self.timeout_s)
        while True:
            try:
                return super()._send(body, read, attempts)
            except RateLimited as error:
                sleep(rate_limit_attempts.next_delay_s(error, was_reached=True))
            except (Unavailable, TimedOut) as error:
                self.pause_or_raise(error)
            except Unauthorized as error:
                left_s = attempts.until_s - monotonic()  # read now, because the user may take a while to confirm
                user_client = self._client_for_retry(error)
                if not user_client:
                    raise
                return user_client._send(body, read, Attempts(left_s, retries=False))  # noqa: SLF001 - of the same class

    def _read_stream(self, line: bytes) -> Iterator[bytes]:
        """Yield the parts of a streamed response. If it is refused, try again with the user's personal token."""
        try:
            yield from super()._read_stream(line)
        except Unauthorized as error:
            user_client = self._client_for_retry(error)
            if not user_client:
                raise
            yield from user_client._read_stream(line)  # noqa: SLF001 - of the same class

    def _client_for_retry(self, refusal: Unauthorized) -> TerminalClient | None:
        """Return a client that can repeat a refused call with the user's personal token, or None.

        A command that always needs this token is repeated silently, because the guard keeps agents from running it.
        Agents may run other commands, such as `task delete`, so the user must confirm those on a terminal.
        """
        if self._acts_as_user == "never":
            return None
        # `right`: the command is not for agents. `token`: the server wants a valid token. `person`: this particular
        # change, such as retrying a dead letter, needs a member or the operator.
        reason = refusal.data.get("reason")
        if reason == "right":
            require_user()  # the server's message would advise a worker's program to pass the user's token
        user_client = self._find_user_client()
        if not user_client:
            return None
        if self._acts_as_user == "always" or reason in {"right", "token"}:
            return user_client
        is_interactive = os.isatty(0) and os.isatty(2)  # stdin and stderr
        role = user_client.member.get_own().role if is_interactive else ""
        can_confirm = role == "operator" or (role == "member" and reason == "person")
        question = f"{format_cell(refusal.message)}\nDo it as the {role}?"
        if can_confirm and click.confirm(question, err=True):
            return user_client
        return None

    def _find_user_client(self) -> TerminalClient | None:
        """Return a cached copy of this client that sends the user's personal token, or None without such a token."""
        if self._user_client:
            return self._user_client
        if token := find_user_token(self):
            user_client = TerminalClient(**self.options() | {"token": token}, acts_as_user="never")
            user_client._is_following = self._is_following
            user_client._headers = self._headers
            self._user_client = user_client
        return self._user_client

    def pause_or_raise(self, error: Unavailable | TimedOut) -> None:
        """Pause before the next attempt, or raise the error if the client is not following or never had a reply."""
        if not (self._is_following and self._was_reached):
            raise error
        if monotonic() - self._last_failure_s > QUIET_S:
            print_note(f"waiting for the server: {error.message}")
        self._last_failure_s = monotonic()
        sleep(RECONNECT_S)

    def stream_events(self, types: Iterable[str], after: str) -> Iterator[dict[str, str]]:
        """Yield server-sent events as dictionaries of their fields, starting after a position ('' for new events only).

        Raises:
            ClaudeBenchError: the error that the server returned, or Unavailable when the stream ends.
        """
        stream = EventStream(types, after, on_gap=None)
        for part in self._read_stream(stream.begin(self._workspace_path)):
            yield from stream.split(part)

    def request_login(self, *, is_phone: bool) -> dict[str, str]:
        """Return the `loginCode` that signs a browser in once, and the `publicUrl` of the server or ''.

        The browser becomes the operator if the server runs here as the same user, or if the operator token was given.

        Raises:
            ClaudeBenchError: the token is missing or wrong, or the server cannot be reached.
        """
        until_s = monotonic() + self.timeout_s
        without_token = TerminalClient(**self.options() | {"token": ""})  # `CLAUDEBENCH_TOKEN` may be an agent's
        sender = without_token._find_user_client() or self
        line = b"POST %b/session%b" % (self._base_path, b"?phone" if is_phone else b"")
        reply: dict[str, str] = self._read(sender._exchange(line, b"{}", until_s), json.loads)  # noqa: SLF001
        if "loginCode" not in reply:
            raise from_wire(reply)
        return reply

    def _forget_connections(self) -> None:
        """Drop the idle connections and the cached user client, which would keep the old headers or workspace."""
        self.close()
        self._reset_pool()


def select_workspace_of(client: TerminalClient, agent: str) -> None:
    """Switch the client to the named agent's workspace, if exactly one session has that name."""
    sessions = client.session.list(all_workspaces=True, limit=AGENTS_MAX).sessions
    session_name = agent.partition(".")[0]  # without a subagent's suffix
    workspaces = [session.workspace for session in sessions if session.instance_id == session_name]
    if len(workspaces) == 1:  # a user's terminal sessions have the same name in every workspace
        client.select_workspace(workspaces[0])


def call_in_session(client: TerminalClient, method: str, metadata: dict[str, str], params: dict[str, Any]) -> Any:
    """Run a command as the agent session that started this process, or else in a session for the user.

    The server refuses the first attempt with the reason `session` if it finds no such agent. The client keeps the
    session's headers for its later calls.
    """
    client.add_headers(_agent_headers())
    try:
        return client.call(method, metadata, **params)
    except InvalidParams as error:
        if error.data.get("reason") != "session":
            raise
    client.add_headers(_user_headers(client.workspace))
    return client.call(method, metadata, **params)


def call_as_author(client: TerminalClient, method: str, metadata: dict[str, str], params: dict[str, Any]) -> Any:
    """Send a comment or a message. If the user has typed it, their personal token makes it an instruction."""
    # A server on this machine recognises agents by itself.
    is_remote_agent = find_membership(client.url) is not None and is_run_by_agent()
    if os.environ.get(SESSION_VARIABLE) or is_remote_agent or is_run_by_worker():
        return call_in_session(client, method, metadata, params | {"relayed": True})
    user_client = client._find_user_client()  # noqa: SLF001 - of this module
    return call_in_session(user_client or client, method, metadata, params)


def _agent_headers() -> dict[str, str]:
    """Return the headers by which the server finds the agent session that started this process."""
    import psutil

    ancestors = psutil.Process().parents()[:PIDS_MAX]
    headers = {
        "Claudebench-Pids": " ".join(str(process.pid) for process in ancestors),
        "Claudebench-Cwd": _quoted_cwd(),
    }
    if session := os.environ.get(SESSION_VARIABLE):
        headers |= {"Claudebench-Session": quote(session), "Claudebench-Agent": "claude-code"}
    return headers


def _user_headers(workspace: str) -> dict[str, str]:
    """Return the headers that identify the user's terminal session. The user has one for each workspace."""
    return {
        "Claudebench-Session": quote(f"{getpass.getuser()}@{os.uname().nodename} {workspace}".rstrip()),
        "Claudebench-Agent": current_user_name(),
        "Claudebench-Pids": "",
    }


def _quoted_cwd() -> str:
    try:
        return quote(str(Path.cwd()))
    except FileNotFoundError:  # the working directory was deleted
        return ""
