"""The user at the other end of a loopback connection."""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pytest
from tests.support import other_user

from claudebench.base.machine import peer_user
from claudebench.base.machine.peer_user import UNKNOWN_USER, find_peer_user

if TYPE_CHECKING:
    from collections.abc import Iterator

FAMILIES = {"127.0.0.1": socket.AF_INET, "::1": socket.AF_INET6, "::ffff:127.0.0.1": socket.AF_INET6}


@pytest.fixture(params=["sock_diag", "proc", "psutil"])
def source(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Each way to find the owner of a socket."""
    if request.param == "proc":
        monkeypatch.setattr(peer_user, "_open_netlink", _raise_os_error)
    if request.param == "psutil":
        monkeypatch.delattr(socket, "AF_NETLINK")
    return str(request.param)


def _raise_os_error() -> None:
    raise OSError("no netlink")


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    """A socket that accepts IPv4 and IPv6."""
    with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as opened:
        yield opened


@pytest.mark.usefixtures("source")
@pytest.mark.parametrize("address", FAMILIES)
def test_own_connections_are_recognised(listener: socket.socket, address: str) -> None:
    """Both ends of a connection find the user who opened the other end, with IPv4, IPv6 and mapped addresses."""
    with socket.socket(FAMILIES[address]) as client:
        client.connect((address, listener.getsockname()[1]))
        with closing(listener.accept()[0]) as accepted:
            assert (find_peer_user(accepted), find_peer_user(client)) == (os.geteuid(), os.geteuid())


@other_user.needs_root
@pytest.mark.usefixtures("source")
@pytest.mark.parametrize("source", ["sock_diag", "proc"], indirect=True)
@pytest.mark.parametrize("address", FAMILIES)
def test_connections_of_others_are_recognised(listener: socket.socket, address: str) -> None:
    """The other end of a connection that another user opened belongs to that user."""
    with other_user.open_socket(FAMILIES[address]) as client:
        client.connect((address, listener.getsockname()[1]))
        with closing(listener.accept()[0]) as accepted:
            assert find_peer_user(accepted) == other_user.USER


@pytest.mark.usefixtures("source")
@pytest.mark.parametrize("reset", [False, True], ids=["closed", "reset"])
def test_a_closed_connection_belongs_to_nobody(listener: socket.socket, reset: bool) -> None:  # noqa: FBT001
    """When the client has closed its end, its user is unknown, although kernels report root for such a socket."""
    client = socket.create_connection(("127.0.0.1", listener.getsockname()[1]))
    with closing(listener.accept()[0]) as accepted:
        if reset:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        client.close()
        assert find_peer_user(accepted) == UNKNOWN_USER


def test_the_next_user_of_a_port_is_not_mistaken_for_the_former_one(listener: socket.socket) -> None:
    """A connection that was reset does not belong to the user who then connects from the same port."""
    own_address = "127.0.0.7"  # other processes cannot take its ports between the two connections
    with ExitStack() as opened:
        first = socket.create_connection(("127.0.0.1", listener.getsockname()[1]), source_address=(own_address, 0))
        port = first.getsockname()[1]
        stale = opened.enter_context(listener.accept()[0])
        names = stale.getpeername(), stale.getsockname()
        first.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        first.close()
        second = opened.enter_context(socket.socket())
        second.bind((own_address, port))
        second.connect(("127.0.0.1", listener.getsockname()[1]))

        assert find_peer_user(RememberedSocket(stale, *names)) == UNKNOWN_USER


class RememberedSocket:
    """A socket that returns the addresses it had when it was accepted, like that of uvloop."""

    def __init__(self, opened: socket.socket, peer: tuple[str, int], own: tuple[str, int]) -> None:
        self.getsockopt = opened.getsockopt
        self._peer = peer
        self._own = own

    def getpeername(self) -> tuple[str, int]:
        """Return the address of the client."""
        return self._peer

    def getsockname(self) -> tuple[str, int]:
        """Return the own address."""
        return self._own
