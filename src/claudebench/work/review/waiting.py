"""The open changes counted by status, as `problem.list` returns them, and the sentences about what waits for review."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.base.agent_choice import split_agent
from claudebench.errors import count_noun, join_names
from claudebench.work.review.status import ChangeStatus

if TYPE_CHECKING:
    from collections.abc import Iterable

REVIEW_COMMAND = "claudebench review --web"

RunCount = Annotated[int, Meta(ge=0, le=1_000_000_000)]


class ChangeTitle(msgspec.Struct, frozen=True):
    """A change in a list. `id` is its task's id, or its own if it has no task."""

    id: str
    title: str


class ChangeGroup(msgspec.Struct, rename="camel", frozen=True, omit_defaults=True):
    """One user's open changes with one status. `member` is '' for the server's owner, and `oldest` has up to four."""

    workspace: str
    member: str
    status: ChangeStatus
    count: int
    oldest: list[ChangeTitle]
    waits_for_review: bool = False


class MissingAgentQueue(msgspec.Struct, frozen=True):
    """One user's ready tasks that name an agent which no running worker has. `id` is the first task."""

    workspace: str
    member: str
    agent: str
    id: str
    count: int

    @property
    def command(self) -> str:
        """The command that starts a worker for them."""
        return f"claudebench work --agent {split_agent(self.agent).agent}"

    def describe(self) -> str:
        """Return a clause that names the first task and the agent."""
        tasks_need = f"{self.id} needs" if self.count == 1 else f"{self.id} and {self.count - 1} more need"
        return f"{tasks_need} {self.agent}, which no running worker has"


class RunSummary(msgspec.Struct, rename="camel", frozen=True, forbid_unknown_fields=True):
    """What a worker's run has left for its user."""

    waiting: Annotated[RunCount, Meta(description="Changes that wait for review")] = 0
    asking: Annotated[RunCount, Meta(description="Tasks that wait for an answer")] = 0
    unfinished: Annotated[RunCount, Meta(description="Tasks whose agents have done a part, or have not reported")] = 0
    failed: Annotated[RunCount, Meta(description="Tasks that failed during the run")] = 0
    pull_requests: Annotated[RunCount, Meta(description="Open pull requests")] = 0
    unopened: Annotated[RunCount, Meta(description="Finished tasks whose pull request is not opened yet")] = 0

    def describe(self, *, is_in_background: bool = False) -> str:
        """Return a text such as `2 changes wait for review and 1 task failed`, and the command to type."""
        clauses = []
        if self.waiting:
            clauses.append(describe_waiting(self.waiting))
        if self.asking:
            clauses.append(f"{count_noun(self.asking, 'task')} {'needs' if self.asking == 1 else 'need'} your answer")
        if self.unfinished:
            clauses.append(
                f"{count_noun(self.unfinished, 'task')} {'is' if self.unfinished == 1 else 'are'} unfinished"
            )
        if self.failed:
            clauses.append(f"{count_noun(self.failed, 'task')} failed")
        command = "claudebench open" if is_in_background else REVIEW_COMMAND  # such a run carries out the decisions
        next_step = f"; type: {command}" if clauses else ""
        for count, state in ((self.pull_requests, "open"), (self.unopened, "not opened yet")):
            if count:
                clauses.append(f"{count_noun(count, 'pull request')} {'is' if count == 1 else 'are'} {state}")
        return join_names(clauses) + next_step if clauses else "no change waits for review"


def count_waiting(groups: Iterable[ChangeGroup]) -> int:
    """Return the number of changes that wait for a user."""
    return sum(group.count for group in groups if group.status.traits.waits_for_review)


def waiting_by_workspace(groups: Iterable[ChangeGroup], member: str) -> dict[str, list[ChangeGroup]]:
    """Return the groups that wait for one user, in the order of `ChangeStatus`."""
    waiting = [group for group in groups if group.member == member and group.status.traits.waits_for_review]
    waiting.sort(key=lambda group: (group.workspace, list(ChangeStatus).index(group.status)))
    by_workspace: dict[str, list[ChangeGroup]] = {}
    for group in waiting:
        by_workspace.setdefault(group.workspace, []).append(group)
    return by_workspace


def describe_waiting(count: int) -> str:
    """Return a clause such as `7 changes wait for review`."""
    return f"{count_noun(count, 'change')} {'waits' if count == 1 else 'wait'} for review"
