"""Serves the requests of the snapshots in the process of a test."""

from __future__ import annotations

import math
from contextlib import contextmanager
from typing import TYPE_CHECKING, TypeVar

from msgspec.structs import asdict, replace

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.undo.journal import Journal
from claudebench.agents.undo.model import CallStart, UndoLimits, UndoSelection, list_discards
from claudebench.agents.undo.requests import UndoRequests

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator
    from pathlib import Path

    from claudebench.agents.undo.model import UndoPlan

Result = TypeVar("Result")
LIMITS = UndoLimits(days=7, bytes=2**30)


class LocalSnapshots:
    """Takes over the snapshots in a data directory as a new process does, and commits after each request."""

    def __init__(self, data: Path, *running: str, limits: UndoLimits = LIMITS) -> None:
        (data / "undo").mkdir(parents=True, exist_ok=True)
        self.journal = Journal(str(data / "undo"), limits)
        self.requests = UndoRequests(self.journal, limits)
        self.requests.resume(set(running))
        self.commits_each_step = False

    def run(self, request: Generator[None, None, Result]) -> Result:
        """Return the result of a request."""
        try:
            while True:
                next(request)
                if self.commits_each_step:
                    self.journal.commit()
        except StopIteration as end:
            self.journal.commit()
            return end.value  # type: ignore[no-any-return]

    def begin(self, checkout: Path, agent: str = "ada", command: str = "") -> None:
        """Begin a shell command, whose token is the name of its agent. Without `command`, all changes are its own."""
        start = CallStart(workspace="w", agent=agent, summary=command)
        if command:
            call = ToolCall("Bash", {"command": command}, cwd=str(checkout), home="/home/dev", root=str(checkout))
            effects = Guard(builtin_rules()).decide(call).effects
            assert effects
            assert effects.writes
            start = replace(start, discarded=list_discards(effects), **asdict(effects.writes))
        else:
            start = replace(start, directories=(str(checkout),), runs_git=True, written_globs=(f"{checkout}/**",))
        assert not self.run(self.requests.begin(agent, start, math.inf)).problem

    @contextmanager
    def calling(self, checkout: Path, agent: str = "ada", command: str = "") -> Iterator[None]:
        """Let a block count as a shell command."""
        self.begin(checkout, agent, command)
        yield
        self.run(self.requests.end(agent))

    def plan(self, target: str, *only: str) -> UndoPlan:
        """Return the steps of an undo."""
        return self.run(self.requests.undo(UndoSelection("w", target, only)))

    def undo(self, target: str, *only: str) -> UndoPlan:
        """Carry out an undo, which must do what its plan shows."""
        plan = self.plan(target, *only)
        done = self.run(self.requests.undo(UndoSelection("w", target, only), plan.fingerprint))
        assert done.steps == plan.steps
        return done

    def close(self) -> None:
        """Close the database without a commit, and inotify, as the end of the process does."""
        self.journal.run("SELECT 1").connection.close()
        if inotify := getattr(self.requests._scanner.watcher, "_inotify", None):
            inotify.close()
