"""A child has a copy of each socket of its parent until it starts its program. That never hides the parent."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from contextlib import closing
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

from claudebench.server.access import agent_barrier

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")


class CopiedSocket(NamedTuple):
    """Both ends of a connection in this process, and a child that also holds the client's end."""

    client: socket.socket
    accepted: socket.socket
    child: subprocess.Popen[bytes]

    def end_child_after(self, step: Callable[..., Any], has_found: Callable[[Any], bool]) -> Callable[..., Any]:
        """Wrap a step of a search, so that the child ends as soon as the step has found it."""

        def run(*arguments: Any) -> Any:
            result = step(*arguments)
            if has_found(result):
                self.child.kill()
                self.child.wait()
            return result

        return run


@pytest.fixture
def copied() -> Iterator[CopiedSocket]:
    """A connection whose child is searched first, because it has the higher id, unless the ids have just wrapped."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        closing(listener.accept()[0]) as accepted,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[client.fileno()]) as child,
    ):
        yield CopiedSocket(client, accepted, child)


def test_a_person_is_not_taken_for_an_agent(copied: CopiedSocket, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client's process is identified, although a child with a copy ends during the search."""
    step = copied.end_child_after(vars(agent_barrier)["find_peer_process"], bool)
    monkeypatch.setattr(agent_barrier, "find_peer_process", step)

    assert agent_barrier._read_peer_ancestors(copied.accepted)[0].pid == os.getpid()
