"""Tells a task's agent about a refusal or a reached limit, and keeps it on the task for the user."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.client.typed_calls import with_timeout
from claudebench.errors import ClaudeBenchError
from claudebench.work.model import fit
from claudebench.work.programs.sandbox.network.refusals import RefusalCause

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.job import Job
    from claudebench.work.programs.sandbox.limits import ReachedLimit
    from claudebench.work.programs.sandbox.network.refusals import NetworkRefusal

AUTHOR = "sandbox"
REPLY_WITHIN_S = 5
COMMENT_BYTES_MAX = 4_000
ASK_THE_USER = "Do not work around it. If the task needs it, end with a question, because only the user can allow it."
OWN_SERVER = "A server that you start yourself can use that port."


class SandboxNotices:
    """The notices of one run. They are dropped if the server is away, because the worker also prints each refusal."""

    def __init__(self, client: AsyncClient, job: Job) -> None:
        self._server = with_timeout(client, REPLY_WITHIN_S)
        self._job = job

    async def tell_agent(self, refusal: NetworkRefusal) -> None:
        """Send a message that the agent reads with the result of its tool call."""
        sentences = [f"T{refusal.statement[1:]}."]
        if refusal.cause is RefusalCause.MACHINE_PORT:
            sentences.append(OWN_SERVER)
        if refusal.can_be_allowed:
            sentences.append(ASK_THE_USER)
        await self._send(" ".join(sentences))

    async def tell_agent_of_limit(self, reached: ReachedLimit) -> None:
        """Do the same for a limit."""
        clause = str(reached)
        await self._send(f"{clause[0].upper()}{clause[1:]}.")

    async def _send(self, text: str) -> None:
        with suppress(ClaudeBenchError):
            report = await self._server.agent.get_report(self._job.id, within_ms=0)
            if report.instance_id:
                await self._server.session.send_message(report.instance_id, text, instance_id=AUTHOR, relayed=True)

    async def record(self, refusals: Sequence[NetworkRefusal | ReachedLimit]) -> None:
        """After a run, add one comment with the refusals and limits that the task's comments lack."""
        if not refusals:
            return
        with suppress(ClaudeBenchError):
            task = await self._server.task.get(self._job.id)
            known = {line for comment in task.comments or () for line in comment.text.splitlines()}
            if lines := [str(refusal) for refusal in refusals if str(refusal) not in known]:
                text = fit(self._job.mask("\n".join(lines)), COMMENT_BYTES_MAX)
                await self._server.task.comment(self._job.id, text, instance_id=AUTHOR, relayed=True)
