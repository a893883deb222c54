"""One attempt at a task: its job, its change's record, and the services of the worker that holds it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from claudebench.base.identity import member_of
from claudebench.client.records.change import ChangeRecord
from claudebench.work.merge_queue.changes import describe_change

if TYPE_CHECKING:
    from claudebench.client.records.change import ChangeState, CodeChange
    from claudebench.client.worker.job import Job
    from claudebench.work.merge_queue.batches import BatchLander
    from claudebench.work.merge_queue.queue import MergeQueue
    from claudebench.work.model import Snapshot, TaskStage
    from claudebench.work.programs.runner import ProgramRunner
    from claudebench.work.runner.slots import AgentSlots
    from claudebench.work.worktrees.hooks.commit_hooks import CommitHooks


class TaskReporter(Protocol):
    """The receiver of a task's progress through the merge queue."""

    def set_stage(self, job: Job, stage: TaskStage, agent: str = "") -> None:
        """Show what a task is doing or waiting for. `agent` is the program that works on it, if one does."""

    def report(self, job: Job, event: str, text: str) -> None:
        """Report an event of a task, such as a conflict."""

    def announce(self, event: str, text: str) -> None:
        """Report an event that belongs to no task."""


@dataclass(slots=True, kw_only=True)
class CodingAttempt:
    """A task that this worker holds. Its writes to the server raise `TaskInterrupted` once that is no longer so."""

    job: Job
    change: ChangeRecord
    programs: ProgramRunner
    queue: MergeQueue
    lander: BatchLander
    hooks: CommitHooks
    slots: AgentSlots
    reporter: TaskReporter
    reply: str = ""  # to the reviewers of a pull request, once the revision has landed

    @property
    def request(self) -> str:
        """The task's request, as `describe_request` returns it."""
        return describe_request(self.job.task)

    @property
    def planned_parts(self) -> list[dict[str, Any]]:
        """The subtasks into which the agent wants to split the task."""
        return self.job.task["metadata"].get(self._parts_key) or []

    @property
    def is_planned_in_sandbox(self) -> bool:
        """Whether a sandboxed agent wrote the parts. An agent without a sandbox must not follow its text."""
        return bool(self.job.task["metadata"].get("plannedInSandbox"))

    @property
    def _parts_key(self) -> str:
        """The metadata key of the planned parts. Each member has their own, so nobody creates another's plan."""
        member = member_of(self.job.task.get("assignedTo", ""))
        return "parts" if member == self.job.task.get("member", "") else f"parts:{member}"

    async def save_parts(self, parts: list[dict[str, Any]] | None) -> None:
        """Store the planned subtasks on the server, where a later attempt finds them."""
        origin = {"plannedInSandbox": True} if self.queue.project.sandbox else {}
        await self.save_metadata(**{self._parts_key: parts}, **origin)

    async def save_metadata(self, **metadata: Any) -> None:
        """Set keys of the task's metadata, on the server and in `job`. Other keys keep their values."""
        await self.programs.call("task.update", id=self.job.id, epoch=self.job.epoch, updates={"metadata": metadata})
        self.job.task["metadata"].update(metadata)

    async def track_instructions(self, step: str, **fields: Any) -> dict[str, Any]:
        """Report a step to `agent.track_instructions`, and return its reply."""
        holder = {"taskId": self.job.id, "epoch": self.job.epoch}
        return dict(await self.programs.call("agent.track_instructions", step=step, **holder, **fields))

    async def describe_work(self, snapshot: Snapshot, summary: str, author: str) -> CodeChange:
        """Return the details with which review shows work that has not landed."""
        details = await describe_change(self.queue.git, self.queue.project, [snapshot])
        details.summary = summary
        details.agent = author
        return details

    async def update_change(self, state: ChangeState, **fields: Any) -> None:
        """Set the change's state, on the server and in `change`. `fields` are further fields of `change.update`."""
        if self.change.is_done:  # an earlier revision has landed meanwhile
            return
        fields = {name: self.queue.screener.mask(value) for name, value in fields.items()}
        holder = {"taskId": self.job.id, "epoch": self.job.epoch, "series": self.queue.records.series}
        reply = await self.programs.call("change.update", state=state, **holder, **fields)
        self.change = msgspec.convert(reply, ChangeRecord)


def describe_request(task: dict[str, Any]) -> str:
    """Return a task's text and description as one string, with which a later edit is detected."""
    return f"{task['text']}\n{task.get('description', '')}"
