"""Denies the tool calls of halted agents."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec import UNSET, UnsetType

from claudebench.domains.hooks.model import CallRequest  # noqa: TC001 - msgspec reads the annotations
from claudebench.domains.tasks.model import task_number
from claudebench.errors import ClaudeBenchError
from claudebench.guard.model import Decision

if TYPE_CHECKING:
    from claudebench.core.cluster.halts import Halts
    from claudebench.core.rpc.context import Context

HALTED = "halted"
"""The rule id of denied calls."""
FIRST = (
    "This call did not run, and no other call will. End your turn now, and tell the user how far you are. "
    "Continue when the user asks you to; the user ends the halt with `claudebench resume`."
)
AGAIN = (
    "This is denied call number {}. Nothing has changed, and only the user can end the halt. "
    "Write your last message now, without a tool call."
)


async def deny_halted(request: CallRequest, context: Context, halts: Halts) -> Decision | None:
    """Return the decision on a tool call if its agent is halted.

    If `claudebench worker` runs the agent, the denial is stored with its task: the program may exit as if it were done.
    If the agent goes on after the halt, its task is done in the end.
    """
    halt = halts.find(context.workspace)
    if request.worker_task:
        with suppress(ClaudeBenchError):
            await halts.note_call(context.workspace, task_number(request.worker_task), is_denied=bool(halt))
    if not halt:
        return None
    count = halts.count_denial(context.metadata.instance_id)
    return Decision("deny", f"{halt.notice}. {FIRST if count == 1 else AGAIN.format(count)}", HALTED, severity="high")


def explain_stop(halts: Halts, workspace: str) -> str | UnsetType:
    """Return what the user of a halted agent reads when the agent ends its turn."""
    halt = halts.find(workspace)
    if not halt:
        return UNSET
    return f"Halted: {halt.reason}. To go on, run `claudebench resume` in a terminal, then ask the agent to continue."
