"""Codes and cookies of browser sessions."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.base.identity import OPERATOR, OWN_AGENT, Identity
from claudebench.server.access.browser_sessions import (
    CODE_WITHIN_S,
    KEY_HEADER,
    SESSION_S,
    BrowserSession,
    BrowserSessions,
)

if TYPE_CHECKING:
    from claudebench.base.identity import Role

OWNER = 1000
OTHER = 1001


class Clock:
    """The time of a test."""

    now = 1_000_000.0

    def __call__(self) -> float:
        """Return the time."""
        return self.now


class Fixture:
    """Sessions with a clock and a key that the test can change."""

    def __init__(self) -> None:
        self.key = b"token"
        self.clock = Clock()
        self.sessions = BrowserSessions(lambda _: self.key, lambda _: True, self.clock)

    def start(self, code: str, user: int | None) -> BrowserSession:
        """Return the session of a valid code."""
        session = self.sessions.start(code, user)
        assert session
        return session


@pytest.fixture
def given() -> Fixture:
    """Sessions without a code."""
    return Fixture()


def test_a_code_expires(given: Fixture) -> None:
    """A code is refused after 60 s."""
    code = given.sessions.create_code(OWNER, OWN_AGENT)
    given.clock.now += CODE_WITHIN_S

    assert not given.sessions.start(code, OWNER)


def test_a_phone_has_more_time(given: Fixture) -> None:
    """Its code is valid for five minutes, and its session for seven days."""
    code = given.sessions.create_code(None, Identity("member", "alice", is_phone=True))
    given.clock.now += 299
    cookie = given.start(code, None).cookie
    given.clock.now += 1
    assert not given.sessions.start(code, None)

    given.clock.now += 7 * 24 * 3600 - 2
    assert given.sessions.read_identity(cookie, None)
    given.clock.now += 1
    assert not given.sessions.read_identity(cookie, None)


def test_codes_and_cookies_do_not_replace_each_other(given: Fixture) -> None:
    """A code is no cookie, a cookie is no code, and the role in a code cannot be changed."""
    code = given.sessions.create_code(OWNER, OWN_AGENT)

    assert not given.sessions.read_identity(code, OWNER)
    assert not given.sessions.start(given.start(code, OWNER).cookie, OWNER)
    assert not given.sessions.start(code.replace(".e30.", ".eyJyb2xlIjoib3BlcmF0b3IifQ."), OWNER)


def test_a_session_through_a_proxy_belongs_to_no_local_user(given: Fixture) -> None:
    """Its code and its cookie work whichever user the proxy has on the machine of each server."""
    cookie = given.start(given.sessions.create_code(None, OWN_AGENT), OTHER).cookie

    assert all(given.sessions.read_identity(cookie, user) for user in (None, OWNER, OTHER))


def test_another_local_user_can_use_neither_code_nor_cookie(given: Fixture) -> None:
    """A code or cookie that another local user has seen is refused, and stays valid for its owner."""
    code = given.sessions.create_code(OWNER, OWN_AGENT)
    assert not given.sessions.start(code, OTHER)
    cookie = given.start(code, OWNER).cookie

    assert [given.sessions.read_identity(cookie, user) for user in (OWNER, OTHER, None)] == [OWN_AGENT, None, None]


@pytest.mark.parametrize("role", ["agent", "operator"])
def test_a_session_has_the_role_of_its_token(given: Fixture, role: Role) -> None:
    """The cookie carries the role of the token that requested the code."""
    cookie = given.start(given.sessions.create_code(OWNER, Identity(role)), OWNER).cookie

    assert given.sessions.read_identity(cookie, OWNER) == Identity(role)


def test_a_cookie_without_its_key_changes_nothing_as_the_operator(given: Fixture) -> None:
    """A cookie that the server of another port received reads as the operator, and changes as an agent."""
    session = given.start(given.sessions.create_code(OWNER, OPERATOR), OWNER)
    stolen = {b"host": b"localhost:7420", b"cookie": f"claudebench-session-7420={session.cookie}".encode()}

    def roles(headers: dict[bytes, bytes]) -> list[Identity | None]:
        headers = stolen | {b"origin": b"http://localhost:7420"} | headers
        return [given.sessions.find_identity(headers, OWNER, is_read=is_read) for is_read in (True, False)]

    assert roles({}) == roles({KEY_HEADER: b"\xff"}) == [OPERATOR, OWN_AGENT]
    assert roles({KEY_HEADER: session.key.encode()}) == [OPERATOR, OPERATOR]


def test_a_session_ends(given: Fixture) -> None:
    """A session ends after 12 hours, and when a token of the server changes."""
    cookie = given.start(given.sessions.create_code(None, OWN_AGENT), None).cookie
    assert given.sessions.read_identity(cookie, None)

    given.key = b"another token"
    assert not given.sessions.read_identity(cookie, None)
    given.key = b"token"
    given.clock.now += SESSION_S
    assert not given.sessions.read_identity(cookie, None)


@pytest.mark.parametrize("forged", ["", ".", "..", "9999999999..", "9999999999.1000.00", "x.y.z", "é"])
def test_a_forged_cookie_is_invalid(given: Fixture, forged: str) -> None:
    """A cookie without a valid signature gives no access."""
    assert not given.sessions.read_identity(forged, OWNER)
