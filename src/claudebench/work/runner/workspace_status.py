"""Polls the server for what a worker's screen shows beside its own tasks: the backlog and the guard's questions."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Protocol

import msgspec

from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.types import Question
    from claudebench.client.worker.task_loop import TaskLoop

POLL_S = 1.0


class GuardQuestion(msgspec.Struct, frozen=True):
    """A tool call that waits for approval. `member` is the user whose agent asks, or '' for the server's owner."""

    id: str
    instance_id: str
    call: str
    age_ms: int
    member: str = ""

    @property
    def asker(self) -> str:
        """The name of the agent that waits."""
        return self.instance_id or "an agent"


class StatusReporter(Protocol):
    """The receiver of a workspace's status. The backlog is read only if it `has_screen`."""

    has_screen: bool

    def set_backlog(self, pending: int) -> None:
        """Show the number of tasks that no worker has claimed."""

    def set_questions(self, questions: Sequence[GuardQuestion]) -> None:
        """Show the open questions, oldest first."""


@asynccontextmanager
async def follow_workspace(loop: TaskLoop, client: AsyncClient, reporter: StatusReporter) -> AsyncIterator[None]:
    """Keep the reporter up to date during the block."""
    polling = asyncio.create_task(_poll(loop, client, reporter))
    try:
        yield
    finally:
        polling.cancel()


async def _poll(loop: TaskLoop, client: AsyncClient, reporter: StatusReporter) -> None:
    while True:
        await asyncio.sleep(POLL_S)
        with suppress(ClaudeBenchError):  # the task loop reports an unreachable server
            questions = (await client.approval.list()).questions if loop.running else []
            reporter.set_questions([_shorten(question) for question in questions])
            if reporter.has_screen:
                reporter.set_backlog((await client.task.backlog()).pending)


def _shorten(question: Question) -> GuardQuestion:
    return GuardQuestion(question.id, question.instance_id, question.call, question.age_ms, question.member or "")
