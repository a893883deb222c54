"""What the sandboxes of one process did not reach, and the sentences about it."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Coroutine
from contextlib import contextmanager
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.programs.sandbox.network.destinations import Destination

ENTRIES_MAX = 200  # a hostile program can try any number of names
ALLOW_COMMAND = "claudebench sandbox allow"


class RefusalCause(Enum):
    """Why a sandbox did not reach a destination."""

    NOT_LISTED = auto()
    PRIVATE = auto()
    MACHINE_PORT = auto()
    CLOSED = auto()
    PROXY = auto()


EXPLANATIONS = {
    RefusalCause.NOT_LISTED: "it is not a listed host",
    RefusalCause.PRIVATE: "it has a private address",
    RefusalCause.MACHINE_PORT: "that service runs outside",
    RefusalCause.CLOSED: "a program could leave the sandbox through it",
    RefusalCause.PROXY: "the proxy has failed",
}


class NetworkRefusal(NamedTuple):
    """A destination that a sandbox did not reach. `detail` is the error of a proxy."""

    destination: Destination
    cause: RefusalCause
    detail: str = ""

    @property
    def entry(self) -> str:
        """The entry of `sandbox_hosts` that names the destination."""
        return str(self.destination)

    @property
    def can_be_allowed(self) -> bool:
        """Whether the entry would open the destination."""
        return self.cause not in {RefusalCause.CLOSED, RefusalCause.PROXY}

    @property
    def statement(self) -> str:
        """What has happened, as a clause."""
        explanation = ": ".join(filter(None, (EXPLANATIONS[self.cause], self.detail)))
        return f"the sandbox refused {self.entry} ({explanation})"

    def __str__(self) -> str:
        """Return the statement, and the command with which the user allows the destination."""
        if not self.can_be_allowed:
            return self.statement
        # A check that reaches the user's copy of the project tests that copy.
        caution = ", unless it is your development server" if self.cause is RefusalCause.MACHINE_PORT else ""
        return f"{self.statement} · to allow it{caution}: {ALLOW_COMMAND} {shlex.quote(self.entry)}"


RefusalNotice = Callable[[NetworkRefusal], Coroutine[object, object, None]]
"""Tells a running program about a refusal."""


class NetworkLog:
    """What the sandboxes of a repository's worktrees have contacted since this object was created.

    Attributes:
        reached: the entries that were reached only because the network is public, in that order.
        refused: the first refusal for each entry. Each of the two has at most `ENTRIES_MAX` entries.
    """

    def __init__(self) -> None:
        self.reached: list[str] = []
        self.refused: dict[str, NetworkRefusal] = {}
        self._listeners: list[Callable[[str, NetworkRefusal], None]] = []

    @contextmanager
    def reporting(self, listener: Callable[[str, NetworkRefusal], None]) -> Iterator[None]:
        """During the block, pass the first refusal of each entry to a listener, with the name of its worktree."""
        self._listeners.append(listener)
        try:
            yield
        finally:
            self._listeners.remove(listener)

    def add_reached(self, destination: Destination) -> None:
        """Record a connection that the allowlist would have refused."""
        if str(destination) not in self.reached and len(self.reached) < ENTRIES_MAX:
            self.reached.append(str(destination))

    def add_refusal(self, worktree_name: str, refusal: NetworkRefusal) -> None:
        """Record a refusal, and report it if it is new."""
        if refusal.entry not in self.refused and len(self.refused) < ENTRIES_MAX:
            self.refused[refusal.entry] = refusal
            for listener in self._listeners:
                listener(worktree_name, refusal)
