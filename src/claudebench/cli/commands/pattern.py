"""`claudebench server pattern`: the strategies of the components, and live switchover between them."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor, wait
from typing import TYPE_CHECKING, Any

import click
from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import complete_from, example, idempotency_key_option, json_option, server_options
from claudebench.cli.parsing.request_options import Pagination, RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import (
        ComponentStatus,
        ComponentStatuses,
        PatternShare,
        PatternShares,
        SwitchStep,
        SwitchSteps,
    )

MODEL = "claudebench.core.domains.system.model"
EXIT_ROLLED_BACK = 1
ROLLBACK_WITHIN_S = 90
POLL_EVERY_S = 0.2
STRATEGIES = ("centralized", "distributed", "hybrid")
COMPONENT_COLUMNS = ("component", "strategy", "epoch", "phase", "process", "state", "at epoch", "lease until", "error")
STOPPED_PHASES = frozenset({"draining", "rolling_back"})
SWITCHOVER_COLUMNS = ("position", "time", "component", "step", "from", "to", "epoch", "by", "reason")
BAR_WIDTH = 25
SHARE_COLUMNS = ("commands", "share", "2025 assessment")


def print_components(answer: ComponentStatuses) -> None:
    """Print the components, one line for each server process."""
    output.print_table(
        COMPONENT_COLUMNS, (row for component in answer.components for row in _component_rows(component))
    )
    for component in answer.components:
        if component.target:
            output.print_note(switchover_progress(component))
        elif component.reason:
            reason = output.format_cell(component.reason)
            output.print_note(f"{component.component}: the last switchover was rolled back: {reason}")


def _component_rows(component: ComponentStatus) -> Iterator[tuple[Any, ...]]:
    """Yield a row for each participant of a component, or one padded row if there is none."""
    head = component.component, component.strategy, component.epoch, component.phase
    for participant in component.participants:
        yield (
            *head,
            participant.process,
            participant.state,
            participant.epoch,
            participant.lease_until,
            participant.error,
        )
    if not component.participants:
        empty_cells = [None] * (len(COMPONENT_COLUMNS) - len(head))
        yield *head, *empty_cells


def switchover_progress(component: ComponentStatus) -> str:
    """Return the state of a switchover on one line.

    A process counts as ready if it has reached the component's current epoch, in the state that the phase requires. A
    component without a `target` strategy is not switching.
    """
    participants = component.participants
    phase = component.phase
    if not component.target:
        return f"{component.component}: {component.strategy} on {len(participants)} processes"
    state = "stopped" if phase in STOPPED_PHASES else "running"
    ready = sum(
        1 for participant in participants if participant.state == state and participant.epoch == component.epoch
    )
    change = f"{component.former or component.strategy} -> {component.target}"
    coordinator = f", coordinated by {component.leader}" if component.leader else ", no coordinator"
    return output.format_cell(
        f"{component.component}: {change}: {phase}, {ready} of {len(participants)} processes {state}{coordinator}"
    )


def print_switchover_steps(answer: SwitchSteps) -> None:
    if trimmed := answer.trimmed:
        output.print_note(f"the log was trimmed: events up to {trimmed} are no longer available")
    output.print_table(SWITCHOVER_COLUMNS, map(_step_row, answer.steps))
    if answer.has_more:
        output.print_note(f"there may be more; continue with --all or --after {answer.next_after}")


def _step_row(step: SwitchStep) -> tuple[Any, ...]:
    fields = step.id, step.time, step.component, step.step, step.from_, step.to, step.epoch
    return *fields, step.actor or step.role, step.reason


def print_pattern_shares(answer: PatternShares) -> None:
    """Print the share of commands for each label, with bars on a terminal."""
    bars = sys.stdout.isatty()
    for label, shares in (("patterns", answer.patterns), ("consistency", answer.consistency)):
        columns = [label, *SHARE_COLUMNS]
        if bars:
            columns.append("actual (top), assessment (bottom)")
        output.print_table(columns, (row for share in shares for row in _share_rows(share, bars=bars)))


def _share_rows(share: PatternShare, *, bars: bool) -> Iterator[tuple[Any, ...]]:
    """Yield a label's table row. With `bars`, a second row holds the bar for the 2025 assessment's share."""
    assessed = share.assessment_share
    name = share.assessment_label
    assessment = ""
    if assessed is not None:
        assessment = f"{assessed:.0%} {name}" if name else f"{assessed:.0%}"
    label = f"{share.letter} {share.label}" if share.letter else share.label
    row = label, share.commands, f"{share.share:.0%}", assessment
    if not bars:
        yield row
        return
    yield *row, "\u2588" * round(share.share * BAR_WIDTH)
    if assessed is not None:
        yield "", "", "", "", "\u2591" * round(assessed * BAR_WIDTH)


app = create_group("pattern", "claudebench server pattern switch events distributed")

add_commands(
    app,
    RequestCommand(
        name="show",
        command="pattern.get",
        request_type=f"{MODEL}:PatternShow",
        result_type=lambda: results.ComponentStatuses,
        help="Show the strategy of each component. Includes each server process and the progress of a switchover.",
        example="claudebench server pattern show",
        changes=False,
        show=print_components,
    ),
    RequestCommand(
        name="history",
        command="pattern.history",
        request_type=f"{MODEL}:PatternHistory",
        result_type=lambda: results.SwitchSteps,
        help="List the steps of past switchovers, oldest first.",
        example="claudebench server pattern history --component events",
        changes=False,
        pagination=Pagination(items_field="steps", cursor_param="after", next_cursor_field="nextAfter"),
        show=print_switchover_steps,
    ),
    RequestCommand(
        name="shares",
        command="pattern.shares",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        result_type=lambda: results.PatternShares,
        help="Count the commands of each pattern and consistency. Compares them with the 2025 assessment.",
        example="claudebench server pattern shares",
        changes=False,
        show=print_pattern_shares,
    ),
)


@app.command(epilog=example("claudebench server pattern switch events distributed"))
@click.argument("component", help="Component, such as events.")
@click.argument(
    "to", metavar=f"{'|'.join(STRATEGIES)}|A|B|C", shell_complete=complete_from(STRATEGIES), help="New strategy."
)
@click.option(
    "--timeout-ms",
    type=click.IntRange(100, 600_000),
    default=60_000,
    show_default=True,
    help="Roll back after this time, in milliseconds.",
)
@idempotency_key_option
@server_options
@json_option
def switch(component: str, to: Any, timeout_ms: int, idempotency_key: str | None, json: bool, **server: Any) -> None:
    """Switch the strategy of a component while it runs.

    Needs the operator token. Exits with 1 if the switchover was rolled back.
    """
    # `server` holds the connection options, such as --url and --workspace. The server checks `to`.
    from claudebench.cli.client import connect

    client = connect(**server, may_create=True, timeout_s=timeout_ms / 1000 + ROLLBACK_WITHIN_S)
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(
            lambda: client.fetch(
                lambda commands: commands.pattern.switch(component, to, timeout_ms=timeout_ms),
                idempotency_key=idempotency_key,
            )
        )
        if sys.stderr.isatty():
            _report_progress(connect(**server, may_create=True), component, lambda: wait((call,), POLL_EVERY_S).done)
        reply = call.result()
    if json:
        output.print_json(reply.json)
    else:
        output.print_fields(reply.json)
    if reply.result.outcome != "completed":
        raise Exit(EXIT_ROLLED_BACK)


def _report_progress(client: TerminalClient, component: str, is_done: Callable[[], object]) -> None:
    """Print each new stage of a switchover until it ends. `is_done` also waits between polls."""
    printed = ""
    while not is_done():
        try:
            (snapshot,) = client.pattern.get(component=component).components
        except ClaudeBenchError:
            return
        progress = switchover_progress(snapshot)
        if progress != printed:
            printed = progress
            output.print_note(printed)
