"""The client of the command line.

It reports each failure at once, since a person can repeat the command. Only for a used-up rate limit it waits: some
commands make many calls, and a script may not look at the exit status.

A command runs with the rights of an agent. It gets the token of the person only if it needs that, and only here:
see `TerminalClient.call` and `_repeats_as_person`.
"""

from __future__ import annotations

import getpass
import json
import os
from contextlib import closing, suppress
from math import inf
from pathlib import Path
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any, Literal, TypeVar
from urllib.parse import quote, unquote

import click

from claudebench.cli.caller import current_workspace, person_name
from claudebench.cli.output import format_cell, print_note
from claudebench.client import client
from claudebench.client.address import check_server_user, read_token_file
from claudebench.client.base_client import TIMEOUT_S, encode_headers
from claudebench.client.calls import Attempts
from claudebench.client.events import EventStream
from claudebench.client.generated.kinds import FOR_PERSONS
from claudebench.errors import (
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
from claudebench.machine.member_token import prove_token
from claudebench.machine.membership import find_membership
from claudebench.machine.peer_user import find_peer_user
from claudebench.machine.workspace import as_exact, expand_workspace, read_names, without_hash

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

T = TypeVar("T")
SESSION_VARIABLE = "CLAUDE_CODE_SESSION_ID"
DATA_DIR_HEADER = b"claudebench-data-dir"
PROOF_HEADER = b"claudebench-token-proof"
PIDS_MAX = 8
AGENTS_MAX = 500
RECONNECT_S = 0.5
QUIET_S = 60.0
START_WITHIN_S = 60.0  # of the own server; unlike a hook, a command has no agent that gives up


def connect(
    url: str,
    workspace: str | None = None,
    token_file: Path | str | None = None,
    *,
    timeout_s: float = TIMEOUT_S,
    may_create: bool = False,
) -> TerminalClient:
    """Return a client of the server at `url`, or of this user's own server if it is empty; that is started.

    Raises:
        SettingsError: the URL, the file or the token is invalid, or a variable is not written in capitals.
        NotFound: `workspace` is given and does not exist, without `may_create`.
    """
    if workspace == "":
        raise SettingsError("--workspace is empty; omit it to use the default workspace of the server")
    start_own_server(url)
    name = workspace or as_exact(current_workspace())
    client = TerminalClient(url, workspace=name, token_file=token_file, timeout_s=timeout_s)
    if workspace:
        client.select_workspace(as_exact(_find_full_name(client, may_create=may_create)))
    return client


def _find_full_name(client: TerminalClient, *, may_create: bool) -> str:
    """Return the workspace that a person means. Those of the user's repositories exist before their first change."""
    name = client.workspace
    own = read_names().owners
    if name in own or (may_create and without_hash(name) != name):
        return name
    client.select_workspace("")
    try:
        found = client.call("workspace.get", name=name)
    except NotFound:
        if (name := expand_workspace(name, own)) in own or may_create:
            return name
        raise
    except (Unavailable, TimedOut, UnknownCommand):  # the command itself may work, from a cache or on an older build
        return expand_workspace(name, own)
    for other in found["similar"][:1]:
        print_note(f"claudebench: {name} is a workspace of its own; for the repository, use --workspace {other}")
    return str(found["workspace"])


def start_own_server(url: str) -> None:
    """Start this user's own server if `url` is empty and the user has set one up. Print why that fails."""
    if not url and not find_membership():
        from claudebench.agents.programs.server_start import ABSENT, ServerStarter
        from claudebench.settings import load

        if (problem := ServerStarter(load().data_dir).ensure_running(within_s=START_WITHIN_S)) not in {"", ABSENT}:
            print_note(f"the server {problem}")


def find_person_token(client: TerminalClient) -> str:
    """Return the token of the person for the server of a client, or ''. A token that was given is never replaced."""
    token = client.options()["token"]
    if (joined := find_membership(client.url)) and token in {"", read_token_file(joined.agent_token_file)}:
        return read_token_file(joined.token_file)
    return "" if token else client.find_operator_token()


def _print_age(age_s: int) -> None:
    print_note(f"the server has no current result; this one is {age_s} s old")


class TerminalClient(client.Client):
    """A client that can change its workspace and headers. While it `is_following`, calls outlast a server's restart."""

    is_following = False
    acts_as_person: Literal["never", "if needed", "always"] = "if needed"
    """`never` is for commands that take the name of a method, `always` for those that the guard denies as a whole."""
    _person: TerminalClient | None = None
    _failed_s = -inf

    def __init__(self, url: str, **options: Any) -> None:
        super().__init__(url, **{"workspace": "", "retries": False, "on_degraded": _print_age, **options})

    def call(self, method: str, metadata: Mapping[str, Any] | None = None, /, **params: Any) -> Any:
        """Run a command. One for persons gets that token at once, or the audit would show a refused agent first."""
        if method in FOR_PERSONS and self.acts_as_person != "never":
            with suppress(Unavailable, TimedOut):  # the call reports this, or waits for the server
                self._find_person()
            if self._person:
                return self._person.call(method, metadata, **params)
        return super().call(method, metadata, **params)

    def close(self) -> None:
        """Close the idle connections, also those that carry the token of the person."""
        super().close()
        if person := self._person:
            self._person = None
            person.close()

    def find_operator_token(self) -> str:
        """Return the token in the data directory of the server, or '' unless it runs here as the same user.

        The server must prove that it has the token, because a tunnel or a program of an agent can name any directory.
        """
        until_s = monotonic() + self.timeout_s
        connection = self._connect(until_s)
        try:
            headers = connection.exchange(self._live_line, b"", until_s).headers
            if DATA_DIR_HEADER not in headers or find_peer_user(connection.socket) != os.geteuid():
                return ""
            token = read_token_file(Path(unquote(headers[DATA_DIR_HEADER].decode("latin-1")), "token"))
            proof = prove_token(token, connection.socket.getsockname()[1], connection.socket.getpeername()[1])
            return token if headers.get(PROOF_HEADER) == proof else ""
        except SettingsError:  # the file cannot be read
            return ""
        except OSError as error:
            raise self._no_reply(error) from None
        finally:
            connection.close()

    def is_of_another_user(self) -> bool:
        """Whether the server belongs to a user of this machine who would not get a token."""
        until_s = monotonic() + self.timeout_s
        with suppress(OSError, Unavailable, TimedOut), closing(self._connect(until_s)) as connection:
            connection.exchange(self._live_line, b"", until_s)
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
        waiting = Attempts(self.timeout_s)
        while True:
            try:
                return super()._send(body, read, attempts)
            except RateLimited as error:
                sleep(waiting.next_delay_s(error, was_reached=True))
            except (Unavailable, TimedOut) as error:
                self.pause_or_raise(error)
            except Unauthorized as error:
                left_s = attempts.until_s - monotonic()  # the person may take a while to confirm
                if not (person := self._repeats_as_person(error)):
                    raise
                return person._send(body, read, Attempts(left_s, retries=False))  # noqa: SLF001 - of the same class

    def _read_stream(self, line: bytes) -> Iterator[bytes]:
        try:
            yield from super()._read_stream(line)
        except Unauthorized as error:
            if not (person := self._repeats_as_person(error)):
                raise
            yield from person._read_stream(line)  # noqa: SLF001 - of the same class

    def _repeats_as_person(self, refusal: Unauthorized) -> TerminalClient | None:
        """Return the client that repeats a refused call, or None.

        The guard denies agents the commands that need a person. Agents may run the others, such as `task delete`, so
        the person must confirm those on a terminal.
        """
        if self.acts_as_person == "never" or not (person := self._find_person()):
            return None
        if self.acts_as_person == "always" or refusal.data.get("reason") in {"right", "token"}:
            return person
        role = person.call("member.get_own")["role"] if os.isatty(0) and os.isatty(2) else ""
        can_confirm = role == "operator" or (role == "member" and refusal.data.get("reason") == "person")
        question = f"{format_cell(refusal.message)}\nDo it as the {role}?"
        return person if can_confirm and click.confirm(question, err=True) else None

    def _find_person(self) -> TerminalClient | None:
        if not self._person and (token := find_person_token(self)):
            person = TerminalClient(**self.options() | {"token": token})
            person.acts_as_person, person.is_following, person._headers = "never", self.is_following, self._headers
            self._person = person
        return self._person

    def pause_or_raise(self, error: Unavailable | TimedOut) -> None:
        """Pause before the next attempt, or raise the error if the client is not following or never had a reply."""
        if not (self.is_following and self._was_reached):
            raise error
        if monotonic() - self._failed_s > QUIET_S:
            print_note(f"waiting for the server: {error.message}")
        self._failed_s = monotonic()
        sleep(RECONNECT_S)

    def stream_events(self, types: Iterable[str], after: str) -> Iterator[dict[str, str]]:
        """Yield server-sent events as dictionaries of their fields, starting after a position ('' for new events only).

        Raises:
            ClaudeBenchError: the error that the server returned, or Unavailable when the stream ends.
        """
        stream = EventStream(types, after, on_gap=None)
        for part in self._read_stream(stream.begin(self._root)):
            yield from stream.split(part)

    def request_login(self, *, is_phone: bool) -> dict[str, str]:
        """Return the `loginCode` that signs a browser in once, and the `publicUrl` of the server or ''.

        The browser becomes the operator if the server runs here as the same user, or if the operator token was given.

        Raises:
            ClaudeBenchError: the token is missing or wrong, or the server cannot be reached.
        """
        until_s = monotonic() + self.timeout_s
        own = TerminalClient(**self.options() | {"token": ""})  # `CLAUDEBENCH_TOKEN` can be the token of an agent
        sender = own._find_person() or self
        line = b"POST %b/session%b" % (self._base, b"?phone" if is_phone else b"")
        reply: dict[str, str] = self._read(sender._exchange(line, b"{}", until_s), json.loads)  # noqa: SLF001
        if "loginCode" not in reply:
            raise from_wire(reply)
        return reply

    def _forget_connections(self) -> None:
        self.close()
        self._begin_process()


def select_workspace_of(client: TerminalClient, agent: str) -> None:
    """Send the next requests to the workspace of an agent session, if a list of agents shows it."""
    sessions = client.call("session.list", allWorkspaces=True, limit=AGENTS_MAX)["sessions"]
    names = [each["workspace"] for each in sessions if each["instanceId"] == agent.partition(".")[0]]
    if len(names) == 1:  # a person has the same name in each
        client.select_workspace(names[0])


def call_in_session(client: TerminalClient, method: str, metadata: dict[str, str], params: dict[str, Any]) -> Any:
    """Run a command for the agent session around this process. Without one, the person gets a session of their own."""
    client.add_headers(_agent_headers())
    try:
        return client.call(method, metadata, **params)
    except InvalidParams as error:
        if error.data.get("reason") != "session":
            raise
    client.add_headers(_person_headers(client.workspace))
    return client.call(method, metadata, **params)


def _agent_headers() -> dict[str, str]:
    import psutil

    ancestors = psutil.Process().parents()[:PIDS_MAX]
    headers = {"Claudebench-Pids": " ".join(str(each.pid) for each in ancestors), "Claudebench-Cwd": _directory()}
    if session := os.environ.get(SESSION_VARIABLE):
        headers |= {"Claudebench-Session": quote(session), "Claudebench-Agent": "claude-code"}
    return headers


def _person_headers(workspace: str) -> dict[str, str]:
    # A session belongs to one workspace, but a person works in several.
    return {
        "Claudebench-Session": quote(f"{getpass.getuser()}@{os.uname().nodename} {workspace}".rstrip()),
        "Claudebench-Agent": person_name(),
        "Claudebench-Pids": "",
    }


def _directory() -> str:
    try:
        return quote(str(Path.cwd()))
    except FileNotFoundError:  # the working directory was deleted
        return ""
