"""Handlers of `pattern.*`: the strategies of components, switchovers, and the shares of the commands."""

from __future__ import annotations

import asyncio
from collections import Counter
from time import monotonic
from typing import TYPE_CHECKING

import msgspec
from msgspec import UNSET

from claudebench.core.domains.system import model
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.empty_request import EmptyRequest
from claudebench.core.rpc.openrpc import ApiDescription
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import NotFound, Stale, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.core.log.event import Event
    from claudebench.core.patterns.state import ComponentSnapshot, Participant

EVENT_PREFIX = "pattern.switch."
PATTERN_LETTERS = {Pattern.CENTRALIZED: "A", Pattern.DISTRIBUTED: "B", Pattern.HYBRID: "C"}
CLAIMED_SHARES: Mapping[str, tuple[float, str]] = {
    Pattern.CENTRALIZED: (0.52, ""),
    Pattern.DISTRIBUTED: (0.19, ""),
    Pattern.HYBRID: (0.29, ""),
    Consistency.LINEARIZABLE: (0.60, "strong"),
    Consistency.DERIVED: (0.25, "eventual"),
    Consistency.AGREED: (0.15, "consensus"),
}
"""The share of each label in the assessment of the 2025 system, and its name there if it differs."""


class SwitchoverEvent(EventPayload):
    """The strategies before and after the switchover. `epoch` is the new epoch, `reason` explains a rollback."""

    component: str
    from_: str = msgspec.field(name="from")
    to: str
    epoch: int
    reason: str | msgspec.UnsetType = UNSET


EVENTS = (
    EventType(
        "pattern.switch.started", "a switchover began; the participants stop the current strategy", SwitchoverEvent
    ),
    EventType("pattern.switch.switched", "all participants have stopped; they start the new strategy", SwitchoverEvent),
    EventType(
        "pattern.switch.completed", "all participants run the new strategy and have verified it", SwitchoverEvent
    ),
    EventType(
        "pattern.switch.rolling_back", "the new strategy failed or took too long; it is stopped", SwitchoverEvent
    ),
    EventType("pattern.switch.rolled_back", "the previous strategy is in force again", SwitchoverEvent),
)
_decode_switchover = msgspec.json.Decoder(SwitchoverEvent).decode


@handler("pattern.get", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def show(request: model.PatternShow, context: Context, components: ComponentStore) -> model.ComponentStatuses:
    """Return the strategy of each component, the progress of its switchover, and the state of each server process."""
    names = [_check_component(request.component, components)] if request.component else list(components.defaults)
    snapshots = await asyncio.gather(*(components.show(context.workspace, name) for name in names))
    return model.ComponentStatuses(list(map(_component_status, names, snapshots)))


def _check_component(name: str, components: ComponentStore) -> str:
    if name not in components.defaults:
        raise NotFound(
            f"there is no component {name!r}; use one of: {', '.join(components.defaults)}",
            nearest=nearest(name, components.defaults),
        )
    return name


def _component_status(name: str, snapshot: ComponentSnapshot) -> model.ComponentStatus:
    """Convert a component's stored state for a reply. A leader whose lease has expired is left out."""
    desired = snapshot.desired
    return model.ComponentStatus(
        component=name,
        strategy=desired.strategy,
        epoch=desired.epoch,
        phase=desired.phase,
        participants=list(map(_component_participant, snapshot.participants)),
        target=desired.target or UNSET,
        former=desired.former or UNSET,
        reason=desired.reason or UNSET,
        since=iso(desired.since_ms) if desired.since_ms else UNSET,
        leader=snapshot.leader if snapshot.leader and snapshot.leader_left_ms else UNSET,
    )


def _component_participant(participant: Participant) -> model.ComponentParticipant:
    status = participant.status
    return model.ComponentParticipant(
        participant.process, status.state, status.epoch, iso(participant.until_ms), error=status.error or UNSET
    )


@handler("pattern.switch", consistency=Consistency.AGREED, right="operator", policy=UNLIMITED)
async def switch(
    request: model.PatternSwitch, context: Context, components: ComponentStore, switchover: Switchover
) -> model.SwitchoverResult:
    """Switch a component to another strategy while the server runs, and roll back if the new strategy fails."""
    began_s = monotonic()
    component = _check_component(request.component, components)
    result = await switchover.switch(context.origin(), component, request.to, request.timeout_ms / 1000)
    context.position = result.position
    return model.SwitchoverResult(
        component=result.component,
        from_=result.former,
        to=result.target,
        outcome="completed" if result.is_completed else "rolled_back",
        took_ms=round((monotonic() - began_s) * 1000),
        reason=UNSET if result.is_completed else result.reason,
    )


@handler("pattern.history", right="read", consistency=Consistency.ORDERED, changes=False)
async def history(
    request: model.PatternHistory, context: Context, components: ComponentStore, log: EventLog
) -> model.SwitchSteps:
    """List the steps of all switchovers in the event log, oldest first."""
    subject = _check_component(request.component, components) if request.component else ""
    page = await log.page(context.workspace, request.after, request.limit, [f"{EVENT_PREFIX}*"], subject)
    reply = model.SwitchSteps([_step(event) for event in page.events], page.has_more, page.next)
    if parse_position(request.after) < parse_position(page.trimmed):
        reply.trimmed = page.trimmed
    return reply


def _step(event: Event) -> model.SwitchStep:
    """Convert an event of a component's switch between strategies to its form in API replies."""
    payload = _decode_switchover(event.payload)
    return model.SwitchStep(
        id=event.id,
        time=event.time,
        component=payload.component,
        step=event.type.removeprefix(EVENT_PREFIX),
        from_=payload.from_,
        to=payload.to,
        epoch=payload.epoch,
        reason=payload.reason,
        actor=event.actor or UNSET,
        role=event.role or UNSET,
    )


@handler("pattern.shares", right="read", consistency=Consistency.DERIVED, changes=False)
async def shares(request: EmptyRequest, api: ApiDescription) -> model.PatternShares:  # noqa: ARG001 - no parameters
    """Count the commands by pattern and by consistency, and compare the shares with the 2025 assessment."""
    commands = [bound.command for bound in api.registry.all()]
    return model.PatternShares(
        _shares(Pattern, [command.pattern for command in commands]),
        _shares(Consistency, [command.consistency for command in commands]),
    )


def _shares(
    labels: Iterable[Pattern | Consistency], used: list[Pattern] | list[Consistency]
) -> list[model.PatternShare]:
    """Return the share of each of the `labels`. `used` has one label for each command."""
    counts = Counter[str](used)
    return [_share(label, counts[label], len(used)) for label in labels]


def _share(label: Pattern | Consistency, count: int, total: int) -> model.PatternShare:
    """Return the share of the commands that have a label, beside the share that the 2025 assessment claimed."""
    share = model.PatternShare(label, count, round(count / total, 4))
    if isinstance(label, Pattern):
        share.letter = PATTERN_LETTERS[label]
    if label in CLAIMED_SHARES:
        share.assessment_share, name = CLAIMED_SHARES[label]
        share.assessment_label = name or UNSET
    return share


COMMANDS = (show, switch, history, shares)
_COMPONENT = {"component": "events", "strategy": "hybrid", "epoch": 0, "phase": "steady", "participants": []}
_SWITCH = {"component": "events", "to": "centralized"}
_SWITCHED = {"component": "events", "from": "hybrid", "to": "centralized", "outcome": "completed", "tookMs": 412}
EXAMPLES = {
    "pattern.get": CommandDocs(
        (Example("a component that was never switched", {"component": "events"}, {"components": [_COMPONENT]}),),
        errors=(NotFound,),
    ),
    "pattern.switch": CommandDocs(
        (Example("from hybrid to centralized", _SWITCH, _SWITCHED),), errors=(NotFound, Stale)
    ),
    "pattern.history": CommandDocs(
        (Example("no switchover yet", {}, {"steps": [], "hasMore": False, "nextAfter": ""}),), errors=(NotFound,)
    ),
    "pattern.shares": CommandDocs(
        (
            Example(
                "the shares of all labels",
                {},
                {
                    "patterns": [
                        {
                            "label": "centralized",
                            "commands": 39,
                            "share": 0.907,
                            "letter": "A",
                            "assessmentShare": 0.52,
                        },
                        {
                            "label": "distributed",
                            "commands": 1,
                            "share": 0.0233,
                            "letter": "B",
                            "assessmentShare": 0.19,
                        },
                        {"label": "hybrid", "commands": 2, "share": 0.0465, "letter": "C", "assessmentShare": 0.29},
                    ],
                    "consistency": [
                        {
                            "label": "linearizable",
                            "commands": 23,
                            "share": 0.5349,
                            "assessmentShare": 0.6,
                            "assessmentLabel": "strong",
                        },
                        {"label": "ordered", "commands": 7, "share": 0.1628},
                        {
                            "label": "derived",
                            "commands": 12,
                            "share": 0.2791,
                            "assessmentShare": 0.25,
                            "assessmentLabel": "eventual",
                        },
                        {
                            "label": "agreed",
                            "commands": 1,
                            "share": 0.0233,
                            "assessmentShare": 0.15,
                            "assessmentLabel": "consensus",
                        },
                    ],
                },
            ),
        )
    ),
}
