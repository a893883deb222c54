"""Wakes an idle session when a file that it was denied is free, or a task is ready on the list that it works through.

A turn costs money, so the script returns each reason for waking only once. Several reasons have no event, such as the
end of a halt or of a delay. A waiting call therefore also reads the store once a second, or once a minute while the
server is idle.
"""

from __future__ import annotations

from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.agents.domains.hooks.model import HookRequest
from claudebench.core.cluster.halts import Halts
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.envelope import MetadataText  # noqa: TC001 - msgspec reads the annotation
from claudebench.core.rpc.event_waits import AwaitedState, EventWaits
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

WAKE = LuaScript(__package__, "wake", is_confirmed=False, is_routine=True)
CHECK_EVERY_S = 1.0
RELEASES = compile_filter(frozenset({"path.released"}))


class Idle(HookRequest):
    prompt_id: Annotated[MetadataText, Meta(description="Id of the prompt whose turn has ended")]
    wait_ms: Annotated[int, Meta(ge=0, le=3_600_000, description="How long the call waits")] = 0
    is_waiting: Annotated[bool, Meta(description="Whether a former call has returned `waiting`")] = False


class WakeState(msgspec.Struct):
    """The state of an idle session.

    `woken`: it should continue, and `reason` is the text for its model. `waiting`: it may be woken later. `over`: it
    waits for nothing. `unknown`: the turn is not the last one that has ended.
    """

    state: Literal["woken", "waiting", "over", "unknown"]
    reason: str


class SessionWoken(EventPayload):
    """The wake-up of an idle session. `reason` is the text that the model reads."""

    reason: str


@dataclass(frozen=True, slots=True)
class WakeStore:
    """Checks in the store whether an idle session should be woken."""

    connection: Connection

    async def check(self, origin: Origin, prompt_id: str, *, is_halted: bool) -> WakeState:
        """Return the state of the session that is the actor. Only one call after a turn returns `woken`."""
        _, state, reason = await self.connection.change(WAKE, origin, prompt_id, int(is_halted))
        return WakeState(state.decode(), msgspec.json.decode(reason))


@handler("hook.idle", right="work", transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def idle(request: Idle, context: Context, store: WakeStore, halts: Halts, waits: EventWaits) -> WakeState:
    """Wait for a reason to wake a session. The first call after a turn returns as soon as `hook.stop` has arrived."""
    origin = context.origin(request.instance_id or "")
    # A long poll, made after a session's turn ends. The first call assumes `unknown`: `hook.stop` has not yet recorded
    # the turn's end. After the answer `waiting`, the caller asks again with `is_waiting`, to wait for the next state.
    known_state = "waiting" if request.is_waiting else "unknown"
    latest = WakeState("over", reason="")
    next_read_s = 0.0

    async def read() -> WakeState:
        """Read the wake state. An idle server repeats the last result until its idle pause has passed."""
        nonlocal latest, next_read_s
        server = store.connection.idle
        if monotonic() >= next_read_s or not server.is_idle or server.has_routine_writes:
            halt = halts.find(context.workspace, context.identity.member)
            is_halted = bool(halt or (await halts.check_budgets(context.commands)).reached)
            latest = await store.check(origin, request.prompt_id, is_halted=is_halted)
            next_read_s = monotonic() + server.pause_s
        return latest

    # Wait until the state differs from the one that the caller already knows. Check it whenever a file lease is
    # released, and every CHECK_EVERY_S.
    awaited = AwaitedState(
        subject="",
        types=RELEASES,
        read=read,
        is_final=lambda wake: wake.state != known_state,
        changes_in_s=lambda _: CHECK_EVERY_S,
        name="work",
    )
    return await waits.wait(context, awaited, request.wait_ms / 1000)


COMMANDS = (idle,)
SCRIPTS = (WAKE,)
EVENTS = (EventType("session.woken", "an idle session was woken", SessionWoken),)
EXAMPLES = {
    "hook.idle": CommandDocs(
        (Example("a session that waits for nothing", {"promptId": "1"}, {"state": "over", "reason": ""}),)
    )
}
