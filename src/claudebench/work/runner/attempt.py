"""One attempt at a task: its job, its change's record, and the services of the worker that holds it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, cast

import msgspec

from claudebench.base.identity import member_of
from claudebench.client.generated.types import InstructionProgress, NewTask, Task
from claudebench.client.records.change import ChangeRecord, change_id_of
from claudebench.work.model import RoundState, WorkerMetadata, read_metadata
from claudebench.work.progress import (
    LABELS,
    Emit,
    ProgressEvent,
    ProgressKind,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.records.change import ChangeState, CodeChange, ScreeningFinding
    from claudebench.client.worker.job import Job
    from claudebench.work.merge_queue.batches import BatchLander
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.series import Series
    from claudebench.work.model import Snapshot, TaskStage
    from claudebench.work.programs.runner import ProgramRunner
    from claudebench.work.runner.slots import AgentSlots
    from claudebench.work.worktrees.hooks.commit_hooks import CommitHooks


@dataclass(slots=True, kw_only=True)
class CodingAttempt:
    """A task that this worker holds. Its writes to the server raise `TaskInterrupted` once that is no longer so."""

    job: Job
    change: ChangeRecord
    programs: ProgramRunner
    repository: Repository
    series: Series
    lander: BatchLander
    hooks: CommitHooks
    slots: AgentSlots
    emit: Emit
    reply: str = ""  # to the reviewers of a pull request, once the revision has landed

    @property
    def request(self) -> str:
        """The task's request, as `describe_request` returns it."""
        return describe_request(self.job.task)

    @property
    def planned_parts(self) -> list[NewTask]:
        """The subtasks into which the agent wants to split the task."""
        try:
            return msgspec.convert(self.job.task.metadata.get(self._parts_key) or [], list[NewTask])
        except msgspec.ValidationError:  # the task's creator uses this key for something else
            return []

    @property
    def is_planned_in_sandbox(self) -> bool:
        """Whether a sandboxed agent wrote the parts. An agent without a sandbox must not follow its text."""
        return bool(read_metadata(self.job.task).planned_in_sandbox)

    @property
    def _parts_key(self) -> str:
        """The metadata key of the planned parts. Each member has their own, so nobody creates another's plan."""
        member = member_of(self.job.task.assigned_to or "")
        return "parts" if member == (self.job.task.member or "") else f"parts:{member}"

    def report(self, kind: ProgressKind, text: str) -> None:
        """Report an event of this attempt, such as a conflict."""
        self.emit(ProgressEvent(kind, text, self.job))

    def report_and_log(self, kind: ProgressKind, text: str) -> None:
        """Report an event, and also keep it in the task's output."""
        self.report(kind, text)
        self.job.note(f"{LABELS[kind]}: {text}")

    def show_stage(self, stage: TaskStage, agent: str = "") -> None:
        """Show what the task is doing or waiting for. `agent` is the program that works on it, if one does."""
        self.emit(ProgressEvent(ProgressKind.STAGE, job=self.job, stage=stage, agent=agent))

    async def save_parts(self, parts: list[NewTask] | None) -> None:
        """Store the planned subtasks on the server, where a later attempt finds them."""
        origin = WorkerMetadata(planned_in_sandbox=True) if self.repository.project.sandbox else WorkerMetadata()
        await self.programs.save_metadata(self.job, {self._parts_key: msgspec.to_builtins(parts), **origin.to_json()})

    async def save_metadata(self, metadata: WorkerMetadata) -> None:
        """Set keys of the task's metadata, on the server and in `job`. Other keys keep their values."""
        await self.programs.save_metadata(self.job, metadata.to_json())

    async def track_instructions(
        self, step: Literal["check", "close", "end", "start"], *, number: int, code: str | None = None
    ) -> InstructionProgress:
        """Report a step to `agent.track_instructions`, and return its reply."""
        job = self.job
        return await self.programs.server.agent.track_instructions(job.id, job.epoch, step, number=number, code=code)

    async def describe_work(self, snapshot: Snapshot, state: RoundState) -> CodeChange:
        """Return the details with which review shows work that has not landed."""
        details = await self.repository.describe_ranges([snapshot])
        details.summary = state.message
        details.set_author(state.author)
        state.remarks.add_to(details)
        return details

    def take_reply(self, state: RoundState) -> None:
        """Move the agent's reply out of a worktree's state. A worktree that is kept serves the next revision too."""
        self.reply = state.reply
        state.reply = ""

    async def reload_change(self) -> None:
        """Read the change's record again."""
        self.change = await read_change(self.programs.server, self.job)

    async def update_change(
        self,
        state: ChangeState,
        *,
        revision: int | None = None,
        repairs: int | None = None,
        depends_on: Sequence[str] | None = None,
        missing: Sequence[str] | None = None,
        reason: str | None = None,
        is_repair: bool | None = None,
        details: CodeChange | None = None,
        findings: Sequence[ScreeningFinding] | None = None,
    ) -> None:
        """Set the change's state and the given fields, on the server and in `change`."""
        if self.change.is_done:  # an earlier revision has landed meanwhile
            return
        mask = self.repository.screener.mask
        self.change = await self.programs.server.change.update(
            self.job.id,
            self.job.epoch,
            self.series.name,
            cast("Any", state),  # the server refuses the states that are not a worker's to set
            revision=revision,
            repairs=repairs,
            depends_on=depends_on,
            missing=missing,
            reason=mask(reason),
            is_repair=is_repair,
            details=mask(details),
            findings=mask(findings),
        )


async def read_change(server: AsyncCommands, job: Job) -> ChangeRecord:
    """Return the record of a task's change, or an empty one."""
    change_id = change_id_of(job.id, job.task.created_at)
    page = await server.change.list(ids=[change_id], details=True)
    return page.changes[0] if page.changes else ChangeRecord(id=change_id)


def describe_request(task: Task) -> str:
    """Return a task's text and description as one string, with which a later edit is detected."""
    return f"{task.text}\n{task.description or ''}"
